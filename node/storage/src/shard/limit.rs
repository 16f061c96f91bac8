//! The rule by which a full shard takes records (docs/REFERENCE.md#memory).
//!
//! The store refuses a record that needs memory above `memory_max`. That memory includes the index, the ends
//! of records and partly filled pages, so it depends on the history of the store. The values alone take the same
//! room on every host, and [`Shard::values_max`] therefore judges the refused records by them. A record that
//! adds nothing to the values always passes, so that users can free memory and give lifetimes. The limits
//! are those of the host, however its shards have divided the [pool](crate::pool).

use proto::key::Key;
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
    /// A client moves a value to it.
    Move,
    /// Another host sends it for a slot whose group does not have this host.
    NewSlot,
    /// An owner streams it to this host of its group.
    Stream,
    /// An owner streams it for this slot. Only a full shard spends the time to look whether the slot is new here.
    Streamed(Slot),
    /// A host of the slot's group lacks it, and counts for no majority until it has it.
    Repair,
}

impl Cause {
    pub(super) const fn of_copy(slot: Slot, is_beyond_cap: bool) -> Self {
        if is_beyond_cap {
            Self::Repair
        } else {
            Self::Streamed(slot)
        }
    }
}

/// The ways in which the records of another host come to a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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
    pub const fn set_moving(&mut self, is_moving: bool) {
        self.cause = if is_moving { Cause::Move } else { Cause::Write };
    }

    /// The owner of a slot says that its group has this host. A new disk has no membership that would show it.
    pub fn note_in_group(&mut self, slot: Slot) {
        if !self.is_in_group(slot) && !planted::takes(Shortcut::NewDiskGetsLess) {
            self.lost_memberships.insert(slot);
        }
    }

    /// Whether the values exceed `memory_max`, so that other owners must add no data. A cache has them evict instead.
    #[inline]
    pub fn is_overfull(&self) -> bool {
        let store = &self.store;
        store.host_value_bytes() > store.for_host(store.memory_max())
            && !store.is_cache()
            && !planted::takes(Shortcut::OverfullIsSilent)
    }

    /// Whether a client's records add to the values, other than by a move.
    pub fn adds_data(&self, records: &[Record<'_>]) -> bool {
        self.cause == Cause::Write && self.added_bytes(records) > 0
    }

    /// Whether the values are so near their limit that the writes of other owners should stop.
    pub fn lacks_memory(&self) -> bool {
        self.store.host_value_bytes() > self.store.for_host(self.values_max(Cause::Stream) / 8 * 7)
    }

    /// The most that the values may take for each shard, with a record that does not fit into `memory_max`.
    fn values_max(&self, cause: Cause) -> u64 {
        let limit = self.store.memory_max();
        match cause {
            Cause::Write => 0,
            // No owner admits a write beyond this, so a new replica with the same limit can take its records.
            Cause::Move | Cause::NewSlot => limit.saturating_add(limit / 16),
            // A replica may need new records before it hears of the deletes that have made room for them.
            Cause::Stream | Cause::Streamed(_) => limit.saturating_mul(2),
            // The last writes that the owner has taken alone must still reach a majority.
            Cause::Repair => limit.saturating_mul(2).saturating_add(limit / 16),
        }
    }

    pub(super) fn cause_of(&self, slot: Slot, intake: Intake) -> Cause {
        match intake {
            Intake::Claim => Cause::Repair,
            _ if !self.is_in_group(slot) => Cause::NewSlot,
            Intake::Stream => Cause::Stream,
            Intake::Repair => Cause::Repair,
        }
    }

    fn is_in_group(&self, slot: Slot) -> bool {
        self.hard_state(slot).is_member() || self.lost_memberships.contains(&slot)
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
        let cap = std::mem::replace(&mut self.store.terms.cap, u64::MAX);
        let written = write(self);
        self.store.terms.cap = cap;
        written
    }

    /// Refuses records above the limit although they may need no further memory. Otherwise a value
    /// could grow into the room of its end again and again.
    #[inline]
    pub(super) fn check_growth(&mut self, records: &[Record<'_>]) -> Result<(), PutError> {
        let store = &mut self.store;
        match store.value_bytes() > store.terms.cap && !store.borrow(store.bytes_used()) {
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
        let cause = match cause {
            Cause::Streamed(slot) => self.cause_of(slot, Intake::Stream),
            cause => cause,
        };
        let needed = self.added_bytes(records);
        // The values do not include the writes in flight. Each may add as much, within the memory that they hold.
        let in_flight = (needed * self.in_flight.len() as u64).min(self.store.promised_growth());
        let counts_pages = cause != Cause::Write && planted::takes(Shortcut::CopiesCountPages);
        let store = &self.store;
        let (bytes_used, values_max) = match counts_pages {
            true => (store.host_bytes(), self.values_max(Cause::Move)),
            false => (store.host_value_bytes(), self.values_max(cause)),
        };
        let memory_max = store.for_host(values_max);
        if needed == 0 && !counts_pages || bytes_used + in_flight + needed <= memory_max {
            return Ok(());
        }
        Err(store.full(store.bytes_used(), needed))
    }

    /// The growth of the values by these records.
    fn added_bytes(&self, records: &[Record<'_>]) -> u64 {
        let (mut new_bytes, mut old_bytes) = (0, 0);
        for record in records {
            old_bytes += self.newest_bytes(&record.key).unwrap_or(0);
            new_bytes += record.value.map_or(0, |_| {
                HEAD_BYTES + record.stored_bytes() - record.end_bytes()
            });
        }
        new_bytes.saturating_sub(old_bytes) as u64
    }

    /// The part of the values' memory that the newest value of a key has.
    fn newest_bytes(&self, key: &Key) -> Option<usize> {
        if let Some(write) = self.in_flight.find(self.store.probe(key).hash(), key) {
            let body_bytes = write.promise?.body_bytes() as usize;
            return Some(HEAD_BYTES + body_bytes - usize::from(write.end_bytes));
        }
        let held = self.store.record(key).filter(|it| it.value.is_some())?;
        Some(HEAD_BYTES + held.content_bytes())
    }
}
