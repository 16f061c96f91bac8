//! Carries out the disk jobs of one shard's log. With io_uring, the worker's ring reads, writes and
//! syncs segments, and a separate thread does all other jobs, because those block. With epoll, the
//! thread does every job. Writes into the page cache are the exception: with io_uring, the worker of
//! a lone node makes these system calls itself, as long as they are fast.
//!
//! The thread opens a file for the first job that needs it, and sends the ring a handle together
//! with the answer. The ring and the thread may work at the same time: the log never starts a job
//! that depends on one still in progress.
//!
//! The ring passes a job that has to wait to a thread of the kernel, and cancels it if the limit of
//! threads allows none. The disk thread exists already, and repeats such a job.

pub(crate) mod blocking;
pub(crate) mod queue;

use std::cell::{Cell, RefCell};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use data::segments::{Access, DiskFolder, OpenFile, disk_error};
use data::watch::FolderWatch;
use flume::RecvTimeoutError;
use monoio::buf::{IoBuf as _, IoBufMut as _, SliceMut};
use monoio::fs::File;
use storage::wal::batch::BATCH_BYTES_MAX;
use storage::wal::buffer::{BLOCK_BYTES, Buffer};
use storage::wal::disk::{DiskDone, DiskError, DiskErrorKind, DiskJob, DiskOp, JobId};
use storage::wal::names::FileName;
use storage::wal::recovery::FoundFile;

use super::limits::{DISK_QUEUE, RING_FILES_MAX};
use crate::io::tasks::Tasks;

pub(crate) struct Disk {
    orders: flume::Sender<Order>,
    reports: flume::Receiver<Report>,
    /// Weak, so that the queue closes when the thread ends.
    own_reports: flume::WeakSender<Report>,
    /// Segments that the ring can use, the most recently used last.
    open: RefCell<Vec<(FileName, Rc<RingFile>)>>,
    /// Until then the worker leaves all writes to the ring, because a write was slow.
    slow_until: Cell<Instant>,
    /// Until then the thread does all jobs, because the ring has cancelled one.
    cancelled_until: Cell<Option<Instant>>,
    /// Bytes that the worker has written itself in this turn.
    turn_bytes: Cell<usize>,
    /// When the last job ended.
    ended_at: Cell<Instant>,
    /// The job with which the thread prepares or removes a segment. It may take long.
    making: Cell<Option<JobId>>,
    /// The chores that the thread has yet to finish. Meanwhile all jobs queue behind them.
    chores: Cell<usize>,
    pub(crate) jobs: Tasks,
    is_closed: Cell<bool>,
}

pub(crate) enum Submitted {
    Done(DiskDone),
    /// The caller has to run it on its ring.
    Ring(RingJob),
    /// The disk thread has it, or the disk is closed.
    Passed,
}

pub(crate) struct RingJob(DiskJob, Rc<RingFile>);

struct RingFile {
    file: File,
    path: PathBuf,
    is_durable: bool,
    /// A second handle for the worker's own writes into the page cache.
    cached: Option<fs::File>,
}

enum Order {
    Job(DiskJob),
    Chore(Box<dyn FnOnce() -> ChoreResult + Send>),
}

