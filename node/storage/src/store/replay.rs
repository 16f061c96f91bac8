//! Fills a store from the records of a log.
//!
//! Two things make deltas harder than whole values. A base may have expired by now, although a later
//! delta has prolonged it. And compaction may have freed a base, whose rewrite then follows.

pub mod second_pass;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use proto::key::{KEY_BYTES, Key};
use proto::membership::{HardState, Term};
use proto::message::copies::Copied;
use proto::planted::{self, Bug, Shortcut};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;

use super::copied::{copy_of, record_of};
use super::delta::{BASE_BYTES_MIN, Delta};
use super::record::{Record, is_expired, is_forgotten};
use super::{Origin, Probe, PutError, PutOutcome, ScanCursor, Store, flushes};
use crate::slice::Slice;

#[derive(Default)]
pub(super) struct Replay {
    /// Long values that have expired, each with the segment of its last whole write.
    expired: BTreeMap<Key, (Copied, u64)>,
    /// The bytes that were added to `expired` since it was last pruned.
    added_bytes: u64,
    /// For each key, the last delta whose base is missing.
    orphans: BTreeMap<(Slot, Key), Orphan>,
    /// The slots whose last hard state says that this host has no complete copy.
    incomplete: BTreeSet<Slot>,
    /// `None` if the caller reads the log only once.
    dropping: Option<second_pass::Dropping>,
}

struct Orphan {
    version: Version,
    expiry_ms: u64,
    segment: u64,
    /// Whether its copy did not count at the time, so that a missing base is no damage.
    is_excused: bool,
}

/// Ends a replay whose log has this greatest stamp. Returns a key whose value is missing although it
/// has not expired, and the segment with its last delta.
pub(crate) fn end(store: &mut Store, stamp: u64, now: Now) -> Option<(Key, u64)> {
    let wall_ms = now.wall_ms.max(wall_ms(stamp));
    let replay = store.replay.take()?;
    let orphans = replay.orphans.into_iter();
    let mut orphans =
        orphans.filter(|((slot, _), it)| !it.is_excused && !replay.incomplete.contains(slot));
    let ((_, key), orphan) = orphans.find(|(_, it)| !is_expired(it.expiry_ms, wall_ms))?;
    Some((key, orphan.segment))
}

/// A host drops a copy from memory before the log has committed that, and a full disk may lose those
/// entries. Compaction then frees the bases of deltas. That is no damage, because the hard state already
/// says that the copy does not count.
pub(crate) fn note_hard_state(store: &mut Store, hard_state: &HardState, slots: Vec<Slot>) {
    let is_incomplete =
        hard_state.is_void || hard_state.membership.is_none() && hard_state.term != Term::default();
    for slot in slots {
        if is_incomplete {
            store.replay.get_or_insert_default().incomplete.insert(slot);
        } else if let Some(replay) = &mut store.replay
            && replay.incomplete.remove(&slot)
        {
            // A second pass may still find their bases.
            for (_, orphan) in replay.orphans.range_mut(keys_of(slot)) {
                orphan.is_excused = true;
            }
        }
    }
}

/// Call this before expired values are swept in the middle of a log. The sweep may take those of the next second too.
pub(crate) fn save_expired(store: &mut Store, now: Now) {
    let (mut cursor, mut saved) = (Some(ScanCursor::default()), Vec::new());
    let soon = Now {
        wall_ms: now.wall_ms + 1_000,
        ..now
    };
    while let Some(at) = cursor {
        cursor = store.scan(at, 0, |record| {
            saved.extend(is_expired_base(record, soon).then_some(record.key));
        });
    }
    for key in &saved {
        save(store, key);
        // The sweep comes after all copies, which would then double the memory.
        expire(store, key, now);
    }
}

/// Replaces an expired value as [`restore`] would have done.
fn expire(store: &mut Store, key: &Key, now: Now) {
    let place = store.place(store.probe(key), key);
    let Some(handle) = place.handle.filter(|_| store.has_expired(&place, now)) else {
        return;
    };
    let held = store.slab.slot(handle);
    let tombstone = Record::tombstone(*key, held.version(), held.end_ms());
    let origin = Origin::new(None, held.segment().into());
    store.remove(key, now.wall_ms);
    if !is_forgotten(tombstone.end_ms, now.wall_ms) {
        store.bury(&tombstone, origin, now);
    }
}

