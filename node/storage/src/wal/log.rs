//! The log of one shard, open for writing: group commit, the change to a new segment, refusal of
//! writes, and the next job for the disk. `recovery` reads a log at the start.

mod background;
mod reserve;
mod results;

#[cfg(test)]
mod tests;
mod write;

use std::collections::VecDeque;
use std::time::Duration;

use proto::key::{KEY_BYTES, Key};
use proto::slot::Slot;
use proto::time::{Now, earliest};

pub(crate) use self::reserve::Urgency;
use self::results::Cycle;
pub(crate) use self::write::Demands;
use super::batch::{BATCH_BYTES_MAX, Batch, Memory, Place};
use super::buffer::BLOCK_BYTES;
use super::cipher::{Encryption, Encryptor};
pub(crate) use super::compaction::Fate;
use super::compaction::{Compaction, Move};
use super::disk::{DiskDone, DiskJob, JobId};
use super::entry::{ALIGN_BYTES, COMMIT_BYTES, Entry, LONG_COMMIT_BYTES, RECORD_BYTES};
use super::flight::Flight;
use super::maker::{Maker, Plan};
use super::names::{FileName, Lsn, SegmentNumber};
use super::recovery::{FoundFile, RecoveryError};
pub use super::report::{AppendError, Dropped, LogReport};
use super::settings::{LogConfig, SEGMENT_BYTES_ANY, SEGMENT_BYTES_MIN};
use super::sharing::{DiskShare, DiskUse};
use super::syncs::Syncs;
use crate::store::copied::record_of;
use crate::store::record::Record;
use crate::store::{Segments, Store};

/// The log of one shard, open for writing.
///
/// Drain rule: after any call that takes `&mut self`, call [`Log::poll_committed`] and
/// [`Log::poll_dropped`] until they return `None`, then `Log::compact`, then [`Log::poll_job`]
/// until it returns `None`, then [`Log::poll_timeout`]. `poll_job` closes the open batch, so
/// records that are appended in one turn go to the disk together.
#[derive(Debug)]
pub struct Log {
    config: LogConfig,
    jobs: Jobs,
    tail: Tail,
    /// The segments after the tail.
    spares: VecDeque<Tail>,
    /// How many of them are kept for the time when the disk is full.
    reserve: usize,
    next_segment: SegmentNumber,
    salts: u64,
    sealed: VecDeque<SealedSegment>,
    /// Bytes of the sealed segments' files.
    sealed_bytes: u64,
    /// The batch that is being filled, and full ones that wait for a place in flight.
    open: Option<Batch>,
    closed: VecDeque<Batch>,
    flight: Flight,
    commit_bytes: usize,
    committed: VecDeque<Batch>,
    dropped: Option<Dropped>,
    /// Memory of finished batches, for reuse.
    pool: Vec<Memory>,
    maker: Maker,
    syncs: Syncs,
    compaction: Compaction,
    state: State,
    stall: Option<Stall>,
    /// The lsns of the last record appended, the last one written and the last one durable.
    appended: Lsn,
    written: Lsn,
    durable: Lsn,
    /// The lsn of the last record that a stall has made void. Until it is durable, a power cut may bring the
    /// dropped records back, so the hard states that count on their absence wait.
    voided: Lsn,
    /// The greatest version stamp given or seen.
    stamp: u64,
    live_bytes: u64,
    demands: Demands,
    /// The bytes that are still to come of a group which a full disk has admitted.
    admitted_bytes: usize,
    cycle: Cycle,
    seal: Seal,
    is_closing: bool,
    /// Bytes of batches since the budget of compaction was last increased, without moved records.
    unpaid_bytes: u64,
    /// Segments that compaction has freed since the disk was last full; `None` if it never was.
    freed_since_full: Option<usize>,
    /// Whether the disk is known to be much larger than the log of a small store.
    pub(crate) has_disk_room: bool,
    pub(crate) share: DiskShare,
    now: Duration,
    figures: Figures,
}

/// The result of a recovery, from which a new log continues.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogStart {
    /// The lsn of the next record.
    pub next_lsn: Lsn,
    /// The number of the next segment: greater than that of every file in the folder.
    pub next_segment: SegmentNumber,
    /// The greatest lsn that a commit record attests to be durable. If only the process ended and
    /// not the machine, later records may exist in the page cache but not on the disk.
    pub attested: Lsn,
    /// The greatest version stamp found.
    pub stamp: u64,
    /// Segments with records that count, in order.
    pub sealed: Vec<SealedSegment>,
    /// Files without records that count; the log removes them.
    pub leftovers: Vec<FileName>,
}

