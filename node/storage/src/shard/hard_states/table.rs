//! The hard state of each slot. Many slots have equal hard states, so each is kept once, with a number.

use std::collections::BTreeMap;

use proto::membership::HardState;
use proto::rank::Rank;
use proto::slot::{SLOTS, Slot};

use super::ties::Ties;
use crate::wal::entry::Entry;
use crate::wal::hard_state::{EncodedHardState, HARD_STATE_COPIES, slots_bytes};

#[derive(Default)]
pub(super) struct Table {
    /// The number of each slot's hard state. It is empty until the first one is set.
    of_slot: Vec<Option<u16>>,
    shared: Vec<Shared>,
    numbers: BTreeMap<Ranked, u16>,
    /// The numbers that no slot has.
    free: Vec<u16>,
    /// The number that was set last. The next slot often gets the same one.
    last: u16,
    unset: Ranked,
    slots_with_membership: usize,
    log_bytes: u64,
    pub(super) ties: Ties,
}

/// A hard state with the rank of the copy.
pub(super) type Ranked = (HardState, Option<Rank>);

/// A hard state, and how many slots have it.
#[derive(Default)]
struct Shared {
    hard_state: Ranked,
    slots: usize,
    /// Bytes of its entry without the slots.
    bare_bytes: usize,
}

impl Table {
    #[inline]
    pub(super) fn get(&self, slot: Slot) -> &Ranked {
        let hard_state = |number| &self.shared[usize::from(number)].hard_state;
        self.number(slot).map_or(&self.unset, hard_state)
    }

    /// Slots with equal hard states have the same number.
    #[inline]
    pub(super) fn number(&self, slot: Slot) -> Option<u16> {
        *self.of_slot.get(usize::from(slot.number()))?
    }

    pub(super) const fn has_memberships(&self) -> bool {
        self.slots_with_membership > 0
    }

    /// The bytes that all hard states take in a log.
    pub(super) const fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// The bytes that the hard state with this number takes in a log.
    pub(super) fn log_bytes_of(&self, number: u16) -> u64 {
        let shared = &self.shared[usize::from(number)];
        match shared.slots {
            0 => 0,
            slots => (HARD_STATE_COPIES * (shared.bare_bytes + slots_bytes(slots))) as u64,
        }
    }

    pub(super) fn set(&mut self, slot: Slot, hard_state: Ranked) {
        let tie = |(it, _): &Ranked| it.membership.as_ref().map(|_| it.term.tie);
        self.ties
            .move_slot(slot, tie(self.get(slot)), tie(&hard_state));
        self.of_slot.resize(usize::from(SLOTS), None);
        self.last = self
            .find(&hard_state)
            .unwrap_or_else(|| self.add(hard_state));
        self.recount(self.last, 1);
        if let Some(old) = self.of_slot[usize::from(slot.number())].replace(self.last) {
            self.recount(old, -1);
        }
    }

    fn find(&self, hard_state: &Ranked) -> Option<u16> {
        if self.shared.get(usize::from(self.last))?.hard_state == *hard_state {
            return Some(self.last);
        }
        self.numbers.get(hard_state).copied()
    }

    fn add(&mut self, hard_state: Ranked) -> u16 {
        let number = self.free.pop().unwrap_or_else(|| {
            self.shared.push(Shared::default());
            (self.shared.len() - 1) as u16
        });
        let bare = EncodedHardState::ranked(&hard_state.0, hard_state.1, &[]);
        self.numbers.insert(hard_state.clone(), number);
        self.shared[usize::from(number)] = Shared {
            hard_state,
            slots: 0,
            bare_bytes: Entry::HardState(bare.entry()).padded_bytes(),
        };
        number
    }

    fn recount(&mut self, number: u16, change: isize) {
        self.log_bytes -= self.log_bytes_of(number);
        let shared = &mut self.shared[usize::from(number)];
        shared.slots = shared.slots.wrapping_add_signed(change);
        if shared.hard_state.0.membership.is_some() {
            self.slots_with_membership = self.slots_with_membership.wrapping_add_signed(change);
        }
        if shared.slots == 0 {
            self.numbers.remove(&std::mem::take(&mut shared.hard_state));
            self.free.push(number);
        }
        self.log_bytes += self.log_bytes_of(number);
    }
}
