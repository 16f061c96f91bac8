//! Batches in flight to the disk, in the order of their lsns. Their writes may end in any order,
//! but the batches are acknowledged in this one.

use std::collections::VecDeque;

use proto::planted::{self, Bug};

use super::batch::Batch;
use super::buffer::Buffer;
use super::cipher::Encryptor;
use super::disk::{DiskError, DiskErrorKind, DiskOp, JobId};
use super::names::Lsn;

/// Most batches of a log in flight: more gain nothing on the disks that were measured. A log also overlaps
/// its batches only while the whole host has fewer.
pub(super) const FLIGHT_MAX: usize = 4;

/// Most attempts to write a batch, if a write was short or interrupted.
const ATTEMPTS_MAX: u8 = 3;

#[derive(Debug, Default)]
pub(super) struct Flight {
    items: VecDeque<Item>,
    /// The number of items at the front that were made void, and have to be written again.
    voided: usize,
    pub(super) encryptor: Option<Box<Encryptor>>,
}

#[derive(Debug)]
struct Item {
    /// Its buffer is empty while the disk has the memory.
    batch: Batch,
    bytes: u64,
    job: Option<JobId>,
    attempts: u8,
    is_written: bool,
}

impl Item {
    const fn needs_job(&self) -> bool {
        self.job.is_none() && !self.is_written
    }
}

impl Flight {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether another batch may start.
    pub(super) fn has_room(&self) -> bool {
        self.items.len() < FLIGHT_MAX
    }

    /// Takes a closed batch; [`Flight::poll_write`] returns its write.
    pub(super) fn push(&mut self, batch: Batch) {
        let bytes = batch.buffer.len() as u64;
        self.items.push_back(Item {
            batch,
            bytes,
            job: None,
            attempts: 0,
            is_written: false,
        });
    }

    /// Whether a batch waits for a job.
    #[inline]
    pub(super) fn has_unwritten(&self) -> bool {
        !self.items.is_empty() && self.items.iter().any(Item::needs_job)
    }

    /// The next write, as job `id`.
    pub(super) fn poll_write(&mut self, id: JobId, is_durable: bool) -> Option<DiskOp> {
        let idle = |item: &&mut Item| item.needs_job();
        // Void batches go one by one from the last. Otherwise a crash could leave a dropped write
        // behind a void one, and so a gap in the history of a slot.
        let mut voided = self.items.range(..self.voided);
        let item = match voided.rposition(|item| !item.is_written) {
            Some(last) => self.items.get_mut(last).filter(idle)?,
            None => self.items.iter_mut().find(idle)?,
        };
        item.job = Some(id);
        item.attempts += 1;
        Some(DiskOp::Write {
            file: item.batch.place.file(),
            offset: item.batch.place.offset,
            buffer: match &mut self.encryptor {
                Some(encryptor) => encryptor.encrypt(item.batch.place, &item.batch.buffer),
                None => std::mem::replace(&mut item.batch.buffer, Buffer::none()),
            },
            is_durable,
        })
    }

    /// Handles the end of a write; `None` if `id` is not a write of these batches. A short or
    /// interrupted write is repeated from the start; if it stays short, the disk is full.
    pub(super) fn handle_write(
        &mut self,
        id: JobId,
        result: &Result<u64, DiskError>,
        buffer: Option<Buffer>,
    ) -> Option<Result<(), DiskError>> {
        let item = self.items.iter_mut().find(|item| item.job == Some(id))?;
        item.job = None;
        if let Some(buffer) = buffer {
            match &mut self.encryptor {
                Some(encryptor) => encryptor.recycle(buffer),
                None => item.batch.buffer = buffer,
            }
        }
        let failure = match result {
            Ok(bytes) if *bytes == item.bytes || planted::is(Bug::ShortWriteIgnored) => {
                item.is_written = true;
                return Some(Ok(()));
            }
            Ok(bytes) => DiskError {
                kind: DiskErrorKind::Full,
                reason: format!("a write of {} bytes ended after {bytes}", item.bytes),
            },
            Err(error) if error.kind == DiskErrorKind::Interrupted => error.clone(),
            Err(error) => {
                item.attempts = 0;
                return Some(Err(error.clone()));
            }
        };
        if item.attempts < ATTEMPTS_MAX {
            return Some(Ok(()));
        }
        item.attempts = 0;
        let reason = format!("{failure}, {ATTEMPTS_MAX} times");
        Some(Err(DiskError { reason, ..failure }))
    }

    /// Whether the disk has none of the batches.
    pub(super) fn is_idle(&self) -> bool {
        self.items.iter().all(|item| item.job.is_none())
    }

    /// Makes all batches void. Those that were written already are written again.
    pub(super) fn void(&mut self) {
        assert!(self.is_idle(), "the disk has returned all buffers");
        self.voided = self.items.len();
        for item in &mut self.items {
            item.batch.void();
            (item.is_written, item.attempts) = (false, 0);
        }
    }

    /// The next batch that was written, if all batches before it were written too.
    pub(super) fn pop_written(&mut self) -> Option<Batch> {
        let is_written = self.items.front()?.is_written;
        self.voided = self.voided.saturating_sub(is_written.into());
        is_written
            .then(|| self.items.pop_front())?
            .map(|item| item.batch)
    }

    pub(super) fn first(&self) -> Option<Lsn> {
        self.items.front().map(|item| item.batch.first)
    }

    pub(super) fn clear(&mut self) {
        self.items.clear();
        self.voided = 0;
    }
}