/// A value that has expired since it was written becomes a tombstone if it is still needed to
/// hide older versions, and is left out otherwise.
pub(crate) fn restore(
    store: &mut Store,
    mut record: Record<'_>,
    (probe, origin): (Probe, Origin),
    keeps_expired: bool,
    now: Now,
) -> Result<(), PutError> {
    if planted::is(Bug::TtlFromRestart) && record.expiry_ms != 0 {
        let age_ms = now.wall_ms.saturating_sub(record.version.wall_ms());
        record.expiry_ms += age_ms;
        record.end_ms += age_ms;
    }
    if planted::takes(Shortcut::ReplayByVersion) && record.is_forget() {
        return Ok(());
    }
    let is_void = record.version.stamp == 0;
    let is_kept = keeps_expired && record.value.is_some() && !is_void;
    let is_gone = !is_kept && is_expired(record.expiry_ms, now.wall_ms);
    match Delta::of(&record) {
        _ if is_void && !record.is_forget() => {}
        Some(delta) => {
            if !restore_delta(store, &record, &delta, (probe, origin), is_gone, now)? {
                return Ok(());
            }
        }
        None => note_whole(store, &record, origin, is_gone, now),
    }
    if !is_kept && is_forgotten(record.end_ms, now.wall_ms) {
        store.remove_older(&record.key, record.version);
        return Ok(());
    }
    if is_gone {
        record = Record::tombstone(record.key, record.version, record.end_ms);
    }
    if store.put_probed(probe, &record, origin, now)? == PutOutcome::Stale {
        store.note_repeated(probe, &record, origin, now);
    }
    Ok(())
}

#[inline]
fn note_whole(store: &mut Store, record: &Record<'_>, origin: Origin, is_gone: bool, now: Now) {
    let slot = || origin.slot.unwrap_or_else(|| record.key.slot());
    if record.key.flushed_database().is_some() && record.value.is_none() {
        flushes::obey_tombstone(store, record);
        flushes::purge(store, Slice::of(usize::MAX));
        drop_orphans(store, slot(), |key, it| {
            !record.is_forget() && record.key.flushes(key) && it.stamp < record.version.stamp
        });
    }
    if let Some(replay) = &mut store.replay {
        replay.drop_older_orphan(slot(), record);
        replay.drop_replaced(record);
    }
    if is_gone && is_expired_base(record, now) {
        store
            .replay
            .get_or_insert_default()
            .save(record, origin.segment);
    }
}

/// Returns whether the delta has yet to be stored like any other record.
fn restore_delta(
    store: &mut Store,
    record: &Record<'_>,
    delta: &Delta<'_>,
    (probe, origin): (Probe, Origin),
    is_gone: bool,
    now: Now,
) -> Result<bool, PutError> {
    let (key, place) = (record.key, store.place(probe, &record.key));
    // A copy that was fetched again has the base that the earlier one lacked.
    if let Some(replay) = &mut store.replay {
        replay.drop_older_orphan(key.slot(), record);
    }
    if !store.lacks_base(&place, record) {
        if !is_gone {
            return Ok(true);
        }
        save(store, &key);
    } else if store.has_newer(&place, record, now) {
        return Ok(false);
    }
    let replay = store.replay.get_or_insert_default();
    // The entries of a call come again after the cap was reached.
    if replay.has_saved(record) {
        return Ok(false);
    }
    let base = replay.expired.remove(&key);
    let Some((mut whole, segment)) = base.filter(|(it, _)| it.entry.version == delta.base) else {
        let orphan = Orphan {
            version: record.version,
            expiry_ms: record.expiry_ms,
            segment: origin.segment,
            is_excused: false,
        };
        replay.orphans.insert((key.slot(), key), orphan);
        return Ok(is_gone);
    };
    let base_bytes = whole.value.as_ref().map_or(0, Vec::len);
    replay.added_bytes += delta.len.saturating_sub(base_bytes) as u64;
    apply_delta(&mut whole, record, delta);
    let origin = Origin::new(origin.slot, segment);
    let put = match is_gone {
        true => Ok(true),
        false => store
            .put_probed(probe, &record_of(&whole), origin, now)
            .map(|_| false),
    };
    // After an error, the entry comes again with a higher cap. A repeated delta changes nothing.
    if put != Ok(false) {
        whole.entry.version = if put.is_ok() {
            record.version
        } else {
            delta.base
        };
        store
            .replay
            .get_or_insert_default()
            .expired
            .insert(key, (whole, segment));
    }
    put
}

