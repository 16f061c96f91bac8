//! The floors of a core's slots, which rise when the store drops tombstones.

use std::collections::BTreeMap;

use proto::membership::HardState;
use proto::slot::{Slot, SlotSet};
use storage::store::Eviction;

use crate::copies::Copies;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Floors {
    pub(crate) eviction: Eviction,
    /// The slots that were live when the floors were last logged. Until then, each group in the log
    /// counts.
    pub(crate) live: Option<SlotSet>,
    /// The floors that have changed since the start.
    pub(crate) exact: BTreeMap<Slot, u64>,
    /// The log gets this bound of all floors, so that many slots have equal hard states.
    pub(crate) bound: u64,
}

impl Floors {
    pub(crate) fn log(&mut self, slots: Vec<Slot>, live: SlotSet, copies: &mut impl Copies) {
        let mut unlogged = Vec::new();
        for slot in slots {
            let (floor, hard_state) = (copies.dropped_stamp(slot), copies.standing(slot));
            let is_complete = || {
                self.live.as_ref().map_or_else(
                    || hard_state.is_member(),
                    |it| it.contains(slot) || live.contains(slot),
                )
            };
            if floor > 0
                && !hard_state.is_void
                && is_complete()
                && self.raise(slot, floor, hard_state.floor)
            {
                unlogged.push(slot);
            }
        }
        for slot in unlogged {
            copies.set_standing(
                slot,
                HardState {
                    floor: self.bound,
                    ..copies.standing(slot).clone()
                },
            );
        }
        self.live = Some(live);
    }

    /// Returns whether the log has a lower floor.
    pub(crate) fn raise(&mut self, slot: Slot, floor: u64, logged: u64) -> bool {
        let exact = self.exact.entry(slot).or_insert(logged);
        (*exact, self.bound) = (floor.max(*exact), floor.max(self.bound));
        floor > logged
    }
}
