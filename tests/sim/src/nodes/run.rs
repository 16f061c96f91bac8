//! Runs one seed to its verdict. In the first half, faults hit the nodes while clients send
//! requests. In the second half, some of the nodes are healed and must work without errors.
//!
//! `faults` injects the faults, `look` checks the nodes meanwhile, and `liveness` is the second
//! half.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::core::Core;
use engine::operators::AdminAnswer;
use engine::request::Ticket;
use engine::scan::{Listing, ScanError};
use harness::random::Dice;
use proto::chord::Phase;
use proto::key::Key;
use proto::message::level::FormatLevel;
use proto::peer::Peer;
use proto::version::{VersionClock, WriteId};

use super::agenda::Agenda;
use super::checks::Seen;
use super::clients::{Clients, name, sight, walls};
use super::coverage::{Coverage, RarePath};
use super::faults::Undo;
use super::filling::Filling;
use super::held::{Excuse, Held, held_in};
use super::history::{self, History, number_of};
use super::host::Input;
use super::isolation::Isolation;
use super::ledger::Ledger;
use super::mounts::Mounts;
use super::net::nanos;
use super::node_events::{NodeEvent, NodeState};
use super::order::check_order;
use super::pipelines::{self, Pipelines};
use super::promises::{Memberships, Promises};
use super::restore::Restores;
use super::scans;
use super::setup::Setup;
use super::swarm::{Act, Profile, Swarm, Variant};
use super::tally::Tally;
use super::volume::Volume;
use super::watch::Watcher;
use super::workload::{self, Workload};
use super::world::World;
use crate::log_oracle::{Found, values_in};

/// The result of a seed.
#[derive(Clone, PartialEq, Debug)]
pub struct Outcome {
    /// The first error that was found, if any.
    pub verdict: Result<(), String>,
    pub faults: Tally,
    /// The coverage of this seed.
    pub coverage: Coverage,
    /// Counts of what clients were told and what hosts held.
    pub history: history::Tally,
    /// Counts of the history that was checked for linearizability.
    pub judged: workload::Tally,
    /// Number of simulated events.
    pub events: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// The hash of all inputs and outputs of the shards, if it was requested.
    pub hash: Option<u64>,
}

/// The options of a run.
#[derive(Default)]
pub(crate) struct Manner {
    /// Hash all inputs and outputs.
    pub(crate) is_hashed: bool,
    /// Stop at this simulated time.
    pub until: Option<Duration>,
    /// Gets a line of text for every event.
    pub watcher: Option<Watcher>,
}

/// The state of a running seed.
pub(super) struct Run {
    pub(super) swarm: Swarm,
    pub(super) world: World,
    pub(super) history: History,
    pub(super) clients: Clients,
    pub(super) coverage: Coverage,
    pub(super) dice: Dice,
    pub(super) nodes: Vec<NodeBook>,
    pub(super) seen: Seen,
    pub(super) plans: Agenda<Todo>,
    pub(super) is_liveness: bool,
    pub(super) ledger: Ledger,
    pub(super) workload: Workload,
    pub(super) pipelines: Pipelines,
    pub(super) promises: Promises,
    pub(super) restores: Restores,
    /// Reads before this time may show old values. It is zero unless the ring has local reads.
    pub(super) stale_until: Duration,
    pub(super) listings: BTreeMap<Ticket, Result<Listing, ScanError>>,
    /// The run stops at this time, even when it is not done.
    until: Duration,
}

/// The driver's notes on a node.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeBook {
    /// The node stays down for good.
    pub(super) is_dead: bool,
    /// A start of the node is planned.
    pub(super) is_awaited: bool,
    /// The process was started to found a ring.
    pub(super) founds: bool,
    /// The node has been a member of the ring before.
    pub(super) was_member: bool,
    /// The node is a member of the ring now.
    pub(super) is_member: bool,
    /// A bit of the node's disks was flipped since it last served.
    pub(super) is_damaged: bool,
    /// The power was cut since the node last served.
    pub(super) lost_power: bool,
    /// Since the node last served, a log that answers before it syncs may have lost acknowledged
    /// writes.
    pub(super) lost_weakly: bool,
    /// The logs were at rest when the process ended. They attest their last batches then, so that
    /// recovery can tell a wrong bit from a torn tail.
    pub(super) was_at_rest: bool,
    /// The shards that have dropped writes or tombstones since the node got its disks.
    pub(super) dropped: BTreeSet<u8>,
    /// The disks have had faults since the process started.
    pub(super) had_disk_faults: bool,
}

