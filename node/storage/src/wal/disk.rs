//! The requests of the log to its disk, and the results. Jobs may be carried out in any order: the
//! log starts a job that depends on another one only when that one has ended.
//!
//! A disk must guarantee that a job which ends without an error has done all of its work. Data
//! survives a power cut after a durable write or a sync of the file, and a name after a sync of the
//! folder. Other writes may be lost: completely, in parts of 512 bytes, or in another order.

use thiserror::Error;

use super::buffer::Buffer;
use super::names::FileName;

/// The number that the log gives to a job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JobId(pub u64);

/// A request to the disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskJob {
    /// Returned in [`DiskDone::id`].
    pub id: JobId,
    /// The operation.
    pub op: DiskOp,
}

/// An operation of a disk. Offsets and lengths are multiples of [`super::buffer::BLOCK_BYTES`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DiskOp {
    /// Create an empty file, or empty an existing one.
    Create {
        /// The file.
        file: FileName,
    },
    /// Write zeros.
    Zero {
        /// The file.
        file: FileName,
        /// Offset in bytes.
        offset: u64,
        /// Length in bytes.
        bytes: u64,
    },
    /// Write the whole buffer.
    Write {
        /// The file.
        file: FileName,
        /// Offset in bytes.
        offset: u64,
        /// The data; returned in [`DiskDone::buffer`].
        buffer: Buffer,
        /// Whether the job ends only when the data would survive a power cut.
        is_durable: bool,
    },
    /// Make everything written to the file survive a power cut.
    Sync {
        /// The file.
        file: FileName,
    },
    /// Rename a file, replacing a file that has the new name.
    Rename {
        /// The old name.
        from: FileName,
        /// The new name.
        to: FileName,
    },
    /// Remove a file.
    Remove {
        /// The file.
        file: FileName,
    },
    /// Make all names in the folder survive a power cut.
    SyncFolder,
    /// Read into the whole buffer. Fewer bytes are read only at the end of the file.
    Read {
        /// The file.
        file: FileName,
        /// Offset in bytes.
        offset: u64,
        /// Memory as long as the data to be read; returned in [`DiskDone::buffer`].
        buffer: Buffer,
    },
}

/// The result of a job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskDone {
    /// The job's number.
    pub id: JobId,
    /// Bytes read, written or zeroed (0 for other jobs), or the error.
    pub result: Result<u64, DiskError>,
    /// The buffer of a read or write.
    pub buffer: Option<Buffer>,
}

/// The error of a job.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{reason}")]
pub struct DiskError {
    /// The kind of failure, which decides how the log goes on.
    pub kind: DiskErrorKind,
    /// The system's message, with the operation that failed.
    pub reason: String,
}

/// The kinds of failure that the log treats differently.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum DiskErrorKind {
    /// The disk is full: ENOSPC, EDQUOT, EFBIG.
    Full,
    /// Nothing was done, and the job can be repeated: EINTR, EAGAIN.
    Interrupted,
    /// The disk, or the way to it, is broken: EIO, EROFS and everything else.
    Broken,
}

impl DiskOp {
    /// Its name, for errors and traces.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Zero { .. } => "zero",
            Self::Write { .. } => "write",
            Self::Sync { .. } => "sync",
            Self::Rename { .. } => "rename",
            Self::Remove { .. } => "remove",
            Self::SyncFolder => "sync of the folder",
            Self::Read { .. } => "read",
        }
    }

    /// The buffer of a read or a write.
    #[must_use]
    pub fn into_buffer(self) -> Option<Buffer> {
        match self {
            Self::Write { buffer, .. } | Self::Read { buffer, .. } => Some(buffer),
            Self::Create { .. }
            | Self::Zero { .. }
            | Self::Sync { .. }
            | Self::Rename { .. }
            | Self::Remove { .. }
            | Self::SyncFolder => None,
        }
    }

    /// The file of the operation, for a rename the new name; `None` for the folder.
    #[must_use]
    pub const fn file(&self) -> Option<FileName> {
        match self {
            Self::Create { file }
            | Self::Zero { file, .. }
            | Self::Write { file, .. }
            | Self::Sync { file }
            | Self::Remove { file }
            | Self::Read { file, .. } => Some(*file),
            Self::Rename { to, .. } => Some(*to),
            Self::SyncFolder => None,
        }
    }
}
