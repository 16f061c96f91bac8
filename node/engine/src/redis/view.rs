//! A program's view of one slot: the newest records, and its own writes on top of them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use proto::key::Key;
use proto::label::Kind;
use proto::limits::{NAME_BYTES_MAX, VALUE_BYTES_MAX};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;

use super::fields::Fields;
use crate::shard::Shard;

pub(crate) struct View<'s> {
    shard: &'s Shard,
    slot: Slot,
    pub(super) now: Now,
    pub(super) value_max: usize,
    items: BTreeMap<Key, Item<'s>>,
    /// The keys of the present command.
    touched: Vec<Key>,
    written_bytes: usize,
    /// Reads of absent and of present keys.
    pub(crate) reads: [u64; 2],
}

#[derive(Default)]
pub(super) struct Item<'s> {
    pub(super) data: Option<Data<'s>>,
    pub(super) expiry_ms: u64,
    pub(super) is_written: bool,
    /// That of the value before the program.
    version: Option<Version>,
    name: Option<Vec<u8>>,
    counted_bytes: usize,
}

#[derive(Clone)]
pub(super) enum Data<'s> {
    String(Cow<'s, [u8]>),
    Hash(Fields<'s>),
}

/// A write of a program; a delete if it has no value.
pub(crate) struct Write {
    pub(crate) key: Key,
    pub(crate) name: Option<Vec<u8>>,
    pub(crate) value: Option<(Kind, Vec<u8>)>,
    pub(crate) expiry_ms: u64,
}

/// The end of a program without any effect.
#[derive(Clone, Debug)]
pub(crate) enum Abort {
    /// The client gets this error.
    Refused(String),
    /// This key has another slot.
    Elsewhere(Key),
    /// Only the disk has the newest value of a key now.
    Pending,
}

impl Abort {
    pub(super) fn limit(what: impl std::fmt::Display) -> Self {
        Self::Refused(format!("ERR {what}; nothing was changed"))
    }
}

impl<'s> View<'s> {
    pub(crate) const fn new(shard: &'s Shard, slot: Slot, value_max: usize, now: Now) -> Self {
        Self {
            shard,
            slot,
            now,
            value_max,
            items: BTreeMap::new(),
            touched: Vec::new(),
            written_bytes: 0,
            reads: [0; 2],
        }
    }

    pub(crate) fn version(&mut self, key: Key) -> Result<Option<Version>, Abort> {
        Ok(self.load(key)?.version)
    }

    pub(super) fn item(&mut self, database: u8, name: &[u8]) -> Result<&mut Item<'s>, Abort> {
        let key = Key::in_database(database, name);
        self.load(key)?;
        self.touched.push(key);
        let item = self.load(key)?;
        if key.is_hashed() && (1..=NAME_BYTES_MAX).contains(&name.len()) {
            item.name.get_or_insert_with(|| name.to_vec());
        }
        Ok(item)
    }

    /// Ends a command: removes empty hashes, and checks the limits.
    pub(super) fn settle(&mut self, is_read: bool) -> Result<(), Abort> {
        for key in self.touched.drain(..) {
            let item = self.items.entry(key).or_default();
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
            let bytes = match &item.data {
                None => 0,
                Some(Data::String(value)) => value.len(),
                Some(Data::Hash(fields)) => fields.packed_bytes(),
            };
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
        Ok(())
    }

    /// All keys that the program has used, and its writes.
    pub(crate) fn finish(self) -> (Vec<Key>, Vec<Write>) {
        let keys = self.items.keys().copied().collect();
        let writes = self
            .items
            .into_iter()
            .filter(|(_, item)| item.is_written)
            .map(|(key, item)| Write {
                key,
                name: item.name,
                expiry_ms: item.expiry_ms,
                value: item.data.map(|data| match data {
                    Data::String(value) => (Kind::String, value.into_owned()),
                    Data::Hash(fields) => (Kind::Hash, fields.pack()),
                }),
            });
        (keys, writes.collect())
    }

    /// A number that differs from one read to the next.
    pub(super) const fn seed(&self) -> u64 {
        self.now.mono.as_nanos() as u64 ^ self.reads[1] << 40
    }

    fn load(&mut self, key: Key) -> Result<&mut Item<'s>, Abort> {
        let place = match self.items.entry(key) {
            Entry::Occupied(item) => return Ok(item.into_mut()),
            Entry::Vacant(place) => place,
        };
        if key.slot() != self.slot {
            return Err(Abort::Elsewhere(key));
        }
        let found = self
            .shard
            .read_newest(self.shard.prepare(&key), &key, self.now)
            .ok_or(Abort::Pending)?;
        Ok(place.insert(found.map_or_else(Item::default, |found| Item {
            data: Some(match found.kind {
                Kind::String => Data::String(found.value.into()),
                Kind::Hash => Data::Hash(Fields::new(found.value)),
            }),
            expiry_ms: found.expiry_ms,
            version: Some(found.version),
            ..Item::default()
        })))
    }
}

impl<'s> Item<'s> {
    pub(super) fn set(&mut self, data: Data<'s>, expiry_ms: u64) {
        (self.data, self.expiry_ms, self.is_written) = (Some(data), expiry_ms, true);
    }

    /// Returns whether there was a value.
    pub(super) fn delete(&mut self) -> bool {
        let was_there = self.data.take().is_some();
        self.expiry_ms = 0;
        self.is_written |= was_there;
        was_there
    }
}

/// The error for keys of several slots.
pub const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot: give them the same {tag}, and pass those of a script in KEYS; nothing was changed";
/// The writes have to fit into one entry of the log, and into one frame of a stream.
const WRITTEN_BYTES_MAX: usize = VALUE_BYTES_MAX + NAME_BYTES_MAX;
/// More than a record takes in either, besides its name and value.
const RECORD_BYTES: usize = 128;
