//! Compaction: appends the live records of the oldest segments again, then frees these segments.
//!
//! It reads nothing from the disk. The store has all live records and knows the segment of each,
//! so one pass through its memory finds those of the oldest segments. No older record of any key
//! can exist, so a tombstone that the store does not need any more can go. At the default setting
//! uniform overwrites are written 2.4 times in total, and so are those of a few hot keys among cold
//! ones.

use proto::key::Key;
use std::time::Duration;

use super::batch::BATCH_BYTES_MAX;
use super::entry::Entry;
use super::names::{Lsn, SegmentNumber};
use crate::store::delta::BASE_BYTES_MIN;
use crate::store::record::{Record, is_expired};
use crate::store::{Segments, SlabCursor, Store};

/// The state of compaction. Its work is measured in bytes: a moved record counts with its length,
/// and a look at a record with [`LOOK_BYTES`].
#[derive(Debug, Default)]
pub(super) struct Compaction {
    pass: Option<Pass>,
    /// The work that is due.
    budget: u64,
    paid_until: Duration,
    pub(super) moved_bytes: u64,
    pub(super) segments_freed: u64,
}

/// One pass through the store, for the records of some segments.
#[derive(Debug)]
struct Pass {
    /// How many segments there are, and their numbers.
    segments: usize,
    numbers: Segments,
    /// The most work for each byte of the segments.
    work_per_byte: u64,
    cursor: SlabCursor,
    /// The keys of records that a delta has moved in memory, perhaps behind the cursor.
    relocated: Vec<Key>,
    /// Whether a live record could not be appended yet, so that compaction has to wait.
    is_blocked: bool,
    /// The bytes that all earlier passes have moved.
    moved_before: u64,
    /// At the end of the pass: the lsn that has to become durable before the segments can go.
    upto: Option<Lsn>,
}

/// The effect of the writes in flight on a record of the store.
pub(crate) enum Fate {
    Live,
    /// A whole value, a delete or a flush replaces it.
    Replaced,
    /// Deltas turn it into this record. They precede its rewrite in the log, so that has to include them.
    Changed(proto::message::copies::Copied),
}

/// The result of an attempt to move a live record.
pub(super) enum Move {
    /// It has appended the record to this segment.
    Done(SegmentNumber),
    /// A write in flight replaces the record.
    Needless,
    /// It has appended the record as a write in flight, whose commit notes the segment.
    Repeated,
    /// It has no room for the record now.
    Blocked,
}

impl Pass {
    fn is_over(&self) -> bool {
        self.cursor.is_at_end() && self.relocated.is_empty()
    }
}

impl Compaction {
    pub(super) const fn is_active(&self) -> bool {
        self.pass.is_some()
    }

