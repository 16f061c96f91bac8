//! The route of a slot: the hosts that get its writes, and those that have to confirm its requests.
//!
//! A route is a cache, so that a request need not consult the slot's state machines. It is derived from them in
//! `node/replication/src/slot/routing.rs`, and their next step withdraws it.
//!
//! The *targets* get a write, but not all of them count for it: a host that is still catching up is a target too. The
//! `WriteQuorum` says which hosts count, and how many of them it takes.

use std::sync::Arc;

use proto::membership::Term;
use proto::planted::{self, Bug};
use proto::rank::Rank;
use smallvec::SmallVec;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Route {
    /// The number of this host's virtual node that is nearest to the slot.
    pub(crate) vnode: u16,
    /// The term and the origin, if the ring keeps memberships.
    pub(crate) owner_term: Option<(Term, Option<u64>)>,
    /// The other hosts that get the writes.
    pub(crate) targets: Peers,
    pub(crate) write_quorum: Arc<WriteQuorum>,
    pub(crate) read_quorum: QuorumId,
    /// If the slot has ranks: the hosts that were told that their copies are in sync. They refuse a write after a gap.
    pub(crate) relied_on: Option<Peers>,
    /// Whether a write reaches its quorum whichever one target is missing. Only then may a frame be staggered.
    pub(crate) has_spare_target: bool,
    /// Whether enough hosts are in reach for a write.
    pub(crate) has_hosts: bool,
    /// Whether a write may be sent before the earlier ones are answered. With ranks, that needs a majority in sync.
    pub(crate) may_pipeline: bool,
    /// Whether a write concerns no other host.
    pub(crate) is_single: bool,
    /// Whether a copy is being compared or repaired. A write makes that urgent, because its quorum may need the copy.
    pub(crate) is_repairing: bool,
    /// Whether the slot takes no requests, and waits for the end of those in progress.
    pub(crate) is_closed: bool,
}

/// The part of a route that decides when a write is answered. Its lists are sorted, so that many routes share it.
///
/// A write waits until it has both `needed` hosts, for the setting `write_quorum`, and all `majorities`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WriteQuorum {
    /// The quorum and its routes are void once `Reach::route_version` has changed.
    pub(crate) route_version: u64,
    /// The hosts that get the writes, each with the shard whose stream carries them. Slots with the same quorum thus
    /// have the same streams, and one watermark for each host covers their shared queue.
    pub(crate) targets: Vec<(PeerId, u8)>,
    /// The replicas in reach. Only these count towards `needed`.
    pub(crate) replicas: Peers,
    /// The number of hosts that must have a write, this one included. It is at most the number of those in reach.
    pub(crate) needed: usize,
    /// For each group whose majority must have a write: the other hosts that are in sync, and how many of them it
    /// takes. There are two groups while the membership changes.
    pub(crate) majorities: Vec<(Peers, usize)>,
    /// A write that has its quorum with fewer hosts than this ends as unknown, because too few were in reach.
    pub(crate) hosts_min: usize,
}

/// A shard's number for another host. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct PeerId(pub(crate) u32);

/// A shard's number for the shards of peers that confirm the reads of a route, or vote for a read batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct QuorumId(pub(crate) usize);

pub(crate) type Peers = SmallVec<[PeerId; 4]>;

impl WriteQuorum {
    /// The number of hosts that count for a write, if that is enough. `has` tells whether a peer has it. This host
    /// always counts, so the caller has to check its own log.
    #[inline]
    pub(crate) fn count(&self, mut has: impl FnMut(&PeerId) -> bool) -> Option<usize> {
        let hosts = 1 + match planted::is(Bug::SurplusCounted) {
            // A former replica is no target any more, so this tries all peers of a simulation.
            true => (0..64).map(PeerId).filter(&mut has).count(),
            false => self.replicas.iter().filter(|it| has(it)).count(),
        };
        (hosts >= self.needed && self.is_majority(has)).then_some(hosts)
    }

    /// Whether this host and the peers for which `has` returns true are a majority of each group.
    #[inline]
    pub(crate) fn is_majority(&self, mut has: impl FnMut(&PeerId) -> bool) -> bool {
        let mut majorities = self.majorities.iter();
        majorities.all(|(peers, needed)| peers.iter().filter(|it| has(it)).count() >= *needed)
    }
}

impl Route {
    /// Whether each write names the position that precedes it.
    #[inline]
    pub(crate) const fn checks_gaps(&self) -> bool {
        self.relied_on.is_some()
    }

    /// The rank that a peer's copy should have when the slot is at this position, or `None` without ranks. The rank is
    /// whole only for a peer in `relied_on`.
    #[inline]
    pub(crate) fn expected(&self, peer: PeerId, position: u64) -> Option<Rank> {
        let (relied_on, (term, _)) = self.relied_on.as_ref().zip(self.owner_term)?;
        Some(Rank::expected(
            term,
            position,
            relied_on.iter().any(|it| it.0 == peer.0),
        ))
    }
}
