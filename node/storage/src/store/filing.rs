//! Adds, moves and removes records in all parts of a store at once: the slab, the index, the timing
//! wheels and the lists of slots. It also enforces the memory cap.

use proto::key::{KEY_BYTES, Key};
use proto::slot::Slot;
use proto::time::Now;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::delta::Delta;
use super::digest::Outline;
use super::flushes;
use super::index::Index;
use super::pins::Pins;
use super::promise::Before;
use super::record::{
    HEAD_BYTES, Record, SLOT_LINKS, WHEEL_LINKS, forgotten_at, is_forgotten, keeps_bucket,
    renew_record,
};
use super::slab::{Handle, Slab, SlabCursor};
use super::wheel::Wheel;
use super::{Eviction, Newest, Origin, Probe, PutError, PutOutcome, Store, check_length};
use crate::slice::Slice;

/// The place of a key's record, or the key's hash if it has none. It is valid until the store
/// changes.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    pub(super) hash: u64,
    pub(crate) handle: Option<Handle>,
}

impl Store {
    /// Sizes the index of an empty store for about `records`, so that it need not hash their keys
    /// again while it grows. Call [`Store::shrink_to_fit`] after the last one.
    pub(crate) fn expect_records(&mut self, records: u64) {
        assert_eq!(self.values + self.tombstones, 0, "the store is empty");
        self.expected = records.min(self.memory_max / CAP_BYTES_PER_EXPECTED);
        self.index = Index::with_capacity(self.expected);
    }

    /// Builds a smaller index if far fewer records have come than were expected.
    pub(crate) fn shrink_to_fit(&mut self) {
        let records = self.values + self.tombstones;
        if Index::depth_for(std::mem::take(&mut self.expected)) <= Index::depth_for(records) {
            return;
        }
        self.index = Index::with_capacity(records);
        let hash_of = hash_of(&self.slab, self.seed);
        let (mut cursor, mut looks) = (SlabCursor::default(), u64::MAX);
        while let Some(Handle(handle)) = self.slab.seek(&mut cursor, &mut looks, |_| true) {
            self.index.insert(hash_of(handle), handle, &hash_of);
        }
    }

    #[inline(always)]
    pub(crate) fn place(&self, probe: Probe, key: &Key) -> Place {
        let hash = probe.hash;
        let handle = match self.guessed(probe) {
            Some(guess) if self.slab.slot(guess).key() == key.as_bytes() => Some(guess),
            _ => self.find(hash, key),
        };
        Place { hash, handle }
    }

    /// The version and the end of the record at a place, unless that record is no longer needed.
    #[inline(always)]
    pub(crate) fn newest(&self, place: &Place, now: Now) -> Option<Newest> {
        let slot = self.slab.slot(place.handle?);
        let end_ms = slot.end_ms();
        let is_hidden = self.flushes.is_purging() && !self.flushes.shows(&slot.record());
        (!is_forgotten(end_ms, now.wall_ms) && !is_hidden).then(|| Newest {
            version: slot.version(),
            end_ms,
        })
    }

    #[inline(always)]
    pub(crate) fn has_expired(&self, place: &Place, now: Now) -> bool {
        place.handle.is_some_and(|handle| {
            let slot = self.slab.slot(handle);
            super::record::is_expired(slot.expiry_ms(), now.wall_ms) && !slot.is_tombstone()
        })
    }

    /// Whether the key has the version of `record` or a newer one.
    #[inline]
    pub(super) fn has_newer(&self, place: &Place, record: &Record<'_>, now: Now) -> bool {
        let newest = self.newest(place, now);
        newest.is_some_and(|newest| newest.outranks(&Newest::of(record)))
            || self.is_flushed(&record.key, record.version.stamp)
    }

    /// Whether `record` is a delta, and the key does not have the value that it changes.
    #[inline]
    pub(crate) fn lacks_base(&self, place: &Place, record: &Record<'_>) -> bool {
        Delta::of(record).is_some_and(|delta| {
            let held = place.handle.map(|it| self.slab.slot(it).record());
            !held.is_some_and(|it| {
                it.version == delta.base && it.value.is_some() && self.flushes.shows(&it)
            })
        })
    }

