//! Divides `requests_max` among the threads as their clients need it, because all connections may be on one thread. Each
//! shard keeps a reserve, and any thread may use the requests that no other one has claimed. A spare thread keeps none,
//! because most never start.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::own_claim::OwnClaim;
use super::share::Share;
use crate::limits::REQUESTS_PER_SLICE;

/// One thread's access to `requests_max`.
pub(crate) struct RequestPool {
    /// The requests of this thread's clients. [`RequestPool::balance`] sets its limit.
    pub(crate) share: Rc<Share>,
    threads: usize,
    shards: usize,
    is_spare: bool,
    /// The node's limit divided by the threads.
    equal_part: Cell<usize>,
    /// The part that this thread has without a claim.
    reserve: Cell<usize>,
    /// The rest of the node's limit, beside the reserves of all shards.
    common: Cell<usize>,
    own_claim: OwnClaim,
    /// The sum of the claims of all threads.
    claims: Arc<AtomicUsize>,
}

impl RequestPool {
    pub(crate) fn new(
        claims: Arc<AtomicUsize>,
        thread: u8,
        (threads, shards): (u8, u8),
        requests_max: usize,
    ) -> Self {
        let pool = Self {
            share: Share::new(0),
            threads: threads.into(),
            shards: shards.into(),
            is_spare: thread >= shards,
            equal_part: Cell::default(),
            reserve: Cell::default(),
            common: Cell::default(),
            own_claim: OwnClaim::default(),
            claims,
        };
        pool.set_max(requests_max);
        pool
    }

    pub(crate) fn set_max(&self, requests_max: usize) {
        let part = requests_max / self.threads;
        let reserve = (part / RESERVE_PART).max(REQUESTS_PER_SLICE);
        self.equal_part.set(part);
        self.reserve.set(if self.is_spare { 0 } else { reserve });
        self.common
            .set(requests_max.saturating_sub(reserve * self.shards));
        self.balance(0);
    }

    /// Tells the other threads how many requests this one needs, and takes the rest as its limit. The requests that
    /// clients are `waiting` with count up to an equal part, so that a thread which has more gives way.
    #[inline]
    pub(crate) fn balance(&self, waiting: usize) {
        let (taken, reserve) = (self.share.taken(), self.reserve.get());
        let needed = (taken + waiting).min(self.equal_part.get()).max(taken);
        let claim = needed.saturating_sub(reserve);
        let others = self.own_claim.renew(claim, &self.claims);
        let limit = reserve + self.common.get().saturating_sub(others);
        // Each thread needs room for a request of any size.
        self.share.set_max(limit.max(REQUESTS_PER_SLICE));
    }
}

/// A shard's reserve is its equal part divided by this.
const RESERVE_PART: usize = 8;

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;
    use crate::admission::share::Part;

    /// Lets the first `busy` threads take all that they get, in each of many turns. Returns their last requests.
    fn compete(threads: &[(RequestPool, Part)], busy: usize, requests_max: usize) -> Vec<usize> {
        for _ in 0..10 {
            for (number, (pool, part)) in threads.iter().enumerate() {
                let waiting = if number < busy { requests_max } else { 0 };
                pool.balance(waiting);
                part.set(waiting.min(pool.share.max()));
                pool.balance(waiting);
                let spares = threads[..busy].iter().filter(|it| it.0.is_spare).count();
                let held = threads.iter().map(|it| it.1.held()).sum::<usize>();
                assert!(held <= requests_max + spares * REQUESTS_PER_SLICE);
            }
        }
        threads[..busy].iter().map(|(_, it)| it.held()).collect()
    }

    fn threads(count: u8, shards: u8, requests_max: usize) -> Vec<(RequestPool, Part)> {
        let claims = Arc::default();
        let pools = (0..count)
            .map(|it| RequestPool::new(Arc::clone(&claims), it, (count, shards), requests_max));
        pools
            .map(|it| (Part::of(&it.share), it))
            .map(|(part, it)| (it, part))
            .collect()
    }

    #[test]
    fn a_lone_busy_thread_gets_all_but_the_reserves() {
        for (count, shards, requests_max, wanted) in [
            (1, 1, 64, 64),
            (2, 2, 1_600, 1_500),
            (16, 16, 800, 320),
            (64, 2, 800, 768),
            (64, 8, 32_768, 32_320),
        ] {
            let threads = threads(count, shards, requests_max);
            assert_eq!(compete(&threads, 1, requests_max), [wanted]);
        }
    }

    #[test]
    fn each_later_thread_gets_at_least_an_equal_part() {
        let threads = threads(16, 4, 12_800);
        for busy in [1, 2, 16, 1] {
            let held = compete(&threads, busy, 12_800);
            assert!(held.iter().all(|it| *it >= 800), "{held:?}");
        }
        compete(&threads, 0, 12_800);
        assert_eq!(threads[0].0.claims.load(Relaxed), 0);
    }
}
