//! The place of this host in the ring: the slots that the ring names it for, and the next hosts, which should have
//! copies.
//!
//! The placement keeps a restart from moving data. When the ring loses a virtual node, its place is *kept* for
//! `repair_delay`. The *regulars* of a slot are the hosts that would have its copies if the kept ones were back, and
//! the nearest host served. Any other replica is a *substitute*, which gets new writes, but older records only once
//! the places are given up, or if a write needs it for a majority.
//!
//! A host is *nearer* to a slot than another if its virtual node comes first after the slot's position.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use proto::chord::{OwnMember, first_of_hosts};
use proto::copy_rules::Zone;
use proto::id::Id;
use proto::peer::{NodeName, Peer, RingParams};
use proto::planted::{self, Bug};
use proto::slot::Slot;

use crate::SharedView;
use crate::unhashed::Unhashed;

/// The place of this host.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Placement {
    pub name: NodeName,
    params: RingParams,
    view: SharedView,
    /// The last view with other hosts before the ring began to lose them.
    whole_view: Unhashed<Option<SharedView>>,
    /// For each own virtual node in the view, the first virtual nodes of the other hosts after it,
    /// the nearest first.
    after: Vec<Vec<Peer>>,
    /// The number of hosts that should have a copy of a slot: the largest one in `wanted`.
    pub(crate) copies: usize,
    /// The setting `replication` of this host, and of the hosts that have a larger one.
    wanted: BTreeMap<NodeName, usize>,
    /// The zones of hosts that have one, as far as they are known.
    zones: BTreeMap<NodeName, Zone>,
    /// Virtual nodes of other hosts that the ring has lost, each with the time until which no other host
    /// replaces it.
    lost: Vec<(Peer, Duration)>,
    /// Hosts that have left for good, each with the time until which that is remembered. Old
    /// successor lists may still name them.
    gone: BTreeMap<NodeName, Duration>,
    /// Hosts that are not expected back, so that their places are not kept. They stay in `lost`,
    /// because such a host may only be cut off, and then has to learn that it was replaced.
    forgotten: BTreeSet<NodeName>,
    stretches: StretchCache,
}

/// A cache of the hosts for each *stretch*: the known virtual nodes divide the ring into stretches, and all slots of
/// one have the same hosts. Each change of the neighbours, the kept places, the zones or the number of copies has to
/// reset it. It follows from the rest of the state, so comparisons and hashes ignore it.
#[derive(Clone, Default, Debug)]
struct StretchCache(OnceCell<Vec<Stretch>>);

#[derive(Clone, Default, Debug)]
struct Stretch {
    /// The highest 64 bits of the position at which the stretch ends.
    end: u64,
    replicas: OnceCell<Arc<[NodeName]>>,
    regulars: OnceCell<Option<Vec<NodeName>>>,
}

impl PartialEq for StretchCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for StretchCache {}

impl Hash for StretchCache {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Placement {
    pub(crate) fn new(params: &RingParams, name: &NodeName, copies: usize) -> Self {
        Self {
            name: name.clone(),
            params: params.clone(),
            view: SharedView::default(),
            whole_view: Unhashed(None),
            after: Vec::new(),
            copies,
            wanted: [(name.clone(), copies)].into(),
            zones: BTreeMap::new(),
            lost: Vec::new(),
            gone: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            stretches: StretchCache::default(),
        }
    }

