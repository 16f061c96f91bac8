//! Keys whose tombstones a cache drops last.
//!
//! A floor stands in only for tombstones of values that the policy may evict. So a key is pinned when
//! another value of it is deleted or gets an expiry.

use std::collections::BTreeMap;

use proto::key::Key;

use super::wheel::Wheel;

pub(super) struct Pins {
    /// Has the tombstones of the pinned keys, in place of the store's wheel.
    pub(super) tombstone_wheel: Wheel,
    turns: BTreeMap<Key, u64>,
    keys: BTreeMap<u64, Key>,
}

impl Pins {
    pub(super) fn new() -> Self {
        Self {
            tombstone_wheel: Wheel::new(),
            turns: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.turns.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: Key) {
        let turn = self.keys.last_key_value().map_or(0, |(last, _)| last + 1);
        self.keys.insert(turn, key);
        if let Some(earlier) = self.turns.insert(key, turn) {
            self.keys.remove(&earlier);
        }
    }

    /// Removes the oldest pin if there are too many for a cap.
    pub(super) fn pop_surplus(&mut self, memory_max: u64) -> Option<Key> {
        if self.keys.len() as u64 <= memory_max / CAP_BYTES_PER_PIN {
            return None;
        }
        let (_, oldest) = self.keys.pop_first()?;
        self.turns.remove(&oldest);
        Some(oldest)
    }
}

/// Pinned keys then have less than half of a cache's tombstones.
const CAP_BYTES_PER_PIN: u64 = 4096;
