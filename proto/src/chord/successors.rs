//! The successor list of a member: ordered clockwise, without duplicates or the member itself, at
//! most s long and never padded (docs/design/ring.md).
//!
//! With virtual nodes, s members may belong to very few hosts. So a member also keeps the first
//! members of *further* hosts, which get copies and replace a list whose hosts have all died. In a
//! message they follow the list and the sender itself. That entry is out of order, so it ends the
//! list for a receiver that knows no further hosts.

use crate::id::Id;
use crate::limits::SUCCESSORS_MAX;
use crate::peer::{NodeName, Peer};
use crate::planted::{self, Bug};

#[derive(Clone, Debug)]
pub(super) struct SuccessorList {
    me: Peer,
    len_max: usize,
    peers: Vec<Peer>,
    further: Vec<Peer>,
    /// The number of other hosts that `peers` and `further` should name together.
    pub(super) hosts_wanted: usize,
}

impl SuccessorList {
    pub(super) const fn new(me: Peer, len_max: usize) -> Self {
        Self {
            me,
            len_max,
            peers: Vec::new(),
            further: Vec::new(),
            hosts_wanted: len_max,
        }
    }

    pub(super) fn peers(&self) -> &[Peer] {
        &self.peers
    }

    /// The list, and then the first members of further hosts.
    pub(super) fn with_further(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().chain(&self.further)
    }

    /// The entries for a member that stabilises.
    pub(super) fn for_neighbour(&self) -> Vec<Peer> {
        let border = self.further.first().map(|_| &self.me);
        let all = self.peers.iter().chain(border).chain(&self.further);
        all.take(SUCCESSORS_MAX).cloned().collect()
    }

    pub(super) fn head(&self) -> Option<&Peer> {
        self.peers.first()
    }

    pub(super) fn last(&self) -> Option<&Peer> {
        self.peers.last()
    }

    pub(super) fn is_full(&self) -> bool {
        self.peers.len() == self.len_max
    }

    /// Replaces the list by `head` and `rest`, up to the first entry that is out of clockwise
    /// order. There a copied list has gone round the circle and is back at this member. Returns
    /// whether the list changed.
    pub(super) fn adopt(&mut self, head: Option<&Peer>, rest: &[Peer]) -> bool {
        let mut parts = rest.splitn(2, |peer| Some(peer) == head);
        let listed = head.into_iter().chain(parts.next().unwrap_or_default());
        let len = listed.clone().count().min(self.len_max);
        let me = self.me.id();
        let mut next: Vec<&Peer> = Vec::with_capacity(rest.len() + 1);
        for peer in listed.chain(parts.next().unwrap_or_default()) {
            let after = next.last().map_or(me, |last| last.id());
            let is_ordered = peer.id().is_between(&after, &me) || planted::is(Bug::UnorderedList);
            if peer.id() == me || !is_ordered {
                break;
            }
            next.push(peer);
        }
        let (peers, beyond) = next.split_at(len.min(next.len()));
        let mut further = first_of_hosts(next.iter().copied(), self.me.name());
        further.truncate(self.hosts_wanted);
        further.retain(|peer| beyond.contains(peer));
        let is_same = self.peers.iter().eq(peers.iter().copied())
            && self.further.iter().eq(further.iter().copied());
        if !is_same {
            self.peers = peers.iter().copied().cloned().collect();
            self.further = further.into_iter().cloned().collect();
        }
        !is_same
    }

    /// Gives an empty list the nearest member that is left: one of a further host, or `sibling`.
    /// Returns whether the list changed.
    pub(super) fn refill(&mut self, sibling: Option<&Peer>) -> bool {
        if !self.peers.is_empty() {
            return false;
        }
        let known = self.further.first().into_iter().chain(sibling);
        let nearest = known.min_by_key(|peer| self.me.id().distance_to(&peer.id()));
        self.peers.extend(nearest.cloned());
        self.further.retain(|peer| !self.peers.contains(peer));
        !self.peers.is_empty()
    }

    /// Removes a member that is known to be out of the ring. Returns whether it was in the list.
    pub(super) fn remove(&mut self, id: &Id) -> bool {
        self.retain(|peer| peer.id() != *id)
    }

    /// Removes all members of a dead node. Returns whether there was one.
    pub(super) fn remove_node(&mut self, node: &NodeName) -> bool {
        self.retain(|peer| peer.name() != node)
    }

    fn retain(&mut self, keep: impl Fn(&Peer) -> bool) -> bool {
        let before = self.with_further().count();
        self.peers.retain(&keep);
        self.further.retain(&keep);
        self.with_further().count() != before
    }
}

/// The first member of each host among `peers`, except for the host `own`.
pub fn first_of_hosts<'a>(peers: impl Iterator<Item = &'a Peer>, own: &NodeName) -> Vec<&'a Peer> {
    let mut firsts: Vec<&Peer> = Vec::new();
    for peer in peers.filter(|peer| peer.name() != own) {
        if firsts.iter().all(|first| first.name() != peer.name()) {
            firsts.push(peer);
        }
    }
    firsts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chord::sample::{params, sorted_peers};

    #[test]
    fn adopted_list_is_cut_at_its_reader_and_at_its_length() {
        let peers = sorted_peers(&params(3), 5);
        let mut list = SuccessorList::new(peers[3].clone(), 3);
        let round = [peers[0].clone(), peers[1].clone(), peers[2].clone()];
        assert!(list.adopt(Some(&peers[4]), &round));
        assert_eq!(list.peers(), [&peers[4..], &peers[..2]].concat());
        assert!(!list.adopt(Some(&peers[4]), &round));
        let past_me = [peers[2].clone(), peers[3].clone(), peers[4].clone()];
        list.adopt(Some(&peers[1]), &past_me);
        assert_eq!(list.peers(), &peers[1..3]);
    }

    #[test]
    fn disorder_and_duplicates_end_the_list() {
        let peers = sorted_peers(&params(4), 5);
        let mut list = SuccessorList::new(peers[0].clone(), 4);
        let disorder = [peers[3].clone(), peers[2].clone(), peers[4].clone()];
        list.adopt(Some(&peers[1]), &disorder);
        assert_eq!(list.peers(), [peers[1].clone(), peers[3].clone()]);
        let twice = [peers[1].clone(), peers[2].clone()];
        list.adopt(Some(&peers[1]), &twice);
        assert_eq!(list.peers(), &peers[1..2]);
    }
}
