//! The route of a slot: the hosts that get its writes, and those that have to confirm its requests.
//! It follows from the slot's other machines, and lasts until these take a step.

use std::collections::VecDeque;
use std::time::Duration;

use proto::key::Key;
use proto::mark::Term;
use proto::planted::{self, Bug};
use proto::rank::Rank;
use smallvec::SmallVec;
use storage::wal::names::Lsn;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Route {
    /// The route is void once `Reach::epoch` has changed.
    pub(crate) epoch: u64,
    pub(crate) vnode: u16,
    /// The term and the origin, if the ring keeps marks.
    pub(crate) mandate: Option<(Term, Option<u64>)>,
    pub(crate) targets: Peers,
    /// The replicas in reach, and how many hosts must have a write, this one included.
    pub(crate) replicas: Peers,
    pub(crate) quorum: usize,
    /// For each group whose majority must have a write: the others that count, and how many it takes.
    pub(crate) majorities: Vec<(Peers, usize)>,
    pub(crate) read_quorum: QuorumId,
    /// A write that fewer hosts have ends as unknown.
    pub(crate) hosts_min: usize,
    /// If the slot has ranks: the hosts that were told that their copies are in sync.
    pub(crate) relied_on: Option<Peers>,
    /// Whether enough hosts are in reach for a write.
    pub(crate) has_hosts: bool,
    /// Whether a write may be sent before the earlier ones are answered.
    pub(crate) may_pipeline: bool,
    /// Whether a write concerns no other host.
    pub(crate) is_single: bool,
    /// Whether sessions are in progress, which a write makes urgent.
    pub(crate) is_repairing: bool,
    /// Whether the slot takes no requests, and waits for the end of those in progress.
    pub(crate) is_closed: bool,
}

/// A core's number for another host. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct PeerId(pub(crate) u32);

/// A core's number for the cores of peers that confirm the reads of a route.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct QuorumId(pub(crate) usize);

pub(crate) type Peers = SmallVec<[PeerId; 4]>;

impl Route {
    /// The number of hosts that count for a write which these peers have, if that is enough.
    #[inline]
    pub(crate) fn count(&self, confirmed: &[PeerId]) -> Option<usize> {
        let count = |peers: &Peers| confirmed.iter().filter(|it| peers.contains(it)).count();
        let hosts = 1 + if planted::is(Bug::SurplusCounted) {
            confirmed.len()
        } else {
            count(&self.replicas)
        };
        (hosts >= self.quorum && self.is_majority(|it| confirmed.contains(it))).then_some(hosts)
    }

    /// Whether this host and the peers for which `has` returns true are a majority of each group.
    #[inline]
    pub(crate) fn is_majority(&self, has: impl Fn(&PeerId) -> bool) -> bool {
        let mut majorities = self.majorities.iter();
        majorities.all(|(peers, needed)| peers.iter().filter(|it| has(it)).count() >= *needed)
    }

    /// Whether each write names the position that precedes it.
    #[inline]
    pub(crate) const fn checks_gaps(&self) -> bool {
        self.relied_on.is_some()
    }

    /// The rank that a peer's copy should have when the slot is at this position.
    #[inline]
    pub(crate) fn expected(&self, peer: PeerId, position: u64) -> Option<Rank> {
        let (relied_on, (term, _)) = self.relied_on.as_ref().zip(self.mandate)?;
        Some(Rank::expected(term, position, relied_on.contains(&peer)))
    }
}

/// The writes of a slot without an answer, in the order of their numbers and lsns.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Unanswered(pub(crate) VecDeque<Write>);

/// A write that is not answered yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Write {
    /// Its number in messages. Lsns may be reused.
    pub(crate) number: u64,
    pub(crate) lsn: Lsn,
    pub(crate) key: Key,
    /// The bound of stamps that went with it.
    pub(crate) bound: u64,
    /// When the replicas were asked, or when one of them was last given up.
    pub(crate) since: Duration,
    /// The replicas that were asked to store it.
    pub(crate) asked: Peers,
    /// The replicas that have it on their disks, in ascending order.
    pub(crate) confirmed: Peers,
}

impl Write {
    #[inline]
    pub(crate) fn confirm(&mut self, peer: PeerId) {
        if let Err(place) = self.confirmed.binary_search(&peer) {
            self.confirmed.insert(place, peer);
        }
    }
}
