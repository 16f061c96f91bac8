//! Compaction: appends the live records of the oldest segment again, then frees that segment.
//!
//! It always takes the oldest segment. No older record of any key can exist, so a tombstone that
//! the store does not need any more can go, and no record has to remember in memory where it lies.
//! At the default setting uniform overwrites are written 2.4 times in total, and so are those of a
//! few hot keys among cold ones.

use std::iter;
use std::time::Duration;

use proto::key::Key;

use super::batch::BATCH_BYTES_MAX;
use super::buffer::{BLOCK_BYTES, Buffer};
use super::disk::{DiskError, DiskErrorKind, DiskOp};
use super::entry::{ENTRY_BYTES_MAX, Entry, Placed};
use super::log::SealedSegment;
use super::names::{FileName, Lsn};

/// Bytes read for every byte that is appended, while compaction is needed: enough to catch up even
/// if no record in the oldest half of the log is dead.
const READ_PER_APPENDED: u64 = 4;

/// Least reading speed while compaction is needed, in bytes a second.
const READ_PER_SECOND_MIN: u64 = 16 << 20;

/// Most bytes of reading that can be saved up: enough for the longest record.
const BUDGET_MAX: u64 = 8 * BATCH_BYTES_MAX as u64;

/// Bytes of records examined in one step, which takes some ten microseconds. A turn that appended
/// much examines more in proportion, up to a whole window: such turns are rare, and the log must
/// not grow faster than compaction frees it.
const STEP_BYTES: u64 = 64 * 1024;

/// Most attempts for a read that was interrupted.
const ATTEMPTS_MAX: u8 = 3;

/// The state of compaction.
#[derive(Debug, Default)]
pub(super) struct Compaction {
    phase: Phase,
    budget: u64,
    /// Bytes of records to examine in the next step.
    step_bytes: u64,
    paid_until: Duration,
    attempts: u8,
    /// The last record of the earlier windows; the next window continues after it.
    passed: Option<Lsn>,
    /// Bytes of the batch with which the next window starts, if they are known.
    batch_bytes: u64,
    /// Whether a live record could not be appended yet, so that compaction has to wait.
    is_blocked: bool,
    /// The buffer of the last read, for the next one.
    spare: Option<Buffer>,
    /// The reason why compaction has stopped for good.
    pub(super) damage: Option<String>,
    pub(super) read_bytes: u64,
    pub(super) moved_bytes: u64,
    pub(super) segments_freed: u64,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Rest,
    /// The next read starts at the batch at this offset.
    Wanting(SealedSegment, u64),
    Reading(SealedSegment, u64),
    Judging(Window),
    /// All live records were appended again, up to this lsn, which has to become durable.
    Draining(SealedSegment, Lsn),
}

/// A part of a segment in memory.
#[derive(Debug)]
struct Window {
    segment: SealedSegment,
    buffer: Buffer,
    /// Offset of the window in the file.
    base: u64,
    /// The end of the current batch and the start of its next record, within the window.
    batch_end: usize,
    next: usize,
    /// The last record passed; the next batch continues after it.
    passed: Option<Lsn>,
    /// Whether the last record that counts was passed.
    is_over: bool,
}

/// The next thing in a window.
enum Next<'a> {
    Record(Placed<'a>),
    /// The window has no further record. The batch at this offset of the file is next, and has this
    /// length if it is known.
    Read(u64, u64),
    /// All records of the segment were examined.
    End,
    /// There is no valid record at this offset of the file, where one should be.
    Damage(u64),
}

impl Compaction {
    /// Whether a segment is being compacted.
    pub(super) fn is_active(&self) -> bool {
        !matches!(self.phase, Phase::Rest)
    }

    /// Whether a read is in progress.
    pub(super) fn is_reading(&self) -> bool {
        matches!(self.phase, Phase::Reading(..))
    }

