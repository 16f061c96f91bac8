//! Whole nodes of several cores each, driven in memory on virtual time. Frames, mail and disk jobs
//! are carried out in the order in which they were asked for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::chord::{ChordConfig, Pace, RouterConfig};
use proto::codec;
use proto::copy_rules::Zone;
use proto::frame::Frame;
use proto::id::Id;
use proto::message::level::FEATURE_FORMAT_3;
use proto::message::{Answer, LookupAnswer, LookupMode, Request, Role};
use proto::peer::{NodeName, RingParams};
use proto::slot::Slot;
use proto::time::Now;
use replication::ReplicaConfig;
use storage::shard::ShardConfig;
use storage::wal::disk::DiskJob;
use storage::wal::memory_disk::MemoryDisk;
use storage::wal::settings::{LogConfig, SyncPolicy};

use super::core::{Core, CoreConfig};
use super::operators::{AdminAnswer, AdminRequest};
use super::request::Ticket;
use crate::core::effect::Effect;
use crate::core::mail::Parcel;

/// A place frames go to: node, core.
type Place = (usize, u8);

enum Event {
    Frames {
        to: Place,
        link: u64,
        frames: Vec<u8>,
    },
    Answers {
        to: Place,
        from: usize,
        frames: Vec<u8>,
    },
    Mail {
        from: Place,
        to: u8,
        parcel: Parcel,
    },
    Unreachable {
        to: Place,
        name: NodeName,
    },
    Disk {
        to: Place,
        job: DiskJob,
    },
}

/// Nodes and what travels between them.
pub(super) struct TestNet {
    slots: Vec<Slot>,
    nodes: Vec<Option<Vec<Core>>>,
    cores: u8,
    pub(super) now_ms: u64,
    events: VecDeque<Event>,
    /// Requests that have no answer yet.
    open: BTreeSet<Ticket>,
    answers: BTreeMap<Ticket, Answer<Vec<u8>>>,
    /// Reads whose front was told that the answer takes a while.
    later: BTreeSet<Ticket>,
    admin: BTreeMap<Ticket, AdminAnswer>,
    closed: Vec<String>,
    /// Frames sent to the peers of [`TestNet::inject`].
    replies: Vec<u8>,
    tickets: u64,
    sync: Option<SyncPolicy>,
    /// The disk of each core.
    pub(super) disks: BTreeMap<Place, MemoryDisk>,
    /// Jobs that wait until the disks are free.
    held_jobs: Vec<Event>,
    pub(super) are_disks_stuck: bool,
    /// The mail of node 0 that waits while its cores hear nothing from each other.
    held_mail: Option<Vec<Event>>,
    /// No mail finds room in any mailbox.
    pub(super) are_mailboxes_full: bool,
    /// No node receives the answers of its peers.
    pub(super) are_answers_lost: bool,
    /// Whether a frame of this node and kind does not arrive. If it has requests on keys, it may later.
    pub(super) delays: fn(usize, u8) -> bool,
    pub(super) delayed_requests: Vec<(Place, u64, Vec<u8>)>,
}

impl TestNet {
    /// `nodes` nodes of `cores` cores; all but the first join through the first, at once.
    pub(super) fn new(nodes: usize, cores: u8) -> Self {
        Self::with_logs(nodes, cores, None)
    }

    /// [`TestNet::new`] with a log for every core.
    pub(super) fn with_logs(nodes: usize, cores: u8, sync: Option<SyncPolicy>) -> Self {
        Self::with_slots(nodes, cores, sync, Slot::all().collect())
    }

    /// Starts a ring with only some slots, which move much faster.
    pub(super) fn with_slots(
        nodes: usize,
        cores: u8,
        sync: Option<SyncPolicy>,
        slots: Vec<Slot>,
    ) -> Self {
        let mut net = Self {
            slots,
            nodes: Vec::new(),
            cores,
            now_ms: 1_000_000,
            events: VecDeque::new(),
            open: BTreeSet::new(),
            answers: BTreeMap::new(),
            later: BTreeSet::new(),
            admin: BTreeMap::new(),
            closed: Vec::new(),
            replies: Vec::new(),
            tickets: 0,
            sync,
            disks: BTreeMap::new(),
            held_jobs: Vec::new(),
            are_disks_stuck: false,
            held_mail: None,
            are_mailboxes_full: false,
            are_answers_lost: false,
            delays: |_, _| false,
            delayed_requests: Vec::new(),
        };
        net.nodes = (0..nodes).map(|_| None).collect();
        (0..nodes).for_each(|node| net.start(node));
        net
    }

