//! A program's view of one slot: the newest records, and its own writes on top of them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use proto::key::Key;
use proto::label::Kind;
use proto::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX};
use proto::message::Failed;
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;
use smallvec::SmallVec;

use super::abort::Abort;
use super::budget::{BYTES_PER_STEP, Budget};
use super::change::Target;
use super::fields::Fields;
use crate::shard::Shard;
use crate::store::Probe;
use crate::store::record::RecordRef;

pub(crate) struct View<'s> {
    shard: &'s Shard,
    slot: Slot,
    pub(super) now: Now,
    pub(super) value_max: usize,
    pub(crate) budget: Budget,
    /// In the order of their first use.
    items: Vec<Item<'s>>,
    /// The places of the items after the first [`UNINDEXED_ITEMS`].
    index: BTreeMap<Key, usize>,
    /// The places of the items of the present command.
    touched: SmallVec<[usize; 4]>,
    written_bytes: usize,
    /// Reads of absent and of present keys.
    pub(crate) reads: [u64; 2],
}

pub(super) struct Item<'s> {
    key: Key,
    probe: Probe,
    pub(super) data: Option<Data<'s>>,
    pub(super) expiry_ms: u64,
    pub(super) is_written: bool,
    /// That of the value before the program.
    version: Option<Version>,
    /// The name, if the key is its hash.
    name: Option<Vec<u8>>,
    counted_bytes: usize,
}

#[derive(Clone)]
pub(super) enum Data<'s> {
    String(Cow<'s, [u8]>),
    Hash(Fields<'s>),
}

/// A key that a program has used.
pub(crate) struct Used {
    pub(crate) key: Key,
    pub(crate) probe: Probe,
    pub(crate) write: Option<Write>,
}

/// A write of a program; a delete if it has no value.
pub(crate) struct Write {
    pub(crate) name: Option<Vec<u8>>,
    pub(crate) value: Option<(Kind, Vec<u8>)>,
    pub(crate) expiry_ms: u64,
}

impl<'s> View<'s> {
    pub(crate) fn new(
        shard: &'s Shard,
        slot: Slot,
        value_max: usize,
        budget: Budget,
        now: Now,
    ) -> Self {
        Self {
            shard,
            slot,
            now,
            value_max,
            budget,
            items: Vec::new(),
            index: BTreeMap::new(),
            touched: SmallVec::new(),
            written_bytes: 0,
            reads: [0; 2],
        }
    }

    pub(super) fn version(&mut self, key: Key) -> Result<Option<Version>, Abort> {
        let place = self.place(key)?;
        Ok(self.items[place].version)
    }

    pub(super) fn item(&mut self, database: u8, name: &[u8]) -> Result<&mut Item<'s>, Abort> {
        // Comparing a long name costs less than hashing it again.
        let is_named =
            |it: &Item<'_>| it.name.as_deref() == Some(name) && it.key.database() == database;
        let place = match self.items.iter().take(UNINDEXED_ITEMS).position(is_named) {
            Some(place) => place,
            None => self.place(Key::in_database(database, name))?,
        };
        self.touched.push(place);
        let item = &mut self.items[place];
        if item.key.is_hashed() && (1..=NAME_BYTES_MAX).contains(&name.len()) {
            item.name.get_or_insert_with(|| name.to_vec());
        }
        Ok(item)
    }

    /// Ends a command: removes empty hashes, and checks the limits.
    pub(super) fn settle(&mut self, is_read: bool) -> Result<(), Abort> {
        for &place in &self.touched {
            let item = &mut self.items[place];
            let (bytes, held_bytes) = match &item.data {
                None => (0, 0),
                Some(Data::String(value)) => (value.len(), value.len()),
                Some(Data::Hash(fields)) => (fields.packed_bytes(), fields.held_bytes()),
            };
            self.budget.spend(held_bytes / BYTES_PER_STEP)?;
            if item
                .data
                .take_if(|it| matches!(it, Data::Hash(fields) if fields.packed_bytes() == 0))
                .is_some()
            {
                item.expiry_ms = 0;
            }
            self.reads[usize::from(item.data.is_some())] += u64::from(is_read);
            if !item.is_written {
                continue;
            }
            if bytes > self.value_max {
                return Err(Abort::limit(format_args!(
                    "a value has at most {} bytes (value_max), this one would have {bytes}",
                    self.value_max
                )));
            }
            let bytes = bytes + item.name.as_ref().map_or(0, Vec::len) + RECORD_BYTES;
            self.written_bytes =
                self.written_bytes + bytes - std::mem::replace(&mut item.counted_bytes, bytes);
            if self.written_bytes > WRITTEN_BYTES_MAX.max(bytes) {
                return Err(Abort::limit(format_args!(
                    "one step writes at most {WRITTEN_BYTES_MAX} bytes into a slot, with {RECORD_BYTES} for each key: split it"
                )));
            }
        }
        self.touched.clear();
        Ok(())
    }

    /// All keys that the program has used, with its writes.
    pub(crate) fn finish(self) -> Vec<Used> {
        let used = self.items.into_iter().map(|item| Used {
            key: item.key,
            probe: item.probe,
            write: item.is_written.then(|| Write {
                name: item.name,
                expiry_ms: item.expiry_ms,
                value: item.data.map(|data| match data {
                    Data::String(value) => (Kind::String, value.into_owned()),
                    Data::Hash(fields) => (Kind::Hash, fields.pack()),
                }),
            }),
        });
        used.collect()
    }

    /// A number that differs from one read to the next.
    pub(super) const fn seed(&self) -> u64 {
        self.now.mono.as_nanos() as u64 ^ self.reads[1] << 40
    }

    fn place(&mut self, key: Key) -> Result<usize, Abort> {
        let mut first = self.items.iter().take(UNINDEXED_ITEMS);
        let known = first.position(|it| it.key == key);
        known
            .or_else(|| self.index.get(&key).copied())
            .map_or_else(|| self.load(key), Ok)
    }

    fn load(&mut self, key: Key) -> Result<usize, Abort> {
        if key.slot() != self.slot {
            return Err(Abort::Elsewhere(key));
        }
        let (probe, place) = (self.shard.prepare(&key), self.items.len());
        let found = self.shard.read_newest(probe, &key, self.now);
        let found = found.ok_or(Abort::Pending)?;
        if place >= UNINDEXED_ITEMS {
            self.index.insert(key, place);
        }
        self.items.push(Item {
            key,
            probe,
            data: found.map(|found| match found.kind {
                Kind::String => Data::String(found.value.into()),
                Kind::Hash => Data::Hash(Fields::new(found.value)),
            }),
            expiry_ms: found.map_or(0, |it| it.expiry_ms),
            is_written: false,
            version: found.map(|it| it.version),
            name: None,
            counted_bytes: 0,
        });
        Ok(place)
    }
}