    /// Takes over a new view. The places of lost virtual nodes are kept until `kept_until`. Returns
    /// whether the neighbours of this host have changed.
    pub(crate) fn set_view(&mut self, view: &SharedView, kept_until: Duration) -> bool {
        let has_changed = view.own != self.view.own;
        if has_changed {
            let lost = lost_members(&self.view.own, &view.own);
            // A virtual node that is lost again gets a new time. One that is back keeps its entry, because it returns
            // to the lists of neighbours one by one.
            self.lost.retain(|(peer, _)| !lost.contains(peer));
            for peer in lost {
                let is_gone = self.gone.contains_key(peer.name());
                if !is_gone && !self.lost.iter().any(|(it, _)| *it == peer) {
                    self.lost.push((peer, kept_until));
                }
            }
        }
        self.view = SharedView::clone(view);
        if has_changed {
            let own = view.own.iter();
            self.after = own.map(|own| self.distinct_hosts(own)).collect();
            self.stretches = StretchCache::default();
        }
        if self.has_others() && (self.lost.is_empty() || self.whole_view.0.is_none()) {
            self.whole_view.0 = Some(SharedView::clone(view));
        }
        has_changed
    }

    /// Goes back to the last view with other hosts, if this host has lost them all. Returns whether it has done so.
    pub(crate) fn recall_others(&mut self, kept_until: Duration) -> bool {
        let whole = self.whole_view.0.clone().filter(|_| !self.has_others());
        whole.is_some_and(|view| self.set_view(&view, kept_until))
    }

    fn distinct_hosts(&self, own: &OwnMember) -> Vec<Peer> {
        first_of_hosts(own.successors.iter(), &self.name)
            .into_iter()
            .cloned()
            .collect()
    }

    /// The view that the copies follow.
    #[must_use]
    pub const fn view(&self) -> &SharedView {
        &self.view
    }

    pub(crate) fn is_member(&self) -> bool {
        self.view.is_serving()
    }

    pub(crate) fn is_named(&self, slot: Slot) -> bool {
        self.view.owner_of(&slot.position()).is_some()
    }

    /// Whether a virtual node that the ring has lost was nearer to a slot than this host.
    pub(crate) fn follows_lost(&self, slot: Slot) -> bool {
        let (position, own) = (slot.position(), self.own_distance(slot));
        self.lost()
            .any(|peer| Some(position.distance_to(&peer.id())) < own)
    }

    /// The nearest virtual node of another host for which `is_meant` returns true.
    pub(crate) fn other(&self, slot: Slot, is_meant: impl Fn(&Peer) -> bool) -> Option<&Peer> {
        self.view.closest_following(&slot.position(), is_meant)
    }

    /// Whether this host knows others in the ring.
    #[must_use]
    pub fn has_others(&self) -> bool {
        !self.view.hops.is_empty()
    }

    /// The number of this host's virtual node that is nearest to a slot.
    pub(crate) fn vnode_number(&self, slot: Slot) -> u16 {
        let member = self.view.member_after(&slot.position());
        member.map_or(0, |member| member.me.vnode())
    }

    /// The distance from a slot to a virtual node of a host. `None` if the ring allows no virtual
    /// node with this number.
    pub(crate) fn distance(&self, slot: Slot, host: &NodeName, vnode: u16) -> Option<Id> {
        // Nearly always the host means the nearest member, whose id the view has without a hash.
        let id = match self.other(slot, |_| true) {
            Some(nearest) if nearest.vnode() == vnode && nearest.name() == host => nearest.id(),
            _ => Peer::derive(&self.params, host, vnode)?.id(),
        };
        Some(slot.position().distance_to(&id))
    }

    /// The distance from a slot to this host's nearest virtual node.
    pub(crate) fn own_distance(&self, slot: Slot) -> Option<Id> {
        match self.view.member_after(&slot.position()) {
            Some(member) => Some(slot.position().distance_to(&member.me.id())),
            None => self.distance(slot, &self.name, 0),
        }
    }

    /// Notes the zone of a host. Returns whether it has changed.
    pub(crate) fn set_zone(&mut self, host: &NodeName, zone: Zone) -> bool {
        let has_changed = if zone.is_blank() {
            self.zones.remove(host).is_some()
        } else {
            self.zones.insert(host.clone(), zone) != Some(zone)
        };
        if has_changed {
            self.stretches = StretchCache::default();
        }
        has_changed
    }

