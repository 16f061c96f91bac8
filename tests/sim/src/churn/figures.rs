//! Counters of lookups under churn and of the traffic of a node.

use std::time::Duration;

/// Results of lookups.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// Lookups whose asking node lived until they ended.
    pub lookups: u64,
    /// Lookups that named the member that owned the position.
    pub(crate) correct: u64,
    /// Lookups that named another member.
    pub wrong: u64,
    /// Lookups that named no member.
    pub failed: u64,
    /// The hops and the milliseconds of each lookup that named a member.
    pub(crate) hops: Vec<u8>,
    pub(crate) took: Vec<u32>,
    timeouts: u64,
}

impl Figures {
    /// Counts one lookup: whether it named a member, whether that was the owner, the nodes
    /// contacted, the timeouts met, and the time it took.
    pub fn add(&mut self, named: bool, correct: bool, hops: u64, timeouts: u64, took: Duration) {
        self.lookups += 1;
        self.correct += u64::from(correct);
        self.wrong += u64::from(named && !correct);
        self.failed += u64::from(!named);
        if named {
            self.hops.push(u8::try_from(hops).unwrap_or(u8::MAX));
            self.timeouts += timeouts;
            self.took
                .push(u32::try_from(took.as_millis()).unwrap_or(u32::MAX));
        }
    }

    #[must_use]
    pub(crate) fn correct_percent(&self) -> f64 {
        self.correct as f64 * 100.0 / self.lookups.max(1) as f64
    }

    /// Mean number of nodes contacted by lookups that named a member.
    #[must_use]
    pub fn hops(&self) -> f64 {
        self.hops.iter().copied().map(f64::from).sum::<f64>() / self.took.len().max(1) as f64
    }

    /// Mean number of timeouts in lookups that named a member.
    #[must_use]
    pub fn timeouts(&self) -> f64 {
        self.timeouts as f64 / self.took.len().max(1) as f64
    }

    /// The time within which this share of the lookups that named a member ended.
    #[must_use]
    pub fn took(&self, share: f64) -> Duration {
        let mut took = self.took.clone();
        let rank = (took.len().saturating_sub(1) as f64 * share) as usize;
        if took.is_empty() {
            return Duration::ZERO;
        }
        let (_, at, _) = took.select_nth_unstable(rank);
        Duration::from_millis(u64::from(*at))
    }
}

/// Traffic of a node.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Costs {
    /// Messages per second, without those of the experiment's lookups.
    pub messages: f64,
    /// Bytes per second, without those of the experiment's lookups.
    pub bytes: f64,
    /// Bytes per lookup of the experiment.
    pub(crate) lookup_bytes: f64,
}
