//! The speed of a volume, and the times at which such a volume ends its writes. It reads no clock.

use std::fmt;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Model {
    writes_per_s: u32,
    bytes_per_s: u32,
    /// The time from the beginning of a write to its answer.
    pub latency: Duration,
}

impl Model {
    /// The default volume of the largest cloud. Its latency is an assumption.
    pub const CLOUD: Self = Self {
        writes_per_s: 3_000,
        bytes_per_s: 125 << 20,
        latency: Duration::from_millis(1),
    };

    /// A third of that speed, so that the volume and not the processor limits a small machine.
    pub const SLOWED: Self = Self {
        writes_per_s: Self::CLOUD.writes_per_s / 3,
        bytes_per_s: Self::CLOUD.bytes_per_s / 3,
        latency: Self::CLOUD.latency.saturating_mul(3),
    };
}

impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (writes, latency) = (self.writes_per_s, self.latency);
        let mib = f64::from(self.bytes_per_s) / f64::from(1 << 20);
        write!(
            f,
            "{writes} writes and {mib:.0} MiB a second, {latency:?} a write"
        )
    }
}

/// Begins writes in their order, as both rates allow. An idle volume saves nothing up for a burst.
#[derive(Debug)]
pub(super) struct Queue {
    model: Model,
    /// The earliest time at which the next write can begin.
    free_at: Duration,
}

impl Queue {
    pub(super) const fn new(model: Model) -> Self {
        let free_at = Duration::ZERO;
        Self { model, free_at }
    }

    /// Takes a write that arrives `now`, and returns the time of its answer.
    pub(super) fn push(&mut self, bytes: u32, now: Duration) -> Duration {
        let begin = self.free_at.max(now);
        let by_count = Duration::from_secs(1) / self.model.writes_per_s;
        let by_bytes = Duration::from_secs(bytes.into()) / self.model.bytes_per_s;
        self.free_at = begin + by_count.max(by_bytes);
        begin + self.model.latency
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deadline::millis;

    /// Takes the bytes and the arrival of each write. All times are in milliseconds.
    fn answers<const N: usize>(writes: [(u32, u64); N]) -> [u128; N] {
        let mut queue = Queue::new(Model {
            writes_per_s: 1_000,
            bytes_per_s: 10_000_000,
            latency: millis(3),
        });
        writes.map(|(bytes, at)| queue.push(bytes, millis(at)).as_millis())
    }

    #[test]
    fn short_writes_begin_at_the_rate_of_writes_and_overlap() {
        assert_eq!(answers([(4096, 0); 4]), [3, 4, 5, 6]);
    }

    #[test]
    fn a_short_write_waits_behind_the_bytes_of_long_ones() {
        assert_eq!(answers([(100_000, 0), (100_000, 0), (512, 1)]), [3, 13, 23]);
    }

    #[test]
    fn a_pause_earns_no_burst() {
        assert_eq!(answers([(512, 0), (512, 900), (512, 900)]), [3, 903, 904]);
    }
}
