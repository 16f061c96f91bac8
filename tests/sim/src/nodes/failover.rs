//! Hosts come and go in a ring as `chordite init` makes it: 32 virtual nodes, all slots, and turns
//! that take time for their work. Clients count all the while. A seed chooses the size of the ring,
//! its `minority`, and the order of the events.

pub mod changes;
mod counting;

use std::fmt;
use std::time::Duration;

use engine::core::Core;
use harness::random::Dice;
use proto::chord::invariant::is_ideal;
use proto::doubt::DoubtRules;
use proto::kademlia::KademliaConfig;
use proto::peer::RingParams;
use proto::slot::Slot;
use storage::wal::settings::SyncPolicy;

use self::counting::{Clients, Results};
use super::work::Cost;
use super::{DiskMood, LogSetup, NodeEvent, NodeState, Setup, World};

/// The load and the faults that clients have met during one event.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub event: &'static str,
    /// The longest wait on a connection that has had no write with an unknown outcome.
    pub(crate) longest_wait: Duration,
    /// The longest time from a write with an unknown outcome to the answer of its connection's next one.
    pub(crate) longest_unknown_wait: Duration,
    /// The errors of clients, each with its time since the event and its node.
    pub errors: Vec<String>,
    pub cost: Cost,
    /// The sum of the waits that clients have noticed.
    pub waited: Duration,
    /// The simulated time that the event has taken.
    pub time: Duration,
    /// The promise that the ring has broken, if any.
    pub failure: Option<String>,
}

/// One seed.
pub struct Failover {
    world: World,
    clients: Clients,
    dice: Dice,
    /// The hosts that have begun the ring. One more joins and leaves.
    hosts: usize,
    outcomes: Vec<Outcome>,
}

/// The promise for the clients during an event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    /// They get no error, and hardly wait.
    Unnoticed,
    /// They get no error, but an owner may wait in vain for the claim of a host that has caught up.
    Delayed,
    /// Only requests in progress at the event may fail.
    Failover,
    /// The same, and some connections do wait for the silent host without any error.
    Silence,
    /// The same after the grace of a host that still sends requests.
    LateFailover,
    /// The same after a host has waited for its disk.
    DiskFailover,
    /// The same after the shards of a host have waited for one that stands still.
    ShardFailover,
    /// Only the requests in progress at the first two stalls of a host may fail.
    Stalls,
    /// They get no wrong answer, but too few hosts can write.
    Outage,
}

type Events = fn(&mut Failover, usize);

impl Failover {
    /// Forms the ring of a seed.
    #[must_use]
    pub fn new(seed: u64, is_kademlia: bool) -> Self {
        let hosts = if seed.is_multiple_of(2) { 5 } else { 3 };
        let mut setup = Self::setup(seed, hosts + 1);
        setup.shards = 1 + (seed / 4 % 2) as u8;
        setup.doubt.needs_majority = (seed / 2).is_multiple_of(2);
        setup.kademlia = is_kademlia.then(KademliaConfig::default);
        let mut ring = Self::unstarted(setup, hosts);
        // With links at any shard, a shard that stands still cuts off only some hosts. A ring that serves
        // minorities may then accept writes on both sides, so only the other rings get that harder case.
        ring.world.moves_links_home = !ring.world.setup.doubt.needs_majority;
        ring.world.start(0, &[]);
        (1..hosts).for_each(|node| ring.world.start(node, &[0]));
        ring
    }

    /// The settings of `chordite init`, with one shard for each host.
    fn setup(seed: u64, hosts: usize) -> Setup {
        Setup {
            shards: 1,
            params: RingParams {
                ring: format!("sim{seed}").into(),
                successors: 16,
                virtual_nodes_max: 64,
                value_max: 4_096,
            },
            virtual_nodes: VIRTUAL_NODES,
            repair_delay: Duration::from_secs(30),
            doubt: DoubtRules {
                needs_majority: true,
                ..DoubtRules::standard(true)
            },
            compares_clocks: true,
            log: Some(LogSetup {
                sync: SyncPolicy::Always,
                segment_bytes: 1 << 20,
                space_percent: 200,
            }),
            ..Setup::new(seed, hosts)
        }
    }

    fn unstarted(setup: Setup, hosts: usize) -> Self {
        let seed = setup.seed;
        let mut world = World::new(setup);
        world.work.is_charged = true;
        world.compare_interval = Duration::from_secs(60);
        Self {
            world,
            clients: Clients::new(seed),
            dice: Dice::new(!seed),
            hosts,
            outcomes: Vec::new(),
        }
    }

    /// The world, to watch it.
    pub(crate) const fn world_mut(&mut self) -> &mut World {
        &mut self.world
    }

