//! Writes batches into the page cache. Such a write takes microseconds, but blocks its thread for as
//! long as the disk hangs. So a helper thread makes the system call, and the worker waits a moment for
//! it. The batch then usually commits in the turn that has filled it.
//!
//! The helper follows the worker from CPU to CPU. On the same CPU it costs two context switches. To
//! wake another CPU and to be woken by it, as with the threads of io_uring, costs five times as much.

use std::cell::{Cell, RefCell};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use data::segments::{OpenFile, disk_error};
use rustix::thread::{CpuSet, Pid, gettid, sched_getcpu, sched_setaffinity};
use storage::wal::batch::BATCH_BYTES_MAX;
use storage::wal::buffer::Buffer;
use storage::wal::disk::{DiskDone, DiskJob, DiskOp, JobId};
use storage::wal::names::FileName;

use super::{Running, Submitted};
use crate::limits::{DISK_QUEUE, TURN_MAX};

pub(super) struct PageCache {
    /// The newest segment.
    segment: RefCell<Option<Arc<Segment>>>,
    writes: flume::Sender<Write>,
    /// Each write that the worker no longer waits for has a clone of this.
    results: flume::Receiver<DiskDone>,
    helper: Pid,
    helper_cpu: Cell<Option<usize>>,
    /// Until then the worker writes nothing itself, because a write was slow.
    slow_until: Cell<Instant>,
    turn_bytes: Cell<usize>,
}

struct Segment {
    name: FileName,
    file: fs::File,
    path: PathBuf,
}

struct Write {
    id: JobId,
    segment: Arc<Segment>,
    offset: u64,
    buffer: Buffer,
}

impl PageCache {
    pub(super) fn start() -> io::Result<Self> {
        let (writes, queue) = flume::bounded::<Write>(DISK_QUEUE);
        let (done, results) = flume::bounded(DISK_QUEUE);
        let (started, helper) = flume::bounded(1);
        let run = move || {
            let _ = started.send(gettid());
            queue.iter().all(|write| done.send(write.run()).is_ok())
        };
        thread::Builder::new()
            .name("chordite-write".into())
            .spawn(run)?;
        Ok(Self {
            segment: RefCell::default(),
            writes,
            results,
            helper: helper.recv().map_err(io::Error::other)?,
            helper_cpu: Cell::default(),
            slow_until: Cell::new(Instant::now()),
            turn_bytes: Cell::default(),
        })
    }

    /// Starts an unsynced write to the newest segment, and returns any other job. A worker that
    /// `may_block` needs no helper while the writes are fast.
    pub(super) fn submit(&self, job: DiskJob, may_block: bool) -> Result<Submitted, DiskJob> {
        let id = job.id;
        let write = match (job.op, self.segment.borrow().clone()) {
            (
                DiskOp::Write {
                    file,
                    offset,
                    buffer,
                    is_durable: false,
                },
                Some(segment),
            ) if file == segment.name => Write {
                id,
                segment,
                offset,
                buffer,
            },
            (op, _) => return Err(DiskJob { id, op }),
        };
        self.turn_bytes.update(|it| it + write.buffer.len());
        let waits = self.turn_bytes.get() <= TURN_BYTES_MAX && self.results.receiver_count() == 1;
        let start = Instant::now();
        if waits && may_block && start >= self.slow_until.get() {
            let done = write.run();
            if start.elapsed() > SLOW_WRITE {
                self.slow_until.set(Instant::now() + SLOW_PAUSE);
            }
            return Ok(Submitted::Done(done));
        }
        if waits {
            self.fetch_helper();
        }
        let is_taken = self.writes.try_send(write).is_ok();
        assert!(is_taken, "the log has only a few writes in progress");
        Ok(
            match waits.then(|| self.results.recv_deadline(start + TURN_MAX)) {
                Some(Ok(done)) => Submitted::Done(done),
                _ => Submitted::Running(Running::Helper(self.results.clone())),
            },
        )
    }

    pub(super) fn end_turn(&self) {
        self.turn_bytes.set(0);
    }

    pub(super) fn keep(&self, name: FileName, opened: &OpenFile) {
        let mut segment = self.segment.borrow_mut();
        if segment.as_ref().is_none_or(|last| last.name < name)
            && let Ok(file) = opened.file.try_clone()
        {
            let path = opened.path.clone();
            *segment = Some(Arc::new(Segment { name, file, path }));
        }
    }

