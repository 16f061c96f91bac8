//! Decides whether a change may travel as a delta. A copy that is not in sync may lack its base. So
//! while a slot has such a copy, the first write of each long value is whole, and the later ones
//! are deltas.

use std::collections::BTreeMap;

use proto::key::Key;
use storage::store::record::Record;

use super::route::{Peers, Route};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Priming {
    /// The hosts whose copies were not in sync.
    peers: Peers,
    /// For each key that was to get a delta, whether all of these hosts have got its whole value.
    keys: BTreeMap<Key, bool>,
}

impl Priming {
    /// Whether `peers`, which are not in sync, have got the whole value of a key.
    pub(crate) fn takes_delta(priming: &mut Option<Box<Self>>, peers: Peers, key: &Key) -> bool {
        if peers.is_empty() {
            *priming = None;
            return true;
        }
        match priming {
            Some(it) if peers.iter().all(|peer| it.peers.contains(peer)) => {
                *it.keys.entry(*key).or_default()
            }
            _ => {
                let keys = BTreeMap::from([(*key, false)]);
                *priming = Some(Box::new(Self { peers, keys }));
                false
            }
        }
    }

    /// Notes a write that is sent. Returns false if one of the hosts misses it.
    #[cold]
    pub(crate) fn note(&mut self, record: &Record<'_>, route: &Route) -> bool {
        if let Some(is_primed) = self.keys.get_mut(&record.key) {
            *is_primed |= !record.is_delta();
        }
        self.peers.iter().all(|it| route.targets.contains(it))
    }
}
