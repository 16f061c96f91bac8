//! The records that one shard holds, with its log.
//!
//! Records come in through [`Shard::apply`] and its variants, and are read with [`Shard::read`].
//! With a log, the shard appends a record first, and stores it once the log has committed its
//! batch. With `fsync = always` a batch is committed when it is on the disk. With a weaker policy
//! it is committed when it is written, which survives the end of the process but not a power cut.
//! So the store contains only records that may be served.

mod apply;
mod drafts;
mod dropping;
mod hard_states;
mod in_flight;
mod limit;
mod mirror;
mod pending;
mod replay;
pub mod replay_limit;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::key::Key;
use proto::slot::Slot;
use proto::time::{Now, earliest};
use thiserror::Error;

pub use self::hard_states::GenerationCounter;
use self::hard_states::HardStates;
use self::in_flight::InFlight;
use self::limit::Cause;
pub use self::limit::Intake;
pub use self::pending::Found;
use self::pending::Pending;
pub use self::replay::{end_replay, restore};
pub use self::replay_limit::extended;
use super::pool::Lender;
use super::slice::Slice;
use super::store::record::RecordRef;
pub use super::store::replay::second_pass;
use super::store::{Eviction, Probe, PutError, Segments, Store, StoreLimits, Swept, flushes};
use super::wal::cipher::Encryption;
use super::wal::disk::{DiskDone, DiskJob};
use super::wal::log::{AppendError, Dropped, Log, LogReport, LogStart, Urgency};
use super::wal::names::Lsn;
use super::wal::recovery::{FoundFile, Recovery, RecoveryError, RecoveryReport};
use super::wal::settings::LogConfig;
use super::wal::sharing::{DiskShare, DiskUse};

/// The settings of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardConfig {
    /// The most bytes of memory that the shard's records may take, with all overhead.
    pub memory_max: u64,
    /// The longest time for which a tombstone is kept, in milliseconds.
    pub tombstone_age_ms: u64,
    /// The secret seed of the hash table.
    pub seed: u64,
}

/// One shard's part of the records.
pub struct Shard {
    store: Store,
    backing: Backing,
    in_flight: InFlight,
    hard_states: HardStates,
    committed: Lsn,
    dropped: VecDeque<Dropped>,
    /// Slots whose records have left the store, although the log has lost the entry that says so.
    lost_drops: Vec<Slot>,
    recovered: Option<RecoveryReport>,
    /// The greatest version stamp of all records so far.
    stamp: u64,
    tombstone_age_ms: u64,
    counters: ShardCounters,
    /// Whether the log was compacted in this turn.
    has_compacted: bool,
    keeps_expired: bool,
    /// Why the records come that are being applied.
    cause: Cause,
    /// The slots whose groups have this host, although its log has no membership for them yet.
    lost_memberships: BTreeSet<Slot>,
}

/// The log of a shard, and its state.
enum Backing {
    /// There is no log: records last as long as the process.
    Memory,
    /// The log is being read.
    Recovering(Box<Recovering>),
    /// The log is open.
    Open(Box<Log>),
    /// The log cannot be used.
    Failed(RecoveryError),
}

/// A log that is being read.
struct Recovering {
    recovery: Recovery,
    /// An unused recovery of the same files, for a [`second_pass`].
    again: Option<Recovery>,
    /// During that pass, the findings of the first one, which the store reflects.
    first: Option<(LogStart, RecoveryReport)>,
    files: Vec<FoundFile>,
    config: LogConfig,
    encryption: Option<Encryption>,
    memory_max: u64,
}

/// The state of a shard, for reports.
#[derive(Debug)]
pub enum Phase<'a> {
    /// The shard has no log.
    Memory,
    /// The shard reads its log and does not serve yet.
    Recovering(&'a RecoveryReport),
    /// The shard serves, with its log open.
    Open(LogReport),
    /// The log cannot be used, and the shard does not serve.
    Failed(&'a RecoveryError),
}

/// The outcome of applying a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Applied {
    /// The store has it.
    Now,
    /// The store gets it when the log has committed this lsn.
    At(Lsn),
    /// The key has this version or a newer one already: nothing was changed.
    Stale,
}

