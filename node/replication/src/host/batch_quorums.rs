//! The quorum whose votes a read batch awaits, for the slots of all shards.
//!
//! Only the shard of a slot knows its group, so the quorum follows from the placement. A wrong guess is safe, because
//! that shard checks the votes. It only costs the read another round.

use proto::slot::{SLOTS, Slot};

use super::Host;
use crate::stream::route::{Peers, QuorumId};

/// A cache, which holds for one version of the routes and until the next link.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct BatchQuorums {
    /// By slot: [`UNKNOWN`], [`NONE`], or the number of its quorum.
    numbers: Vec<u16>,
    route_version: u64,
}

impl BatchQuorums {
    pub(crate) fn clear(&mut self) {
        self.numbers.clear();
    }
}

impl Host {
    /// `None` unless the slot needs votes, and all its replicas in reach give them. The voters are the shards that have the
    /// slot `home`, which is the same in each call.
    #[inline(always)]
    pub(crate) fn batch_quorum(&mut self, slot: Slot, home: Slot) -> Option<QuorumId> {
        let cache = &self.batch_quorums.0;
        let number = match cache.numbers.get(usize::from(slot.number())) {
            Some(&it) if it != UNKNOWN && cache.route_version == self.reach.route_version.0 => it,
            _ => self.renew_batch_quorum(slot, home),
        };
        (number != NONE).then_some(QuorumId(number.into()))
    }

    #[cold]
    fn renew_batch_quorum(&mut self, slot: Slot, home: Slot) -> u16 {
        let quorum = self.find_batch_quorum(slot, home);
        let number = quorum.map_or(NONE, |it| it.0.min(NONE.into()) as u16);
        let (cache, version) = (&mut self.batch_quorums.0, self.reach.route_version.0);
        if std::mem::replace(&mut cache.route_version, version) != version {
            cache.clear();
        }
        cache.numbers.resize(SLOTS.into(), UNKNOWN);
        cache.numbers[usize::from(slot.number())] = number;
        number
    }

    fn find_batch_quorum(&mut self, slot: Slot, home: Slot) -> Option<QuorumId> {
        let replicas = self.placement.replicas(slot);
        let mut peers = Peers::new();
        for host in replicas.iter() {
            if !self.reach.is_lost(host) && !self.placement.is_substitute(slot, host) {
                // Without this host, a silent one among the others would hold up reads that the owner could confirm.
                let votes =
                    |it: &_| self.rounds.gives_votes(*it) && !self.reach.is_refusing(slot, host);
                peers.push(self.outbox.senders.find(host).filter(votes)?);
            }
        }
        let needed = self.placement.group_len(slot) / 2;
        (1..=peers.len())
            .contains(&needed)
            .then(|| self.rounds.quorum(home, &[(peers, needed)]))
    }
}

const NONE: u16 = u16::MAX - 1;
const UNKNOWN: u16 = u16::MAX;
