//! The owner's side of a request: decides whether this node serves a key, gives each write its
//! version, and holds answers back until enough disks have the write.
//!
//! Each shard has one owner, which holds its records and looks after their copies on other hosts.
//! After any call that takes `&mut self`, except the fast reads, which only count, call
//! `poll_copy_output` and [`Owner::poll_answer`] until they return `None`. At the end of a
//! turn, also call [`Owner::poll_job`] and [`Owner::poll_timeout`].

mod absences;
pub(crate) mod admission;
pub(crate) mod answers;
mod backlog;
mod calls;
mod clocks;
mod copies;
mod disk_watch;
mod doubt;
mod eviction;
mod forming;
mod memberships;
mod proofs;
pub(crate) mod queries;
pub(crate) mod read_queue;
mod reads;
mod recency;
mod replies;
pub(crate) mod room;
mod settling;
#[cfg(test)]
mod tests;
mod txn;
mod waits;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::doubt::DoubtRules;
use proto::id::Id;
use proto::key::Key;
use proto::message::copies::Copied;
use proto::message::{Action, Answer, Failed, FailureCode, Request};
use proto::peer::NodeName;
use proto::slot::{Slot, SlotSet};
use proto::time::{Now, earliest};
use proto::version::VersionClock;
use replication::{Replica, SharedView, Votes};
use storage::ShortValue;
use storage::pool::Lender;
use storage::shard::{GenerationCounter, Phase, Shard, ShardConfig, WriteError};
use storage::slice::Slice;
use storage::store::delta::Delta;
use storage::store::record::Record;
use storage::store::{Eviction, Probe};
use storage::wal::cipher::Encryption;
use storage::wal::disk::{DiskDone, DiskJob};
use storage::wal::names::Lsn;
use storage::wal::recovery::FoundFile;
use storage::wal::settings::LogConfig;

use self::absences::Absences;
pub use self::answers::LocalRead;
use self::answers::refusal;
use self::calls::Programs;
use self::clocks::PeerClocks;
use self::disk_watch::DiskWatch;
use self::eviction::Evictor;
use self::forming::Forming;
use self::memberships::Memberships;
use self::queries::Queries;
use self::replies::Replies;
use self::room::Room;
use self::settling::Settling;
use self::txn::Txn;
use super::counters::Counters;
use super::request::{Terms, failure};
use super::sweep::{SWEEP_INTERVAL, Sweep};
use crate::broker::Broker;

/// The settings of an owner.
#[derive(Clone, Copy, Debug)]
pub struct OwnerConfig {
    /// The number of the owner's shard, from 0.
    pub shard: u8,
    /// The number of shards of the node.
    pub shards: u8,
    /// The highest 64 bits of the node's id.
    pub id_high: u64,
    /// The settings of the shard.
    pub store: ShardConfig,
    /// The length of the longest value, in bytes.
    pub value_max: u32,
    /// The settings of the shard's log. Without a log, all records are lost when the process ends.
    pub log: Option<LogConfig>,
    /// The longest time that a request waits for the disk.
    pub request_deadline: Duration,
    /// The most requests that may wait for the disk. Further requests are refused as overloaded.
    pub waits_max: usize,
    /// The most bytes of values that these requests may hold. Further requests are refused as
    /// overloaded.
    pub waits_bytes_max: usize,
}

