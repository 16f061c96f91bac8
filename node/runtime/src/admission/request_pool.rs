//! Divides `requests_max` among the shards. An equal part may be too small for one pipeline, so the shards then keep
//! less, and borrow the rest while their clients wait. A larger part needs no loans: more requests on one shard
//! would only make each of them wait longer.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::share::Share;
use crate::limits::{API_IN_FLIGHT_MAX, REQUESTS_PER_SLICE};

/// One shard's access to `requests_max`.
pub(crate) struct RequestPool {
    /// The requests of this shard's clients. [`RequestPool::balance`] sets its limit.
    pub(crate) share: Rc<Share>,
    shards: usize,
    /// The part that this shard always has. It has room for a request of any size.
    reserve: Cell<usize>,
    /// The rest of the node's limit.
    common: Cell<usize>,
    loan: Cell<usize>,
    /// The sum of the loans of all shards.
    lent: Arc<AtomicUsize>,
}

impl RequestPool {
    pub(crate) fn new(lent: Arc<AtomicUsize>, shards: u8, requests_max: usize) -> Self {
        let pool = Self {
            share: Share::new(0),
            shards: shards.into(),
            reserve: Cell::default(),
            common: Cell::default(),
            loan: Cell::default(),
            lent,
        };
        pool.set_max(requests_max);
        pool
    }

    pub(crate) fn set_max(&self, requests_max: usize) {
        let part = requests_max / self.shards;
        let lacking = PART_WANTED.saturating_sub(part);
        let common = lacking.min((requests_max - part) / 2);
        let reserve = ((requests_max - common) / self.shards).max(REQUESTS_PER_SLICE);
        self.reserve.set(reserve);
        self.common
            .set(common.min(requests_max.saturating_sub(reserve * self.shards)));
        self.share.set_max(reserve);
    }

    /// Borrows if clients wait, and otherwise gives back the part of the loan that is not in use.
    #[inline]
    pub(crate) fn balance(&self, do_clients_wait: bool) {
        let (reserve, common, old) = (self.reserve.get(), self.common.get(), self.loan.get());
        if old == 0 && (common == 0 || !do_clients_wait) {
            return;
        }
        let used = self.share.taken().saturating_sub(reserve);
        let mut allowed = 0;
        let renew = |lent: usize| {
            let room = common.saturating_sub(lent - old);
            allowed = match do_clients_wait {
                // Each borrower leaves some room, so that the loans of busy shards become equal.
                true => room - room / LEFT_PART,
                false => used.min(old).min(room),
            };
            // Requests in progress keep their part of the loan until they are answered.
            self.loan.set(allowed.max(used.min(old)));
            Some(lent - old + self.loan.get())
        };
        let _ = self.lent.fetch_update(Relaxed, Relaxed, renew);
        self.share.set_max(reserve + allowed);
    }
}

/// The part from which on a shard needs no loan: two full pipelines.
const PART_WANTED: usize = 2 * API_IN_FLIGHT_MAX;

/// A borrower leaves the free room divided by this.
const LEFT_PART: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::share::Part;

    /// Lets the first `busy` shards take all that they get, in each of many turns. Returns their last requests.
    fn compete(shards: &[(RequestPool, Part)], busy: usize, requests_max: usize) -> Vec<usize> {
        for _ in 0..1_000 {
            for (number, (pool, part)) in shards.iter().enumerate() {
                pool.balance(number < busy);
                part.set(if number < busy { pool.share.max() } else { 0 });
                let held = |(pool, part): &(RequestPool, Part)| part.held().max(pool.share.max());
                assert!(shards.iter().map(held).sum::<usize>() <= requests_max);
            }
        }
        shards[..busy].iter().map(|(_, it)| it.held()).collect()
    }

    fn shards(count: u8, requests_max: usize) -> Vec<(RequestPool, Part)> {
        let lent = Arc::default();
        let pools = (0..count).map(|_| RequestPool::new(Arc::clone(&lent), count, requests_max));
        pools
            .map(|it| (Part::of(&it.share), it))
            .map(|(part, it)| (it, part))
            .collect()
    }

    /// Regression: with 16 shards and a limit of 800, a lone pipeline had 50 requests in progress.
    #[test]
    fn a_busy_shard_borrows_for_a_full_pipeline_and_shares_with_later_ones() {
        let shards = shards(16, 800);
        for busy in [1, 2, 16, 1] {
            let held = compete(&shards, busy, 800);
            let least = API_IN_FLIGHT_MAX / busy;
            assert!(held.iter().all(|it| *it >= least.max(40)), "{held:?}");
        }
        compete(&shards, 0, 800);
        assert_eq!(shards[0].0.lent.load(Relaxed), 0);
    }

    #[test]
    fn a_lone_shard_and_those_with_default_parts_need_no_loans() {
        for (count, part) in [(1, 64), (1, 800), (16, 800), (64, 512)] {
            let requests_max = usize::from(count) * part;
            let shards = shards(count, requests_max);
            assert_eq!(compete(&shards, 1, requests_max), [part]);
        }
    }
}
