//! A key while a program works on it, and the write that is left of that: a whole value, a delta or a
//! delete.

use proto::key::Key;
use proto::label::{self, Kind};
use proto::message::Failed;
use proto::payload::Payload;
use proto::version::Version;
use storage::patched::{Patched, PatchedRecord};
use storage::store::Probe;
use storage::store::delta::BASE_BYTES_MIN;
use storage::store::record::HEAD_BYTES;

use super::change::Target;
use super::collection::Collection;
use super::edited::Edited;
use super::index::Index;
use super::index_cache::IndexCache;
use super::packed::Type;

pub(super) struct Item<'s> {
    pub(super) key: Key,
    pub(super) probe: Probe,
    pub(super) data: Option<Data<'s>>,
    pub(super) expiry_ms: u64,
    pub(super) is_written: bool,
    /// That of the value before the program.
    pub(super) version: Option<Version>,
    /// The index of that value after its replacement, because the program may still fail.
    retired: Option<Box<Index>>,
    /// The name, if the key is its hash.
    pub(super) name: Option<Vec<u8>>,
    /// Its part of the bytes that the program writes.
    pub(super) counted_bytes: usize,
}

pub(super) enum Data<'s> {
    String(Edited<'s>),
    Collection(Collection<'s>),
}

/// A value that a command only reads.
#[derive(Clone, Copy)]
pub(super) struct Seen<'a> {
    pub(super) of: Type,
    pub(super) value: Patched<'a>,
    pub(super) expiry_ms: u64,
}

impl<'a> Seen<'a> {
    #[inline(always)]
    pub(super) fn of(record: PatchedRecord<'a>) -> Self {
        Self {
            of: Type::of(record.kind, record.value.entry_at(0)),
            value: record.value,
            expiry_ms: record.expiry_ms,
        }
    }
}

/// A write of a program; a delete if it has no value.
pub struct Write {
    pub name: Option<Vec<u8>>,
    pub value: Option<(Kind, Vec<u8>)>,
    pub expiry_ms: u64,
    /// That of a collection after this write: see [`IndexCache::settle`].
    pub index: Option<Box<Index>>,
}

impl<'s> Item<'s> {
    pub(super) fn new(key: Key, probe: Probe, base: Option<PatchedRecord<'s>>) -> Self {
        Self {
            key,
            probe,
            data: base.map(|it| {
                let bytes = Edited::stored(it.value, it.version);
                match Type::of(it.kind, it.value.entry_at(0)) {
                    Type::String => Data::String(bytes),
                    of => Data::Collection(Collection::new(of, bytes)),
                }
            }),
            expiry_ms: base.map_or(0, |it| it.expiry_ms),
            is_written: false,
            version: base.map(|it| it.version),
            retired: None,
            name: None,
            counted_bytes: 0,
        }
    }

