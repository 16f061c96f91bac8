//! Released items that the product no longer uses.

use proto::key::Key;
use proto::membership::HardState;
use proto::slot::Slot;
use proto::time::Now;

use crate::shard::Shard;
use crate::slice::Slice;
use crate::store::Store;
use crate::store::delta::BASE_BYTES_MIN;
use crate::wal::buffer::{BLOCK_BYTES, Buffer};
use crate::wal::hard_state::HardStateEntry;
use crate::wal::log::{Fate, Log};

impl Log {
    /// Does a bounded amount of compaction if the log is too large for the records in `store`,
    /// which has all committed ones. `is_replaced` tells whether a write of a key is in flight.
    pub fn compact(
        &mut self,
        store: &mut Store,
        now: Now,
        is_replaced: impl Fn(&Store, &Key) -> bool,
    ) {
        self.compact_with(store, now, |store, record| {
            match is_replaced(store, &record.key) {
                true => Fate::Replaced,
                false => Fate::Live,
            }
        });
    }
}

impl Shard {
    /// Whether any slot has a membership.
    #[must_use]
    pub const fn has_marks(&self) -> bool {
        self.has_memberships()
    }

    /// The hard state of a slot.
    #[must_use]
    pub fn standing(&self, slot: Slot) -> &HardState {
        self.hard_state(slot)
    }

    /// Logs the hard state of a slot, and returns its ticket.
    pub fn set_standing(&mut self, slot: Slot, standing: HardState) -> u64 {
        self.set_hard_state(slot, standing)
    }

    /// The ticket up to which the hard states are durable.
    #[must_use]
    pub const fn standings_synced(&self) -> u64 {
        self.hard_states_synced()
    }

    /// Removes all records of a slot, because other hosts have them. While a write of the slot is
    /// in flight, or the log refuses writes, the records stay. That does no harm.
    pub fn drop_slot(&mut self, slot: Slot) {
        self.take_slot(slot, |_| {});
    }

    /// Like [`Shard::drop_slot`], but removes only some thousand records. The log learns of the drop
    /// in the last step, so a restart before it may bring back any of the records.
    pub fn drop_step(&mut self, slot: Slot) {
        // Compaction may free the base of a delta once the value is gone. Without an entry that
        // forgets the key, an older release would take that for damage.
        self.take_forgetting(slot, &mut { Slice::DROP }, BASE_BYTES_MIN, |_| {});
    }
}

impl Buffer {
    /// Fills with zeros up to the end of the block.
    pub fn pad(&mut self) {
        self.resize(self.len().next_multiple_of(BLOCK_BYTES));
    }
}

#[expect(clippy::elidable_lifetime_names, reason = "the released form")]
impl<'a> HardStateEntry<'a> {
    /// The hard state of the entry's slots.
    #[must_use]
    pub fn standing(self) -> HardState {
        self.hard_state()
    }
}
