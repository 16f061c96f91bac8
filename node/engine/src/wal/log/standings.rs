//! Appends standings, and keeps room for them on a full disk.

use super::Log;
use super::write::batch_bytes;
use crate::wal::buffer::BLOCK_BYTES;
use crate::wal::entry::Entry;
use crate::wal::names::{Lsn, SegmentNumber};

/// The demands that the standings of a shard make on its log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demands {
    /// This segment and the later ones must not be freed.
    pub(crate) oldest: Option<SegmentNumber>,
    /// This entry has to become durable, whatever `fsync` says.
    pub(crate) awaited: Option<Lsn>,
    /// The bytes that all standings need; 0 if there are none.
    pub(crate) live_bytes: u64,
}

impl Log {
    pub(crate) fn set_demands(&mut self, demands: Demands) {
        self.demands = demands;
    }

    /// Appends the entry of a standing, and returns its place; `None` if that is not possible now.
    /// A committed batch does not list the entry, and a stall does not make it void.
    pub(crate) fn append_standing(
        &mut self,
        entry: &Entry<'_>,
        stamp: u64,
    ) -> Option<(Lsn, SegmentNumber)> {
        let bytes = entry.padded_bytes();
        if !self.takes_standing(bytes) {
            return None;
        }
        if !self.open.as_ref().is_some_and(|open| open.has_room(bytes)) {
            self.next_batch(bytes).ok()?;
        }
        self.stamp = self.stamp.max(stamp);
        self.appended = self.open.as_mut()?.push(entry);
        Some((self.appended, self.tail.plan.number))
    }

    /// Whether the entry of a standing with `bytes` can be appended, now or when the disk has caught
    /// up.
    pub(crate) fn takes_standing(&self, bytes: usize) -> bool {
        let segment_bytes = u64::from(self.config.segment_bytes);
        let fits_tail = self.end_after(bytes) <= segment_bytes
            || self.open.as_ref().is_some_and(|open| open.has_room(bytes));
        let has_room = !self.is_full() || self.tail.is_made && (fits_tail || self.has_spare());
        let fits_any = batch_bytes(bytes) + BLOCK_BYTES as u64 <= segment_bytes;
        has_room && fits_any && !self.is_poisoned() && self.stall.is_none()
    }

    /// Whether a delete of `bytes` on a full disk leaves the room that is reserved for standings.
    pub(super) fn leaves_reserve(&self, bytes: usize) -> bool {
        let segment_bytes = u64::from(self.config.segment_bytes);
        let reserve = RESERVE_BYTES_MIN.max(segment_bytes / RESERVE_PART);
        self.demands.live_bytes == 0
            || self.has_spare()
            || self.end_after(bytes) + reserve <= segment_bytes
    }

    /// Whether compaction cannot free its segments before standings are appended again. Returns the
    /// last of these segments.
    pub(crate) fn held_up(&self) -> Option<SegmentNumber> {
        let last = self.compaction.segments().checked_sub(1)?;
        let last = self.sealed.get(last)?.number;
        (self.demands.oldest? <= last).then_some(last)
    }

    /// Counts standings that are appended again as work of compaction.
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
}

/// Deletes leave one part in this many of the last segment.
const RESERVE_PART: u64 = 16;

/// A block for standings, and one for the empty batch that attests the last delete.
const RESERVE_BYTES_MIN: u64 = 2 * BLOCK_BYTES as u64;
