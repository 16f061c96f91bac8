//! The indexes of a shard's long collections. They use the memory that the records leave free.
//!
//! A hand goes round the keys, as in the CLOCK algorithm. It drops the index of a value that is gone,
//! and while memory is short also one that was not used since its last round.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::key::Key;
use proto::time::Now;
use proto::version::Version;
use storage::shard::Shard;
use storage::store::Store;

use super::index::Index;

#[derive(Debug, Default)]
pub struct IndexCache {
    /// Each index with whether it was used. A program takes the index, and leaves its place.
    places: BTreeMap<Key, Option<(Box<Index>, bool)>>,
    hand: Option<Key>,
    bytes: usize,
}

impl IndexCache {
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Removes the index of a key, and returns it if it has this version.
    pub(super) fn take(&mut self, key: &Key, version: Version) -> Option<Box<Index>> {
        let (index, _) = self.places.get_mut(key)?.take()?;
        self.bytes -= weight(&index);
        Some(index).filter(|it| it.version() == Some(version))
    }

    /// Keeps the index of a value that a program has changed, with the version of its write. Without
    /// one, the write has failed.
    pub fn settle(&mut self, key: Key, mut index: Box<Index>, version: Option<Version>) {
        match version {
            Some(version) => index.commit(version),
            None => index.undo(),
        }
        self.keep(key, index);
    }

    /// Keeps an index that has not changed since its commit.
    pub(super) fn keep(&mut self, key: Key, index: Box<Index>) {
        if index.version().is_some() {
            self.bytes += weight(&index);
            let old = self.places.insert(key, Some((index, true))).flatten();
            self.bytes -= old.map_or(0, |(it, _)| weight(&it));
        }
    }

    /// Lets the index of one version stand for the next one, which has the same bytes.
    pub fn renew(&mut self, key: &Key, old: Version, new: Version) {
        if let Some(index) = self.take(key, old) {
            self.settle(*key, index, Some(new));
        }
    }

    /// Makes room for the records, and drops some indexes of values that are gone. Call this in each turn.
    #[inline]
    pub fn tend(&mut self, shard: &Shard, now: Now) {
        if !self.places.is_empty() {
            self.drop_stale(shard, now);
            self.shrink(shard.store());
        }
    }

    pub fn shrink(&mut self, store: &Store) {
        while self.places.len() > KEPT_MIN && self.bytes > room(store) {
            self.advance(|_, _, is_used| std::mem::take(is_used));
        }
    }

    fn drop_stale(&mut self, shard: &Shard, now: Now) {
        let is_current = |key: &Key, index: &Index, _: &mut bool| {
            let found = shard.pending().read_newest(shard.prepare(key), key, now);
            found.is_none_or(|it| it.map(|it| it.version) == index.version())
        };
        let least = self.bytes.saturating_sub(DROPPED_BYTES_MAX);
        while self.advance(is_current) && self.bytes > least {}
    }

    /// Moves the hand to the next index, and drops that unless it `stays`. Returns whether it has.
    fn advance(&mut self, stays: impl Fn(&Key, &Index, &mut bool) -> bool) -> bool {
        let after = self.hand.take().map_or(Bound::Unbounded, Bound::Excluded);
        let Some((&key, place)) = self.places.range_mut((after, Bound::Unbounded)).next() else {
            return false;
        };
        self.hand = Some(key);
        if let Some((index, is_used)) = place {
            if stays(&key, index, is_used) {
                return false;
            }
            self.bytes -= weight(index);
        }
        self.places.remove(&key).is_some()
    }
}

/// The bytes that the indexes may take. Some stay beside a full store, which has to serve reads.
pub(super) fn room(store: &Store) -> usize {
    free_bytes(store).max((store.proportional_limit() / 16) as usize)
}

pub(super) fn free_bytes(store: &Store) -> usize {
    let used = store.bytes_used() + store.promised_growth();
    store.proportional_limit().saturating_sub(used) as usize
}

fn weight(index: &Index) -> usize {
    index.heap_bytes() + 3 * size_of::<Key>()
}

/// So many indexes stay whatever their size: those of a command like SMOVE.
const KEPT_MIN: usize = 2;
/// One turn frees about so much for values that are gone.
const DROPPED_BYTES_MAX: usize = 1 << 20;
