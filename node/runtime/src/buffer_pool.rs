//! Divides `buffers_max` among the cores as they need it, because one connection may need more than
//! an equal part. Each core keeps a reserve, and may use the memory that no other core has claimed.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::limits::{MEMORY_ALLOWANCE, OVERDRAFT_BYTES_MAX};
use super::share::Share;

/// The bytes that all cores of a node use beyond their reserves.
#[derive(Clone, Default)]
pub(crate) struct Claims(Arc<AtomicUsize>);

/// One core's access to `buffers_max`.
pub(crate) struct BufferPool {
    /// The memory of this core's connections. [`BufferPool::balance`] sets its limit.
    pub(crate) share: Rc<Share>,
    claims: Claims,
    own_claim: Cell<usize>,
    node_max: Cell<usize>,
    cores: usize,
    /// `node_max` divided by `cores`.
    equal_part: Cell<usize>,
    /// The limit, or what the core still holds of an earlier, higher one.
    granted: Cell<usize>,
    has_overdraft: Cell<bool>,
    /// When an overdraft last completed a message, in monotonic time.
    repaid_at: Cell<Duration>,
}

/// Lets one connection of a core receive its message although no memory is free. Incomplete
/// messages that fill the memory would otherwise wait for each other.
pub(crate) struct Overdraft<'a>(&'a BufferPool);

impl BufferPool {
    pub(crate) fn new(claims: Claims, cores: u8, buffers_max: u64) -> Self {
        let pool = Self {
            share: Share::new(0, MEMORY_ALLOWANCE),
            claims,
            own_claim: Cell::default(),
            node_max: Cell::default(),
            cores: cores.into(),
            equal_part: Cell::default(),
            granted: Cell::default(),
            has_overdraft: Cell::default(),
            repaid_at: Cell::default(),
        };
        pool.set_max(buffers_max);
        pool
    }

    pub(crate) fn set_max(&self, buffers_max: u64) {
        let bytes = usize::try_from(buffers_max).unwrap_or(usize::MAX);
        self.node_max.set(bytes);
        self.equal_part.set(bytes / self.cores);
        self.balance();
    }

    pub(crate) fn equal_part(&self) -> usize {
        self.equal_part.get()
    }

    /// Tells the other cores how much this one uses, and takes the rest as its limit.
    pub(crate) fn balance(&self) {
        let reserve = self.equal_part() / 8;
        let claim = self.share.taken().saturating_sub(reserve) / CLAIM_BYTES * CLAIM_BYTES;
        let change = claim.wrapping_sub(self.own_claim.replace(claim));
        if change != 0 {
            self.claims.0.fetch_add(change, Ordering::Relaxed);
        }
        let others = self.claims.0.load(Ordering::Relaxed) - claim;
        let common = self.node_max.get() - reserve * self.cores;
        self.share.set_max(reserve + common.saturating_sub(others));
        let held = self.granted.get().min(self.share.taken());
        self.granted.set(held.max(self.share.max()));
    }

    /// Whether connections may keep large buffers for their next messages.
    pub(crate) fn is_plentiful(&self) -> bool {
        self.share.free() > self.node_max.get() / 2
    }

    /// Whether more unread answers may pile up. They leave an eighth for the other clients.
    pub(crate) fn has_backlog_room(&self) -> bool {
        self.share.free() > self.node_max.get() / 8
    }

    /// The bytes for connections that wait for memory. An overdraft counts as one, which wakes a
    /// single connection.
    pub(crate) fn offer(&self) -> usize {
        self.share.free().max(usize::from(self.may_overdraw()))
    }

    /// Takes the overdraft, if it is available.
    pub(crate) fn overdraw(&self) -> Option<Overdraft<'_>> {
        self.may_overdraw().then(|| {
            self.has_overdraft.set(true);
            Overdraft(self)
        })
    }

    pub(crate) fn repaid_at(&self) -> Duration {
        self.repaid_at.get()
    }

    fn may_overdraw(&self) -> bool {
        let max = self.granted.get();
        !self.has_overdraft.get() && self.share.taken().saturating_sub(max) < OVERDRAFT_BYTES_MAX
    }
}

impl Overdraft<'_> {
    /// Ends the overdraft because the message was served.
    pub(crate) fn repay(self, now: Duration) {
        self.0.repaid_at.set(now);
    }
}

impl Drop for Overdraft<'_> {
    fn drop(&mut self) {
        self.0.has_overdraft.set(false);
    }
}

/// Claims change in steps of this size, so that cores seldom write to the shared counter.
const CLAIM_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share::Part;

    #[test]
    fn a_core_may_use_all_but_the_reserves_of_the_others() {
        let claims = Claims::default();
        let pools = [(); 2].map(|()| BufferPool::new(claims.clone(), 2, 16 << 20));
        let part = Part::of(&pools[0].share);
        for (held, free) in [(15, [0, 1]), (4, [11, 12]), (0, [15, 15])] {
            part.set(held << 20);
            pools.iter().for_each(BufferPool::balance);
            assert_eq!(pools.each_ref().map(|it| it.share.free() >> 20), free);
        }
    }

    #[test]
    fn one_connection_at_a_time_overdraws_up_to_a_bound() {
        let pool = BufferPool::new(Claims::default(), 1, 1000);
        let part = Part::of(&pool.share);
        part.set(2000);
        let first = pool.overdraw();
        assert!(first.is_some() && pool.overdraw().is_none() && pool.offer() == 0);
        drop(first);
        assert_eq!(pool.offer(), 1);
        part.set(1000 + OVERDRAFT_BYTES_MAX);
        assert!(pool.overdraw().is_none());
    }
}
