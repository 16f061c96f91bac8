//! The reports of a log: why it refuses writes, which records it has dropped, and figures for
//! operators.

use thiserror::Error;

use super::names::Lsn;

/// The reason why a record is not appended.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AppendError {
    /// There is no room for a segment or a batch (the operator has to make room). Writes go on when
    /// there is.
    #[error("the disk is full: {reason}; writes go on when there is room")]
    Full {
        /// The system's message.
        reason: String,
    },
    /// A write or sync failed (the medium's fault). Nothing is written until a restart.
    #[error("the log failed: {reason}; writes are refused until the node is restarted")]
    Poisoned {
        /// The system's message, with the file.
        reason: String,
    },
    /// The record does not fit into a segment (the operator has to raise `segment_bytes`).
    #[error(
        "a record of {bytes} bytes does not fit into a file of the log, which has {segment_bytes} \
         bytes: raise segment_bytes"
    )]
    TooLong {
        /// Bytes of the record in the log.
        bytes: usize,
        /// Bytes of a segment.
        segment_bytes: u32,
    },
    /// Too many records wait for the disk.
    #[error("the disk is slower than the writes: try again")]
    Busy,
}

/// Records that will never be acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dropped {
    /// The first of them: all records from this lsn on that were appended and are not yet
    /// committed.
    pub from: Lsn,
    /// Whether they may be on the disk nevertheless. If so, their writers get the answer "unknown".
    /// If not, nothing of them was written, and their lsns are used again.
    pub may_be_written: bool,
    /// The reason.
    pub refusal: AppendError,
}

/// Figures of a log; counts are since it was opened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogReport {
    /// The reason why writes are refused now, if they are.
    pub refusal: Option<AppendError>,
    /// Segment files, including the current one and the spare one.
    pub segments: u64,
    /// Bytes of all segment files.
    pub bytes: u64,
    /// Bytes that the live records take in a log, as the store counts them.
    pub live_bytes: u64,
    /// Lsn of the last record appended.
    pub appended: Lsn,
    /// Lsn of the last record that would survive a power cut.
    pub durable: Lsn,
    /// Batches written.
    pub batches: u64,
    /// Bytes of those batches, padding included.
    pub batch_bytes: u64,
    /// Records of callers in those batches.
    pub records: u64,
    /// Rounds of syncs, without durable writes.
    pub syncs: u64,
    /// Bytes of live records that compaction has appended again.
    pub moved_bytes: u64,
    /// Segments that compaction has freed.
    pub segments_freed: u64,
    /// Jobs in progress.
    pub jobs: u64,
}

impl LogReport {
    /// The reason why writes are refused for longer than a moment. A log that is merely busy does
    /// not count.
    #[must_use]
    pub fn lasting_refusal(&self) -> Option<&AppendError> {
        let refusal = self.refusal.as_ref();
        refusal.filter(|refusal| **refusal != AppendError::Busy)
    }
}