    /// Starts a node on what its disks hold.
    pub(super) fn start(&mut self, node: usize) {
        self.nodes[node] = Some(self.build(node));
        for core in 0..self.cores {
            let files = self.disks.entry((node, core)).or_default().files();
            self.on((node, core), |core, now| core.recover(&files, now));
        }
        self.deliver();
        // A node that starts dials the others.
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.on((other, 0), |core, _| {
                let met = core.handle_hello(&name(node), FEATURE_FORMAT_3, false);
                met.expect("all nodes have the same version");
            });
        }
        self.on((node, 0), Core::start);
    }

    fn build(&self, node: usize) -> Vec<Core> {
        let bootstrap = if node == 0 { Vec::new() } else { vec![name(0)] };
        (0..self.cores)
            .map(|core| {
                let mut config = config(node, core, self.cores, &bootstrap);
                config.slots.clone_from(&self.slots);
                config.log = self.sync.map(|sync| log(node, core, sync));
                Core::new(config)
            })
            .collect()
    }

    /// The disks carry out the jobs that they got while they were stuck.
    pub(super) fn free_disks(&mut self) {
        self.are_disks_stuck = false;
        self.events.extend(std::mem::take(&mut self.held_jobs));
        self.deliver();
    }

    /// Holds back the mail between the cores of node 0.
    pub(super) fn hold_mail(&mut self) {
        self.held_mail = Some(Vec::new());
    }

    /// Lets that mail go on, in its order.
    pub(super) fn free_mail(&mut self) {
        self.events
            .extend(self.held_mail.take().into_iter().flatten());
    }

    pub(super) fn free_requests(&mut self) {
        for (to, link, frame) in std::mem::take(&mut self.delayed_requests) {
            self.deliver_frames(to, link, &frame);
        }
    }

    /// Lets everything arrive and `ms` milliseconds pass.
    pub(super) fn run(&mut self, ms: u64) {
        let end = self.now_ms + ms;
        loop {
            self.deliver();
            let due = self
                .cores()
                .filter_map(|place| self.core(place)?.poll_timeout())
                .min();
            let due_ms = due.map_or(u64::MAX, |due| {
                u64::try_from(due.as_millis()).unwrap_or(end) + 1
            });
            if due_ms > end {
                self.now_ms = end;
                return;
            }
            self.now_ms = self.now_ms.max(due_ms);
            for place in self.cores().collect::<Vec<_>>() {
                let now = self.now();
                let is_due = self.core(place).and_then(Core::poll_timeout);
                if is_due.is_some_and(|due| due <= now.mono) {
                    self.on(place, Core::handle_timeout);
                }
            }
        }
    }

    /// Ends a node without a word.
    pub(super) fn kill(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    /// A client's request at a core, and its answer within `ms` milliseconds.
    pub(super) fn ask(
        &mut self,
        place: Place,
        request: Request<&[u8]>,
        ms: u64,
    ) -> Answer<Vec<u8>> {
        let ticket = self.begin(place, request);
        self.wait(ticket, ms)
    }

    /// A client's request at a core, whose answer is not waited for.
    pub(super) fn begin(&mut self, place: Place, request: Request<&[u8]>) -> Ticket {
        let ticket = self.ticket();
        self.open.insert(ticket);
        self.on(place, |core, now| {
            core.handle_request(ticket, request, now);
        });
        ticket
    }

    /// The same for several requests of one connection, which arrive in one turn.
    pub(super) fn begin_all(&mut self, place: Place, requests: &[Request<&[u8]>]) -> Vec<Ticket> {
        let tickets = Vec::from_iter(requests.iter().map(|_| self.ticket()));
        self.open.extend(&tickets);
        self.on(place, |core, now| {
            for (ticket, request) in tickets.iter().zip(requests) {
                core.handle_request(*ticket, *request, now);
            }
        });
        tickets
    }

    /// The owner of a position, as a core finds it within `ms` milliseconds.
    pub(super) fn find(
        &mut self,
        place: Place,
        target: Id,
        mode: LookupMode,
        ms: u64,
    ) -> LookupAnswer {
        let ticket = self.ticket();
        self.open.insert(ticket);
        self.on(place, |core, now| {
            core.handle_lookup(ticket, target, mode, now);
        });
        match self.wait(ticket, ms) {
            Answer::Owner(answer) => *answer,
            other => panic!("no owner of {target:?}, {mode:?}: {other:?}"),
        }
    }

    /// The answer to a request, once, when it has come.
    pub(super) fn answer(&mut self, ticket: Ticket) -> Option<Answer<Vec<u8>>> {
        self.answers.remove(&ticket)
    }

    /// Whether the front was told that the answer to a read takes a while.
    pub(super) fn is_later(&self, ticket: Ticket) -> bool {
        self.later.contains(&ticket)
    }

    fn wait(&mut self, ticket: Ticket, ms: u64) -> Answer<Vec<u8>> {
        for _ in 0..ms {
            if let Some(answer) = self.answer(ticket) {
                return answer;
            }
            self.run(1);
        }
        panic!("{ticket:?} got no answer within {ms} ms");
    }

    /// An operator's request to a node.
    pub(super) fn operate(&mut self, node: usize, request: AdminRequest) -> AdminAnswer {
        let ticket = self.ticket();
        self.on((node, 0), |core, now| {
            core.handle_admin(ticket, request, now);
        });
        for _ in 0..10_000 {
            if let Some(answer) = self.admin.remove(&ticket) {
                return answer;
            }
            self.run(1);
        }
        panic!("{request:?} at {node} got no answer");
    }

    /// A frame from a peer as if it had come over a link of its own.
    pub(super) fn inject(&mut self, to: Place, from: &NodeName, role: Role, frame: &[u8]) {
        for frame in whole(frame) {
            self.on(to, |core, now| {
                core.handle_frames(STRANGER, from, role, [frame], now);
            });
        }
        self.deliver();
    }

    /// The frames that were sent to such peers since the last call.
    pub(super) fn take_replies(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.replies)
    }

    /// Why links were closed so far.
    pub(super) fn closed(&self) -> &[String] {
        &self.closed
    }

    /// A core that lives.
    pub(super) fn core(&self, (node, core): Place) -> Option<&Core> {
        self.nodes[node]
            .as_ref()
            .map(|cores| &cores[usize::from(core)])
    }

    pub(super) fn now(&self) -> Now {
        Now::at_ms(self.now_ms)
    }

    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn cores(&self) -> impl Iterator<Item = Place> + use<> {
        let cores = self.cores;
        (0..self.nodes.len()).flat_map(move |node| (0..cores).map(move |core| (node, core)))
    }

    /// Hands something to a core and collects what it wants done.
    pub(super) fn on(&mut self, place: Place, hand: impl FnOnce(&mut Core, Now)) {
        let now = self.now();
        let Some(cores) = &mut self.nodes[place.0] else {
            return;
        };
        let core = &mut cores[usize::from(place.1)];
        hand(core, now);
        while let Some(output) = core.poll_effect() {
            match output {
                Effect::Send { to, frames } => self.events.push_back(send(place, &to, frames)),
                Effect::Reply {
                    link: STRANGER,
                    frames,
                } => self.replies.extend(frames),
                Effect::Reply { link, frames } => self.events.push_back(Event::Answers {
                    to: dialler(link),
                    from: place.0,
                    frames,
                }),
                Effect::Answers(answers) => answers.each(|ticket, answer| {
                    assert!(self.open.remove(&ticket), "{ticket:?} is answered twice");
                    self.answers.insert(ticket, answer.into_owned());
                }),
                Effect::Later(ticket) => drop(self.later.insert(ticket)),
                Effect::Admin { ticket, answer } => drop(self.admin.insert(ticket, answer)),
                Effect::Mail { to, parcel } => self.events.push_back(Event::Mail {
                    from: place,
                    to,
                    parcel,
                }),
                Effect::Disk(job) => self.events.push_back(Event::Disk { to: place, job }),
                Effect::Close { reason, .. } => self.closed.push(reason),
                // Its messages arrive at once or never.
                Effect::EndIfStuck { .. } | Effect::Level(_) | Effect::Push(_) => {}
            }
        }
    }

    fn deliver(&mut self) {
        while let Some(event) = self.events.pop_front() {
            match event {
                Event::Frames { to, link, frames } => self.deliver_frames(to, link, &frames),
                Event::Answers { .. } if self.are_answers_lost => {}
                Event::Answers { to, from, frames } => {
                    let from = name(from);
                    for frame in whole(&frames) {
                        self.on(to, |core, now| {
                            core.handle_answer(&from, &frame, now)
                                .expect("peers keep the rules");
                        });
                    }
                }
                Event::Mail { from: (0, _), .. } if self.held_mail.is_some() => {
                    self.held_mail.get_or_insert_default().push(event);
                }
                Event::Mail { from, to, parcel } if self.are_mailboxes_full => {
                    let mut kept = None;
                    self.on(from, |core, now| {
                        kept = core.handle_returned_parcel(parcel, now);
                    });
                    if let Some(kept) = kept {
                        self.on((from.0, to), |core, now| core.handle_parcel(kept, now));
                    }
                }
                Event::Mail { from, to, parcel } => {
                    self.on((from.0, to), |core, now| core.handle_parcel(parcel, now));
                }
                Event::Unreachable { to, name } => {
                    self.on(to, |core, now| core.handle_unreachable(&name, false, now));
                }
                Event::Disk { .. } if self.are_disks_stuck => self.held_jobs.push(event),
                Event::Disk { to, job } => {
                    let done = self.disks.entry(to).or_default().carry_out(job);
                    self.on(to, |core, now| core.handle_disk(done, now));
                }
            }
        }
    }

    fn deliver_frames(&mut self, to: Place, link: u64, frames: &[u8]) {
        let from = dialler(link);
        if self.nodes.get(to.0).is_none_or(Option::is_none) {
            let name = name(to.0);
            return self.events.push_back(Event::Unreachable { to: from, name });
        }
        let speaker = name(from.0);
        for frame in whole(frames) {
            let kind = frame.header.kind;
            if !(self.delays)(from.0, kind) {
                self.on(to, |core, now| {
                    core.handle_frames(link, &speaker, Role::Node, [frame], now);
                });
            } else if codec::kind::is_on_key(kind) || kind == codec::kind::RUN {
                self.delayed_requests.push((to, link, frame.bytes.to_vec()));
            }
        }
    }
}

