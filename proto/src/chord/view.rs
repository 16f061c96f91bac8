//! The routing view: the pointers of this node's members, which shard 0 publishes to every shard.
//!
//! It answers two questions by binary search: whether a member of this node owns a position, and
//! where a lookup goes next. Fingers only help with the second.

use std::collections::BTreeSet;

use crate::id::{Id, IdArc};
use crate::peer::{NodeName, Peer};
use crate::slot::SlotSet;

use super::bounds::NEAR_GAPS;

/// The pointers that every shard uses for lookups; published by shard 0.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct RoutingView {
    /// Grows with every change.
    pub epoch: u64,
    /// This node's own members, sorted by id.
    pub own: Vec<OwnMember>,
    /// Every member of other nodes known to this node, sorted by id, distinct.
    pub hops: Vec<Peer>,
}

/// One of this node's own members.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct OwnMember {
    /// The member.
    pub me: Peer,
    /// Its predecessor.
    pub predecessor: Option<Peer>,
    /// Its successor list. If that names few hosts, the first members of further hosts follow.
    pub successors: Vec<Peer>,
    /// Whether it answers as owner: joined and not leaving.
    pub serving: bool,
}

impl OwnMember {
    /// The arc it owns; `None` while it does not serve or does not know its predecessor.
    #[inline]
    #[must_use]
    pub fn arc(&self) -> Option<IdArc> {
        match &self.predecessor {
            _ if !self.serving => None,
            Some(predecessor) => Some(IdArc::new(predecessor.id(), self.me.id())),
            None if self.successors.is_empty() => Some(IdArc::new(self.me.id(), self.me.id())),
            None => None,
        }
    }

    /// The successor list without the further hosts.
    fn listed(&self, len_max: usize) -> &[Peer] {
        self.successors.get(..len_max).unwrap_or(&self.successors)
    }

    /// Distance to its last successor. Up to there it knows every member.
    fn horizon(&self, len_max: usize) -> Option<Id> {
        let last = self.listed(len_max).last()?;
        Some(self.me.id().distance_to(&last.id()))
    }

    /// Base-2 logarithm of the ring's size, estimated from the density of the neighbours.
    fn log2_members(&self, len_max: usize) -> u32 {
        let first = self.predecessor.as_ref().unwrap_or(&self.me);
        let last = self.listed(len_max).last().unwrap_or(&self.me);
        let gaps = self.listed(len_max).len() + usize::from(self.predecessor.is_some());
        let span = first.id().distance_to(&last.id()).high();
        if gaps == 0 || span == 0 {
            return u32::from(gaps > 1);
        }
        let gaps = u128::try_from(gaps).unwrap_or(1);
        ((gaps << 64) / u128::from(span)).max(1).ilog2() + 1
    }

    /// Whether `target` is so close behind this member that the way to it is over predecessors.
    fn is_near_behind(&self, target: &Id, len_max: usize) -> bool {
        if self.successors.len() < len_max {
            return true;
        }
        let behind = target.distance_to(&self.me.id()).high();
        let first = self.predecessor.as_ref().unwrap_or(&self.me);
        let last = self.listed(len_max).last().unwrap_or(&self.me);
        let gaps = self.listed(len_max).len() as u64 + 1;
        let gap = first.id().distance_to(&last.id()).high() / gaps;
        behind <= gap.saturating_mul(u64::from(NEAR_GAPS))
    }
}

/// The next step of a lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step<'a> {
    /// Forward it to this member of another node.
    Hop(&'a Peer),
    /// No hop: a member of this node seems to own the position, but cannot confirm it yet.
    Unconfirmed,
    /// No hop: no usable member of another node is known.
    Nobody,
}

/// How the next hop is chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StepRule {
    /// Length s of a full successor list.
    pub len_max: usize,
    /// If a successor list names the presumed owner, go there directly instead of to its
    /// predecessor.
    pub direct: bool,
    /// The sender of the lookup may have taken a member of this node for the owner.
    pub arrived: bool,
}

impl RoutingView {
    /// Builds a view of these members, sorted for the binary searches.
    #[must_use]
    pub fn new(epoch: u64, mut own: Vec<OwnMember>, mut hops: Vec<Peer>) -> Self {
        own.sort_by_key(|member| member.me.id());
        hops.sort_by_key(Peer::id);
        hops.dedup_by_key(|hop| hop.id());
        Self { epoch, own, hops }
    }