fn apply_delta(base: &mut Copied, record: &Record<'_>, delta: &Delta<'_>) {
    let mut value = base.value.take().unwrap_or_default();
    delta.apply(&mut value);
    *base = copy_of(&delta.whole(record, &[]));
    base.value = Some(value);
}

/// Keeps a copy of the value of a key, which is about to be removed.
fn save(store: &mut Store, key: &Key) {
    if let Some(handle) = store.place(store.probe(key), key).handle {
        let (held, replay) = (
            store.slab.slot(handle),
            store.replay.get_or_insert_default(),
        );
        replay.save(&held.record(), held.segment().into());
    }
}

pub(crate) fn drop_orphans(store: &mut Store, slot: Slot, is_gone: impl Fn(&Key, Version) -> bool) {
    let Some(replay) = &mut store.replay else {
        return;
    };
    let orphans = replay.orphans.range(keys_of(slot));
    let gone = orphans.filter(|((_, key), it)| is_gone(key, it.version));
    for place in Vec::from_iter(gone.map(|(place, _)| *place)) {
        replay.orphans.remove(&place);
    }
}

fn keys_of(slot: Slot) -> RangeInclusive<(Slot, Key)> {
    let [first, last] = [0, u8::MAX].map(|it| (slot, Key::from_bytes([it; KEY_BYTES])));
    first..=last
}

/// No delta follows for a value that had expired long before the log got this stamp. A wrong clock
/// may have given the stamp, so it is trusted only if memory is at stake.
pub(crate) fn prune_expired(store: &mut Store, stamp: u64) {
    // Another shard may have borrowed the room that this one leaves.
    let used_bytes = store
        .bytes_used()
        .max(store.host_bytes() / store.terms.shards);
    let Some(replay) = &mut store.replay else {
        return;
    };
    if replay.dropping.is_some() {
        replay.drop_bases(stamp, used_bytes);
    } else if replay.added_bytes > (store.memory_max / 8).min(PRUNE_BYTES_MAX) {
        let by_ms = wall_ms(stamp).saturating_sub(PRUNE_MARGIN_MS);
        replay
            .expired
            .retain(|_, (it, _)| !is_expired(it.expiry_ms, by_ms));
        replay.added_bytes = 0;
    }
}

impl Replay {
    fn drop_older_orphan(&mut self, slot: Slot, record: &Record<'_>) {
        if let Some(orphan) = self.orphans.get(&(slot, record.key))
            && (orphan.version <= record.version || record.is_forget())
        {
            self.orphans.remove(&(slot, record.key));
        }
    }

    /// No delta follows for a value that was replaced, deleted or evicted.
    fn drop_replaced(&mut self, record: &Record<'_>) {
        if record.is_forget() || !self.has_saved(record) {
            self.expired.remove(&record.key);
        }
    }

    fn has_saved(&self, record: &Record<'_>) -> bool {
        self.expired
            .get(&record.key)
            .is_some_and(|(it, _)| it.entry.version >= record.version)
    }

    fn save(&mut self, record: &Record<'_>, segment: u64) {
        if self.has_saved(record) {
            return;
        }
        self.added_bytes += record.body_bytes() as u64;
        self.expired.insert(record.key, (copy_of(record), segment));
    }
}

fn is_expired_base(record: &Record<'_>, now: Now) -> bool {
    is_expired(record.expiry_ms, now.wall_ms)
        && record.value.is_some_and(|it| it.len() >= BASE_BYTES_MIN)
}

const fn wall_ms(stamp: u64) -> u64 {
    Version { stamp, source: 0 }.wall_ms()
}

const PRUNE_BYTES_MAX: u64 = 256 << 20;

/// Covers the clocks of other hosts, and the time for which a host keeps an expired value.
const PRUNE_MARGIN_MS: u64 = 60_000;
