//! The route of a slot's writes: the hosts that get them, and those that have to acknowledge them.
//! It follows from the slot's other machines, and lasts until these take a step.

use proto::mark::Term;
use proto::peer::NodeName;
use proto::planted::{self, Bug};
use proto::slot::Slot;
use smallvec::SmallVec;

use super::SlotState;
use super::context::Host;
use super::senders::PeerId;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Route {
    /// The route is void when `Reach::epoch` is another one.
    pub(super) epoch: u64,
    pub(super) member: u16,
    /// The term and the origin, if the ring keeps marks.
    pub(super) mandate: Option<(Term, Option<u64>)>,
    pub(super) targets: Peers,
    /// The holders in reach, and how many hosts must have a write, this one included.
    holders: Peers,
    quorum: usize,
    /// For each group whose majority must have a write: the others that count, and how many it takes.
    majorities: Vec<(Peers, usize)>,
    /// Whether a write concerns no other host.
    pub(super) is_single: bool,
    /// Whether sessions are in progress, which a write makes urgent.
    pub(super) is_repairing: bool,
}

pub(super) type Peers = SmallVec<[PeerId; 4]>;

impl Route {
    pub(super) fn new(slot: Slot, state: &SlotState, host: &mut Host) -> Self {
        let (targets, holders) = (state.targets(slot, host), host.placement.holders(slot));
        let (group, needs_majority) = (state.leadership.group(), host.needs_majority());
        let mandate = state.leadership.mandate(0, host);
        let Host {
            senders,
            reach,
            placement,
            config,
            ..
        } = host;
        let mut ids = |hosts: &[NodeName], is_meant: &dyn Fn(&NodeName) -> bool| -> Peers {
            hosts
                .iter()
                .filter(|it| is_meant(it))
                .map(|it| senders.id(it))
                .collect()
        };
        // A host that is away gets the write if it is being compared, or may believe to be live.
        let may_be_live = |other: &NodeName| {
            !needs_majority && group.is_some_and(|it| it.keepers().any(|it| it == other))
        };
        let is_there = |it: &NodeName| !reach.is_away(slot, it);
        let mut majorities = Vec::new();
        if let Some(group) = group.filter(|_| needs_majority) {
            for hosts in group.groups() {
                let needed = hosts.len() / 2 + usize::from(!hosts.contains(&placement.name));
                majorities.push((ids(hosts, &|it| group.counts(it)), needed));
            }
        }
        let reached = ids(&holders, &is_there);
        Self {
            epoch: reach.epoch(),
            member: placement.member_number(slot),
            mandate: mandate.map(|it| (it.term, it.origin)),
            targets: ids(&targets, &|it| {
                is_there(it) || state.repair.session(it).is_some() || may_be_live(it)
            }),
            quorum: config.write_quorum.min(1 + reached.len()),
            holders: reached,
            majorities,
            is_single: state.is_private() && !needs_majority && holders.is_empty(),
            is_repairing: !state.repair.sessions().is_empty(),
        }
    }

    /// The number of hosts that count for a write which these peers have, if that is enough.
    #[inline]
    pub(super) fn count(&self, confirmed: &[PeerId]) -> Option<usize> {
        let count = |peers: &Peers| confirmed.iter().filter(|it| peers.contains(it)).count();
        let hosts = 1 + if planted::is(Bug::SurplusCounted) {
            confirmed.len()
        } else {
            count(&self.holders)
        };
        (hosts >= self.quorum
            && self
                .majorities
                .iter()
                .all(|(peers, needed)| count(peers) >= *needed))
        .then_some(hosts)
    }
}