    /// Notes that the log has `record` once more, if it is the one that the store has. Compaction
    /// then need not move it again.
    pub(crate) fn note_repeated(
        &mut self,
        probe: Probe,
        record: &Record<'_>,
        at: Origin,
        now: Now,
    ) {
        let place = self.place(probe, &record.key);
        let is_same = self.newest(&place, now) == Some(Newest::of(record));
        if let Some(handle) = place.handle.filter(|_| is_same) {
            self.set_segment(handle, at.segment);
        }
    }

    /// The probe of the key at a place, which finds its record again without a search.
    #[inline]
    pub(crate) fn probe_of(&self, place: &Place) -> Probe {
        Probe {
            hash: place.hash,
            guess: place.handle.map_or(Probe::NO_GUESS, |handle| handle.0),
            moves: self.moves,
        }
    }

    /// The fast path of a put, for a value that is like the one that it replaces: see
    /// [`renew_record`]. Returns whether the record is stored.
    #[inline(always)]
    pub(crate) fn renew(
        &mut self,
        handle: Option<Handle>,
        record: &Record<'_>,
        origin: Origin,
        now: Now,
    ) -> bool {
        let Some(handle) = handle.filter(|_| !self.flushes.is_purging()) else {
            return false;
        };
        if self.slots.has_digests() {
            return self.renew_digested(handle, *record, origin, now);
        }
        let slot = self.slab.slot_mut(handle);
        renew_record(slot, record, origin.segment as u16, now.wall_ms)
    }

    /// Like [`Store::renew`], in a store that keeps digests.
    #[inline(never)]
    fn renew_digested(
        &mut self,
        handle: Handle,
        record: Record<'_>,
        origin: Origin,
        now: Now,
    ) -> bool {
        let old = Outline::of(self.slab.slot(handle));
        let slot = self.slab.slot_mut(handle);
        let is_renewed = renew_record(slot, &record, origin.segment as u16, now.wall_ms);
        if is_renewed {
            self.slots.replace(&self.slab, origin.slot, &old, handle);
        }
        is_renewed
    }

    /// Checks that there is memory for `record` at `place`.
    #[inline(always)]
    pub(crate) fn admit(&mut self, place: &Place, record: &Record<'_>) -> Result<(), PutError> {
        check_length(record)?;
        let body_bytes = record.stored_bytes();
        let Some(handle) = place.handle else {
            return self.reserve(body_bytes, Some(place.hash), 0);
        };
        if Slab::fits(self.slab.slot(handle).body_bytes(), body_bytes) {
            return Ok(());
        }
        self.reserve(body_bytes, None, self.slab.shrinkage(handle))
    }

    /// Stores a record for which [`Store::admit`] has found memory.
    pub(crate) fn file(
        &mut self,
        place: &Place,
        record: &Record<'_>,
        origin: Origin,
        now: Now,
    ) -> PutOutcome {
        let Some(handle) = place.handle else {
            let handle = self.insert(place.hash, record, origin.slot, now);
            self.set_segment(handle, origin.segment);
            return PutOutcome::Inserted;
        };
        let was_shown = self.slab.slot(handle).shown(now.wall_ms).is_some();
        let old = self
            .slots
            .has_digests()
            .then(|| Outline::of(self.slab.slot(handle)));
        // The log needs the segment with the last whole value, until compaction has rewritten that.
        let segment =
            Delta::of(record).map_or(origin.segment, |_| self.slab.slot(handle).segment().into());
        let handle = self.replace(place.hash, handle, record, now);
        if let Some(old) = old {
            self.slots.replace(&self.slab, origin.slot, &old, handle);
        }
        self.set_segment(handle, segment);
        if was_shown {
            PutOutcome::Replaced
        } else {
            PutOutcome::Inserted
        }
    }

