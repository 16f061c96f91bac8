//! A hash while a program works on it. Its fields keep the order in which they were added.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::bulks::{self, Bulks};

#[derive(Clone, Debug, Default)]
pub(crate) struct Fields<'a> {
    /// All of them, until [`Fields::open`].
    packed: &'a [u8],
    pairs: Vec<Option<[Cow<'a, [u8]>; 2]>>,
    /// The place of each field, once there have been so many searches that it pays.
    index: Option<BTreeMap<Cow<'a, [u8]>, usize>>,
    searches: usize,
    len: usize,
    bytes: usize,
    /// Bytes of the removed fields, which still have their places in `pairs` and `index`.
    removed_bytes: usize,
}

impl<'a> Fields<'a> {
    pub(super) fn new(packed: &'a [u8]) -> Self {
        Self {
            packed,
            bytes: packed.len(),
            ..Self::default()
        }
    }

    /// Call this before any use of single fields.
    pub(super) fn open(&mut self) -> &mut Self {
        for pair in Bulks(std::mem::take(&mut self.packed)).groups() {
            self.pairs.push(Some(pair.map(Cow::Borrowed)));
            self.len += 1;
        }
        self
    }

    pub(super) fn is_packed(bytes: &'a [u8]) -> bool {
        let mut fields = Self::new(bytes);
        fields.open().len > 0
            && fields.pack() == bytes
            && BTreeSet::from_iter(fields.iter().map(|it| it[0])).len() == fields.len
    }

    pub(super) fn pack(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.bytes);
        out.extend(self.packed);
        bulks::extend(&mut out, self.iter().flatten());
        out
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn packed_bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes that a command may have to go through.
    pub(super) const fn held_bytes(&self) -> usize {
        self.bytes + self.removed_bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = [&[u8]; 2]> {
        self.pairs
            .iter()
            .flatten()
            .map(|[field, value]| [&**field, &**value])
    }

    pub(super) fn get(&mut self, field: &[u8]) -> Option<&[u8]> {
        let at = self.find(field)?;
        Some(&self.pairs[at].as_ref()?[1])
    }

    /// Returns whether the field is new.
    pub(super) fn insert(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.bytes += bulks::size(value);
        if let Some([_, old]) = self.find(field).and_then(|at| self.pairs[at].as_mut()) {
            self.bytes -= bulks::size(old);
            *old = value.to_vec().into();
            return false;
        }
        if let Some(index) = &mut self.index {
            index.insert(field.to_vec().into(), self.pairs.len());
        }
        self.pairs
            .push(Some([field, value].map(|it| it.to_vec().into())));
        self.len += 1;
        self.bytes += bulks::size(field);
        true
    }

    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        let Some([field, value]) = self.find(field).and_then(|at| self.pairs[at].take()) else {
            return false;
        };
        self.len -= 1;
        self.removed_bytes += bulks::size(&field);
        self.bytes -= bulks::size(&field) + bulks::size(&value);
        true
    }

    fn find(&mut self, field: &[u8]) -> Option<usize> {
        self.searches += 1;
        let mut places = self
            .pairs
            .iter()
            .enumerate()
            .filter_map(|(at, pair)| Some((&pair.as_ref()?[0], at)));
        if self.searches <= LINEAR_SEARCHES_MAX {
            return Some(places.find(|(name, _)| **name == field)?.1);
        }
        self.index
            .get_or_insert_with(|| places.map(|(name, at)| (name.clone(), at)).collect())
            .get(field)
            .copied()
    }
}

const LINEAR_SEARCHES_MAX: usize = 32;
