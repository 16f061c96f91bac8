//! Replaces the record of a key whatever its version, to make a copy equal to another one.

use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;

use super::{Backing, Shard, WriteError};
use crate::store::Before;
use crate::store::flushes;
use crate::store::record::Record;
use crate::wal::entry::Entry;
use crate::wal::log::AppendError;

impl Shard {
    /// Makes `record` the record of its key. A [`Record::forget`] leaves the key without a record.
    /// The memory cap is that of [`Shard::apply_copy`], or of [`Shard::apply_beyond_cap`].
    #[doc(hidden)]
    pub fn replace_record(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        self.with_copies_cap(is_beyond_cap, |it| it.replace_within_cap(record, slot, now))
            .inspect_err(|error| self.counters.count_refusal(error))
    }

    /// Always logs a forget first, because the log may hold a higher version that the store has
    /// dropped. Both records form one entry, or a crash between them would lose both values.
    fn replace_within_cap(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        if record.is_delta() {
            return Err(WriteError::NotOpen);
        }
        // A flush can be lifted only after its purge, which in a large slot takes many slices.
        if record.key.flushed_database().is_some()
            && self.store.record(&record.key).is_some()
            && self.store.flushes.has_hidden(slot)
            && self.store.bound(slot, None, LIFT_STEPS_MAX).is_some()
        {
            return Err(AppendError::Busy.into());
        }
        // The other copy has not seen these flushes, so they were never acknowledged.
        for mark in self
            .store
            .flushes
            .marks_above(record)
            .into_iter()
            .filter(|_| !record.is_forget())
        {
            self.replace_within_cap(&Record::forget(mark, 0), slot, now)?;
        }
        let (forget, probe) = (
            Record::forget(record.key, self.stamp),
            self.store.probe(&record.key),
        );
        if !self.has_log() {
            flushes::obey_mark(&mut self.store, &forget);
            self.store.remove_older(&forget.key, forget.version);
            return if record.is_forget() {
                Ok(())
            } else {
                self.apply(record, Some(slot), now).map(drop)
            };
        }
        if record.is_forget() && planted::takes(Shortcut::TombstoneForForget) {
            let tombstone = Record::tombstone(forget.key, forget.version, 0);
            return self.apply(&tombstone, Some(slot), now).map(drop);
        }
        if record.is_forget() {
            return self.append(probe, &forget, Some(slot), None).map(drop);
        }
        let promise = self.promise(record, Some(Before::Deleted))?;
        let bytes = Entry::Record(forget).padded_bytes() + Entry::Record(*record).padded_bytes();
        let begun = match &mut self.backing {
            Backing::Open(log) if log.is_settled() => log
                .begin_group(bytes, record.value.is_none())
                .map_err(Into::into),
            _ => Err(WriteError::NotOpen),
        };
        if begun.is_err() {
            promise.into_iter().for_each(|it| self.store.release(it));
            return begun;
        }
        for (record, promise) in [(&forget, None), (record, promise)] {
            self.append(probe, record, Some(slot), promise)
                .expect("the group has its room");
        }
        Ok(())
    }
}

/// The most steps of a purge that a mirror takes by itself.
const LIFT_STEPS_MAX: usize = 16;
