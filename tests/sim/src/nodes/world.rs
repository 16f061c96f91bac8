//! One simulated network of hosts, with its clock. The same setup and the same calls give the same
//! run on every machine.
//!
//! Time passes only while the driver calls [`World::step`] or a method that runs it. `inject` holds
//! the faults, `life` starts and ends processes, and `turn` and `wire` do what `runtime` does
//! around a shard.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use engine::core::Core;
use engine::core::mail::Parcel;
use engine::request::Ticket;
use harness::random::Dice;
use proto::chord::invariant::MemberState;
use proto::chord::{FoundingRule, Phase};
use proto::message::{Answer, Request};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use storage::wal::recovery::RecoveryConfig;

use super::agenda::Agenda;
use super::drive::Drive;
use super::host::{Asked, Host, Input, Place, Seat, Stage};
use super::link::{Cargo, LinkId};
use super::net::{Net, Side};
use super::node_events::{NodeEvent, NodeState, Step};
use super::observe::DoubtWatch;
use super::room::Room;
use super::setup::{COMPARE_INTERVAL, Setup};
use super::swarm::Variant;
use super::tally::Tally;
use super::watch::{Digest, Line, Watcher};
use super::work::Work;
use crate::disk::DiskImage;

/// The simulated hosts and the network between them.
pub struct World {
    pub(super) setup: Setup,
    pub(super) variant: Variant,
    pub(super) names: Vec<NodeName>,
    /// Nanoseconds since the simulation began.
    pub(super) now: u64,
    pub(super) agenda: Agenda<Event>,
    pub(super) dice: Dice,
    /// Decides which visits find their seat taken. A world without visits keeps its course.
    pub(super) visit_dice: Dice,
    /// Decides when threads start, and where connections move.
    pub(super) thread_dice: Dice,
    /// The most spare threads of a process.
    pub(super) spare_threads: u8,
    /// The number of times that a connection has moved to another thread.
    pub(super) moves: u64,
    pub(super) hosts: Vec<Host>,
    pub(super) net: Net,
    pub(super) tally: Tally,
    pub(super) answers: VecDeque<(usize, Ticket, Answer<Vec<u8>>)>,
    pub(super) node_events: VecDeque<NodeEvent>,
    pub(super) ring_changed: bool,
    /// Messages for subscribers, each with its node.
    pub(super) pushes: VecDeque<(usize, Vec<u8>)>,
    pub(super) digest: Option<Digest>,
    pub(super) doubts: BTreeMap<Slot, DoubtWatch>,
    pub(super) work: Work,
    /// Whether a link ends at the shard with the number of its dialler, as between real hosts with equally many shards.
    pub(super) moves_links_home: bool,
    pub(super) room: Room,
    /// The time between two comparisons of the same copies.
    pub(super) compare_interval: Duration,
    pub(super) founding_rule: Option<FoundingRule>,
    watcher: Option<Watcher>,
    tickets: u64,
    steps: u64,
}

/// A client's connection to a shard. Its requests on a slot keep their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Connection {
    pub(super) node: usize,
    pub(super) shard: u8,
    /// The number in its tickets. The tickets of [`World::ask`] have 0.
    pub(super) number: u32,
}

impl Connection {
    /// The number of the connection that a ticket belongs to.
    pub(super) const fn number_of(ticket: Ticket) -> u32 {
        (ticket.0 >> 32) as u32
    }
}

/// A planned event.
pub(super) enum Event {
    /// A message arrives over a link.
    Carry {
        link: LinkId,
        toward: Side,
        number: u32,
        sent_at: u64,
        cargo: Cargo,
    },
    /// A link delivers the messages that were held back.
    Resume { link: LinkId, toward: Side },
    /// One end of a link has reached a deadline.
    Deadline {
        link: LinkId,
        side: Side,
        deadline: Deadline,
    },
    /// The mail of one turn of another shard of the same node arrives.
    Mail {
        to: Place,
        sent_at: u64,
        parcel: Parcel,
    },
    /// A disk job completes.
    Disk { to: Place, number: u64 },
    /// A shard's timer fires.
    Timer { to: Place },
    /// A shard looks whether another one stands still.
    Pulse { to: Place },
    /// A shard begins a planned turn.
    Turn { to: Place },
    /// A shard has memory for answers that wait.
    Grant { to: Place },
    /// A shard opens its sockets.
    Open { to: Place },
    /// A process that is stopping is checked for progress.
    Stopping { to: Place },
}

