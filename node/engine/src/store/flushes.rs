//! Flushes. The tombstone of a [`Key::flush_mark`] deletes the records of its slot and database that
//! have lower stamps. They are hidden at once, and *purged* from memory in steps.

use std::collections::BTreeMap;

use proto::key::{ALL_DATABASES, Key};
use proto::slot::{SLOTS, Slot};

use super::Store;
use super::record::Record;

/// The tables have a fixed size, and do not count towards the memory cap.
pub(super) struct Flushes {
    /// For each database that was flushed, and for all together, the stamp of each slot's mark.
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
        let of_slots = &self.stamps[usize::from(database)];
        of_slots.get(usize::from(slot.number())).map_or(0, |it| *it)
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
}

impl Store {
    /// Whether a flush has deleted the version of a key with this stamp.
    #[inline(always)]
    #[must_use]
    pub fn is_flushed(&self, key: &Key, stamp: u64) -> bool {
        self.flushes.as_ref().is_some_and(|it| it.hides(key, stamp))
    }

    /// The same for a record of this store.
    #[inline(always)]
    pub(super) fn is_hidden(&self, key: &Key, stamp: u64) -> bool {
        self.is_purging && self.is_flushed(key, stamp)
    }

    #[inline(always)]
    pub(super) fn shows(&self, record: &Record<'_>) -> bool {
        !self.is_hidden(&record.key, record.version.stamp)
    }

    /// The marks that have deleted a record.
    pub(crate) fn marks_above(&self, record: &Record<'_>) -> Vec<Key> {
        let slot = record.key.slot();
        let is_above = |database: &u8| {
            let stamp = self
                .flushes
                .as_ref()
                .map_or(0, |it| it.stamp(*database, slot));
            record.version.stamp < stamp
        };
        let databases = [record.key.database(), ALL_DATABASES].into_iter();
        let marks = databases
            .filter(is_above)
            .map(|it| Key::flush_mark(slot, it));
        marks.filter(|it| it.flushes(&record.key)).collect()
    }

    /// Whether hidden records are left.
    pub(crate) const fn is_purging(&self) -> bool {
        self.is_purging
    }

    pub(super) fn has_hidden(&self, slot: Slot) -> bool {
        self.purge_of(slot).is_some()
    }

    pub(super) fn hidden_tally(&self, database: u8, slot: Slot) -> [u32; 2] {
        let hidden = self.purge_of(slot).and_then(|it| it.hidden.get(&database));
        hidden.copied().unwrap_or_default()
    }

    fn purge_of(&self, slot: Slot) -> Option<&Purge> {
        let flushes = self.flushes.as_ref().filter(|_| self.is_purging)?;
        flushes.purges.get(&slot)
    }

    /// Obeys a tombstone, if it is that of a mark. An order to forget the mark brings no record back.
    #[inline]
    pub(crate) fn obey_mark(&mut self, mark: &Record<'_>) {
        match mark.key.flushed_database() {
            Some(database) if mark.is_forget() => self.lift_flush(database, mark.key.slot()),
            Some(database) if mark.value.is_none() => {
                self.flush(database, mark.key.slot(), mark.version.stamp);
            }
            _ => {}
        }
    }

    /// The tallies take all present values of the slot for older than the mark. If a repair has
    /// brought newer ones first, the tallies lack these until the purge ends.
    #[cold]
    fn flush(&mut self, database: u8, slot: Slot, stamp: u64) {
        let has_records = self.has_records(slot);
        let flushes = self.flushes.get_or_insert_with(|| {
            Box::new(Flushes {
                stamps: vec![Vec::new(); usize::from(ALL_DATABASES) + 1],
                purges: BTreeMap::new(),
            })
        });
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
            let tallies = (0..).zip(&self.tallies);
            let covered = tallies.filter(|(it, _)| database == ALL_DATABASES || *it == database);
            purge
                .hidden
                .extend(covered.filter_map(|(it, tallies)| Some((it, *tallies.get(at)?))));
            (purge.after, self.is_purging) = (None, true);
        }
    }

    #[cold]
    fn lift_flush(&mut self, database: u8, slot: Slot) {
        if self
            .flushes
            .as_ref()
            .is_none_or(|it| it.stamp(database, slot) == 0)
        {
            return;
        }
        while self.has_hidden(slot) {
            self.purge_step(slot);
        }
        if let Some(flushes) = &mut self.flushes {
            flushes.stamps[usize::from(database)][usize::from(slot.number())] = 0;
        }
    }

    /// Forgets the flushes of a slot that has no records any more.
    pub(super) fn lift_flushes(&mut self, slot: Slot) {
        if self.flushes.is_some() {
            (0..=ALL_DATABASES).for_each(|database| self.lift_flush(database, slot));
        }
    }

    /// Frees the memory of hidden records. It looks at about `budget` records.
    pub(crate) fn purge(&mut self, mut budget: usize) {
        while budget > 0
            && let Some(slot) = self.flushes.as_ref().and_then(|it| it.purges.keys().next())
        {
            budget = budget.saturating_sub(1 + self.purge_step(*slot));
        }
    }

    /// Returns the number of records that it has looked at.
    fn purge_step(&mut self, slot: Slot) -> usize {
        let after = self.purge_of(slot).and_then(|it| it.after);
        let last = self.slots.step(slot, after);
        let handles = self.slots.within(&self.slab, slot, (after, last));
        let records = handles.map(|it| self.slab.slot(it));
        let records = Vec::from_iter(records.map(|it| (Key::from_bytes(*it.key()), it.version())));
        for (key, version) in &records {
            if self.is_flushed(key, version.stamp) {
                self.remove(key, 0);
            }
        }
        if let Some(flushes) = &mut self.flushes {
            match (flushes.purges.get_mut(&slot), last) {
                (Some(purge), Some(_)) => purge.after = last,
                _ => drop(flushes.purges.remove(&slot)),
            }
            self.is_purging = !flushes.purges.is_empty();
        }
        records.len()
    }

    /// Notes that a record with these `counts` is removed or replaced.
    #[inline(always)]
    pub(super) fn note_gone(&mut self, key: &Key, stamp: u64, counts: [u32; 2]) {
        if self.is_hidden(key, stamp)
            && let Some(purge) = self
                .flushes
                .as_mut()
                .and_then(|it| it.purges.get_mut(&key.slot()))
            && let Some(hidden) = purge.hidden.get_mut(&key.database())
        {
            *hidden = [0, 1].map(|at| hidden[at].saturating_sub(counts[at]));
        }
    }
}
