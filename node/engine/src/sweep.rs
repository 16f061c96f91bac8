//! Tells a state machine when to look through its operations for deadlines that have passed. Such a
//! sweep looks at every operation, so there is a least time between two sweeps.

use std::time::Duration;

/// The times of the next sweep and of the last one.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    next: Option<Duration>,
    last: Duration,
}

impl Sweep {
    /// An operation is due at `due`: a sweep follows then, or soon after.
    #[inline]
    pub(super) fn expect(&mut self, due: Duration) {
        if self.next.is_some_and(|next| next <= due) {
            return;
        }
        let by = due.max(self.last + SWEEP_INTERVAL);
        self.next = Some(self.next.map_or(by, |earlier| earlier.min(by)));
    }

    /// Whether it is time for a sweep. The caller then does it, and passes the next deadline to
    /// [`Sweep::expect`].
    pub(super) fn begin(&mut self, now: Duration) -> bool {
        if self.next.is_none_or(|by| by > now) {
            return false;
        }
        self.next = None;
        self.last = now;
        true
    }

    /// When the next sweep is due.
    pub(super) const fn next(&self) -> Option<Duration> {
        self.next
    }
}

/// The least time between two sweeps.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
