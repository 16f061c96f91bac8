//! Counts the pipelines that were judged, and the hard cases among them.

use std::fmt;
use std::ops::AddAssign;

use serde::Serialize;

use super::judge::{End, Promise, Step};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Tally {
    pub judged: u64,
    /// Those in which each answer had to show exactly the writes before it.
    pub exact: u64,
    /// Those in which a request succeeded after a write that was refused.
    pub past_refusal: u64,
    /// Those in which a request succeeded after a write with an unknown outcome.
    pub past_unknown: u64,
}

impl Tally {
    /// The counts of one pipeline. One without a success proves nothing, and does not count.
    pub(super) fn of(requests: &[(Step, End)], promise: Promise) -> Self {
        let last = requests.iter().rposition(|it| matches!(it.1, End::Done(_)));
        last.map_or_else(Self::default, |last| {
            let writes = requests[..last].iter().filter(|(step, _)| step.is_write());
            let has = |end: End| writes.clone().any(|it| it.1 == end).into();
            Self {
                judged: 1,
                exact: (promise == Promise::Exact).into(),
                past_refusal: has(End::Refused),
                past_unknown: has(End::Unknown),
            }
        })
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.judged += other.judged;
        self.exact += other.exact;
        self.past_refusal += other.past_refusal;
        self.past_unknown += other.past_unknown;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "pipelines judged: {}, exactly: {}; {} go on after a refused write, {} after an unknown one",
            self.judged, self.exact, self.past_refusal, self.past_unknown
        )
    }
}