/// A segment that is no longer written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SealedSegment {
    /// Its number.
    pub number: SegmentNumber,
    /// The lsn of its first record that counts.
    pub first: Lsn,
    /// The lsn of its last record that counts.
    pub last: Lsn,
    /// Length of the file.
    pub(crate) file_bytes: u64,
}

/// The segment that is being written, or a spare one that is prepared ahead of its use.
#[derive(Debug)]
struct Tail {
    plan: Plan,
    is_made: bool,
    /// Offset of the next batch.
    offset: u64,
    /// The lsns of the first and the last record in this segment.
    records: Option<(Lsn, Lsn)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Open,
    Full(String),
    Poisoned(String),
}

/// A batch has found no room within its segment, as happens where the file system copies on write.
///
/// The log drops the writes that it has not acknowledged, so that reads need not wait for them. But
/// parts of their batches may be on the disk, and compaction relies on the records that it has moved
/// there. So the batches stay, with the dropped records made void, and the log appends nothing until
/// it has written all of them at their places.
#[derive(Debug)]
struct Stall {
    reason: String,
    /// Whether the writes were dropped. That has to wait for the jobs in progress.
    has_dropped: bool,
    /// The end of the pause after a failed write.
    paused_until: Option<Duration>,
}

/// Whether a commit record attests that all records are durable. If not, an empty batch is written
/// to attest it after a short pause in writing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Seal {
    /// Everything is attested.
    Done,
    /// An empty batch is due at this time, unless more records are appended before.
    At(Duration),
    /// The next batch is written even if it is empty.
    Due,
}

/// The number of the next job, and the jobs in progress.
#[derive(Debug, Default)]
struct Jobs {
    next: u64,
    under_way: u64,
    maker: Option<JobId>,
}

#[derive(Debug, Default)]
struct Figures {
    batches: u64,
    batch_bytes: u64,
    /// The part of them that compaction has not caused.
    callers_bytes: u64,
    records: u64,
}

impl Log {
    /// A log that continues after `start`. It creates its first segment at once; records that are
    /// appended before the segment is ready wait for it.
    #[must_use]
    pub fn new(mut config: LogConfig, start: LogStart, now: Now) -> Self {
        assert!(
            config.segment_bytes >= SEGMENT_BYTES_MIN
                && config.segment_bytes.is_multiple_of(BLOCK_BYTES as u32),
            "the length of a segment is checked where it is configured"
        );
        // Compaction has to move every record of the old segments, which may have been longer.
        let old_bytes = start.sealed.iter().map(|segment| segment.file_bytes);
        let old_bytes = old_bytes.max().and_then(|bytes| u32::try_from(bytes).ok());
        let needed = old_bytes.unwrap_or(0).min(SEGMENT_BYTES_ANY);
        config.segment_bytes = config.segment_bytes.max(needed);
        let appended = Lsn(start.next_lsn.0.saturating_sub(1));
        let unsure = start
            .sealed
            .iter()
            .filter(|segment| segment.last > start.attested);
        let unsure = unsure.map(|segment| segment.number).collect();
        // Attest the recovered records again.
        let seal = if start.sealed.is_empty() {
            Seal::Done
        } else {
            Seal::At(now.mono)
        };
        let mut log = Self {
            config,
            jobs: Jobs::default(),
            tail: Tail::new(Plan {
                number: start.next_segment,
                salt: 0,
            }),
            spares: VecDeque::new(),
            reserve: 0,
            next_segment: start.next_segment,
            salts: config.seed,
            sealed_bytes: start.sealed.iter().map(|segment| segment.file_bytes).sum(),
            maker: Maker::new(start.leftovers, !start.sealed.is_empty()),
            sealed: start.sealed.into(),
            open: None,
            closed: VecDeque::new(),
            flight: Flight::default(),
            commit_bytes: COMMIT_BYTES,
            committed: VecDeque::new(),
            dropped: None,
            pool: Vec::new(),
            syncs: Syncs::new(config.sync, unsure, now.mono),
            compaction: Compaction::default(),
            state: State::Open,
            stall: None,
            appended,
            written: appended,
            durable: appended.min(start.attested),
            voided: Lsn(0),
            stamp: start.stamp,
            live_bytes: 0,
            demands: Demands::default(),
            admitted_bytes: 0,
            cycle: Cycle::default(),
            seal,
            is_closing: false,
            unpaid_bytes: 0,
            freed_since_full: None,
            has_disk_room: false,
            share: DiskShare::WHOLE,
            now: now.mono,
            figures: Figures::default(),
        };
        log.tail = Tail::new(log.plan());
        log
    }

