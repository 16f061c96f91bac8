//! Compares the clocks of other hosts with that of this one. Hosts give versions to writes by their
//! clocks, so that a host whose clock is behind may lose writes after a crash or a partition.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;
use proto::time::Now;

/// How far the clock of each host is behind that of this one, in milliseconds. A message shows its
/// sender's clock and takes some time, so the least difference in a period is the best.
#[derive(Debug, Default)]
pub(super) struct PeerClocks {
    /// The differences of the present period.
    present: BTreeMap<NodeName, i64>,
    /// Those of the period before.
    last: BTreeMap<NodeName, i64>,
    since: Duration,
}

impl PeerClocks {
    /// Notes that a message that a host sent at `at_ms` has come now.
    pub(super) fn note(&mut self, host: &NodeName, at_ms: u64, now: Now) {
        if now.mono >= self.since + PERIOD {
            self.last = std::mem::take(&mut self.present);
            self.since = now.mono;
        }
        let behind = now.wall_ms.cast_signed().wrapping_sub(at_ms.cast_signed());
        if let Some(least) = self.present.get_mut(host) {
            *least = behind.min(*least);
        } else {
            self.present.insert(host.clone(), behind);
        }
    }

    /// The greatest difference between this host's clock and another one, in milliseconds. Hosts
    /// that have sent nothing for two periods do not count.
    pub(super) fn skew_ms(&self, now: Duration) -> u64 {
        let age = now.saturating_sub(self.since);
        let mut least = BTreeMap::new();
        for (period, until) in [(&self.last, PERIOD), (&self.present, PERIOD * 2)] {
            for (host, behind) in period.iter().filter(|_| age < until) {
                let known = least.entry(host).or_insert(*behind);
                *known = (*behind).min(*known);
            }
        }
        let skews = least.into_values().map(i64::unsigned_abs);
        skews.max().unwrap_or(0)
    }
}

/// The length of a period. At the default interval, copies are compared more often.
const PERIOD: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_message_of_each_host_counts() {
        let [slow, fast] = ["a:1", "b:1"].map(|name| NodeName::parse(name).expect("valid"));
        let mut clocks = PeerClocks::default();
        assert_eq!(clocks.skew_ms(Duration::ZERO), 0);
        let at = |s: u64| Now {
            mono: Duration::from_secs(s),
            wall_ms: 1_000_000 + s * 1_000,
        };
        clocks.note(&slow, 1_000_900, at(1));
        clocks.note(&slow, 1_001_980, at(2));
        let skew_ms = |clocks: &PeerClocks, s| clocks.skew_ms(at(s).mono);
        assert_eq!(skew_ms(&clocks, 2), 20);
        clocks.note(&fast, 1_003_300, at(3));
        assert_eq!(skew_ms(&clocks, 3), 300);
        clocks.note(&slow, 1_200_000, at(200));
        assert_eq!(
            skew_ms(&clocks, 200),
            300,
            "the period before counts as well"
        );
        assert_eq!(skew_ms(&clocks, 330), 0, "the fast host is gone");
        assert_eq!(skew_ms(&clocks, 500), 0);
    }
}
