//! Removes the records of a slot that the host no longer keeps.

use proto::slot::Slot;

use super::{Backing, Shard};
use crate::slice::Slice;
use crate::store::delta::BASE_BYTES_MIN;
use crate::store::record::Record;
use crate::wal::entry::Entry;

impl Shard {
    /// Visits and removes all records of a slot, unless a write of it is in flight or the log refuses writes.
    pub(crate) fn take_slot(&mut self, slot: Slot, visit: impl FnMut(&Record<'_>)) {
        if !self.prepare_drop(slot) {
            return;
        }
        if let Backing::Open(log) = &mut self.backing {
            let Ok(lsn) = log.append(&Entry::DroppedSlot(slot), self.stamp) else {
                return;
            };
            self.in_flight.push_keyless(lsn, slot);
        }
        // If the process ends before the log has the entry, the records are just there again.
        self.store
            .take_records(slot, self.store.records_in(slot), visit);
    }

    /// Like [`Shard::drop_slot`], but removes only some thousand records. The log learns of the drop
    /// in the last step, so a restart before it may bring back any of the records.
    pub fn drop_step(&mut self, slot: Slot) {
        self.take_step(slot, |_| {});
    }

    /// The same, unless other slots have used up the slice.
    #[doc(hidden)]
    pub fn drop_within(&mut self, slot: Slot, slice: &mut Slice) {
        if !slice.is_spent() {
            self.take_step(slot, |record| slice.spend(record.content_bytes()));
        }
    }

    /// Like [`Shard::drop_step`], and visits each record that it removes.
    #[doc(hidden)]
    pub fn take_step(&mut self, slot: Slot, mut visit: impl FnMut(&Record<'_>)) {
        if self.store.records_in(slot) <= DROP_RECORDS_MAX {
            self.take_slot(slot, visit);
        } else if self.prepare_drop(slot) {
            for _ in 0..DROP_RECORDS_MAX {
                let is_long =
                    |it: &Record<'_>| it.value.is_some_and(|it| it.len() >= BASE_BYTES_MIN);
                // Compaction may free the base of a delta once the value is gone. Without an entry that
                // forgets the key, a restart would take that for damage.
                if self.has_log()
                    && let Some(key) = self.store.first_in(slot).filter(is_long).map(|it| it.key)
                {
                    let (probe, forget) = (self.store.probe(&key), Record::forget(key, self.stamp));
                    if self.append(probe, &forget, Some(slot), None).is_err() {
                        return;
                    }
                }
                self.store.take_records(slot, 1, &mut visit);
            }
        }
    }

    /// Returns whether the records of a slot may go. The log must first have the standing that says so.
    fn prepare_drop(&mut self, slot: Slot) -> bool {
        self.is_serving() && !self.is_storing(slot) && self.flush_standings()
    }
}

/// The most records that one [`Shard::drop_step`] removes.
const DROP_RECORDS_MAX: usize = 8_192;
