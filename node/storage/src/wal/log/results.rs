//! Handles the results of disk jobs: acknowledges batches in order, reacts to a full or a broken
//! disk, and frees segments. A failed sync is never repeated, and a write only if it lacked room.

use proto::planted::{self, Bug};

use super::{Log, SEAL_PAUSE, Seal, Stall, State, Tail};
use crate::store::Segments;
use crate::wal::batch::Batch;
use crate::wal::buffer::Buffer;
use crate::wal::disk::{DiskError, DiskErrorKind, JobId};
use crate::wal::maker::{FULL_PAUSE, Made};
use crate::wal::names::{FileName, Lsn};
use crate::wal::report::Dropped;
use crate::wal::settings::SyncPolicy;

/// The gain of one cycle of compaction through all segments. Live records can lie so that they need
/// more space than the bound allows; moving them over and over would not change that.
#[derive(Debug, Default)]
pub(super) struct Cycle {
    segments_left: usize,
    freed_bytes: u64,
    moved_before: u64,
    appended_before: u64,
    /// The bytes of the sealed segments and of the used part of the current one, when the cycle began.
    used_before: u64,
    /// The most live bytes at the start of a pass. The gain of the cycle says nothing about a smaller store.
    live_bytes_max: u64,
    /// Bytes of sealed segments and of live records at the end of a cycle that gained nothing.
    futile_at: Option<(u64, u64)>,
}

impl Log {
    /// Starts to compact the oldest segments when the size of the sealed segments is more than
    /// halfway between that of the live records and the bound, or later in a small store.
    /// `records` is the number of records in the store.
    #[inline]
    pub(super) fn begin_compaction(&mut self, records: u64) {
        let has_waste = self.sealed_bytes > self.live_bytes || self.is_full();
        if has_waste && !self.compaction.is_active() && !self.is_last_named() {
            self.begin_pass(records);
        }
    }

    #[inline(never)]
    fn begin_pass(&mut self, records: u64) {
        let is_warranted =
            self.sealed_bytes > self.warranted_bytes() && !self.may_wait() && !self.is_futile();
        if !is_warranted && !self.is_needed_for_deletes() {
            return;
        }
        let oldest = self.sealed.iter().skip(self.oldest());
        let oldest = oldest.take(self.segments_per_pass());
        let (Some(first), Some(last)) = (oldest.clone().next(), oldest.clone().next_back()) else {
            return;
        };
        if last.last > self.written.min(self.appended) {
            return;
        }
        let (segments, numbers) = (oldest.len(), Segments::new(first.number.0, last.number.0));
        let bytes = oldest.map(|segment| segment.file_bytes).sum();
        self.compaction.begin(segments, bytes, numbers, records);
        if self.runs_out() {
            self.compaction.hasten();
        }
        if self.cycle.segments_left == 0 {
            self.cycle = Cycle {
                segments_left: self.sealed.len(),
                moved_before: self.compaction.moved_bytes,
                appended_before: self.figures.callers_bytes,
                used_before: self.sealed_bytes + self.tail.offset,
                ..Cycle::default()
            };
        }
        self.cycle.live_bytes_max = self.cycle.live_bytes_max.max(self.live_bytes);
    }

    /// The size of the sealed segments that needs no compaction.
    pub(super) fn warranted_bytes(&self) -> u64 {
        let begin_percent = 100 + (self.space_percent() - 100) / 2;
        self.live_bytes.saturating_mul(begin_percent) / 100
    }

    fn space_percent(&self) -> u64 {
        self.config.space_percent.max(SPACE_PERCENT_MIN).into()
    }

    /// Whether a full log runs out of room, and compaction may regain some: its cycle is not over, or callers
    /// have appended since it began.
    fn is_needed_for_deletes(&self) -> bool {
        self.runs_out()
            && (self.cycle.segments_left > 0
                || self.figures.callers_bytes
                    >= self.cycle.appended_before + self.compaction_room() / 4)
    }

    /// Whether all live records still fit into the segments that the bound allows, apart from a spare.
    /// A small store uses that room: the later the pass, the more of its records are replaced by then.
    /// On a disk that is too small for the bound, such a late pass could not finish.
    fn may_wait(&self) -> bool {
        let percent = self.space_percent();
        let segment_bytes = u64::from(self.config.segment_bytes);
        let segments = self.live_bytes.saturating_mul(percent) / 100 / segment_bytes + 2;
        // A smaller or a larger store would gain too little for the space.
        (segment_bytes / 4..segment_bytes * 2).contains(&self.live_bytes)
            && self.has_disk_room
            && self.freed_since_full.is_none()
            && self.sealed_bytes + self.tail.offset + self.live_bytes < segments * segment_bytes
    }