    /// Notes the number of copies that another host asks for. Returns whether the largest one has
    /// changed.
    pub(crate) fn set_wanted(&mut self, host: &NodeName, copies: usize) -> bool {
        if *host == self.name {
            return false;
        }
        if copies > self.wanted[&self.name] {
            self.wanted.insert(host.clone(), copies);
        } else {
            self.wanted.remove(host);
        }
        let largest = self.wanted.values().copied().fold(1, usize::max);
        let has_changed = std::mem::replace(&mut self.copies, largest) != largest;
        if has_changed {
            self.stretches = StretchCache::default();
        }
        has_changed
    }

    /// The hosts that should have a copy, besides this one.
    #[must_use]
    pub fn replicas(&self, slot: Slot) -> Arc<[NodeName]> {
        Arc::clone(
            self.stretch(slot)
                .replicas
                .get_or_init(|| self.find_replicas(slot).into()),
        )
    }

    fn stretch(&self, slot: Slot) -> &Stretch {
        let stretches = self.stretches.0.get_or_init(|| {
            let own = self
                .view
                .own
                .iter()
                .flat_map(|own| own.predecessor.iter().chain([&own.me]));
            let known = own
                .chain(self.after.iter().flatten())
                .chain(self.lost.iter().map(|(peer, _)| peer));
            // The last end covers the slots between the highest virtual node and the end of the ring.
            let mut ends: Vec<_> = known
                .map(|peer| peer.id().high())
                .chain([u64::MAX])
                .collect();
            ends.sort_unstable();
            ends.dedup();
            ends.into_iter()
                .map(|end| Stretch {
                    end,
                    ..Stretch::default()
                })
                .collect()
        });
        let position = slot.position().high();
        &stretches[stretches.partition_point(|it| it.end < position)]
    }

    fn find_replicas(&self, slot: Slot) -> Vec<NodeName> {
        if planted::is(Bug::NearerCounted) {
            let hosts = self.after_member(slot).iter().map(Peer::name);
            return hosts.take(self.copies - 1).cloned().collect();
        }
        if self.zones.is_empty() {
            let hosts = self.hosts_after(slot);
            return hosts.take(self.copies - 1).cloned().collect();
        }
        // This host takes part in the choice, so that its zone counts as used.
        let own = [&self.name].into_iter();
        self.choose(own.chain(self.hosts_after(slot))).split_off(1)
    }

    fn choose<'a>(&self, hosts: impl Iterator<Item = &'a NodeName>) -> Vec<NodeName> {
        let chosen = choose_hosts(hosts, self.copies, |host| self.zones.get(host));
        chosen.into_iter().cloned().collect()
    }

    /// Whether a host should have a copy only because another one does not do its part now: that
    /// one was lost a short time ago and may come back, or it is nearer to the slot and has not
    /// claimed it yet.
    pub(crate) fn is_substitute(&self, slot: Slot, host: &NodeName) -> bool {
        self.regulars(slot)
            .is_some_and(|hosts| !hosts.contains(host))
    }

    /// Tells for slots in ascending order whether they had other replicas in the placement `before`, or other
    /// substitutes among them. `last` keeps an answer until the end of its stretches.
    pub(crate) fn has_moved(
        &self,
        before: &Self,
        slot: Slot,
        last: &mut Option<(u64, bool)>,
    ) -> bool {
        last.take_if(|(end, _)| *end < slot.position().high());
        let compare = || {
            let replicas = self.replicas(slot);
            let differs = |it| self.is_substitute(slot, it) != before.is_substitute(slot, it);
            let has_moved = replicas != before.replicas(slot) || replicas.iter().any(differs);
            let end = self.stretch(slot).end.min(before.stretch(slot).end);
            (end, has_moved)
        };
        last.get_or_insert_with(compare).1
    }