    /// Goes through the events whose names `is_wanted` accepts.
    pub fn run(mut self, is_wanted: impl Fn(&str) -> bool) -> Vec<Outcome> {
        self.observe("form", Promise::Failover, Self::settle);
        let mut events = Vec::from_iter(EVENTS.into_iter().filter(|(name, _)| is_wanted(name)));
        while !events.is_empty() {
            let (_, events) = events.swap_remove(self.dice.index(events.len()));
            let victim = 1 + self.dice.index(self.hosts - 1);
            self.clients.gateways = (0..self.hosts).filter(|it| *it != victim).collect();
            events(&mut self, victim);
        }
        self.outcomes
    }

    fn restart(&mut self, victim: usize) {
        self.observe("stop", Promise::Unnoticed, |it| it.stop(victim, false));
        self.observe("start", Promise::Unnoticed, |it| it.start(victim));
    }

    fn kill(&mut self, victim: usize) {
        self.observe("kill", Promise::Failover, |it| {
            it.world.kill(victim);
            it.last()
        });
        self.observe("start", Promise::Unnoticed, |it| it.start(victim));
    }

    fn pause(&mut self, victim: usize) {
        self.observe("pause", Promise::Silence, |it| {
            it.world.pause(victim);
            let time = Duration::from_millis(1_000 + it.dice.below(3_000));
            it.run_for(time)
        });
        self.observe("wake", Promise::Unnoticed, |it| {
            it.world.resume(victim);
            it.settle()
        });
    }

    fn stop_shard(&mut self, victim: usize) {
        let shard = self.dice.below(self.world.setup.shards.into()) as u8;
        self.observe("standstill", Promise::ShardFailover, |it| {
            it.world.stop_thread(victim, shard);
            it.run_for(STANDSTILL + FAILOVER_WAIT_MAX)?;
            it.last()
        });
        self.observe("run again", Promise::Delayed, |it| {
            it.world.resume_threads(victim);
            it.settle()
        });
    }

    fn isolate(&mut self, victim: usize) {
        let pairs = Vec::from_iter(self.clients.gateways.iter().map(|it| (*it, victim)));
        self.cut("isolate", Promise::Silence, &pairs);
    }

    fn break_link(&mut self, victim: usize) {
        self.clients.gateways.push(victim);
        self.cut("link", Promise::Failover, &[(0, victim)]);
    }

    /// Two hosts do not reach two others, and one reaches all.
    fn bridge(&mut self, victim: usize) {
        if self.hosts == 5 {
            self.clients.gateways.push(victim);
            self.cut(
                "bridge",
                Promise::Failover,
                &[(1, 3), (1, 4), (2, 3), (2, 4)],
            );
        }
    }

    /// A host can dial the others, but none can dial it, as behind a firewall or with a new address.
    fn close_port(&mut self, victim: usize) {
        self.observe("close", Promise::LateFailover, |it| {
            it.world.close_to(victim, it.clients.gateways.clone());
            it.run_for(GRACE * 2)?;
            it.last()
        });
        self.observe("open", Promise::Unnoticed, |it| {
            it.world.close_to(victim, Vec::new());
            it.run_for(Duration::from_secs(3))?;
            it.settle()
        });
    }

    fn join(&mut self, _: usize) {
        let joiner = self.hosts;
        self.observe("join", Promise::Unnoticed, |it| it.start(joiner));
        self.observe("leave", Promise::Unnoticed, |it| it.stop(joiner, true));
        self.world.wipe(joiner);
    }

    fn fill_disk(&mut self, victim: usize) {
        let mood = self.world.disk(victim);
        let is_full = true;
        self.world.set_disk(victim, DiskMood { is_full, ..mood });
        self.observe("fill", Promise::Failover, |it| it.fill(victim));
        self.observe("full", Promise::Failover, Self::last);
        self.observe("full restart", Promise::Failover, |it| {
            it.world.kill(victim);
            it.run_for(Duration::from_secs(1))?;
            it.world.start(victim, &[0]);
            it.last()
        });
        self.observe("room", Promise::Unnoticed, |it| {
            it.world.set_disk(victim, mood);
            it.settle()
        });
    }

    fn hang_disk(&mut self, victim: usize) {
        self.clients.gateways.push(victim);
        self.observe("hang", Promise::DiskFailover, |it| {
            it.set_stuck(&[victim], true);
            it.run_for(HANG)?;
            it.last()
        });
        self.observe("thaw", Promise::Unnoticed, |it| {
            it.set_stuck(&[victim], false);
            it.settle()
        });
    }

