//! A program's view of one slot: the newest records, and its own writes on top of them.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::key::Key;
use proto::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX, program_bytes_max};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;
use smallvec::SmallVec;
use storage::patched::PatchedRecord;
use storage::shard::Shard;
use storage::store::Probe;
use storage::store::delta::BASE_BYTES_MIN;

use super::abort::Abort;
use super::budget::{BYTES_PER_STEP, Budget, MEMBER_STEPS, STEPS_MAX};
use super::collection::Collection;
use super::index_cache::{self, IndexCache};
use super::item::Write;
pub(super) use super::item::{Data, Item, Seen};
use super::lookup::{Lookup, PASSES_MAX};
use super::packed::Type;
use super::query;

pub struct View<'s> {
    shard: &'s Shard,
    indexes: &'s mut Indexes,
    slot: Slot,
    pub(super) now: Now,
    pub(super) value_max: usize,
    /// Whether it is for the fast path, which gives up on long values, and builds no index to keep.
    pub(super) is_query: bool,
    /// A key of the slot that the caller has prepared.
    pub prepared: Option<(Key, Probe)>,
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
    /// The memory of the indexes of its stored values, and the steps for those that it has built.
    index_bytes: usize,
    index_steps: usize,
    /// Reads of absent and of present keys.
    pub reads: [u64; 2],
    /// Whether the program has listed keys, and so depends on all writes of the slot.
    pub has_listed: bool,
    /// Whether it has read a key that has no value.
    pub has_missed: bool,
    /// Whether it has moved a value or a member to another key, which a full store allows.
    pub has_moved: bool,
}

/// The state that the views of a shard share.
#[derive(Debug, Default)]
pub struct Indexes {
    pub recent: IndexCache,
    /// The keys that the last query has read.
    pub queried: Vec<(Key, Probe)>,
    /// The number of random choices so far.
    draws: u64,
}

/// A key that a program has used.
pub struct Used {
    pub key: Key,
    pub probe: Probe,
    pub write: Option<Write>,
}

/// The most bytes of all replies of a program.
#[derive(Clone, Copy)]
pub(super) struct ReplyLimit(usize);

