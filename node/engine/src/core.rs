//! The engine of one thread, which is a shard of its node unless it is spare (`threads`). It passes each input to the state machine that it concerns (peers, ring,
//! router, gateway, owner, formats, scans or operators), and passes their outputs to each other and to
//! the outbox. Each request on a key passes through `admission`.
//!
//! Drain rule: after any call that takes `&mut self`, call [`Core::poll_effect`] until it returns
//! `None`, then [`Core::poll_timeout`], and call [`Core::handle_timeout`] when that moment comes.
//! Calls may be batched: draining once after several keeps frames for one peer together.

mod admission;
mod builder;
mod confirming;
mod copies;
mod exchange;
mod formats;
mod frames;
mod health;
mod inbound;
mod inbox;
mod lazy;
#[cfg(test)]
mod mail_tests;
mod paths;
mod probation;
#[cfg(test)]
mod query_tests;
pub mod room;
mod runs;
mod seconding;
#[cfg(test)]
mod tests;
mod threads;
mod time;
pub mod visits;
#[cfg(test)]
mod vote_tests;

use std::collections::BTreeMap;
use std::time::Duration;

use proto::chord::{Ring, Router};
use proto::codec::Decoder;
use proto::copy_rules::Zone;
use proto::key::{Key, slot_of_database};
use proto::limits::THREADS_MAX;
use proto::message::RequestIds;
use proto::message::copies::Copied;
use proto::message::health::ClockState;
use proto::message::scan::Tally;
use proto::peer::{NodeName, Peer};
use proto::roster::Remembered;
use proto::slot::{Slot, SlotSet};
use proto::time::{Now, earliest};
use replication::{CopiesReport, DoubtReport, Replica, ReplicaConfig, SharedView};
use storage::pool::Lender;
use storage::shard::Shard;
use storage::wal::cipher::Encryption;
use storage::wal::disk::DiskDone;
use storage::wal::recovery::FoundFile;
use storage::wal::sharing::DiskShare;

pub use self::builder::{Builder, Leases, StoredLevels};
use self::effect::Effect;
pub use self::frames::BrokenRule;
use self::lazy::Lazy;
use super::counters::Counters;
use super::gateway::Gateway;
pub use super::gateway::OPERATIONS_MAX;
use super::operators::inquiries::Inquiries;
use super::operators::{AdminAnswer, AdminRequest, Operators};
use super::owner::{Owner, OwnerConfig};
use super::request::Ticket;
use super::scan::pager::Pager;
use super::scan::{ScanError, ScanRequest, Scans};
use crate::cluster::clock::RingClock;
use crate::cluster::clock::hold::Hold;
use crate::cluster::formats::{Capabilities, Formats};
use crate::cluster::peers::Peers;
use crate::cluster::peers::tunnels::Tunnels;
use crate::cluster::roster::Roster;
pub use crate::config::{CoreConfig, ShardRenewal};
use crate::ids::{TAG_CRAWL, TAG_HEALTH, TAG_RING, TAG_ROUTER, TAG_SCAN};
use crate::latency::Histogram;
use crate::outbox::Outbox;
pub use crate::outbox::{effect, mail};
use crate::read_batches::ReadBatches;
use crate::threads::Running;

/// One shard of a node. The module's documentation has the drain rule.
pub struct Core {
    config: CoreConfig,
    decoder: Decoder,
    ring: Option<Lazy<Ring>>,
    peers: Peers,
    tunnels: Tunnels,
    /// The peers on probation, each with the end of it.
    probations: BTreeMap<NodeName, Duration>,
    router: Router,
    gateway: Gateway,
    owner: Lazy<Owner>,
    read_batches: ReadBatches,
    operators: Operators,
    inquiries: Inquiries,
    seconding: seconding::Wait,
    clock: RingClock,
    hold: Hold,
    formats: Formats,
    capabilities: Capabilities,
    roster: Option<Box<Roster>>,
    scans: Scans,
    pager: Pager,
    outbox: Outbox,
    view: SharedView,
    /// When the neighbours of this node in the ring have last changed, in monotonic time.
    pub ring_changed_at: Duration,
    /// When another node has last taken slots from this one, in monotonic time.
    pub slots_lost_at: Duration,
    /// The own slots of the last view in which each own member knew its arc, and whether that is the present view.
    own_slots: (SlotSet, bool),
    /// Requests that other shards have not answered yet: those of clients, and all.
    handed_over: (usize, usize),
    running: Running,
    /// On shard 0: the requests that the spare threads have counted.
    spare_requests: Histogram,
    /// For each thread, the number of its last parcel that this one has handled.
    parcels_handled: Vec<u64>,
    /// The buffer for the outcomes of the queries in this shard's visits.
    visit_outcomes: Vec<u8>,
    counters: Counters,
    now: Now,
}

