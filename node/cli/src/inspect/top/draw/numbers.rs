//! Numbers as text. `-` stands for a number that is not known.

use super::super::metrics::Latency;

/// A number of bytes in MiB or a larger unit.
pub(super) fn mebibytes(bytes: u64) -> String {
    let mebibytes = bytes as f64 / f64::from(1 << 20);
    match mebibytes {
        ..10.0 => format!("{mebibytes:.1} MiB"),
        ..10_240.0 => format!("{mebibytes:.0} MiB"),
        _ => format!("{:.0} GiB", mebibytes / 1024.0),
    }
}

/// A number of events in a second.
pub(super) fn rate(per_s: Option<f64>) -> String {
    match per_s {
        None => "-".into(),
        Some(per_s) if per_s > 0.0 && per_s < 10.0 => format!("{per_s:.1}"),
        Some(per_s) => format!("{per_s:.0}"),
    }
}

pub(super) fn latency(latency: Option<Latency>) -> String {
    match latency {
        None => "-".into(),
        Some(Latency::AtMost(limit_s)) => format!("≤ {}", duration(limit_s)),
        Some(Latency::MoreThan(limit_s)) => format!("> {}", duration(limit_s)),
    }
}

/// A duration in seconds or milliseconds, without needless digits.
pub(super) fn duration(seconds: f64) -> String {
    if seconds < 1.0 {
        // Rounding removes the error of the binary fraction.
        format!("{} ms", (seconds * 1e5).round() / 100.0)
    } else {
        format!("{seconds} s")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        assert_eq!(mebibytes(3 << 19), "1.5 MiB");
        assert_eq!(mebibytes(1 << 30), "1024 MiB");
        assert_eq!(mebibytes(64 << 30), "64 GiB");
        assert_eq!(
            [None, Some(0.0), Some(0.5), Some(99.9)].map(rate),
            ["-", "0", "0.5", "100"]
        );
        assert_eq!(latency(Some(Latency::AtMost(0.000_25))), "≤ 0.25 ms");
        assert_eq!(latency(Some(Latency::MoreThan(5.0))), "> 5 s");
    }
}