    /// The number of hosts that a slot's group probably has, this one included.
    pub(crate) fn group_len(&self, slot: Slot) -> usize {
        self.regulars(slot)
            .map_or_else(|| 1 + self.replicas(slot).len(), <[_]>::len)
    }

    fn regulars(&self, slot: Slot) -> Option<&[NodeName]> {
        let regulars = &self.stretch(slot).regulars;
        regulars.get_or_init(|| self.find_regulars(slot)).as_deref()
    }

    /// The regulars of a slot. `None` says that no replica is a substitute: no place is kept, and the ring names this
    /// host and lists no nearer one.
    fn find_regulars(&self, slot: Slot) -> Option<Vec<NodeName>> {
        let has_nearer = self.peers_after(slot).count() < self.after_member(slot).len();
        if self.kept().next().is_none() && !has_nearer && self.is_named(slot) {
            return None;
        }
        let position = slot.position();
        // After a start, a host is the predecessor of this one before it is in the successor lists.
        let own = self.view.member_after(&position);
        let before = own.and_then(|own| own.predecessor.as_ref());
        let place = |peer: &Peer| position.distance_to(&peer.id());
        let kept = self.kept();
        let others = self.after_member(slot).iter().chain(kept).chain(before);
        let mut hosts: BTreeMap<_, _> = others.map(|peer| (place(peer), peer.name())).collect();
        hosts.extend(self.own_distance(slot).map(|place| (place, &self.name)));
        // Each host counts once, at its nearest virtual node.
        let mut known = Vec::new();
        hosts.retain(|_, host| {
            let is_new = !known.contains(host);
            known.push(*host);
            is_new
        });
        Some(self.choose(hosts.into_values()))
    }

    /// Gives up the places of a host that has left for good, and keeps none for it before `until`. Returns whether it
    /// had any, or the number of copies has changed.
    pub(crate) fn forget_lost(&mut self, host: &NodeName, until: Duration) -> bool {
        self.gone.insert(host.clone(), until);
        self.set_wanted(host, 0) | self.give_up(|(peer, _)| peer.name() == host)
    }

    /// Replaces the hosts that are not expected back. Returns whether the kept places have changed.
    pub(crate) fn set_forgotten(&mut self, hosts: BTreeSet<NodeName>) -> bool {
        let changed = &hosts ^ &self.forgotten;
        self.forgotten = hosts;
        let has_changed = changed.iter().any(|host| self.has_lost(host));
        if has_changed {
            self.stretches = StretchCache::default();
        }
        has_changed
    }

    fn give_up(&mut self, is_meant: impl Fn(&(Peer, Duration)) -> bool) -> bool {
        let lost = Vec::from_iter(self.lost.extract_if(.., |it| is_meant(it)));
        for (peer, _) in &lost {
            // A host that has not come back no longer raises the number of copies.
            if self.neighbours().all(|it| it != peer.name()) {
                self.set_wanted(peer.name(), 0);
            }
        }
        let has_any = !lost.is_empty();
        if has_any {
            self.stretches = StretchCache::default();
        }
        has_any
    }

    /// Gives up the places whose time is over. Returns whether there were any.
    pub(crate) fn give_up_overdue(&mut self, now: Duration) -> bool {
        self.gone.retain(|_, until| *until > now);
        self.give_up(|(_, until)| *until <= now)
    }

    /// The virtual nodes whose places are kept.
    fn kept(&self) -> impl Iterator<Item = &Peer> {
        self.lost().filter(|it| !self.forgotten.contains(it.name()))
    }

    /// The virtual nodes that the ring has lost within `repair_delay`, including those that are back.
    pub(crate) fn lost(&self) -> impl Iterator<Item = &Peer> {
        self.lost.iter().map(|(peer, _)| peer)
    }

    /// Whether the ring has lost a virtual node of this host within `repair_delay`.
    #[must_use]
    pub fn has_lost(&self, host: &NodeName) -> bool {
        self.lost().any(|peer| peer.name() == host)
    }

