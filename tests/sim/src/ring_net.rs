//! A simulated network of thousands of members on virtual time. Each host runs the production
//! `Ring` and a `Router` for each of its shards. A seed reproduces a run; every step costs O(log n).
//!
//! The network starts with an ideal ring ([`RingNet::placed`]). Its user makes nodes join, leave
//! and crash, starts lookups and lets time run. The network always knows the members, and so the
//! true owner of every position. It counts each message in the size that the codec gives it.
//! `carry` delivers messages, `life` starts, pauses and ends hosts and cuts the network in parts.

mod carry;
mod chance;
mod host;
mod idle;
mod life;
mod links;
mod queue;
mod traffic;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use carry::Event;
use harness::random::Dice;
use host::{Host, Names, Slot, Waiting};
use proto::chord::invariant::{self, MemberState};
use proto::chord::{LookupResult, Pace, Phase};
use proto::id::Id;
use proto::kademlia::{Converged, KademliaConfig};
use proto::message::LookupMode;
use proto::peer::{Peer, RingParams};
use proto::time::Now;

pub use chance::{Delay, exponential, unit};
pub use idle::{Idle, idle};
pub use life::Notice;
pub use queue::Queue;
pub use traffic::{Count, Traffic};

/// The settings of a simulated ring.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Length of the successor lists.
    pub successors: u8,
    /// Virtual nodes of each host that is started. The hosts of a placed ring have one.
    pub(crate) vnodes: u16,
    /// Bits of a finger digit: 1 is base 2, 4 is base 16.
    pub finger_bits: u8,
    /// `None` routes with fingers.
    pub kademlia: Option<KademliaConfig>,
    /// Time between two stabilisations of a quiet member.
    pub interval: Duration,
    /// How stabilisation is spread over time.
    pub pace: Pace,
    /// Ask a presumed owner directly, and not its predecessor first.
    pub direct: bool,
    /// Most arcs in an arc cache.
    pub(crate) arcs_max: usize,
    /// One entry per shard: whether its lookups are retried.
    pub retries: Vec<bool>,
    /// Delay of messages.
    pub delay: Delay,
    /// Further delays of each direction between the first hosts.
    pub(crate) distances: Vec<Vec<Duration>>,
    /// Round trips before a new link carries its first message: two for TCP and TLS 1.3.
    pub handshakes: u32,
    /// Panic if a host has a timer that is still due after the host has handled it.
    pub(crate) strict_timers: bool,
    pub seed: u64,
}

impl Plan {
    /// Production nodes: the default configuration, on one shard.
    #[must_use]
    pub fn production(seed: u64) -> Self {
        Self {
            successors: 16,
            vnodes: 1,
            kademlia: None,
            finger_bits: 4,
            interval: Duration::from_secs(1),
            pace: Pace::Adaptive,
            direct: true,
            arcs_max: proto::chord::ARCS_MAX,
            retries: vec![true],
            delay: Delay::Pairs(MEAN_DELAY),
            handshakes: 2,
            strict_timers: false,
            distances: Vec::new(),
            seed,
        }
    }

    /// Nodes as the papers simulate them: base 2, successor lists of twenty, one attempt, no
    /// shortcuts, and stabilisation every 30 seconds on average (Stoica et al. 2003, section VI-E).
    #[must_use]
    pub fn papers(seed: u64) -> Self {
        Self {
            successors: 20,
            vnodes: 1,
            kademlia: None,
            finger_bits: 1,
            interval: Duration::from_secs(30),
            pace: Pace::Papers,
            direct: false,
            arcs_max: 0,
            retries: vec![false],
            delay: Delay::Uniform(MEAN_DELAY),
            handshakes: 0,
            strict_timers: false,
            distances: Vec::new(),
            seed,
        }
    }
}

/// The settings that a [`Plan`] does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Variant {
    /// Hosts choose their fingers or contacts by round trips.
    pub has_proximity: bool,
    /// Lookups wait for the timeout of a late hop.
    pub(crate) lacks_hedges: bool,
    /// Hosts lie at random points of a square, and the delay is their distance instead of the plan's.
    /// Its mean is [`MEAN_DELAY`].
    pub(crate) is_plane: bool,
}

