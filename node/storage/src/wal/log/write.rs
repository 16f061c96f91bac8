//! Fills batches and chooses the next job for the disk: first writes of batches, then syncs, then
//! segments that will be needed. A batch gets its place before its segment is ready, because its
//! checksums depend on the segment.

use crate::wal::entry::{HEAD_BYTES, LONG_ENTRY_BYTES_MAX, group_head};
use proto::planted::{self, Bug};

use super::{Log, SEAL_PAUSE, Seal, SealedSegment, Stall, Tail, Urgency};
use crate::wal::batch::{BATCH_BYTES_MAX, Batch, Memory};
use crate::wal::buffer::BLOCK_BYTES;
use crate::wal::disk::{DiskOp, JobId};
use crate::wal::entry::{ALIGN_BYTES, Entry, RECORD_BYTES};
use crate::wal::flight::FLIGHT_MAX;
use crate::wal::header::SegmentHeader;
use crate::wal::maker::Plan;
use crate::wal::names::{Lsn, SegmentNumber};
use crate::wal::report::AppendError;
use crate::wal::settings::SyncPolicy;

/// The demands that the hard states of a shard make on its log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demands {
    /// This segment and the later ones must not be freed.
    pub(crate) oldest: Option<SegmentNumber>,
    /// This entry has to become durable, whatever `fsync` says.
    pub(crate) awaited: Option<Lsn>,
    /// The bytes that all hard states need; 0 if there are none.
    pub(crate) live_bytes: u64,
}

impl Log {
    /// Adds a record to the open batch and returns its lsn. `is_callers` is false for a record that
    /// compaction moves.
    #[inline(always)]
    pub(super) fn push(&mut self, entry: &Entry<'_>, is_callers: bool) -> Result<Lsn, AppendError> {
        let bytes = entry.padded_bytes();
        if !is_callers && !self.may_move(bytes) {
            return Err(self.refusal().unwrap_or(AppendError::Busy));
        }
        if !self.open.as_ref().is_some_and(|open| open.has_room(bytes)) {
            self.next_batch(bytes)?;
        }
        let open = self.open.as_mut().expect("a batch was opened");
        if is_callers {
            open.mark();
            self.figures.records += 1;
        } else {
            open.moved_bytes += bytes as u64;
        }
        self.appended = open.push(entry);
        Ok(self.appended)
    }

    /// Begins a group. The caller then appends entries of exactly `inner_bytes`, which cannot fail.
    pub(crate) fn begin_group(
        &mut self,
        inner_bytes: usize,
        urgency: Urgency,
    ) -> Result<(), AppendError> {
        let (bytes, segment_bytes) = (HEAD_BYTES + inner_bytes, self.config.segment_bytes);
        if !self.is_healthy() {
            self.refusal_for(bytes, urgency).map_or(Ok(()), Err)?;
        }
        if bytes > LONG_ENTRY_BYTES_MAX
            || self.batch_bytes(bytes) + BLOCK_BYTES as u64 > u64::from(segment_bytes)
        {
            return Err(AppendError::TooLong {
                bytes,
                segment_bytes,
            });
        }
        if !self.open.as_ref().is_some_and(|open| open.has_room(bytes)) {
            self.next_batch(bytes)?;
        }
        let open = self.open.as_mut().expect("a batch was opened");
        open.buffer
            .extend(&group_head(inner_bytes, open.last.next()));
        self.admitted_bytes = if self.is_full() { inner_bytes } else { 0 };
        Ok(())
    }

    /// Closes the open batch, if there is one, and opens one with room for `bytes`.
    #[cold]
    fn next_batch(&mut self, bytes: usize) -> Result<(), AppendError> {
        if self.open.is_some() {
            if self.closed.len() >= CLOSED_MAX {
                return Err(AppendError::Busy);
            }
            self.close_batch();
        }
        self.open_batch(bytes)
    }

    /// Whether a value of this length has to wait until the current segment is ready, because it
    /// may not fit into that segment.
    #[inline]
    #[must_use]
    pub fn is_backed_up(&self, value_bytes: usize) -> bool {
        let bytes = (RECORD_BYTES + value_bytes).next_multiple_of(ALIGN_BYTES);
        !self.tail.is_made
            && self.refusal().is_none()
            && self.end_after(bytes) > u64::from(self.config.segment_bytes)
    }

