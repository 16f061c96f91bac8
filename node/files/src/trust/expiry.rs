//! The end of a node's identity, and the warnings before it. Existing links stay up after the end,
//! but new handshakes fail.

use std::time::Duration;

use super::IdentityFiles;
use crate::utc;

/// The first expiry among the certificates that a node needs: its own chain and the CA that signed
/// it.
#[derive(Clone, Debug)]
pub struct Expiry {
    /// The setting that names the certificate, and where it was set.
    named: String,
    /// Time since 1970.
    end: Duration,
}

impl Expiry {
    /// The first expiry among the certificates in `files`.
    pub(super) fn of(files: &IdentityFiles, first: proto::tls::Expiry) -> Self {
        let file = files.named(first.what);
        Self {
            named: format!("{} ({})", file.key, file.at),
            end: Duration::from_secs(u64::try_from(first.end_s).unwrap_or(0)),
        }
    }

    /// Time since 1970.
    #[must_use]
    pub const fn end(&self) -> Duration {
        self.end
    }

    #[must_use]
    pub fn has_passed(&self, now: Duration) -> bool {
        now >= self.end
    }

    /// The warning for the operator at the time `now`; `None` until [`NOTICE`] before the end.
    #[must_use]
    pub fn notice(&self, now: Duration) -> Option<String> {
        let (named, end) = (&self.named, utc::show(self.end.as_secs()));
        let left = self.end.saturating_sub(now);
        let when = match left.as_secs().div_ceil(DAY_S) {
            _ if left > NOTICE => return None,
            _ if left.is_zero() => "has expired".to_owned(),
            0 | 1 => "expires within a day".to_owned(),
            days => format!("expires within {days} days"),
        };
        Some(format!(
            "{named} {when}, at {end}: replace the file, and the node loads the new one by itself"
        ))
    }
}

/// How long before the end of a certificate the warnings begin.
pub const NOTICE: Duration = Duration::from_secs(30 * DAY_S);

const DAY_S: u64 = 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_begins_thirty_days_before_and_never_ends() {
        let expiry = Expiry {
            named: "hostcert (node.ini:4)".into(),
            end: Duration::from_secs(951_782_400),
        };
        let told = |left_s: i64| {
            let now = expiry.end.as_secs().checked_add_signed(-left_s).unwrap();
            let now = Duration::from_secs(now);
            assert_eq!(expiry.has_passed(now), left_s <= 0);
            expiry.notice(now)
        };
        let day = i64::try_from(DAY_S).unwrap();
        assert_eq!(told(30 * day + 1), None);
        for (left_s, when) in [
            (30 * day, "expires within 30 days"),
            (day + 1, "expires within 2 days"),
            (1, "expires within a day"),
            (0, "has expired"),
            (-40 * day, "has expired"),
        ] {
            let want = format!(
                "hostcert (node.ini:4) {when}, at 2000-02-29 00:00:00 UTC: replace the file, and \
                 the node loads the new one by itself"
            );
            assert_eq!(told(left_s), Some(want));
        }
    }
}
