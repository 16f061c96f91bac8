//! The parts of a large slot. Each leaf has the records of one range of keys in an unordered list,
//! and keeps their digest up to date.

use std::cell::Cell;
use std::collections::BTreeMap;

use proto::key::{Key, KeyRange};

use super::digest::Outline;

/// The leaves of a slot, each under the key after which it begins. The first one is under `None`.
#[derive(Default)]
pub(super) struct Leaves(BTreeMap<Option<Key>, Leaf>);

pub(super) struct Leaf {
    pub(super) list: usize,
    pub(super) len: usize,
    /// The digest of all its records, ended or not.
    pub(super) digest: u64,
    /// No record has ended at this time. A walk through the leaf may find a later one.
    pub(super) whole_until_ms: Cell<u64>,
}

impl Leaves {
    /// The leaf of a key, and the key after which that leaf begins.
    pub(super) fn find(&mut self, key: Key) -> (Option<Key>, &mut Leaf) {
        let found = self.0.range_mut(..Some(key)).next_back();
        let (after, leaf) = found.expect("the first leaf has no bound");
        (*after, leaf)
    }

    pub(super) fn insert(&mut self, after: Option<Key>, leaf: Leaf) {
        self.0.insert(after, leaf);
    }

    /// Removes an empty leaf. A neighbour gets its range.
    pub(super) fn remove(&mut self, after: Option<Key>) {
        self.0.remove(&after);
        if after.is_none()
            && let Some((_, next)) = self.0.pop_first()
        {
            self.0.insert(None, next);
        }
    }

    pub(super) fn all(&self) -> impl ExactSizeIterator<Item = &Leaf> {
        self.0.values()
    }

    /// The leaves that may have keys of `range`, in order and with their own ranges.
    pub(super) fn within(&self, range: KeyRange) -> impl Iterator<Item = (KeyRange, &Leaf)> {
        let first = self.0.range(..=range.0).next_back().and_then(|it| *it.0);
        let leaves = self.0.range(first..);
        let lasts = leaves.clone().skip(1).map(|it| *it.0).chain([None]);
        leaves
            .zip(lasts)
            .map(|((after, leaf), last)| ((*after, last), leaf))
            .take_while(move |(own, _)| range.1.is_none() || own.0 < range.1)
    }

    /// The end of as many leaves from `after` on as have at most `records` together.
    pub(super) fn step(&self, after: Option<Key>, records: usize) -> Option<Key> {
        let mut sum = 0;
        let beyond = self.within((after, None)).find(|(_, leaf)| {
            sum += leaf.len;
            sum > records
        });
        beyond.and_then(|(own, _)| own.0)
    }
}

impl Leaf {
    pub(super) const fn new(list: usize) -> Self {
        Self {
            list,
            len: 0,
            digest: 0,
            whole_until_ms: Cell::new(u64::MAX),
        }
    }

    pub(super) fn add(&mut self, record: &Outline) {
        self.len += 1;
        self.digest = self.digest.wrapping_add(record.digest());
        let until_ms = self.whole_until_ms.get_mut();
        *until_ms = record.last_ms().min(*until_ms);
    }

    pub(super) fn subtract(&mut self, record: &Outline) {
        self.len -= 1;
        self.digest = self.digest.wrapping_sub(record.digest());
    }
}

pub(super) fn contains((after, last): KeyRange, key: Key) -> bool {
    after < Some(key) && last.is_none_or(|last| key <= last)
}

/// Whether all keys of `inner` are in `outer`.
pub(super) fn covers(outer: KeyRange, inner: KeyRange) -> bool {
    outer.0 <= inner.0 && (outer.1.is_none() || inner.1.is_some() && inner.1 <= outer.1)
}