impl Core {
    /// The disk has much room, so the open log of a small store may be compacted late.
    pub fn note_disk_room(&mut self) {
        self.owner.note_disk_room();
    }

    /// The file system has no room at the start. Call this before [`Core::start`].
    pub fn note_full_disk(&mut self) {
        self.owner.note_full_disk();
    }

    /// Lets a new shard share `repair_rate` with the other shards of its node.
    pub fn share_rate(&mut self, booker: replication::Booker) {
        self.owner.replica.share_rate(booker);
    }

    /// Lets a new shard borrow memory from the other shards of its node.
    pub fn join_pool(&mut self, lender: Lender) {
        self.owner.join_pool(Some(lender));
    }

    /// Tells the log its share of the host's disk. Call this before [`Core::poll_effect`].
    #[inline]
    pub fn share_disk(&mut self, share: DiskShare) {
        // A log that waits for the batches of others has one in flight itself, whose end is an input.
        if self.owner.without_effects().share_disk(share) {
            self.owner.note_changed();
        }
    }

    /// Makes a shard that has not started yet. Only shard 0 has the ring.
    #[must_use]
    pub fn new(config: CoreConfig) -> Self {
        assert!(
            config.operations_max <= OPERATIONS_MAX,
            "request ids tell at most 2^16 operations apart"
        );
        assert!(
            !config.is_spare() || config.log.is_none(),
            "a spare thread has no log"
        );
        let (shard, name, seed) = (config.thread, &config.name, config.seed);
        let make_ring = || {
            let mut ring = Ring::new(
                &config.chord,
                name,
                config.virtual_nodes,
                shard,
                TAG_RING,
                seed,
            );
            ring.use_detector();
            ring
        };
        // Late answers may come to the lookups of an earlier run: use other numbers than that run.
        let first = (seed >> 32) as u32;
        let router_ids = RequestIds::new(shard, TAG_ROUTER, 0).starting_after(first);
        let owner = OwnerConfig {
            shard,
            shards: config.shards,
            id_high: Peer::derive(&config.params, name, 0).map_or(0, |peer| peer.id().high()),
            store: config.store,
            value_max: config.params.value_max,
            log: config.log,
            request_deadline: config.request_deadline,
            waits_max: config.operations_max,
            waits_bytes_max: config.operations_bytes_max,
        };
        let slots = config.slots.iter().copied();
        let slots = slots.filter(|slot| slot.shard(config.shards) == shard);
        let mut replica = Replica::new(config.copies, &config.params, name, slots.collect());
        replica.share_budgets(config.shards);
        let mut owner = Owner::new(owner, replica);
        owner.members = config.virtual_nodes.into();
        owner.programs.time_max = (config.copies.reach_timeout / 5).min(PROGRAM_TIME_MAX);
        let formats = Formats::new();
        Self {
            decoder: Decoder::new(config.params.clone()),
            ring: (shard == 0).then(make_ring).map(Lazy::new),
            peers: Peers::new(name.clone(), config.copies.reach_timeout),
            tunnels: Tunnels::default(),
            probations: BTreeMap::new(),
            router: Router::new(config.router.clone(), router_ids, seed ^ u64::from(shard)),
            gateway: Gateway::new(&config, formats.capabilities()),
            owner: Lazy::new(owner),
            read_batches: ReadBatches::default(),
            operators: Operators::new(RequestIds::new(shard, TAG_CRAWL, 0)),
            inquiries: Inquiries::new(RequestIds::new(shard, TAG_HEALTH, 0)),
            seconding: seconding::Wait::default(),
            clock: RingClock::new(shard == 0),
            hold: Hold::default(),
            capabilities: formats.capabilities(),
            formats,
            roster: None,
            scans: Scans::new(RequestIds::new(shard, TAG_SCAN, 0)),
            pager: Pager::default(),
            outbox: Outbox::new(shard),
            view: SharedView::default(),
            ring_changed_at: Duration::ZERO,
            slots_lost_at: Duration::ZERO,
            own_slots: Default::default(),
            handed_over: (0, 0),
            running: Running::at_start_of(&config),
            spare_requests: Histogram::default(),
            parcels_handled: vec![0; THREADS_MAX],
            visit_outcomes: Vec::new(),
            counters: Counters::default(),
            now: Now::default(),
            config,
        }
    }