    /// The member of this node that owns `target` by its own pointers: `target` ∈ (pred, self].
    #[must_use]
    pub fn owner_of(&self, target: &Id) -> Option<&OwnMember> {
        let member = self.member_after(target)?;
        member.arc()?.contains(target).then_some(member)
    }

    /// The slots for which [`RoutingView::owner_of`] names a member.
    #[must_use]
    pub fn own_slots(&self) -> SlotSet {
        let members = self.own.iter();
        let ends = members.flat_map(|own| own.predecessor.iter().chain([&own.me]));
        SlotSet::from_arcs(ends.map(Peer::id), |at| self.owner_of(at).is_some())
    }

    /// The member that would own `target` without the hosts that are `aside`, if one of them seems to own it.
    /// It may be a member of this node.
    #[must_use]
    pub fn deputy_of(&self, target: &Id, aside: &BTreeSet<NodeName>) -> Option<&Peer> {
        let is_aside = |peer: &Peer| aside.contains(peer.name());
        let (own, owner) = (
            &self.member_after(target)?.me,
            self.closest_following(target, |_| true)?,
        );
        let distance = |peer: &&Peer| target.distance_to(&peer.id());
        if !is_aside(owner) || distance(&own) < distance(&owner) {
            return None;
        }
        let other = self.closest_following(target, |peer| !is_aside(peer));
        other.into_iter().chain([own]).min_by_key(distance)
    }

    /// The own slots, and those for which [`RoutingView::deputy_of`] names a member of this node.
    #[must_use]
    pub fn slots_without(&self, aside: &BTreeSet<NodeName>) -> SlotSet {
        if aside.is_empty() {
            return self.own_slots();
        }
        let ends = self.own.iter().map(|own| &own.me).chain(&self.hops);
        let is_own = |peer: &Peer| self.own.iter().any(|own| own.me == *peer);
        SlotSet::from_arcs(ends.map(Peer::id), |at| {
            self.owner_of(at).is_some() || self.deputy_of(at, aside).is_some_and(is_own)
        })
    }

    /// Whether this node is in a ring with others, and none of its members owns more than in an
    /// earlier view. No position waits for this node then: other members have joined, or one after
    /// this node has left.
    #[must_use]
    pub fn owns_no_more(&self, earlier: &Self) -> bool {
        let owns_more = |own: &OwnMember| {
            let before = earlier.own.iter().find(|before| before.me == own.me);
            let (before, now) = (before.and_then(OwnMember::arc), own.predecessor.as_ref());
            before.zip(now).is_some_and(|(arc, predecessor)| {
                arc.after != predecessor.id() && !arc.contains(&predecessor.id())
            })
        };
        let all_serve = self.own.iter().all(|own| own.serving);
        all_serve && self.is_serving() && !self.hops.is_empty() && !self.own.iter().any(owns_more)
    }