    /// Replaces the older record of a key by a tombstone. If all tombstones together would take too
    /// much memory, those that end first are dropped. If there is no memory for the new one either,
    /// the older record is removed without a tombstone, because a delete must always succeed.
    pub(crate) fn bury(&mut self, record: &Record<'_>, origin: Origin, now: Now) -> PutOutcome {
        flushes::obey_tombstone(self, record);
        let probe = self.probe(&record.key);
        let place = self.place(probe, &record.key);
        if self.has_newer(&place, record, now) {
            return PutOutcome::Stale;
        }
        // A comparison brings back tombstones that this host has dropped. They hide nothing here, and are not new.
        if place.handle.is_some() || record.end_ms > self.tombstone_times.dropped_end_ms {
            self.tombstone_times.note_new(record.end_ms);
        }
        while self.tombstone_bytes() + TOMBSTONE_BYTES > self.tombstones_max()
            && self.drop_tombstone()
        {}
        let place = self.place(probe, &record.key);
        // A flush tombstone stands for many deletes, and is about to make room.
        let is_flush = record.key.flushed_database().is_some();
        let cap = is_flush.then(|| std::mem::replace(&mut self.terms.cap, u64::MAX));
        let promised = self.promise(&place, record.body_bytes(), Before::Held);
        self.terms.cap = cap.unwrap_or(self.terms.cap);
        if let Ok(promise) = promised {
            return self.put_promised(probe, record, promise, origin, now);
        }
        if let Some(handle) = place.handle {
            self.unfile(place.hash, handle);
        }
        self.note_dropped(record);
        PutOutcome::Replaced
    }

    pub(crate) const fn is_cache(&self) -> bool {
        !self.dropped_stamps.is_empty()
    }

    pub(super) const fn tombstone_bytes(&self) -> u64 {
        self.tombstones * TOMBSTONE_BYTES
    }

    /// The memory that the tombstones of each shard may always take.
    pub(super) const fn tombstones_part(&self) -> u64 {
        match self.is_cache() {
            true => self.memory_max / CACHE_TOMBSTONES_PART,
            false => self.memory_max / TOMBSTONES_PART,
        }
    }

    /// They may also take the parts that other shards leave, but only while the host has room. The values of
    /// another shard could not displace them.
    fn tombstones_max(&self) -> u64 {
        let part = self.tombstones_part();
        if self.tombstone_bytes() + TOMBSTONE_BYTES <= part
            || self.host_bytes() > self.for_host(self.memory_max) / 8 * 7
        {
            return part;
        }
        let left = self
            .for_host(part)
            .saturating_sub(self.terms.others.tombstones);
        left.max(part)
    }

    /// Drops some of the tombstones that other shards have left room for, but need now. Returns whether more have to go.
    pub(super) fn drop_surplus_tombstones(&mut self) -> bool {
        (0..TOMBSTONES_PER_ATTEMPT)
            .all(|_| self.tombstone_bytes() > self.tombstones_max() && self.drop_tombstone())
    }

    /// Tries to find memory for a value of `key`, which is at `place`. As long as there is none, it
    /// drops tombstones, because a value is worth more.
    #[inline(always)]
    pub(crate) fn with_room<T>(
        &mut self,
        key: &Key,
        mut place: Place,
        mut attempt: impl FnMut(&mut Self, &Place) -> Result<T, PutError>,
    ) -> Result<T, PutError> {
        let mut attempts_left = ROOM_ATTEMPTS;
        loop {
            match attempt(self, &place) {
                Err(PutError::Full { .. }) if attempts_left > 0 && self.drop_tombstones() => {}
                result => return result,
            }
            attempts_left -= 1;
            // Other records may have moved.
            place.handle = self.find(place.hash, key);
        }
    }

    pub const fn moves(&self) -> u32 {
        self.moves
    }

    pub fn dropped_stamp(&self, slot: Slot) -> u64 {
        self.dropped_stamps
            .get(usize::from(slot.number()))
            .copied()
            .unwrap_or(self.dropped_stamp)
    }

    pub(crate) fn set_eviction(&mut self, policy: Eviction) {
        let is_cache = policy != Eviction::None;
        if is_cache && !policy.may_evict(0) {
            self.pins.get_or_insert_with(|| Box::new(Pins::new()));
        }
        let slots = if is_cache { proto::slot::SLOTS } else { 0 };
        self.dropped_stamps.resize(slots.into(), 0);
    }

    fn note_dropped(&mut self, tombstone: &Record<'_>) {
        let (key, stamp) = (tombstone.key, tombstone.version.stamp);
        self.tombstone_times.note_dropped(tombstone);
        self.dropped_tombstones += 1;
        self.dropped_stamp = self.dropped_stamp.max(stamp);
        if let Some(greatest) = self
            .dropped_stamps
            .get_mut(usize::from(key.slot().number()))
        {
            *greatest = stamp.max(*greatest);
        }
    }