impl Variant {
    /// The default settings of a node.
    pub(crate) const PRODUCTION: Self = Self {
        has_proximity: true,
        lacks_hedges: false,
        is_plane: false,
    };
}

/// The result of a lookup whose host was still up when it ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Ended {
    /// The number that `look` returned.
    pub ticket: u64,
    /// The shard that asked.
    pub shard: u8,
    pub began: Duration,
    /// The time at which it ended.
    pub at: Duration,
    pub result: LookupResult,
    /// The lookup named the member that owned the position when the answer was given.
    pub(crate) correct: bool,
}

#[derive(Debug)]
pub struct RingNet {
    plan: Plan,
    variant: Variant,
    params: RingParams,
    names: Names,
    hosts: Vec<Slot>,
    /// Hosts whose virtual node 0 is a member, in no order: random members are drawn from here.
    members: Vec<u32>,
    /// The members by id: the true ring.
    truth: BTreeMap<Id, u32>,
    queue: Queue<Event>,
    /// The events that paused hosts have missed.
    paused: BTreeMap<u32, Vec<Event>>,
    /// The sides of a partition. Hosts that are not listed are on side 0.
    sides: BTreeMap<u32, u8>,
    /// Check the invariant after every change.
    is_strict: bool,
    now: Duration,
    dice: Dice,
    traffic: Traffic,
    ended: VecDeque<Ended>,
    converged: BTreeMap<u64, Converged>,
    tickets: u64,
    abandoned: u64,
    events: u64,
}

impl RingNet {
    /// The virtual time.
    #[must_use]
    pub const fn now(&self) -> Duration {
        self.now
    }

    /// Lets virtual time run up to `at` and handles every event that is due by then.
    pub(crate) fn run_to(&mut self, at: Duration) {
        while self.queue.due().is_some_and(|due| due <= at) {
            if let Some((due, event)) = self.queue.pop() {
                self.now = self.now.max(due);
                self.events += 1;
                self.happen(event);
            }
        }
        self.now = self.now.max(at);
    }

    /// A random member; `None` in an empty ring.
    #[must_use]
    pub(crate) fn any_member(&mut self) -> Option<u32> {
        let index = self.dice.index(self.members.len());
        self.members.get(index).copied()
    }

    /// The number of hosts whose virtual node 0 is a member.
    #[must_use]
    pub const fn members(&self) -> usize {
        self.members.len()
    }

    /// The member that truly owns `target`: the first at or after it.
    #[must_use]
    pub fn owner(&self, target: &Id) -> Option<Id> {
        let mut ahead = self.truth.range(target..);
        let first = ahead.next().or_else(|| self.truth.first_key_value());
        first.map(|(id, _)| *id)
    }

    /// A random position.
    pub(crate) fn any_position(&mut self) -> Id {
        let parts = [self.dice.roll(), self.dice.roll()].map(u64::to_be_bytes);
        Id::digest(&[&parts[0], &parts[1]])
    }

    /// `host` looks up `target` on `shard`, without the arc cache. `poll_ended` returns the result
    /// within `patience`, unless the host ends first. Returns the number of the lookup.
    pub fn look(&mut self, host: u32, shard: u8, target: Id, patience: Duration) -> u64 {
        self.look_by(LookupMode::Recursive, host, shard, target, patience)
    }

    /// Like `look`, with a lookup of this mode.
    pub(crate) fn look_by(
        &mut self,
        mode: LookupMode,
        host: u32,
        shard: u8,
        target: Id,
        patience: Duration,
    ) -> u64 {
        self.tickets += 1;
        let (ticket, now, began) = (self.tickets, self.time(), self.now);
        let Slot::Up(asker) = &mut self.hosts[host as usize] else {
            return ticket;
        };
        // A gateway lets the cached owner confirm that it still is one.
        let via = asker.routers[usize::from(shard)]
            .cached(&target)
            .filter(|_| mode == LookupMode::Cached)
            .map(|it| it.name().clone());
        let waiting = Waiting {
            target,
            fallback: via.is_some().then_some(began + patience),
            began,
            shard,
            lookup: None,
        };
        asker.waiting.insert(ticket, waiting);

        let deadline = began + patience / (1 + u32::from(via.is_some()));
        let router = &mut asker.routers[usize::from(shard)];
        router.lookup(ticket, target, mode, via, deadline, now);
        self.pump(host);

        ticket
    }

