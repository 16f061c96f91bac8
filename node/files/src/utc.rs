//! Reads and shows times in UTC. These functions run for each record or HTTP request, so they are
//! inline and get the optimisation of their callers.

use std::time::{Duration, UNIX_EPOCH};

use time::UtcDateTime;

/// The time since 1970.
#[inline]
pub fn wall_clock() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// `2026-11-22 06:02:20 UTC` for a number of seconds since 1970. A time after the year 9999 shows
/// as the end of that year.
#[inline]
#[must_use]
pub fn show(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
    let time = UtcDateTime::from_unix_timestamp(seconds).unwrap_or(UtcDateTime::MAX);
    let (date, (hour, minute, second)) = (time.date(), time.as_hms());
    format!("{date} {hour:02}:{minute:02}:{second:02} UTC")
}

/// The expiry of a value, given in milliseconds since 1970; 0 means that it never expires.
#[inline]
#[must_use]
pub fn show_expiry(expiry_ms: u64) -> String {
    match expiry_ms {
        0 => "never".into(),
        _ => show(expiry_ms / 1_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_those_of_date_u() {
        for (seconds, want) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_735_689_600, "2025-01-01 00:00:00 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
            (u64::MAX, "9999-12-31 23:59:59 UTC"),
        ] {
            assert_eq!(show(seconds), want);
        }
    }
}
