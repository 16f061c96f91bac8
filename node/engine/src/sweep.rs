//! Tells a state machine when to look through its operations for deadlines that have passed. Such a
//! sweep looks at every operation, so there is a least time between two sweeps.

use std::time::Duration;

/// The time of the next sweep.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    pub(super) next: Option<Duration>,
    /// The next sweep comes no earlier.
    rests_until: Duration,
}

impl Sweep {
    /// An operation is due at `due`: a sweep follows then, or soon after.
    #[inline]
    pub(super) fn expect(&mut self, due: Duration) {
        if self.next.is_some_and(|next| next <= due) {
            return;
        }
        let by = due.max(self.rests_until);
        self.next = Some(self.next.map_or(by, |earlier| earlier.min(by)));
    }

    /// Whether it is time for a sweep through so many operations. The caller then does it, and passes
    /// the next deadline to [`Sweep::expect`].
    pub(super) fn begin(&mut self, operations: usize, now: Duration) -> bool {
        if self.next.is_none_or(|by| by > now) {
            return false;
        }
        self.next = None;
        let operations = u32::try_from(operations).unwrap_or(u32::MAX);
        self.rests_until = now + (REST_PER_OPERATION * operations).min(SWEEP_INTERVAL);
        true
    }
}

/// A sweep delays the next one by this time for each operation, up to [`SWEEP_INTERVAL`].
const REST_PER_OPERATION: Duration = Duration::from_micros(20);
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