/// A planned action of the driver.
#[derive(Clone, Debug)]
pub(super) enum Todo {
    /// Clients send requests.
    Ask,
    /// Inject the fault with this index in the swarm's list.
    Fault(usize),
    /// Start a node.
    Start(usize),
    /// End a fault.
    Undo(Undo),
    /// Check all nodes and the ring.
    Look,
    /// Compare all records of a node with the history.
    Scan(usize),
    /// Clients use a counter or a lock.
    Call,
    /// Clients use an object of the workload.
    Use,
    /// A client opens a connection for a pipeline. One that is steady plans the next one.
    Pipeline { is_steady: bool },
    /// The client of a pipeline sends its next requests.
    SendMore(usize),
    /// Let a fault hit this node, in a founding or a restart of the ring.
    Act(Act, usize),
    /// A client lists keys amid the faults.
    List(usize),
}

/// Runs a seed to its verdict.
#[must_use]
pub(crate) fn run_seed(seed: u64, manner: Manner) -> Outcome {
    let mut run = Run::new(seed);
    if manner.is_hashed {
        run.world.hash();
    }
    if let Some(watcher) = manner.watcher {
        run.world.watch(watcher);
    }
    run.until = manner.until.unwrap_or(Duration::MAX);
    let verdict = match run.run() {
        Err(why) if why == STOPPED => Ok(()),
        verdict => verdict,
    };
    let verdict = verdict.map_err(|why| {
        let at = run.world.now().as_secs_f64();
        let profile = run.swarm.profile;
        format!("at {at:.6} s ({profile:?}): {why}")
    });
    run.outcome(verdict)
}

impl Run {
    fn new(seed: u64) -> Self {
        Self::of(Swarm::new(seed))
    }

    pub(super) fn of(swarm: Swarm) -> Self {
        let seed = swarm.setup.seed;
        let mut world = World::new(swarm.setup.clone());
        world.variant = swarm.variant();
        world.room.is_scarce = swarm.has_scarce_room();
        world.spare_threads = world.thread_dice.below(3) as u8;
        for host in &mut world.hosts {
            host.volume = Volume::of_seed(seed);
        }
        let names = (0..swarm.setup.nodes).map(|node| {
            let peer = Peer::derive(&swarm.setup.params, &Setup::name(node), 0);
            let mut clock = VersionClock::new(peer.map_or(0, |peer| peer.id().high()));
            clock.next(0, WriteId::default()).host()
        });
        let names: Vec<u64> = names.collect();
        let keys = swarm.load.keys;
        let mut history = History::new(&names, keys, seed, swarm.is_calm);
        history.is_strict = swarm.is_strict();
        history.may_lag = swarm.setup.doubt.needs_majority;
        Self {
            history,
            clients: Clients::new(seed),
            coverage: Coverage::default(),
            dice: Dice::new(seed ^ 0xfa_0175),
            nodes: vec![NodeBook::default(); swarm.setup.nodes],
            seen: Seen::default(),
            plans: Agenda::new(),
            is_liveness: false,
            ledger: Ledger::new(keys),
            workload: Workload::new(&swarm),
            pipelines: Pipelines::new(seed),
            promises: Promises::default(),
            restores: Restores::default(),
            stale_until: match swarm.variant() {
                Variant::LocalReads => Duration::MAX,
                _ => Duration::ZERO,
            },
            listings: BTreeMap::new(),
            until: Duration::MAX,
            world,
            swarm,
        }
    }