impl<'s> Item<'s> {
    pub(super) fn set(&mut self, data: Data<'s>, expiry_ms: u64) {
        (self.data, self.expiry_ms, self.is_written) = (Some(data), expiry_ms, true);
    }

    /// Returns whether there was a value.
    pub(super) fn remove(&mut self) -> bool {
        let was_there = self.data.take().is_some();
        self.expiry_ms = 0;
        self.is_written |= was_there;
        was_there
    }
}

/// A write gets its version only when the program has ended, and no command of Redis shows one.
impl Target for Item<'_> {
    /// A change does not read the fields of a hash.
    fn get(&self) -> Result<Option<RecordRef<'_>>, Failed> {
        Ok(self.data.as_ref().map(|data| {
            let (kind, value) = match data {
                Data::String(value) => (Kind::String, &value[..]),
                Data::Hash(_) => (Kind::Hash, &[][..]),
            };
            RecordRef {
                value,
                version: Version::default(),
                expiry_ms: self.expiry_ms,
                kind,
            }
        }))
    }

    fn put(&mut self, kind: Kind, value: &[u8], expiry_ms: u64) -> Result<Version, Failed> {
        assert_eq!(kind, Kind::String, "no command puts a packed hash");
        self.set(Data::String(value.to_vec().into()), expiry_ms);
        Ok(Version::default())
    }

    fn expire(&mut self, expiry_ms: u64) -> Result<Version, Failed> {
        (self.expiry_ms, self.is_written) = (expiry_ms, true);
        Ok(Version::default())
    }

    fn delete(&mut self) -> Result<Version, Failed> {
        self.remove();
        Ok(Version::default())
    }
}

/// The error for keys of several slots.
pub const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot: give them the same {tag}, and pass those of a script in KEYS; nothing was changed";
/// The writes have to fit into one entry of the log, and into one frame of a stream.
const WRITTEN_BYTES_MAX: usize = VALUE_BYTES_MAX + NAME_BYTES_MAX;
/// More than a record takes in either, besides its name and value.
const RECORD_BYTES: usize = 128;
/// Most programs have a few keys, for which a linear search is fastest.
const UNINDEXED_ITEMS: usize = 8;
