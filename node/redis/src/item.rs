//! A key while a program works on it, and the write that is left of that: a whole value, a delta or a
//! delete.

use std::borrow::Cow;
use std::ptr;

use proto::key::Key;
use proto::label::{self, Kind};
use proto::message::Failed;
use proto::payload::Payload;
use proto::version::Version;
use storage::store::Probe;
use storage::store::delta::{BASE_BYTES_MIN, Delta};
use storage::store::record::{HEAD_BYTES, RecordRef};

use super::change::Target;
use super::collection::{Collection, Index};
use super::packed::Type;

pub(super) struct Item<'s> {
    pub(super) key: Key,
    pub(super) probe: Probe,
    pub(super) data: Option<Data<'s>>,
    pub(super) expiry_ms: u64,
    pub(super) is_written: bool,
    /// The value before the program.
    pub(super) base: Option<RecordRef<'s>>,
    /// The name, if the key is its hash.
    pub(super) name: Option<Vec<u8>>,
    /// Its part of the bytes that the program writes.
    pub(super) counted_bytes: usize,
}

#[derive(Clone)]
pub(super) enum Data<'s> {
    String(Cow<'s, [u8]>),
    Collection(Collection<'s>),
}

/// A write of a program; a delete if it has no value.
pub struct Write {
    #[doc(hidden)]
    pub name: Option<Vec<u8>>,
    pub value: Option<(Kind, Vec<u8>)>,
    pub expiry_ms: u64,
    /// That of a collection after a delta.
    pub index: Option<Index>,
}

impl<'s> Item<'s> {
    pub(super) fn new(key: Key, probe: Probe, base: Option<RecordRef<'s>>) -> Self {
        Self {
            key,
            probe,
            data: base.map(|it| match Type::of(it.kind, it.value) {
                Type::String => Data::String(it.value.into()),
                of => Data::Collection(Collection::new(of, it.value)),
            }),
            expiry_ms: base.map_or(0, |it| it.expiry_ms),
            is_written: false,
            base,
            name: None,
            counted_bytes: 0,
        }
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
        let bytes = match self.data.as_ref()? {
            Data::String(value) => self.version_of(value).map(|_| 0),
            Data::Collection(it) => self.version_of(it.base()).and(it.delta_bytes(value_max)),
        };
        bytes.filter(|it| *it < self.whole_bytes())
    }

    /// The version of the key's value before the program, if that is long and lies in `bytes`.
    pub(super) fn version_of(&self, bytes: &[u8]) -> Option<Version> {
        let base = self.base.filter(|it| it.value.len() >= BASE_BYTES_MIN);
        base.filter(|it| ptr::eq(it.value, bytes))
            .map(|it| it.version)
    }

    /// The index of the value before the program with its version, if it is worth keeping.
    pub(super) fn take_unchanged_index(&mut self) -> Option<(Version, Index)> {
        let Some(Data::Collection(it)) = self.data.as_ref().filter(|_| !self.is_written) else {
            return None;
        };
        let version = self.version_of(it.base()).filter(|_| !it.is_changed())?;
        let Some(Data::Collection(it)) = &mut self.data else {
            return None;
        };
        Some((version, it.take_index()?))
    }

    /// Its value as a delta, if that saves anything.
    pub(super) fn delta(&self, value_max: usize) -> Option<Vec<u8>> {
        let base = self.base.filter(|it| it.value.len() >= BASE_BYTES_MIN)?;
        match (self.data.as_ref()?, self.delta_bytes(value_max)) {
            (Data::Collection(it), bytes) => bytes.map(|_| it.delta(base.version)),
            (Data::String(value), Some(_)) => {
                Some(Delta::encode(base.version, (Kind::String, value.len()), []))
            }
            (Data::String(value), None) => Some(Delta::between(base.version, base.value, value))
                .filter(|it| it.len() < value.len() / 2 && value.len() >= BASE_BYTES_MIN),
        }
    }

    pub(super) fn is_half_dead(&self) -> bool {
        matches!(&self.data, Some(Data::Collection(it)) if it.is_half_dead())
    }

    /// `delta` is the result of [`Item::delta`], unless the value is to be written whole.
    pub(super) fn into_write(self, delta: Option<Vec<u8>>) -> Write {
        let delta = delta.map(|it| (Payload::Delta.kind(), it));
        let (value, index) = match (self.data, delta) {
            (Some(Data::Collection(mut it)), Some(delta)) => (Some(delta), it.take_index()),
            (_, Some(delta)) => (Some(delta), None),
            (Some(Data::Collection(it)), None) => (Some((it.of().kind(), it.pack())), None),
            (Some(Data::String(value)), None) => (Some((Kind::String, value.into_owned())), None),
            (None, None) => (None, None),
        };
        Write {
            name: self.name,
            value,
            expiry_ms: self.expiry_ms,
            index,
        }
    }

    /// The bytes of its record in a store.
    pub(super) fn memory_bytes(&self) -> Option<usize> {
        let has_label = label::is_needed(self.data.as_ref()?.of().kind(), self.name.is_some());
        let label_bytes =
            usize::from(has_label) * label::HEAD_BYTES + self.name.as_ref().map_or(0, Vec::len);
        let stored = self
            .base
            .filter(|_| !self.is_written)
            .map(|it| it.value.len());
        Some(HEAD_BYTES + label_bytes + stored.unwrap_or_else(|| self.whole_bytes()))
    }
    pub(super) fn set(&mut self, data: Data<'s>, expiry_ms: u64) {
        (self.data, self.expiry_ms, self.is_written) = (Some(data), expiry_ms, true);
    }

    /// Returns whether there was a value.
    pub(super) fn remove(&mut self) -> bool {
        // An absent key has an empty collection until the command ends.
        let is_empty = |it: &Data<'_>| matches!(it, Data::Collection(it) if it.is_empty());
        let was_there = self.data.take().is_some_and(|it| !is_empty(&it));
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
                Data::Collection(it) => (it.of().kind(), &[][..]),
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

    fn append(&mut self, bytes: &[u8], expiry_ms: u64) -> Result<Version, Failed> {
        if let Some(Data::String(value)) = &mut self.data {
            value.to_mut().extend_from_slice(bytes);
        }
        self.expire(expiry_ms)
    }

    fn delete(&mut self) -> Result<Version, Failed> {
        self.remove();
        Ok(Version::default())
    }
}

impl Data<'_> {
    pub(super) const fn of(&self) -> Type {
        match self {
            Self::String(_) => Type::String,
            Self::Collection(it) => it.of(),
        }
    }
}