    /// The greatest offset at which the current segment would end with an entry of `bytes` more.
    fn end_after(&self, bytes: usize) -> u64 {
        let open = self.open.as_ref().map_or(0, Batch::padded_bytes);
        self.tail.offset + open + self.batch_bytes(bytes)
    }

    /// Whether compaction may append `bytes`. It never uses a segment that is not ready yet, and on
    /// a full disk it leaves room for deletes.
    pub(super) fn may_move(&self, bytes: usize) -> bool {
        let end = self.end_after(bytes);
        let segment_bytes = u64::from(self.config.segment_bytes);
        let has_spare = self.has_spare();
        if self.is_full() && !has_spare {
            return self.tail.is_made && end <= segment_bytes / 8 * 7;
        }
        self.tail.is_made && (has_spare || end <= segment_bytes)
    }

    /// Whether the next segment is ready.
    pub(super) fn has_spare(&self) -> bool {
        self.spares.front().is_some_and(|spare| spare.is_made)
    }

    /// Whether all segments are ready that a large pass of compaction has to leave.
    pub(super) fn has_all_spares(&self) -> bool {
        self.spares
            .get(self.reserve.max(SPARES_MAX - 1))
            .is_some_and(|spare| spare.is_made)
    }

    /// Opens a batch with room for `bytes` at the end of the log.
    fn open_batch(&mut self, bytes: usize) -> Result<(), AppendError> {
        let needed = self.batch_bytes(bytes);
        let segment_bytes = u64::from(self.config.segment_bytes);
        assert!(
            needed + BLOCK_BYTES as u64 <= segment_bytes,
            "a segment holds the largest record"
        );
        if self.tail.offset + needed > segment_bytes {
            self.rotate()?;
        }
        if self.is_full() && !self.tail.is_made {
            return Err(self.refusal().unwrap_or(AppendError::Busy));
        }
        let room = (segment_bytes - self.tail.offset) as usize;
        let pooled = if needed <= BATCH_BYTES_MAX as u64 {
            self.pool.pop()
        } else {
            None
        };
        let memory = pooled.unwrap_or_else(|| Memory::new(BATCH_BYTES_MAX.max(needed as usize)));
        let first = self.appended.next();
        self.open = Some(Batch::open(
            self.tail.place(),
            first,
            self.commit_bytes,
            room,
            memory,
        ));
        self.appended = first;
        self.seal = Seal::At(self.now + SEAL_PAUSE);
        Ok(())
    }

    /// Moves on to the next segment. This fails as long as the current segment is not ready, and on
    /// a full disk if no other segment is ready.
    fn rotate(&mut self) -> Result<(), AppendError> {
        if !self.tail.is_made {
            return Err(AppendError::Busy);
        }
        if self.is_full() && !self.has_spare() {
            return Err(self.refusal().unwrap_or(AppendError::Busy));
        }
        let next = self.spares.pop_front();
        let tail = next.unwrap_or_else(|| Tail::new(self.plan()));
        let old = std::mem::replace(&mut self.tail, tail);
        if let Some((first, last)) = old.records {
            self.sealed_bytes += u64::from(self.config.segment_bytes);
            self.sealed.push_back(SealedSegment {
                number: old.plan.number,
                first,
                last,
                file_bytes: u64::from(self.config.segment_bytes),
            });
        }
        Ok(())
    }

    /// Completes the open batch, which then waits for a place in flight.
    #[inline(never)]
    pub(super) fn close_batch(&mut self) {
        let Some(mut batch) = self.open.take() else {
            return;
        };
        let bytes = batch.padded_bytes();
        assert_eq!(batch.place, self.tail.place(), "batches follow each other");
        self.tail.offset += bytes;
        let first = self.tail.records.map_or(batch.first, |(first, _)| first);
        self.tail.records = Some((first, batch.last));
        self.unpaid_bytes += bytes - batch.moved_bytes;
        if !batch.starts.is_empty() || batch.last > batch.first && !self.compaction.is_active() {
            self.figures.callers_bytes += bytes - batch.moved_bytes;
        }
        batch.close(self.durable, self.stamp);
        self.figures.batches += 1;
        self.figures.batch_bytes += bytes;
        self.closed.push_back(batch);
    }

