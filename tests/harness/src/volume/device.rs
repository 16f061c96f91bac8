//! The FUSE server behind a volume. It has one file, whose writes it counts and answers late.
//!
//! The data is in memory, so that the disk of this machine is no part of any figure.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use std::{process, thread};

use rustix::fs::{FallocateFlags, MemfdFlags};
use rustix::io::Errno;

use super::model::{Model, Queue};
use crate::deadline;
use crate::fuse::connection::Connection;
use crate::fuse::{self, Call};

#[derive(Debug)]
pub(super) struct Device {
    connection: Connection,
    memory: File,
    counts: Mutex<Counts>,
}

/// The writes that have reached a device, with those of the file system's journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub writes: u64,
    pub bytes: u64,
}

impl Counts {
    #[must_use]
    pub const fn since(self, earlier: Self) -> Self {
        Self {
            writes: self.writes - earlier.writes,
            bytes: self.bytes - earlier.bytes,
        }
    }
}

/// The answer to a write that has not ended yet.
struct Pending {
    due: Instant,
    unique: u64,
    result: io::Result<Vec<u8>>,
}

impl Device {
    pub(super) fn new(bytes: u64) -> Result<Self, String> {
        let memory = rustix::fs::memfd_create("volume", MemfdFlags::CLOEXEC)
            .and_then(|memory| rustix::fs::ftruncate(&memory, bytes).map(|()| memory))
            .map_err(|error| format!("the memory of a volume: {error}"))?;
        Ok(Self {
            connection: Connection::open()?,
            memory: memory.into(),
            counts: Mutex::default(),
        })
    }

    /// A path at which another program reaches the data at full speed, and without being counted.
    pub(super) fn bypass(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", process::id(), self.memory.as_raw_fd()).into()
    }

    /// Mounts the device on `file`, and serves it until it is unmounted.
    pub(super) fn mount(self: &Arc<Self>, file: &Path, model: Model) -> Result<(), String> {
        self.connection.mount(file)?;
        let device = Arc::clone(self);
        thread::spawn(move || device.serve(model));
        Ok(())
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(self: Arc<Self>, model: Model) {
        let (later, pending) = mpsc::channel();
        let device = Arc::clone(&self);
        thread::spawn(move || device.answer_when_due(pending));
        let (mut queue, start) = (Queue::new(model), Instant::now());
        self.connection.serve(|request| match &request.call {
            Call::Write { offset, bytes } => {
                let _ = later.send(Pending {
                    due: start + queue.push(bytes.len() as u32, start.elapsed()),
                    unique: request.unique,
                    result: self.write(*offset, bytes),
                });
            }
            Call::Silent => {}
            call => self.connection.reply(request.unique, self.carry_out(call)),
        });
    }

    fn answer_when_due(&self, pending: Receiver<Pending>) {
        // By default the kernel may wake a thread 50 µs late, which is a twentieth of a write.
        let _ = rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN));
        for write in pending {
            deadline::pass(write.due.saturating_duration_since(Instant::now()));
            self.connection.reply(write.unique, write.result);
        }
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut counts = self.counts();
        counts.writes += 1;
        counts.bytes += bytes.len() as u64;
        drop(counts);
        // Nodes fill gigabytes of new segments with zeros, which take no memory as a hole.
        if ZEROS.starts_with(bytes) {
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            rustix::fs::fallocate(&self.memory, hole, offset, bytes.len() as u64)?;
        } else {
            self.memory.write_all_at(bytes, offset)?;
        }
        Ok(fuse::written(bytes.len()))
    }

    fn carry_out(&self, call: &Call) -> io::Result<Vec<u8>> {
        match call {
            Call::Init => Ok(fuse::init_concurrent()),
            Call::Attributes => Ok(fuse::attributes(1, &self.memory.metadata()?)),
            Call::Open => Ok(fuse::opened(false)),
            Call::Read { offset, size } => {
                let mut bytes = vec![0; *size as usize];
                self.memory.read_exact_at(&mut bytes, *offset)?;
                Ok(bytes)
            }
            Call::Statistics => Ok(fuse::statistics(0, 0)),
            Call::Close | Call::Destroy => Ok(vec![]),
            // After this answer the kernel takes every sync for done. That suits a network volume,
            // which has no volatile cache.
            _ => Err(Errno::NOSYS.into()),
        }
    }
}

static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; fuse::WRITE_BYTES_MAX as usize]);
