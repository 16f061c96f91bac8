//! The groups of all slots, as they follow from the members of a whole ring and the zones of its hosts.
//! Operators' checks use them to foresee the effect of a failure or a departure.

use std::collections::BTreeMap;

use proto::slot::Slot;
use replication::choose_hosts;

use super::member::RingMember;

/// A ring whose copies are all in their places.
#[derive(Clone, Debug, Default)]
pub struct Layout<'a> {
    /// The host of each member, by the highest 64 bits of the member's id.
    pub members: BTreeMap<u64, &'a str>,
    /// The zones of the hosts that have one.
    pub zones: BTreeMap<&'a str, &'a str>,
    /// The number of copies of each slot.
    pub replication: usize,
    /// The length of a successor list.
    pub successors: usize,
}

/// The hosts of consecutive slots that one member owns.
#[derive(Debug)]
pub struct Group<'a> {
    /// The first of the slots.
    pub first: Slot,
    /// Their number.
    pub slots: usize,
    /// Their owner, and then their replicas.
    pub hosts: Vec<&'a str>,
}

impl<'a> Layout<'a> {
    /// The layout of a crawled ring.
    #[must_use]
    pub fn of(members: &'a [RingMember], replication: usize, successors: usize) -> Self {
        let place = |it: &'a RingMember| {
            Some((
                u64::from_str_radix(it.id.get(..16)?, 16).ok()?,
                it.node.as_str(),
            ))
        };
        let zone =
            |it: &'a RingMember| Some((it.node.as_str(), it.host.as_ref()?.zone.as_deref()?));
        Self {
            members: members.iter().filter_map(place).collect(),
            zones: members.iter().filter_map(zone).collect(),
            replication,
            successors,
        }
    }

    /// Divides all slots by the member that owns them, in the order of the slots.
    #[must_use]
    pub fn groups(&self) -> Vec<Group<'a>> {
        let owner = |slot: &Slot| self.members.range(slot.position().high()..).next();
        let slots = Vec::from_iter(Slot::all());
        let arcs = slots.chunk_by(|one, next| owner(one) == owner(next));
        let group = |arc: &[Slot]| Group {
            first: arc[0],
            slots: arc.len(),
            hosts: self.hosts_of(arc[0]),
        };
        arcs.map(group).collect()
    }

    /// The hosts that store a slot, its owner first. The owner chooses among the hosts that it knows: those
    /// in its successor list, and a number of further ones.
    #[must_use]
    pub fn hosts_of(&self, slot: Slot) -> Vec<&'a str> {
        let position = slot.position().high();
        let circle = self
            .members
            .range(position..)
            .chain(self.members.range(..position));
        let mut known: Vec<&str> = Vec::new();
        for (rank, (_, host)) in circle.enumerate() {
            if rank > self.successors && known.len() > self.hosts_wanted(known[0]) {
                break;
            }
            known.extend((!known.contains(host)).then_some(*host));
        }
        choose_hosts(known.into_iter(), self.replication, |it| self.zones.get(it))
    }

    fn hosts_wanted(&self, owner: &str) -> usize {
        let wanted = hosts_wanted(self.replication, self.zones.contains_key(owner));
        wanted.map_or(self.successors, |it| it.min(self.successors))
    }
}

/// How many other hosts each member of a node knows: the other replicas, and two hosts to replace them.
/// `None` stands for as many as possible, because the next zone may be further away.
#[must_use]
pub fn hosts_wanted(replication: usize, has_zone: bool) -> Option<usize> {
    (!has_zone).then_some(replication + 1)
}