/// The owner's side of all requests on one shard's keys.
pub struct Owner {
    config: OwnerConfig,
    shard: Shard,
    /// The host's pool of memory, if its shards share one.
    lender: Option<Lender>,
    generations: Option<GenerationCounter>,
    pub(crate) replica: Replica,
    clock: VersionClock,
    /// The values that were set aside although they may have been acknowledged.
    pub(crate) possibly_lost: u64,
    pub(crate) view: SharedView,
    /// The slots for which `view` names this node, also as the deputy of a host `on_probation`.
    named: SlotSet,
    pub(crate) on_probation: BTreeSet<NodeName>,
    /// The number of this host's virtual nodes.
    pub(crate) members: usize,
    settling: Settling,
    forming: Option<Forming>,
    /// Whether this node is the only one in the ring, and so owns every key.
    is_alone: bool,
    /// The memory for the probes of a frame of copies.
    probes: Vec<Probe>,
    replies: Replies,
    /// Whether requests that can only read need no confirmation (`reads = local`).
    pub(crate) reads_locally: bool,
    /// The votes of the requests that are being carried out. Only `Core::with_votes` sets them.
    pub(crate) votes: Votes,
    /// Requests whose wait has failed, each with whether it is a write.
    failed: VecDeque<(Terms, bool, Failed)>,
    /// Reads that have waited here and have to be repeated. Of each queue, the last one comes first.
    pub(crate) displaced: VecDeque<(Terms, Request<Vec<u8>>)>,
    pub(crate) room: Room,
    /// By the lowest byte of the hash of a key: until when the pending values of its puts are kept, as
    /// those of changes always are.
    watched: Box<[Duration; 256]>,
    /// The last reply to a write that did not have to wait.
    seen: Option<Answer<ShortValue>>,
    /// The state of the log that the copies know: the last lsn and the last hard state on the disk,
    /// and whether it is stuck and full.
    committed: (Lsn, u64, [bool; 2]),
    pub(crate) memberships: Memberships,
    /// Records that were set aside, until the shell saves them.
    set_aside: Vec<Copied>,
    /// Hosts that forward their requests to this one, although its view does not name them.
    pub(crate) forwarders: BTreeSet<NodeName>,
    /// Its time is `margin` ahead, so that it can take the deadlines of requests as they are.
    sweep: Sweep,
    /// The budget for dropping released slots until the next timeout. The others ask again then.
    drops: Slice,
    /// The number of the shard's requests at its last timeout.
    requests_seen: u64,
    /// A wait ends this long before the client's deadline, so that the client gets the reason and not a
    /// bare timeout.
    margin: Duration,
    pub(crate) counters: Counters,
    pub(crate) disk_watch: DiskWatch,
    peer_clocks: PeerClocks,
    pub(crate) programs: Programs,
    queries: Queries,
    pub(crate) broker: Broker,
    absences: Absences,
    pub(crate) evictor: Evictor,
    /// Whether the ring can log floors.
    may_evict: bool,
    /// Whether the ring takes deltas and the other records of format 5.
    pub(crate) has_format_5: bool,
    /// A random number of this shard and process.
    tie: u64,
}

/// Whether this node serves a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Serving {
    /// This node serves it.
    Here,
    /// Another node serves it.
    Elsewhere,
    /// This node cannot tell, because it is not a member of a ring or still reads its log.
    NotYet,
}

/// Where a key is.
#[derive(Clone, Copy, Debug)]
pub enum Prepared {
    /// On this shard.
    Here(Probe),
    /// On another shard of this node, which has the key's slot.
    Near(Slot),
    /// On another node, or this one cannot tell.
    Elsewhere(Slot),
}

/// The result of the pass over the keys of a batch, for one key.
#[derive(Clone, Copy, Debug)]
pub struct Located {
    /// Where the key is.
    pub prepared: Prepared,
    /// Its slot, which a node that is alone and has one shard does not compute.
    pub slot: Option<Slot>,
}

impl Located {
    /// The probe of the key, if this shard has it.
    #[inline]
    #[must_use]
    pub const fn probe(&self) -> Option<Probe> {
        match self.prepared {
            Prepared::Here(probe) => Some(probe),
            Prepared::Near(_) | Prepared::Elsewhere(_) => None,
        }
    }

    #[inline(always)]
    fn slot_of(&self, key: &Key) -> Slot {
        self.slot.unwrap_or_else(|| key.slot())
    }
}

