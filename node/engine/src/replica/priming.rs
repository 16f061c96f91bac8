//! Decides whether a change may travel as a delta. A copy that is not in sync may lack its base. So
//! while a slot has such a copy, the first write of each long value is whole, and the later ones are deltas.

use std::collections::BTreeMap;

use proto::key::Key;
use proto::slot::Slot;

use super::Replica;
use super::route::{Peers, Route};

use crate::store::record::Record;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Priming {
    /// The hosts whose copies were not in sync.
    peers: Peers,
    /// For each key that was to get a delta, whether all of these hosts have got its whole value.
    keys: BTreeMap<Key, bool>,
}

impl Priming {
    /// Notes a write that is sent. Returns false if one of the hosts misses it.
    #[cold]
    pub(super) fn note(&mut self, record: &Record<'_>, route: &Route) -> bool {
        if let Some(is_primed) = self.keys.get_mut(&record.key) {
            *is_primed |= !record.is_delta();
        }
        self.peers.iter().all(|it| route.targets.contains(it))
    }
}

impl Replica {
    /// Whether all hosts that get the next write of a key should have its present value.
    pub(crate) fn takes_delta(&mut self, slot: Slot, key: &Key) -> bool {
        if !self.is_replicated(slot) {
            return true;
        }
        let (_, peers) = self.split_targets(slot);
        let priming = self.slots.get_mut(slot).stream.priming();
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
                *priming = Some(Box::new(Priming { peers, keys }));
                false
            }
        }
    }

    /// The number of other hosts that have all writes of a slot up to [`Replica::last_sent`] `upto`.
    pub(crate) fn count_caught_up(&mut self, slot: Slot, upto: u64) -> usize {
        if !self.is_replicated(slot) {
            return 0;
        }
        let (in_sync, _) = self.split_targets(slot);
        let hosts = in_sync.iter().map(|it| self.host.outbox.senders.name(*it));
        hosts.filter(|it| !self.is_lagging(it, upto)).count()
    }

    /// The hosts that get the writes of a slot: those whose copies are in sync, and the others.
    fn split_targets(&mut self, slot: Slot) -> (Peers, Peers) {
        let state = self.slots.get_mut(slot);
        let targets = Peers::from_slice(&state.route(slot, &mut self.host).targets);
        let senders = &self.host.outbox.senders;
        targets
            .into_iter()
            .partition(|it| state.repair.is_in_sync(senders.name(*it)))
    }
}
