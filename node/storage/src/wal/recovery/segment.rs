//! The state of a segment during the walk: its first blocks, the part that later segments replace,
//! and the records found in it.

use super::head::Head;
use crate::wal::buffer::BLOCK_BYTES;
use crate::wal::log::SealedSegment;
use crate::wal::names::Lsn;

#[derive(Debug)]
pub(super) struct Segment {
    pub(super) head: Head,
    /// The least first lsn of all later segments. Only records with smaller lsns count here.
    pub(super) limit: Lsn,
    pub(super) counted: Option<Counted>,
    /// The range after the records that count, if it differs from an unused file.
    pub(super) rest: Option<(u64, u64)>,
    /// Whether it holds no valid record, if that is known.
    pub(super) is_empty: Option<bool>,
    /// Whether nothing in it counts, because a later segment starts at or before its first lsn.
    pub(super) is_void: bool,
}

/// The records of a segment that count: the first and the last lsn, and the offset after the last
/// record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Counted {
    pub(super) first: Lsn,
    pub(super) last: Lsn,
    pub(super) end: u64,
}

impl Segment {
    pub(super) fn new(head: Head) -> Self {
        Self {
            head,
            limit: Lsn(u64::MAX),
            counted: None,
            rest: None,
            is_empty: None,
            is_void: false,
        }
    }

    /// Whether it may hold records that count, or evidence of others that did.
    pub(super) fn may_count(&self) -> bool {
        let is_void = self.head.first.is_some_and(|first| first >= self.limit);
        self.head.header.is_some() && !is_void
    }

    /// The end of the block that holds its last record that counts.
    pub(super) fn end(&self) -> u64 {
        let end = self.counted.map_or(BLOCK_BYTES as u64, |it| it.end);
        block_end(end).min(self.head.file_bytes)
    }

    /// The first byte at which records after its last one may be missing: in the same block if
    /// other bytes follow there, otherwise at the next batch.
    pub(super) fn missing_from(&self) -> u64 {
        self.rest
            .map_or_else(|| self.end(), |(from, _)| from.min(self.end()))
    }

    pub(super) fn seal(&self, counted: Counted) -> SealedSegment {
        SealedSegment {
            number: self.head.number,
            first: counted.first,
            last: counted.last,
            file_bytes: self.head.file_bytes,
        }
    }

    /// Whether an earlier recovery seems to have cut the log at `lsn` and continued it in this
    /// segment, whose first batch is now damaged.
    pub(super) fn is_cut_at(&self, lsn: Lsn) -> bool {
        let starts = self.head.header.is_some_and(|it| it.least_lsn == lsn);
        starts && self.head.first.is_none() && self.is_empty != Some(true)
    }
}

/// The end of the block that contains `offset`; `offset` itself if a block ends there.
pub(super) fn block_end(offset: u64) -> u64 {
    offset
        .checked_next_multiple_of(BLOCK_BYTES as u64)
        .unwrap_or(offset)
}