    /// Begins to read the log, if there is one. `files` are the files in this shard's folder.
    /// Call [`Core::start`] once [`Core::is_recovered`] is true.
    pub fn recover(&mut self, files: &[FoundFile], encryption: Option<Encryption>, now: Now) {
        self.now = now;
        self.owner.recover(files, encryption);
        self.owner
            .keep_expired(self.clock.state() == ClockState::Comparing);
    }

    /// Whether the log is open, or the configuration asks for none.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        self.owner.is_recovered()
    }

    /// Starts or joins the ring; only shard 0 has anything to do.
    pub fn start(&mut self, now: Now) {
        assert!(self.is_recovered(), "a shard first reads its log");
        self.now = now;
        if let Some(ring) = &mut self.ring {
            ring.remember_hosts(&self.owner.group_hosts(), now);
            ring.start(now);
        }
    }

    /// Gives shard 0 a roster, with the hosts that an earlier process has stored. Without any, it
    /// takes those in the memberships. Call this between the recovery and [`Core::start`].
    pub fn restore_roster(&mut self, stored: Option<Remembered>, now: Now) {
        let Some(ring) = &mut self.ring else { return };
        let remembered = stored.unwrap_or_else(|| {
            let mut remembered = Remembered::default();
            let group_hosts = self.owner.group_hosts().into_iter();
            remembered.members.extend(group_hosts.map(|it| (it, 0)));
            remembered
        });
        ring.remember_hosts(&Vec::from_iter(remembered.members.keys().cloned()), now);
        // Without memberships, a host that starts alone would take the others' keys for absent.
        let has_left = remembered.gone.contains_key(&self.config.name);
        if self.capabilities.sends_names && self.owner.shard().has_memberships() && !has_left {
            ring.allow_restart();
        }
        let name = self.config.name.clone();
        self.roster = Some(Box::new(Roster::new(
            name,
            remembered,
            self.formats.is_open(),
        )));
    }

    /// The hosts in the groups that this one belongs to, whether they run or not.
    #[must_use]
    pub fn group_hosts(&self) -> Vec<NodeName> {
        self.owner.group_hosts()
    }

    /// The roster, if this shard has one.
    #[must_use]
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_deref()
    }

    /// The roster, for commands and for news about links.
    pub fn roster_mut(&mut self) -> Option<&mut Roster> {
        self.roster.as_deref_mut()
    }

    /// Notes that a host is gone for good, so that other hosts get its copies without `repair_delay`.
    /// Only shard 0 has the roster, and it tells the other shards.
    pub fn forget(&mut self, host: &NodeName, now: Now) {
        self.now = now;
        if let Some(roster) = &mut self.roster {
            roster.forget(host, now);
        }
    }

    /// All slots of all shards are known and have their copies, so missing hosts may be replaced.
    pub fn handle_in_sync(&mut self, now: Now) {
        let (copies, delay) = (
            self.replica().replication(),
            self.config.copies.repair_delay,
        );
        if let Some(roster) = &mut self.roster {
            roster.handle_in_sync(copies, delay, now);
        }
    }

    /// Applies new settings. Requests in progress keep their deadlines.
    pub fn renew(&mut self, renewal: &ShardRenewal) {
        self.config.request_deadline = renewal.request_deadline;
        self.gateway.request_deadline = renewal.request_deadline;
        self.owner
            .renew(renewal.memory_max, renewal.request_deadline);
        if let Some(ring) = &mut self.ring {
            ring.set_bootstrappers(&renewal.bootstrappers);
        }
    }

    /// Handles an operator's request. Only shard 0 knows the ring.
    pub fn handle_admin(&mut self, ticket: Ticket, request: AdminRequest, now: Now) {
        self.now = now;
        let (ring, router) = (self.ring.as_deref_mut(), &mut self.router);
        self.operators
            .handle_request(ticket, request, ring, router, now);
    }

    /// Lists the members of the ring without their pointers, and answers in `Effect::Admin`. This costs
    /// each host about two answers. Only shard 0 knows the ring.
    pub fn handle_census(&mut self, ticket: Ticket, now: Now) {
        self.now = now;
        // A host with few virtual nodes may be in none of the lists that the census gets to see.
        let listed = self.roster.iter().flat_map(|roster| {
            let members = roster.remembered().members.keys();
            members.filter(|host| roster.down().all(|(down, _)| down != *host))
        });
        self.operators
            .handle_census(ticket, &self.config, &self.view.hops, listed, now);
    }

    /// Handles a step of a scan, which gets an answer in `Effect::Admin`.
    pub fn handle_scan(&mut self, ticket: Ticket, mut request: ScanRequest, now: Now) {
        self.now = now;
        if !self.view.is_serving() {
            self.outbox
                .answer_admin(ticket, AdminAnswer::Keys(Err(ScanError::NotMember)));
            return;
        }
        let all = || self.config.slots.iter().copied().collect();
        let slots = request.slots.take().unwrap_or_else(all);
        let slots = match slot_of_database(request.filter().database) {
            Some(slot) => slots.iter().filter(|it| *it == slot).collect(),
            None => slots,
        };
        self.scans
            .handle_request(ticket, request, slots, self.config.request_deadline, now);
    }

    /// A part of a long frame has arrived from a peer, on a link that this shard `has_dialled` or not.
    #[cold]
    pub fn handle_chunk(&mut self, name: &NodeName, has_dialled: bool, now: Now) {
        self.now = now;
        if has_dialled {
            self.peers.handle_answer(name, false, now.mono);
            self.gateway.handle_chunk(name, now);
        } else {
            self.peers.handle_requests(name);
        }
        self.drain_peers();
    }

    /// The slots for which the ring names this node. They are not known while it joins, leaves or lacks a predecessor.
    #[must_use]
    pub fn own_slots(&self) -> Option<&SlotSet> {
        let (slots, are_known) = &self.own_slots;
        are_known.then_some(slots)
    }

    /// The link to a peer broke, if it `was_up`, or could not be made: requests to the peer are not
    /// answered.
    pub fn handle_unreachable(&mut self, name: &NodeName, was_up: bool, now: Now) {
        self.now = now;
        self.peers.handle_unreachable(name, was_up, now.mono);
        self.drain_peers();
    }

    /// A peer runs, but its settings or certificates allow no link. Call this before
    /// [`Core::handle_unreachable`].
    pub fn handle_refusal(&mut self, name: &NodeName, reason: String, now: Now) {
        self.now = now;
        if let Some(ring) = &mut self.ring {
            ring.handle_refusal(name, reason, now);
        }
        self.peers.handle_refusal(name, now.mono);
        self.drain_peers();
    }

    /// The failure detector, for reports.
    #[must_use]
    pub const fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The bytes of messages on each of this shard's links that has more than
    /// [`crate::broker::BACKLOG_BYTES_MAX`] left to send. They count until the next call.
    pub fn handle_congestion(&mut self, peers: BTreeMap<NodeName, usize>) {
        self.owner.broker.congested = peers;
    }

    /// Notes the zone of a host, which it tells when a link to it is up.
    pub(crate) fn handle_zone(&mut self, name: &NodeName, zone: Zone, now: Now) {
        self.now = now;
        self.owner.handle_zone(name, zone, now);
        if let Some(roster) = &mut self.roster {
            roster.handle_zone(name, zone);
        }
    }

    /// This shard did not run for longer than [`ReplicaConfig::pause_max`], for example because the
    /// machine was suspended. Other hosts may serve its keys by now. Call this before any other
    /// input.
    pub fn handle_pause(&mut self, now: Now) {
        self.now = now;
        self.owner.handle_pause(now);
        self.pager.forget();
    }

    /// Handles the end of a job of `Effect::Disk`.
    pub fn handle_disk(&mut self, done: DiskDone, now: Now) {
        self.now = now;
        self.owner.handle_disk(done, now);
    }

    /// Gives an idle disk a small write, because that of another shard is late.
    pub fn probe_disk(&mut self, now: Now) {
        self.now = now;
        self.owner.probe_disk(now);
    }

    /// See [`storage::store::Store::mark_tombstones`].
    pub fn mark_tombstones(&mut self) -> u64 {
        self.owner.mark_tombstones()
    }

    /// When the oldest unfinished job of the disk began, in monotonic time.
    #[must_use]
    pub fn oldest_job_at(&self) -> Option<Duration> {
        self.owner.disk_watch.oldest_at()
    }

    /// A restart would not find the log, for the given reason: see [`Owner::handle_lost_log`].
    pub fn handle_lost_log(&mut self, reason: &str, now: Now) {
        self.now = now;
        self.owner.handle_lost_log(reason, now);
    }

    /// Call this at the time given by [`Core::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        self.steer_clock(RingClock::handle_timeout);
        self.allow_expiry();
        let now = self.now;
        while let Some(ticket) = self.inquiries.poll_overdue(now.mono) {
            self.outbox.answer_admin(ticket, AdminAnswer::Doubt(None));
        }
        self.judge_peers();
        self.check_seconding();
        if !self.probations.is_empty() {
            self.follow_probations();
        }
        // A mutable access would make this turn ask all virtual nodes for their outputs and timeouts.
        let is_due = |it: &Lazy<Ring>| {
            it.timeout(Ring::poll_timeout)
                .is_some_and(|at| at <= now.mono)
        };
        if let Some(ring) = self.ring.as_mut().filter(|it| is_due(it)) {
            ring.handle_timeout(now);
        }
        if let Some(roster) = &mut self.roster {
            roster.handle_timeout(now);
        }
        self.operators.handle_timeout(now);
        self.scans.handle_timeout(now);
        self.pager.handle_timeout(now);
        self.router.handle_timeout(now);
        self.steer_gateway(Gateway::handle_timeout);
        if self.read_batches_due().is_some_and(|at| at <= now.mono) {
            self.flush_read_batches();
        }
        let counters = [&self.counters, &self.gateway.counters, &self.owner.counters];
        let requests = counters.into_iter().map(Counters::requests).sum();
        self.owner.note_requests(requests, now);
        for host in self.owner.run_timers(now) {
            self.peers.handle_stall(host, now.mono);
        }
        self.drain_peers();
    }

    /// When [`Core::handle_timeout`] is due, in monotonic time; `None` if nothing is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        let ring = self.ring.as_ref();
        let parts = [
            ring.and_then(|ring| ring.timeout(Ring::poll_timeout)),
            self.roster().and_then(Roster::poll_timeout),
            self.peers.poll_timeout(),
            self.operators.poll_timeout(),
            self.inquiries.poll_timeout(),
            self.seconding.poll_timeout(),
            self.clock.poll_timeout(),
            self.hold.poll_timeout(),
            self.scans.poll_timeout(),
            self.pager.poll_timeout(),
            self.router.poll_timeout(),
            self.gateway.poll_timeout(),
            self.read_batches_due(),
            self.owner.timeout(Owner::poll_timeout),
        ];
        earliest(parts)
    }

    /// The work that [`Core::handle_timeout`] would do now, in words for the diagnostic log.
    pub fn due_work(&self, now: Now) -> &'static str {
        self.owner.due_work(now).unwrap_or("timers")
    }

    /// The next effect. Call this until it returns `None` at the end of a turn: the records that
    /// the turn has appended to the log then become one batch.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        loop {
            if self.replica().wants_round() {
                self.send_round();
            }
            if let Some(effect) = self.poll_decided_effect() {
                return Some(effect);
            }
            if self.replica().wants_round() || self.owner.is_changed() {
                continue;
            }
            if self.owner.is_drained() {
                return None;
            }
            let owner = self.owner.without_effects();
            if let Some(job) = owner.poll_job(self.now) {
                return Some(Effect::Disk(job));
            }
            if !owner.has_log_news() {
                self.owner.note_drained(Owner::poll_timeout);
                return None;
            }
            self.drain_owner();
        }
    }

    /// The next effect in the middle of a turn: like [`Core::poll_effect`], but the log's batch
    /// and the next round stay open.
    pub fn poll_decided_effect(&mut self) -> Option<Effect> {
        loop {
            if self.outbox.is_empty() {
                self.settle();
            }
            if let Some(effect) = self.outbox.first.pop_front() {
                return Some(effect);
            }
            let effect = self.outbox.pop()?;
            if let Some(effect) = self.route_effect(effect) {
                return Some(effect);
            }
        }
    }

    /// Refuses new requests of native clients; the shard's own servers refuse theirs themselves.
    /// Requests in progress go on.
    pub fn refuse_clients(&mut self) {
        self.gateway.refuses_clients = true;
    }

    /// Stops to serve keys, because the node is about to leave the ring: for good, or until it
    /// starts again. The ring may be told once [`Replica::has_told`] is true, and the process may
    /// end once [`Replica::has_handed_over`] is.
    pub fn retire(&mut self, is_for_good: bool, now: Now) {
        self.now = now;
        self.owner.retire(is_for_good, now);
    }

    /// Whether the log has the effect of [`Builder::is_distrusted`], or the ring has no ranks.
    #[must_use]
    pub fn has_distrusted(&self) -> bool {
        self.owner.memberships.has_distrusted(self.shard())
    }

    /// Makes the slots that are in doubt now known, with the records of the hosts in reach. Returns
    /// their number.
    pub fn accept_loss(&mut self, now: Now) -> u64 {
        self.now = now;
        let slots = self.doubt_report().in_doubt;
        self.owner
            .steer_copies(|it, shard| it.accept_loss(shard, now));
        slots
    }

    /// The slots in doubt.
    #[must_use]
    pub fn doubt_report(&self) -> DoubtReport {
        DoubtReport {
            possibly_lost: self.owner.possibly_lost,
            ..self.replica().doubt_report()
        }
    }

    /// Whether this shard answers for a slot, and cannot tell whether it has all records.
    #[must_use]
    pub fn is_in_doubt(&self, slot: Slot) -> bool {
        self.replica().is_in_doubt(|| slot)
    }

    /// The next records that this shard drops because the host was off for longer than
    /// `tombstone_age`, or because its copy has diverged. The shell saves them before it carries out the next `Effect::Disk`.
    pub fn poll_set_aside(&mut self) -> Option<Vec<Copied>> {
        self.owner.without_effects().poll_set_aside()
    }

    /// Compares the copies of all records now.
    pub fn compare_copies(&mut self, now: Now) {
        self.now = now;
        self.owner.compare_copies(now);
    }

    /// The state of the copies, for reports.
    #[must_use]
    pub fn copies_report(&self) -> CopiesReport {
        self.owner.copies_report()
    }

    /// The settings of the copies on other hosts.
    #[must_use]
    pub const fn copies_config(&self) -> &ReplicaConfig {
        &self.config.copies
    }

    /// The greatest difference between the clocks of this host and another one, in milliseconds.
    #[must_use]
    pub fn clock_skew_ms(&self) -> u64 {
        let own_ms = self.clock.correction_ms().unsigned_abs();
        self.owner.clock_skew_ms(self.now).max(own_ms)
    }

    /// The values of a slot in one database, if this shard serves it. Copies do not count.
    #[must_use]
    pub fn tally_in(&self, database: u8, slot: Slot) -> Option<Tally> {
        self.owner
            .answers_for(slot)
            .then(|| self.shard().store().tally_in(database, slot))
    }

    /// The copies of this shard's records on other hosts.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        self.owner.replica()
    }

    /// Makes all writes durable at once from now on. The node may end once [`Core::is_log_at_rest`]
    /// is true.
    pub fn close_log(&mut self, now: Now) {
        self.now = now;
        self.owner.close_log();
    }

    /// Whether the disk has no more work for this shard.
    #[must_use]
    pub fn is_log_at_rest(&self) -> bool {
        self.shard().is_log_at_rest()
    }

    /// The counts since this shard started.
    #[must_use]
    pub fn counters(&self) -> Counters {
        let machines = self.gateway.counters.plus(&self.owner.counters);
        Counters {
            mailbox_hops: self.outbox.mailed_requests,
            ..self.counters.plus(&machines)
        }
    }

    /// Whether this shard serves a key now.
    #[must_use]
    pub fn serves(&self, key: &Key) -> bool {
        self.owner.serves(|| key.slot())
    }

    /// The shard: its records, memory and counters.
    #[must_use]
    pub fn shard(&self) -> &Shard {
        self.owner.shard()
    }

    /// The first command of the slowest program, if a slow one has started `since`.
    pub fn take_slow_command(&mut self, since: Duration) -> Option<&'static str> {
        let (name, at) = self.owner.without_effects().take_slowest_command()?;
        (at >= since).then_some(name)
    }

    /// The memory of the indexes of collections.
    pub fn index_bytes(&self) -> usize {
        self.owner.index_bytes()
    }

    /// Whether the shard may take another request that holds `bytes` of a value.
    #[must_use]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.has_room_for(1, bytes)
    }

    /// The same for so many programs, which hold `bytes` together.
    #[inline]
    #[must_use]
    pub fn has_room_for(&self, requests: usize, bytes: usize) -> bool {
        self.gateway.has_room_for(requests, bytes)
            && self.owner.has_room(self.read_batches.bytes() + bytes)
            && self.handed_over.1 + self.read_batches.len() + requests <= self.config.operations_max
    }

    /// Whether each read waits for a majority, so that no shard answers one at once. That is not so
    /// with leases.
    #[inline]
    #[must_use]
    pub fn confirms_reads(&self) -> bool {
        self.owner.confirms_reads()
    }

    /// The number of clients' requests in progress.
    #[must_use]
    pub fn client_operations_len(&self) -> usize {
        self.gateway.operations_len().0
            + self.owner.waits_len().0
            + self.handed_over.0
            + self.read_batches.clients_len()
    }

    /// The number of all requests in progress, including those that wait for the disk.
    #[must_use]
    pub fn operations_len(&self) -> usize {
        self.gateway.operations_len().1
            + self.owner.waits_len().1
            + self.handed_over.1
            + self.read_batches.len()
    }

    /// The number of other nodes' members in the routing view; 0 on all shards but shard 0.
    #[must_use]
    pub fn members_known(&self) -> usize {
        if self.config.thread == 0 {
            self.view.hops.len()
        } else {
            0
        }
    }

    /// Whether every virtual node of this node is a member of the ring and serves.
    #[must_use]
    pub fn is_member(&self) -> bool {
        !self.view.own.is_empty()
            && self.view.own.iter().all(|member| member.serving)
            && self.ring().is_none_or(Ring::is_complete)
    }

    /// The ring, which only shard 0 has.
    #[must_use]
    pub fn ring(&self) -> Option<&Ring> {
        self.ring.as_deref()
    }

    /// The ring, for its settings and for news about links.
    pub fn ring_mut(&mut self) -> Option<&mut Ring> {
        self.ring.as_deref_mut()
    }

    /// The router.
    #[must_use]
    pub const fn router(&self) -> &Router {
        &self.router
    }
}

/// Less than a gateway waits for an answer.
const PROGRAM_TIME_MAX: Duration = Duration::from_millis(200);