    /// The number and the salt of a new segment.
    pub(super) fn plan(&mut self) -> Plan {
        let number = self.next_segment;
        self.next_segment = number.next();
        self.salts = self.salts.wrapping_add(SALT_STEP);
        Plan {
            number,
            salt: if planted::is(Bug::NoSalt) {
                0
            } else {
                mixed(self.salts)
            },
        }
    }

    pub(crate) fn set_demands(&mut self, demands: Demands) {
        self.demands = demands;
    }

    /// Appends the entry of a hard state, and returns its place; `None` if that is not possible now.
    /// A committed batch does not list the entry, and a stall does not make it void.
    pub(crate) fn append_hard_state(
        &mut self,
        entry: &Entry<'_>,
        stamp: u64,
    ) -> Option<(Lsn, SegmentNumber)> {
        let bytes = entry.padded_bytes();
        if !self.takes_hard_state(bytes)
            || self.durable < self.voided
            || self.holds_up_hard_states()
        {
            return None;
        }
        if !self.open.as_ref().is_some_and(|open| open.has_room(bytes)) {
            self.next_batch(bytes).ok()?;
        }
        self.stamp = self.stamp.max(stamp);
        self.appended = self.open.as_mut()?.push(entry);
        Some((self.appended, self.tail.plan.number))
    }

    /// Whether the entry of a hard state with `bytes` can be appended, now or when the disk has caught
    /// up.
    pub(crate) fn takes_hard_state(&self, bytes: usize) -> bool {
        let segment_bytes = u64::from(self.config.segment_bytes);
        let fits_tail = || {
            self.end_after(bytes) <= segment_bytes
                || self.open.as_ref().is_some_and(|open| open.has_room(bytes))
        };
        let has_room = !self.is_full()
            || self.tail.is_made && (fits_tail() || self.has_spare())
            || self.expects_segment();
        let fits_any = self.batch_bytes(bytes) + BLOCK_BYTES as u64 <= segment_bytes;
        has_room && fits_any && !self.is_poisoned() && self.stall.is_none()
    }

    /// Whether compaction cannot free its segments before hard states are appended again. Returns the
    /// last of these segments.
    pub(crate) fn held_up(&self) -> Option<SegmentNumber> {
        let last = self.compaction.segments().checked_sub(1)?;
        let last = self.sealed.get(last)?.number;
        (self.demands.oldest? <= last).then_some(last)
    }

    /// Counts hard states that are appended again as work of compaction.
    pub(crate) fn note_moved(&mut self, bytes: u64) {
        self.compaction.moved_bytes += bytes;
    }

    /// The lsn of the last entry. It goes back when entries are dropped for lack of a segment.
    pub(crate) const fn last_appended(&self) -> Lsn {
        self.appended
    }

    pub(crate) const fn last_durable(&self) -> Lsn {
        self.durable
    }

    /// Bytes of a batch with one entry that has `bytes`.
    pub(super) const fn batch_bytes(&self, bytes: usize) -> u64 {
        (self.commit_bytes + bytes).next_multiple_of(BLOCK_BYTES) as u64
    }
}

