//! Reads files, or their beginnings, in order. It does not interpret the contents, and keeps only a
//! limited number of files in memory.
//!
//! One job reads a whole file. So the disk reads all of the next file while the caller uses this
//! one, and nothing is copied. Only after a short or a failed read is a file put together from
//! pieces.

use std::collections::{BTreeMap, VecDeque};

use super::FoundFile;
use super::RecoveryError;
use crate::wal::buffer::{BLOCK_BYTES, Buffer};
use crate::wal::disk::{DiskDone, DiskError, DiskErrorKind, DiskJob, DiskOp, JobId};

/// The files to be read, those in progress, and those that are complete.
#[derive(Debug, Default)]
pub(super) struct Intake {
    files: Vec<FoundFile>,
    /// Files not started yet: the index of each, and how many bytes to read.
    waiting: VecDeque<(usize, usize)>,
    /// Files in progress, in order.
    loading: VecDeque<Loading>,
    loading_max: usize,
    /// Pieces to be read again.
    again: VecDeque<Piece>,
    jobs: BTreeMap<JobId, Piece>,
    next_job: u64,
    /// The memory of files that the caller has used.
    buffers: Vec<Buffer>,
    /// Whether unreadable blocks are replaced by zeros.
    is_lenient: bool,
    pub(super) bytes_read: u64,
    /// Blocks that could not be read and were replaced by zeros: file and offset.
    pub(super) unreadable: Vec<(usize, usize)>,
}

#[derive(Debug)]
struct Loading {
    index: usize,
    length: usize,
    /// Empty until a read has returned data.
    bytes: Buffer,
    missing: usize,
}

/// A part of a file that one job reads.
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

    /// Starts to read `files`, each given by its index and length, and keeps at most `loading_max`
    /// of them in memory.
    pub(super) fn start(&mut self, files: VecDeque<(usize, usize)>, loading_max: usize) {
        self.waiting = files;
        self.loading_max = loading_max;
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

    /// The next file, once all of it was read.
    pub(super) fn poll_file(&mut self) -> Option<Buffer> {
        let is_whole = self.loading.front()?.missing == 0;
        let loading = is_whole.then(|| self.loading.pop_front())?;
        loading.map(|loading| loading.bytes)
    }

    /// Takes back the memory of a file.
    pub(super) fn recycle(&mut self, bytes: Buffer) {
        if !bytes.is_empty() {
            self.buffers.push(bytes);
        }
    }

    pub(super) fn poll_job(&mut self) -> Option<DiskJob> {
        if self.jobs.len() >= READS_MAX {
            return None;
        }
        // After a stop, no file is in progress and nothing is read again.
        let again = self.again.pop_front().filter(|_| !self.loading.is_empty());
        let piece = again.or_else(|| self.next_file())?;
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

    fn next_file(&mut self) -> Option<Piece> {
        if self.loading.len() >= self.loading_max {
            return None;
        }
        let (index, length) = self.waiting.pop_front()?;
        self.loading.push_back(Loading {
            index,
            length,
            bytes: Buffer::none(),
            missing: length,
        });
        Some(Piece {
            index,
            offset: 0,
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
        if let Some(part) = PART_BYTES.into_iter().find(|part| piece.bytes > *part) {
            let parts = (0..piece.bytes).step_by(part).map(|at| Piece {
                offset: piece.offset + at,
                bytes: part.min(piece.bytes - at),
                attempts: 0,
                ..piece
            });
            self.again.extend(parts);
        } else {
            self.place(piece, Buffer::zeroed(piece.bytes));
            self.unreadable.push((piece.index, piece.offset));
        }
        Ok(())
    }

    fn place(&mut self, piece: Piece, read: Buffer) {
        let mut begun = self.loading.iter_mut();
        let Some(loading) = begun.find(|loading| loading.index == piece.index) else {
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
        let place = &mut loading.bytes.as_mut_bytes()[piece.offset..];
        place[..read.len()].copy_from_slice(read.as_bytes());
    }
}

fn broken(reason: &str) -> DiskError {
    DiskError {
        kind: DiskErrorKind::Broken,
        reason: reason.to_owned(),
    }
}

/// The lengths of the parts in which an unreadable piece is read again, to find its bad blocks.
const PART_BYTES: [usize; 2] = [256 * BLOCK_BYTES, BLOCK_BYTES];

const READS_MAX: usize = 8;

/// How often an interrupted read is repeated.
const ATTEMPTS_MAX: u32 = 3;