    fn plan_all(&mut self) {
        let gap_ms = if self.swarm.is_calm { 400 } else { 800 };
        for node in 0..self.nodes.len() {
            let after = self.dice.below(gap_ms) + if node == 0 { 0 } else { 200 };
            let after = if self.swarm.is_calm {
                gap_ms * node as u64
            } else {
                after * u64::from(node > 0)
            };
            self.nodes[node].is_awaited = true;
            self.plan(Duration::from_millis(after), Todo::Start(node));
            self.plan(Duration::from_millis(1_000 + after), Todo::Scan(node));
            self.plan(self.swarm.safety / 2, Todo::List(node));
        }
        for fault in 0..self.swarm.faults.len() {
            self.plan_fault(fault, START_OF_FAULTS);
        }
        self.plan(START_OF_CLIENTS, Todo::Call);
        self.plan(START_OF_CLIENTS, Todo::Use);
        self.plan(START_OF_CLIENTS, Todo::Pipeline { is_steady: true });
    }

    pub(super) fn run(&mut self) -> Result<(), String> {
        match self.swarm.variant() {
            Variant::Filling => return Filling::new(&mut self.world).run(),
            Variant::Mounting => return Mounts::new(&mut self.world).run(),
            Variant::Isolating => return Isolation::new(&mut self.world).run(),
            _ => {}
        }
        self.skew_clocks();
        self.begin()?;
        self.run_to(self.world.now() + self.swarm.safety)?;
        self.count_promises()?;
        self.live()?;
        pipelines::finish(self)?;
        self.judge_objects()
    }

    /// Founds the ring, and plans the other nodes, the clients and the faults.
    pub(super) fn begin(&mut self) -> Result<(), String> {
        if self.swarm.has_format_2 {
            self.world
                .hosts
                .iter_mut()
                .for_each(|host| host.level = FormatLevel::Compatible);
            let at = self.dice.below(nanos(self.swarm.safety / 2));
            self.promises.memberships =
                Memberships::Planned(START_OF_FAULTS + Duration::from_nanos(at));
        }
        self.plan(LOOK_PAUSE, Todo::Look);
        match self.swarm.is_founded_by_vote() {
            true => self.found_by_vote()?,
            false => {
                self.found_alone()?;
                self.plan(START_OF_CLIENTS, Todo::Ask);
            }
        }
        self.open_ledger()?;
        self.clients.are_resting = false;
        self.plan_all();
        Ok(())
    }

    /// Runs all events and plans up to `end`. Fails with [`STOPPED`] when the run is to stop
    /// earlier.
    pub(super) fn run_to(&mut self, end: Duration) -> Result<(), String> {
        if end > self.until {
            self.run_through(self.until)?;
            return Err(STOPPED.to_owned());
        }
        self.run_through(end)
    }

    fn run_through(&mut self, end: Duration) -> Result<(), String> {
        loop {
            let planned = self.plans.next_at().map(Duration::from_nanos);
            let next = self.world.next_at();
            let is_plan = planned.is_some_and(|at| next.is_none_or(|next| at <= next));
            let at = if is_plan { planned } else { next };
            let Some(at) = at.filter(|at| *at <= end) else {
                self.world.run_to(end);
                return Ok(());
            };
            if is_plan {
                self.world.wait_until(at.max(self.world.now()));
                if let Some((_, todo)) = self.plans.pop() {
                    self.carry_out(todo)?;
                }
                self.after_step(true)?;
            } else if let Some(step) = self.world.step() {
                self.after_step(step.ring_changed)?;
            }
        }
    }

    /// Plans an action for the time `after` from now.
    pub(super) fn plan(&mut self, after: Duration, todo: Todo) {
        self.plans.plan(nanos(self.world.now() + after), todo);
    }

