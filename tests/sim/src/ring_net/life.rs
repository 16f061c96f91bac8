//! The life of hosts: ideal rings to begin with, joins, leaves, pauses, partitions and crashes, and
//! how other hosts learn of an end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use harness::random::Dice;
use proto::chord::{Chord, ChordConfig, FingerTable, Phase, Pointers, Ring, Router, RouterConfig};
use proto::message::RequestIds;
use proto::peer::{NodeName, Peer, RingParams};

use super::Variant;
use super::carry::Event;
use super::host::{Gone, Host, Names, Slot};
use super::{Plan, Queue, RingNet, Traffic, unit};

/// How other hosts learn that a host has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Notice {
    /// The process ends and the kernel closes its connections: hosts with a link learn of it, and a
    /// new dial is refused.
    AtOnce,
    /// The host loses its power. A link to it is given up after the keep-alive of the runtime
    /// (`LINK_KEEPALIVE`, `LINK_USER_TIMEOUT`: 8 to 10 seconds), a new dial after `DIAL_DEADLINE`.
    Keepalive,
    /// Other hosts never learn of it: messages to the host are lost, and their senders time out, as
    /// in the papers' simulator (Stoica et al. 2003, section VI-A).
    Never,
}

impl RingNet {
    /// A network without hosts.
    #[must_use]
    pub fn empty(plan: Plan) -> Self {
        Self {
            params: RingParams {
                ring: "simulated".into(),
                successors: plan.successors,
                virtual_nodes_max: 64,
                value_max: 65_495,
            },
            dice: Dice::new(plan.seed),
            plan,
            variant: Variant::default(),
            names: Names::default(),
            hosts: Vec::new(),
            members: Vec::new(),
            truth: BTreeMap::new(),
            queue: Queue::new(),
            paused: BTreeMap::new(),
            sides: BTreeMap::new(),
            is_strict: false,
            now: BEGINNING,
            traffic: Traffic::default(),
            ended: std::collections::VecDeque::new(),
            tickets: 0,
            converged: BTreeMap::new(),
            abandoned: 0,
            events: 0,
        }
    }

    /// A network without hosts, for the ring called `ring`. Its first hosts will have the names of
    /// `hosts`, and so the places of real nodes.
    #[must_use]
    pub fn named(plan: Plan, ring: &str, hosts: Vec<NodeName>) -> Self {
        let mut net = Self::empty(plan);
        net.params.ring = ring.into();
        net.names.given = hosts;
        net
    }

    /// Sets the variant of a network without hosts.
    #[must_use]
    pub const fn with(mut self, variant: Variant) -> Self {
        self.variant = variant;
        self
    }

    /// A ring of `count` members whose pointers are ideal.
    #[must_use]
    pub fn placed(plan: Plan, count: u32) -> Self {
        Self::placed_with(plan, Variant::default(), count)
    }

    /// The same in a variant. The members have not measured any round trips yet.
    #[must_use]
    pub(crate) fn placed_with(plan: Plan, variant: Variant, count: u32) -> Self {
        let mut net = Self::empty(plan).with(variant);
        let member = |index| {
            let peer = Peer::derive(&net.params, &net.names.of(index), 0);
            (peer.expect("a ring allows virtual node 0"), index)
        };
        let mut ranks: Vec<_> = (0..count).map(member).collect();
        ranks.sort_by_key(|(peer, _)| peer.id());
        let peers: Vec<_> = ranks.iter().map(|(peer, _)| peer.clone()).collect();
        let mut rank_of = vec![0; peers.len()];
        for (rank, (_, index)) in ranks.iter().enumerate() {
            rank_of[*index as usize] = rank;
        }
        for rank in rank_of {
            net.place(&peers, rank);
        }
        if net.plan.kademlia.is_some() {
            net.introduce();
        }
        net
    }

    /// Lets each member hear of some others, as it would have while the ring grew. The protocol itself
    /// fills the buckets from there.
    fn introduce(&mut self) {
        for host in self.members.clone() {
            for other in self.entrances().into_iter().filter(|it| *it != host) {
                self.greet(other, host);
            }
        }
    }

    /// Starts a new host, which joins through some members. Returns its number.
    pub fn join(&mut self) -> u32 {
        let bootstrap = self.entrances();
        let index = u32::try_from(self.hosts.len()).expect("fewer hosts than 2^32");
        self.start(index, &bootstrap);
        index
    }