    /// Starts to compact `segment`.
    pub(super) fn begin(&mut self, segment: SealedSegment) {
        if self.damage.is_none() {
            (self.passed, self.batch_bytes) = (None, 0);
            self.phase = Phase::Wanting(segment, BLOCK_BYTES as u64);
        }
    }

    /// Starts again with the current segment, because some of its live records were appended and
    /// then dropped.
    pub(super) fn restart(&mut self) {
        let segment = match &self.phase {
            Phase::Rest => return,
            Phase::Wanting(segment, _)
            | Phase::Reading(segment, _)
            | Phase::Draining(segment, _) => *segment,
            Phase::Judging(window) => window.segment,
        };
        (self.passed, self.batch_bytes) = (None, 0);
        if !self.is_reading() {
            self.phase = Phase::Wanting(segment, BLOCK_BYTES as u64);
        } else {
            self.phase = Phase::Reading(segment, RESTART);
        }
    }

    /// Adds to the budget for reading: by bytes appended, and by time.
    pub(super) fn pay(&mut self, appended_bytes: u64, now: Duration) {
        let elapsed = now
            .saturating_sub(self.paid_until)
            .min(Duration::from_secs(1));
        let elapsed_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        self.paid_until = now;
        let owed = appended_bytes * READ_PER_APPENDED;
        self.step_bytes = owed.clamp(STEP_BYTES, BATCH_BYTES_MAX as u64);
        let earned = owed + elapsed_us.saturating_mul(READ_PER_SECOND_MIN) / 1_000_000;
        self.budget = self.budget.saturating_add(earned).min(BUDGET_MAX);
    }