    /// Frees flushed records, or else drops tombstones, to make room for a value. Returns false if there are none.
    #[cold]
    fn drop_tombstones(&mut self) -> bool {
        if self.flushes.is_purging() {
            flushes::purge(self, Slice::FULL);
            return true;
        }
        let dropped = (0..TOMBSTONES_PER_ATTEMPT).take_while(|_| self.drop_tombstone());
        dropped.count() > 0
    }

    /// Pins a key that has a value. The oldest pins go if there are too many.
    #[cold]
    fn pin(&mut self, key: Key, now: Now) {
        let Some(mut pins) = self.pins.take() else {
            return;
        };
        pins.insert(key);
        while let Some(key) = pins.pop_surplus(self.memory_max.max(self.bytes_used())) {
            if let Some(handle) = self.find(self.hash(key.as_bytes()), &key)
                && self.slab.slot(handle).is_tombstone()
                && self.slab.slot(handle).expiry_ms() != 0
            {
                let due_s = due_s(self.slab.slot(handle).end_ms(), now);
                pins.tombstone_wheel.unlink(&mut self.slab, handle);
                self.tombstone_wheel.link(&mut self.slab, handle, due_s);
            }
        }
        self.pins = Some(pins);
    }

    pub(super) fn pinned_tombstone_wheel(&self) -> Option<&Wheel> {
        self.pins.as_ref().map(|it| &it.tombstone_wheel)
    }

    /// Drops the tombstone that ends first, but a pinned one only if there is no other. Returns false
    /// if there is none.
    fn drop_tombstone(&mut self) -> bool {
        let Some(first) = self
            .tombstone_wheel
            .first()
            .or_else(|| self.pinned_tombstone_wheel()?.first())
        else {
            return false;
        };
        let hash = self.hash(self.slab.slot(first).key());
        let held = self.slab.slot(first).record();
        self.note_dropped(&Record::tombstone(held.key, held.version, held.end_ms));
        self.unfile(hash, first);
        true
    }

    fn insert(&mut self, hash: u64, record: &Record<'_>, slot: Option<Slot>, now: Now) -> Handle {
        let slot = slot.unwrap_or_else(|| record.key.slot());
        self.warm_slot(slot);
        if let Some(handles) = self.index.to_move(hash) {
            handles.for_each(|handle| self.slab.slot(Handle(handle)).prefetch_key());
        }
        let handle = self.slab.insert(record);
        let hash_of = hash_of(&self.slab, self.seed);
        self.index.insert(hash, handle.0, hash_of);
        self.schedule(handle, record, now);
        self.slots.link(&mut self.slab, slot, handle);
        *self.count_mut(record.value.is_none()) += 1;
        self.payload_bytes += payload_bytes(record);
        self.recount(record.key.database(), slot, [0; 2], counts(record));
        handle
    }

    /// Returns the place of the new record.
    fn replace(&mut self, hash: u64, handle: Handle, record: &Record<'_>, now: Now) -> Handle {
        let old = self.slab.slot(handle).record();
        let (old_expiry_ms, old_payload) = (old.expiry_ms, payload_bytes(&old));
        let (old_counts, old_stamp) = (counts(&old), old.version.stamp);
        let (was_tombstone, is_tombstone) = (old.value.is_none(), record.value.is_none());
        let stays = was_tombstone == is_tombstone && keeps_bucket(old_expiry_ms, record.expiry_ms);
        if !stays && old_expiry_ms != 0 {
            let (wheel, slab) = self.wheel_mut(was_tombstone, handle);
            wheel.unlink(slab, handle);
        }
        if self.pins.is_some() && old_expiry_ms == 0 && record.expiry_ms != 0 {
            self.pin(record.key, now);
        }
        self.flushes.note_gone(&record.key, old_stamp, old_counts);
        let at = self.rewrite(hash, handle, record, stays && old_expiry_ms != 0);
        if !stays {
            self.schedule(at, record, now);
        }
        *self.count_mut(was_tombstone) -= 1;
        *self.count_mut(is_tombstone) += 1;
        self.payload_bytes -= old_payload;
        self.payload_bytes += payload_bytes(&self.slab.slot(at).record());
        if old_counts != counts(record) {
            self.recount(
                record.key.database(),
                record.key.slot(),
                old_counts,
                counts(record),
            );
        }
        at
    }