    /// `host` looks up the k closest nodes. Returns the number for [`RingNet::take_closest`].
    pub(crate) fn find_closest(&mut self, host: u32, target: Id) -> u64 {
        self.tickets += 1;
        let now = self.time();
        if let Slot::Up(asker) = &mut self.hosts[host as usize] {
            asker.routers[0].find_closest(self.tickets, target, now);
            self.pump(host);
        }
        self.tickets
    }

    pub(crate) fn take_closest(&mut self, ticket: u64) -> Option<Converged> {
        self.converged.remove(&ticket)
    }

    /// The next lookup that has ended.
    pub(crate) fn poll_ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// Number of events so far.
    #[must_use]
    pub const fn events(&self) -> u64 {
        self.events
    }

    /// Messages and bytes sent.
    #[must_use]
    pub const fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Sets the round trips that a new link takes from now on.
    pub(crate) const fn set_handshakes(&mut self, handshakes: u32) {
        self.plan.handshakes = handshakes;
    }

    /// The median round trip between two random members.
    pub(crate) fn median_round_trip(&mut self) -> Duration {
        let mut trips = Vec::new();
        for _ in 0..10_000 {
            if let Some((one, other)) = self
                .any_member()
                .zip(self.any_member())
                .filter(|it| it.0 != it.1)
            {
                trips.push(self.delay(one, other) + self.delay(other, one));
            }
        }
        trips.sort_unstable();
        trips.get(trips.len() / 2).copied().unwrap_or_default()
    }

    /// Restarts the counters of `traffic` at zero.
    pub(crate) fn count_anew(&mut self) {
        self.traffic.clear();
    }

    /// The pointers of every host that is up, for checkers.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = proto::chord::MemberSnapshot> {
        let up = self.hosts.iter().filter_map(Slot::up);
        up.flat_map(|host: &Host| host.ring.snapshots())
    }

    /// Whether every member's pointers are those of the true ring.
    #[must_use]
    pub(crate) fn is_ideal(&self) -> bool {
        invariant::is_ideal(&self.states(), usize::from(self.plan.successors))
    }

    /// Checks the invariant of the ring after every change from now on, and panics if it is broken.
    #[cfg(test)]
    const fn be_strict(&mut self) {
        self.is_strict = true;
    }

    /// The delay of one message.
    fn delay(&mut self, from: u32, to: u32) -> Duration {
        if self.variant.is_plane {
            return chance::on_plane(from, to, MEAN_DELAY, &mut self.dice);
        }
        let row = self.plan.distances.get(from as usize);
        let distance = row.and_then(|row| row.get(to as usize)).copied();
        self.plan.delay.draw(from, to, &mut self.dice) + distance.unwrap_or_default()
    }

    fn check_invariant(&self) {
        if self.is_strict {
            let broken = invariant::check(&self.states(), usize::from(self.plan.successors));
            let (seed, now) = (self.plan.seed, self.now);
            assert!(broken.is_empty(), "seed {seed} at {now:?}: {broken:?}");
        }
    }

    fn states(&self) -> Vec<MemberState> {
        let state = |member: proto::chord::MemberSnapshot| MemberState {
            id: member.me.id(),
            predecessor: member.predecessor.as_ref().map(Peer::id),
            successors: member.successors.iter().map(Peer::id).collect(),
            live: member.phase == Phase::Member,
        };
        self.snapshots().map(state).collect()
    }

    fn time(&self) -> Now {
        Now {
            mono: self.now,
            wall_ms: u64::try_from(self.now.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// Mean one-way delay of the paper's simulator (Stoica et al. 2003, section VI-A).
const MEAN_DELAY: Duration = Duration::from_millis(50);

#[cfg(test)]
mod cases;
#[cfg(test)]
mod tests;