/// The end of work on a file beside the log: perhaps a warning with its kind, or else the reason why
/// the log must not be written any more.
pub(crate) type ChoreResult = Result<Option<(&'static str, String)>, String>;

/// An event of the thread, perhaps with a handle of its file for the ring.
type Report = (DiskNews, Option<(FileName, OpenFile)>);

pub(crate) enum DiskNews {
    Done(DiskDone),
    Chore(ChoreResult),
    /// A restart would not find the log, for this reason. Repeated every second while that is so.
    Lost(String),
}

impl Disk {
    /// Starts the disk thread, called `name`, for the log in the folder `path`, which has the
    /// segments `files`.
    pub(crate) fn start(
        path: PathBuf,
        files: &[FoundFile],
        access: Access,
        is_uring: bool,
        name: String,
    ) -> io::Result<Self> {
        let (orders, order_queue) = flume::bounded(DISK_QUEUE);
        let (report_queue, reports) = flume::bounded(DISK_QUEUE);
        let own_reports = report_queue.downgrade();
        let segments = files.iter().map(|file| file.name);
        let thread = DiskThread {
            watch: FolderWatch::new(path.clone(), segments)?,
            folder: DiskFolder::new(path, access),
            is_uring,
            failure: None,
        };
        let run = move || thread.run(&order_queue, &report_queue);
        thread::Builder::new().name(name).spawn(run)?;
        Ok(Self {
            orders,
            reports,
            own_reports,
            open: RefCell::default(),
            slow_until: Cell::new(Instant::now()),
            cancelled_until: Cell::default(),
            turn_bytes: Cell::default(),
            ended_at: Cell::new(Instant::now()),
            making: Cell::default(),
            chores: Cell::default(),
            jobs: Tasks::default(),
            is_closed: Cell::default(),
        })
    }

    /// Starts a job. When it has ended, the caller calls [`Disk::end_job`]. Only a worker that
    /// `may_block` risks waiting for a disk that hangs.
    pub(crate) fn submit(&self, job: DiskJob, may_block: bool) -> Submitted {
        if self.is_closed.get() {
            return Submitted::Passed;
        }
        self.jobs.start();
        self.forget(&job.op);
        if handed_out(&job.op).is_none() {
            self.making.set(Some(job.id));
        }
        let is_write = matches!(job.op, DiskOp::Write { .. });
        let needs_thread = self.chores.get() > 0
            || self.avoids_ring()
            || is_write && !may_block && self.is_untried();
        let Some(file) = self.on_ring(&job.op).filter(|_| !needs_thread) else {
            self.order(Order::Job(job));
            return Submitted::Passed;
        };
        if may_block && let Some(result) = self.write_at_once(&job.op, &file) {
            let (id, buffer) = (job.id, job.op.into_buffer());
            return Submitted::Done(DiskDone { id, result, buffer });
        }
        Submitted::Ring(RingJob(job, file))
    }

    /// Passes a job that the ring has cancelled to the thread. A write has the same bytes and offset
    /// again, so it does not matter whether a part of it was done.
    pub(crate) fn repeat(&self, job: DiskJob) {
        self.cancelled_until
            .set(Some(Instant::now() + CANCELLED_PAUSE));
        self.order(Order::Job(job));
    }

    /// Lets the result of a job on the ring wait for [`Disk::next_news`].
    pub(crate) async fn enqueue(&self, done: DiskDone) {
        let queue = self
            .own_reports
            .upgrade()
            .expect("the thread lives as long as its disk");
        let is_queued = queue.send_async((DiskNews::Done(done), None)).await.is_ok();
        assert!(is_queued, "the disk has the other end of the queue");
    }

    pub(crate) fn end_job(&self, id: JobId) {
        self.jobs.end();
        self.ended_at.set(Instant::now());
        self.making.update(|it| it.filter(|it| *it != id));
    }

    /// Lets the thread work on a file beside the log. Later jobs wait for that, and fail if it fails.
    pub(crate) fn submit_chore(&self, chore: impl FnOnce() -> ChoreResult + Send + 'static) {
        if !self.is_closed.get() {
            self.jobs.start();
            self.chores.update(|it| it + 1);
            self.order(Order::Chore(Box::new(chore)));
        }
    }

    /// Call this at the end of every turn.
    pub(crate) fn end_turn(&self) {
        self.turn_bytes.set(0);
    }

    /// Ignores further jobs: the worker is stopping and waits only for those in progress.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
    }

    /// Waits for the next event of the disk thread; `None` when the thread has ended.
    pub(crate) async fn next_news(&self) -> Option<DiskNews> {
        let (news, opened) = self.reports.recv_async().await.ok()?;
        if let Some((name, opened)) = opened {
            self.keep(name, opened);
        }
        if let DiskNews::Chore(_) = news {
            self.jobs.end();
            self.chores.update(|it| it - 1);
        }
        Some(news)
    }

    /// Whether the device may have died unnoticed, and the thread is free to find out. A write on the
    /// ring would block the worker then: ext4 journals the file's time while the write is submitted,
    /// and that waits for a commit which hangs.
    fn is_untried(&self) -> bool {
        self.making.get().is_none() && self.ended_at.get().elapsed() > TRUSTED_TIME
    }

    fn avoids_ring(&self) -> bool {
        self.cancelled_until
            .get()
            .is_some_and(|until| Instant::now() < until)
    }

    /// The channel never fills: the log has only a few jobs in progress, and chores are fewer still.
    /// The thread lives until the sender is dropped.
    fn order(&self, order: Order) {
        let is_taken = self.orders.try_send(order).is_ok();
        assert!(is_taken, "the disk thread accepts every order");
    }

    /// Writes a batch into the page cache. That takes less time than the ring needs to pass it to a
    /// thread of the kernel. Refuses any other job, and all batches after a slow write or beyond
    /// the bytes of a turn.
    fn write_at_once(&self, op: &DiskOp, file: &RingFile) -> Option<Result<u64, DiskError>> {
        let (DiskOp::Write { offset, buffer, .. }, Some(cached)) = (op, &file.cached) else {
            return None;
        };
        let (turn_bytes, start) = (self.turn_bytes.get() + buffer.len(), Instant::now());
        if turn_bytes > TURN_BYTES_MAX || start < self.slow_until.get() {
            return None;
        }
        self.turn_bytes.set(turn_bytes);
        let result = cached.write_at(buffer.as_bytes(), *offset);
        if start.elapsed() > SLOW_WRITE {
            self.slow_until.set(Instant::now() + SLOW_PAUSE);
        }
        let result = result.map_err(|error| disk_error("write", &file.path, &error));
        Some(result.map(|bytes| bytes as u64))
    }

    /// The open file of a job that the ring can run.
    fn on_ring(&self, op: &DiskOp) -> Option<Rc<RingFile>> {
        let name = &handed_out(op)?;
        let needs_durable = matches!(op, DiskOp::Write { is_durable, .. } if *is_durable);
        let mut open = self.open.borrow_mut();
        let place = open.iter().position(|(open, _)| open == name)?;
        let entry = open.remove(place);
        let file = Rc::clone(&entry.1);
        open.push(entry);
        (file.is_durable || !needs_durable).then_some(file)
    }

    /// Drops handles whose file name will lead to another file, or to none, after this job.
    fn forget(&self, op: &DiskOp) {
        let gone = match op {
            DiskOp::Create { file } | DiskOp::Remove { file } => [Some(*file), None],
            DiskOp::Rename { from, to } => [Some(*from), Some(*to)],
            DiskOp::Zero { .. }
            | DiskOp::Write { .. }
            | DiskOp::Sync { .. }
            | DiskOp::SyncFolder
            | DiskOp::Read { .. } => return,
        };
        let mut open = self.open.borrow_mut();
        open.retain(|(name, _)| !gone.contains(&Some(*name)));
    }

    fn keep(&self, name: FileName, opened: OpenFile) {
        let cached = (!opened.is_durable)
            .then(|| opened.file.try_clone().ok())
            .flatten();
        // If the event loop cannot take the file, the disk thread keeps doing its jobs.
        let Ok(file) = File::from_std(opened.file) else {
            return;
        };
        let file = RingFile {
            file,
            path: opened.path,
            is_durable: opened.is_durable,
            cached,
        };
        let mut open = self.open.borrow_mut();
        open.retain(|(open, _)| *open != name);
        if open.len() >= RING_FILES_MAX {
            open.remove(0);
        }
        open.push((name, Rc::new(file)));
    }
}

