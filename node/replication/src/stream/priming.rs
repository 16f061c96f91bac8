//! Remembers which copies have got the base of a delta. A copy that is not in sync may lack it, so
//! the first delta of each value follows a message with that value.

use std::collections::{BTreeMap, BTreeSet};

use proto::key::Key;

use super::route::PeerId;

/// For each peer, the keys of which it has got a whole value, and every write since.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Priming(BTreeMap<PeerId, BTreeSet<Key>>);

impl Priming {
    pub(crate) fn has_base(&self, peer: PeerId, key: &Key) -> bool {
        self.0.get(&peer).is_some_and(|keys| keys.contains(key))
    }

    pub(crate) fn note_base(&mut self, peer: PeerId, key: Key) {
        self.0.entry(peer).or_default().insert(key);
    }

    /// Forgets the other peers. Returns whether any is left.
    #[cold]
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&PeerId) -> bool) -> bool {
        self.0.retain(|peer, _| is_kept(peer));
        !self.0.is_empty()
    }
}
