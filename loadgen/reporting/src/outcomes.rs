//! The outcomes of the requests that were due. Each request has exactly one.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::table::round;

/// The last five counts add up to the first one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Outcomes {
    pub due: u64,
    /// Answered with a result before the deadline.
    pub answered: u64,
    /// Answered with a result after the deadline.
    pub late: u64,
    /// Refused by the target, or in flight on a connection that broke.
    pub failed: u64,
    /// Without a result at the deadline, and afterwards.
    pub timed_out: u64,
    pub unsent: u64,
}

impl Outcomes {
    /// A summary counts a late request among its timeouts too, and failed dials among its errors.
    #[must_use]
    pub fn of(summary: &Summary) -> Self {
        let (counts, timeouts) = (&summary.counts, summary.error_count("timeout"));
        let late = counts.late.min(timeouts);
        let others = counts.completed + timeouts + counts.unsent;
        Self {
            due: counts.intended,
            answered: counts.completed,
            late,
            failed: counts.intended.saturating_sub(others),
            timed_out: timeouts - late,
            unsent: counts.unsent,
        }
    }

    #[must_use]
    pub const fn unanswered(&self) -> u64 {
        self.failed + self.timed_out + self.unsent
    }

    /// The share of the requests that had no answer in time, from 0 to 1.
    #[must_use]
    pub fn failed_share(&self) -> f64 {
        self.due.saturating_sub(self.answered) as f64 / self.due.max(1) as f64
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.answered, "answered"),
            (self.late, "late"),
            (self.failed, "failed"),
            (self.timed_out, "timed out"),
            (self.unsent, "never sent"),
        ];
        let counts = counts.map(|(count, what)| format!("{} {what}", round(count as f64)));
        let due = round(self.due as f64);
        write!(f, "{due} requests due: {}", counts.join(", "))
    }
}