impl Owner {
    /// An owner with an empty shard. [`Owner::recover`] reads the log.
    #[must_use]
    pub fn new(config: OwnerConfig, mut replica: Replica) -> Self {
        replica.set_doubt_rules(DoubtRules::standard(config.log.is_some()));
        // The seed is secret, and the tie is not.
        let tie = Id::digest(&[
            &config.store.seed.to_le_bytes(),
            &config.id_high.to_le_bytes(),
            &[config.shard],
        ])
        .high();
        Self {
            shard: Shard::new(config.store),
            lender: None,
            generations: None,
            replica,
            clock: VersionClock::new(config.id_high),
            possibly_lost: 0,
            view: SharedView::default(),
            named: SlotSet::default(),
            on_probation: BTreeSet::new(),
            members: 1,
            settling: Settling::default(),
            forming: None,
            is_alone: false,
            probes: Vec::new(),
            replies: Replies::default(),
            reads_locally: false,
            votes: Votes::NONE,
            failed: VecDeque::new(),
            displaced: VecDeque::new(),
            room: Room::new(),
            watched: Box::new([Duration::ZERO; _]),
            seen: None,
            committed: (Lsn(0), 0, [false; 2]),
            memberships: Memberships::new(tie, config.store.tombstone_age_ms),
            set_aside: Vec::new(),
            forwarders: BTreeSet::new(),
            sweep: Sweep::default(),
            drops: Slice::DROP,
            requests_seen: 0,
            margin: margin(config.request_deadline),
            counters: Counters::default(),
            disk_watch: DiskWatch::default(),
            peer_clocks: PeerClocks::default(),
            programs: Programs::default(),
            queries: Queries::default(),
            broker: Broker::default(),
            absences: Absences::default(),
            evictor: Evictor::default(),
            may_evict: false,
            has_format_5: false,
            tie,
            config,
        }
    }

    /// Begins to read the log, if the configuration asks for one. `files` are the files in the
    /// shard's folder.
    pub fn recover(&mut self, files: &[FoundFile], encryption: Option<Encryption>) {
        if let Some(log) = self.config.log {
            if files.is_empty() {
                self.memberships.handle_empty_log();
            }
            self.shard = Shard::with_log(self.config.store, log, encryption, files);
            self.shard.set_eviction(self.evictor.policy);
            self.shard.count_generations(self.generations.clone());
            self.join_pool(self.lender.clone());
        }
    }

    pub(crate) fn join_pool(&mut self, lender: Option<Lender>) {
        if let Some(lender) = &lender {
            self.shard.join_pool(
                self.config.shard,
                Lender::clone(lender),
                self.config.value_max,
            );
        }
        self.lender = lender;
    }

    pub(crate) fn count_generations(&mut self, counter: Option<GenerationCounter>) {
        self.shard.count_generations(counter.clone());
        self.generations = counter;
    }

    pub(crate) fn set_eviction(&mut self, policy: Eviction) {
        self.evictor.policy = policy;
        self.shard.set_eviction(self.evictor.policy);
        self.replica.set_eviction(policy);
        if self.evictor.is_on() {
            self.evictor.recency.fit(0);
        }
    }

    pub(crate) fn note_disk_room(&mut self) {
        self.shard.note_disk_room();
    }

    pub(crate) const fn note_full_disk(&mut self) {
        self.memberships.starts_on_full_disk = true;
    }

    #[inline]
    pub(crate) fn share_disk(&mut self, share: storage::wal::sharing::DiskShare) -> bool {
        self.shard.share_disk(share)
    }

    pub(crate) const fn keep_expired(&mut self, keeps: bool) {
        self.shard.keep_expired(keeps);
    }