    pub(super) fn forget(&self, name: FileName) {
        self.segment.borrow_mut().take_if(|it| it.name == name);
    }

    /// Binds the helper to the worker's CPU. If that is refused, writes only cost more.
    fn fetch_helper(&self) {
        let cpu = sched_getcpu();
        if self.helper_cpu.replace(Some(cpu)) != Some(cpu) && cpu < CpuSet::MAX_CPU {
            let mut cpus = CpuSet::new();
            cpus.set(cpu);
            let _ = sched_setaffinity(Some(self.helper), &cpus);
        }
    }
}

impl Write {
    fn run(self) -> DiskDone {
        let Segment { file, path, .. } = &*self.segment;
        let written = file.write_at(self.buffer.as_bytes(), self.offset);
        let result = written.map_err(|error| disk_error("write", path, &error));
        DiskDone {
            id: self.id,
            result: result.map(|bytes| bytes as u64),
            buffer: Some(self.buffer),
        }
    }
}

/// Bytes for whose writes the worker waits in one turn, which takes about 0.2 ms.
const TURN_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

/// A write that takes longer has waited for the disk.
const SLOW_WRITE: Duration = Duration::from_millis(10);

/// After such a write, the worker leaves all writes to the helper for so long.
const SLOW_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use rustix::thread::sched_getaffinity;
    use storage::wal::buffer::BLOCK_BYTES;
    use storage::wal::names::SegmentNumber;

    use super::*;

    const SEGMENT: FileName = FileName::Segment(SegmentNumber(1));

    fn open() -> PageCache {
        let (cache, file) = (PageCache::start().unwrap(), tempfile::tempfile().unwrap());
        cache.keep(
            SEGMENT,
            &OpenFile {
                file,
                path: PathBuf::new(),
                is_durable: false,
            },
        );
        cache
    }

    fn job(id: u64, is_durable: bool) -> DiskJob {
        let (id, buffer) = (JobId(id), Buffer::zeroed(BLOCK_BYTES));
        let op = DiskOp::Write {
            file: SEGMENT,
            offset: 0,
            buffer,
            is_durable,
        };
        DiskJob { id, op }
    }

    /// Replaces the helper by one that hangs, and returns its queue.
    fn hang(cache: &mut PageCache) -> flume::Receiver<Write> {
        let (writes, queue) = flume::unbounded();
        // The real helper would end without its sender.
        std::mem::forget(std::mem::replace(&mut cache.writes, writes));
        queue
    }

    #[test]
    fn the_worker_writes_itself_only_if_it_may_block_and_writes_are_few_and_fast() {
        let mut cache = open();
        let queue = hang(&mut cache);
        let is_done = |may_block| {
            matches!(
                cache.submit(job(1, false), may_block),
                Ok(Submitted::Done(_))
            )
        };
        assert!(cache.submit(job(1, true), true).is_err());
        assert!(!is_done(false));
        cache.turn_bytes.set(TURN_BYTES_MAX);
        assert!(!is_done(true));
        cache.end_turn();
        assert!(is_done(true));
        cache.slow_until.set(Instant::now() + 60 * SLOW_PAUSE);
        assert!(!is_done(true));
        assert_eq!(queue.len(), 3);
    }

    #[test]
    fn a_write_never_takes_the_result_of_a_late_one() {
        let cache = open();
        cache.turn_bytes.set(TURN_BYTES_MAX);
        let first = cache.submit(job(1, false), false);
        cache.end_turn();
        for (id, late) in [(1, first), (2, cache.submit(job(2, false), false))] {
            let Ok(Submitted::Running(Running::Helper(result))) = late else {
                panic!("the worker has waited for write {id}");
            };
            let done = result.recv().unwrap();
            assert_eq!((done.id, done.result), (JobId(id), Ok(BLOCK_BYTES as u64)));
        }
    }

    #[test]
    fn the_helper_follows_the_worker() {
        let mut cache = open();
        let (_queue, allowed) = (hang(&mut cache), sched_getaffinity(None).unwrap());
        for cpu in (0..CpuSet::MAX_CPU)
            .filter(|it| allowed.is_set(*it))
            .take(3)
        {
            let mut only = CpuSet::new();
            only.set(cpu);
            sched_setaffinity(None, &only).unwrap();
            assert!(cache.submit(job(1, false), false).is_ok());
            assert_eq!(sched_getaffinity(Some(cache.helper)), Ok(only));
        }
    }
}