impl RingJob {
    /// The error is a job that the ring has cancelled, for [`Disk::repeat`].
    pub(crate) async fn run(self) -> Result<DiskDone, DiskJob> {
        let Self(DiskJob { id, op }, open) = self;
        let (result, op) = match op {
            DiskOp::Write {
                file,
                offset,
                buffer,
                is_durable,
            } => {
                let (result, buffer) = write(&open.file, offset, buffer).await;
                (
                    result,
                    DiskOp::Write {
                        file,
                        offset,
                        buffer,
                        is_durable,
                    },
                )
            }
            DiskOp::Read {
                file,
                offset,
                buffer,
            } => {
                let (result, buffer) = read(&open.file, offset, buffer).await;
                (
                    result,
                    DiskOp::Read {
                        file,
                        offset,
                        buffer,
                    },
                )
            }
            DiskOp::Sync { .. } => (open.file.sync_data().await.map(|()| 0), op),
            _ => unreachable!("the thread does the jobs that block"),
        };
        Self(DiskJob { id, op }, open).end(result)
    }

    fn end(self, result: io::Result<u64>) -> Result<DiskDone, DiskJob> {
        let Self(job, open) = self;
        match result {
            Err(error) if error.raw_os_error() == Some(libc::ECANCELED) => Err(job),
            result => Ok(DiskDone {
                id: job.id,
                result: result.map_err(|error| disk_error(job.op.name(), &open.path, &error)),
                buffer: job.op.into_buffer(),
            }),
        }
    }
}

