//! Counts the histories that the checker has judged, and the outcomes of their calls.

use std::fmt;
use std::ops::AddAssign;

use history::{Entry, Outcome};
use serde::Serialize;

use super::requests::CONFLICT;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Tally {
    /// Seeds whose history was judged.
    pub histories: u64,
    /// Those of them in which the promise held until the end of the run.
    pub whole: u64,
    pub calls: u64,
    /// Calls that the ring refused. An EXEC that fails because of another client does not count.
    pub refused: u64,
    /// Calls with an unknown outcome.
    pub unknown: u64,
}

impl Tally {
    /// The counts of one seed. A history without an answer proves nothing, and does not count.
    pub(super) fn of<'a>(entries: impl Iterator<Item = &'a Entry>, is_whole: bool) -> Self {
        let mut tally = Self::default();
        for entry in entries {
            tally.calls += 1;
            match &entry.outcome {
                Outcome::Refused(why) => tally.refused += u64::from(why != CONFLICT),
                Outcome::Unknown(_) => tally.unknown += 1,
                _ => (tally.histories, tally.whole) = (1, is_whole.into()),
            }
        }
        tally
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.histories += other.histories;
        self.whole += other.whole;
        self.calls += other.calls;
        self.refused += other.refused;
        self.unknown += other.unknown;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |count: u64| 100.0 * count as f64 / self.calls.max(1) as f64;
        write!(
            f,
            "histories judged: {}, to the end of the run: {}; {} calls, {:.1} % refused, {:.1} % unknown",
            self.histories,
            self.whole,
            self.calls,
            percent(self.refused),
            percent(self.unknown)
        )
    }
}
