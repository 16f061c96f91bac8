//! Keys whose tombstones a cache drops last.
//!
//! A floor stands in only for tombstones of values that the policy may evict. So a key is pinned when
//! another value of it is deleted or gets an expiry.

use std::collections::BTreeMap;

use proto::key::Key;

#[derive(Default)]
pub(super) struct Pins {
    /// The turn of each key, by its hash.
    turns: BTreeMap<u64, u64>,
    keys: BTreeMap<u64, (u64, Key)>,
}

impl Pins {
    pub(super) fn contains(&self, hash: u64) -> bool {
        self.turns.contains_key(&hash)
    }

    /// Returns the oldest key with its hash, if that loses its pin.
    pub(super) fn insert(&mut self, hash: u64, key: Key, memory_max: u64) -> Option<(u64, Key)> {
        let turn = self.keys.last_key_value().map_or(0, |(last, _)| last + 1);
        self.keys.insert(turn, (hash, key));
        if let Some(earlier) = self.turns.insert(hash, turn) {
            self.keys.remove(&earlier);
        }
        if self.keys.len() as u64 <= memory_max / CAP_BYTES_PER_PIN {
            return None;
        }
        let (_, oldest) = self.keys.pop_first()?;
        self.turns.remove(&oldest.0);
        Some(oldest)
    }
}

/// Pinned keys then have less than half of a cache's tombstones.
const CAP_BYTES_PER_PIN: u64 = 4096;
