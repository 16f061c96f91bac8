//! Reads files, or their beginnings, in order and in parts. It does not interpret the contents, and keeps
//! only a limited number of parts in memory.
//!
//! One job reads a whole part, and the disk reads the next parts while the caller uses this one. Only after a
//! short or a failed read is a part put together from pieces.

use std::collections::{BTreeMap, VecDeque};

use super::FoundFile;
use super::RecoveryError;
use crate::wal::buffer::{BLOCK_BYTES, Buffer};
use crate::wal::disk::{DiskDone, DiskError, DiskErrorKind, DiskJob, DiskOp, JobId};

/// The files to be read, those in progress, and those that are complete.
#[derive(Debug, Default)]
pub(super) struct Intake {
    files: Vec<FoundFile>,
    /// Files with parts that are not started yet: the index of each, and how many bytes to read.
    waiting: VecDeque<(usize, usize)>,
    /// The offset of the next part in the first of them.
    next_offset: usize,
    /// Parts in progress, in order.
    loading: VecDeque<Loading>,
    read_ahead: ReadAhead,
    /// Pieces to be read again.
    again: VecDeque<Piece>,
    jobs: BTreeMap<JobId, Piece>,
    next_job: u64,
    /// The memory of parts that the caller has used.
    buffers: Vec<Buffer>,
    /// Whether unreadable blocks are replaced by zeros.
    is_lenient: bool,
    pub(super) bytes_read: u64,
    /// Blocks that could not be read and were replaced by zeros: file and offset.
    pub(super) unreadable: Vec<(usize, usize)>,
}

/// The length of a part, which is a multiple of a block, and the most parts in memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadAhead {
    pub(super) part_bytes: usize,
    pub(super) parts: usize,
}

impl ReadAhead {
    /// Divides about `bytes` among at least two parts, so that the disk works while the caller does.
    pub(super) fn within(bytes: usize) -> Self {
        let part_bytes =
            (bytes / READS_MAX).clamp(PART_BYTES_MIN, PART_BYTES_MAX) / BLOCK_BYTES * BLOCK_BYTES;
        Self {
            part_bytes,
            parts: (bytes / part_bytes).clamp(2, READS_MAX),
        }
    }
}

#[derive(Debug)]
struct Loading {
    index: usize,
    offset: usize,
    length: usize,
    /// Empty until a read has returned data.
    bytes: Buffer,
    missing: usize,
}

/// The bytes of a file that one job reads.
#[derive(Clone, Copy, Debug)]
struct Piece {
    index: usize,
    offset: usize,
    bytes: usize,
    attempts: u32,
}

impl Intake {
    pub(super) fn new(files: Vec<FoundFile>, is_lenient: bool) -> Self {
        Self {
            files,
            is_lenient,
            ..Self::default()
        }
    }

    /// Starts to read `files`, each given by its index and length.
    pub(super) fn start(&mut self, files: VecDeque<(usize, usize)>, read_ahead: ReadAhead) {
        self.waiting = files;
        self.read_ahead = read_ahead;
        self.buffers.clear();
    }

    pub(super) fn stop(&mut self) {
        self.waiting.clear();
        self.loading.clear();
    }

    /// Whether no job is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The next part, once all of it was read.
    pub(super) fn poll_part(&mut self) -> Option<Buffer> {
        let is_loaded = self.loading.front()?.missing == 0;
        let loading = is_loaded.then(|| self.loading.pop_front())?;
        loading.map(|loading| loading.bytes)
    }

    /// Takes back the memory of a part.
    pub(super) fn recycle(&mut self, bytes: Buffer) {
        if !bytes.is_empty() {
            self.buffers.push(bytes);
        }
    }

    pub(super) fn poll_job(&mut self) -> Option<DiskJob> {
        if self.jobs.len() >= READS_MAX {
            return None;
        }
        // After a stop, no part is in progress and nothing is read again.
        let again = self.again.pop_front().filter(|_| !self.loading.is_empty());
        let piece = again.or_else(|| self.next_part())?;
        let file = self.files[piece.index].name;
        let wanted = piece.bytes.next_multiple_of(BLOCK_BYTES);
        let kept = self.buffers.pop();
        let mut buffer = kept
            .filter(|buffer| buffer.capacity() >= wanted)
            .unwrap_or_else(|| Buffer::with_capacity(wanted));
        buffer.resize(wanted);
        let id = JobId(self.next_job);
        self.next_job += 1;
        self.jobs.insert(id, piece);
        Some(DiskJob {
            id,
            op: DiskOp::Read {
                file,
                offset: piece.offset as u64,
                buffer,
            },
        })
    }

