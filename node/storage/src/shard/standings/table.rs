//! The standing of each slot. Many slots have equal standings, so each is kept once, with a number.

use std::collections::BTreeMap;

use proto::mark::Standing;
use proto::rank::Rank;
use proto::slot::{SLOTS, Slot};

use super::ties::Ties;
use crate::wal::entry::Entry;
use crate::wal::standing::{EncodedStanding, STANDING_COPIES, slots_bytes};

#[derive(Default)]
pub(super) struct Table {
    /// The number of each slot's standing. It is empty until the first one is set.
    of_slot: Vec<Option<u16>>,
    shared: Vec<Shared>,
    numbers: BTreeMap<Ranked, u16>,
    /// The numbers that no slot has.
    free: Vec<u16>,
    /// The number that was set last. The next slot often gets the same one.
    last: u16,
    unset: Ranked,
    marked_slots: usize,
    log_bytes: u64,
    pub(super) ties: Ties,
}

/// A standing with the rank of the copy.
pub(super) type Ranked = (Standing, Option<Rank>);

/// A standing, and how many slots have it.
#[derive(Default)]
struct Shared {
    standing: Ranked,
    slots: usize,
    /// Bytes of its entry without the slots.
    bare_bytes: usize,
}

impl Table {
    #[inline]
    pub(super) fn get(&self, slot: Slot) -> &Ranked {
        let standing = |number| &self.shared[usize::from(number)].standing;
        self.number(slot).map_or(&self.unset, standing)
    }

    /// Slots with equal standings have the same number.
    #[inline]
    pub(super) fn number(&self, slot: Slot) -> Option<u16> {
        *self.of_slot.get(usize::from(slot.number()))?
    }

    pub(super) const fn has_marks(&self) -> bool {
        self.marked_slots > 0
    }

    /// The bytes that all standings take in a log.
    pub(super) const fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// The bytes that the standing with this number takes in a log.
    pub(super) fn log_bytes_of(&self, number: u16) -> u64 {
        let shared = &self.shared[usize::from(number)];
        match shared.slots {
            0 => 0,
            slots => (STANDING_COPIES * (shared.bare_bytes + slots_bytes(slots))) as u64,
        }
    }

    pub(super) fn set(&mut self, slot: Slot, standing: Ranked) {
        let tie = |(it, _): &Ranked| it.mark.as_ref().map(|_| it.term.tie);
        self.ties
            .move_slot(slot, tie(self.get(slot)), tie(&standing));
        self.of_slot.resize(usize::from(SLOTS), None);
        self.last = self.find(&standing).unwrap_or_else(|| self.add(standing));
        self.recount(self.last, 1);
        if let Some(old) = self.of_slot[usize::from(slot.number())].replace(self.last) {
            self.recount(old, -1);
        }
    }

    fn find(&self, standing: &Ranked) -> Option<u16> {
        if self.shared.get(usize::from(self.last))?.standing == *standing {
            return Some(self.last);
        }
        self.numbers.get(standing).copied()
    }

    fn add(&mut self, standing: Ranked) -> u16 {
        let number = self.free.pop().unwrap_or_else(|| {
            self.shared.push(Shared::default());
            (self.shared.len() - 1) as u16
        });
        let bare = EncodedStanding::ranked(&standing.0, standing.1, &[]);
        self.numbers.insert(standing.clone(), number);
        self.shared[usize::from(number)] = Shared {
            standing,
            slots: 0,
            bare_bytes: Entry::Standing(bare.entry()).padded_bytes(),
        };
        number
    }

    fn recount(&mut self, number: u16, change: isize) {
        self.log_bytes -= self.log_bytes_of(number);
        let shared = &mut self.shared[usize::from(number)];
        shared.slots = shared.slots.wrapping_add_signed(change);
        if shared.standing.0.mark.is_some() {
            self.marked_slots = self.marked_slots.wrapping_add_signed(change);
        }
        if shared.slots == 0 {
            self.numbers.remove(&std::mem::take(&mut shared.standing));
            self.free.push(number);
        }
        self.log_bytes += self.log_bytes_of(number);
    }
}
