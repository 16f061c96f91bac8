//! A program's view of one slot: the newest records, and its own writes on top of them.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::key::Key;
use proto::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX, program_bytes_max};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;
use smallvec::SmallVec;
use storage::recent::Recent;
use storage::shard::Shard;
use storage::store::{Probe, Store};

use super::abort::Abort;
use super::budget::{BYTES_PER_STEP, Budget};
use super::collection::{Collection, Index};
use super::item::Write;
pub(super) use super::item::{Data, Item};
use super::packed::Type;

pub struct View<'s> {
    shard: &'s Shard,
    indexes: &'s mut Indexes,
    slot: Slot,
    pub(super) now: Now,
    pub(super) value_max: usize,
    /// Whether the ring takes deltas and the types of format 5.
    pub has_format_5: bool,
    pub budget: Budget,
    /// In the order of their first use.
    items: Vec<Item<'s>>,
    /// The places of the items after the first [`UNINDEXED_ITEMS`].
    places: BTreeMap<Key, usize>,
    /// The places of the items of the present command.
    touched: SmallVec<[usize; 4]>,
    written_bytes: usize,
    /// Reads of absent and of present keys.
    #[doc(hidden)]
    pub reads: [u64; 2],
    /// Whether the program has listed keys, and so depends on all writes of the slot.
    pub has_listed: bool,
}

/// The state that the views of a core share.
#[derive(Debug, Default)]
pub struct Indexes {
    pub recent: Recent<Index>,
    /// The number of random choices so far.
    draws: u64,
}

/// A key that a program has used.
pub struct Used {
    pub key: Key,
    #[doc(hidden)]
    pub probe: Probe,
    #[doc(hidden)]
    pub write: Option<Write>,
}

/// The most bytes of all replies of a program.
#[derive(Clone, Copy)]
pub(super) struct ReplyLimit(usize);

impl<'s> View<'s> {
    #[doc(hidden)]
    pub fn new(
        (shard, indexes): (&'s Shard, &'s mut Indexes),
        slot: Slot,
        value_max: usize,
        budget: Budget,
        now: Now,
    ) -> Self {
        Self {
            shard,
            indexes,
            slot,
            now,
            value_max,
            has_format_5: false,
            budget,
            items: Vec::new(),
            places: BTreeMap::new(),
            touched: SmallVec::new(),
            written_bytes: 0,
            reads: [0; 2],
            has_listed: false,
        }
    }

    pub(super) const fn slot(&self) -> Slot {
        self.slot
    }

    pub(super) const fn reply_limit(&self) -> ReplyLimit {
        ReplyLimit(program_bytes_max(self.value_max) - 1024)
    }

    pub(super) fn version(&mut self, key: Key) -> Result<Option<Version>, Abort> {
        let place = self.place(key)?;
        Ok(self.items[place].base.map(|it| it.version))
    }

