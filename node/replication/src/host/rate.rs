//! Divides a host's `repair_rate` among its shards. Each shard gets at least an equal part, and the time that the
//! others leave. So the copy of one large slot gets the whole rate.
//!
//! A shard books the records that it has moved, and learns how long it has to rest. It looks at no other shard's
//! state meanwhile, so shards without repairs cost nothing.

use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

/// The bookings of all shards of a host. These have the same monotonic clock.
#[derive(Debug)]
pub struct Ledger {
    shards: u32,
    /// The time at which the whole rate has paid for all records so far.
    paid_at: Duration,
}

/// Records that one shard has sent or taken.
#[derive(Clone, Copy, Debug)]
pub struct Booking {
    pub(super) now: Duration,
    /// Their time at the whole rate.
    pub(super) cost: Duration,
    /// The answer to the shard's last booking.
    pub(super) paid_at: Duration,
}

/// Passes a booking to [`Ledger::book`]. The shell has the ledger and its lock.
#[derive(Clone)]
pub struct Booker(Arc<dyn Fn(Booking) -> Duration + Send + Sync + RefUnwindSafe>);

impl Ledger {
    /// A ledger without bookings.
    #[must_use]
    pub fn new(shards: u8) -> Self {
        Self {
            shards: shards.into(),
            paid_at: Duration::ZERO,
        }
    }

    /// Returns the time at which the shard has paid for its records: behind all earlier bookings, or else with its
    /// equal part. If the queue grows, all shards fall back to those parts, so the host keeps its rate.
    pub fn book(&mut self, booking: Booking) -> Duration {
        self.paid_at = self.paid_at.max(booking.now) + booking.cost;
        self.paid_at.min(booking.paid_with_part(self.shards))
    }
}

impl Booking {
    /// The time at which the shard has paid if it gets one of so many equal `parts` of the rate.
    pub(super) fn paid_with_part(self, parts: u32) -> Duration {
        self.paid_at.max(self.now) + self.cost * parts
    }
}

impl Booker {
    /// All shards of a host get clones of one booker.
    pub fn new(book: impl Fn(Booking) -> Duration + Send + Sync + RefUnwindSafe + 'static) -> Self {
        Self(Arc::new(book))
    }

    pub(super) fn book(&self, booking: Booking) -> Duration {
        self.0(booking)
    }
}

impl PartialEq for Booker {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Booker {}

impl fmt::Debug for Booker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Booker")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds of the whole rate that each busy shard of 16 gets within 100 s, if its messages have this cost.
    fn shares(costs_ms: &[u64]) -> Vec<u64> {
        let mut ledger = Ledger::new(16);
        let mut shards = vec![(Duration::ZERO, 0); costs_ms.len()];
        for now in (0..100_000).map(Duration::from_millis) {
            for ((paid_at, sum), cost_ms) in shards.iter_mut().zip(costs_ms) {
                if *paid_at <= now {
                    *sum += cost_ms;
                    *paid_at = ledger.book(Booking {
                        now,
                        cost: Duration::from_millis(*cost_ms),
                        paid_at: *paid_at,
                    });
                }
            }
        }
        shards.into_iter().map(|(_, sum)| sum).collect()
    }

    /// Regression: each shard had a sixteenth, whatever the others did.
    #[test]
    fn the_busy_shards_divide_the_whole_rate() {
        for busy in [1, 2, 5, 16] {
            let (shares, part) = (shares(&vec![10; busy]), 100_000 / busy as u64);
            // A shard may be one message ahead.
            assert!(
                shares.iter().all(|it| (part..=part + 10).contains(it)),
                "{shares:?}"
            );
        }
    }

    #[test]
    fn long_messages_leave_each_shard_its_part_and_the_host_its_limit() {
        for short in [1, 8, 15] {
            let shares = shares(&[&[100][..], &vec![1; short]].concat());
            assert!(shares.iter().all(|it| *it >= 100_000 / 16), "{shares:?}");
            let sum: u64 = shares.iter().sum();
            assert!((100_000..102_000).contains(&sum), "{shares:?}");
        }
    }
}
