//! Measures the disk's own limit: writes batches as the log does and does nothing else.
//!
//! The batches come from memory. Several are in flight, each written behind the one before, to
//! segments whose blocks have all been written once. Writes bypass the page cache and are durable
//! when they return (O_DIRECT and O_DSYNC). The program encodes no records and computes no
//! checksums. So the difference to a node is the cost of the node's log on top of the disk.

use std::cell::Cell;
use std::fs::{File, OpenOptions};
use std::io;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use harness::usage::Cpu;
use monoio::buf::IoBuf;
use monoio::{FusionDriver, RuntimeBuilder};
use reporting::stats;
use serde::{Deserialize, Serialize};

use crate::floors::echo::{RING_ENTRIES, uring};

/// The options of one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskWork {
    /// Folder of the segments. Missing segments are created, existing ones are used again.
    pub folder: PathBuf,
    pub batch_records: u32,
    pub record_bytes: u32,
    pub in_flight: u32,
    pub length: Duration,
}

/// The figures of one run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DiskOutcome {
    /// Batches that became durable.
    pub(crate) commits: u64,
    /// Records in these batches.
    pub records: u64,
    /// Size of a batch on the disk.
    pub(crate) batch_bytes: u64,
    pub(crate) wall_s: f64,
    pub(crate) records_per_s: f64,
    pub(crate) commits_per_s: f64,
    /// Median time of a write.
    pub(crate) p50_us: f64,
    /// 99th percentile of the time of a write.
    pub(crate) p99_us: f64,
    /// Processor time of this process, user and system.
    pub(crate) cpu_s: f64,
    /// Whether the writes bypassed the page cache. A file system may refuse that.
    pub(crate) is_direct: bool,
    /// Whether the writes went through io_uring. Otherwise they do not overlap.
    is_uring: bool,
}

pub fn run(work: &DiskWork) -> io::Result<DiskOutcome> {
    let batch_bytes = batch_bytes(work.batch_records, work.record_bytes)?;
    let mut runtime = RuntimeBuilder::<FusionDriver>::new()
        .with_entries(RING_ENTRIES)
        .uring_builder(uring())
        .enable_timer()
        .build()?;
    runtime.block_on(async {
        let segments = Rc::new(Segments::open(&work.folder)?);
        let before = Cpu::of(std::process::id())?;
        let start = Instant::now();
        let end = start + work.length;
        let writer = |_| monoio::spawn(write(Rc::clone(&segments), batch_bytes, end));
        let mut took_us = Vec::new();
        for writer in (0..work.in_flight).map(writer).collect::<Vec<_>>() {
            took_us.extend(writer.await?);
        }
        let wall_s = start.elapsed().as_secs_f64();
        let cpu = Cpu::of(std::process::id())?.since(&before);
        took_us.sort_by(f64::total_cmp);
        let commits = took_us.len() as u64;
        let records = commits * u64::from(work.batch_records);
        Ok(DiskOutcome {
            commits,
            records,
            batch_bytes,
            wall_s,
            records_per_s: records as f64 / wall_s,
            commits_per_s: commits as f64 / wall_s,
            p50_us: stats::quantile(&took_us, 0.5),
            p99_us: stats::quantile(&took_us, 0.99),
            cpu_s: cpu.as_secs_f64(),
            is_direct: segments.is_direct,
            is_uring: monoio::utils::detect_uring(),
        })
    })
}

/// Writes one batch after the other until `end`, and returns how long each took in microseconds.
/// One such task runs for each batch in flight.
async fn write(segments: Rc<Segments>, batch_bytes: u64, end: Instant) -> io::Result<Vec<f64>> {
    let mut batch = Batch::with_capacity(batch_bytes);
    batch.filled = batch_bytes as usize;
    let mut took_us = Vec::new();
    while Instant::now() < end {
        let began = Instant::now();
        batch = segments.write(batch).await?;
        took_us.push(began.elapsed().as_secs_f64() * 1e6);
    }
    Ok(took_us)
}

/// The segments in a folder, to which batches are written in turn.
pub(crate) struct Segments {
    files: Vec<monoio::fs::File>,
    /// Segment and offset of the next batch.
    next: Cell<(usize, u64)>,
    is_direct: bool,
}

impl Segments {
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        let (files, is_direct) = files(folder)?;
        let files = files.into_iter().map(monoio::fs::File::from_std);
        Ok(Self {
            files: files.collect::<io::Result<_>>()?,
            next: Cell::new((0, BLOCK_BYTES)),
            is_direct,
        })
    }

    /// Writes a batch durably behind the one before, or into the next segment if it does not fit.
    pub(crate) async fn write(&self, mut batch: Batch) -> io::Result<Batch> {
        let bytes = batch.filled.next_multiple_of(BLOCK_BYTES as usize);
        let (mut segment, mut offset) = self.next.get();
        if offset + bytes as u64 > SEGMENT_BYTES {
            (segment, offset) = ((segment + 1) % self.files.len(), BLOCK_BYTES);
        }
        self.next.set((segment, offset + bytes as u64));
        let (start, end) = (batch.start, batch.start + bytes);
        let (written, slice) = self.files[segment]
            .write_at(batch.memory.slice(start..end), offset)
            .await;
        batch.memory = slice.into_inner();
        if written? != bytes {
            return Err(io::Error::new(
                io::ErrorKind::WriteZero,
                "the disk wrote only part of a batch",
            ));
        }
        Ok(batch)
    }
}