    /// All disks hang, and then all but one. No host may give up a slot, unless a minority may serve.
    fn hang_disks(&mut self, spared: usize) {
        self.clients.gateways.push(spared);
        for (event, spared) in [("hang all", None), ("hang most", Some(spared))] {
            let victims = Vec::from_iter((0..self.hosts).filter(|it| Some(*it) != spared));
            self.observe(event, Promise::Outage, |it| {
                let served =
                    Vec::from_iter(it.world.shards().map(|shard| it.undisputed_slots(shard)));
                it.set_stuck(&victims, true);
                it.run_for(HANG)?;
                it.last()?;
                let may_move = spared.is_some() && !it.world.setup.doubt.needs_majority;
                let is_kept = |(core, slots): (&Core, Option<Vec<Slot>>)| {
                    let replica = core.replica();
                    !replica.is_disk_hung()
                        || replica.serves_all_slots()
                        || slots.is_some_and(|it| it.into_iter().all(|it| replica.is_serving(it)))
                };
                let has_moved = !it.world.shards().zip(served).all(is_kept);
                it.set_stuck(&victims, false);
                match has_moved && !may_move {
                    true => Err("a host has given up slots without a majority".into()),
                    false => Ok(()),
                }
            });
            self.observe("thaw all", Promise::DiskFailover, Self::settle);
        }
    }

    /// If another host has a later term in some slots that a shard serves, this returns the shard's other slots.
    /// A host that has served as a minority goes on offering such copies after the ring is in sync, if they
    /// are empty. The owner then claims the slot again, and that claim waits for the disks.
    fn undisputed_slots(&self, core: &Core) -> Option<Vec<Slot>> {
        if self.world.setup.doubt.needs_majority {
            return None;
        }
        let is_undisputed = |slot: &Slot| {
            let term = |it: &Core| it.shard().hard_state(*slot).term;
            self.world.shards().all(|other| term(other) <= term(core))
        };
        let served = Slot::all().filter(|it| core.replica().is_serving(*it));
        let (undisputed, disputed): (Vec<_>, Vec<_>) = served.partition(is_undisputed);
        (!disputed.is_empty()).then_some(undisputed)
    }

    fn set_stuck(&mut self, nodes: &[usize], is_stuck: bool) {
        for &node in nodes {
            let mood = self.world.disk(node);
            self.world.set_disk(node, DiskMood { is_stuck, ..mood });
        }
    }

    fn cut(&mut self, event: &'static str, promise: Promise, pairs: &[(usize, usize)]) {
        self.observe(event, promise, |it| {
            for (a, b) in pairs {
                it.world.partition(*a, *b);
            }
            it.last()
        });
        self.observe("heal", Promise::Unnoticed, |it| {
            it.world.heal_all();
            it.run_for(Duration::from_secs(3))?;
            it.settle()
        });
    }

    fn start(&mut self, node: usize) -> Result<(), String> {
        self.world.start(node, &[0]);
        self.settle()
    }

    fn stop(&mut self, node: usize, is_for_good: bool) -> Result<(), String> {
        match is_for_good {
            true => self.world.leave_for_good(node),
            false => self.world.leave(node),
        };
        self.run_until("the host has stopped", |it| {
            it.world.state(node) == NodeState::Down
        })?;
        self.run_for(Duration::from_secs(2))
    }

    /// Writes long values until all logs of a host refuse more.
    fn fill(&mut self, node: usize) -> Result<(), String> {
        self.clients.is_filling = true;
        let filled = self.run_until("the disk is full", |it| {
            let mut shards =
                (0..it.world.setup.shards).filter_map(|shard| it.world.core(node, shard));
            shards.all(|core| core.summary().refuses_writes)
        });
        self.clients.is_filling = false;
        self.clients.began = self.world.now();
        filled
    }

    /// Lets a fault last.
    fn last(&mut self) -> Result<(), String> {
        let time = Duration::from_millis(3_000 + self.dice.below(2_000));
        self.run_for(time)
    }

    /// Waits until the running hosts form an ideal ring with all copies.
    fn settle(&mut self) -> Result<(), String> {
        self.run_for(Duration::from_secs(1))?;
        self.run_until("the ring is in sync", |it| {
            let is_whole = |core: &Core| {
                let report = core.copies_report();
                core.is_member() && report.unserved + report.incomplete() == 0
            };
            it.world.shards().all(is_whole) && is_ideal(&it.world.member_states(), 16)
        })
    }

    fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        let deadline = self.world.now() + SETTLE_MAX;
        while !holds(self) {
            if self.world.now() > deadline {
                return Err(format!("timed out waiting until {what}"));
            }
            self.run_for(Duration::from_millis(200))?;
        }
        Ok(())
    }

    fn run_for(&mut self, time: Duration) -> Result<(), String> {
        self.clients.run(&mut self.world, time)?;
        while let Some(event) = self.world.poll_event() {
            if matches!(
                event,
                NodeEvent::Misbehaved { .. }
                    | NodeEvent::Refused { .. }
                    | NodeEvent::Stopped {
                        gracefully: false,
                        ..
                    }
            ) {
                return Err(format!("{event:?}"));
            }
        }
        Ok(())
    }

    /// Lets an event happen, and judges what the clients have met.
    fn observe(
        &mut self,
        event: &'static str,
        promise: Promise,
        happen: impl FnOnce(&mut Self) -> Result<(), String>,
    ) {
        self.world.note(0, None, || format!("event: {event}"));
        self.clients.began = self.world.now();
        let began = self.world.now();
        let ended = happen(self).and_then(|()| self.clients.finish(&mut self.world));
        let cost = std::mem::take(&mut self.world.work.cost);
        let Results {
            first,
            repeated,
            errors,
            has_outwaited,
            waited,
        } = self.clients.take_results();
        let (wait_max, errors_until) = match promise {
            Promise::Unnoticed => (UNNOTICED_WAIT_MAX, None),
            Promise::Delayed => (UNNOTICED_WAIT_MAX + self.world.setup.reach_timeout, None),
            Promise::Failover | Promise::Silence => (FAILOVER_WAIT_MAX, Some(FAILOVER_WAIT_MAX)),
            Promise::LateFailover => (FAILOVER_WAIT_MAX + GRACE, Some(FAILOVER_WAIT_MAX + GRACE)),
            Promise::DiskFailover => (FAILOVER_WAIT_MAX + HANG, Some(FAILOVER_WAIT_MAX + HANG)),
            Promise::ShardFailover => (
                FAILOVER_WAIT_MAX + STANDSTILL,
                Some(FAILOVER_WAIT_MAX + STANDSTILL),
            ),
            Promise::Stalls => (FAILOVER_WAIT_MAX + STALL, Some(STALL * 3)),
            Promise::Outage => (Duration::MAX, Some(Duration::MAX)),
        };
        let failure = ended.err().or_else(|| {
            if let Some((_, error)) = errors.iter().find(|(at, _)| Some(*at) > errors_until) {
                Some(format!("a client got an error: {error}"))
            } else if cost.live_given_up > 0 {
                Some("a live host was given up".into())
            } else if promise == Promise::Silence && !has_outwaited {
                Some("no connection without an error has needed the silent host".into())
            } else {
                first
                    .exceeds(wait_max)
                    .or_else(|| repeated.exceeds(wait_max.saturating_add(UNKNOWN_HOLD)))
            }
        });
        self.outcomes.push(Outcome {
            event,
            longest_wait: first.wait,
            longest_unknown_wait: repeated.wait,
            errors: errors.into_iter().map(|(_, error)| error).collect(),
            cost,
            waited,
            time: self.world.now() - began,
            failure,
        });
    }
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setup {
            seed,
            shards,
            doubt,
            ..
        } = self.world.setup();
        let minority = if doubt.needs_majority {
            "refuse"
        } else {
            "serve"
        };
        let hosts = self.hosts;
        write!(
            f,
            "seed {seed}: {hosts} hosts of {shards} shards, minority = {minority}"
        )
    }
}

/// The names that [`Failover::run`] offers.
pub(crate) fn event_names() -> [&'static str; EVENTS.len()] {
    EVENTS.map(|(name, _)| name)
}

/// The events come in pairs, of which the second one undoes the first.
const EVENTS: [(&str, Events); 12] = [
    ("stop", Failover::restart),
    ("kill", Failover::kill),
    ("pause", Failover::pause),
    ("isolate", Failover::isolate),
    ("link", Failover::break_link),
    ("bridge", Failover::bridge),
    ("join", Failover::join),
    ("full", Failover::fill_disk),
    ("close", Failover::close_port),
    ("hang", Failover::hang_disk),
    ("hang-all", Failover::hang_disks),
    ("standstill", Failover::stop_shard),
];

const VIRTUAL_NODES: u16 = 32;
/// The longest waits of a client, in simulated time.
const UNNOTICED_WAIT_MAX: Duration = Duration::from_millis(300);
const FAILOVER_WAIT_MAX: Duration = Duration::from_millis(1_400);
/// The failure detector waits so much longer for a silent host that still sends requests.
const GRACE: Duration = Duration::from_secs(2);
/// A host that keeps stalling stands still for so long, and then runs for as long.
const STALL: Duration = Duration::from_millis(1_500);
/// A host waits so long for its disk.
const HANG: Duration = Duration::from_secs(3);
/// A shard notices within this time that another one stands still.
const STANDSTILL: Duration = Duration::from_millis(5_500);
/// After a write with an unknown outcome, the connection's next write of the slot may wait so much longer.
const UNKNOWN_HOLD: Duration = Duration::from_millis(500);
const SETTLE_MAX: Duration = Duration::from_secs(60);
