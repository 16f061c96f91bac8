//! Replaces the record of a key whatever its version, to make a copy equal to another one.

use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;

use super::limit::{Cause, Intake};
use super::{Backing, Shard, WriteError};
use crate::store::record::Record;
use crate::store::{Before, flushes};
use crate::wal::entry::{Entry, HEAD_BYTES};
use crate::wal::log::{AppendError, Urgency};

impl Shard {
    /// The reason why the memory or the log would not take all of these records of another host, if there is one.
    pub fn refusal_for(
        &self,
        slot: Slot,
        records: &[Record<'_>],
        intake: Intake,
    ) -> Option<WriteError> {
        let cause = self.cause_of(slot, intake);
        let is_delete = records.iter().all(|it| it.value.is_none());
        let bytes = records.iter().map(replacement_bytes).sum();
        match self.refusal_of_log(bytes, urgency(cause, is_delete)) {
            Some(error) => Some(error.into()),
            None if planted::takes(Shortcut::RefusalLeavesPartial) => None,
            None => self.check_values(records, cause).err().map(Into::into),
        }
    }

    /// Makes `record` the record of its key. A [`Record::forget`] leaves the key without a record.
    /// If it `is_beyond_cap`, it takes memory as in [`Shard::apply_copy`].
    pub fn replace_record(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        let cause = match is_beyond_cap {
            true => self.cause_of(slot, Intake::Claim),
            false => self.cause_of(slot, Intake::Repair),
        };
        self.with_cause(cause, |it| it.forget_and_apply(record, slot, now))
            .inspect_err(|error| self.counters.count_refusal(error))
    }

    /// Always logs a forget first, because the log may hold a higher version that the store has
    /// dropped. Both records form one entry, or a crash between them would lose both values.
    fn forget_and_apply(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        if record.is_delta() {
            return Err(WriteError::NotOpen);
        }
        let records = std::slice::from_ref(record);
        self.check_values(records, self.cause)?;
        // A flush can be lifted only after its purge, which in a large slot takes many slices.
        if record.key.flushed_database().is_some()
            && self.store.record(&record.key).is_some()
            && self.store.flushes.has_hidden(slot)
            && self.store.bound(slot, None, LIFT_STEPS_MAX).is_some()
        {
            return Err(AppendError::Busy.into());
        }
        // The other copy has not seen these flushes, so they were never acknowledged.
        for tombstone in self
            .store
            .flushes
            .tombstones_above(record)
            .into_iter()
            .filter(|_| !record.is_forget())
        {
            self.forget_and_apply(&Record::forget(tombstone, 0), slot, now)?;
        }
        let (forget, probe) = (
            Record::forget(record.key, self.stamp),
            self.store.probe(&record.key),
        );
        if !self.has_log() {
            flushes::obey_tombstone(&mut self.store, &forget);
            self.store.remove_older(&forget.key, forget.version);
            self.committed = self.committed.next();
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
        let reserve = |shard: &mut Self| Ok(shard.promise(record, Some(Before::Deleted))?);
        let promise =
            reserve(self).or_else(|error| self.retry_beyond_limit(error, records, reserve))?;
        let urgency = urgency(self.cause, record.value.is_none());
        let begun = match &mut self.backing {
            Backing::Open(log) if log.is_settled() => log
                .begin_group(replacement_bytes(record) - HEAD_BYTES, urgency)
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

/// The bytes of the entry that replaces the record of a key with this one.
fn replacement_bytes(record: &Record<'_>) -> usize {
    let forget = Entry::Record(Record::forget(record.key, 0));
    HEAD_BYTES + forget.padded_bytes() + Entry::Record(*record).padded_bytes()
}

fn urgency(cause: Cause, is_delete: bool) -> Urgency {
    match cause {
        Cause::Repair if !is_delete => Urgency::Repair,
        _ => Urgency::of(is_delete),
    }
}

/// The most steps of a purge that a mirror takes by itself.
const LIFT_STEPS_MAX: usize = 16;