    /// The time when compaction can go on; `None` if it waits for something else or has nothing to
    /// do.
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        match &self.phase {
            Phase::Wanting(segment, offset) => {
                let missing = self
                    .window_bytes(segment, *offset)
                    .saturating_sub(self.budget);
                let wait_us = missing * 1_000_000 / READ_PER_SECOND_MIN;
                Some(self.paid_until + Duration::from_micros(wait_us))
            }
            Phase::Judging(_) if !self.is_blocked => Some(self.paid_until),
            _ => None,
        }
    }

    /// The next read, if the budget allows it.
    pub(super) fn poll_op(&mut self) -> Option<DiskOp> {
        let Phase::Wanting(segment, offset) = self.phase else {
            return None;
        };
        let bytes = self.window_bytes(&segment, offset);
        if bytes > self.budget {
            return None;
        }
        self.budget -= bytes;
        self.phase = Phase::Reading(segment, offset);
        let length = usize::try_from(bytes).unwrap_or(usize::MAX);
        let spare = self.spare.take_if(|spare| spare.capacity() >= length);
        let new = || Buffer::with_capacity(length.max(BATCH_BYTES_MAX));
        let mut buffer = spare.unwrap_or_else(new);
        buffer.resize(length);
        Some(DiskOp::Read {
            file: FileName::Segment(segment.number),
            offset,
            buffer,
        })
    }

    /// Handles the end of the read.
    pub(super) fn handle_read(&mut self, result: Result<u64, DiskError>, buffer: Option<Buffer>) {
        let Phase::Reading(segment, offset) = self.phase else {
            return;
        };
        if offset == RESTART {
            self.spare = buffer;
            self.phase = Phase::Wanting(segment, BLOCK_BYTES as u64);
            return;
        }
        let wanted = buffer.as_ref().map(|buffer| buffer.len() as u64);
        let is_whole = wanted.is_some() && result.as_ref().ok() == wanted.as_ref();
        if let (true, Some(buffer)) = (is_whole, buffer) {
            self.attempts = 0;
            self.read_bytes += buffer.len() as u64;
            let window = Window::new(segment, offset, buffer, self.passed);
            self.phase = Phase::Judging(window);
            return;
        }
        self.attempts += 1;
        let reason = match result {
            Ok(bytes) => format!("a read ended after {bytes} bytes"),
            Err(error) if error.kind == DiskErrorKind::Interrupted => error.reason,
            Err(error) => return self.stop(error.reason),
        };
        if self.attempts < ATTEMPTS_MAX {
            self.phase = Phase::Wanting(segment, offset);
        } else {
            self.stop(reason);
        }
    }

    /// The keys of the records that are about to be examined. The caller can prefetch what the
    /// store has of them. They are not checked yet, so a damaged one may be wrong.
    pub(super) fn next_keys(&self) -> impl Iterator<Item = Key> {
        let window = match &self.phase {
            Phase::Judging(window) if !self.is_blocked => Some(window),
            _ => None,
        };
        let bytes = usize::try_from(self.step_bytes).unwrap_or(usize::MAX);
        window.into_iter().flat_map(move |it| it.next_keys(bytes))
    }

    /// Passes some records to `place`, which appends a live one again and returns false if that is
    /// not possible now. Returns whether the whole segment was examined; [`Compaction::drain`] must
    /// follow then.
    pub(super) fn judge(&mut self, mut place: impl FnMut(Lsn, &Entry<'_>) -> bool) -> bool {
        let Phase::Judging(window) = &mut self.phase else {
            return false;
        };
        self.is_blocked = false;
        let mut looked_bytes = 0;
        while looked_bytes < self.step_bytes {
            match window.look() {
                Next::Record(Placed { lsn, entry, bytes }) => {
                    if !place(lsn, &entry) {
                        self.is_blocked = true;
                        return false;
                    }
                    looked_bytes += bytes as u64;
                    window.pass(lsn, bytes);
                }
                Next::Read(offset, batch_bytes) => {
                    let segment = window.segment;
                    self.passed = window.passed;
                    self.batch_bytes = batch_bytes;
                    self.leave(Phase::Wanting(segment, offset));
                    return false;
                }
                Next::End => return true,
                Next::Damage(offset) => {
                    let file = FileName::Segment(window.segment.number);
                    self.stop(format!("{file} is damaged at byte {offset}"));
                    return false;
                }
            }
        }
        false
    }

    /// Frees the segment once all records up to `upto` are durable.
    pub(super) fn drain(&mut self, upto: Lsn) {
        if let Phase::Judging(window) = &self.phase {
            let segment = window.segment;
            self.leave(Phase::Draining(segment, upto));
        }
    }

    /// The segment that can be freed, once its live records are durable elsewhere.
    pub(super) fn poll_freed(&mut self, durable: Lsn) -> Option<SealedSegment> {
        let Phase::Draining(segment, upto) = self.phase else {
            return None;
        };
        if durable < upto {
            return None;
        }
        self.phase = Phase::Rest;
        self.segments_freed += 1;
        Some(segment)
    }

    /// The lsn up to which all records must become durable before compaction can go on.
    pub(super) fn wanted(&self) -> Option<Lsn> {
        match self.phase {
            Phase::Draining(_, upto) => Some(upto),
            _ => None,
        }
    }

    fn leave(&mut self, next: Phase) {
        if let Phase::Judging(window) = std::mem::replace(&mut self.phase, next)
            && window.buffer.capacity() == BATCH_BYTES_MAX
        {
            self.spare = Some(window.buffer);
        }
    }

    /// Bytes to read from `offset` on: at least a whole batch, except at the segment's end.
    fn window_bytes(&self, segment: &SealedSegment, offset: u64) -> u64 {
        let left = segment.end.saturating_sub(offset);
        left.next_multiple_of(BLOCK_BYTES as u64)
            .min(self.batch_bytes.max(BATCH_BYTES_MAX as u64))
    }

    fn stop(&mut self, reason: String) {
        self.phase = Phase::Rest;
        self.damage = Some(reason);
    }
}

impl Window {
    fn new(segment: SealedSegment, base: u64, buffer: Buffer, passed: Option<Lsn>) -> Self {
        Self {
            segment,
            buffer,
            base,
            batch_end: 0,
            next: 0,
            passed,
            is_over: false,
        }
    }