    /// Writes a record or a delta over the old record. Returns its place.
    #[inline(always)]
    fn rewrite(&mut self, hash: u64, old: Handle, record: &Record<'_>, is_linked: bool) -> Handle {
        let mut value;
        let whole = match Delta::of(record) {
            None => *record,
            Some(delta) if self.slab.patch(old, record, &delta) => return old,
            Some(delta) => {
                value = Vec::with_capacity(delta.len);
                value.extend_from_slice(self.slab.slot(old).record().value.unwrap_or_default());
                delta.apply(&mut value);
                delta.whole(record, &value)
            }
        };
        match self.slab.overwrite(old, &whole) {
            true => old,
            false => self.relocate(hash, old, &whole, is_linked),
        }
    }

    /// Moves a record to a slab slot of another length, and updates the other parts. `is_linked`
    /// says whether the record is in a wheel.
    fn relocate(&mut self, hash: u64, old: Handle, record: &Record<'_>, is_linked: bool) -> Handle {
        let slot = self.slab.slot(old);
        let (wheel_links, slot_links) = (slot.links(WHEEL_LINKS), slot.links(SLOT_LINKS));
        let new = self.slab.insert(record);
        self.slab.write_links(new, SLOT_LINKS, slot_links);
        self.slots.relink(&mut self.slab, new);
        if is_linked {
            self.slab.write_links(new, WHEEL_LINKS, wheel_links);
            let (wheel, slab) = self.wheel_mut(record.value.is_none(), new);
            wheel.relink(slab, new);
        }
        let is_replaced = self.index.replace(hash, old.0, new.0);
        assert!(is_replaced, "a record that was found is in the index");
        self.vacate(old);
        if self.bytes_used() > self.terms.cap {
            self.slab.drop_spare();
        }
        new
    }

    /// Checks that a record with `body_bytes` after its head fits the memory cap. `hash` is given
    /// if its key is not in the index yet. `returned` is the memory that the replaced record frees
    /// afterwards.
    fn reserve(
        &mut self,
        body_bytes: usize,
        hash: Option<u64>,
        returned: u64,
    ) -> Result<(), PutError> {
        let mut needed = self.growth(body_bytes, hash);
        // Above the cap, writes that free memory would otherwise keep making room for new records.
        if needed == 0 && self.bytes_used() <= self.terms.cap {
            return Ok(());
        }
        let wanted = (self.bytes_used() + needed).saturating_sub(returned);
        if wanted > self.terms.cap && !self.borrow(wanted) {
            self.slab.drop_spare();
            needed = self.growth(body_bytes, hash);
        }
        let (bytes_used, bytes_max) = (self.bytes_used(), self.terms.cap.saturating_add(returned));
        let has_room = hash.is_none_or(|hash| self.index.has_room(hash));
        if bytes_used + needed > bytes_max || !has_room || !self.slab.has_number() {
            return Err(self.full(bytes_used, needed));
        }
        Ok(())
    }

    pub(super) fn growth(&self, body_bytes: usize, hash: Option<u64>) -> u64 {
        self.slab.growth(body_bytes) + hash.map_or(0, |hash| self.index.growth(hash))
    }

    pub(super) fn unfile(&mut self, hash: u64, handle: Handle) {
        let slot = self.slab.slot(handle);
        if slot.expiry_ms() != 0 {
            let is_tombstone = slot.is_tombstone();
            let (wheel, slab) = self.wheel_mut(is_tombstone, handle);
            wheel.unlink(slab, handle);
        }
        self.remove_unlinked(hash, handle);
    }

    /// Removes a record that is in no wheel.
    pub(super) fn remove_unlinked(&mut self, hash: u64, handle: Handle) {
        let record = self.slab.slot(handle).record();
        let (payload, is_tombstone) = (payload_bytes(&record), record.value.is_none());
        let (key, stamp, counts) = (record.key, record.version.stamp, counts(&record));
        let slot = key.slot();
        self.recount(key.database(), slot, counts, [0; 2]);
        self.flushes.note_gone(&key, stamp, counts);
        self.payload_bytes -= payload;
        *self.count_mut(is_tombstone) -= 1;
        self.slots.unlink(&mut self.slab, slot, handle);
        let hash_of = hash_of(&self.slab, self.seed);
        let is_removed = self.index.remove(hash, handle.0, hash_of);
        assert!(is_removed, "a record that was found is in the index");
        self.vacate(handle);
    }

