//! Divides `requests_max` among the threads as their clients need it, because all connections may be on one thread. Each
//! thread keeps a reserve, and may use the requests that no other thread has claimed.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use super::share::Share;
use crate::limits::REQUESTS_PER_SLICE;

/// One thread's access to `requests_max`.
pub(crate) struct RequestPool {
    /// The requests of this thread's clients. [`RequestPool::balance`] sets its limit.
    pub(crate) share: Rc<Share>,
    threads: usize,
    /// The node's limit divided by the threads.
    equal_part: Cell<usize>,
    /// The part that this thread always has. It has room for a request of any size.
    reserve: Cell<usize>,
    /// The rest of the node's limit, beside the reserves of all threads.
    common: Cell<usize>,
    own_claim: Cell<usize>,
    /// The sum of the claims of all threads.
    claims: Arc<AtomicUsize>,
}

impl RequestPool {
    pub(crate) fn new(claims: Arc<AtomicUsize>, threads: u8, requests_max: usize) -> Self {
        let pool = Self {
            share: Share::new(0),
            threads: threads.into(),
            equal_part: Cell::default(),
            reserve: Cell::default(),
            common: Cell::default(),
            own_claim: Cell::default(),
            claims,
        };
        pool.set_max(requests_max);
        pool
    }

    pub(crate) fn set_max(&self, requests_max: usize) {
        let part = requests_max / self.threads;
        let reserve = (part / RESERVE_PART).max(REQUESTS_PER_SLICE);
        self.equal_part.set(part);
        self.reserve.set(reserve);
        self.common
            .set(requests_max.saturating_sub(reserve * self.threads));
        self.balance(0);
    }

    /// Tells the other threads how many requests this one needs, and takes the rest as its limit. The requests that
    /// clients are `waiting` with count up to an equal part, so that a thread which has more gives way.
    #[inline]
    pub(crate) fn balance(&self, waiting: usize) {
        let (taken, reserve) = (self.share.taken(), self.reserve.get());
        let needed = (taken + waiting).min(self.equal_part.get()).max(taken);
        let claim = needed.saturating_sub(reserve);
        let change = claim.wrapping_sub(self.own_claim.replace(claim));
        if change != 0 {
            self.claims.fetch_add(change, Relaxed);
        }
        let others = self.claims.load(Relaxed) - claim;
        self.share
            .set_max(reserve + self.common.get().saturating_sub(others));
    }
}

/// A thread's reserve is its equal part divided by this.
const RESERVE_PART: usize = 8;

#[cfg(test)]
mod tests {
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
                assert!(threads.iter().map(|it| it.1.held()).sum::<usize>() <= requests_max);
            }
        }
        threads[..busy].iter().map(|(_, it)| it.held()).collect()
    }

    fn threads(count: u8, requests_max: usize) -> Vec<(RequestPool, Part)> {
        let claims = Arc::default();
        let pools = (0..count).map(|_| RequestPool::new(Arc::clone(&claims), count, requests_max));
        pools
            .map(|it| (Part::of(&it.share), it))
            .map(|(part, it)| (it, part))
            .collect()
    }

    #[test]
    fn a_lone_busy_thread_gets_all_but_the_reserves() {
        for (count, requests_max, wanted) in [
            (1, 64, 64),
            (2, 1_600, 1_500),
            (16, 800, 320),
            (64, 32_768, 28_736),
        ] {
            let threads = threads(count, requests_max);
            assert_eq!(compete(&threads, 1, requests_max), [wanted]);
        }
    }

    #[test]
    fn each_later_thread_gets_at_least_an_equal_part() {
        let threads = threads(16, 12_800);
        for busy in [1, 2, 16, 1] {
            let held = compete(&threads, busy, 12_800);
            assert!(held.iter().all(|it| *it >= 800), "{held:?}");
        }
        compete(&threads, 0, 12_800);
        assert_eq!(threads[0].0.claims.load(Relaxed), 0);
    }
}
