//! Replaces the record of a key whatever its version, to make a copy equal to another one.

use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;

use super::{Backing, Shard, WriteError, extended};
use crate::store::Before;
use crate::store::flushes;
use crate::store::record::Record;
use crate::wal::entry::Entry;

/// Makes `record` the record of its key, or leaves the key without one if it is a
/// [`Record::forget`]. It may take memory like [`Shard::apply_copy`], or like
/// [`Shard::apply_beyond_cap`] if `is_bound`.
#[doc(hidden)]
pub fn replace(
    shard: &mut Shard,
    record: &Record<'_>,
    slot: Slot,
    is_bound: bool,
    now: Now,
) -> Result<(), WriteError> {
    let memory_max = shard.store.memory_max();
    let cap = extended(memory_max).saturating_add(if is_bound { memory_max } else { 0 });
    shard.store.set_memory_max(cap);
    let replaced = replace_within_cap(shard, record, slot, now);
    shard.store.set_memory_max(memory_max);
    replaced.inspect_err(|error| shard.counters.count_refusal(error))
}

/// The log may have a higher version that the store has dropped, so it always gets an order to
/// forget. That is one entry with the record: a crash between them would lose both values.
fn replace_within_cap(
    shard: &mut Shard,
    record: &Record<'_>,
    slot: Slot,
    now: Now,
) -> Result<(), WriteError> {
    if record.is_delta() {
        return Err(WriteError::NotOpen);
    }
    // The other copy has not seen these flushes, so they were never acknowledged.
    for mark in shard
        .store
        .flushes
        .marks_above(record)
        .into_iter()
        .filter(|_| !record.is_forget())
    {
        replace_within_cap(shard, &Record::forget(mark, 0), slot, now)?;
    }
    let (forget, probe) = (
        Record::forget(record.key, shard.stamp),
        shard.store.probe(&record.key),
    );
    if !shard.has_log() {
        flushes::obey_mark(&mut shard.store, &forget);
        shard.store.remove_older(&forget.key, forget.version);
        return if record.is_forget() {
            Ok(())
        } else {
            shard.apply(record, Some(slot), now).map(drop)
        };
    }
    if record.is_forget() && planted::takes(Shortcut::TombstoneForForget) {
        let tombstone = Record::tombstone(forget.key, forget.version, 0);
        return shard.apply(&tombstone, Some(slot), now).map(drop);
    }
    if record.is_forget() {
        return shard.append(probe, &forget, Some(slot), None).map(drop);
    }
    let promise = shard.promise(record, Some(Before::Deleted))?;
    let bytes = Entry::Record(forget).padded_bytes() + Entry::Record(*record).padded_bytes();
    let begun = match &mut shard.backing {
        Backing::Open(log) if log.is_settled() => log
            .begin_group(bytes, record.value.is_none())
            .map_err(Into::into),
        _ => Err(WriteError::NotOpen),
    };
    if begun.is_err() {
        promise.into_iter().for_each(|it| shard.store.release(it));
        return begun;
    }
    for (record, promise) in [(&forget, None), (record, promise)] {
        shard
            .append(probe, record, Some(slot), promise)
            .expect("the group has its room");
    }
    Ok(())
}