impl<'s> View<'s> {
    #[inline(always)]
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
            is_query: false,
            prepared: None,
            has_format_5: false,
            budget,
            items: Vec::new(),
            places: BTreeMap::new(),
            touched: SmallVec::new(),
            written_bytes: 0,
            index_bytes: 0,
            index_steps: 0,
            reads: [0; 2],
            has_listed: false,
            has_missed: false,
            has_moved: false,
        }
    }

    /// The view for a [`query::Query`].
    #[inline(always)]
    pub fn for_query(
        shard: (&'s Shard, &'s mut Indexes),
        slot: Slot,
        value_max: usize,
        now: Now,
    ) -> Self {
        shard.1.queried.clear();
        let budget = Budget::of_steps(query::STEPS_MAX);
        let mut view = Self::new(shard, slot, value_max, budget, now);
        view.is_query = true;
        view
    }

    pub(super) const fn slot(&self) -> Slot {
        self.slot
    }

    pub(super) const fn reply_limit(&self) -> ReplyLimit {
        ReplyLimit(match self.is_query {
            true => query::REPLY_BYTES_MAX,
            false => program_bytes_max(self.value_max) - 1024,
        })
    }

    pub(super) fn version(&mut self, key: Key) -> Result<Option<Version>, Abort> {
        let place = self.place(key, None)?;
        Ok(self.items[place].version)
    }

    pub(super) fn item(&mut self, database: u8, name: &[u8]) -> Result<&mut Item<'s>, Abort> {
        let place = self.touch(database, name)?;
        Ok(&mut self.items[place])
    }

    pub(super) fn item_at(&mut self, place: usize) -> &mut Item<'s> {
        &mut self.items[place]
    }

    /// The collection of a key, or an empty one; `None` if the key has another type.
    pub(super) fn collection(
        &mut self,
        database: u8,
        name: &[u8],
        of: Type,
    ) -> Result<Option<&mut Collection<'s>>, Abort> {
        let place = self.touch(database, name)?;
        self.open(place, of)
    }

    /// The value of a key that the present command only reads.
    #[inline]
    pub(super) fn see(&mut self, database: u8, name: &[u8]) -> Result<Option<Seen<'_>>, Abort> {
        if self.is_query {
            return self.see_stored(&Key::in_database(database, name), None);
        }
        let place = self.touch(database, name)?;
        Ok(self.items[place].see())
    }

    /// The present command reads the values of several keys at once, so that their cache misses overlap.
    #[inline]
    pub(super) fn see_each(
        &mut self,
        database: u8,
        names: &[&[u8]],
        mut take: impl FnMut(Option<Seen<'_>>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        if let [name] = names {
            return take(self.see(database, name)?);
        }
        let mut keys = SmallVec::<[_; KEYS_AHEAD]>::new();
        for names in names.chunks(KEYS_AHEAD) {
            keys.clear();
            for name in names {
                let key = Key::in_database(database, name);
                keys.push((key, self.shard.prepare(&key)));
            }
            keys.iter_mut().for_each(|it| self.shard.warm(&mut it.1));
            for (key, probe) in &keys {
                if self.is_query {
                    take(self.see_stored(key, Some(*probe))?)?;
                } else {
                    let place = self.place(*key, Some(*probe))?;
                    self.touched.push(place);
                    take(self.items[place].see())?;
                }
            }
        }
        Ok(())
    }

    /// A query has no writes of its own to see, so it needs no item for this.
    #[inline(always)]
    fn see_stored(&mut self, key: &Key, probe: Option<Probe>) -> Result<Option<Seen<'s>>, Abort> {
        let (_, found) = self.read(key, probe)?;
        self.reads[usize::from(found.is_some())] += 1;
        Ok(found.map(Seen::of))
    }

    /// The members of a key, for so many passes or lookups; `None` if it has another type.
    #[inline]
    pub(super) fn look_up(
        &mut self,
        (database, name): (u8, &[u8]),
        of: Type,
        passes: usize,
    ) -> Result<Option<Lookup<'_>>, Abort> {
        if self.is_query && passes <= PASSES_MAX {
            let (_, found) = self.read(&Key::in_database(database, name), None)?;
            let found = found.map(Seen::of);
            if found.is_none_or(|it| it.of == of && it.value.len() < BASE_BYTES_MIN) {
                self.reads[usize::from(found.is_some())] += 1;
                let bytes = found.map(|it| it.value.whole());
                return Ok(Some(Lookup::Packed(of, bytes.unwrap_or_default())));
            }
            // The key is read again as an item, and is paid for only once.
            self.budget
                .refund(query::steps_of_key(found.map(|it| it.value)));
        }
        self.look_up_item((database, name), of, passes)
    }

    fn look_up_item(
        &mut self,
        (database, name): (u8, &[u8]),
        of: Type,
        passes: usize,
    ) -> Result<Option<Lookup<'_>>, Abort> {
        let place = self.touch(database, name)?;
        match &mut self.items[place].data {
            None => {}
            Some(Data::Collection(it))
                if it.of() == of
                    && it.index.is_none()
                    && it.bytes.len() < BASE_BYTES_MIN
                    && it.passes + passes <= PASSES_MAX =>
            {
                it.passes += passes;
                self.budget
                    .spend(passes * it.bytes.len() / BYTES_PER_STEP)?;
            }
            Some(_) => return Ok(self.open(place, of)?.map(|it| Lookup::Indexed(it))),
        }
        let bytes = self.items[place].see().map(|it| it.value.whole());
        Ok(Some(Lookup::Packed(of, bytes.unwrap_or_default())))
    }

    /// The collection at a place, or an empty one; `None` if its key has another type.
    pub(super) fn open(
        &mut self,
        place: usize,
        of: Type,
    ) -> Result<Option<&mut Collection<'s>>, Abort> {
        let item = &mut self.items[place];
        let empty = || Data::Collection(Collection::new(of, of.sign().to_vec().into()));
        let collection = match item.data.get_or_insert_with(empty) {
            Data::Collection(it) if it.of() != of => return Ok(None),
            Data::Collection(it) => it,
            Data::String(_) => return Ok(None),
        };
        if collection.index.is_some() {
            return Ok(Some(collection));
        }
        let steps = |it: &Collection<'_>| {
            let orders = if of == Type::SortedSet { 2 } else { 1 };
            it.len() * orders * MEMBER_STEPS / 2 + it.bytes.len() / BYTES_PER_STEP
        };
        match collection
            .bytes
            .base()
            .map(|it| self.indexes.recent.take(&item.key, it))
        {
            Some(Some(kept)) => collection.open(Some(kept), self.value_max),
            Some(None) if self.is_query => return Err(Abort::Indexing),
            // The answer must not depend on which indexes there are, as long as all can be kept.
            Some(None) if self.index_bytes <= index_cache::room(self.shard.store()) / 2 => {
                if self.index_steps as u64 > STEPS_MAX / 8 {
                    return Err(Abort::Indexing);
                }
                self.budget.excuse(|| collection.open(None, self.value_max));
                self.index_steps += steps(collection);
            }
            _ => {
                collection.open(None, self.value_max);
                self.budget.spend(steps(collection))?;
                return Ok(Some(collection));
            }
        }
        self.index_bytes += collection.index.as_ref().map_or(0, |it| it.heap_bytes());
        Ok(Some(collection))
    }

    /// The collections that are open at these places, and the budget for work on them.
    pub(super) fn opened(&mut self, places: &[usize]) -> (Vec<&Collection<'s>>, &mut Budget) {
        let collections = places.iter().map(|place| match &self.items[*place].data {
            Some(Data::Collection(it)) => it,
            _ => unreachable!("it is open"),
        });
        (collections.collect(), &mut self.budget)
    }

    /// The secret seed for hashes of clients' bytes.
    pub(super) const fn hash_seed(&self) -> u64 {
        self.shard.store().seed()
    }

    /// Ends a command: removes empty collections, and checks the limits.
    pub(super) fn settle(&mut self, is_read: bool) -> Result<(), Abort> {
        let written_max = self.written_max();
        for &place in &self.touched {
            let item = &mut self.items[place];
            if let Some(Data::Collection(it)) = &mut item.data {
                self.budget.visit(std::mem::take(&mut it.visits), 0)?;
                item.is_written |= it.bytes.is_changed();
                if it.is_empty() {
                    item.clear();
                }
            }
            self.reads[usize::from(item.data.is_some())] += u64::from(is_read);
            if !item.is_written {
                continue;
            }
            let whole = item.whole_bytes();
            check_length(whole, self.value_max)?;
            let delta = item
                .delta_bytes(self.value_max)
                .filter(|_| self.has_format_5);
            let bytes = delta.map_or(whole, |it| it + DELTA_BYTES)
                + item
                    .data
                    .as_ref()
                    .and(item.name.as_ref())
                    .map_or(0, Vec::len)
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

    /// Ends a program that has failed, or a query.
    pub fn abandon(&mut self) {
        for item in &mut self.items {
            item.abandon(&mut self.indexes.recent);
        }
    }

    /// All keys that the program has used, with its writes. A value is written whole if half of it is
    /// dead, unless the program then writes too much or memory is full.
    pub fn finish(self) -> Vec<Used> {
        let mut spare_bytes = self.written_max().saturating_sub(self.written_bytes);
        let cache = &mut self.indexes.recent;
        let used = self.items.into_iter().map(|mut item| {
            let (key, probe) = (item.key, item.probe);
            if !item.is_written {
                item.abandon(cache);
                return Used {
                    key,
                    probe,
                    write: None,
                };
            }
            let mut delta = item
                .delta_bytes(self.value_max)
                .filter(|_| self.has_format_5);
            let has_room =
                || item.whole_bytes() + ROOM_BYTES < index_cache::free_bytes(self.shard.store());
            if let Some(bytes) = delta
                && item.is_half_dead()
                && has_room()
                && let Some(left) = spare_bytes.checked_sub(item.whole_bytes() - bytes)
            {
                (spare_bytes, delta) = (left, None);
            }
            let write = Some(item.into_write(delta.is_some(), cache));
            Used { key, probe, write }
        });
        used.collect()
    }

    /// A number that differs from one call to the next.
    pub(super) const fn seed(&mut self) -> u64 {
        self.indexes.draws += 1;
        self.now.mono.as_nanos() as u64 ^ self.indexes.draws << 32
    }

    /// Visits the next keys that may have a value, like [`storage::store::Store::walk_from`]. A stored
    /// key comes with its name.
    pub(super) fn list_keys(
        &mut self,
        after: Option<Key>,
        mut visit: impl FnMut(Key, Option<&[u8]>),
    ) -> Result<Option<Key>, Abort> {
        self.has_listed = true;
        let last = self.shard.store().walk_from(self.slot, after, |it| {
            it.value.inspect(|_| visit(it.key, it.name));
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
            .for_each(|key| visit(key, None));
        self.budget.spend(LISTING_STEPS)?;
        Ok(last)
    }

    /// Prefetches the index entry of a key that is looked up soon.
    pub(super) fn prefetch(&self, key: &Key) {
        let _ = self.shard.prepare(key);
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

    /// The place of a key that the present command uses.
    pub(super) fn touch(&mut self, database: u8, name: &[u8]) -> Result<usize, Abort> {
        // Comparing a long name costs less than hashing it again.
        let is_named =
            |it: &Item<'_>| it.name.as_deref() == Some(name) && it.key.database() == database;
        let place = match self.items.iter().take(UNINDEXED_ITEMS).position(is_named) {
            Some(place) => place,
            None => self.place(Key::in_database(database, name), None)?,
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

    fn place(&mut self, key: Key, probe: Option<Probe>) -> Result<usize, Abort> {
        self.find(&key).map_or_else(|| self.load(key, probe), Ok)
    }

    fn load(&mut self, key: Key, probe: Option<Probe>) -> Result<usize, Abort> {
        let ((probe, found), place) = (self.read(&key, probe)?, self.items.len());
        if place >= UNINDEXED_ITEMS {
            self.places.insert(key, place);
        }
        self.items.push(Item::new(key, probe, found));
        Ok(place)
    }

    /// The newest record of a key, without the writes of this program.
    #[inline(always)]
    fn read(
        &mut self,
        key: &Key,
        probe: Option<Probe>,
    ) -> Result<(Probe, Option<PatchedRecord<'s>>), Abort> {
        let prepared = self
            .prepared
            .as_ref()
            .filter(|it| it.0 == *key)
            .map(|it| it.1);
        if prepared.is_none() && key.slot() != self.slot {
            return Err(Abort::Elsewhere(*key));
        }
        if key.database() >= proto::key::DATABASES && !self.has_format_5 {
            return Err(Abort::limit(super::table::NEEDS_FORMAT_5));
        }
        let probe = probe.or(prepared);
        let probe = probe.unwrap_or_else(|| self.shard.prepare(key));
        let found = self.shard.pending().read_newest(probe, key, self.now);
        let found = found.ok_or(Abort::Pending)?;
        self.has_missed |= found.is_none();
        if self.is_query {
            self.indexes.queried.push((*key, probe));
            self.budget
                .spend(query::steps_of_key(found.map(|it| it.value)))?;
        } else {
            self.budget.spend(KEY_STEPS)?;
        }
        Ok((probe, found))
    }
}

pub(super) fn check_length(bytes: usize, value_max: usize) -> Result<(), Abort> {
    if bytes <= value_max {
        return Ok(());
    }
    Err(Abort::limit(format_args!(
        "a value has at most {value_max} bytes (value_max), this one would have {bytes}"
    )))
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
/// The keys of a command that are prefetched together.
const KEYS_AHEAD: usize = 16;
/// The work for one step of a walk.
const LISTING_STEPS: usize = 16 << 10;
/// The work to find a key, and to end its use.
const KEY_STEPS: usize = 750;
/// More than the memory that a store needs for a record, besides its value.
const ROOM_BYTES: usize = 64 << 10;