    fn carry_out(&mut self, todo: Todo) -> Result<(), String> {
        match todo {
            Todo::Ask => self.ask(),
            Todo::Call | Todo::Act(..) | Todo::Pipeline { .. } if self.is_liveness => {}
            Todo::Call => {
                self.call_any();
                let pause = self.around(CALL_PAUSE);
                self.plan(pause, Todo::Call);
            }
            Todo::Use if self.is_liveness || !self.workload.is_active() => {}
            Todo::Use => {
                self.use_object();
                let pause = self.around(use_pause(self.swarm.profile));
                self.plan(pause, Todo::Use);
            }
            Todo::Pipeline { is_steady } => {
                pipelines::open(self);
                if is_steady {
                    let pause = self.pipelines.time_below(PIPELINE_PAUSE_MAX);
                    self.plan(pause, todo);
                }
            }
            Todo::SendMore(client) => pipelines::send_more(self, client),
            Todo::Act(act, node) => self.act(act, node),
            Todo::List(node) => {
                self.world
                    .tell(node, |ticket| Input::Scan(ticket, scans::request(0)));
            }
            Todo::Fault(fault) => self.inject(fault),
            Todo::Start(node) => self.start(node),
            Todo::Undo(undo) => self.undo(undo),
            Todo::Look => {
                self.plan(LOOK_PAUSE, Todo::Look);
                return self.look();
            }
            Todo::Scan(node) => {
                let pause_ms = 300 + self.dice.below(1_400);
                self.plan(Duration::from_millis(pause_ms), Todo::Scan(node));
                return self.scan(node);
            }
        }
        Ok(())
    }

    fn ask(&mut self) {
        if self.is_liveness {
            return;
        }
        let load = self.swarm.load;
        let burst = 1 + self.dice.below(load.burst_max);
        for _ in 0..burst {
            self.clients
                .ask_any(&mut self.world, &mut self.history, &load);
        }
        let pause = load.pause * u32::try_from(burst).expect("a short burst");
        let pause = self.around(pause);
        self.plan(pause, Todo::Ask);
    }

    /// A random time between half of `mean` and one and a half times `mean`.
    pub(super) fn around(&mut self, mean: Duration) -> Duration {
        let nanos = nanos(mean);
        Duration::from_nanos(nanos / 2 + self.dice.below(nanos.max(1)))
    }

    /// Starts a node that is down. The node starts a ring when no other node has one. In most
    /// seeds, a node with empty disks leaves that to a node that has been in the ring.
    pub(super) fn start(&mut self, node: usize) {
        self.nodes[node].is_awaited = false;
        let is_down = matches!(self.world.state(node), NodeState::Down | NodeState::Off);
        if !is_down || self.nodes[node].is_dead {
            return;
        }
        if self.world.founding_rule.is_some() {
            return self.world.start(node, &Vec::from_iter(0..self.nodes.len()));
        }
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        let others: Vec<usize> = others.collect();
        let has_ring = |other: &usize| {
            let is_up = !matches!(self.world.state(*other), NodeState::Down | NodeState::Off);
            is_up && (self.is_member(*other) || self.nodes[*other].founds)
        };
        let is_blank = |node: usize| self.world.hosts[node].level == FormatLevel::Joining;
        let may_return = |other: &usize| !is_blank(*other) && !self.nodes[*other].is_dead;
        let waits = is_blank(node) && !self.swarm.may_refound && others.iter().any(may_return);
        let founds = !waits && !others.iter().any(has_ring);
        let is_first = self.world.hosts.iter().all(|host| host.boots == 0);
        if founds && is_blank(node) && !is_first {
            self.promises.was_refounded = true;
            self.end_promise();
        }
        let mut mood = self.world.disk(node);
        // A wrong bit in batches that are not attested looks like a torn tail. Do not flip bits in
        // reads when the last process ended before its logs were at rest.
        if !self.nodes[node].was_at_rest {
            mood.flipped_one_in = 0;
            self.world.set_disk(node, mood);
        }
        let book = &mut self.nodes[node];
        book.founds = founds;
        book.had_disk_faults = mood != self.swarm.setup.disk;
        let bootstrap = if founds { &[][..] } else { &others[..] };
        self.world.start(node, bootstrap);
    }

    /// Whether at least one virtual node of a node is a member of the ring.
    pub(super) fn is_member(&self, node: usize) -> bool {
        let core = self.world.core(node, 0);
        let ring = core.and_then(|core| core.ring());
        ring.is_some_and(|ring| {
            ring.members()
                .iter()
                .any(|member| member.phase() == Phase::Member)
        })
    }