    /// Whether a pass is on its way to freeing segments.
    pub(super) fn is_moving(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.is_blocked)
    }

    /// Whether such a pass has more steps to take.
    pub(super) fn is_stepping(&self) -> bool {
        self.is_moving() && self.wanted().is_none()
    }

    /// The bytes that the current pass has moved.
    pub(super) fn moved_in_pass(&self) -> u64 {
        let pass = self.pass.as_ref();
        pass.map_or(0, |pass| self.moved_bytes - pass.moved_before)
    }

    pub(super) fn segments(&self) -> usize {
        self.pass.as_ref().map_or(0, |pass| pass.segments)
    }

    pub(super) fn numbers(&self) -> Segments {
        self.pass
            .as_ref()
            .map_or(Segments::NONE, |pass| pass.numbers)
    }

    /// Starts to compact the oldest `segments`, which have `bytes` together and these `numbers`.
    /// `records` is the number of records in the store.
    pub(super) fn begin(&mut self, segments: usize, bytes: u64, numbers: Segments, records: u64) {
        self.pass = Some(Pass {
            segments,
            numbers,
            work_per_byte: 1 + records * LOOK_BYTES / bytes.max(1),
            cursor: SlabCursor::default(),
            relocated: Vec::new(),
            is_blocked: false,
            moved_before: self.moved_bytes,
            upto: None,
        });
    }

    /// Speeds up the pass that has just begun, because deletes will soon have to wait for it.
    pub(super) fn hasten(&mut self) {
        if let Some(pass) = &mut self.pass {
            pass.work_per_byte *= HASTE;
        }
    }

    /// A delta has moved the record of this key in memory. It keeps its segment, so the pass must not miss it.
    pub(super) fn revisit(&mut self, key: Key) {
        if let Some(pass) = self.pass.as_mut().filter(|pass| pass.upto.is_none()) {
            pass.relocated.push(key);
        }
    }

    /// Gives up the pass. The records that it has moved stay moved: they are only appended to
    /// segments that are ready, and a full disk drops nothing of those.
    pub(super) fn cancel(&mut self) {
        self.pass = None;
    }

    /// Whether records of several segments are being moved. None of these is freed before all
    /// records are moved, so such a pass must leave room for one that serves a single segment.
    pub(super) fn is_large(&self) -> bool {
        let is_large = |pass: &Pass| pass.segments > 1 && pass.upto.is_none();
        self.pass.as_ref().is_some_and(is_large)
    }

    /// The time without a pass pays for no work.
    pub(super) const fn rest(&mut self, now: Duration) {
        self.paid_until = now;
    }

    /// Adds to the work that is due: by the bytes that callers have appended, and by time if that `counts`.
    pub(super) fn pay(&mut self, appended_bytes: u64, counts: bool, now: Duration) {
        let elapsed = now.saturating_sub(self.paid_until) * u32::from(counts);
        self.paid_until = now;
        let Some(pass) = &self.pass else {
            return;
        };
        let elapsed_us = u64::try_from(elapsed.min(Duration::from_secs(1)).as_micros());
        let by_time = elapsed_us.unwrap_or(0) * BYTES_PER_US_MIN;
        let by_writes = appended_bytes * BYTES_PER_APPENDED * pass.work_per_byte;
        // Time that has passed without a step makes up for one step at most, so that steps are only
        // long in turns that have appended much.
        let left = self.budget + by_time * pass.work_per_byte;
        self.budget = left.min(STEP_BYTES.max(self.budget)) + by_writes;
    }

    /// The time when compaction can go on; `None` if it waits for something else or has nothing to
    /// do.
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        let pass = self.pass.as_ref()?;
        let missing = STEP_BYTES.saturating_sub(self.budget);
        let wait = Duration::from_micros(missing.div_ceil(BYTES_PER_US_MIN * pass.work_per_byte));
        (!pass.is_blocked && pass.upto.is_none()).then(|| self.paid_until + wait)
    }

    /// Does the work that is due, if it is enough for a step: passes live records to `append`.
    /// Returns whether the pass has ended; [`Compaction::drain`] must follow then.
    pub(super) fn step(
        &mut self,
        store: &mut Store,
        wall_ms: u64,
        mut append: impl FnMut(&Store, &Record<'_>) -> Move,
    ) -> bool {
        let Some(pass) = self.pass.as_mut().filter(|pass| pass.upto.is_none()) else {
            return false;
        };
        if self.budget < STEP_BYTES && !pass.is_blocked {
            return false;
        }
        pass.is_blocked = false;
        let mut left = self.budget.clamp(STEP_BYTES, STEP_BYTES_MAX);
        self.budget = self.budget.saturating_sub(left).min(BUDGET_MAX);
        while left >= LOOK_BYTES && !pass.is_over() {
            let (mut looks, relocated) = (left / LOOK_BYTES, pass.relocated.pop());
            let found = match &relocated {
                Some(key) => store.seek_key(key, pass.numbers),
                None => store.seek(&mut pass.cursor, pass.numbers, &mut looks),
            };
            left = looks * LOOK_BYTES;
            let Some((handle, mut record)) = found else {
                continue;
            };
            // A delta may still prolong a long value.
            if is_expired(record.expiry_ms, wall_ms)
                && record.value.is_none_or(|it| it.len() < BASE_BYTES_MIN)
            {
                // The store needs only the version, to hide older ones.
                record = Record::tombstone(record.key, record.version, record.end_ms);
            }
            let bytes = Entry::Record(record).padded_bytes() as u64;
            match append(store, &record) {
                Move::Done(segment) => store.set_segment(handle, segment.0),
                Move::Needless => continue,
                Move::Repeated => {}
                Move::Blocked => {
                    match relocated {
                        Some(key) => pass.relocated.push(key),
                        None => pass.cursor.step_back(),
                    }
                    pass.is_blocked = true;
                    self.budget += left;
                    return false;
                }
            }
            self.moved_bytes += bytes;
            left = left.saturating_sub(bytes);
        }
        pass.is_over()
    }

    /// Frees the segments once all records up to `upto` are durable.
    pub(super) fn drain(&mut self, upto: Lsn) {
        self.budget = 0;
        if let Some(pass) = &mut self.pass {
            pass.upto = Some(upto);
        }
    }

    /// The number of segments that can be freed, because their live records are durable elsewhere.
    pub(super) fn poll_freed(&mut self, durable: Lsn) -> usize {
        let is_over = |pass: &mut Pass| pass.upto.is_some_and(|upto| upto <= durable);
        let segments = self.pass.take_if(is_over).map_or(0, |pass| pass.segments);
        self.segments_freed += segments as u64;
        segments
    }

    /// The lsn up to which all records must become durable before compaction can go on.
    pub(super) fn wanted(&self) -> Option<Lsn> {
        self.pass.as_ref()?.upto
    }
}

/// Bytes of segments that are compacted for every byte that callers append, while compaction is
/// needed: enough to catch up even if no record in the oldest half of the log is dead.
const BYTES_PER_APPENDED: u64 = 5;

/// Least speed while compaction is needed, in bytes of segments a microsecond.
const BYTES_PER_US_MIN: u64 = 16;

/// The factor by which a full log is compacted faster.
const HASTE: u64 = 16;

/// A look at a record takes about as long as moving so many bytes.
const LOOK_BYTES: u64 = 16;

/// The work of a step, which takes some ten microseconds.
const STEP_BYTES: u64 = 32 * 1024;

/// The work of the longest step. Only turns that have appended much take longer steps: the log must
/// not grow faster than compaction frees it.
const STEP_BYTES_MAX: u64 = 2 * BATCH_BYTES_MAX as u64;

/// The most work that is left for later steps.
const BUDGET_MAX: u64 = 16 * STEP_BYTES_MAX;