    /// Whether any member of this node serves.
    #[inline]
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.own.iter().any(|member| member.serving)
    }

    /// The last usable member of another node before `target`.
    pub(crate) fn closest_preceding(
        &self,
        target: &Id,
        usable: impl Fn(&Peer) -> bool,
    ) -> Option<&Peer> {
        let split = self.hops.partition_point(|hop| hop.id() < *target);
        let (below, above) = self.hops.split_at(split);
        let mut back = below.iter().rev().chain(above.iter().rev());
        back.find(|hop| usable(hop) && hop.id() != *target)
    }

    /// The first usable member of another node at or after `target`: the presumed owner.
    pub fn closest_following(&self, target: &Id, usable: impl Fn(&Peer) -> bool) -> Option<&Peer> {
        let split = self.hops.partition_point(|hop| hop.id() < *target);
        let (below, above) = self.hops.split_at(split);
        above.iter().chain(below).find(|hop| usable(hop))
    }

    /// The next step of a lookup for `target`, which no member of this node owns.
    ///
    /// Normally the lookup goes to the closest preceding member (Stoica et al. 2003, Fig. 5). It
    /// goes to the closest following member, the presumed owner, in three cases:
    ///
    /// - A member of this node is the closest preceding one.
    /// - `rule.direct` is set and a successor list names the presumed owner. A known member beyond
    ///   the list may be far past the owner.
    /// - The lookup has gone past `target` to a member of this node, because another one has joined
    ///   in between. It then goes back over predecessors. This happens only within a few gaps and
    ///   each step is strictly nearer, so there is no loop.
    pub(crate) fn next_step(
        &self,
        target: &Id,
        rule: StepRule,
        usable: impl Fn(&Peer) -> bool,
    ) -> Step<'_> {
        let Some(following) = self.closest_following(target, &usable) else {
            return Step::Nobody;
        };
        let ahead = self.member_after(target);
        let follows_own = ahead.is_some_and(|own| {
            target.distance_to(&own.me.id()) < target.distance_to(&following.id())
        });
        let to_owner = if follows_own {
            Step::Unconfirmed
        } else {
            Step::Hop(following)
        };
        let Some(preceding) = self.closest_preceding(target, &usable) else {
            return to_owner;
        };
        let behind = self.own_behind(target);
        let own_precedes = behind.is_some_and(|own| {
            own.me.id().distance_to(target) < preceding.id().distance_to(target)
        });
        let walks_back =
            rule.arrived && ahead.is_some_and(|own| own.is_near_behind(target, rule.len_max));
        let is_listed = rule.direct
            && !follows_own
            && behind.is_some_and(|own| {
                let reach = own.me.id().distance_to(&following.id());
                let is_ahead = own.me.id().distance_to(target) <= reach;
                is_ahead
                    && own
                        .horizon(rule.len_max)
                        .is_some_and(|horizon| reach <= horizon)
            });
        if own_precedes || walks_back || is_listed {
            to_owner
        } else {
            Step::Hop(preceding)
        }
    }

    /// Whether a lookup from `sender` has gone past `target`. If no member of the sender lies
    /// between `target` and the next member of this node, the sender has taken that member for the
    /// owner. `first` is the sender's first member, which this view may not contain.
    #[must_use]
    pub(crate) fn came_past(&self, target: &Id, sender: &NodeName, first: Option<&Peer>) -> bool {
        let Some(own) = self.member_after(target) else {
            return false;
        };
        let reach = target.distance_to(&own.me.id());
        let known = self.hops.iter().filter(|hop| hop.name() == sender);
        let between = |peer: &Peer| target.distance_to(&peer.id()) < reach;
        !known.chain(first).any(between)
    }

    /// The members shortly before `target`, whose successor lists probably name its owner. They are all
    /// closer to it than any member of this node.
    pub(super) fn approaching<'a>(
        &'a self,
        target: &'a Id,
        len_max: usize,
    ) -> impl Iterator<Item = &'a Peer> + Clone {
        let reach = self.own_behind(target).and_then(|own| {
            // Their lists may be shorter than this one's.
            let listed = own.horizon(len_max)?.high() / 3 * 2;
            Some(listed.min(own.me.id().distance_to(target).high()))
        });
        let (below, above) = self
            .hops
            .split_at(self.hops.partition_point(|hop| hop.id() < *target));
        let back = below.iter().rev().chain(above.iter().rev());
        back.take_while(move |hop| Some(hop.id().distance_to(target).high()) < reach)
    }

    /// Whether the way to `target` over successor lists alone takes more than about three hops.
    pub(super) fn is_far(&self, target: &Id, len_max: usize) -> bool {
        self.own_behind(target).is_some_and(|own| {
            own.horizon(len_max)
                .is_some_and(|it| own.me.id().distance_to(target).high() / 3 > it.high())
        })
    }

    /// Most hops a lookup may take: 2·log2 N + s, with N estimated from the neighbours.
    #[must_use]
    pub(crate) fn hop_limit(&self, len_max: usize) -> u16 {
        let log2 = self.own.iter().map(|own| own.log2_members(len_max)).max();
        let limit = 2 * log2.unwrap_or(0) as usize + len_max;
        u16::try_from(limit).unwrap_or(u16::MAX).max(HOP_LIMIT_MIN)
    }

    /// The first serving member of this node at or after `target`.
    #[inline]
    #[must_use]
    pub fn member_after(&self, target: &Id) -> Option<&OwnMember> {
        let split = self.own.partition_point(|own| own.me.id() < *target);
        let (below, above) = self.own.split_at(split);
        above.iter().chain(below).find(|own| own.serving)
    }

    fn own_behind(&self, target: &Id) -> Option<&OwnMember> {
        let split = self.own.partition_point(|own| own.me.id() < *target);
        let (below, above) = self.own.split_at(split);
        let mut back = below.iter().rev().chain(above.iter().rev());
        back.find(|own| own.serving)
    }
}