    /// Starts host `index`, which may have run before. It joins through the hosts `bootstrap`, of
    /// which some may be down. Without any it starts a ring.
    ///
    /// # Panics
    /// If the host is up.
    pub fn start(&mut self, index: u32, bootstrap: &[u32]) {
        assert!(!self.is_up(index), "host {index} is up already");
        for host in bootstrap {
            self.reserve(*host);
        }
        let names = bootstrap.iter().map(|host| self.names.of(*host)).collect();
        let (config, seed) = (self.config(names), self.dice.roll());
        let vnodes = self.plan.vnodes;
        self.install(Ring::new(
            &config,
            &self.names.of(index),
            vnodes,
            0,
            TAG_RING,
            seed,
        ));
        let now = self.time();
        if let Slot::Up(host) = &mut self.hosts[index as usize] {
            host.ring.start(now);
        }
        self.pump(index);
    }

    /// Stops `index` without ending it: messages to it wait until it is resumed.
    pub fn pause(&mut self, index: u32) {
        self.paused.entry(index).or_default();
    }

    /// Continues a paused host. It handles the messages that have waited, and then its timers. With
    /// `broken` these messages are lost, and the host finds all of its links broken.
    pub fn resume(&mut self, index: u32, broken: bool) {
        let mut missed = self.paused.remove(&index).unwrap_or_default();
        if broken {
            missed.retain(|event| matches!(event, Event::Timer(_)));
            for (node, slot) in (0..).zip(&mut self.hosts) {
                if slot.linked_by().remove(&index).is_some() {
                    missed.push(Event::Lost { to: index, node });
                }
            }
        }
        missed.sort_by_key(|event| matches!(event, Event::Timer(_)));
        for event in missed {
            self.queue.push(self.now, event);
        }
    }

    /// Puts `index` on one side of a partition. Hosts of different sides cannot reach each other.
    /// Every host starts on side 0.
    #[cfg(test)]
    pub(crate) fn set_side(&mut self, index: u32, side: u8) {
        self.sides.insert(index, side);
    }

    /// Whether a partition separates two hosts.
    pub(super) fn is_cut(&self, one: u32, other: u32) -> bool {
        let side = |host| self.sides.get(host).copied().unwrap_or_default();
        side(&one) != side(&other)
    }

    /// `index` leaves the ring in an orderly way and ends once it is out.
    pub fn leave(&mut self, index: u32, notice: Notice) {
        let now = self.time();
        if let Slot::Up(host) = &mut self.hosts[index as usize] {
            host.leaving = Some(notice);
            host.ring.leave(now);
            self.pump(index);
        }
    }

    /// `index` ends without leaving the ring first.
    pub fn crash(&mut self, index: u32, notice: Notice) {
        let Slot::Up(host) = &mut self.hosts[index as usize] else {
            return;
        };
        self.abandoned += host.waiting.len() as u64;
        let linked_by = std::mem::take(&mut host.linked_by);
        for member in host.ring.members() {
            self.truth.remove(&member.me().id());
        }
        self.paused.remove(&index);
        self.note_member(index, false);
        for peer in linked_by.keys() {
            let after = match notice {
                Notice::AtOnce => self.delay(index, *peer),
                Notice::Keepalive => LINK_DEAD + LINK_PROBE.mul_f64(unit(&mut self.dice)),
                Notice::Never => continue,
            };
            let lost = Event::Lost {
                to: *peer,
                node: index,
            };
            self.queue.push(self.now + after, lost);
        }
        self.hosts[index as usize] = Slot::Gone(Gone { notice, linked_by });
    }

    /// Whether `index` runs.
    #[must_use]
    pub(crate) fn is_up(&self, index: u32) -> bool {
        let slot = self.hosts.get(index as usize);
        slot.is_some_and(|slot| slot.up().is_some())
    }

    /// Updates the lists of members after a host's view has changed.
    pub(super) fn note_phase(&mut self, index: u32) {
        let Slot::Up(host) = &self.hosts[index as usize] else {
            return;
        };
        let members = host.ring.members();
        for member in members {
            if member.phase() == Phase::Member {
                self.truth.insert(member.me().id(), index);
            } else {
                self.truth.remove(&member.me().id());
            }
        }
        let is_member = members[0].phase() == Phase::Member;
        self.note_member(index, is_member);
    }