    /// The number of segments that are compacted together. A pass looks at all records, so a long
    /// log needs more of them. But their live records need room before any of them is freed: after
    /// a full disk the number starts at one again.
    pub(super) fn segments_per_pass(&self) -> usize {
        let freed = self.freed_since_full.unwrap_or(usize::MAX);
        1 + self.sealed.len().min(freed) / PASSES_PER_CYCLE
    }

    /// The place of the oldest segment among the sealed ones.
    fn oldest(&self) -> usize {
        usize::from(planted::is(Bug::TombstoneDropped) && self.sealed.len() > 1)
    }

    /// Frees the oldest `segments`, which were compacted. A file is reused if it has the configured
    /// length, and removed otherwise.
    pub(super) fn free_oldest(&mut self, segments: usize) {
        let first = self.oldest();
        for freed in self.sealed.drain(first..first + segments) {
            self.sealed_bytes -= freed.file_bytes;
            self.cycle.freed_bytes += freed.file_bytes;
            let is_of_use = freed.file_bytes == u64::from(self.config.segment_bytes);
            self.maker
                .dispose(FileName::Segment(freed.number), is_of_use);
        }
        self.freed_since_full = self.freed_since_full.map(|freed| freed + segments);
        self.end_pass(segments);
    }

    /// Whether the only sealed segment is also the only segment with a name, as after a start. Its
    /// header and records are then the only evidence of the last lsn and stamp, so it must stay
    /// until there is another segment.
    fn is_last_named(&self) -> bool {
        self.sealed.len() == 1 && !self.tail.is_made
    }

    /// Notes that `segments` were compacted, and at the end of a cycle whether it was futile.
    fn end_pass(&mut self, segments: usize) {
        self.cycle.segments_left = self.cycle.segments_left.saturating_sub(segments);
        if self.cycle.segments_left == 0 && self.has_gained_little() {
            let live_bytes = self.cycle.live_bytes_max.max(self.live_bytes);
            self.cycle.futile_at = Some((self.sealed_bytes, live_bytes));
        }
    }

    /// Whether another cycle would not gain more soon: over two thirds of the freed bytes were live records, or these
    /// take nearly as much room as before. A long record that does not fit leaves the rest of its segment empty, so
    /// even segments that are half full may be as dense as they can be.
    fn has_gained_little(&self) -> bool {
        let cycle = &self.cycle;
        let moved = self.compaction.moved_bytes - cycle.moved_before;
        let appended = self.figures.callers_bytes - cycle.appended_before;
        let used = self.sealed_bytes + self.tail.offset + cycle.freed_bytes;
        // The moved records and those of callers share the padding and the empty ends by their lengths.
        let taken = u128::from(used.saturating_sub(cycle.used_before)) * u128::from(moved)
            / u128::from((moved + appended).max(1));
        moved > cycle.freed_bytes / 3 * 2 || taken > u128::from(cycle.freed_bytes / 8 * 7)
    }

    /// Whether too little has changed since a cycle that gained nothing: the segments have grown,
    /// or the live records have shrunk, by less than an eighth of the live records. Padding is
    /// included, because a log of small batches grows by it.
    fn is_futile(&self) -> bool {
        self.cycle.futile_at.is_some_and(|(sealed, live)| {
            let change = live / 8;
            self.sealed_bytes < sealed + change && self.live_bytes + change > live
        })
    }
}

/// The most passes through the store in which compaction gets through a long log.
const PASSES_PER_CYCLE: usize = 16;

/// Least bound of the segments, in per cent of the live records. With less, batches that are not
/// full would keep compaction busy for ever.
const SPACE_PERCENT_MIN: u32 = 150;

impl Log {
    pub(super) fn handle_write(
        &mut self,
        id: JobId,
        result: &Result<u64, DiskError>,
        buffer: Option<Buffer>,
    ) {
        match self.flight.handle_write(id, result, buffer) {
            Some(Ok(())) => {}
            Some(Err(error)) if error.kind == DiskErrorKind::Full => self.stall(error.reason),
            Some(Err(error)) => self.failed_write(error.reason),
            None => return,
        }
        while let Some(batch) = self.flight.pop_written() {
            self.written = batch.last;
            if self.config.sync == SyncPolicy::Always {
                self.advance_durable(batch.last);
            } else {
                self.syncs.note(batch.place.segment);
            }
            self.committed.push_back(batch);
        }
        if self.is_poisoned() {
            self.give_up();
        }
    }