/// The disk thread, which does one job after the other until the worker has ended.
struct DiskThread {
    folder: DiskFolder,
    watch: FolderWatch,
    is_uring: bool,
    /// Why a chore has failed.
    failure: Option<String>,
}

impl DiskThread {
    fn run(mut self, orders: &flume::Receiver<Order>, reports: &flume::Sender<Report>) {
        let mut look_at = Instant::now() + LOOK_PAUSE;
        loop {
            let report = match orders.recv_deadline(look_at) {
                Ok(Order::Job(job)) => Some(self.carry_out(job)),
                Ok(Order::Chore(chore)) => {
                    let result = chore().inspect_err(|it| self.failure = Some(it.clone()));
                    Some((DiskNews::Chore(result), None))
                }
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let now = Instant::now();
            let mut loss = None;
            if now >= look_at {
                loss = self.watch.look(&self.folder).map(DiskNews::Lost);
                look_at = now + LOOK_PAUSE;
            }
            for report in report.into_iter().chain(loss.map(|it| (it, None))) {
                if reports.send(report).is_err() {
                    return;
                }
            }
        }
    }

    fn carry_out(&mut self, job: DiskJob) -> Report {
        if let Some(reason) = self.failure.clone() {
            let kind = DiskErrorKind::Broken;
            let (id, result, buffer) = (
                job.id,
                Err(DiskError { kind, reason }),
                job.op.into_buffer(),
            );
            return (DiskNews::Done(DiskDone { id, result, buffer }), None);
        }
        let name = handed_out(&job.op).filter(|_| self.is_uring);
        let made = self.watch.begin(&job.op);
        let done = self.folder.carry_out(job);
        if done.result.is_ok() {
            made.into_iter().for_each(|file| self.watch.expect(file));
        }
        // Without O_DIRECT a durable write may block the thread that owns the ring: leave such
        // files to the disk thread.
        let name = name.filter(|_| done.result.is_ok() && !self.folder.is_direct_refused());
        let opened = name.and_then(|name| Some((name, self.folder.hand_out(name).ok()?)));
        (DiskNews::Done(done), opened)
    }
}

/// The segment that the ring can use after this job. A segment that is still being made stays with
/// the disk thread: it will be renamed and opened in another way.
const fn handed_out(op: &DiskOp) -> Option<FileName> {
    match op {
        DiskOp::Write { file, .. } | DiskOp::Read { file, .. } | DiskOp::Sync { file } => {
            match file {
                FileName::Segment(_) => Some(*file),
                FileName::Fresh(_) => None,
            }
        }
        DiskOp::Create { .. }
        | DiskOp::Zero { .. }
        | DiskOp::Rename { .. }
        | DiskOp::Remove { .. }
        | DiskOp::SyncFolder => None,
    }
}

async fn write(file: &File, offset: u64, buffer: Buffer) -> (io::Result<u64>, Buffer) {
    let (memory, start, capacity) = buffer.into_parts();
    let (result, slice) = file.write_at(memory.slice(start..), offset).await;
    let buffer = Buffer::from_parts((slice.into_inner(), start, capacity));
    (result.map(|written| written as u64), buffer)
}

/// Reads until the buffer is full or the file ends. A read with O_DIRECT must start at the
/// beginning of a block; it ends within a block only at the end of the file.
async fn read(file: &File, offset: u64, buffer: Buffer) -> (io::Result<u64>, Buffer) {
    let (mut memory, start, capacity) = buffer.into_parts();
    let (end, mut done) = (memory.len(), 0);
    let result = loop {
        let at = start + done;
        if at == end || !done.is_multiple_of(BLOCK_BYTES) {
            break Ok(done as u64);
        }
        let slice: SliceMut<Vec<u8>> = memory.slice_mut(at..end);
        let (result, slice) = file.read_at(slice, offset + done as u64).await;
        memory = slice.into_inner();
        // monoio has shortened the buffer to the bytes that it read.
        memory.resize(end, 0);
        match result {
            Ok(0) => break Ok(done as u64),
            Ok(read) => done += read,
            Err(error) => break Err(error),
        }
    };
    (result, Buffer::from_parts((memory, start, capacity)))
}

/// Bytes that the worker writes itself in one turn, which takes about 0.2 ms.
const TURN_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

/// A write into the page cache that takes longer has waited for the disk.
const SLOW_WRITE: Duration = Duration::from_millis(10);

/// After such a write, the worker leaves all writes to its ring for so long.
const SLOW_PAUSE: Duration = Duration::from_secs(1);

/// The kernel tries for milliseconds to start a thread before it cancels a job. After that, the ring
/// gets no job for so long.
const CANCELLED_PAUSE: Duration = Duration::from_secs(10);

/// The end of a job shows for so long that the device works.
const TRUSTED_TIME: Duration = Duration::from_millis(50);

/// How often the thread checks that the log is still in its folder.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use files::config::IoDriver;
    use storage::wal::names::SegmentNumber;