    fn note_member(&mut self, index: u32, is_member: bool) {
        let Slot::Up(host) = &mut self.hosts[index as usize] else {
            return;
        };
        match host.place {
            None if is_member => {
                host.place = Some(self.members.len());
                self.members.push(index);
            }
            Some(place) if !is_member => {
                host.place = None;
                self.members.swap_remove(place);
                let moved = self.members.get(place).copied();
                if let Some(Slot::Up(moved)) = moved.map(|moved| &mut self.hosts[moved as usize]) {
                    moved.place = Some(place);
                }
            }
            _ => {}
        }
    }

    fn place(&mut self, peers: &[Peer], rank: usize) {
        let (me, count) = (&peers[rank], peers.len());
        let listed = usize::from(self.plan.successors).min(count - 1);
        let next = |step: usize| peers[(rank + step) % count].clone();
        let pointers = Pointers {
            predecessor: (count > 1).then(|| next(count - 1)),
            successors: (1..=listed).map(next).collect(),
            fingers: FingerTable::ideal(self.plan.finger_bits, me, peers, listed),
        };
        // A real member knows some other node, through which it finds the ring after a cut.
        let mut entrance = |_| match self.dice.index(count) {
            drawn if drawn == rank => next(1).name().clone(),
            drawn => peers[drawn].name().clone(),
        };
        let entrances = (0..ENTRANCES).map(&mut entrance).collect();
        let config = self.config(entrances);
        let ids = RequestIds::new(0, TAG_RING, 0);
        let (seed, now) = (self.dice.roll(), self.time());
        let chord = Chord::placed(config, ids, me.clone(), seed, pointers, now);
        let index = self.install(Ring::of(vec![chord]));
        self.pump(index);
    }

    /// Bootstrap nodes for a new host. They are members now, but may be gone when the host needs
    /// them.
    fn entrances(&mut self) -> Vec<u32> {
        let mut drawn = BTreeSet::new();
        for _ in 0..ENTRANCES {
            drawn.extend(self.any_member());
        }
        drawn.into_iter().collect()
    }

    pub(super) fn config(&self, bootstrap: Vec<NodeName>) -> ChordConfig {
        ChordConfig {
            params: self.params.clone(),
            stabilize_interval: self.plan.interval,
            finger_bits: self.plan.finger_bits,
            pace: self.plan.pace,
            bootstrap,
            cluster_port: 0,
        }
    }

    /// Makes sure that `index` has a slot. A host that has never run refuses messages.
    fn reserve(&mut self, index: u32) {
        let count = self.hosts.len().max(index as usize + 1);
        let absent = || {
            Slot::Gone(Gone {
                notice: Notice::AtOnce,
                linked_by: BTreeMap::new(),
            })
        };
        self.hosts.resize_with(count, absent);
    }

    /// Puts the host to which the virtual nodes of `ring` belong into its slot.
    pub(super) fn install(&mut self, mut ring: Ring) -> u32 {
        if self.plan.kademlia.is_some() {
            ring.drop_fingers();
        }
        if self.variant.has_proximity {
            ring.use_proximity();
        }
        let index = self.names.find(ring.members()[0].me().name());
        self.reserve(index);
        self.sides.remove(&index);
        let mut routers = Vec::with_capacity(self.plan.retries.len());
        for (shard, retry) in (0..).zip(&self.plan.retries) {
            let mut config = RouterConfig::new(self.params.clone(), self.names.of(index));
            config.direct = self.plan.direct;
            config.arcs_max = self.plan.arcs_max;
            config.retry = *retry;
            let ids = RequestIds::new(shard, TAG_ROUTER, 0);
            let mut router = Router::new(config, ids, self.dice.roll());
            if let Some(config) = self.plan.kademlia {
                router.use_kademlia(config, self.dice.roll());
            }
            if self.variant.has_proximity {
                router.use_proximity();
            }
            if self.variant.lacks_hedges {
                router.set_hedging(false);
            }
            routers.push(router);
        }
        let host = Host::new(ring, routers);
        self.hosts[index as usize] = Slot::Up(Box::new(host));
        index
    }
}

/// Tags in request ids, which name the part of the host that sent the request.
pub(super) const TAG_RING: u8 = 1;
const TAG_ROUTER: u8 = 2;

/// Bootstrap nodes for each new host.
const ENTRANCES: usize = 3;

/// Virtual time does not begin at zero, so that code that treats zero as special fails.
const BEGINNING: Duration = Duration::from_secs(100);

/// A link to a host without power ends this long after the crash, plus up to `LINK_PROBE`.
const LINK_DEAD: Duration = Duration::from_secs(8);
const LINK_PROBE: Duration = Duration::from_secs(2);
