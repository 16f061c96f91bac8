//! Leaves a shard's engine at its *seat* between turns, where other shards may visit it for their reads.
//! `engine::core::visits` decides what a visit may do.
//!
//! A shard takes its engine out of the mutex instead of holding the lock. So nested borrows cannot deadlock,
//! and a visitor never waits.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use engine::core::Core;
use proto::time::Now;

/// The seats of all shards of the node.
pub(crate) struct Seats<C = Core>(Arc<[Seat<C>]>);

#[repr(align(128))]
struct Seat<C> {
    /// The shard clears this before it locks. The mutex is not fair, so visitors could keep it waiting otherwise.
    is_open: AtomicBool,
    /// The shard, with its shard's last reading of the wall clock.
    lent: Mutex<Option<(Box<C>, Now)>>,
}

/// A shard's access to its own shard. Each borrow takes the engine back from its seat first.
pub(super) struct OwnCore<C = Core> {
    held: RefCell<Option<Box<C>>>,
    is_lent: Cell<bool>,
    /// Whether the node serves. No shard is visited while it reads its log, or while its worker ends.
    allows_visits: Cell<bool>,
    /// The number of times that the shard has waited for a visitor.
    waits: Cell<u64>,
    seats: Seats<C>,
    number: usize,
}

impl<C> Seats<C> {
    /// Without seats, no shard is visited.
    pub(crate) fn new(seats: u8) -> Self {
        let seat = |_| Seat {
            is_open: AtomicBool::new(false),
            lent: Mutex::new(None),
        };
        Self((0..seats).map(seat).collect())
    }
}

impl<C> Clone for Seats<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C> OwnCore<C> {
    pub(super) fn new(shard: C, seats: Seats<C>, number: u8) -> Self {
        Self {
            held: RefCell::new(Some(Box::new(shard))),
            is_lent: Cell::new(false),
            allows_visits: Cell::new(false),
            waits: Cell::new(0),
            seats,
            number: number.into(),
        }
    }

    pub(super) fn allow_visits(&self, allows: bool) {
        self.take_back();
        self.allows_visits
            .set(allows && self.number < self.seats.0.len());
    }

    #[inline]
    pub(super) fn borrow(&self) -> Ref<'_, C> {
        self.take_back();
        Ref::map(self.held.borrow(), |it| it.as_deref().expect(HELD))
    }

    #[inline]
    pub(super) fn borrow_mut(&self) -> RefMut<'_, C> {
        self.try_borrow_mut()
            .expect("the engine is not borrowed twice")
    }

    #[inline]
    pub(super) fn try_borrow_mut(&self) -> Option<RefMut<'_, C>> {
        self.take_back();
        let held = self.held.try_borrow_mut().ok()?;
        Some(RefMut::map(held, |it| it.as_deref_mut().expect(HELD)))
    }

    /// Leaves the drained shard to visitors.
    pub(super) fn lend(&self, reading: Now) {
        if self.allows_visits.get() && !self.is_lent.replace(true) {
            *self.lock() = Some((self.held.take().expect(HELD), reading));
            self.seats.0[self.number].is_open.store(true, Relaxed);
        }
    }

    /// Ends the visits. Call this before the clock is read for a turn, so that no visit has had a later time.
    #[inline]
    pub(super) fn take_back(&self) {
        if self.is_lent.get() {
            self.fetch();
        }
    }

    #[inline(never)]
    fn fetch(&self) {
        self.seats.0[self.number].is_open.store(false, Relaxed);
        let (shard, _) = self
            .lock()
            .take()
            .expect("visitors leave the engine at its seat");
        self.held.replace(Some(shard));
        self.is_lent.set(false);
    }

    /// Whether another shard probably sleeps.
    pub(super) fn may_visit(&self, shard: u8) -> bool {
        let seat = self.seats.0.get(usize::from(shard));
        seat.is_some_and(|it| it.is_open.load(Relaxed))
    }

    /// Calls `visit` with the own shard, that of another shard and its reading, if that shard is free now.
    /// `visit` must not block, because the other shard may be waiting.
    pub(super) fn visit(&self, shard: u8, visit: impl FnOnce(&mut C, &mut C, Now)) {
        // Taking the own shard back may wait, so it comes before the other lock.
        let mut own = self.borrow_mut();
        if self.may_visit(shard)
            && let Ok(mut lent) = self.seats.0[usize::from(shard)].lent.try_lock()
            && let Some((shard, reading)) = &mut *lent
        {
            visit(&mut own, shard, *reading);
        }
    }

    pub(super) fn waits(&self) -> u64 {
        self.waits.get()
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Box<C>, Now)>> {
        let lent = &self.seats.0[self.number].lent;
        lent.try_lock().unwrap_or_else(|_| {
            self.waits.update(|it| it + 1);
            lent.lock().expect("a panic ends the process")
        })
    }
}

const HELD: &str = "a shard that is not lent is held";

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Each shard is the number of its visits.
    fn shards(seats: u8) -> [OwnCore<u32>; 3] {
        let seats = Seats::new(seats);
        [0, 1, 2].map(|number| OwnCore::new(0, seats.clone(), number))
    }

    #[test]
    fn a_shard_is_visited_only_between_the_turns_of_a_node_that_serves() {
        for (seats, visits) in [(3, 1), (0, 0)] {
            let [owner, visitor, _] = shards(seats);
            let visit = || visitor.visit(0, |_, shard, _| *shard += 1);
            owner.lend(Now::default());
            visit();
            assert_eq!(*owner.borrow(), 0, "the engine reads its log");
            owner.allow_visits(true);
            owner.lend(Now::default());
            visit();
            assert_eq!((*owner.borrow(), *owner.borrow()), (visits, visits));
            visit();
            owner.lend(Now::default());
            owner.allow_visits(false);
            visit();
            assert_eq!((*owner.borrow(), owner.waits()), (visits, 0));
        }
    }

    #[test]
    fn a_stalled_visitor_turns_others_away_and_the_owner_counts_its_wait() {
        let [mut owner, visitor, other] = shards(3);
        owner.allow_visits(true);
        // The visit may end just before the owner tries the lock.
        while owner.waits() == 0 {
            let before = *owner.borrow();
            owner.lend(Now::default());
            let mut turn = None;
            visitor.visit(0, |_, shard, _| {
                other.visit(0, |_, _, _| panic!("two visits at once"));
                turn = Some(thread::spawn(move || {
                    assert_eq!(*owner.borrow(), before + 1);
                    owner
                }));
                while other.may_visit(0) {
                    thread::yield_now();
                }
                *shard += 1;
            });
            owner = turn.expect("the engine was free").join().unwrap();
        }
    }
}
