//! Keeps deltas from aborting the repair of a copy. A delta patches one version of a value, its *base*, and a replica
//! without that version refuses the write. So the owner *primes* a copy that is not in sync: it sends the whole value
//! before the first delta of each key.
//!
//! This file remembers the primed keys of one slot, so that each base travels once. The owner has to forget a peer as
//! soon as that peer may miss a write, because its values may then be older than the next base.

use std::collections::{BTreeMap, BTreeSet};

use proto::key::Key;

use super::route::PeerId;

/// For each peer, the keys of which it was sent a whole value, and every write since.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Priming(BTreeMap<PeerId, BTreeSet<Key>>);

impl Priming {
    pub(crate) fn has_base(&self, peer: PeerId, key: &Key) -> bool {
        self.0.get(&peer).is_some_and(|keys| keys.contains(key))
    }

    pub(crate) fn note_base(&mut self, peer: PeerId, key: Key) {
        self.0.entry(peer).or_default().insert(key);
    }

    /// Forgets the peers that are not kept. Returns whether any peer is left, so that the slot can free an empty table.
    #[cold]
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&PeerId) -> bool) -> bool {
        self.0.retain(|peer, _| is_kept(peer));
        !self.0.is_empty()
    }
}