    pub(super) fn see(&self) -> Option<Seen<'_>> {
        self.data.as_ref().map(|data| Seen {
            of: data.of(),
            value: data.bytes().get(),
            expiry_ms: self.expiry_ms,
        })
    }

    /// The length of its value when that is written whole.
    pub(super) fn whole_bytes(&self) -> usize {
        match &self.data {
            None => 0,
            Some(Data::String(value)) => value.len(),
            Some(Data::Collection(it)) => it.packed_bytes(),
        }
    }

    /// The most bytes of its patches, if a delta is sure to be shorter than the value.
    pub(super) fn delta_bytes(&self, value_max: usize) -> Option<usize> {
        let bytes = Some(self.data.as_ref()?.bytes()).filter(|it| it.len() <= value_max)?;
        bytes.delta_bytes().filter(|it| *it < self.whole_bytes())
    }

    pub(super) fn is_half_dead(&self) -> bool {
        self.data
            .as_ref()
            .is_some_and(|it| it.bytes().len() > 2 * self.whole_bytes())
    }

    /// Ends its use without a write.
    pub(super) fn abandon(&mut self, cache: &mut IndexCache) {
        if let Some(Data::Collection(it)) = &mut self.data
            && !it.bytes.is_changed()
            && let Some(index) = it.index.take()
        {
            cache.keep(self.key, index);
        }
        self.clear();
        if let Some(index) = self.retired.take() {
            cache.settle(self.key, index, None);
        }
    }

    pub(super) fn into_write(mut self, is_delta: bool, cache: &mut IndexCache) -> Write {
        let (expiry_ms, mut index) = (self.expiry_ms, None);
        let value = self.data.as_mut().map(|data| {
            let kind = data.of().kind();
            let bytes = match data {
                Data::String(bytes) => bytes,
                Data::Collection(it) if !is_delta && it.packed_bytes() < it.bytes.len() => {
                    return (kind, it.pack());
                }
                Data::Collection(it) => {
                    index = it.index.take_if(|_| it.bytes.len() >= BASE_BYTES_MIN);
                    &mut it.bytes
                }
            };
            match is_delta.then(|| bytes.delta(kind)).flatten() {
                Some(delta) => (Payload::Delta.kind(), delta),
                None => (kind, bytes.take()),
            }
        });
        self.abandon(cache);
        Write {
            name: self.name,
            value,
            expiry_ms,
            index,
        }
    }

    /// The bytes of its record in a store.
    pub(super) fn memory_bytes(&self) -> Option<usize> {
        let has_label = label::is_needed(self.data.as_ref()?.of().kind(), self.name.is_some());
        let label_bytes =
            usize::from(has_label) * label::HEAD_BYTES + self.name.as_ref().map_or(0, Vec::len);
        let value_bytes = match self.is_written {
            true => self.whole_bytes(),
            false => self.data.as_ref()?.bytes().len(),
        };
        Some(HEAD_BYTES + label_bytes + value_bytes)
    }

    pub(super) fn set(&mut self, data: Data<'s>, expiry_ms: u64) {
        self.clear();
        (self.data, self.expiry_ms, self.is_written) = (Some(data), expiry_ms, true);
    }

    /// Deletes the key, and returns its value for another one, and the bytes that this has copied.
    pub(super) fn take(&mut self) -> Option<(Data<'s>, usize)> {
        let (mut data, mut copied_bytes) = (self.data.take()?, 0);
        (self.expiry_ms, self.is_written) = (0, true);
        match &mut data {
            Data::String(bytes) => bytes.detach(),
            Data::Collection(it) => {
                it.bytes.detach();
                if let Some(index) = it.index.take_if(|it| it.version().is_some()) {
                    copied_bytes = index.heap_bytes();
                    (it.index, self.retired) = (Some(Box::new(index.copy())), Some(index));
                }
            }
        }
        Some((data, copied_bytes))
    }

    /// Drops the value, without noting a write.
    pub(super) fn clear(&mut self) {
        if let Some(Data::Collection(it)) = &mut self.data
            && let Some(index) = it.index.take_if(|it| it.version().is_some())
        {
            self.retired = Some(index);
        }
        (self.data, self.expiry_ms) = (None, 0);
    }

    /// Returns whether there was a value.
    pub(super) fn remove(&mut self) -> bool {
        // An absent key has an empty collection until the command ends.
        let is_empty = |it: &Data<'_>| matches!(it, Data::Collection(it) if it.is_empty());
        let was_there = self.data.as_ref().is_some_and(|it| !is_empty(it));
        self.clear();
        self.is_written |= was_there;
        was_there
    }
}

/// A write gets its version only when the program has ended, and no command of Redis shows one.
impl Target for Item<'_> {
    /// A change does not read the fields of a hash.
    fn get(&self) -> Result<Option<PatchedRecord<'_>>, Failed> {
        Ok(self.data.as_ref().map(|data| {
            let (kind, value) = match data {
                Data::String(value) => (Kind::String, value.get()),
                Data::Collection(it) => (it.of().kind(), Default::default()),
            };
            PatchedRecord {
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

    fn append(&mut self, bytes: &[u8], expiry_ms: u64) -> Result<Version, Failed> {
        if let Some(Data::String(value)) = &mut self.data {
            value.write(value.len(), bytes);
        }
        self.expire(expiry_ms)
    }

    fn delete(&mut self) -> Result<Version, Failed> {
        self.remove();
        Ok(Version::default())
    }
}

impl<'s> Data<'s> {
    /// The same value for another key, and the bytes that this has copied.
    pub(super) fn copy(&self) -> (Self, usize) {
        let bytes = self.bytes().own_bytes();
        match self {
            Self::String(it) => (Self::String(it.copy()), bytes),
            Self::Collection(it) => {
                let index_bytes = it.index.as_ref().map_or(0, |it| it.heap_bytes());
                (Self::Collection(it.copy()), bytes + index_bytes)
            }
        }
    }

    const fn bytes(&self) -> &Edited<'s> {
        match self {
            Self::String(it) => it,
            Self::Collection(it) => &it.bytes,
        }
    }

    pub(super) const fn of(&self) -> Type {
        match self {
            Self::String(_) => Type::String,
            Self::Collection(it) => it.of(),
        }
    }
}