    use super::*;
    use crate::io::driver;

    const SEGMENT: FileName = FileName::Segment(SegmentNumber(1));
    const FRESH: FileName = FileName::Fresh(SegmentNumber(1));
    const BLOCK: u64 = BLOCK_BYTES as u64;

    /// Runs one job. Also returns whether the worker did it, with or without its ring.
    async fn run(disk: &Disk, op: DiskOp) -> (DiskDone, bool) {
        let id = JobId(3);
        let (done, is_on_ring) = match disk.submit(DiskJob { id, op }, true) {
            Submitted::Done(done) => (done, true),
            Submitted::Ring(job) => (job.run().await.unwrap(), true),
            Submitted::Passed => match disk.next_news().await {
                Some(DiskNews::Done(done)) => (done, false),
                Some(DiskNews::Lost(reason)) => panic!("{reason}"),
                Some(DiskNews::Chore(result)) => panic!("{result:?}"),
                None => panic!("the disk thread has ended"),
            },
        };
        disk.end_job(id);
        assert_eq!(done.id, id);
        (done, is_on_ring)
    }

    async fn done(disk: &Disk, op: DiskOp) -> u64 {
        run(disk, op).await.0.result.unwrap()
    }

    fn write(file: FileName, offset: u64, byte: u8, is_durable: bool) -> DiskOp {
        let mut buffer = Buffer::zeroed(BLOCK_BYTES);
        buffer.as_mut_bytes().fill(byte);
        DiskOp::Write {
            file,
            offset,
            buffer,
            is_durable,
        }
    }

    fn read(offset: u64, blocks: usize) -> DiskOp {
        DiskOp::Read {
            file: SEGMENT,
            offset,
            buffer: Buffer::zeroed(blocks * BLOCK_BYTES),
        }
    }