    pub(super) fn item(&mut self, database: u8, name: &[u8]) -> Result<&mut Item<'s>, Abort> {
        let place = self.touch(database, name)?;
        Ok(&mut self.items[place])
    }

    /// The collection of a key, or an empty one; `None` if the key has another type.
    pub(super) fn collection(
        &mut self,
        database: u8,
        name: &[u8],
        of: Type,
    ) -> Result<Option<&mut Collection<'s>>, Abort> {
        let place = self.touch(database, name)?;
        let item = &mut self.items[place];
        let version = match &item.data {
            Some(Data::Collection(it)) => item.version_of(it.base()),
            _ => None,
        };
        let empty = || Data::Collection(Collection::new(of, &[]));
        let collection = match item.data.get_or_insert_with(empty) {
            Data::Collection(it) if it.of() == of => it,
            _ => return Ok(None),
        };
        if !collection.is_open() {
            let seed = self.shard.store().seed();
            match version.map(|it| self.indexes.recent.take(&item.key, it)) {
                Some(None) => self.budget.excuse(|| collection.open(None, seed)),
                kept => collection.open(kept.flatten(), seed),
            }
        }
        Ok(Some(collection))
    }

    /// Ends a command: removes empty collections, and checks the limits.
    pub(super) fn settle(&mut self, is_read: bool) -> Result<(), Abort> {
        let written_max = self.written_max();
        for &place in &self.touched {
            let item = &mut self.items[place];
            if let Some(Data::Collection(it)) = &item.data {
                item.is_written |= it.is_changed();
                if it.is_empty() {
                    (item.data, item.expiry_ms) = (None, 0);
                }
            }
            self.reads[usize::from(item.data.is_some())] += u64::from(is_read);
            let whole = item.whole_bytes();
            let delta = item
                .delta_bytes(self.value_max)
                .filter(|_| self.has_format_5);
            let is_string = matches!(item.data, Some(Data::String(_)));
            self.budget
                .spend(delta.filter(|_| !is_string).unwrap_or(whole) / BYTES_PER_STEP)?;
            if !item.is_written {
                continue;
            }
            if whole > self.value_max {
                return Err(Abort::limit(format_args!(
                    "a value has at most {} bytes (value_max), this one would have {whole}",
                    self.value_max
                )));
            }
            let bytes = delta.map_or(whole, |it| it + DELTA_BYTES)
                + item.name.as_ref().map_or(0, Vec::len)
                + RECORD_BYTES;
            self.written_bytes =
                self.written_bytes + bytes - std::mem::replace(&mut item.counted_bytes, bytes);
            if self.written_bytes > written_max.max(bytes) {
                return Err(Abort::limit(format_args!(
                    "one step writes at most {written_max} bytes into a slot, with {RECORD_BYTES} for each key: split it"
                )));
            }
        }
        self.touched.clear();
        Ok(())
    }

    /// Keeps the indexes of the collections that the program has not changed. Call this at its end.
    pub fn keep_indexes(&mut self) {
        for item in &mut self.items {
            if let Some((version, index)) = item.take_unchanged_index() {
                self.indexes
                    .keep(item.key, version, index, self.shard.store());
            }
        }
    }

    /// All keys that the program has used, with its writes. A value is written whole if half of it is
    /// dead, unless the program then writes too much.
    pub fn finish(self) -> Vec<Used> {
        let mut spare_bytes = self.written_max().saturating_sub(self.written_bytes);
        let used = self.items.into_iter().map(|item| {
            let (key, probe) = (item.key, item.probe);
            let may_differ = item.is_written && self.has_format_5;
            let mut delta = may_differ.then(|| item.delta(self.value_max)).flatten();
            if delta.is_some() && item.is_half_dead() {
                let more = item
                    .delta_bytes(self.value_max)
                    .map_or(0, |it| item.whole_bytes() - it);
                if let Some(left) = spare_bytes.checked_sub(more) {
                    (spare_bytes, delta) = (left, None);
                }
            }
            let write = item.is_written.then(|| item.into_write(delta));
            Used { key, probe, write }
        });
        used.collect()
    }

    /// A number that differs from one call to the next.
    pub(super) const fn seed(&mut self) -> u64 {
        self.indexes.draws += 1;
        self.now.mono.as_nanos() as u64 ^ self.indexes.draws << 32
    }

    /// Visits the next keys that may have a value, like [`Store::walk_from`].
    pub(super) fn list_keys(
        &mut self,
        after: Option<Key>,
        mut visit: impl FnMut(Key),
    ) -> Result<Option<Key>, Abort> {
        self.has_listed = true;
        let last = self.shard.store().walk_from(self.slot, after, |it| {
            it.value.inspect(|_| visit(it.key));
        });
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            last.map_or(Bound::Unbounded, Bound::Included),
        );
        let first = self.items.iter().take(UNINDEXED_ITEMS).map(|it| it.key);
        let others = first.chain(self.shard.pending().written_keys());
        let others = others.filter(|it| std::ops::RangeBounds::contains(&range, it));
        others
            .chain(self.places.range(range).map(|(key, _)| *key))
            .for_each(visit);
        self.budget.spend(LISTING_STEPS)?;
        Ok(last)
    }

    /// The name of a key in a database of one slot, if it has a value.
    pub(super) fn name_of(&self, key: &Key) -> Option<&[u8]> {
        match self
            .find(key)
            .map(|it| &self.items[it])
            .filter(|it| it.is_written)
        {
            Some(item) => item
                .data
                .as_ref()
                .map(|_| item.name.as_deref().unwrap_or_default()),
            None => self.shard.pending().newest_name(key, self.now),
        }
    }

    /// The writes have to fit into one entry of the log, and into one frame of a stream.
    fn written_max(&self) -> usize {
        self.value_max.max(VALUE_BYTES_MAX) + NAME_BYTES_MAX
    }

    fn touch(&mut self, database: u8, name: &[u8]) -> Result<usize, Abort> {
        // Comparing a long name costs less than hashing it again.
        let is_named =
            |it: &Item<'_>| it.name.as_deref() == Some(name) && it.key.database() == database;
        let place = match self.items.iter().take(UNINDEXED_ITEMS).position(is_named) {
            Some(place) => place,
            None => self.place(Key::in_database(database, name))?,
        };
        if self.touched.last() != Some(&place) {
            self.touched.push(place);
        }
        let item = &mut self.items[place];
        if item.key.is_hashed() && (1..=NAME_BYTES_MAX).contains(&name.len()) {
            item.name.get_or_insert_with(|| name.to_vec());
        }
        Ok(place)
    }

    fn find(&self, key: &Key) -> Option<usize> {
        let mut first = self.items.iter().take(UNINDEXED_ITEMS);
        first
            .position(|it| it.key == *key)
            .or_else(|| self.places.get(key).copied())
    }

    fn place(&mut self, key: Key) -> Result<usize, Abort> {
        self.find(&key).map_or_else(|| self.load(key), Ok)
    }

    fn load(&mut self, key: Key) -> Result<usize, Abort> {
        if key.slot() != self.slot {
            return Err(Abort::Elsewhere(key));
        }
        if key.database() >= proto::key::DATABASES && !self.has_format_5 {
            return Err(Abort::limit(super::table::NEEDS_FORMAT_5));
        }
        let (probe, place) = (self.shard.prepare(&key), self.items.len());
        let found = self.shard.pending().read_newest(probe, &key, self.now);
        let found = found.ok_or(Abort::Pending)?;
        if place >= UNINDEXED_ITEMS {
            self.places.insert(key, place);
        }
        self.items.push(Item::new(key, probe, found));
        Ok(place)
    }
}

impl Indexes {
    /// They take up to a sixteenth of the memory cap, and do not count towards it.
    pub fn keep(&mut self, key: Key, version: Version, index: Index, store: &Store) {
        let bytes = index.heap_bytes() + size_of::<(Key, Version, Index)>();
        self.recent.insert(
            key,
            version,
            (index, bytes),
            (store.memory_max() / 16) as usize,
        );
    }
}

impl ReplyLimit {
    pub(super) fn check(self, bytes: usize) -> Result<(), Abort> {
        if bytes <= self.0 {
            return Ok(());
        }
        Err(Abort::limit(format_args!(
            "the replies of one step have at most {} bytes: ask for less",
            self.0
        )))
    }
}

/// The error for keys of several slots.
pub const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot: use one of the databases 16 to 31, which lie in one slot each, or give the keys the same {tag} and pass those of a script in KEYS; nothing was changed";
/// More than a record takes in the log or in a stream, besides its name and value.
const RECORD_BYTES: usize = 128;
/// More than the head of a delta.
const DELTA_BYTES: usize = 32;
/// Most programs have a few keys, for which a linear search is fastest.
const UNINDEXED_ITEMS: usize = 8;
/// The work for one step of a walk.
const LISTING_STEPS: usize = 16 << 10;
