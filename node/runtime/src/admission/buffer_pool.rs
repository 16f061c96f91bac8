//! Divides `buffers_max` among the threads as they need it, because one connection may need more than
//! an equal part. Each thread keeps a reserve, and may use the memory that no other thread has claimed.
//! The HTTP servers claim their memory too.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::own_claim::OwnClaim;
use super::share::Share;
use crate::limits::REST_MIN;

/// The bytes that the HTTP servers of a node use, and its threads beyond their reserves.
#[derive(Clone, Default)]
pub(crate) struct Claims(Arc<Sums>);

#[derive(Default)]
struct Sums {
    all: AtomicUsize,
    of_http: AtomicUsize,
}

/// Memory of an HTTP client; dropping it gives the memory back to the shards.
pub(crate) struct Claim {
    claims: Claims,
    bytes: usize,
}

impl Claims {
    pub(crate) fn claim(&self, bytes: usize) -> Claim {
        for sum in [&self.0.all, &self.0.of_http] {
            sum.fetch_add(bytes, Ordering::Relaxed);
        }
        let claims = self.clone();
        Claim { claims, bytes }
    }

    pub(crate) fn of_http(&self) -> usize {
        self.0.of_http.load(Ordering::Relaxed)
    }

    /// Whether any memory is left beside the claims and the threads' reserves.
    pub(crate) fn leave_room(&self, buffers_max: u64) -> bool {
        (self.0.all.load(Ordering::Relaxed) as u64)
            < buffers_max - buffers_max / RESERVE_PART as u64
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        for sum in [&self.claims.0.all, &self.claims.0.of_http] {
            sum.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

/// One thread's access to `buffers_max`.
pub(crate) struct BufferPool {
    /// The memory of this thread's connections. [`BufferPool::balance`] sets its limit.
    pub(crate) share: Rc<Share>,
    claims: Claims,
    own_claim: OwnClaim,
    node_max: Cell<usize>,
    threads: usize,
    shards: usize,
    /// `node_max` divided by `shards`. It is the same on all threads, so that a connection keeps its limits when it moves.
    equal_part: Cell<usize>,
    reserve: Cell<usize>,
    /// The holder of the overdraft has the second reference.
    overdraft: Rc<()>,
    stall: Cell<Option<Stall>>,
    /// When idle connections were last asked for their buffers.
    swept_at: Cell<Duration>,
}

/// Lets one client of a thread finish its request or get its answer although no memory is free. Clients
/// that fill the memory would otherwise wait for each other.
pub(crate) type Overdraft = Rc<()>;

/// A time in which memory is scarce, and no client has finished a long request or read a long answer.
#[derive(Clone, Copy)]
pub(crate) struct Stall {
    pub(crate) since: Duration,
    /// The number of clients that have taken the overdraft meanwhile.
    pub(crate) overdrafts: usize,
}

impl BufferPool {
    pub(crate) fn new(claims: Claims, (threads, shards): (u8, u8), buffers_max: u64) -> Self {
        let pool = Self {
            share: Share::new(0),
            claims,
            own_claim: OwnClaim::default(),
            node_max: Cell::default(),
            threads: threads.into(),
            shards: shards.into(),
            reserve: Cell::default(),
            equal_part: Cell::default(),
            overdraft: Rc::default(),
            stall: Cell::default(),
            swept_at: Cell::default(),
        };
        pool.set_max(buffers_max);
        pool
    }

    pub(crate) fn set_max(&self, buffers_max: u64) {
        let bytes = usize::try_from(buffers_max).unwrap_or(usize::MAX);
        self.node_max.set(bytes);
        self.equal_part.set(bytes / self.shards);
        self.reserve.set(bytes / self.threads / RESERVE_PART);
        self.balance();
    }

    pub(crate) fn equal_part(&self) -> usize {
        self.equal_part.get()
    }

    /// Tells the other threads how much this one uses, and takes the rest as its limit.
    pub(crate) fn balance(&self) {
        let reserve = self.reserve.get();
        let claim = self.share.taken().saturating_sub(reserve) / CLAIM_BYTES * CLAIM_BYTES;
        let others = self.own_claim.renew(claim, &self.claims.0.all);
        let common = self.node_max.get() - reserve * self.threads;
        self.share.set_max(reserve + common.saturating_sub(others));
    }

    /// Whether connections may keep large buffers for their next messages.
    pub(crate) fn is_plentiful(&self) -> bool {
        self.share.free() > self.node_max.get() / 2
    }

    /// Whether more unread answers may pile up. They leave an eighth for the other clients.
    pub(crate) fn has_backlog_room(&self) -> bool {
        self.share.free() > self.node_max.get() / 8
    }

    /// The memory for the clients that wait. They leave a little, so that short pipelines keep their depth.
    pub(crate) fn supply(&self) -> usize {
        self.share.free().saturating_sub(self.reserve.get() / 2)
    }

    pub(crate) fn may_overdraw(&self) -> bool {
        Rc::strong_count(&self.overdraft) == 1
    }

    pub(crate) fn overdraw(&self) -> Option<Overdraft> {
        self.may_overdraw().then(|| {
            let count = |it: Stall| Stall {
                overdrafts: it.overdrafts + 1,
                ..it
            };
            self.stall.update(|stall| stall.map(count));
            Rc::clone(&self.overdraft)
        })
    }

    /// Returns a time if the connections that have been idle since then have to give their buffers back now.
    #[inline]
    pub(crate) fn poll_sweep(&self, now: Duration) -> Option<Duration> {
        let pause = if self.is_plentiful() {
            REST_MIN
        } else {
            SCARCE_SWEEP_PAUSE
        };
        (now >= self.swept_at.get() + pause).then(|| self.swept_at.replace(now))
    }

    /// Memory is scarce. Returns the stall, which may begin `now`.
    pub(crate) fn note_stall(&self, now: Duration) -> Stall {
        let stall = self.stall.get().unwrap_or(Stall {
            since: now,
            overdrafts: 0,
        });
        self.stall.set(Some(stall));
        stall
    }

    pub(crate) fn end_stall(&self) {
        self.stall.set(None);
    }
}

/// The reserves of all threads are `buffers_max` divided by this.
const RESERVE_PART: usize = 8;

/// The time between two sweeps while half of the memory is in use.
const SCARCE_SWEEP_PAUSE: Duration = Duration::from_millis(100);

/// Claims change in steps of this size, so that shards seldom write to the shared counter.
const CLAIM_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::share::Part;

    #[test]
    fn a_shard_may_use_all_but_the_reserves_of_the_others() {
        let claims = Claims::default();
        let pools = [(); 2].map(|()| BufferPool::new(claims.clone(), (2, 1), 16 << 20));
        let part = Part::of(&pools[0].share);
        for (held, free) in [(15, [0, 1]), (4, [11, 12]), (0, [15, 15])] {
            part.set(held << 20);
            pools.iter().for_each(BufferPool::balance);
            assert_eq!(pools.each_ref().map(|it| it.share.free() >> 20), free);
        }
    }

    #[test]
    fn the_memory_of_http_clients_counts_while_they_hold_it() {
        let claims = Claims::default();
        let claim = claims.claim(14 << 20);
        let pool = BufferPool::new(claims.clone(), (1, 1), 16 << 20);
        assert!(pool.share.free() == 2 << 20 && !claims.leave_room(16 << 20));
        drop(claim);
        pool.balance();
        assert_eq!((pool.share.free(), claims.of_http()), (16 << 20, 0));
    }

    #[test]
    fn one_client_at_a_time_overdraws() {
        let pool = BufferPool::new(Claims::default(), (1, 1), 1000);
        let first = pool.overdraw();
        assert!(first.is_some() && pool.overdraw().is_none());
        drop(first);
        assert!(pool.overdraw().is_some());
    }
}
