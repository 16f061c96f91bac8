//! The store of one shard: its records in memory, within a memory cap.
//!
//! Four parts share the work: the slab holds the records, the index finds them by key, timing
//! wheels find those that have expired, and lists connect the records of each slot. `filing` keeps
//! the four consistent. A record that does not fit is refused and changes nothing.

pub mod copied;
pub mod delta;
mod digest;
mod filing;
pub(crate) mod flushes;
mod index;
mod leaves;
mod lists;
mod loan;
#[cfg(test)]
mod model;
mod origin;
mod pins;
mod policy;
mod prefetch;
mod promise;
pub mod record;
pub(crate) mod replay;
pub(crate) mod size_class;
mod slab;
mod slots;
#[cfg(test)]
mod tests;
mod tombstone_times;
mod wheel;

use proto::key::{KEY_BYTES, Key, KeyRange};
use proto::limits::LONG_VALUE_BYTES_MAX;
use proto::message::scan::Tally;
use proto::planted::{self, Bug};
use proto::slot::{SLOTS, Slot};
use proto::time::Now;
use proto::version::Version;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::digest::digest_of;
pub(crate) use self::filing::Place;
use self::filing::due_s;
use self::flushes::Flushes;
use self::index::Index;
use self::loan::Loan;
pub(crate) use self::origin::{Origin, Segments};
use self::pins::Pins;
pub use self::policy::Eviction;
pub use self::prefetch::{prefetch, prefetch_start, prefetch_whole};
pub(crate) use self::promise::{Before, Promise};
use self::record::{Record, RecordRef, is_forgotten, later};
use self::replay::Replay;

pub(crate) use self::slab::SlabCursor;
use self::slab::{Handle, Slab};
use self::slots::{LIST_RECORDS_MAX, Slots};
pub use self::tombstone_times::TombstoneTimes;
use self::wheel::Wheel;
use crate::pool::Terms;
use crate::slice::Slice;

/// Bytes of memory that an empty store takes: the first record of each slot.
pub const SLOT_TABLE_BYTES: u64 = SLOTS as u64 * 4;

/// So many records are prefetched in a loop of their own. A prefetch waits for the translation of its
/// address, and these waits overlap only if little other work lies between them.
pub(crate) const WARM_RECORDS: usize = 32;

/// The items whose records a loop over `items` prefetches before it handles item `at`.
#[inline(always)]
pub fn to_warm<T>(items: &mut [T], at: usize) -> &mut [T] {
    let end = items.len().min(at + WARM_RECORDS);
    let next = at
        .is_multiple_of(WARM_RECORDS)
        .then(|| items.get_mut(at..end));
    next.flatten().unwrap_or_default()
}

/// The limits of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreLimits {
    /// The most bytes of memory that the store may take, with all overhead.
    pub memory_max: u64,
}

/// The records of one shard.
pub struct Store {
    index: Index,
    slab: Slab,
    /// Finds expired values.
    wheel: Wheel,
    /// Finds tombstones that are no longer needed.
    tombstone_wheel: Wheel,
    slots: Slots,
    /// For each database in use and each slot, its values and those of them that expire. The table has a fixed size, and does
    /// not count towards the cap.
    tallies: Vec<Vec<[u32; 2]>>,
    seed: u64,
    /// In a pool, this is its equal part, and `terms` has the cap.
    memory_max: u64,
    pub(crate) terms: Terms,
    loan: Option<Box<Loan>>,
    values: u64,
    tombstones: u64,
    /// Tombstones that were dropped early, because they took too much memory.
    dropped_tombstones: u64,
    /// The greatest stamp among them.
    dropped_stamp: u64,
    /// The same for each slot. Only a cache has this table, and keeps fewer tombstones.
    dropped_stamps: Vec<u64>,
    tombstone_times: TombstoneTimes,
    /// Only a cache with a volatile policy has them. They do not count towards the cap.
    pins: Option<Box<Pins>>,
    pub flushes: Flushes,
    /// Only a store that is being read from a log has this.
    replay: Option<Box<Replay>>,
    /// Bytes of all keys and values.
    payload_bytes: u64,
    /// Entries of the index that are reserved for writes in flight.
    promised_entries: u64,
    /// The records that the index was sized for in advance; 0 once it fits those that it has.
    expected: u64,
    /// How often a record has left its place in the slab. Each time, older handles may be wrong.
    moves: u32,
}

