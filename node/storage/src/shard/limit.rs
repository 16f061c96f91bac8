//! The rule by which a full shard takes records (docs/REFERENCE.md#memory).
//!
//! The store refuses a record that needs memory above `memory_max`. That memory includes the index, the ends
//! of records and partly filled pages, so it depends on the history of the store. The values alone take the same
//! room on every host, and [`Shard::values_max`] therefore judges the refused records by them. A record that
//! adds nothing to the values always passes, so that users can free memory and give lifetimes.

use proto::key::{KEY_BYTES, Key};
use proto::planted::{self, Shortcut};
use proto::slot::Slot;

use super::{Shard, WriteError};
use crate::store::PutError;
use crate::store::record::{HEAD_BYTES, Record};

/// The reason why a record comes to a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    /// A client writes it.
    Write,
    /// A client moves a value to it, or another host sends it for a slot that is new here.
    Move,
    /// An owner streams it to this host of its group.
    Stream,
    /// A host of the slot's group lacks it, and counts for no majority until it has it.
    Repair,
}

/// The ways in which the records of another host come to a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
pub enum Intake {
    /// As they are written.
    Stream,
    /// To make the copies equal.
    Repair,
    /// To serve a slot that would have no owner otherwise.
    Claim,
}

impl Shard {
    /// Says whether the next writes may move values or members to other keys, and so add a name or a head.
    #[doc(hidden)]
    pub const fn set_moving(&mut self, is_moving: bool) {
        self.cause = if is_moving { Cause::Move } else { Cause::Write };
    }

    /// Whether the values are so near their limit that the writes of other owners should stop.
    #[doc(hidden)]
    pub fn lacks_memory(&self) -> bool {
        self.value_bytes() > self.values_max(Cause::Stream) / 8 * 7
    }

    /// The most that the values may take with a record that does not fit into `memory_max`.
    fn values_max(&self, cause: Cause) -> u64 {
        let limit = self.store.memory_max();
        match cause {
            Cause::Write => 0,
            // No owner admits a write beyond this, so a new replica with the same limit can take its records.
            Cause::Move => limit.saturating_add(limit / 16),
            // A replica may need new records before it hears of the deletes that have made room for them.
            Cause::Stream => limit.saturating_mul(2),
            // The last writes that the owner has taken alone must still reach a majority.
            Cause::Repair => limit.saturating_mul(2).saturating_add(limit / 16),
        }
    }

    pub(super) fn cause_of(&self, slot: Slot, intake: Intake) -> Cause {
        match intake {
            Intake::Claim => Cause::Repair,
            _ if !self.standing(slot).is_member() => Cause::Move,
            Intake::Stream => Cause::Stream,
            Intake::Repair => Cause::Repair,
        }
    }

    /// Runs a `write` of records with this cause.
    #[inline(always)]
    pub(super) fn with_cause<T>(&mut self, cause: Cause, write: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.cause, cause);
        let written = write(self);
        self.cause = before;
        written
    }

    /// Repeats a `write` that has failed with `error`, if the rule lets its `records` pass.
    #[cold]
    pub(super) fn retry_beyond_limit<T>(
        &mut self,
        error: WriteError,
        records: &[Record<'_>],
        write: impl FnOnce(&mut Self) -> Result<T, WriteError>,
    ) -> Result<T, WriteError> {
        let is_full = matches!(error, WriteError::Store(PutError::Full { .. }));
        if !is_full || self.check_values(records, self.cause).is_err() {
            return Err(error);
        }
        let memory_max = self.store.memory_max();
        self.store.set_memory_max(u64::MAX);
        let written = write(self);
        self.store.set_memory_max(memory_max);
        written
    }

    /// Refuses records above the limit although they may need no further memory. Otherwise a value
    /// could grow into the room of its end again and again.
    #[inline]
    pub(super) fn check_growth(&self, records: &[Record<'_>]) -> Result<(), PutError> {
        match self.value_bytes() > self.store.memory_max() {
            true => self.check_values(records, self.cause),
            false => Ok(()),
        }
    }

    /// Judges records by the values alone.
    #[inline(never)]
    pub(super) fn check_values(
        &self,
        records: &[Record<'_>],
        cause: Cause,
    ) -> Result<(), PutError> {
        let (mut new_bytes, mut old_bytes) = (0, 0);
        for record in records {
            old_bytes += self.newest_bytes(&record.key).unwrap_or(0);
            new_bytes += record.value.map_or(0, |_| {
                HEAD_BYTES + record.stored_bytes() - record.end_bytes()
            });
        }
        let needed = new_bytes.saturating_sub(old_bytes) as u64;
        // The values do not include the writes in flight. Each may add as much, within the memory that they hold.
        let in_flight = (needed * self.in_flight.len() as u64).min(self.store.promised_growth());
        let counts_pages = cause != Cause::Write && planted::takes(Shortcut::CopiesCountPages);
        let (bytes_used, memory_max) = match counts_pages {
            true => (self.store.bytes_used(), self.values_max(Cause::Move)),
            false => (self.value_bytes(), self.values_max(cause)),
        };
        if needed == 0 && !counts_pages || bytes_used + in_flight + needed <= memory_max {
            return Ok(());
        }
        Err(PutError::Full {
            bytes_used: self.store.bytes_used(),
            needed,
            memory_max: self.store.memory_max(),
        })
    }

    /// The part of [`Shard::value_bytes`] that the newest value of a key has.
    fn newest_bytes(&self, key: &Key) -> Option<usize> {
        if let Some(write) = self.in_flight.find(self.store.probe(key).hash(), key) {
            let body_bytes = write.promise?.body_bytes() as usize;
            return Some(HEAD_BYTES + body_bytes - usize::from(write.end_bytes));
        }
        let held = self.store.record(key).filter(|it| it.value.is_some())?;
        Some(HEAD_BYTES + held.content_bytes())
    }

    /// The memory of the values without ends, index and unused parts of pages.
    #[inline]
    pub(super) fn value_bytes(&self) -> u64 {
        let key_bytes = (self.store.len() + self.store.tombstones()) * KEY_BYTES as u64;
        self.store.payload_bytes() - key_bytes + self.store.len() * HEAD_BYTES as u64
    }
}
