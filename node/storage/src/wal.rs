//! The write-ahead log of one shard, as state machines without I/O. Their requests to the disk
//! leave as [`disk::DiskJob`] and come back as [`disk::DiskDone`].
//!
//! A log is a sequence of segments: files of one size that are written in whole blocks. A *batch*
//! is the content of one write: a commit record, the records of one turn, and zeros up to the end
//! of the block. Several batches can be in flight; they are acknowledged in order. A block that may
//! hold acknowledged records is never written again. After a crash, a recovery cuts off the torn
//! end of the log; a record *counts* unless a recovery has cut it off.

pub mod batch;
pub mod buffer;
pub mod cipher;
mod compaction;
pub mod disk;
pub mod entry;
mod flight;
pub mod hard_state;
pub mod header;
pub mod log;
mod maker;
pub mod memory_disk;
pub mod names;
pub mod reader;
pub mod recovery;
pub mod report;
pub mod settings;
pub mod sharing;
mod syncs;