/// While members come and go, lookups in small rings need a few more hops than the formula gives.
const HOP_LIMIT_MIN: u16 = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chord::sample::{params, sorted_peers};
    use crate::slot::Slot;

    const RULE: StepRule = StepRule {
        len_max: 2,
        direct: false,
        arrived: false,
    };

    /// The view of member 2 of eight, with predecessor 1, successors 3 and 4, and finger 6.
    fn view(peers: &[Peer]) -> RoutingView {
        let own = OwnMember {
            me: peers[2].clone(),
            predecessor: Some(peers[1].clone()),
            successors: peers[3..5].to_vec(),
            serving: true,
        };
        let hops = [6, 1, 3, 4, 3].map(|i: usize| peers[i].clone());
        RoutingView::new(1, vec![own], hops.to_vec())
    }

    #[test]
    fn owns_its_arc_and_nothing_else() {
        let peers = sorted_peers(&params(2), 8);
        let view = view(&peers);
        assert!(view.owner_of(&peers[2].id()).is_some());
        assert!(view.owner_of(&peers[1].id().plus_pow2(0)).is_some());
        assert!(view.owner_of(&peers[1].id()).is_none());
        assert!(view.owner_of(&peers[2].id().plus_pow2(0)).is_none());
        assert_eq!(view.hops.len(), 4);
    }

    /// Arcs may overlap or be unknown while the ring changes.
    #[test]
    fn own_slots_are_those_with_an_owner() {
        let peers = sorted_peers(&params(2), 8);
        for choice in 0..9 * 9 * 2 {
            let member = |me: usize, predecessor: usize, serving| OwnMember {
                me: peers[me].clone(),
                predecessor: peers.get(predecessor).cloned(),
                successors: vec![peers[7].clone()],
                serving,
            };
            let first = member(1, choice % 9, true);
            let second = member(5, choice / 9 % 9, choice < 9 * 9);
            let view = RoutingView::new(1, vec![first, second], vec![]);
            let slots = view.own_slots();
            let is_right = |it: Slot| slots.contains(it) == view.owner_of(&it.position()).is_some();
            assert!(Slot::all().all(is_right), "{view:?}");
        }
    }

    #[test]
    fn ring_of_one_owns_everything_once_it_serves() {
        let peers = sorted_peers(&params(2), 1);
        let mut own = OwnMember {
            me: peers[0].clone(),
            predecessor: None,
            successors: vec![],
            serving: true,
        };
        let whole = RoutingView::new(1, vec![own.clone()], vec![]);
        assert!(whole.owner_of(&Id::ZERO).is_some());
        own.serving = false;
        let none = RoutingView::new(1, vec![own], vec![]);
        assert!(none.owner_of(&Id::ZERO).is_none() && !none.is_serving());
    }

    #[test]
    fn steps_go_to_the_closest_preceding_and_around_the_unusable() {
        let peers = sorted_peers(&params(2), 8);
        let view = view(&peers);
        let step = |target: usize, dead: &[usize]| {
            let usable = |hop: &Peer| !dead.iter().any(|i| peers[*i] == *hop);
            view.next_step(&peers[target].id(), RULE, usable)
        };
        assert_eq!(step(3, &[]), Step::Hop(&peers[3]));
        assert_eq!(step(4, &[]), Step::Hop(&peers[3]));
        assert_eq!(step(5, &[]), Step::Hop(&peers[4]));
        assert_eq!(step(0, &[]), Step::Hop(&peers[6]));
        assert_eq!(step(0, &[6]), Step::Hop(&peers[4]));
        assert_eq!(step(3, &[3]), Step::Hop(&peers[4]));
        assert_eq!(step(0, &[1, 3, 4, 6]), Step::Nobody);
    }

    #[test]
    fn presumed_owner_is_met_directly_or_found_backwards() {
        let peers = sorted_peers(&params(2), 8);
        let view = view(&peers);
        let target = peers[4].id();
        let direct = StepRule {
            direct: true,
            ..RULE
        };
        assert_eq!(
            view.next_step(&target, direct, |_| true),
            Step::Hop(&peers[4])
        );
        let usable = |hop: &Peer| *hop != peers[4];
        let past_the_list = view.next_step(&target, direct, usable);
        assert_eq!(past_the_list, Step::Hop(&peers[3]), "6 is past the owner");
        let arrived = StepRule {
            arrived: true,
            ..RULE
        };
        let behind = peers[1].id();
        assert_eq!(
            view.next_step(&behind, arrived, |_| true),
            Step::Hop(&peers[1])
        );
        let usable = |hop: &Peer| *hop != peers[1];
        assert_eq!(view.next_step(&behind, arrived, usable), Step::Unconfirmed);
    }
}