    fn next_part(&mut self) -> Option<Piece> {
        if self.loading.len() >= self.read_ahead.parts {
            return None;
        }
        let (&(index, end), offset) = (self.waiting.front()?, self.next_offset);
        let length = self.read_ahead.part_bytes.min(end - offset);
        self.next_offset += length;
        if self.next_offset == end {
            self.waiting.pop_front();
            self.next_offset = 0;
        }
        self.loading.push_back(Loading {
            index,
            offset,
            length,
            bytes: Buffer::none(),
            missing: length,
        });
        Some(Piece {
            index,
            offset,
            bytes: length,
            attempts: 0,
        })
    }

    pub(super) fn handle_disk(&mut self, done: DiskDone) -> Result<(), RecoveryError> {
        let Some(piece) = self.jobs.remove(&done.id) else {
            return Ok(());
        };
        let outcome = match (done.result, done.buffer) {
            (Ok(bytes), Some(mut buffer)) => {
                let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
                buffer.resize(bytes.min(piece.bytes).min(buffer.len()));
                self.fill(piece, buffer)
            }
            (Ok(_), None) => Err(broken("the disk did not return the buffer")),
            (Err(error), _) => Err(error),
        };
        outcome.or_else(|error| self.fail(piece, error))
    }

    /// Stores the data that was read of a piece, and requests the rest if the read was short.
    fn fill(&mut self, piece: Piece, mut read: Buffer) -> Result<(), DiskError> {
        self.bytes_read += read.len() as u64;
        if read.len() == piece.bytes {
            self.place(piece, read);
            return Ok(());
        }
        // The next read must start on a block boundary.
        let taken = read.len() / BLOCK_BYTES * BLOCK_BYTES;
        if taken == 0 {
            let at = piece.offset.saturating_add(read.len());
            return Err(broken(&format!("the file ends at byte {at}")));
        }
        read.resize(taken);
        self.place(piece, read);
        self.again.push_back(Piece {
            offset: piece.offset + taken,
            bytes: piece.bytes - taken,
            attempts: 0,
            ..piece
        });
        Ok(())
    }

    fn fail(&mut self, piece: Piece, error: DiskError) -> Result<(), RecoveryError> {
        if error.kind == DiskErrorKind::Interrupted && piece.attempts < ATTEMPTS_MAX {
            self.again.push_back(Piece {
                attempts: piece.attempts + 1,
                ..piece
            });
            return Ok(());
        }
        if !self.is_lenient {
            let file = self.files[piece.index].name;
            return Err(RecoveryError::Unreadable { file, error });
        }
        if piece.bytes > BLOCK_BYTES {
            // Each block is read again, to find the bad ones.
            let blocks = (0..piece.bytes).step_by(BLOCK_BYTES).map(|at| Piece {
                offset: piece.offset + at,
                bytes: BLOCK_BYTES.min(piece.bytes - at),
                attempts: 0,
                ..piece
            });
            self.again.extend(blocks);
        } else {
            self.place(piece, Buffer::zeroed(piece.bytes));
            self.unreadable.push((piece.index, piece.offset));
        }
        Ok(())
    }

    fn place(&mut self, piece: Piece, read: Buffer) {
        let mut begun = self.loading.iter_mut();
        let Some(loading) = begun.rfind(|it| it.index == piece.index && it.offset <= piece.offset)
        else {
            return;
        };
        loading.missing -= read.len();
        if read.len() == loading.length {
            loading.bytes = read;
            return;
        }
        if loading.bytes.is_empty() {
            loading.bytes = Buffer::zeroed(loading.length);
        }
        let place = &mut loading.bytes.as_mut_bytes()[piece.offset - loading.offset..];
        place[..read.len()].copy_from_slice(read.as_bytes());
    }
}

fn broken(reason: &str) -> DiskError {
    DiskError {
        kind: DiskErrorKind::Broken,
        reason: reason.to_owned(),
    }
}

/// Shorter reads cost time, and longer ones leave the processor's cache.
const PART_BYTES_MIN: usize = 256 << 10;
const PART_BYTES_MAX: usize = 1 << 20;

const READS_MAX: usize = 8;

/// How often an interrupted read is repeated.
const ATTEMPTS_MAX: u32 = 3;