/// Why a record was refused. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum WriteError {
    /// The store has no room for it, or the value is too long.
    #[error(transparent)]
    Store(#[from] PutError),
    /// The log refuses writes now.
    #[error(transparent)]
    Log(#[from] AppendError),
    /// The shard reads its log, or cannot use it.
    #[error("this node is reading its log: try again")]
    NotOpen,
}

/// Counts since the shard was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardCounters {
    /// Values removed because they had expired.
    pub expired: u64,
    /// Writes refused because the memory cap was reached.
    pub refused_full: u64,
    /// Writes refused because the disk is full.
    pub refused_disk_full: u64,
    /// Writes refused because the disk failed.
    pub refused_disk_failed: u64,
    /// Writes refused because the disk was slower than the writes.
    pub refused_disk_busy: u64,
    /// Writes that were appended and then dropped because the disk failed or was full. None of them
    /// was acknowledged.
    pub dropped_writes: u64,
}

/// The memory of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShardMemory {
    /// Values held.
    pub records: u64,
    /// Tombstones held.
    pub tombstones: u64,
    /// Tombstones that were dropped early, because they took too much memory.
    pub dropped_tombstones: u64,
    /// All bytes in use.
    pub bytes_used: u64,
    /// Bytes of keys and values.
    pub payload_bytes: u64,
    /// Bytes in use besides keys and values.
    pub overhead_bytes: u64,
    /// The cap in bytes, or the equal part of a shard that borrows.
    pub memory_max: u64,
}

impl Shard {
    /// An empty shard without a log.
    #[must_use]
    pub fn new(config: ShardConfig) -> Self {
        let memory_max = config.memory_max;
        Self {
            store: Store::new(StoreLimits { memory_max }, config.seed),
            backing: Backing::Memory,
            in_flight: InFlight::new(),
            hard_states: HardStates::default(),
            committed: Lsn(0),
            dropped: VecDeque::new(),
            lost_drops: Vec::new(),
            recovered: None,
            stamp: 0,
            tombstone_age_ms: config.tombstone_age_ms,
            counters: ShardCounters::default(),
            has_compacted: false,
            keeps_expired: false,
            cause: Cause::Write,
            lost_memberships: BTreeSet::new(),
        }
    }

    /// A shard that begins to read its log. `files` are the files in the shard's folder. It serves
    /// when [`Shard::is_serving`] returns true.
    ///
    /// Drain rule: call [`Shard::poll_job`] until it returns `None`, carry out the jobs in any
    /// order, and pass each result to [`Shard::handle_disk`]. After every call that takes
    /// `&mut self`, look at [`Shard::committed`], [`Shard::poll_dropped`] and [`Shard::poll_timeout`].
    #[must_use]
    pub fn with_log(
        config: ShardConfig,
        log: LogConfig,
        encryption: Option<Encryption>,
        files: &[FoundFile],
    ) -> Self {
        let mut shard = Self::new(config);
        let memory_max = config.memory_max;
        shard.store.set_memory_max(extended(memory_max));
        second_pass::allow(&mut shard.store);
        let recovery = || {
            Recovery::new(log.recovery(), files)
                .with_read_ahead((memory_max / CAP_BYTES_PER_READ_AHEAD) as usize)
                .with_key(encryption.as_ref().map(|it| it.key))
        };
        shard.backing = Backing::Recovering(Box::new(Recovering {
            recovery: recovery(),
            again: Some(recovery()),
            first: None,
            files: files.to_vec(),
            encryption,
            config: log,
            memory_max,
        }));
        shard
    }