    pub(crate) fn next_given_up(&self) -> Option<Duration> {
        self.lost.iter().map(|(_, until)| *until).min()
    }

    /// The hosts after this one in the order of the ring, each once. Hosts that are nearer to the
    /// slot are left out: they have to claim it first.
    pub(crate) fn hosts_after(&self, slot: Slot) -> impl Iterator<Item = &NodeName> {
        self.peers_after(slot).map(Peer::name)
    }

    fn peers_after(&self, slot: Slot) -> impl Iterator<Item = &Peer> {
        let position = slot.position();
        let member = self.view.member_after(&position);
        let own = member.map(|member| position.distance_to(&member.me.id()));
        let is_after = move |peer: &&Peer| Some(position.distance_to(&peer.id())) > own;
        self.after_member(slot).iter().filter(is_after)
    }

    /// The first virtual nodes of other hosts after the own virtual node that is nearest to the slot.
    fn after_member(&self, slot: Slot) -> &[Peer] {
        let member = self.view.member_after(&slot.position());
        let place = member.and_then(|it| {
            let mut own = self.view.own.iter();
            own.position(|own| std::ptr::eq(own, it))
        });
        place.map_or(&[][..], |place| &self.after[place])
    }

    /// All hosts after this one.
    pub(crate) fn neighbours(&self) -> impl Iterator<Item = &NodeName> {
        self.after.iter().flatten().map(Peer::name)
    }
}

/// The hosts that should have a copy if the first one serves. A zone gets a second copy only when
/// all other zones have one.
pub fn choose_hosts<H: Copy, Z: PartialEq>(
    hosts: impl Iterator<Item = H>,
    copies: usize,
    zone_of: impl Fn(H) -> Option<Z>,
) -> Vec<H> {
    let (mut chosen, mut others) = (Vec::new(), Vec::new());
    let mut zones = Vec::new();
    for host in hosts {
        let zone = zone_of(host);
        if zone.as_ref().is_some_and(|zone| zones.contains(zone)) {
            others.push(host);
            continue;
        }
        zones.extend(zone);
        chosen.push(host);
        if chosen.len() == copies {
            break;
        }
    }
    chosen.extend(others);
    chosen.truncate(copies);
    chosen
}

/// Whether a virtual node is among the neighbours of a virtual node of this host.
fn is_listed(peer: &Peer, own: &OwnMember) -> bool {
    own.successors
        .iter()
        .chain(&own.predecessor)
        .any(|it| it.id() == peer.id())
}

