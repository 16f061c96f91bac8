//! Parts that many states have in common. Each is kept once, and its hash is computed once.

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A part of a state. Its copies share the memory until one of them is changed.
#[derive(Clone, Debug, Default)]
pub struct Shared<T> {
    part: Rc<T>,
    /// The hash, unless the part may have changed since it was computed.
    hash: Cell<Option<u64>>,
}

impl<T: Hash> Shared<T> {
    #[must_use]
    pub fn new(part: T) -> Self {
        Self {
            part: Rc::new(part),
            hash: Cell::new(None),
        }
    }

    fn hash_once(&self) -> u64 {
        let hash = self.hash.get().unwrap_or_else(|| hash_of(&*self.part));
        self.hash.set(Some(hash));
        hash
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.part
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.hash.set(None);
        Rc::make_mut(&mut self.part)
    }
}

impl<T: Hash> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash_once());
    }
}

/// All parts of one kind that states in memory have, with their hashes.
#[derive(Debug)]
pub(super) struct Pool<T>(HashTable<(u64, Rc<T>)>);

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Self(HashTable::new())
    }
}

impl<T: Hash + PartialEq> Pool<T> {
    /// Lets a part use the memory of an equal one. Parts that differ may have the same hash.
    pub(super) fn share(&mut self, shared: &mut Shared<T>) {
        let (hash, part) = (shared.hash_once(), &shared.part);
        let is_equal = |(_, known): &(u64, Rc<T>)| Rc::ptr_eq(known, part) || known == part;
        let known = self.0.entry(hash, is_equal, |(hash, _)| *hash);
        let known = known.or_insert_with(|| (hash, Rc::clone(part)));
        shared.part = Rc::clone(&known.get().1);
    }

    /// Forgets the parts that no state has any more.
    pub(super) fn sweep(&mut self) {
        self.0.retain(|(_, part)| Rc::strong_count(part) > 1);
    }
}

/// A hash that is the same in every run.
pub(super) fn hash_of(part: &impl Hash) -> u64 {
    let mut blocks = Blocks {
        block: [0; BLOCK_BYTES],
        filled: 0,
        hash: 0,
    };
    part.hash(&mut blocks);
    blocks.finish()
}

/// Hashes whole blocks, which is faster than to hash each field by itself.
struct Blocks {
    block: [u8; BLOCK_BYTES],
    filled: usize,
    /// The hash of the blocks before.
    hash: u64,
}

impl Hasher for Blocks {
    fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.filled == BLOCK_BYTES {
                (self.hash, self.filled) = (self.finish(), 0);
            }
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.filled));
            self.block[self.filled..self.filled + now.len()].copy_from_slice(now);
            self.filled += now.len();
            bytes = later;
        }
    }

    fn finish(&self) -> u64 {
        xxh3_64_with_seed(&self.block[..self.filled], self.hash)
    }
}

const BLOCK_BYTES: usize = 1024;