/// SplitMix64: without the secret seed, the salts cannot be guessed.
const fn mixed(seed: u64) -> u64 {
    let seed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let seed = (seed ^ (seed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    seed ^ (seed >> 31)
}

const SALT_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Most segments that are prepared ahead of their use, beside the reserve.
const SPARES_MAX: usize = 2;

/// Most full batches that wait for a place in flight: as many bytes as the requests in progress may
/// hold.
const CLOSED_MAX: usize = 256;

impl Log {
    /// The next write: a full batch, or the open one if there is a place in flight.
    pub(super) fn poll_write(&mut self, id: JobId) -> Option<DiskOp> {
        let waits = |stall: &Stall| !stall.has_dropped || stall.paused_until.is_some();
        let is_idle = self.open.is_none()
            && self.closed.is_empty()
            && self.seal != Seal::Due
            && !self.flight.has_unwritten();
        if is_idle || !self.is_settled() || self.stall.as_ref().is_some_and(waits) {
            return None;
        }
        let is_durable = self.config.sync == SyncPolicy::Always && !planted::is(Bug::AckBeforeSync);
        let again = self.flight.poll_write(id, is_durable);
        if again.is_some() || !self.flight.has_room() {
            return again;
        }
        // An empty batch attests that all records before it are durable.
        let is_due = self.seal == Seal::Due && !self.has_batches() && self.durable == self.appended;
        if is_due && self.open_batch(0).is_ok() {
            self.seal = Seal::Done;
        }
        // The open batch grows while it waits, which it could not in the queue of a busy device. Writes into the
        // page cache do not overlap at all. A full batch cannot grow, so it does not wait.
        let may_overlap = is_durable && self.flight.len() + self.share.other_batches < FLIGHT_MAX;
        if self.closed.is_empty()
            && (may_overlap || self.flight.len() == 0)
            && !self.gathers_moves()
        {
            self.close_batch();
        }
        let batch = self.closed.front()?;
        if batch.place.segment == self.tail.plan.number && !self.tail.is_made {
            return None;
        }
        self.flight.push(self.closed.pop_front()?);
        self.flight.poll_write(id, is_durable)
    }

    /// Whether the open batch waits for more moved records. On a full disk, the padding of one batch for each step
    /// could take more room than the pass frees.
    fn gathers_moves(&self) -> bool {
        self.is_full()
            && !self.is_closing
            && self.compaction.is_stepping()
            && self.open.as_ref().is_some_and(Batch::has_only_moves)
    }

    pub(super) fn poll_sync(&mut self, id: JobId) -> Option<DiskOp> {
        if self.syncs.is_idle() {
            return None;
        }
        let is_unsynced = |lsn| lsn > self.durable && lsn <= self.written;
        let is_wanted = self.compaction.wanted().is_some_and(is_unsynced)
            || self.demands.awaited.is_some_and(is_unsynced)
            || is_unsynced(self.voided);
        let is_last = self.is_closing && !self.owes_batches() && self.written > self.durable;
        self.syncs
            .poll_op(id, self.written, is_wanted || is_last, self.now)
    }

    /// The next step of preparing a segment, if one is needed now or next, or of removing a file
    /// that is no longer needed.
    pub(super) fn poll_maker(&mut self, id: JobId) -> Option<DiskOp> {
        let is_stocked = self.tail.is_made
            && self.spares.back().is_some_and(|it| it.is_made)
            && self.has_reserve()
            && !self.compaction.is_large();
        if is_stocked && self.maker.is_idle() {
            return None;
        }
        if self.is_closing && (self.tail.is_made || !self.owes_batches()) {
            return None;
        }
        if self.maker.is_settled() && !self.syncs.is_settled() {
            return None;
        }
        if self.maker.is_at_rest() {
            self.plan_making();
        }
        if self.maker.is_zeroing() && !self.may_write_zeros() {
            return None;
        }
        let config = self.config;
        let (least_lsn, stamp_floor) = (self.durable.next(), self.stamp);
        let header = |plan: Plan, is_recycled| SegmentHeader {
            node: config.node,
            shard: config.shard,
            number: plan.number,
            salt: plan.salt,
            least_lsn,
            stamp_floor,
            segment_bytes: config.segment_bytes,
            is_recycled,
        };
        let segment_bytes = u64::from(config.segment_bytes);
        let block = |plan, is_recycled| {
            let header = header(plan, is_recycled);
            header.encode_with(
                self.flight
                    .encryptor
                    .as_ref()
                    .map(|it| it.key_info(&header)),
            )
        };
        let op = self.maker.poll_op(segment_bytes, &block, self.now)?;
        self.jobs.maker = Some(id);
        Some(op)
    }

    fn plan_making(&mut self) {
        if !self.tail.is_made {
            return self.maker.make(self.tail.plan);
        }
        let half = u64::from(self.config.segment_bytes) / 2;
        // Compaction will soon free a segment, and to reuse that costs less than to create a new
        // one.
        let may_wait = self.compaction.is_active() && self.tail.offset < half && !self.is_full();
        let wanted = match self.maker.has_free() {
            // Compaction often frees two segments soon after each other, and then none for a while.
            true => self.reserve + SPARES_MAX,
            false if self.compaction.is_large() => SPARES_MAX.max(self.reserve + 1),
            false => self.reserve + usize::from(!may_wait),
        };
        if self.spares.len() < wanted && self.spares.iter().all(|it| it.is_made) {
            let plan = self.plan();
            self.spares.push_back(Tail::new(plan));
        }
        match self.spares.iter().find(|spare| !spare.is_made) {
            Some(spare) => self.maker.make(spare.plan),
            // Two passes of compaction may free many segments. They are reused one by one.
            None => self.maker.tidy(2 * (self.segments_per_pass() - 1)),
        }
    }
}