    /// The keys of the records in the next `bytes` bytes.
    fn next_keys(&self, bytes: usize) -> impl Iterator<Item = Key> {
        let mut at = self.next;
        let end = at.saturating_add(bytes);
        let read = move || {
            while at < end {
                let rest = self.buffer.as_bytes().get(at..).unwrap_or(&[]);
                match Entry::decode_trusted(rest) {
                    Some(placed) => {
                        at += placed.bytes;
                        if let Entry::Record(record) = placed.entry {
                            return Some(record.key);
                        }
                    }
                    // The next batch begins with the next block.
                    None if !at.is_multiple_of(BLOCK_BYTES) => {
                        at = at.next_multiple_of(BLOCK_BYTES);
                    }
                    None => return None,
                }
            }
            None
        };
        iter::from_fn(read)
    }

    /// The current record, or how to go on if the window has none.
    fn look(&mut self) -> Next<'_> {
        loop {
            if self.is_over {
                return Next::End;
            }
            let damage = Next::Damage(self.base + self.next as u64);
            if Entry::decode(self.rest(), self.segment.salt).is_some() {
                // The borrow checker forbids returning the first result. This skips the checksum.
                return Entry::decode_trusted(self.rest()).map_or(damage, Next::Record);
            }
            if !is_padding(self.rest()) {
                return damage;
            }
            if let Some(next) = self.enter_batch() {
                return next;
            }
        }
    }

    /// The current batch from its next record on.
    fn rest(&self) -> &[u8] {
        let rest = self.buffer.as_bytes().get(self.next..self.batch_end);
        rest.unwrap_or(&[])
    }

    /// Moves past the current record.
    fn pass(&mut self, lsn: Lsn, bytes: usize) {
        self.next += bytes;
        self.passed = Some(lsn);
        self.is_over = lsn >= self.segment.last;
    }

    /// Moves to the next batch. Returns `None` on success, and how to go on if the window does not
    /// hold that batch.
    fn enter_batch(&mut self) -> Option<Next<'static>> {
        let at = self.batch_end.next_multiple_of(BLOCK_BYTES);
        let offset = self.base + at as u64;
        if offset >= self.segment.end {
            // End of the segment reached without its last record that counts: the segment is
            // damaged.
            return Some(Next::Damage(self.base + self.next as u64));
        }
        let rest = self.buffer.as_bytes().get(at..).unwrap_or(&[]);
        if rest.is_empty() {
            return Some(Next::Read(offset, 0));
        }
        let Some(Placed {
            entry: Entry::Commit(commit),
            lsn,
            bytes: head,
        }) = Entry::decode(rest, self.segment.salt)
        else {
            return Some(Next::Damage(offset));
        };
        if self.passed.is_some_and(|passed| passed.next() != lsn) {
            return Some(Next::Damage(offset));
        }
        let batch_bytes = commit.batch_bytes as usize;
        let is_cut = batch_bytes > rest.len();
        let is_last = offset + rest.len() as u64 >= self.segment.end;
        if is_cut && !is_last {
            return Some(Next::Read(offset, u64::from(commit.batch_bytes)));
        }
        // A crash may have torn the last batch of a segment; its records that count are in the
        // window.
        self.batch_end = at + batch_bytes.min(rest.len());
        self.next = at;
        self.pass(lsn, head);
        None
    }
}

/// Whether the rest of a batch, which does not begin with a valid record, is padding. Less than a
/// block need not be zero: after a power cut a recycled segment may hold old bytes there. If the
/// rest was a damaged record instead, the lsn of the next batch reveals it, and after the last
/// batch the last lsn of the segment.
fn is_padding(rest: &[u8]) -> bool {
    rest.len() < BLOCK_BYTES || rest.iter().all(|byte| *byte == 0)
}

const _: () = assert!(BUDGET_MAX as usize > ENTRY_BYTES_MAX + 2 * BLOCK_BYTES);

/// The offset of a read in progress whose data is no longer needed.
const RESTART: u64 = 0;