    async fn make(disk: &Disk) {
        let zero = DiskOp::Zero {
            file: FRESH,
            offset: 0,
            bytes: 4 * BLOCK,
        };
        let rename = DiskOp::Rename {
            from: FRESH,
            to: SEGMENT,
        };
        for op in [
            DiskOp::Create { file: FRESH },
            zero,
            write(FRESH, 0, 1, true),
            DiskOp::Sync { file: FRESH },
            rename,
            DiskOp::SyncFolder,
        ] {
            assert!(!run(disk, op).await.1, "a blocking job is not for the ring");
        }
    }

    /// Runs `test` on every kind of disk. Its second argument says whether there is a ring.
    fn with_disks(test: impl AsyncFn(Disk, bool)) {
        for setting in [IoDriver::Epoll, IoDriver::Auto] {
            for access in [Access::Buffered, Access::Durable] {
                let choice = driver::choose(setting).unwrap();
                let (mut runtime, choice) = driver::build(&choice, setting).unwrap();
                let is_uring = choice.driver.is_uring();
                let dir = tempfile::tempdir().unwrap();
                let path = dir.path().to_path_buf();
                let disk = Disk::start(path, &[], access, is_uring, "disk".into()).unwrap();
                runtime.block_on(test(disk, is_uring));
            }
        }
    }

    #[test]
    fn a_segment_goes_over_to_the_ring_after_its_first_job() {
        with_disks(async |disk, is_uring| {
            make(&disk).await;
            let (first, is_on_ring) = run(&disk, write(SEGMENT, BLOCK, 2, false)).await;
            assert_eq!((first.result, is_on_ring), (Ok(BLOCK), false));
            let (second, is_on_ring) = run(&disk, write(SEGMENT, 2 * BLOCK, 3, false)).await;
            assert_eq!((second.result, is_on_ring), (Ok(BLOCK), is_uring));
            assert_eq!(second.buffer.unwrap().as_bytes(), [3; BLOCK_BYTES]);
            assert_eq!(done(&disk, DiskOp::Sync { file: SEGMENT }).await, 0);
            // Read from the second block to beyond the end of the file.
            let (third, _) = run(&disk, read(BLOCK, 8)).await;
            assert_eq!(third.result, Ok(3 * BLOCK));
            let buffer = third.buffer.unwrap();
            assert_eq!(buffer.len(), 8 * BLOCK_BYTES);
            let firsts: Vec<u8> = buffer.as_bytes().iter().step_by(4096).copied().collect();
            assert_eq!(firsts, [2, 3, 0, 0, 0, 0, 0, 0]);
            let (past, _) = run(&disk, read(4 * BLOCK, 1)).await;
            assert_eq!(past.result, Ok(0));
            assert_eq!(disk.jobs.live(), 0);
        });
    }

    #[test]
    fn the_worker_writes_into_the_page_cache_itself_unless_that_was_slow() {
        with_disks(async |disk, is_uring| {
            make(&disk).await;
            done(&disk, write(SEGMENT, BLOCK, 1, false)).await;
            let is_cached = is_uring && !disk.open.borrow()[0].1.is_durable;
            let at_once = |is_durable| {
                let (id, op) = (JobId(1), write(SEGMENT, BLOCK, 2, is_durable));
                match disk.submit(DiskJob { id, op }, true) {
                    Submitted::Done(done) => Some(done.result),
                    Submitted::Ring(_) | Submitted::Passed => None,
                }
            };
            assert_eq!(at_once(true), None);
            assert_eq!(at_once(false), is_cached.then_some(Ok(BLOCK)));
            disk.turn_bytes.set(TURN_BYTES_MAX);
            assert_eq!(at_once(false), None);
            disk.end_turn();
            disk.slow_until.set(Instant::now() + 60 * SLOW_PAUSE);
            assert_eq!(at_once(false), None);
        });
    }