    fn after_step(&mut self, ring_changed: bool) -> Result<(), String> {
        self.clients
            .hear(&mut self.world, &mut self.history, &mut self.coverage)?;
        while let Some(event) = self.world.poll_event() {
            self.take_note(event)?;
        }
        while let Some(heard) = self.clients.poll_heard() {
            self.judge_call(&heard)?;
            self.hear_object(&heard);
            pipelines::hear(self, &heard)?;
        }
        if ring_changed && self.swarm.is_calm {
            self.look_at_calm_ring()?;
        }
        if self.world.steps() > STEPS_MAX {
            return Err(format!("the run does not end within {STEPS_MAX} events"));
        }
        Ok(())
    }

    fn take_note(&mut self, event: NodeEvent) -> Result<(), String> {
        match event {
            NodeEvent::Recovered { report, .. } => {
                self.coverage
                    .hit_if(RarePath::TornTailCut, report.torn_bytes > 0);
                self.coverage
                    .hit_if(RarePath::ManySegmentsRecovered, report.segments >= 3);
                self.coverage
                    .hit_if(RarePath::DamageSurvived, !report.warnings.is_empty());
                Ok(())
            }
            NodeEvent::Serving { node } => self.served(node),
            NodeEvent::Refused { node, shard, error } => self.refused(node, shard, &error),
            NodeEvent::Stopped { node, gracefully } => {
                let path = if gracefully {
                    RarePath::LeftInOrder
                } else {
                    RarePath::LeftInHaste
                };
                self.coverage.hit(path);
                // A log that refuses writes never attests its last batch, even in an orderly stop.
                self.nodes[node].was_at_rest = gracefully && !self.has_refused(node);
                self.ended(node);
                if gracefully {
                    self.end_leave(node);
                }
                self.come_back(node);
                Ok(())
            }
            // Only this profile has a `tombstone_age` that is shorter than a run. A mirror sets aside the
            // writes that were never answered, and the other checks notice if it takes more.
            NodeEvent::SetAside { records, .. }
                if self.swarm.profile == Profile::Log || self.swarm.has_ranks() =>
            {
                self.history.tally.set_aside += records;
                Ok(())
            }
            NodeEvent::SetAside { node, records } => Err(format!(
                "node {node} sets {records} records aside before `tombstone_age`"
            )),
            NodeEvent::Misbehaved { node, peer, reason } => Err(format!(
                "node {node} closed a link because node {peer} broke the protocol: {reason}"
            )),
            NodeEvent::Admin { ticket, answer, .. } => {
                if let AdminAnswer::Keys(listing) = answer {
                    self.listings.insert(ticket, listing);
                }
                Ok(())
            }
        }
    }

