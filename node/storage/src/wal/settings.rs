//! The settings of a log. The configuration of the node has already checked them.

use std::time::Duration;

use proto::limits::VALUE_BYTES_MAX;

use super::buffer::BLOCK_BYTES;
use super::recovery::RecoveryConfig;

/// The settings of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogConfig {
    /// The high bits of the node's id: a segment of another node is refused.
    pub node: u64,
    /// The shard.
    pub shard: u16,
    /// Bytes of a segment: a multiple of a block, at least [`SEGMENT_BYTES_MIN`].
    pub segment_bytes: u32,
    /// When a write is acknowledged.
    pub sync: SyncPolicy,
    /// Largest size of the segments, in per cent of the live records, plus four segments. Less
    /// than 150 counts as 150: otherwise batches that are not full would keep compaction busy for
    /// ever.
    pub space_percent: u32,
    /// Secret seed of the salts, different at every start.
    pub seed: u64,
}

impl LogConfig {
    /// The settings with which a starting node reads this log.
    #[must_use]
    pub const fn recovery(&self) -> RecoveryConfig {
        RecoveryConfig {
            node: self.node,
            shard: self.shard,
            is_salvage: false,
        }
    }
}

/// When a write is acknowledged and visible to reads (`fsync`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPolicy {
    /// When the disk has confirmed that the write survives a power cut.
    Always,
    /// When the write has reached the file; the log is synced at this interval.
    Interval(Duration),
    /// When the write has reached the file; the kernel decides when it reaches the disk.
    Never,
}

/// Shortest segment that the setting `segment_bytes` allows. It also has to have room for the
/// largest record.
pub const SEGMENT_BYTES_LEAST: u32 = 256 << 10;

/// Longest segment that the setting allows.
pub const SEGMENT_BYTES_MOST: u32 = 256 << 20;

/// Shortest segment that a log accepts. Only tests use it; the setting starts higher.
pub const SEGMENT_BYTES_MIN: u32 = 64 * 1024;

/// Bytes of a segment that values cannot use: its header, a name, and the fields of a record and a
/// batch.
pub const SEGMENT_BYTES_MORE: u32 = 3 * BLOCK_BYTES as u32;

/// The shortest segment with room for every record.
pub(crate) const SEGMENT_BYTES_ANY: u32 = VALUE_BYTES_MAX as u32 + SEGMENT_BYTES_MORE;