    /// Handles a batch that has found no room.
    fn stall(&mut self, reason: String) {
        self.stall = Some(Stall {
            reason,
            has_dropped: self.stall.as_ref().is_some_and(|stall| stall.has_dropped),
            paused_until: Some(self.now + FULL_PAUSE),
        });
        self.freed_since_full = Some(0);
        // Compaction has skipped the records that the dropped writes would have replaced.
        self.compaction.cancel();
    }

    /// Drops the writes once the disk has returned their batches, and ends the stall after the last
    /// batch.
    #[cold]
    pub(super) fn advance_stall(&mut self) {
        if !self.has_batches() {
            self.stall = None;
        } else if let Some(stall) = &mut self.stall
            && !stall.has_dropped
            && self.flight.is_idle()
        {
            stall.has_dropped = true;
            let from = self.flight.first().expect("the failed batch is in flight");
            self.close_batch();
            self.flight.void();
            self.closed.iter_mut().for_each(Batch::void);
            self.voided = self.appended;
            self.drop_from(from, true);
        }
    }

    /// Poisons the log, but keeps the batches in flight: those before the failed one still count.
    fn failed_write(&mut self, reason: String) {
        if !self.is_poisoned() {
            self.state = State::Poisoned(reason);
        }
    }

    pub(super) fn advance_durable(&mut self, upto: Lsn) {
        self.durable = self.durable.max(upto);
        if self.seal != Seal::Done {
            self.seal = if self.is_closing {
                Seal::Due
            } else {
                Seal::At(self.now + SEAL_PAUSE)
            };
        }
    }

    pub(super) fn handle_made(&mut self, result: &Result<u64, DiskError>) {
        let segment_bytes = u64::from(self.config.segment_bytes);
        match self.maker.handle_done(result, segment_bytes, self.now) {
            Made::Room if self.is_full() => self.state = State::Open,
            Made::Nothing | Made::Room => {}
            Made::Segment(number) => {
                self.tail.is_made |= self.tail.plan.number == number;
                for spare in &mut self.spares {
                    spare.is_made |= spare.plan.number == number;
                }
                if self.is_full() && self.has_reserve() {
                    self.state = State::Open;
                }
            }
            Made::Full(reason) => self.fill(reason),
            Made::Broken(reason) => self.poison(reason),
        }
    }

    /// Handles a disk without room for another segment: records that wait for one are dropped.
    pub(super) fn fill(&mut self, reason: String) {
        if self.is_poisoned() {
            return;
        }
        self.state = State::Full(reason);
        self.freed_since_full = Some(0);
        if self.compaction.is_large() {
            self.compaction.cancel();
        }
        if self.tail.is_made {
            return;
        }
        let number = self.tail.plan.number;
        let lost = |batch: &Batch| batch.place.segment == number;
        let first = self
            .closed
            .iter()
            .chain(&self.open)
            .find(|batch| lost(batch));
        let Some(from) = first.map(|batch| batch.first) else {
            return;
        };
        self.closed.retain(|batch| !lost(batch));
        self.open = None;
        self.tail = Tail::new(self.tail.plan);
        self.appended = Lsn(from.0.saturating_sub(1));
        self.voided = self.voided.min(self.appended);
        // Compaction has skipped the records that the dropped writes would have replaced.
        self.compaction.cancel();
        self.drop_from(from, false);
    }

    /// Handles a broken medium: nothing more is written, and batches in flight are never
    /// acknowledged.
    pub(super) fn poison(&mut self, reason: String) {
        self.failed_write(reason);
        self.give_up();
    }

    fn give_up(&mut self) {
        let waiting = self.closed.front().or(self.open.as_ref());
        let first = self.flight.first().or(waiting.map(|batch| batch.first));
        self.flight.clear();
        self.closed.clear();
        self.open = None;
        if let Some(from) = first {
            self.drop_from(from, true);
        }
    }

    pub(super) fn drop_from(&mut self, from: Lsn, may_be_written: bool) {
        let refusal = self
            .refusal()
            .expect("a log that drops records refuses writes");
        let earlier = self.dropped.take();
        self.dropped = Some(Dropped {
            from: earlier
                .as_ref()
                .map_or(from, |earlier| earlier.from.min(from)),
            may_be_written: may_be_written || earlier.is_some_and(|earlier| earlier.may_be_written),
            refusal,
        });
    }
}