    /// Checks that a node has read from its logs what its last process had in memory.
    fn check_logs(&mut self, node: usize) -> Result<(), String> {
        let is_weak = self.nodes[node].lost_weakly && !self.swarm.is_strict();
        let host = &self.history.hosts[node];
        let excuse = Excuse {
            latest_ms: host.wall.latest(self.world.clocks(node).wall_ms),
            is_weak,
        };
        let greatest = |key: &Key| {
            let number = number_of(key).filter(|key| *key < self.swarm.load.keys);
            let lasting = number.filter(|key| {
                // A put that has ended hides nothing of what other hosts have.
                let write = self.history.named.get(&(*key, host.greatest[*key]));
                let now = sight(&self.world, &self.history, *key);
                !write.is_some_and(|write| self.history.may_have_expired(*write, &now))
            });
            lasting.map(|key| host.greatest[key]).unwrap_or_default()
        };
        let is_hidden = |key: &Key, version| {
            let is_lock = number_of(key).is_some_and(|key| self.ledger.deletes(key));
            if is_lock || self.workload.deletes(key) || self.pipelines.has(key) {
                return true;
            }
            let key = number_of(key).filter(|key| *key < self.swarm.load.keys);
            key.is_some_and(|key| {
                let now = sight(&self.world, &self.history, key);
                self.history.may_be_hidden(version, &now)
            })
        };
        let mut lost = 0;
        for shard in 0..self.swarm.setup.shards_of(node) {
            let (last, new) = (
                self.world.last_core(node, shard),
                self.world.core(node, shard),
            );
            let has_dropped =
                self.nodes[node].dropped.contains(&shard) || new.is_some_and(dropped_any);
            // The process may have ended before the next look at it.
            let dropped_writes = last.map_or(0, |it| it.shard().counters().dropped_writes);
            self.coverage
                .hit_if(RarePath::WritesDropped, dropped_writes > 0);
            let log = self.world.log(node, shard);
            if let Some((files, config)) = log.filter(|_| !has_dropped) {
                let is_long = files.files().len() >= 3;
                self.coverage.hit_if(RarePath::OrderChecked, is_long);
                check_order(&files, config, excuse.latest_ms)
                    .map_err(|why| format!("log {shard} of node {node}: {why}"))?;
            }
            if let (Some(last), Some(new)) = (last, new) {
                let held = |core: &Core| held_in(core.shard().store());
                let may_return =
                    |key: &Key| has_dropped || last.shard().may_have_more_on_disk(key.slot());
                let is_mirroring = |key: &Key| {
                    let rank = new.shard().rank(key.slot());
                    may_return(key) && rank.is_some_and(|it| !it.is_whole())
                };
                let (mut last, new) = (held(last), held(new));
                // A mirror may replace a record with an older one, which has reached only the disk. It
                // sets a value aside first, but not a tombstone.
                let set_aside = &self.world.hosts[node].set_aside;
                last.retain(|key, it| match it.value {
                    Some(_) => !(may_return(key) && set_aside.contains(&(*key, it.entry.version))),
                    None => !is_mirroring(key),
                });
                let checked = excuse.check(&last, &new, greatest, may_return, is_hidden);
                lost += checked.map_err(|why| format!("shard {shard} of node {node}: {why}"))?;
            }
        }
        self.history.tally.lost_weakly += lost;
        Ok(())
    }

    /// A node has read its logs. Checks that it has everything that it had before.
    fn served(&mut self, node: usize) -> Result<(), String> {
        let book = self.nodes[node].clone();
        self.check_logs(node)?;
        self.scan(node)?;
        self.coverage
            .hit_if(RarePath::PowerCutSurvived, book.lost_power);
        self.nodes[node] = NodeBook {
            is_damaged: false,
            lost_power: false,
            // While the disks have faults, a sync may fail and lose the writes it covers.
            lost_weakly: self.world.disk(node) != self.swarm.setup.disk,
            ..book
        };
        Ok(())
    }

    /// A node has refused to start. With damaged records that is right, and the node gets new
    /// disks. After disk faults it may try again. Otherwise it is an error.
    fn refused(&mut self, node: usize, shard: u8, error: &str) -> Result<(), String> {
        let book = &self.nodes[node];
        if book.is_damaged {
            self.coverage.hit(RarePath::DamageRefused);
            self.lose_disks(node);
        } else if !book.had_disk_faults {
            return Err(format!(
                "shard {shard} of node {node} refuses to start: {error}"
            ));
        }
        self.ended(node);
        self.mend(node);
        self.come_back(node);
        Ok(())
    }

    /// The process of a node has ended: its clients get no more answers.
    pub(super) fn ended(&mut self, node: usize) {
        self.note_end(node);
        self.clients.forget(node, &mut self.history);
        let last = |shard: &u8| self.world.last_core(node, *shard);
        let dropped = (0..self.swarm.setup.shards_of(node))
            .filter(|shard| last(shard).is_some_and(dropped_any));
        let book = &mut self.nodes[node];
        book.dropped.extend(dropped);
        book.founds = false;
        book.is_member = false;
    }

    /// Compares all records of a serving node with what was promised.
    pub(super) fn scan(&mut self, node: usize) -> Result<(), String> {
        let is_served = |state| matches!(state, NodeState::Serving | NodeState::Stopping);
        if !is_served(self.world.state(node)) || self.world.is_paused(node) {
            return Ok(());
        }
        let mut records = self.held(node);
        for account in &self.ledger.accounts {
            records.remove(&name(account.key));
        }
        records.retain(|key, _| !self.workload.has(key) && !self.pipelines.has(key));
        let (at, walls) = (self.world.now(), walls(&self.world));
        self.history.scan(node, &records, at, &walls)
    }