/// The outcome of a put.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PutOutcome {
    /// The key was absent.
    Inserted,
    /// The key had an older version.
    Replaced,
    /// The key has this version or a newer one already: nothing was changed.
    Stale,
}

/// Why a record was not stored. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum PutError {
    /// The memory cap is reached.
    #[error(
        "memory is full: {bytes_used} bytes of {memory_max} are used and {needed} more are needed"
    )]
    Full {
        /// Bytes in use.
        bytes_used: u64,
        /// Bytes the record would add.
        needed: u64,
        /// The cap in bytes.
        memory_max: u64,
    },
    /// The value is longer than a record can hold (caller's fault).
    #[error("the value has {bytes} bytes, more than {LONG_VALUE_BYTES_MAX}")]
    TooLong {
        /// Bytes of the value.
        bytes: usize,
    },
}

/// The hash of a key, with which this store finds the key's record. After [`Store::warm`] it also
/// has the likely place of that record, which saves a second search.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    hash: u64,
    /// The handle of the record, or [`Probe::NO_GUESS`].
    guess: u32,
    /// [`Store::moves`] at the time of the guess.
    moves: u32,
}

impl Probe {
    const NO_GUESS: u32 = u32::MAX;

    #[inline]
    pub(crate) const fn of(hash: u64) -> Self {
        let (guess, moves) = (Self::NO_GUESS, 0);
        Self { hash, guess, moves }
    }

    /// The key's hash, seeded with the store's secret.
    #[inline]
    pub const fn hash(self) -> u64 {
        self.hash
    }
}

/// The version and the end of a key's newest record. They decide whether another record replaces
/// it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Newest {
    /// The version.
    pub version: Version,
    /// When the record is no longer needed, in milliseconds since 1970; 0 means never.
    pub end_ms: u64,
}

impl Newest {
    /// The version and the end of `record`.
    #[must_use]
    pub const fn of(record: &Record<'_>) -> Self {
        Self {
            version: record.version,
            end_ms: record.end_ms,
        }
    }

    /// Whether this record stays when `other` arrives. The higher version wins. Of two copies of
    /// the same version, the one that is needed longer wins.
    #[inline]
    #[must_use]
    pub fn outranks(&self, other: &Self) -> bool {
        let is_later =
            || later(self.end_ms, other.end_ms) == self.end_ms || planted::is(Bug::EndNotMerged);
        self.version > other.version || self.version == other.version && is_later()
    }
}

/// The result of one call of [`Store::advance`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Swept {
    /// Values removed because they had expired.
    pub expired: u64,
    /// Whether more records are due, which the call did not look at.
    pub has_more: bool,
}

/// The position of a scan. A scan follows the hashes of the keys, so that changes between two calls
/// do not alter its order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScanCursor {
    next_hash: u64,
}

impl ScanCursor {
    /// The cursor at a place that [`ScanCursor::place`] has returned, or at any lower one.
    #[must_use]
    pub const fn at(place: u64) -> Self {
        Self { next_hash: place }
    }

    /// The place of the next record.
    #[must_use]
    pub const fn place(self) -> u64 {
        self.next_hash
    }
}