/// Frames leave over the link of (node, core) and arrive at the core of the same number, rotated by
/// the dialling node, so that all cores get links.
fn send(from: Place, to: &NodeName, frames: Vec<u8>) -> Event {
    let node = usize::from(to.port() - PORT);
    let link = (from.0 as u64) << 8 | u64::from(from.1);
    Event::Frames {
        to: (node, from.1),
        link,
        frames,
    }
}

fn dialler(link: u64) -> Place {
    let core = u8::try_from(link & 0xff).expect("a core number");
    (usize::try_from(link >> 8).expect("a node number"), core)
}

fn whole(frames: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    codec::frames(frames).map(|frame| frame.expect("cores send whole frames"))
}

/// The name of a node.
pub(super) fn name(node: usize) -> NodeName {
    let port = PORT + u16::try_from(node).expect("few nodes");
    NodeName::parse(&format!("127.0.0.1:{port}")).expect("a name")
}

/// The parameters of the test ring.
pub(super) fn params() -> RingParams {
    RingParams {
        ring: "test".into(),
        successors: 4,
        virtual_nodes_max: 4,
        value_max: 1_000,
    }
}

/// Settings for a host that keeps no copies on others.
pub(super) fn no_copies() -> ReplicaConfig {
    ReplicaConfig {
        copies: 1,
        write_quorum: 1,
        write_quorum_min: 1,
        zone: Zone::default(),
        compare_interval: Duration::from_secs(60),
        reach_timeout: Duration::from_millis(500),
        repair_delay: Duration::ZERO,
        repair_rate: u64::MAX,
    }
}