    /// All records of a node, tombstones included.
    pub(super) fn held(&self, node: usize) -> Held {
        let shards = 0..self.swarm.setup.shards_of(node);
        let shards = shards.filter_map(|shard| self.world.core(node, shard));
        shards
            .flat_map(|core| held_in(core.shard().store()))
            .collect()
    }

    /// All values in the stores of a node.
    pub(super) fn records(&self, node: usize) -> BTreeMap<Key, Found> {
        let wall_ms = self.world.clocks(node).wall_ms;
        let mut records = BTreeMap::new();
        for shard in 0..self.swarm.setup.shards_of(node) {
            let Some(core) = self.world.core(node, shard) else {
                continue;
            };
            records.extend(values_in(core.shard().store(), wall_ms));
        }
        records
    }

    fn outcome(self, verdict: Result<(), String>) -> Outcome {
        let mut coverage = self.coverage;
        let tally = self.history.tally;
        coverage.hit_if(RarePath::LifetimeOver, tally.expired > 0);
        coverage.hit_if(RarePath::UnknownApplied, tally.unknown_applied > 0);
        coverage.hit_if(RarePath::AppliedTwice, tally.repeated > 0);
        coverage.hit_if(RarePath::LostWeakly, tally.lost_weakly > 0);
        Outcome {
            verdict,
            faults: *self.world.tally(),
            coverage,
            history: tally,
            judged: self.workload.tally,
            events: self.world.steps(),
            simulated: self.world.now(),
            hash: self.world.digest(),
        }
    }
}

/// Whether an older record of a key may have come back: the shard has dropped writes that failed, or
/// tombstones for which there was no memory.
fn dropped_any(core: &Core) -> bool {
    let shard = core.shard();
    shard.counters().dropped_writes > 0 || shard.store().dropped_tombstones() > 0
}

/// Mean time between two bursts of calls on the objects of the workload. Calls make a seed slower,
/// so most of them go to the seeds with cuts, in which two hosts compete for a slot.
const fn use_pause(profile: Profile) -> Duration {
    Duration::from_millis(match profile {
        Profile::Ring | Profile::Mixed => 100,
        Profile::Log | Profile::Calm | Profile::Crashes => 250,
    })
}

/// The error of a run that stops at [`Manner::until`].
const STOPPED: &str = "stopped";

/// When clients send their first requests.
const START_OF_CLIENTS: Duration = Duration::from_millis(300);

/// When the first faults may happen.
const START_OF_FAULTS: Duration = Duration::from_millis(1_000);

/// Mean time between two requests on counters and locks.
const CALL_PAUSE: Duration = Duration::from_millis(120);

/// The longest time between two steady pipelines.
const PIPELINE_PAUSE_MAX: Duration = Duration::from_millis(1_500);

/// Time between two checks of all nodes.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// A run with more events than this is taken to hang.
const STEPS_MAX: u64 = 5_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression, found by seed 411991: after an orderly stop with a failed log, the next process
    /// read a wrong bit in the last batch and took it for a torn tail, as it should.
    #[test]
    fn a_failed_log_is_not_at_rest_after_an_orderly_stop() {
        let mut runs = (0..).map(Run::new);
        let mut run = runs
            .find(|run| run.swarm.setup.log.is_some())
            .expect("some seeds have logs");
        let mut stop = |is_broken: bool| {
            run.start(0);
            run.run_to(run.world.now() + Duration::from_secs(2))?;
            if is_broken {
                let mut mood = run.world.disk(0);
                mood.error_one_in = 1;
                run.world.set_disk(0, mood);
            }
            run.plan(Duration::ZERO, Todo::Ask);
            run.run_to(run.world.now() + Duration::from_secs(2))?;
            assert_eq!(run.is_poisoned(0), is_broken);
            run.plans = Agenda::new();
            assert!(run.world.leave(0));
            run.run_to(run.world.now() + Duration::from_secs(20))?;
            Ok::<_, String>(run.nodes[0].was_at_rest)
        };
        assert_eq!(stop(false), Ok(true));
        assert_eq!(stop(true), Ok(false));
    }
}