/// A state that one end of a link must reach in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Deadline {
    /// The connection is established.
    Dial,
    /// The handshake is complete.
    Shake,
    /// The other host's kernel acknowledges data again, which it has not done since this time.
    Stall(u64),
}

impl World {
    /// A world whose hosts have power, empty disks and no processes.
    #[must_use]
    pub fn new(setup: Setup) -> Self {
        let (mut dice, visit_dice) = (Dice::new(setup.seed), Dice::new(!setup.seed));
        let mut host = |node| {
            let drives = (0..setup.shards_of(node)).map(|_| Drive::new(dice.roll()));
            Host::new(drives.collect(), setup.disk)
        };
        let hosts = (0..setup.nodes).map(&mut host).collect();
        Self {
            names: (0..setup.nodes).map(Setup::name).collect(),
            variant: Variant::Usual,
            now: 0,
            agenda: Agenda::new(),
            hosts,
            net: Net::new(setup.nodes, setup.path),
            tally: Tally::default(),
            answers: VecDeque::new(),
            pushes: VecDeque::new(),
            node_events: VecDeque::new(),
            ring_changed: false,
            digest: None,
            doubts: BTreeMap::new(),
            work: Work::default(),
            moves_links_home: false,
            founding_rule: None,
            room: Room::default(),
            compare_interval: COMPARE_INTERVAL,
            watcher: None,
            tickets: 0,
            steps: 0,
            dice,
            visit_dice,
            thread_dice: Dice::new(setup.seed ^ 0x7e4d_5ba7),
            spare_threads: 0,
            moves: 0,
            setup,
        }
    }

    /// Hashes all inputs and outputs of the shards from now on.
    pub fn hash(&mut self) {
        self.digest = Some(Digest::new());
    }

    /// The hash so far; `None` unless [`World::hash`] was called.
    #[must_use]
    pub fn digest(&self) -> Option<u64> {
        self.digest.map(Digest::value)
    }

    /// Calls `watcher` with a line of text for every event from now on.
    pub fn watch(&mut self, watcher: Watcher) {
        self.watcher = Some(watcher);
    }

    #[must_use]
    pub const fn setup(&self) -> &Setup {
        &self.setup
    }

    /// Time since the simulation began.
    #[must_use]
    pub const fn now(&self) -> Duration {
        Duration::from_nanos(self.now)
    }

