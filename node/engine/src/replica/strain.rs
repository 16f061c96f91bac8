//! Whether this core is short of processor time. The answers of other hosts then wait unread, and to
//! give those hosts up would cause more work still.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Strain {
    until: Duration,
    /// For the hosts that were spared lately: the first and the last time.
    spared: BTreeMap<NodeName, (Duration, Duration)>,
}

impl Strain {
    /// Notes a timeout that was due at this time.
    pub(super) fn handle_timeout(&mut self, due: Duration, now: Duration) {
        if now > due + LATENESS_MAX {
            self.until = now + MEMORY;
        }
        self.spared.retain(|_, (_, last)| now < *last + MEMORY);
    }

    pub(super) fn holds(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Notes that an overdue host gets more time. Returns false if it has had too much: a request
    /// may be lost, or its disk may hang.
    pub(super) fn spare(&mut self, host: &NodeName, now: Duration) -> bool {
        let (first, last) = self.spared.entry(host.clone()).or_insert((now, now));
        *last = now;
        now < *first + SPARED_MAX
    }
}

const LATENESS_MAX: Duration = Duration::from_millis(100);
const MEMORY: Duration = Duration::from_secs(3);
const SPARED_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_timeouts_spare_a_host_for_a_limited_time() {
        let (mut strain, host) = (Strain::default(), NodeName::parse("a:1").unwrap());
        let secs = Duration::from_secs;
        strain.handle_timeout(secs(0), LATENESS_MAX);
        assert!(!strain.holds(LATENESS_MAX));
        for second in 1..40 {
            strain.handle_timeout(secs(second - 1), secs(second));
            assert!(strain.holds(secs(second)));
            assert_eq!(strain.spare(&host, secs(second)), second <= 30);
        }
        assert!(!strain.holds(secs(39) + MEMORY));
    }
}
