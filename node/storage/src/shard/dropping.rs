//! Removes the records of a slot that the host no longer keeps.

use proto::slot::Slot;

use super::{Backing, Shard};
use crate::slice::Slice;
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

    /// Visits and removes as many records of a slot as the slice allows. The log forgets each of them,
    /// because the drop ends halfway if the copy is needed again. No comparison would then see them.
    pub fn take_step(&mut self, slot: Slot, slice: &mut Slice, mut visit: impl FnMut(&Record<'_>)) {
        if slice.is_spent() {
            return;
        }
        if self.is_small(slot) {
            return self.take_slot(slot, |record| {
                slice.spend(record.content_bytes());
                visit(record);
            });
        }
        if !self.prepare_drop(slot) {
            return;
        }
        while !slice.is_spent()
            && self.store.records_in(slot) > 1
            && let Some(record) = self.store.first_in(slot)
        {
            let (key, bytes) = (record.key, record.value.map_or(0, <[u8]>::len));
            if self.has_log() {
                let (probe, forget) = (self.store.probe(&key), Record::forget(key, self.stamp));
                if self.append(probe, &forget, Some(slot), None).is_err() {
                    return;
                }
            }
            self.store.take_records(slot, 1, &mut visit);
            slice.spend(bytes);
        }
    }

    /// Whether a slot is small enough to go in one step.
    pub fn is_small(&self, slot: Slot) -> bool {
        let mut slice = Slice::DROP;
        self.store.records_in(slot) <= slice.records() && {
            self.store
                .walk(slot, 0, |it| slice.spend(it.content_bytes()));
            !slice.is_spent()
        }
    }

    /// Logs the drops again that a full disk has lost, unless their slots have new records.
    #[cold]
    pub(super) fn repeat_drops(&mut self) {
        while let Some(&slot) = self.lost_drops.last() {
            if !self.store.has_records(slot) && !self.is_storing(slot) {
                self.take_slot(slot, |_| {});
                if !self.is_storing(slot) {
                    return;
                }
            }
            self.lost_drops.pop();
        }
    }

    /// Returns whether the records of a slot may go. The log must first have the hard state that says so.
    fn prepare_drop(&mut self, slot: Slot) -> bool {
        self.is_serving() && !self.is_storing(slot) && self.flush_hard_states()
    }
}