    /// Whether the log is open, or the configuration asks for none.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        match self.shard.phase() {
            Phase::Memory => self.config.log.is_none(),
            Phase::Open(_) => true,
            Phase::Recovering(_) | Phase::Failed(_) => false,
        }
    }

    /// Applies new settings. Requests that wait keep their deadlines.
    pub fn renew(&mut self, memory_max: u64, request_deadline: Duration) {
        self.config.store.memory_max = memory_max;
        self.config.request_deadline = request_deadline;
        self.margin = margin(request_deadline);
        self.shard.set_memory_max(memory_max);
    }

    /// Whether this node serves the key of a request.
    pub fn serving<V>(&self, request: &mut Request<V>) -> Serving {
        if self.is_alone {
            return Serving::Here;
        }
        if !self.view.is_serving() || !self.shard.is_serving() {
            return Serving::NotYet;
        }
        if self.is_named(request.slot()) {
            Serving::Here
        } else {
            Serving::Elsewhere
        }
    }

    /// The shard of this node that has the key of a request.
    pub(super) fn shard_of<V>(&self, request: &mut Request<V>) -> u8 {
        match self.config.shards {
            0 | 1 => 0,
            shards => request.slot().shard(shards),
        }
    }

    fn is_named(&self, slot: Slot) -> bool {
        self.is_alone || self.named.contains(slot)
    }

    /// Whether this shard, which has the slot of a request, serves it now. Another host may still
    /// serve it, or may have begun to.
    pub(super) fn is_serving<V>(&self, request: &mut Request<V>) -> bool {
        self.serves(|| request.slot())
    }

    /// Whether this shard serves the slot of a request, or has it in doubt.
    #[inline(always)]
    pub(super) fn takes<V>(&self, request: &mut Request<V>) -> bool {
        self.is_serving(request) || self.replica.stays_in_doubt(|| request.slot())
    }

    /// Whether this shard serves a slot, which a node that is alone does not compute.
    pub(crate) fn serves(&self, slot: impl FnOnce() -> Slot) -> bool {
        self.is_alone || self.replica.is_serving(slot())
    }

    /// Whether this shard answers for the keys of a slot now.
    pub(super) fn answers_for(&self, slot: Slot) -> bool {
        slot.shard(self.config.shards) == self.config.shard
            && (self.is_named(slot) || self.replica.is_deputy(slot))
            && self.serves(|| slot)
    }

    /// The first pass over the keys that a turn reads or writes: finds out where each key is, and
    /// prefetches the memory where the search for it begins, so that the cache misses of the turn
    /// overlap. [`Owner::warm`] is the second pass.
    #[inline(always)]
    pub(super) fn locate(&self, key: &Key) -> Located {
        self.locate_in(
            (!self.is_alone || self.config.shards > 1 || self.config.shard > 0).then(|| key.slot()),
            key,
        )
    }

    /// Finds a key by its slot, which only a node that is alone and has one shard may leave out.
    #[inline(always)]
    pub(super) fn locate_in(&self, slot: Option<Slot>, key: &Key) -> Located {
        let prepared = match slot {
            Some(slot) if !self.is_named(slot) => Prepared::Elsewhere(slot),
            Some(slot) if slot.shard(self.config.shards) != self.config.shard => {
                Prepared::Near(slot)
            }
            Some(slot) if !self.serves(|| slot) => Prepared::Elsewhere(slot),
            _ => {
                // Writes and confirmed reads need the row of their slot.
                let is_needed = self.must_confirm(false) || !self.replica.is_quiet();
                if let Some(slot) = slot.filter(|_| is_needed) {
                    self.replica.prefetch(slot);
                }
                Prepared::Here(self.shard.prepare(key))
            }
        };
        Located { prepared, slot }
    }

    /// The second pass: prefetches the record itself.
    #[inline]
    pub fn warm(&self, prepared: &mut Prepared) {
        if let Prepared::Here(probe) = prepared {
            self.shard.warm(probe);
        }
    }

    /// Carries out a request on a key of this shard. Returns `None` if the answer has to wait for
    /// the disk: [`Owner::poll_answer`] returns it later. `probe` is that of the key, if known.
    #[inline(always)]
    pub fn handle_request(
        &mut self,
        terms: &Terms,
        request: &Request<&[u8]>,
        probe: Option<Probe>,
        now: Now,
    ) -> Option<Answer<&[u8]>> {
        if let Some(failed) = self.refusal(request, now) {
            return Some(self.fail(terms, request.is_write(), failed, now));
        }
        let probe = probe.unwrap_or_else(|| self.shard.prepare(&request.key));
        match &request.action {
            Action::Get => return self.read(terms, probe, request, now),
            Action::Change(_) if !self.take_room(&terms.asker, request, now) => return None,
            Action::Put { .. } | Action::Delete { .. } | Action::Change(_) => {}
        }
        let must_confirm = self.must_confirm(true);
        let mut txn = Txn::new(self, request, probe, now);
        let mut reply = match txn.run() {
            Ok(reply) => reply,
            // A wrong type or a value that is no number is a finding about the key.
            Err(failed) if failed.code == FailureCode::Invalid && must_confirm => {
                Answer::Failed(failed)
            }
            Err(failed) => return Some(self.fail(terms, true, failed, now)),
        };
        let trace = txn.trace();
        self.conclude((terms, request, true), &mut reply, trace, now)
    }

    /// The next job for the disk. Call this at the end of a turn until it returns `None`. All
    /// records that were appended since the last batch form the next one.
    #[inline]
    pub fn poll_job(&mut self, now: Now) -> Option<DiskJob> {
        self.shard.tend_loan(self.index_bytes() as u64, now);
        self.programs.indexes.recent.tend(&self.shard, now);
        let job = self.shard.poll_job(now);
        if let Some(job) = &job {
            self.disk_watch.start(job, now.mono);
        }
        job
    }

    /// Handles the end of a job.
    pub fn handle_disk(&mut self, done: DiskDone, now: Now) {
        if let Some(since) = self.disk_watch.end(done.id, now.mono) {
            let latency = now.mono.saturating_sub(since);
            self.counters.latencies.commits.record(latency);
        }
        self.shard.handle_disk(done, now);
        self.take_dropped(now);
        self.watch_disk(now);
    }

    /// A restart would not find the log, for the given reason. The shard refuses all writes from
    /// now on.
    pub fn handle_lost_log(&mut self, reason: &str, now: Now) {
        self.shard.handle_lost_log(reason, now);
        self.take_dropped(now);
    }

    /// Call this at the time given by [`Owner::poll_timeout`]. Returns the hosts that have missed a
    /// deadline of progress.
    pub fn run_timers(&mut self, now: Now) -> BTreeSet<NodeName> {
        self.drops = Slice::DROP;
        let swept = self.shard.sweep(now, |key| {
            self.counters.expired +=
                u64::from(self.is_alone || self.replica.is_serving(key.slot()));
        });
        if swept.expired > 0 {
            self.replica.handle_expiry();
        }
        self.take_dropped(now);
        if self.settling.due().is_some_and(|at| at <= now.mono) {
            self.follow_view(now);
        }
        if self
            .forming
            .as_ref()
            .is_some_and(|it| it.ends_at() <= now.mono)
        {
            self.end_forming(now);
        }
        if self.settling.merged_at.is_some()
            && self
                .settling
                .poll_merged(!self.replica.has_neighbours(), now.mono)
        {
            self.replica.end_merge(&mut self.shard, now);
        }
        self.watch_disk(now);
        let stalled = self.replica.run_timers(&mut self.shard, now);
        self.memberships
            .check_distrust(&self.replica, &self.shard, now);
        self.memberships
            .handle_timeout(Slot::new(self.config.shard.into()), &mut self.shard, now);
        self.update_is_alone();
        if self.evictor.is_on() {
            self.handle_eviction_timeout(now);
        }
        self.end_overdue(now);
        stalled
    }

    /// When the timers are due, in monotonic time.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        let copies = self.replica.poll_timeout();

        let due = [
            self.shard.poll_timeout(),
            self.sweep.next.map(|it| it.saturating_sub(self.margin)),
            copies,
            self.settling.due().or(self.settling.merged_at),
            self.forming.as_ref().map(Forming::ends_at),
            self.memberships.poll_timeout(),
            self.disk_watch.poll_timeout(),
            self.evictor.poll_timeout(self.shard.store()),
        ];
        earliest(due)
    }

    /// The background work that the next timeout has to do, in words for the diagnostic log.
    pub(crate) fn due_work(&self, now: Now) -> Option<&'static str> {
        let store = self.shard.store();
        let work = [
            ("replication and repair", self.replica.poll_timeout()),
            ("eviction", self.evictor.poll_timeout(store)),
            (
                "freeing flushed keys",
                store.flushes.is_purging().then_some(now.mono),
            ),
            ("expiry", store.next_sweep_s().map(Duration::from_secs)),
            ("the log and its compaction", self.shard.poll_timeout()),
        ];
        let mut work = work.into_iter();
        work.find_map(|(name, due)| (due? <= now.mono).then_some(name))
    }

    /// Makes all writes durable at once from now on, because the node stops.
    pub fn close_log(&mut self) {
        self.shard.close_log();
    }

    /// The shard: its records, memory, log and counters.
    #[must_use]
    pub const fn shard(&self) -> &Shard {
        &self.shard
    }

    /// Whether another request that holds `bytes` of a value may wait for the disk.
    #[must_use]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.replies.len < self.config.waits_max
            && self.replies.held_bytes + bytes <= self.config.waits_bytes_max
    }

    /// The number of requests that wait for the disk: those of this node's clients, and all.
    #[must_use]
    pub(crate) fn waits_len(&self) -> (usize, usize) {
        let clients = self.replies.terms().filter(|it| it.asker.is_client());
        (clients.count(), self.replies.len)
    }

    #[inline(always)]
    fn refusal(&self, request: &Request<&[u8]>, now: Now) -> Option<Failed> {
        // A write cannot be refused any more once it is appended, so its answer must have room to wait.
        let may_wait = request.is_write() && (self.shard.has_log() || !self.is_alone);
        if !self.shard.is_serving() {
            Some(refusal(&WriteError::NotOpen))
        } else if may_wait && !self.has_room(request.held_bytes()) {
            Some(failure(FailureCode::Overloaded))
        } else if self.replica.is_in_doubt(|| request.key.slot()) {
            self.refusal_in_doubt(request, now)
        } else {
            None
        }
    }

    #[cold]
    fn fail<V>(&mut self, terms: &Terms, is_write: bool, failed: Failed, now: Now) -> Answer<V> {
        self.counters.count_answer(terms, is_write, true, now);
        terms.settle(Answer::Failed(failed))
    }

    /// Keeps the pending values of a key's puts from now on, because a read or a change has met one of its writes.
    #[inline(always)]
    fn watch(&mut self, probe: Probe, now: Now) {
        self.watched[usize::from(probe.hash() as u8)] = now.mono + WATCH_TIME;
    }

    #[inline(always)]
    fn note_write(&mut self, record: &Record<'_>, now: Now) {
        if record.key.flushed_database().is_none() {
            self.counters.count_write(record.value.is_some());
        }
        self.absences.handle_write(&record.key, now.mono);
        self.broker.handle_write(&record.key, now.mono);
        if let Some(delta) = Delta::of(record) {
            self.shard.keep_draft(record, &delta);
            if delta.keeps(delta.len) {
                self.programs
                    .indexes
                    .recent
                    .renew(&record.key, delta.base, record.version);
            }
        }
    }
}

fn margin(request_deadline: Duration) -> Duration {
    (SWEEP_INTERVAL * 2).min(request_deadline / 8)
}

/// The time for which a key is watched after a request has met a pending write. It is longer than
/// the pause before the request is tried again.
const WATCH_TIME: Duration = Duration::from_millis(500);