    #[test]
    fn a_write_waits_for_an_earlier_chore_and_fails_with_it() {
        with_disks(async |disk, _| {
            make(&disk).await;
            done(&disk, write(SEGMENT, BLOCK, 1, false)).await;
            for result in [Ok(None), Err("no room".to_owned())] {
                let (id, op) = (JobId(1), write(SEGMENT, BLOCK, 2, false));
                let (end, ended) = flume::bounded(1);
                disk.submit_chore(move || ended.recv().unwrap());
                assert!(matches!(
                    disk.submit(DiskJob { id, op }, true),
                    Submitted::Passed
                ));
                end.send(result.clone()).unwrap();
                let news = (disk.next_news().await, disk.next_news().await);
                let (Some(DiskNews::Chore(_)), Some(DiskNews::Done(done))) = news else {
                    panic!("the chore ends first");
                };
                assert_eq!(done.result.map(|_| None).map_err(|it| it.reason), result);
            }
        });
    }

    /// A cancelled job counted as a broken disk.
    #[test]
    fn the_thread_repeats_each_kind_of_job_that_the_ring_cancels() {
        with_disks(async |disk, is_uring| {
            make(&disk).await;
            done(&disk, write(SEGMENT, BLOCK, 1, false)).await;
            let Some(file) = disk.on_ring(&read(0, 1)) else {
                return assert!(!is_uring);
            };
            let fail = |op, code| {
                let job = RingJob(DiskJob { id: JobId(1), op }, Rc::clone(&file));
                job.end(Err(io::Error::from_raw_os_error(code)))
            };
            let sync = || DiskOp::Sync { file: SEGMENT };
            for (op, bytes) in [
                (write(SEGMENT, BLOCK, 2, true), BLOCK),
                (sync(), 0),
                (read(BLOCK, 1), BLOCK),
            ] {
                disk.repeat(fail(op, libc::ECANCELED).unwrap_err());
                let Some(DiskNews::Done(done)) = disk.next_news().await else {
                    panic!("the job ends");
                };
                assert_eq!((done.id, done.result), (JobId(1), Ok(bytes)));
                assert!(
                    done.buffer
                        .is_none_or(|it| it.as_bytes() == [2; BLOCK_BYTES])
                );
            }
            assert!(!run(&disk, sync()).await.1, "the ring rests");
            disk.cancelled_until.set(Some(Instant::now()));
            assert!(run(&disk, sync()).await.1, "the ring is tried again");
            let broken = fail(sync(), libc::EIO).unwrap().result.unwrap_err();
            assert_eq!(broken.kind, DiskErrorKind::Broken);
        });
    }

    #[test]
    fn an_old_name_never_finds_the_new_file() {
        with_disks(async |disk, _| {
            make(&disk).await;
            done(&disk, write(SEGMENT, BLOCK, 7, true)).await;
            done(&disk, write(SEGMENT, BLOCK, 8, true)).await;
            done(&disk, DiskOp::Remove { file: SEGMENT }).await;
            let error = run(&disk, read(0, 1)).await.0.result.unwrap_err();
            assert_eq!(error.kind, DiskErrorKind::Broken);
            make(&disk).await;
            let (again, is_on_ring) = run(&disk, read(BLOCK, 1)).await;
            assert!(!is_on_ring);
            assert_eq!(again.buffer.unwrap().as_bytes(), [0; BLOCK_BYTES]);
        });
    }

    #[test]
    fn more_segments_than_the_ring_keeps_are_read() {
        with_disks(async |disk, _| {
            let files = (0..RING_FILES_MAX as u64 * 2).map(|n| FileName::Segment(SegmentNumber(n)));
            for (file, byte) in files.clone().zip(1..) {
                done(&disk, DiskOp::Create { file }).await;
                done(&disk, write(file, 0, byte, true)).await;
            }
            for (file, byte) in files.clone().zip(1..).chain(files.clone().zip(1..)) {
                let buffer = Buffer::zeroed(BLOCK_BYTES);
                let op = DiskOp::Read {
                    file,
                    offset: 0,
                    buffer,
                };
                let (read, _) = run(&disk, op).await;
                assert_eq!(read.buffer.unwrap().as_bytes(), [byte; BLOCK_BYTES]);
                assert!(disk.open.borrow().len() <= RING_FILES_MAX);
            }
        });
    }
}
