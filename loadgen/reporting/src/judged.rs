//! The result of the counters and locks of `loadgen churn --judge`.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judged {
    /// Requests on counters and locks during the churn.
    pub requests: u64,
    /// Those that failed and changed nothing.
    pub refused: u64,
    /// Those without an answer, or with an unknown outcome.
    pub unknown: u64,
    /// Answers that missed a value from before the churn, those of the main load included.
    pub absent: u64,
    /// Counters of which an increment started from an old value, or from none.
    pub counters_back: u64,
    /// Locks that were granted while they were held.
    pub locks_twice: u64,
    /// Answers that changed nothing, and missed a write that was answered during the churn.
    pub old_reads: u64,
    /// Counters and locks that took no request when all nodes were back.
    pub unanswered: u64,
    /// Slots in doubt when all nodes were back.
    pub slots_in_doubt: u64,
    /// The hosts that these slots wait for.
    pub awaited: BTreeSet<String>,
    /// Answers that broke the promise.
    pub broken: u64,
    /// The first of them.
    pub examples: Vec<String>,
}

impl Judged {
    /// The number of findings that fail the run.
    #[must_use]
    pub const fn faults(&self) -> u64 {
        self.broken + self.unanswered + self.slots_in_doubt
    }
}

impl fmt::Display for Judged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |part: u64| part as f64 * 100.0 / self.requests.max(1) as f64;
        writeln!(
            f,
            "counters and locks: {} requests, {:.2} % refused, {:.2} % unknown",
            self.requests,
            percent(self.refused),
            percent(self.unknown)
        )?;
        writeln!(
            f,
            "  values from before the churn reported absent: {}",
            self.absent
        )?;
        writeln!(
            f,
            "  counters that went back: {} · locks granted twice: {} · old reads: {}",
            self.counters_back, self.locks_twice, self.old_reads
        )?;
        writeln!(
            f,
            "  at the end: {} slots in doubt, {} keys without an answer",
            self.slots_in_doubt, self.unanswered
        )?;
        for host in &self.awaited {
            writeln!(f, "    slots wait for {host}")?;
        }
        writeln!(f, "  answers that broke the promise: {}", self.broken)?;
        self.examples
            .iter()
            .try_for_each(|it| writeln!(f, "    {it}"))
    }
}
