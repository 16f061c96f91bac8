//! Keeps and logs the floors of a shard's slots. In a cache, a copy's *floor* is the greatest stamp of the tombstones
//! that it has dropped. `node/replication/src/repair/floors.rs` uses it to keep deleted values from coming back.
//!
//! A floor rises only for a copy that has all records, or had them at the previous look. Otherwise a value that the
//! copy has yet to receive would look deleted. Memory has the exact floor of each slot, while the log gets an upper
//! bound, which counts after a restart. A floor that is too high only evicts values.

use std::collections::BTreeMap;

use proto::membership::HardState;
use proto::slot::{Slot, SlotSet};
use storage::store::Eviction;

use crate::copies::Copies;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Floors {
    /// The eviction policy. A node without one is no cache, and uses no floors.
    pub(crate) eviction: Eviction,
    /// The slots whose copies were *live* at the last call of `Floors::log`: they had all records, and had been sent
    /// every write since. It is `None` before the first call.
    pub(crate) live: Option<SlotSet>,
    /// The exact floors that are known since the process started. Any other slot has the floor of its hard state.
    pub(crate) exact: BTreeMap<Slot, u64>,
    /// The greatest floor so far. The log gets it in place of the exact floors, because slots with equal hard states
    /// share an entry there.
    pub(crate) bound: u64,
}

impl Floors {
    /// Raises the floors of complete copies to their dropped tombstones, and logs those that exceed their logged
    /// floors. `live` has the slots whose copies are live now.
    pub(crate) fn log(&mut self, slots: Vec<Slot>, live: SlotSet, copies: &mut impl Copies) {
        let mut unlogged = Vec::new();
        for slot in slots {
            let (floor, hard_state) = (copies.dropped_stamp(slot), copies.hard_state(slot));
            // The store does not tell when it has dropped a tombstone, so a copy counts if it was live at this call or
            // at the last one. The first call has no earlier one, and trusts the logged membership.
            let is_complete = || {
                self.live.as_ref().map_or_else(
                    || hard_state.is_member(),
                    |it| it.contains(slot) || live.contains(slot),
                )
            };
            // A void copy has dropped its records, so a missing key does not show a delete.
            if floor > 0
                && !hard_state.is_void
                && is_complete()
                && self.raise(slot, floor, hard_state.floor)
            {
                unlogged.push(slot);
            }
        }
        // The bound is final only now, so a second pass gives all these slots the same floor.
        for slot in unlogged {
            copies.set_hard_state(
                slot,
                HardState {
                    floor: self.bound,
                    ..copies.hard_state(slot).clone()
                },
            );
        }
        self.live = Some(live);
    }

    /// Raises the floor of a slot in memory. Returns whether it exceeds the `logged` one, so that the caller has to log
    /// the bound.
    pub(crate) fn raise(&mut self, slot: Slot, floor: u64, logged: u64) -> bool {
        let exact = self.exact.entry(slot).or_insert(logged);
        (*exact, self.bound) = (floor.max(*exact), floor.max(self.bound));
        floor > logged
    }
}
