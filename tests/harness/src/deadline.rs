//! Waits for a condition with a deadline, or for time to pass where a test is about time.
//!
//! No other file of the tests may sleep; the tidy test checks that.

use std::thread;
use std::time::{Duration, Instant};

/// Repeats `condition` until it returns a value. Panics with `what` after `limit`.
pub fn until<T>(what: &str, limit: Duration, condition: impl FnMut() -> Option<T>) -> T {
    within(limit, condition)
        .unwrap_or_else(|| panic!("timed out after {limit:?} waiting for: {what}"))
}

/// Repeats `condition` until it returns a value or `limit` has passed. It runs at least once, and
/// once more at the very end.
pub fn within<T>(limit: Duration, condition: impl FnMut() -> Option<T>) -> Option<T> {
    poll(limit, PAUSE_MAX, condition)
}

/// Like `within`, with longer pauses: for conditions that cost the nodes much processor time, such as
/// a report on all slots.
pub fn slowly<T>(limit: Duration, condition: impl FnMut() -> Option<T>) -> Option<T> {
    poll(limit, SLOW_PAUSE_MAX, condition)
}

/// Like `within`, with pauses of at most `pause_max`: for waits whose length is measured.
pub fn poll<T>(
    limit: Duration,
    pause_max: Duration,
    mut condition: impl FnMut() -> Option<T>,
) -> Option<T> {
    let end = Instant::now() + limit;
    let mut pause = PAUSE_MIN;
    loop {
        let last = Instant::now() >= end;
        if let Some(found) = condition() {
            return Some(found);
        }
        if last {
            return None;
        }
        thread::sleep(pause);
        pause = (pause * 2).min(pause_max);
    }
}

/// A deadline for loops that do other work than waiting.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    end: Instant,
}

impl Limit {
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self {
            end: Instant::now() + limit,
        }
    }

    /// Panics with `what` once the deadline has passed.
    pub fn check(&self, what: &str) {
        assert!(Instant::now() < self.end, "timed out waiting for: {what}");
    }
}

/// Sleeps for `duration`: for tests whose subject is time, such as a pause or an idle measurement.
pub fn pass(duration: Duration) {
    thread::sleep(duration);
}

#[must_use]
pub const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[must_use]
pub const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(40);
const SLOW_PAUSE_MAX: Duration = Duration::from_millis(200);