/// The configuration of a shard.
pub(super) const fn shard() -> ShardConfig {
    ShardConfig {
        memory_max: 1 << 24,
        tombstone_age_ms: 86_400_000,
        seed: 1,
    }
}

/// The configuration of a core.
pub(super) fn config(node: usize, core: u8, cores: u8, bootstrap: &[NodeName]) -> CoreConfig {
    let name = name(node);
    CoreConfig {
        core,
        cores,
        params: params(),
        name: name.clone(),
        virtual_nodes: 1,
        chord: ChordConfig {
            params: params(),
            stabilize_interval: Duration::from_secs(1),
            finger_bits: 4,
            pace: Pace::Adaptive,
            bootstrap: bootstrap.to_vec(),
            cluster_port: 0,
        },
        router: RouterConfig::new(params(), name),
        shard: shard(),
        copies: no_copies(),
        slots: Slot::all().collect(),
        log: None,
        request_deadline: Duration::from_secs(5),
        operations_max: 1_000,
        operations_bytes_max: 1 << 20,
        seed: node as u64,
    }
}

fn log(node: usize, core: u8, sync: SyncPolicy) -> LogConfig {
    LogConfig {
        node: node as u64,
        shard: u16::from(core),
        segment_bytes: 256 * 1024,
        sync,
        space_percent: 200,
        seed: node as u64,
    }
}

/// The link of the peers of [`TestNet::inject`].
const STRANGER: u64 = u64::MAX;
const PORT: u16 = 9_000;