    /// Frees a slab slot, and updates the other parts for the record that moves into it.
    fn vacate(&mut self, handle: Handle) {
        self.moves = self.moves.wrapping_add(1);
        let Some(moved) = self.slab.remove(handle) else {
            return;
        };
        let slot = self.slab.slot(moved.to);
        let (is_linked, is_tombstone) = (slot.expiry_ms() != 0, slot.is_tombstone());
        let hash = self.hash(slot.key());
        let is_replaced = self.index.replace(hash, moved.from.0, moved.to.0);
        assert!(is_replaced, "a record that is held is in the index");
        self.slots.relink(&mut self.slab, moved.to);
        if is_linked {
            let (wheel, slab) = self.wheel_mut(is_tombstone, moved.to);
            wheel.relink(slab, moved.to);
        }
    }

    fn schedule(&mut self, handle: Handle, record: &Record<'_>, now: Now) {
        if record.expiry_ms != 0 {
            let due_s = due_s(record.expiry_ms, now);
            let (wheel, slab) = self.wheel_mut(record.value.is_none(), handle);
            wheel.link(slab, handle, due_s);
        }
    }

    /// The wheel that a value or a tombstone is in, with the slab that has its links.
    pub(super) fn wheel_mut(
        &mut self,
        is_tombstone: bool,
        handle: Handle,
    ) -> (&mut Wheel, &mut Slab) {
        let wheel = if !is_tombstone {
            &mut self.wheel
        } else if let Some(pins) = &mut self.pins
            && pins.contains(&Key::from_bytes(*self.slab.slot(handle).key()))
        {
            &mut pins.tombstone_wheel
        } else {
            &mut self.tombstone_wheel
        };
        (wheel, &mut self.slab)
    }

    /// Replaces the part of a record in the tally of its slot.
    fn recount(&mut self, database: u8, slot: Slot, old: [u32; 2], new: [u32; 2]) {
        let tallies = &mut self.tallies[usize::from(database)];
        if tallies.is_empty() {
            *tallies = vec![[0; 2]; usize::from(proto::slot::SLOTS)];
        }
        let tally = &mut tallies[usize::from(slot.number())];
        *tally = [0, 1].map(|at| tally[at] + new[at] - old[at]);
    }

    fn count_mut(&mut self, is_tombstone: bool) -> &mut u64 {
        if is_tombstone {
            &mut self.tombstones
        } else {
            &mut self.values
        }
    }
}

/// The second of the monotonic clock at which a value with this expiry, or a tombstone with this
/// end, can be removed. It is computed from the present state of both clocks.
pub(super) fn due_s(expiry_ms: u64, now: Now) -> u64 {
    let left_ms = forgotten_at(expiry_ms).saturating_sub(now.wall_ms);
    let mono_ms = u64::try_from(now.mono.as_millis()).unwrap_or(u64::MAX);
    mono_ms.saturating_add(left_ms).div_ceil(1000)
}

fn hash_of(slab: &Slab, seed: u64) -> impl Fn(u32) -> u64 {
    move |handle| xxh3_64_with_seed(slab.slot(Handle(handle)).key(), seed)
}

fn payload_bytes(record: &Record<'_>) -> u64 {
    (KEY_BYTES + record.content_bytes()) as u64
}

/// Whether a record is a value, and whether it is one that expires.
fn counts(record: &Record<'_>) -> [u32; 2] {
    let is_value = record.value.is_some();
    [is_value, is_value && record.expiry_ms != 0].map(u32::from)
}

/// A store expects at most one record for this many bytes of its cap. An index for these takes less
/// than a tenth of the cap.
const CAP_BYTES_PER_EXPECTED: u64 = 128;

/// Memory of a tombstone: its head and its part of the index.
const TOMBSTONE_BYTES: u64 = HEAD_BYTES as u64 + 16;

/// Tombstones dropped at a time to make room for a value: more than a page of them, so that their
/// page is freed.
const TOMBSTONES_PER_ATTEMPT: usize = 1024;

/// Bounds the time that one write spends on dropping tombstones.
const ROOM_ATTEMPTS: usize = 16;

/// The tombstones may take one part in this many of the memory cap.
const TOMBSTONES_PART: u64 = 4;
const CACHE_TOMBSTONES_PART: u64 = 20;