/// The neighbours that have gone. One that only lies too far away now, because others have joined,
/// is not among them.
fn lost_members(before: &[OwnMember], now: &[OwnMember]) -> Vec<Peer> {
    let mut lost = Vec::new();
    for own in now {
        let Some(before) = before.iter().find(|before| before.me == own.me) else {
            continue;
        };
        let me = own.me.id();
        // A new host pushes the last successor out of a full list. So a missing successor is lost only if the list has
        // shrunk, or now reaches past it.
        let is_in_reach = |peer: &&Peer| {
            let last = own.successors.last().map(|last| me.distance_to(&last.id()));
            own.successors.len() < before.successors.len()
                || Some(me.distance_to(&peer.id())) < last
        };
        // A former predecessor is lost unless a new host has joined between it and this one.
        let is_nearer = |peer: &&Peer| {
            let now = own.predecessor.as_ref().map(Peer::id);
            now.is_none_or(|now| peer.id().distance_to(&me) < now.distance_to(&me))
        };
        let successors = before.successors.iter().filter(is_in_reach);
        let predecessor = before.predecessor.iter().filter(is_nearer);
        let gone = successors.chain(predecessor);
        lost.extend(gone.filter(|peer| !is_listed(peer, own)).cloned());
    }
    lost
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::chord::RoutingView;

    use super::*;

    /// A ring of hosts with one virtual node each, in ascending order of their ids.
    struct World {
        params: RingParams,
        peers: Vec<Peer>,
    }

    impl World {
        fn new(hosts: u16) -> Self {
            let params = RingParams {
                ring: "places".into(),
                successors: 4,
                virtual_nodes_max: 1,
                value_max: 1_000,
            };
            let peer = |port: u16| {
                let name = NodeName::parse(&format!("a:{port}")).expect("valid");
                Peer::derive(&params, &name, 0).expect("one member is allowed")
            };
            let mut peers: Vec<_> = (1..=hosts).map(peer).collect();
            peers.sort_by_key(Peer::id);
            Self { params, peers }
        }

        /// The view of the first host while these others are in the ring, in ascending order.
        fn view(&self, others: &[usize]) -> SharedView {
            let successors = others.iter().take(usize::from(self.params.successors));
            let own = OwnMember {
                me: self.peers[0].clone(),
                predecessor: others.last().map(|at| self.peers[*at].clone()),
                successors: successors.map(|at| self.peers[*at].clone()).collect(),
                serving: true,
            };
            let hops = others.iter().map(|at| self.peers[*at].clone()).collect();
            Arc::new(RoutingView::new(1, vec![own], hops))
        }

        fn places(&self, others: &[usize]) -> Placement {
            let mut places = Placement::new(&self.params, self.peers[0].name(), 3);
            places.set_view(&self.view(others), UNTIL);
            places
        }

        fn numbers(&self, hosts: &[NodeName]) -> Vec<usize> {
            let number = |host| self.peers.iter().position(|peer| peer.name() == host);
            hosts.iter().filter_map(number).collect()
        }

        /// A slot that the first host serves, also without its predecessor.
        fn slot(&self) -> Slot {
            let is_own = |slot: &Slot| {
                let position = slot.position();
                let nearest = self
                    .peers
                    .iter()
                    .min_by_key(|it| position.distance_to(&it.id()));
                nearest == self.peers.first()
            };
            Slot::all().find(is_own).expect("its arc has a slot")
        }

        /// The replicas that have a copy only because another host was lost.
        fn substitutes(&self, places: &Placement, slot: Slot) -> Vec<usize> {
            let mut replicas = places.replicas(slot).to_vec();
            replicas.retain(|host| places.is_substitute(slot, host));
            self.numbers(&replicas)
        }
    }

    const UNTIL: Duration = Duration::from_secs(30);

    #[test]
    fn copies_go_to_other_zones_first() {
        let world = World::new(5);
        let (mut places, slot) = (world.places(&[1, 2, 3, 4]), world.slot());
        assert_eq!(world.numbers(&places.replicas(slot)), [1, 2]);
        let mut set = |at: usize, zone: &str| {
            let zone = Zone::parse(zone).expect("valid");
            assert!(places.set_zone(world.peers[at].name(), zone));
            world.numbers(&places.replicas(slot))
        };
        assert_eq!(set(0, "a"), [1, 2], "the other zones are not known yet");
        assert_eq!(set(1, "a"), [2, 3]);
        assert_eq!(set(2, "b"), [2, 3]);
        assert_eq!(set(3, "b"), [2, 4]);
        assert_eq!(
            set(4, "a"),
            [2, 1],
            "each zone has a copy: the nearest host is next"
        );
    }

    #[test]
    fn the_place_of_a_lost_host_is_kept_for_a_while() {
        let world = World::new(6);
        let (mut places, slot) = (world.places(&[1, 2, 3, 4, 5]), world.slot());
        assert!(world.substitutes(&places, slot).is_empty());
        places.set_view(&world.view(&[1, 3, 4, 5]), UNTIL);
        assert_eq!(world.numbers(&places.replicas(slot)), [1, 3]);
        assert_eq!(world.substitutes(&places, slot), [3]);
        assert!(!places.give_up_overdue(UNTIL / 2));
        assert_eq!(places.next_given_up(), Some(UNTIL));
        places.set_view(&world.view(&[1, 2, 3, 4, 5]), UNTIL * 2);
        assert_eq!(
            world.numbers(&places.replicas(slot)),
            [1, 2],
            "the host is back"
        );
        assert!(world.substitutes(&places, slot).is_empty());
        places.set_view(&world.view(&[1, 3, 4, 5]), UNTIL * 2);
        assert!(places.give_up_overdue(UNTIL * 2));
        assert!(world.substitutes(&places, slot).is_empty());
        places.set_view(&world.view(&[1, 4, 5]), UNTIL * 3);
        assert!(
            places.forget_lost(world.peers[3].name(), UNTIL * 3),
            "it has left for good"
        );
        assert!(world.substitutes(&places, slot).is_empty());
    }

    #[test]
    fn no_place_is_kept_for_a_forgotten_host_whether_it_is_lost_before_or_after() {
        let world = World::new(6);
        let (mut places, slot) = (world.places(&[1, 2, 3, 4, 5]), world.slot());
        let host = world.peers[2].name();
        assert!(!places.set_forgotten([host.clone()].into()));
        places.set_view(&world.view(&[1, 3, 4, 5]), UNTIL);
        assert!(world.substitutes(&places, slot).is_empty());
        assert!(places.set_forgotten(BTreeSet::new()));
        assert_eq!(world.substitutes(&places, slot), [3]);
        assert!(places.set_forgotten([host.clone()].into()));
        assert!(world.substitutes(&places, slot).is_empty());
        assert!(places.has_lost(host), "it gets a notice if it returns");
        places.set_view(&world.view(&[3, 4, 5]), UNTIL);
        assert_eq!(
            world.substitutes(&places, slot),
            [4],
            "another lost host keeps its place"
        );
    }

    #[test]
    fn the_replacement_of_a_lost_host_keeps_its_place_too() {
        let world = World::new(6);
        let mut places = world.places(&[1, 2, 3, 4, 5]);
        places.set_view(&world.view(&[1, 2, 3, 4]), UNTIL);
        let position = world.peers[5].id();
        let is_inherited = |slot: &Slot| {
            let ahead = slot.position().distance_to(&position);
            let others = world.peers[..5].iter();
            others
                .clone()
                .all(|it| ahead < slot.position().distance_to(&it.id()))
        };
        let slot = Slot::all().find(is_inherited).expect("its arc has a slot");
        assert_eq!(world.numbers(&places.replicas(slot)), [1, 2]);
        assert_eq!(world.substitutes(&places, slot), [2]);
        assert!(places.follows_lost(slot) && !places.follows_lost(world.slot()));
    }

    #[test]
    fn a_host_that_others_have_pushed_out_of_reach_is_not_lost() {
        let world = World::new(7);
        let mut places = world.places(&[1, 3, 4, 5, 6]);
        places.set_view(&world.view(&[1, 2, 3, 4, 5, 6]), UNTIL);
        assert_eq!(places.next_given_up(), None);
    }

    #[test]
    fn no_place_is_kept_for_a_host_that_an_old_list_names_after_it_has_left() {
        let world = World::new(6);
        let (mut places, slot) = (world.places(&[1, 3, 4, 5]), world.slot());
        let list_and_lose = |places: &mut Placement| {
            places.set_view(&world.view(&[1, 2, 3, 4, 5]), UNTIL * 2);
            places.set_view(&world.view(&[1, 3, 4, 5]), UNTIL * 2);
            world.substitutes(places, slot)
        };
        places.forget_lost(world.peers[2].name(), UNTIL);
        assert!(list_and_lose(&mut places).is_empty());
        places.give_up_overdue(UNTIL);
        assert_eq!(list_and_lose(&mut places), [3], "it has joined again");
    }
}
