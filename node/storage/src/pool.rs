//! Divides a host's `memory_max` among its shards (docs/design/memory.md).
//!
//! A shard holds only the memory that it uses, and one *step* more. The rest stays in the pool, so a loan never has
//! to be called back. A shard asks in the middle of the write that needs more, and so no write waits for a loan.

use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// Passes the [`Usage`] of a shard to [`Pool::settle`]. The shell has the pool and its lock.
pub type Lender = Arc<dyn Fn(&Usage) -> Terms + Send + Sync + RefUnwindSafe>;

/// The accounts of all shards of a host. The sum of their caps stays within the host's limit.
#[derive(Debug)]
pub struct Pool {
    accounts: Vec<Account>,
}

/// The memory of one shard, or a sum of such.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Account {
    /// Its cap, or the bytes in use if those are more.
    pub(crate) held: u64,
    pub(crate) values: u64,
    pub(crate) tombstones: u64,
    /// The number of logs that are still being read.
    pub(crate) recovering: u8,
}

/// The report of one shard, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub(crate) shard: u8,
    /// Its equal part of the host's limit.
    pub(crate) part: u64,
    /// With the memory that is promised to writes in flight.
    pub(crate) used: u64,
    /// The cap that a write needs, or 0.
    pub(crate) wanted: u64,
    pub(crate) values: u64,
    pub(crate) tombstones: u64,
    pub(crate) is_recovering: bool,
    pub(crate) is_cache: bool,
    /// The length of the longest value.
    pub(crate) value_max: u64,
}

/// The answer to a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    pub(crate) shards: u64,
    /// The store refuses records above this size.
    pub(crate) cap: u64,
    /// The greatest cap that it could have got.
    pub(crate) ceiling: u64,
    /// A cache evicts as if this were its limit.
    pub(crate) cache_limit: u64,
    /// Whether a shard with a lower number still reads its log.
    pub(crate) follows_recovery: bool,
    /// The sum of the other accounts.
    pub(crate) others: Account,
}

impl Terms {
    /// The terms of a store that shares no memory.
    pub(crate) fn alone(memory_max: u64) -> Self {
        Self {
            shards: 1,
            cap: memory_max,
            ceiling: memory_max,
            cache_limit: memory_max,
            follows_recovery: false,
            others: Account::default(),
        }
    }
}

impl Pool {
    /// A pool from which no shard has taken anything.
    #[must_use]
    pub fn new(shards: u8) -> Self {
        Self {
            accounts: vec![Account::default(); shards.into()],
        }
    }

    /// Replaces the account of a shard, and gives it the cap that it wants if the host has room for that.
    pub fn settle(&mut self, usage: &Usage) -> Terms {
        let (shard, part) = (usize::from(usage.shard), usage.part);
        self.accounts[shard] = Account::default();
        let (shards, others) = (self.accounts.len() as u64, self.sum());
        let ceiling = part.saturating_mul(shards).saturating_sub(others.held);
        // A request that cannot be met takes nothing, or it would keep the last room from shorter writes.
        let wanted = if usage.wanted <= ceiling {
            usage.wanted
        } else {
            0
        };
        let (cap, held) = match usage.is_recovering {
            // Every log opens that fits into its part. The last shard judges the sum.
            true => (ceiling.max(part), usage.used),
            false => {
                let cap = wanted
                    .max(usage.used)
                    .saturating_add(step(part))
                    .min(ceiling);
                (cap, cap.max(usage.used))
            }
        };
        let cache_limit = match usage.is_cache {
            true => self.fair_limit(usage).max(part).min(ceiling),
            false => ceiling,
        };
        self.accounts[shard] = Account {
            held,
            values: usage.values,
            tombstones: usage.tombstones,
            recovering: usage.is_recovering.into(),
        };
        Terms {
            shards,
            cap,
            ceiling,
            cache_limit,
            follows_recovery: self.accounts[..shard].iter().any(|it| it.recovering > 0),
            others,
        }
    }

    fn sum(&self) -> Account {
        self.accounts
            .iter()
            .fold(Account::default(), |sum, it| Account {
                held: sum.held.saturating_add(it.held),
                values: sum.values + it.values,
                tombstones: sum.tombstones + it.tombstones,
                recovering: sum.recovering + it.recovering,
            })
    }