    /// Lets a new log encrypt all that it writes.
    #[must_use]
    pub fn with_encryption(mut self, encryption: Option<Encryption>) -> Self {
        assert!(self.jobs.next == 0 && !self.has_batches(), "the log is new");
        if let Some(encryption) = encryption {
            self.flight.encryptor = Some(Box::new(Encryptor::new(encryption)));
            self.commit_bytes = LONG_COMMIT_BYTES;
        }
        self
    }

    /// Lets a new log reuse the leftovers among these files that have the length of a segment, so that a start
    /// needs no zeros.
    pub(crate) fn reusing(mut self, files: &[FoundFile]) -> Self {
        let bytes = u64::from(self.config.segment_bytes);
        // A file that has never got its name may lack a part of its zeros.
        let is_complete =
            |file: &&FoundFile| matches!(file.name, FileName::Segment(_)) && file.bytes == bytes;
        for file in files.iter().filter(is_complete) {
            self.maker.allow_reuse(file.name);
        }
        self
    }

    /// Whether a write would be committed or refused now, and not wait for a segment.
    pub(crate) fn can_commit(&self) -> bool {
        self.is_settled() && (self.tail.is_made || !self.is_healthy())
    }

    #[inline]
    pub(crate) fn disk_use(&self) -> DiskUse {
        DiskUse {
            batches: self.flight.len(),
            wants_background: self.wants_background(),
        }
    }