    /// The value of a key, unless it is absent, deleted or expired. Writes that wait for the disk
    /// are not visible yet.
    #[inline]
    #[must_use]
    pub fn read(&self, probe: Probe, key: &Key, now: Now) -> Option<RecordRef<'_>> {
        self.store.get_probed(probe, key, now.wall_ms)
    }

    /// The shard as it will be after its writes in flight.
    #[inline(always)]
    pub const fn pending(&self) -> Pending<'_> {
        Pending { shard: self }
    }

    /// The first pass over many keys: see [`Store::prepare`].
    #[inline(always)]
    #[must_use]
    pub fn prepare(&self, key: &Key) -> Probe {
        let probe = self.store.prepare(key);
        self.in_flight.prepare(probe.hash());
        probe
    }

    /// The second pass: see [`Store::warm`].
    #[inline]
    pub fn warm(&self, probe: &mut Probe) {
        self.store.warm(probe);
    }

    /// Removes expired records, a limited number for each call, and tells the log the time. Call
    /// this at the time given by [`Shard::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Now) -> Swept {
        self.sweep(now, |_| {})
    }

    /// The same, and tells the key of each expired value.
    pub fn sweep(&mut self, now: Now, on_expired: impl FnMut(&Key)) -> Swept {
        let in_flight = &self.in_flight;
        // Keep the record of a key that has a write in flight: that write will reuse the record's
        // slot.
        let is_in_use = |probe: Probe, key: &Key| in_flight.contains(probe.hash(), key);
        let sought = match &self.backing {
            Backing::Open(log) => log.compacted(),
            Backing::Memory | Backing::Recovering(_) | Backing::Failed(_) => Segments::NONE,
        };
        let slice = if self.keeps_expired {
            Slice::of(0)
        } else {
            Slice::FULL
        };
        let swept = self.store.sweep(now, slice, sought, is_in_use, on_expired);
        self.counters.expired += swept.expired;
        flushes::purge(&mut self.store, Slice::FULL);
        if let Backing::Open(log) = &mut self.backing {
            log.handle_timeout(now);
            self.settle_log(now);
        }
        swept
    }

    /// The monotonic time at which [`Shard::handle_timeout`] may find something to do, which may
    /// have passed already. `None` if no record can expire and the log needs no call.
    #[inline]
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        let sweep = self.store.next_sweep_s().map(Duration::from_secs);
        let sweep = match self.store.flushes.is_purging() {
            true => Some(Duration::ZERO),
            false => sweep.filter(|_| !self.keeps_expired),
        };
        let log = match &self.backing {
            Backing::Open(_) if self.hard_states.are_due() => Some(Duration::ZERO),
            Backing::Open(log) => log.poll_timeout(),
            Backing::Recovering(it) if replay_limit::must_pause(&self.store, it.memory_max) => {
                self.store.next_report()
            }
            Backing::Memory | Backing::Recovering(_) | Backing::Failed(_) => None,
        };
        earliest([sweep, log, self.store.loan_timeout()])
    }

    /// Handles the end of a job.
    pub fn handle_disk(&mut self, done: DiskDone, now: Now) {
        match &mut self.backing {
            Backing::Memory | Backing::Failed(_) => {}
            Backing::Recovering(_) => self.recover(done, now),
            Backing::Open(log) => {
                log.handle_disk(done, now);
                self.settle_log(now);
            }
        }
    }

    /// A restart would not find the log, for the given reason: refuses all writes from now on. This
    /// has no effect while the log is being read, so the disk thread repeats the report every
    /// second.
    pub fn handle_lost_log(&mut self, reason: &str, now: Now) {
        if let Backing::Open(log) = &mut self.backing {
            log.handle_loss(reason);
            self.settle_log(now);
        }
    }

    /// The next job for the disk. Call this at the end of a turn until it returns `None`. All
    /// records that were appended since the last batch form the next one.
    #[inline]
    pub fn poll_job(&mut self, now: Now) -> Option<DiskJob> {
        if let Backing::Recovering(reading) = &mut self.backing {
            if replay_limit::must_pause(&self.store, reading.memory_max) {
                return None;
            }
            let job = reading.recovery.poll_job();
            if job.is_some() {
                return job;
            }
            self.end_recovery(now);
        }
        if !self.lost_drops.is_empty() {
            self.repeat_drops();
        }
        if !self.has_compacted {
            self.compact(now);
        }
        let Backing::Open(log) = &mut self.backing else {
            return None;
        };
        let was_held_up = log.held_up().is_some();
        self.hard_states.append(log, self.stamp);
        if was_held_up && log.held_up().is_none() {
            // The positions have left the oldest segments, which compaction can free now.
            self.has_compacted = false;
            return self.poll_job(now);
        }
        let job = log.poll_job(now);
        self.has_compacted = job.is_some();
        job
    }

    /// The lsn of the last committed record. A write with this lsn or a lower one is in the store
    /// and may be acknowledged, unless it was dropped.
    #[must_use]
    pub const fn committed(&self) -> Lsn {
        self.committed
    }

    /// The lsn of the last record that was appended, committed or not.
    #[inline]
    #[must_use]
    pub fn appended(&self) -> Lsn {
        self.in_flight.last_lsn().unwrap_or(self.committed)
    }

    /// The writes that the log has dropped. Call this before any further append, because the log
    /// may use their lsns again.
    #[inline]
    pub fn poll_dropped(&mut self) -> Option<Dropped> {
        self.dropped.pop_front()
    }

    /// Makes all writes durable at once from now on, because the node stops.
    pub fn close_log(&mut self) {
        if let Backing::Open(log) = &mut self.backing {
            log.close();
        }
    }

    /// Notes a version stamp that was given elsewhere.
    #[inline]
    pub fn observe(&mut self, stamp: u64) {
        self.stamp = self.stamp.max(stamp);
    }

    /// Keeps values that look expired, in memory and in the log, because the clock may be ahead.
    pub const fn keep_expired(&mut self, keeps: bool) {
        self.keeps_expired = keeps;
    }

    pub fn set_eviction(&mut self, policy: Eviction) {
        self.store.set_eviction(policy);
    }

    /// The disk has much room, so the open log of a small store may be compacted late.
    pub fn note_disk_room(&mut self) {
        if let Backing::Open(log) = &mut self.backing {
            log.has_disk_room = true;
        }
    }

    /// The demands of the log on the host's disk.
    #[inline]
    pub fn disk_use(&self) -> DiskUse {
        match &self.backing {
            Backing::Open(log) => log.disk_use(),
            Backing::Memory | Backing::Recovering(_) | Backing::Failed(_) => DiskUse::default(),
        }
    }

    /// Tells the log its share of the disk. Returns whether it has got or lost the place for background writes.
    #[inline]
    pub fn share_disk(&mut self, share: DiskShare) -> bool {
        let Backing::Open(log) = &mut self.backing else {
            return false;
        };
        std::mem::replace(&mut log.share, share).has_background != share.has_background
    }

    /// Whether the shard serves, and a write would not have to wait for the log's first segment.
    pub fn can_commit(&self) -> bool {
        match &self.backing {
            Backing::Open(log) => log.can_commit(),
            Backing::Memory | Backing::Recovering(_) | Backing::Failed(_) => self.is_serving(),
        }
    }

    /// Makes the memory cap of a new shard its equal part of a pool, from which it may borrow more.
    pub fn join_pool(&mut self, shard: u8, lender: Lender, value_max: u32) {
        let is_recovering = matches!(self.backing, Backing::Recovering(_));
        self.store
            .join_pool(shard, lender, value_max, is_recovering);
    }

    /// See [`Store::tend_loan`].
    #[inline]
    pub fn tend_loan(&mut self, index_bytes: u64, now: Now) {
        self.store.tend_loan(index_bytes, now.mono);
    }

    /// Changes the memory cap. It removes no records.
    pub fn set_memory_max(&mut self, memory_max: u64) {
        self.store.set_memory_max(memory_max);
    }

    /// The state of the shard.
    #[must_use]
    pub fn phase(&self) -> Phase<'_> {
        match &self.backing {
            Backing::Memory => Phase::Memory,
            Backing::Recovering(reading) => Phase::Recovering(reading.recovery.report()),
            Backing::Open(log) => match &self.recovered {
                Some(report) if !self.is_serving() => Phase::Recovering(report),
                _ => Phase::Open(log.report()),
            },
            Backing::Failed(error) => Phase::Failed(error),
        }
    }

    /// The findings of reading the log, once the log has been read.
    #[must_use]
    pub fn recovered(&self) -> Option<&RecoveryReport> {
        self.recovered.as_ref()
    }

    /// Whether the shard serves requests: it has no log, or its log is open and durable. After a
    /// crash, records may have been read from the system's page cache that are not on the disk yet.
    /// They are made durable first.
    #[inline]
    #[must_use]
    pub fn is_serving(&self) -> bool {
        match &self.backing {
            Backing::Memory => true,
            Backing::Open(log) => log.is_settled(),
            Backing::Recovering(_) | Backing::Failed(_) => false,
        }
    }

    /// Whether the shard has a log, so that writes have to wait for it.
    #[must_use]
    pub const fn has_log(&self) -> bool {
        !matches!(self.backing, Backing::Memory)
    }

    /// Whether a write with a value of this length has to wait: see [`Log::is_backed_up`].
    #[inline]
    pub fn is_backed_up(&self, value_bytes: usize) -> bool {
        matches!(&self.backing, Backing::Open(log) if log.is_backed_up(value_bytes))
    }

    /// Whether a client's write has to wait until the log has more room.
    #[inline]
    pub fn holds_up(&self, may_delete: bool) -> bool {
        matches!(&self.backing, Backing::Open(log) if log.holds_up(may_delete))
    }

    /// Whether the log refuses writes because its disk is full.
    #[inline]
    pub fn is_full(&self) -> bool {
        matches!(&self.backing, Backing::Open(log) if log.lacks_room())
    }

    /// The reason why the log refuses writes now, if it does.
    #[must_use]
    pub fn refusal(&self) -> Option<AppendError> {
        self.refusal_of(false)
    }

    /// Like [`Shard::refusal`], for a delete that fits into the log's reserve or for a value.
    #[must_use]
    pub fn refusal_of(&self, is_delete: bool) -> Option<AppendError> {
        self.refusal_of_log(0, Urgency::of(is_delete))
    }

    fn refusal_of_log(&self, bytes: usize, urgency: Urgency) -> Option<AppendError> {
        match &self.backing {
            Backing::Open(log) if log.is_settled() => log.refusal_for(bytes, urgency),
            _ => None,
        }
    }

    /// Whether the disk has no more work, and every appended record is durable or was dropped.
    #[must_use]
    pub fn is_log_at_rest(&self) -> bool {
        match &self.backing {
            Backing::Open(log) => {
                log.is_at_rest() && (self.hard_states.are_appended() || self.is_stuck())
            }
            Backing::Memory | Backing::Recovering(_) | Backing::Failed(_) => true,
        }
    }

    /// The number of writes that wait for the disk.
    #[must_use]
    pub fn writes_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether the disk may have records of this slot that the store does not have: they are in
    /// flight, or the log has failed and dropped them.
    #[must_use]
    pub fn may_have_more_on_disk(&self, slot: Slot) -> bool {
        let has_failed = matches!(&self.backing, Backing::Open(log) if log.refusal().is_some());
        has_failed || self.is_storing(slot)
    }

    /// Whether a write of a key in this slot waits for the disk.
    pub fn is_storing(&self, slot: Slot) -> bool {
        self.in_flight.has_slot(slot)
    }

    /// The greatest version stamp of all records so far, including those in the log.
    #[must_use]
    pub const fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The shard's counts.
    #[must_use]
    pub const fn counters(&self) -> &ShardCounters {
        &self.counters
    }

    /// The memory in use.
    #[must_use]
    pub fn memory(&self) -> ShardMemory {
        ShardMemory {
            records: self.store.len(),
            tombstones: self.store.tombstones(),
            dropped_tombstones: self.store.dropped_tombstones(),
            bytes_used: self.store.bytes_used(),
            payload_bytes: self.store.payload_bytes(),
            overhead_bytes: self.store.overhead_bytes(),
            memory_max: self.store.memory_max(),
        }
    }

    /// See [`Store::mark_tombstones`].
    pub const fn mark_tombstones(&mut self) -> u64 {
        self.store.mark_tombstones()
    }

    /// The store, for scans.
    #[must_use]
    pub const fn store(&self) -> &Store {
        &self.store
    }
}

/// A recovery reads ahead by this part of its cap, so that the sum does not depend on the number of shards.
const CAP_BYTES_PER_READ_AHEAD: u64 = 256;