    /// The max-min fair share of the shard whose account is empty now: smaller shards keep what they have, and
    /// the larger ones divide the rest equally. So the shards that are furthest above their part evict.
    fn fair_limit(&self, usage: &Usage) -> u64 {
        let needs = self.accounts.iter().map(|it| it.held / EVICT_PERCENT * 100);
        let mut needs = Vec::from_iter(needs);
        needs.sort_unstable();
        let mut sharers = needs.len() as u64;
        // The memory that stays free has to hold the longest value, which may come to any shard.
        let total = usage.part.saturating_mul(sharers);
        let mut left = total.min(total.saturating_sub(usage.value_max) / EVICT_PERCENT * 100);
        // The first one is the empty account.
        for need in needs.into_iter().skip(1) {
            if need > left / sharers {
                break;
            }
            (left, sharers) = (left - need, sharers - 1);
        }
        left / sharers
    }
}

/// The memory that a shard takes beyond its need, and the change that it reports at once. Idle shards therefore
/// keep at most a 32nd of the host's memory from a busy one.
pub(crate) const fn step(part: u64) -> u64 {
    part / 64
}

/// A cache evicts above this part of its limit.
pub const EVICT_PERCENT: u64 = 90;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PART: u64 = 64_000;

    fn usage(shard: u8, used: u64, wanted: u64) -> Usage {
        Usage {
            shard,
            part: PART,
            used,
            wanted,
            values: 0,
            tombstones: 0,
            is_recovering: false,
            is_cache: true,
            value_max: 0,
        }
    }

    /// A pool whose shards use so many parts each, in per cent.
    fn pool(percents: &[u64]) -> Pool {
        let mut pool = Pool::new(percents.len() as u8);
        for (shard, percent) in (0..).zip(percents) {
            pool.settle(&usage(shard, PART / 100 * percent, 0));
        }
        pool
    }

    #[test]
    fn one_shard_gets_all_that_the_others_do_not_hold() {
        let mut pool = pool(&[0; 16]);
        let room = 16 * PART - 15 * step(PART);
        assert_eq!(pool.settle(&usage(5, 0, room + 1)).cap, step(PART));
        assert_eq!(pool.settle(&usage(5, 0, room)).cap, room);
        assert_eq!(pool.settle(&usage(6, 0, PART)).cap, step(PART));
        pool.settle(&usage(5, PART, 0));
        assert_eq!(pool.settle(&usage(6, 0, PART)).cap, PART + step(PART));
    }

    #[test]
    fn the_shards_of_a_cache_that_are_furthest_above_their_part_evict() {
        let evicting = |percents: &[u64]| {
            let mut pool = pool(percents);
            let evicts = |(shard, percent): &(u8, &u64)| {
                let used = PART / 100 * **percent;
                used > pool.settle(&usage(*shard, used, 0)).cache_limit / 100 * EVICT_PERCENT
            };
            Vec::from_iter((0..).zip(percents).filter(evicts).map(|it| it.0))
        };
        assert_eq!(evicting(&[300, 10, 10, 10]), []);
        assert_eq!(evicting(&[300, 50, 10, 10]), [0]);
        assert_eq!(evicting(&[220, 130, 10, 10]), [0]);
        assert_eq!(evicting(&[175, 175, 10, 10]), [0, 1]);
        assert_eq!(evicting(&[91, 91, 91, 91]), [0, 1, 2, 3]);
    }

    #[test]
    fn a_large_shard_of_a_cache_leaves_room_for_the_longest_value() {
        let value_max = PART / 10 * 9;
        let terms = pool(&[0; 4]).settle(&Usage {
            value_max,
            ..usage(0, 0, 0)
        });
        assert!(terms.cache_limit / 100 * EVICT_PERCENT + value_max < terms.ceiling);
    }

    #[test]
    fn a_log_may_fill_its_part_whatever_the_others_hold() {
        let mut pool = pool(&[390, 0, 0, 0]);
        let is_recovering = true;
        assert_eq!(
            pool.settle(&Usage {
                is_recovering,
                ..usage(1, 0, 0)
            })
            .cap,
            PART
        );
        assert_eq!(pool.settle(&usage(2, 0, 0)).others.recovering, 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn the_caps_stay_within_the_limit(
            requests in prop::collection::vec((0..4_u8, 0..=100_u64, 0..5 * PART), 1..50),
        ) {
            let (mut pool, mut caps) = (pool(&[0; 4]), [step(PART); 4]);
            for (shard, percent, wanted) in requests {
                let cap = &mut caps[usize::from(shard)];
                let used = *cap * percent / 100;
                *cap = pool.settle(&usage(shard, used, wanted)).cap;
                prop_assert!(*cap >= used);
                prop_assert!(caps.iter().sum::<u64>() <= 4 * PART);
            }
        }
    }
}