impl Store {
    /// An empty store. `seed` is secret and differs from process to process, so that clients cannot
    /// choose keys whose hashes collide.
    #[must_use]
    pub fn new(limits: StoreLimits, seed: u64) -> Self {
        Self {
            index: Index::new(),
            slab: Slab::new(),
            wheel: Wheel::new(),
            tombstone_wheel: Wheel::new(),
            slots: Slots::new(LIST_RECORDS_MAX),
            tallies: vec![Vec::new(); usize::from(proto::key::ALL_DATABASES)],
            dropped_stamp: 0,
            dropped_stamps: Vec::new(),
            tombstone_times: TombstoneTimes::NONE,
            pins: None,
            flushes: Flushes::default(),
            replay: None,
            seed,
            memory_max: limits.memory_max,
            terms: Terms::alone(limits.memory_max),
            loan: None,
            values: 0,
            tombstones: 0,
            dropped_tombstones: 0,
            payload_bytes: 0,
            promised_entries: 0,
            expected: 0,
            moves: 0,
        }
    }

    /// Whether a flush has deleted the version of a key with this stamp.
    #[inline]
    #[must_use]
    pub fn is_flushed(&self, key: &Key, stamp: u64) -> bool {
        self.flushes.is_flushed(key, stamp)
    }

    /// The value of `key` unless it is absent, deleted or expired.
    #[inline]
    #[must_use]
    pub fn get(&self, key: &Key, wall_ms: u64) -> Option<RecordRef<'_>> {
        self.get_probed(self.probe(key), key, wall_ms)
    }

    /// Hashes a key and prefetches its entry in the index. With eight or more keys it pays to
    /// prepare all of them first, then call [`Store::warm`] for all, and then
    /// [`Store::get_probed`]: their cache misses overlap instead of following each other. The two
    /// passes cost 4 ns a key in a store that fits into the cache, and halve the time of a read in
    /// a larger one.
    #[inline(always)]
    #[must_use]
    pub fn prepare(&self, key: &Key) -> Probe {
        let probe = self.probe(key);
        prefetch(self.index.home(probe.hash));
        probe
    }

    /// Prefetches the record of a prepared key, and notes its place in the probe.
    #[inline(always)]
    pub fn warm(&self, probe: &mut Probe) {
        let mut found = self.guessed(*probe);
        if found.is_none() {
            found = self.index.find(probe.hash, |_| true).map(Handle);
        }
        if let Some(handle) = found {
            (probe.guess, probe.moves) = (handle.0, self.moves);
            self.slab.slot(handle).prefetch();
        }
    }

    /// Prefetches all that the write of a key changes, which was looked up before. If the key had no
    /// record, or the record has moved, that includes the entry in the index.
    #[inline(always)]
    pub(crate) fn warm_again(&self, probe: Probe, key: &Key, slot: Option<Slot>) {
        let handle = self.guessed(probe);
        match handle {
            Some(handle) => self.slab.slot(handle).prefetch(),
            None => prefetch(self.index.home(probe.hash)),
        }
        let Some(slot) = slot else { return };
        self.slots.prefetch(slot, handle.is_none());
        if handle.is_none() {
            let tallies = &self.tallies[usize::from(key.database())];
            tallies
                .get(usize::from(slot.number()))
                .into_iter()
                .for_each(prefetch);
        }
    }

    /// The second pass after [`Store::warm_again`], for a key that may be new.
    #[inline]
    pub(crate) fn warm_link(&self, probe: Probe, slot: Option<Slot>) {
        if let Some(slot) = slot.filter(|_| self.guessed(probe).is_none()) {
            self.warm_slot(slot);
        }
    }

    /// Prefetches the record that a new record of this slot is linked with.
    #[inline]
    pub(crate) fn warm_slot(&self, slot: Slot) {
        if let Some(first) = self.slots.first(slot) {
            prefetch(self.slab.slot(first).slot_links_start());
        }
    }

    /// Hashes a key without prefetching anything.
    #[inline]
    pub fn probe(&self, key: &Key) -> Probe {
        Probe::of(self.hash(key.as_bytes()))
    }

    /// Like [`Store::get`], for a key that was hashed already.
    #[inline(always)]
    #[must_use]
    pub fn get_probed(&self, probe: Probe, key: &Key, wall_ms: u64) -> Option<RecordRef<'_>> {
        let handle = self.place(probe, key).handle?;
        let found = self.slab.slot(handle).shown(wall_ms);
        found.filter(|it| !self.flushes.is_hidden(key, it.version.stamp))
    }

    /// Stores `record`, a value or a tombstone, unless the key has the same version or a newer one.
    pub fn put(&mut self, record: &Record<'_>, now: Now) -> Result<PutOutcome, PutError> {
        self.put_probed(self.probe(&record.key), record, Origin::default(), now)
    }

    /// Like [`Store::put`], for a key that was hashed already.
    pub(crate) fn put_probed(
        &mut self,
        probe: Probe,
        record: &Record<'_>,
        origin: Origin,
        now: Now,
    ) -> Result<PutOutcome, PutError> {
        // Near the cap, an index that is too large must not take the memory of a record.
        let bytes_after = || self.bytes_used() + record.body_bytes() as u64;
        if self.expected > 0 && bytes_after() > self.memory_max / 8 * 7 {
            self.shrink_to_fit();
        }
        if record.value.is_none() {
            return Ok(self.bury(record, origin, now));
        }
        let place = self.place(probe, &record.key);
        if self.has_newer(&place, record, now) || self.lacks_base(&place, record) {
            return Ok(PutOutcome::Stale);
        }
        self.put_newest(place, record, origin, now)
    }

    /// Stores a value that is newer than the record at `place`.
    #[inline(always)]
    pub(crate) fn put_newest(
        &mut self,
        place: Place,
        record: &Record<'_>,
        origin: Origin,
        now: Now,
    ) -> Result<PutOutcome, PutError> {
        if self.renew(place.handle, record, origin, now) {
            return Ok(PutOutcome::Replaced);
        }
        let admit = |store: &mut Self, place: &Place| store.admit(place, record).map(|()| *place);
        let place = self.with_room(&record.key, place, admit)?;
        Ok(self.file(&place, record, origin, now))
    }

    /// Removes the record of `key` without leaving a tombstone. Returns false if the key had no
    /// value, or only an expired one.
    pub fn remove(&mut self, key: &Key, wall_ms: u64) -> bool {
        let hash = self.hash(key.as_bytes());
        let Some(handle) = self.find(hash, key) else {
            return false;
        };
        let was_shown = self.slab.slot(handle).shown(wall_ms).is_some();
        self.unfile(hash, handle);
        was_shown
    }

    /// Removes the record of `key` if its version is lower than `version`.
    pub(crate) fn remove_older(&mut self, key: &Key, version: Version) {
        let hash = self.hash(key.as_bytes());
        if let Some(handle) = self.find(hash, key)
            && self.slab.slot(handle).version() < version
        {
            self.unfile(hash, handle);
        }
    }

    pub(crate) fn drop_slot(&mut self, slot: Slot) {
        self.take_records(slot, self.records_in(slot), |_| {});
    }

    /// Visits and removes `count` records of a slot, which must have as many.
    pub(crate) fn take_records(
        &mut self,
        slot: Slot,
        count: usize,
        mut visit: impl FnMut(&Record<'_>),
    ) {
        for _ in 0..count {
            let handle = self.slots.first(slot).expect("the slot has more records");
            let record = self.slab.slot(handle).record();
            if self.flushes.shows(&record) {
                visit(&record);
            }
            let hash = self.hash(self.slab.slot(handle).key());
            self.unfile(hash, handle);
        }
        if !self.has_records(slot) {
            flushes::lift_flushes(self, slot);
        }
    }

    /// The record of a slot that [`Store::take_records`] removes next.
    pub(crate) fn first_in(&self, slot: Slot) -> Option<Record<'_>> {
        Some(self.slab.slot(self.slots.first(slot)?).record())
    }

    /// Removes expired records. It looks at no more than `budget` records.
    pub fn advance(&mut self, now: Now, budget: usize) -> Swept {
        self.sweep(now, Slice::of(budget), Segments::NONE, |_, _| false, |_| {})
    }

    /// Like [`Store::advance`], but keeps the records of keys that are in use for at least another
    /// second. An expired value becomes a tombstone if it is still needed to hide older versions.
    /// That has to wait as well while compaction looks for records of the segments `sought`,
    /// because the tombstone may get a place that compaction has passed.
    /// `on_expired` gets the key of each expired value.
    pub(crate) fn sweep(
        &mut self,
        now: Now,
        mut slice: Slice,
        sought: Segments,
        is_in_use: impl Fn(Probe, &Key) -> bool,
        mut on_expired: impl FnMut(&Key),
    ) -> Swept {
        let now_s = now.mono.as_secs();
        let mut expired = 0;
        while !slice.is_spent() {
            let popped = self.wheel.pop(&mut self.slab, now_s).or_else(|| {
                self.pins
                    .as_mut()?
                    .tombstone_wheel
                    .pop(&mut self.slab, now_s)
            });
            let Some(handle) = popped.or_else(|| self.tombstone_wheel.pop(&mut self.slab, now_s))
            else {
                let has_more = false;
                return Swept { expired, has_more };
            };
            let slot = self.slab.slot(handle);
            let (expiry_ms, end_ms, is_tombstone) =
                (slot.expiry_ms(), slot.end_ms(), slot.is_tombstone());
            let (key, version) = (Key::from_bytes(*slot.key()), slot.version());
            let probe = self.probe(&key);
            let (segment, leaves_tombstone) = (slot.segment(), !is_forgotten(end_ms, now.wall_ms));
            let is_kept = is_in_use(probe, &key) || leaves_tombstone && sought.contains(segment);
            if !is_forgotten(expiry_ms, now.wall_ms) || is_kept {
                let turned_s = self
                    .wheel
                    .now_s()
                    .max(self.tombstone_wheel.now_s())
                    .max(self.pinned_tombstone_wheel().map_or(0, Wheel::now_s));
                let due_s = due_s(expiry_ms, now).max(turned_s + 1);
                let (wheel, slab) = self.wheel_mut(is_tombstone, handle);
                wheel.link(slab, handle, due_s);
                slice.spend(0);
                continue;
            }
            slice.spend(slot.value_len());
            self.remove_unlinked(probe.hash, handle);
            if !is_tombstone && !self.is_flushed(&key, version.stamp) {
                expired += 1;
                on_expired(&key);
            }
            if leaves_tombstone {
                let origin = Origin::new(None, u64::from(segment));
                self.tombstone_times.note_new(end_ms);
                self.bury(&Record::tombstone(key, version, end_ms), origin, now);
            }
        }
        let has_more = self.next_sweep_s().is_some_and(|due_s| due_s <= now_s);
        Swept { expired, has_more }
    }

    /// Visits some hundred records from `cursor` on, including tombstones. Returns the cursor for
    /// the next call, or `None` at the end. A record that exists during the whole scan is always
    /// visited, even if others change between the calls. It may be visited twice after many
    /// removals.
    pub fn scan(
        &self,
        cursor: ScanCursor,
        wall_ms: u64,
        mut visit: impl FnMut(&Record<'_>),
    ) -> Option<ScanCursor> {
        let next = self.index.scan(cursor.next_hash, |handle| {
            let record = self.slab.slot(Handle(handle)).record();
            if !is_forgotten(record.end_ms, wall_ms) && self.flushes.shows(&record) {
                visit(&record);
            }
        });
        next.map(|next_hash| ScanCursor { next_hash })
    }

    /// Moves `cursor` past the next record of one of the `segments`. Each record that it looks at
    /// uses up one of the `looks`. The handle is valid until the store changes.
    #[inline]
    pub(crate) fn seek(
        &self,
        cursor: &mut SlabCursor,
        segments: Segments,
        looks: &mut u64,
    ) -> Option<(Handle, Record<'_>)> {
        let handle = self.slab.seek(cursor, looks, |slot| {
            segments.contains(slot.segment())
                && (!self.flushes.is_purging() || self.flushes.shows(&slot.record()))
        })?;
        Some((handle, self.slab.slot(handle).record()))
    }

    /// The record of a key, if it is of one of the `segments`.
    pub(crate) fn seek_key(&self, key: &Key, segments: Segments) -> Option<(Handle, Record<'_>)> {
        let handle = self.find(self.hash(key.as_bytes()), key)?;
        let slot = self.slab.slot(handle);
        Some((handle, slot.record()))
            .filter(|(_, it)| segments.contains(slot.segment()) && self.flushes.shows(it))
    }

    /// Notes that the log has a record in the segment with this number.
    #[inline]
    pub(crate) fn set_segment(&mut self, handle: Handle, segment: u64) {
        self.slab.write_segment(handle, segment as u16);
    }

    /// The record of a key, even if it is a tombstone or has expired.
    #[must_use]
    pub fn record(&self, key: &Key) -> Option<Record<'_>> {
        let handle = self.find(self.hash(key.as_bytes()), key)?;
        Some(self.slab.slot(handle).record()).filter(|it| self.flushes.shows(it))
    }

    /// The values of a slot, including expired ones that are not removed yet.
    #[must_use]
    pub fn tally(&self, slot: Slot) -> Tally {
        (0..proto::key::ALL_DATABASES)
            .map(|database| self.tally_in(database, slot))
            .sum()
    }

    /// The same in one database.
    #[must_use]
    pub fn tally_in(&self, database: u8, slot: Slot) -> Tally {
        let found = self
            .tallies
            .get(usize::from(database))
            .and_then(|it| it.get(usize::from(slot.number())));
        let (all, hidden) = (
            found.copied().unwrap_or_default(),
            self.flushes.hidden_tally(database, slot),
        );
        let [values, expiring] = [0, 1].map(|at| all[at].saturating_sub(hidden[at]));
        Tally { values, expiring }
    }

    /// Whether a slot has any value or tombstone.
    #[must_use]
    pub fn has_records(&self, slot: Slot) -> bool {
        self.slots.first(slot).is_some()
    }

    /// Visits all records of a slot, including tombstones.
    pub fn walk(&self, slot: Slot, wall_ms: u64, mut visit: impl FnMut(&Record<'_>)) {
        self.slots
            .within(&self.slab, slot, (None, None))
            .for_each(|handle| {
                let record = self.slab.slot(handle).record();
                if !is_forgotten(record.end_ms, wall_ms) && self.flushes.shows(&record) {
                    visit(&record);
                }
            });
    }

    /// Visits at most 1,024 records of a slot in any order, including ended ones: all whose keys are
    /// after `after`, up to and including the returned key. `None` is the end of the slot.
    pub fn walk_from(
        &self,
        slot: Slot,
        after: Option<Key>,
        mut visit: impl FnMut(&Record<'_>),
    ) -> Option<Key> {
        let last = self.slots.step(slot, after);
        let handles = self.slots.within(&self.slab, slot, (after, last));
        let records = handles.map(|handle| self.slab.slot(handle).record());
        records
            .filter(|it| self.flushes.shows(it))
            .for_each(|it| visit(&it));
        last
    }

    /// The key that so many calls of [`Store::walk_from`] reach. It looks at no record.
    #[must_use]
    pub fn bound(&self, slot: Slot, after: Option<Key>, steps: usize) -> Option<Key> {
        (0..steps).try_fold(after, |after, _| self.slots.step(slot, after).map(Some))?
    }

    /// The sum of [`digest_of`] over the records of a range that have not ended at `at_ms`. If it
    /// takes a long walk to find the ended ones, they all stay in the sum.
    /// While a slot has hidden records, its digests are equal to those of no other store.
    #[must_use]
    pub fn digest(&self, slot: Slot, range: KeyRange, at_ms: u64) -> u64 {
        let digest = self.slots.digest(&self.slab, slot, range, at_ms);
        match self.flushes.has_hidden(slot) {
            true => xxh3_64_with_seed(&digest.to_le_bytes(), self.seed),
            false => digest,
        }
    }

    /// The number of values and tombstones in a slot.
    #[must_use]
    pub fn records_in(&self, slot: Slot) -> usize {
        self.slots.len(slot)
    }

    /// The second of the monotonic clock in which [`Store::advance`] may next find something to do.
    #[must_use]
    pub fn next_sweep_s(&self) -> Option<u64> {
        let due = |wheel: &Wheel| wheel.next_s().unwrap_or(u64::MAX);
        let first = due(&self.wheel).min(due(&self.tombstone_wheel));
        Some(first.min(self.pinned_tombstone_wheel().map_or(first, due)))
            .filter(|it| *it < u64::MAX)
    }

    /// The number of values, including expired ones that are not removed yet.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.values
    }

    /// Whether there are no values.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values == 0
    }

    /// The number of tombstones.
    #[must_use]
    pub fn tombstones(&self) -> u64 {
        self.tombstones
    }

    /// Tombstones that were dropped early, because they took too much memory.
    #[must_use]
    pub fn dropped_tombstones(&self) -> u64 {
        self.dropped_tombstones
    }

    /// The bounds on the times of new and of dropped tombstones.
    #[must_use]
    pub const fn tombstone_times(&self) -> TombstoneTimes {
        self.tombstone_times
    }

    /// The tombstones so far are no longer new. Returns their [`TombstoneTimes::new_end_ms`].
    pub const fn mark_tombstones(&mut self) -> u64 {
        std::mem::replace(&mut self.tombstone_times.new_end_ms, u64::MAX)
    }

    /// All memory in use, in bytes: the pages of records, the index and the lists.
    #[must_use]
    pub fn bytes_used(&self) -> u64 {
        let lists = self.wheel.heap_bytes() + self.tombstone_wheel.heap_bytes() + SLOT_TABLE_BYTES;
        size_of::<Self>() as u64 + self.slab.heap_bytes() + self.index.heap_bytes() + lists
    }

    /// Bytes of all keys and values.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        self.payload_bytes
    }

    /// Memory in use besides keys and values, in bytes.
    #[must_use]
    pub fn overhead_bytes(&self) -> u64 {
        self.bytes_used() - self.payload_bytes
    }

    /// The cap in bytes, or the equal part of a store that borrows.
    #[must_use]
    pub fn memory_max(&self) -> u64 {
        self.memory_max
    }

    /// The secret seed for hashes of clients' bytes.
    pub const fn seed(&self) -> u64 {
        self.seed
    }

    /// Sets the memory cap. It removes no records.
    pub(crate) fn set_memory_max(&mut self, memory_max: u64) {
        self.memory_max = memory_max;
        self.settle(0);
    }

    /// The handle in a probe, unless a record has moved since the probe got it.
    #[inline]
    fn guessed(&self, probe: Probe) -> Option<Handle> {
        let is_valid = probe.guess != Probe::NO_GUESS && probe.moves == self.moves;
        is_valid.then_some(Handle(probe.guess))
    }

    #[inline(never)]
    fn find(&self, hash: u64, key: &Key) -> Option<Handle> {
        let is_it = |handle| self.slab.slot(Handle(handle)).key() == key.as_bytes();
        self.index.find(hash, is_it).map(Handle)
    }

    #[inline]
    fn hash(&self, key: &[u8; KEY_BYTES]) -> u64 {
        xxh3_64_with_seed(key, self.seed)
    }
}

/// Refuses a value that is too long for a record.
pub(crate) fn check_length(record: &Record<'_>) -> Result<(), PutError> {
    let bytes = record.value.map_or(0, <[u8]>::len);
    if bytes > LONG_VALUE_BYTES_MAX {
        return Err(PutError::TooLong { bytes });
    }
    Ok(())
}