    /// The time of the next event.
    #[must_use]
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.agenda.next_at().map(Duration::from_nanos)
    }

    /// The number of events so far.
    #[must_use]
    pub const fn steps(&self) -> u64 {
        self.steps
    }

    /// The faults that took effect so far.
    #[must_use]
    pub const fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Runs the next event. Returns `None` when none is planned.
    pub fn step(&mut self) -> Option<Step> {
        let (at, event) = self.agenda.pop()?;
        self.now = at;
        self.steps += 1;
        self.ring_changed = false;
        match event {
            Event::Carry {
                link,
                toward,
                number,
                sent_at,
                cargo,
            } => self.carry(link, toward, number, sent_at, cargo),
            Event::Resume { link, toward } => self.resume_link(link, toward),
            Event::Deadline {
                link,
                side,
                deadline,
            } => self.miss_deadline(link, side, deadline),
            Event::Mail {
                to,
                sent_at,
                parcel,
            } => self.bring_mail(to, sent_at, parcel),
            Event::Disk { to, number } => self.end_job(to, number),
            Event::Timer { to } => self.ring_timer(to),
            Event::Pulse { to } => self.take_pulses(to),
            Event::Turn { to } => self.begin_turn(to),
            Event::Grant { to } => self.deliver(to, Input::Grant),
            Event::Open { to } => self.open_core(to),
            Event::Stopping { to } => self.go_down(to),
        }
        Some(Step {
            at: self.now(),
            ring_changed: self.ring_changed,
        })
    }

    /// Runs all events up to `at` and sets the clock to `at`.
    pub(crate) fn run_to(&mut self, at: Duration) {
        let at = super::net::nanos(at);
        while self.agenda.next_at().is_some_and(|next| next <= at) {
            self.step();
        }
        self.now = self.now.max(at);
    }

    /// Runs all events within the next `time`.
    pub fn run_for(&mut self, time: Duration) {
        self.run_to(self.now() + time);
    }

    /// Sets the clock to `at`, which must not be after the next event, without running anything.
    pub fn wait_until(&mut self, at: Duration) {
        let at = super::net::nanos(at);
        assert!(
            self.agenda.next_at().is_none_or(|next| next >= at),
            "the clock must not skip an event"
        );
        self.now = self.now.max(at);
    }

    /// Sends a client's request to a shard. Returns `None` unless the node serves clients.
    pub fn ask(&mut self, node: usize, shard: u8, request: Asked) -> Option<Ticket> {
        let place = self.serving_place(node, shard)?;
        let ticket = self.ticket();
        self.deliver(place, Input::Ask(ticket, request));
        Some(ticket)
    }

    /// The same over a connection. The shard reads all requests of this moment in one turn.
    pub(super) fn ask_on(
        &mut self,
        connection: Connection,
        request: Request<Vec<u8>>,
    ) -> Option<Ticket> {
        let place = self.serving_place(connection.node, connection.shard)?;
        let ticket = Ticket(u64::from(connection.number) << 32 | self.ticket().0);
        self.deliver_later(place, Input::Ask(ticket, Asked::Key(request)));
        Some(ticket)
    }

    fn serving_place(&self, node: usize, shard: u8) -> Option<Place> {
        let process = self.hosts[node].process.as_ref()?;
        (process.stage == Stage::Serving).then(|| Place::new(node, shard, process.boot))
    }

    /// Sends an operator's request to a node. The answer comes as [`NodeEvent::Admin`]. Returns
    /// `None` until the node has begun to serve.
    #[cfg(test)]
    pub(crate) fn operate(
        &mut self,
        node: usize,
        request: engine::operators::AdminRequest,
    ) -> Option<Ticket> {
        self.tell(node, |ticket| Input::Admin(ticket, request))
    }

    /// Gives an input to shard 0 of a node, if the node serves.
    pub(super) fn tell(
        &mut self,
        node: usize,
        input: impl FnOnce(Ticket) -> Input,
    ) -> Option<Ticket> {
        let process = self.hosts[node].process.as_ref()?;
        if process.stage < Stage::Serving {
            return None;
        }
        let place = Place::new(node, 0, process.boot);
        let ticket = self.ticket();
        self.deliver(place, input(ticket));
        Some(ticket)
    }

    /// Gives an input to all shards of a node, if they have read their logs.
    pub(super) fn tell_all(&mut self, node: usize, input: fn() -> Input) {
        let host = &self.hosts[node];
        let boot = host.boots;
        if host
            .process
            .as_ref()
            .is_some_and(|it| it.stage > Stage::Recovering)
        {
            for shard in 0..self.setup.shards_of(node) {
                self.deliver(Place::new(node, shard, boot), input());
            }
        }
    }

    /// The shards of all processes.
    pub(super) fn shards(&self) -> impl Iterator<Item = &Core> {
        let processes = self.hosts.iter().filter_map(|host| host.process.as_ref());
        processes
            .flat_map(|process| &process.seats)
            .map(|seat| &seat.core)
            .filter(|core| !core.is_spare())
    }

    /// The next answer to a client, with the node that gave it.
    pub fn poll_answer(&mut self) -> Option<(usize, Ticket, Answer<Vec<u8>>)> {
        self.answers.pop_front()
    }

    pub(crate) fn poll_event(&mut self) -> Option<NodeEvent> {
        self.node_events.pop_front()
    }

    #[must_use]
    pub fn state(&self, node: usize) -> NodeState {
        let host = &self.hosts[node];
        match host.process.as_ref().map(|process| process.stage) {
            None if host.has_power => NodeState::Down,
            None => NodeState::Off,
            Some(Stage::Recovering | Stage::Opening) => NodeState::Recovering,
            Some(Stage::Serving) => NodeState::Serving,
            Some(_) => NodeState::Stopping,
        }
    }

    /// Whether the process of a node is paused, or one of its threads.
    #[must_use]
    pub(crate) fn is_paused(&self, node: usize) -> bool {
        let process = self.hosts[node].process.as_ref();
        process.is_some_and(|process| {
            process.is_paused || process.seats.iter().any(|it| it.thread.is_blocked())
        })
    }

    /// A shard of a node; `None` when its process does not run.
    #[must_use]
    pub fn core(&self, node: usize, shard: u8) -> Option<&Core> {
        let process = self.hosts[node].process.as_ref()?;
        process.seats.get(usize::from(shard)).map(|seat| &seat.core)
    }

    /// A shard of the last process that has ended after it had read its log.
    #[must_use]
    pub(crate) fn last_core(&self, node: usize, shard: u8) -> Option<&Core> {
        self.hosts[node].last[usize::from(shard)].as_ref()
    }

    /// The files of a shard, and what a recovery has to know about them; `None` without a log.
    pub(super) fn log(&self, node: usize, shard: u8) -> Option<(DiskImage, RecoveryConfig)> {
        let config = self.setup.shard(&self.names[node], shard, Vec::new(), 0);
        let files = self.hosts[node].drives[usize::from(shard)].image();
        Some((files, config.log?.recovery()))
    }

    /// The current readings of a node's clocks.
    #[must_use]
    pub fn clocks(&self, node: usize) -> Now {
        self.hosts[node].now(self.now)
    }

    /// Milliseconds by which a host's wall clock is ahead of true time.
    #[must_use]
    pub(crate) fn ahead_ms(&self, node: usize) -> i64 {
        self.hosts[node].clock.ahead_ms(self.now)
    }

    /// The ring pointers of all members whose processes run, paused ones included.
    #[must_use]
    pub(crate) fn member_states(&self) -> Vec<MemberState> {
        let nodes = 0..self.setup.nodes;
        let rings = nodes.filter_map(|node| self.core(node, 0)?.ring());
        let states = rings.flat_map(|ring| {
            ring.snapshots().map(|member| MemberState {
                id: member.me.id(),
                predecessor: member.predecessor.map(|peer| peer.id()),
                successors: member
                    .successors
                    .iter()
                    .map(proto::peer::Peer::id)
                    .collect(),
                live: member.phase == Phase::Member,
            })
        });
        states.collect()
    }

    pub(super) const fn has_watcher(&self) -> bool {
        self.watcher.is_some()
    }

    pub(super) const fn is_observed(&self) -> bool {
        self.watcher.is_some() || self.digest.is_some()
    }

    pub(super) fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    pub(super) fn seat(&mut self, place: Place) -> Option<&mut Seat> {
        self.hosts[usize::from(place.node)].seat(place)
    }

    /// Reports a line to the watcher. Without a watcher, `tell` is not called.
    pub(super) fn note<T: fmt::Display>(
        &mut self,
        node: usize,
        shard: Option<u8>,
        tell: impl FnOnce() -> T,
    ) {
        let Some(watcher) = &mut self.watcher else {
            return;
        };
        let text = tell().to_string();
        watcher(&Line {
            at: Duration::from_nanos(self.now),
            node,
            shard,
            text: &text,
        });
    }
}
