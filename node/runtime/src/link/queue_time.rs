//! The time that the steps of a handshake have waited for their shard. It does not count against the
//! peer, or a flood of costly handshakes would make honest ones look stalled.

use std::time::Duration;

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct QueueTime {
    steps: u8,
    ended: Duration,
    since: Option<Duration>,
}

impl QueueTime {
    /// A step begins to wait. A peer that sends its handshake in drips gains no time by its further steps.
    pub(super) fn begin(self, now: Duration) -> Self {
        Self {
            steps: self.steps.saturating_add(1),
            ended: self.ended,
            since: (self.steps < STEPS_MAX).then_some(now),
        }
    }

    pub(super) fn end(self, now: Duration) -> Self {
        Self {
            ended: self.total(now),
            since: None,
            ..self
        }
    }

    pub(super) fn total(self, now: Duration) -> Duration {
        self.ended + now.saturating_sub(self.since.unwrap_or(now))
    }
}

/// A peer sends two flights of TLS and its Hello, and the second flight may arrive in two parts.
const STEPS_MAX: u8 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_waits_of_the_first_steps_count() {
        let at = Duration::from_secs;
        let mut time = QueueTime::default().begin(at(1));
        assert_eq!(time.total(at(3)), at(2));
        time = time.end(at(3));
        assert_eq!(time.total(at(9)), at(2));
        for step in 1..10 {
            time = time.begin(at(10 * step)).end(at(10 * step + 1));
        }
        assert_eq!(time.total(at(100)), at(5));
    }
}