/// Memory that starts on a block boundary. It is written up to the end of the last block in use.
pub(crate) struct Batch {
    memory: Vec<u8>,
    start: usize,
    filled: usize,
}

impl Batch {
    pub(crate) fn with_capacity(bytes: u64) -> Self {
        let bytes = bytes.next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES;
        let memory = vec![FILLER; bytes as usize];
        // The memory of a vector only moves when the vector grows.
        let start = memory.as_ptr().align_offset(BLOCK_BYTES as usize);
        Self {
            memory,
            start,
            filled: 0,
        }
    }

    /// Adds bytes. They must fit into the capacity.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let from = self.start + self.filled;
        self.memory[from..from + bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    pub(crate) const fn clear(&mut self) {
        self.filled = 0;
    }
}

/// The size of a batch in the log: its commit record, the records, and zeros up to the end of the
/// block.
fn batch_bytes(records: u32, record_bytes: u32) -> io::Result<u64> {
    let bytes = COMMIT_BYTES + u64::from(records) * u64::from(record_bytes);
    let bytes = bytes.next_multiple_of(BLOCK_BYTES);
    let fits = records > 0 && record_bytes > 0 && bytes <= SEGMENT_BYTES - BLOCK_BYTES;
    let refusal = || io::Error::other(format!("a batch cannot have {bytes} bytes"));
    fits.then_some(bytes).ok_or_else(refusal)
}

/// Opens the segments, after writing every block of new ones. Returns whether writes bypass the
/// page cache.
fn files(folder: &Path) -> io::Result<(Vec<File>, bool)> {
    let mut files = Vec::new();
    let mut is_direct = true;
    for number in 0..SEGMENTS {
        let path = folder.join(format!("{number}.segment"));
        let mut file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)?;
        if file.metadata()?.len() != SEGMENT_BYTES {
            file.set_len(0)?;
            let zeros = vec![0; 1024 * 1024];
            for _ in 0..SEGMENT_BYTES / zeros.len() as u64 {
                file.write_all(&zeros)?;
            }
        }
        file.sync_all()?;
        // The flag DSYNC of rustix 1.1 is O_SYNC.
        let durable = |flags: i32| {
            let mut options = OpenOptions::new();
            options.write(true).custom_flags(flags | libc::O_DSYNC);
            options.open(&path)
        };
        files.push(match durable(libc::O_DIRECT) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                is_direct = false;
                durable(0)?
            }
            opened => opened?,
        });
    }
    Ok((files, is_direct))
}

/// The same as in the log: the unit of writes, the size of a commit record, and the size of a
/// segment.
const BLOCK_BYTES: u64 = 4096;
const COMMIT_BYTES: u64 = 48;
const SEGMENT_BYTES: u64 = 32 * 1024 * 1024;

/// Number of segments, which are written in turn.
const SEGMENTS: u32 = 2;

/// Content of the batches. A disk may treat zeros in a special way.
const FILLER: u8 = 0xa5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_on_a_block() {
        assert_eq!(batch_bytes(1, 256).unwrap(), 4096);
        assert_eq!(batch_bytes(15, 256).unwrap(), 4096);
        assert_eq!(batch_bytes(16, 256).unwrap(), 8192);
        assert!(batch_bytes(0, 256).is_err() && batch_bytes(u32::MAX, 256).is_err());
    }

    #[test]
    fn batches_lie_behind_each_other_in_written_segments() {
        let folder = tempfile::tempdir().unwrap();
        let work = DiskWork {
            folder: folder.path().to_owned(),
            batch_records: 100,
            record_bytes: 256,
            in_flight: 4,
            length: Duration::from_millis(50),
        };
        let outcome = run(&work).unwrap();
        assert_eq!(outcome.batch_bytes, 28_672);
        assert!(outcome.commits >= 4, "{outcome:?}");
        assert_eq!(outcome.records, outcome.commits * 100);
        assert!(outcome.p50_us > 0.0 && outcome.p99_us >= outcome.p50_us);
        let segment = std::fs::read(folder.path().join("0.segment")).unwrap();
        let per_segment = (SEGMENT_BYTES - BLOCK_BYTES) / outcome.batch_bytes;
        let written = outcome.commits.min(per_segment) * outcome.batch_bytes;
        let (head, rest) = segment.split_at(BLOCK_BYTES as usize);
        let (batches, _) = rest.split_at(written as usize);
        assert!(head.iter().all(|byte| *byte == 0));
        assert!(batches.iter().all(|byte| *byte == FILLER));
        assert_eq!(segment.len() as u64, SEGMENT_BYTES);
    }
}