    /// Whether all recovered records would survive a power cut. Until then the log writes nothing,
    /// and the node must not serve records, because it promised that they are durable.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.maker.is_settled() && self.syncs.is_settled()
    }

    /// Whether the disk is neither full nor broken.
    #[inline]
    pub(crate) fn is_healthy(&self) -> bool {
        matches!(self.state, State::Open) && self.stall.is_none()
    }

    /// Whether the disk has no room for another segment, or for a batch.
    #[inline]
    pub(crate) fn lacks_room(&self) -> bool {
        self.is_full() || self.stall.is_some()
    }

    /// The error, if [`Log::is_settled`] will never be true because the medium is broken.
    #[must_use]
    pub fn unsettled(&self) -> Option<RecoveryError> {
        match &self.state {
            State::Poisoned(reason) if !self.is_settled() => Some(RecoveryError::Unsettled {
                reason: reason.clone(),
            }),
            State::Poisoned(_) | State::Open | State::Full(_) => None,
        }
    }

    /// Appends an entry to the open batch. `stamp` is the greatest version stamp given or seen so
    /// far. On a full disk a delete is accepted as long as the reserve has room for it, because
    /// deletes are what frees space.
    #[inline(always)]
    pub fn append(&mut self, entry: &Entry<'_>, stamp: u64) -> Result<Lsn, AppendError> {
        let (bytes, segment_bytes) = (entry.padded_bytes(), self.config.segment_bytes);
        let is_too_long = self.batch_bytes(bytes) + BLOCK_BYTES as u64 > u64::from(segment_bytes);
        if is_too_long || !self.is_healthy() {
            let too_long = AppendError::TooLong {
                bytes,
                segment_bytes,
            };
            let refusal = self.admit(bytes, Urgency::of(entry.is_delete()));
            if let Some(error) = refusal.or(is_too_long.then_some(too_long)) {
                return Err(error);
            }
        }
        self.stamp = self.stamp.max(stamp);
        self.push(entry, true)
    }

    /// Returns the reason why an entry is refused. A group was judged as a whole, and must not end halfway.
    #[cold]
    fn admit(&mut self, bytes: usize, urgency: Urgency) -> Option<AppendError> {
        let left = self.admitted_bytes.checked_sub(bytes);
        self.admitted_bytes = left.unwrap_or(0);
        self.refusal_for(bytes, urgency).filter(|_| left.is_none())
    }

    /// The reason why an append would be refused now; `None` if it would be accepted.
    #[must_use]
    pub fn refusal(&self) -> Option<AppendError> {
        match &self.state {
            State::Open => self.stall.as_ref().map(|stall| AppendError::Full {
                reason: stall.reason.clone(),
            }),
            State::Full(reason) => Some(AppendError::Full {
                reason: reason.clone(),
            }),
            State::Poisoned(reason) => Some(AppendError::Poisoned {
                reason: reason.clone(),
            }),
        }
    }

    /// The record with this lsn, if it waits to be passed to the disk.
    #[must_use]
    pub fn appended(&self, lsn: Lsn) -> Option<Record<'_>> {
        let mut batches = self.closed.iter().chain(&self.open);
        batches.find_map(|batch| batch.record(lsn))
    }

    /// Handles the end of a job.
    pub fn handle_disk(&mut self, done: DiskDone, now: Now) {
        self.now = now.mono;
        self.jobs.under_way = self.jobs.under_way.saturating_sub(1);
        let DiskDone { id, result, buffer } = done;
        if self.jobs.maker == Some(id) {
            self.jobs.maker = None;
            self.handle_made(&result);
        } else if let Some(synced) = self.syncs.handle_done(id, &result) {
            match synced {
                Ok(Some(upto)) => self.advance_durable(upto),
                Ok(None) => {}
                Err(reason) => self.poison(reason),
            }
        } else {
            self.handle_write(id, &result, buffer);
        }
        if self.stall.is_some() {
            self.advance_stall();
        }
    }

    /// Stops the log because its files are no longer where a restart looks for them. It writes
    /// nothing more, and never acknowledges the batches in flight.
    pub(crate) fn handle_loss(&mut self, reason: &str) {
        if !self.is_poisoned() {
            self.poison(reason.to_owned());
        }
    }

    /// Call this at the time given by [`Log::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now.mono;
        if let Some(stall) = &mut self.stall {
            stall.paused_until.take_if(|until| *until <= now.mono);
        }
        if matches!(self.seal, Seal::At(at) if at <= now.mono) {
            self.seal = Seal::Due;
        }
    }

    /// The time at which [`Log::handle_timeout`] is due, in monotonic time.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        if self.is_poisoned() {
            return None;
        }
        let seal = match self.seal {
            Seal::At(at) => Some(at),
            Seal::Done | Seal::Due => None,
        };
        if self.is_closing {
            return seal;
        }
        let parts = [
            seal,
            self.stall.as_ref().and_then(|stall| stall.paused_until),
            self.maker.poll_timeout(),
            self.syncs.poll_timeout(),
            self.background_timeout(),
        ];
        earliest(parts)
    }

    /// The next committed batch: with `fsync = always` it is durable, otherwise written.
    pub fn poll_committed(&mut self) -> Option<Batch> {
        self.committed.pop_front()
    }

    /// Takes back the memory of a batch. That of a single long record is freed.
    pub fn recycle(&mut self, batch: Batch) {
        if self.pool.len() < POOL_BATCHES && batch.buffer.capacity() == BATCH_BYTES_MAX {
            self.pool.push(Memory::of(batch));
        }
    }

    /// The records that the log has dropped since the last call, if any.
    pub fn poll_dropped(&mut self) -> Option<Dropped> {
        self.dropped.take()
    }

    pub(crate) fn revisit(&mut self, key: Key) {
        self.compaction.revisit(key);
    }

    pub(crate) fn compacted(&self) -> Segments {
        self.compaction.numbers()
    }

    /// Does a bounded amount of compaction if the log is too large for the records in `store`, which has
    /// all committed ones. Returns the lsn and the slot of each record that it has appended like a
    /// caller: if the deltas in such a record are dropped, it is too.
    pub(crate) fn compact(
        &mut self,
        store: &mut Store,
        now: Now,
        fate: impl Fn(&Store, &Record<'_>) -> Fate,
    ) -> Vec<(Lsn, Slot)> {
        let mut repeated = Vec::new();
        let records = store.len() + store.tombstones();
        self.live_bytes =
            store.payload_bytes() + records * RECORD_BYTES_ABOVE_PAYLOAD + self.demands.live_bytes;
        self.now = now.mono;
        self.plan_reserve();
        if !self.may_compact() {
            return repeated;
        }
        self.begin_compaction(records);
        let paid_bytes = std::mem::take(&mut self.unpaid_bytes);
        if !self.compaction.is_active() {
            self.compaction.rest(now.mono);
            return repeated;
        }
        self.compaction
            .pay(paid_bytes, self.may_compact_by_time(), now.mono);
        let mut compaction = std::mem::take(&mut self.compaction);
        let is_large = compaction.is_large();
        let is_over = compaction.step(store, now.wall_ms, |store, record| {
            let changed = match fate(store, record) {
                Fate::Replaced => return Move::Needless,
                Fate::Changed(newest) => Some(newest),
                Fate::Live => None,
            };
            if is_large && !self.has_all_spares() {
                return Move::Blocked;
            }
            if let Some(newest) = changed {
                let entry = Entry::Record(record_of(&newest));
                let pushed = self
                    .may_move(entry.padded_bytes())
                    .then(|| self.push(&entry, true));
                let Some(Ok(lsn)) = pushed else {
                    return Move::Blocked;
                };
                repeated.push((lsn, record.key.slot()));
                return Move::Repeated;
            }
            let pushed = self.push(&Entry::Record(*record), false);
            pushed.map_or(Move::Blocked, |_| Move::Done(self.tail.plan.number))
        });
        if is_over {
            compaction.drain(self.appended);
        }
        self.compaction = compaction;
        if self.held_up().is_some() {
            return repeated;
        }
        let freed = self.compaction.poll_freed(self.durable);
        if freed > 0 {
            self.free_oldest(freed);
            self.begin_compaction(records);
        }
        repeated
    }

    /// The next job for the disk.
    pub fn poll_job(&mut self, now: Now) -> Option<DiskJob> {
        self.now = now.mono;
        if self.is_poisoned() {
            return None;
        }
        let id = JobId(self.jobs.next);
        let op = self
            .poll_write(id)
            .or_else(|| self.poll_sync(id))
            .or_else(|| self.poll_maker(id))?;
        self.jobs.next += 1;
        self.jobs.under_way += 1;
        Some(DiskJob { id, op })
    }

    /// Prepares for the end of the node: from now on all records are synced and attested at once.
    /// The work is done when [`Log::is_at_rest`].
    pub fn close(&mut self) {
        self.is_closing = true;
        if self.seal != Seal::Done {
            self.seal = Seal::Due;
        }
    }

    /// Whether no job is in progress and every record is on the disk or was given up.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let is_synced = self.written == self.durable;
        let is_sealed = self.seal == Seal::Done || self.is_full() || self.stall.is_some();
        let is_flushed = !self.owes_batches() && is_synced && is_sealed;
        self.jobs.under_way == 0 && (self.is_poisoned() || is_flushed)
    }

    /// The figures of the log, for operators.
    #[must_use]
    pub fn report(&self) -> LogReport {
        let own = 1 + self.spares.len() as u64;
        let own_bytes = (own + self.maker.free_len()) * u64::from(self.config.segment_bytes);
        LogReport {
            refusal: self.refusal(),
            segments: self.sealed.len() as u64 + own + self.maker.free_len(),
            bytes: self.sealed_bytes + own_bytes,
            live_bytes: self.live_bytes,
            appended: self.appended,
            durable: self.durable,
            batches: self.figures.batches,
            batch_bytes: self.figures.batch_bytes,
            records: self.figures.records,
            syncs: self.syncs.passes(),
            moved_bytes: self.compaction.moved_bytes,
            segments_freed: self.compaction.segments_freed,
            jobs: self.jobs.under_way,
        }
    }

    #[inline]
    fn has_batches(&self) -> bool {
        self.open.is_some() || !self.closed.is_empty() || self.flight.len() > 0
    }

    /// Whether batches have to be written before the node may end.
    fn owes_batches(&self) -> bool {
        self.has_batches() && self.stall.is_none()
    }

    fn may_compact(&self) -> bool {
        !self.is_poisoned() && !self.is_closing && self.stall.is_none()
    }

    fn is_poisoned(&self) -> bool {
        matches!(self.state, State::Poisoned(_))
    }

    fn is_full(&self) -> bool {
        matches!(self.state, State::Full(_))
    }
}

impl Tail {
    /// A segment with a header but no records yet.
    const fn new(plan: Plan) -> Self {
        Self {
            plan,
            is_made: false,
            offset: BLOCK_BYTES as u64,
            records: None,
        }
    }

    const fn place(&self) -> Place {
        Place {
            segment: self.plan.number,
            salt: self.plan.salt,
            offset: self.offset,
        }
    }
}

/// Bytes that a record takes in a log besides its key and value, including half of the most
/// padding.
const RECORD_BYTES_ABOVE_PAYLOAD: u64 = (RECORD_BYTES - KEY_BYTES + ALIGN_BYTES / 2) as u64;

/// Most finished batches whose memory is kept for reuse.
const POOL_BATCHES: usize = 8;

/// Pause after the last batch, after which an empty batch attests it.
const SEAL_PAUSE: Duration = Duration::from_millis(20);
