//! Remembers the slots that a connection has written, and how many other hosts are known to have these writes. So
//! WAIT need not ask again about all of them while a host is down.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use proto::message::{Answer, Request};
use proto::slot::{Slot, SlotSet};

#[derive(Default)]
pub(crate) struct Written {
    /// The slots of the writes since the last WAIT: the latest few, and the others.
    new: RefCell<(Vec<Slot>, Option<Box<SlotSet>>)>,
    /// The fewest other hosts with which one of these writes was acknowledged.
    acknowledged: Cell<Option<u8>>,
    /// The earlier slots that may lack a copy, by the number of other hosts that have their writes. No set is empty.
    earlier: RefCell<BTreeMap<u8, SlotSet>>,
}

impl Written {
    #[inline]
    pub(crate) fn note<V>(&self, request: &Request<V>) {
        if !request.is_write() {
            return;
        }
        let (slot, (few, many)) = (
            request.slot.unwrap_or_else(|| request.key.slot()),
            &mut *self.new.borrow_mut(),
        );
        if !few.contains(&slot) {
            if few.len() == FEW_MAX {
                // The set is seldom in the processor's cache, and misses in a row overlap.
                let many = many.get_or_insert_with(|| Box::new(SlotSet::from_iter([])));
                few.drain(..).for_each(|it| many.set(it, true));
            }
            few.push(slot);
        }
    }

    /// Call this with the answer to each request that [`Self::note`] has got.
    #[inline]
    pub(crate) fn note_answer<V>(&self, answer: &Answer<V>, is_write: impl FnOnce() -> bool) {
        let others = match answer {
            Answer::Stored(stored) => stored.hosts.saturating_sub(1),
            Answer::Changed(changed) if changed.is_applied => changed.hosts.saturating_sub(1),
            // The write may have been applied.
            Answer::Failed(_) => 0,
            _ => return,
        };
        if self.acknowledged.get().is_none_or(|it| others < it) && is_write() {
            self.acknowledged.set(Some(others));
        }
    }

    /// Takes everything out, for a connection that moves.
    pub(in crate::front) fn take(&self) -> Self {
        Self {
            new: self.new.take().into(),
            acknowledged: self.acknowledged.take().into(),
            earlier: self.earlier.take().into(),
        }
    }

    /// Begins a WAIT, when all writes are answered. Takes out the latest few slots, and keeps the others.
    pub(super) fn take_latest(&self) -> Vec<Slot> {
        let (few, many) = self.new.take();
        let hosts = self.acknowledged.take().unwrap_or(0);
        (many.iter().flat_map(|it| it.iter())).for_each(|slot| self.keep(slot, hosts));
        few
    }

    /// Keeps a slot whose writes are on so many other hosts.
    pub(super) fn keep(&self, slot: Slot, hosts: u8) {
        let mut earlier = self.earlier.borrow_mut();
        let slots = earlier
            .entry(hosts)
            .or_insert_with(|| SlotSet::from_iter([]));
        slots.set(slot, true);
    }

    /// The fewest other hosts that are known for a kept slot.
    pub(super) fn fewest_hosts(&self) -> Option<u8> {
        self.earlier.borrow().keys().next().copied()
    }

    /// Takes out up to `count` of the slots with [`Self::fewest_hosts`].
    pub(super) fn take_worst(&self, count: usize) -> Vec<Slot> {
        let mut earlier = self.earlier.borrow_mut();
        let Some(mut worst) = earlier.first_entry() else {
            return Vec::new();
        };
        let taken = Vec::from_iter(worst.get().iter().take(count));
        taken.iter().for_each(|it| worst.get_mut().set(*it, false));
        if worst.get().iter().next().is_none() {
            worst.remove();
        }
        taken
    }

    /// Forgets the slots that have at least so many other hosts.
    pub(super) fn forget_from(&self, hosts: u8) {
        self.earlier.borrow_mut().retain(|it, _| *it < hosts);
    }
}

const FEW_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use proto::key::Key;
    use proto::message::{Failed, FailureCode, Route, Stored};
    use proto::version::Version;

    use super::*;

    fn write_all_slots(written: &Written, hosts: u8) {
        let stored = Answer::<&[u8]>::Stored(Stored {
            version: Version::default(),
            hosts,
            route: Route::default(),
        });
        for slot in Slot::all() {
            written.note(&Request::<&[u8]>::delete(Key::flush_tombstone(slot, 0)));
            written.note_answer(&stored, || true);
        }
    }

    #[test]
    fn each_slot_is_kept_once_with_the_weakest_acknowledgement() {
        let written = Written::default();
        for hosts in [3, 2, 3] {
            write_all_slots(&written, hosts);
        }
        assert_eq!(written.take_latest().len(), FEW_MAX);
        assert_eq!(written.fewest_hosts(), Some(1));
        assert!(written.take_worst(usize::MAX).into_iter().eq(Slot::all()));
        assert_eq!(written.fewest_hosts(), None);
    }

    #[test]
    fn a_failed_write_leaves_nothing_known_but_a_failed_read_does() {
        let failed = Answer::<&[u8]>::Failed(Failed {
            code: FailureCode::Unknown,
            reason: "no answer".into(),
        });
        for (is_write, hosts) in [(true, 0), (false, 1)] {
            let written = Written::default();
            write_all_slots(&written, 2);
            written.note_answer(&failed, || is_write);
            written.take_latest();
            assert_eq!(written.fewest_hosts(), Some(hosts));
        }
    }
}
