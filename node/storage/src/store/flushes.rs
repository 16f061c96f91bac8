//! Flushes. The tombstone of a [`Key::flush_tombstone`] deletes the records of its slot and database that
//! have lower stamps. They are hidden at once, and *purged* from memory in steps.

use std::collections::BTreeMap;

use proto::key::{ALL_DATABASES, Key};
use proto::slot::{SLOTS, Slot};

use super::Store;
use super::record::Record;
use crate::slice::Slice;

/// The tables have a fixed size, and do not count towards the memory cap.
#[derive(Default)]
pub struct Flushes {
    /// For each database that was flushed, and for all together, the stamp of each slot's flush tombstone. It is
    /// empty until the first flush.
    stamps: Vec<Vec<u64>>,
    purges: BTreeMap<Slot, Purge>,
}

#[derive(Default)]
struct Purge {
    /// The key up to which no hidden record is left.
    after: Option<Key>,
    /// The part of each database's tally that is hidden.
    hidden: BTreeMap<u8, [u32; 2]>,
}

impl Flushes {
    fn stamp(&self, database: u8, slot: Slot) -> u64 {
        let of_slots = self.stamps.get(usize::from(database));
        of_slots
            .and_then(|it| it.get(usize::from(slot.number())))
            .map_or(0, |it| *it)
    }

    #[inline(never)]
    fn hides(&self, key: &Key, stamp: u64) -> bool {
        let slot = key.slot();
        stamp
            < self
                .stamp(key.database(), slot)
                .max(self.stamp(ALL_DATABASES, slot))
            && key.flushed_database().is_none()
    }

    /// Whether a flush has deleted the version of a key with this stamp.
    #[inline]
    pub(super) fn is_flushed(&self, key: &Key, stamp: u64) -> bool {
        !self.stamps.is_empty() && self.hides(key, stamp)
    }

    /// The same for a record of the store.
    #[inline]
    pub(super) fn is_hidden(&self, key: &Key, stamp: u64) -> bool {
        self.is_purging() && self.hides(key, stamp)
    }

    #[inline]
    pub(super) fn shows(&self, record: &Record<'_>) -> bool {
        !self.is_hidden(&record.key, record.version.stamp)
    }

    /// The flush tombstones that have deleted a record.
    pub(crate) fn tombstones_above(&self, record: &Record<'_>) -> Vec<Key> {
        let slot = record.key.slot();
        let is_above = |database: &u8| record.version.stamp < self.stamp(*database, slot);
        let databases = [record.key.database(), ALL_DATABASES].into_iter();
        let tombstones = databases
            .filter(is_above)
            .map(|it| Key::flush_tombstone(slot, it));
        tombstones.filter(|it| it.flushes(&record.key)).collect()
    }

    /// Whether hidden records are left.
    #[inline]
    pub fn is_purging(&self) -> bool {
        !self.purges.is_empty()
    }

    pub(crate) fn has_hidden(&self, slot: Slot) -> bool {
        self.purges.contains_key(&slot)
    }

    pub(super) fn hidden_tally(&self, database: u8, slot: Slot) -> [u32; 2] {
        let hidden = self
            .purges
            .get(&slot)
            .and_then(|it| it.hidden.get(&database));
        hidden.copied().unwrap_or_default()
    }

    /// Notes that a record with these `counts` is removed or replaced.
    #[inline(always)]
    pub(super) fn note_gone(&mut self, key: &Key, stamp: u64, counts: [u32; 2]) {
        if self.is_hidden(key, stamp)
            && let Some(purge) = self.purges.get_mut(&key.slot())
            && let Some(hidden) = purge.hidden.get_mut(&key.database())
        {
            *hidden = [0, 1].map(|at| hidden[at].saturating_sub(counts[at]));
        }
    }
}

/// Obeys a tombstone, if it is that of a flush. An order to forget the flush tombstone brings no record back.
#[inline]
pub(crate) fn obey_tombstone(store: &mut Store, tombstone: &Record<'_>) {
    match tombstone.key.flushed_database() {
        Some(database) if tombstone.is_forget() => {
            lift_flush(store, database, tombstone.key.slot());
        }
        Some(database) if tombstone.value.is_none() => {
            flush(
                store,
                database,
                tombstone.key.slot(),
                tombstone.version.stamp,
            );
        }
        _ => {}
    }
}

/// The tallies take all present values of the slot for older than the flush tombstone. If a repair has
/// brought newer ones first, the tallies lack these until the purge ends.
#[cold]
fn flush(store: &mut Store, database: u8, slot: Slot, stamp: u64) {
    let has_records = store.has_records(slot);
    let flushes = &mut store.flushes;
    flushes
        .stamps
        .resize(usize::from(ALL_DATABASES) + 1, Vec::new());
    if stamp <= flushes.stamp(database, slot) {
        return;
    }
    let (stamps, at) = (
        &mut flushes.stamps[usize::from(database)],
        usize::from(slot.number()),
    );
    stamps.resize(SLOTS.into(), 0);
    stamps[at] = stamp;
    if has_records {
        let purge = flushes.purges.entry(slot).or_default();
        let tallies = (0..).zip(&store.tallies);
        let covered = tallies.filter(|(it, _)| database == ALL_DATABASES || *it == database);
        purge
            .hidden
            .extend(covered.filter_map(|(it, tallies)| Some((it, *tallies.get(at)?))));
        purge.after = None;
    }
}

#[cold]
fn lift_flush(store: &mut Store, database: u8, slot: Slot) {
    if store.flushes.stamp(database, slot) == 0 {
        return;
    }
    while store.flushes.has_hidden(slot) {
        purge_step(store, slot, &mut Slice::of(usize::MAX));
    }
    store.flushes.stamps[usize::from(database)][usize::from(slot.number())] = 0;
}

/// Forgets the flushes of a slot that has no records any more.
pub(super) fn lift_flushes(store: &mut Store, slot: Slot) {
    if !store.flushes.stamps.is_empty() {
        (0..=ALL_DATABASES).for_each(|database| lift_flush(store, database, slot));
    }
}

/// Frees the memory of hidden records.
pub(crate) fn purge(store: &mut Store, mut slice: Slice) {
    while !slice.is_spent()
        && let Some(slot) = store.flushes.purges.keys().next().copied()
    {
        purge_step(store, slot, &mut slice);
    }
}

fn purge_step(store: &mut Store, slot: Slot, slice: &mut Slice) {
    let after = store.flushes.purges.get(&slot).and_then(|it| it.after);
    let last = store.slots.step(slot, after);
    let handles = store.slots.within(&store.slab, slot, (after, last));
    let (mut hidden, mut kept) = (Vec::new(), 0);
    for record in handles.map(|it| store.slab.slot(it)) {
        let key = Key::from_bytes(*record.key());
        match store.is_flushed(&key, record.version().stamp) {
            true => hidden.push((key, record.value_len())),
            false => kept += 1,
        }
    }
    for (key, bytes) in hidden {
        if slice.is_spent() {
            return;
        }
        store.remove(&key, 0);
        slice.spend(bytes);
    }
    // The kept records count last, or they could use up every slice before any record is freed.
    (0..=kept).for_each(|_| slice.spend(0));
    match (store.flushes.purges.get_mut(&slot), last) {
        (Some(purge), Some(_)) => purge.after = last,
        _ => drop(store.flushes.purges.remove(&slot)),
    }
}
