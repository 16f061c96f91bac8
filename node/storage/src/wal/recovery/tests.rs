//! Recoveries of segments that the tests make by hand, batch by batch, as a log and its crashes
//! leave them.
//!
//! Each test says which segments there are, which batches they hold, what happened to them, and
//! what a recovery must find.

mod damage;
mod histories;
mod reading;
mod salvage;
mod stories;

use std::collections::BTreeMap;
use std::ops::Range;

use proto::key::Key;
use proto::slot::Slot;
use proto::version::Version;

use super::*;
use crate::store::record::Record;
use crate::wal::buffer::Buffer;
use crate::wal::disk::{DiskErrorKind, DiskOp};
use crate::wal::entry::Commit;
use crate::wal::header::SegmentHeader;

const BLOCK: usize = BLOCK_BYTES;
const NODE: u64 = 0xbeef;

/// A segment that a test fills.
#[derive(Clone)]
struct Made {
    header: SegmentHeader,
    bytes: Vec<u8>,
    at: usize,
    lsn: u64,
}

/// The range of a batch in its segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Laid {
    from: usize,
    to: usize,
}

impl Made {
    /// An empty segment of 16 blocks whose first record will have the lsn `least`.
    fn new(number: u64, least: u64) -> Self {
        Self::sized(number, least, 16)
    }

    fn sized(number: u64, least: u64, blocks: usize) -> Self {
        let header = SegmentHeader {
            node: NODE,
            shard: 1,
            number: SegmentNumber(number),
            salt: number.wrapping_mul(0x9e37_79b9_7f4a_7c15),
            least_lsn: Lsn(least),
            stamp_floor: 0,
            segment_bytes: u32::try_from(blocks * BLOCK).unwrap(),
            is_recycled: false,
        };
        let mut bytes = vec![0; blocks * BLOCK];
        bytes[..BLOCK].copy_from_slice(header.encode().as_bytes());
        Self {
            header,
            bytes,
            at: BLOCK,
            lsn: least,
        }
    }

    /// The segment's first record will have this lsn, because those before it never reached the
    /// disk.
    fn starting_at(mut self, lsn: u64) -> Self {
        self.lsn = lsn;
        self
    }

    /// Adds a batch with this number of puts, of 100 bytes each, after its commit record.
    fn batch(&mut self, durable: u64, puts: u64) -> Laid {
        self.batch_of(durable, puts, 100)
    }

    fn batch_of(&mut self, durable: u64, puts: u64, value_bytes: usize) -> Laid {
        let (segment, salt) = (self.header.number.0, self.header.salt);
        self.lay(durable, puts, |lsn, body| {
            put(lsn, segment, &value(lsn, value_bytes)).encode(Lsn(lsn), salt, body);
        })
    }

    /// Adds a batch with this number of entries of the other kinds.
    fn batch_of_others(&mut self, durable: u64, entries: u64) -> Laid {
        let (segment, salt) = (self.header.number.0, self.header.salt);
        self.lay(durable, entries, |lsn, body| {
            other(lsn, segment).encode(Lsn(lsn), salt, body);
        })
    }

    /// Adds a batch with this number of entries, which `encode` appends.
    fn lay(&mut self, durable: u64, entries: u64, encode: impl Fn(u64, &mut Buffer)) -> Laid {
        let mut body = Buffer::with_capacity(1 << 20);
        let first = self.lsn;
        (first + 1..=first + entries).for_each(|lsn| encode(lsn, &mut body));
        let mut batch = Buffer::with_capacity(1 << 20);
        let bytes = (body.len() + 48).next_multiple_of(BLOCK);
        let commit = Commit {
            durable: Lsn(durable),
            stamp: first << 20,
            batch_bytes: u32::try_from(bytes).unwrap(),
        };
        Entry::Commit(commit).encode(Lsn(first), self.header.salt, &mut batch);
        batch.extend(body.as_bytes());
        batch.resize(batch.len().next_multiple_of(BLOCK_BYTES));
        let laid = Laid {
            from: self.at,
            to: self.at + bytes,
        };
        self.bytes[laid.from..laid.to].copy_from_slice(batch.as_bytes());
        self.at = laid.to;
        self.lsn = first + entries + 1;
        laid
    }

    /// Leaves nothing of a batch, like a crash before its write.
    fn lose(&mut self, laid: Laid) {
        self.bytes[laid.from..laid.to].fill(0);
    }

    fn name(&self) -> FileName {
        FileName::Segment(self.header.number)
    }

    fn file(&self) -> (FileName, Vec<u8>) {
        (self.name(), self.bytes.clone())
    }
}

/// The value that the record `lsn` has in all tests.
fn value(lsn: u64, bytes: usize) -> Vec<u8> {
    let mut value = lsn.to_le_bytes().repeat(bytes.div_ceil(8));
    value.truncate(bytes);
    value
}

fn put(lsn: u64, segment: u64, value: &[u8]) -> Entry<'_> {
    let (key, version) = names(lsn, segment);
    Entry::Record(Record::new(key, version, 0, value))
}

/// An entry that is not a simple put: a tombstone, a dropped slot, or a value that is needed for
/// longer than it lives.
fn other(lsn: u64, segment: u64) -> Entry<'static> {
    let (key, version) = names(lsn, segment);
    match lsn % 3 {
        0 => Entry::Record(Record::tombstone(key, version, lsn)),
        1 => Entry::DroppedSlot(Slot::new(u16::try_from(lsn).unwrap())),
        _ => Entry::Record(Record {
            end_ms: lsn + 1,
            ..Record::new(key, version, lsn, b"short-lived")
        }),
    }
}

/// The key and the version that the record `lsn` has in all tests.
fn names(lsn: u64, segment: u64) -> (Key, Version) {
    let mut key = [0; 32];
    key[..8].copy_from_slice(&lsn.to_le_bytes());
    let version = Version {
        stamp: lsn << 16,
        source: segment,
    };
    (Key::from_bytes(key), version)
}

/// The lsn and the segment with which an entry was written; a dropped slot does not name its
/// segment. Fails if anything else in it has changed.
fn origin(entry: &Entry<'_>) -> (u64, u64) {
    let (lsn, segment) = match entry {
        Entry::Record(record) => (record.version.stamp >> 16, record.version.source),
        Entry::DroppedSlot(slot) => (u64::from(slot.number()), 0),
        Entry::HardState(_) => panic!("no hard state was written"),
        Entry::Commit(_) => panic!("commit records are not handed on"),
    };
    match entry {
        Entry::Record(Record {
            value: Some(bytes),
            end_ms: 0,
            ..
        }) => assert_eq!(*entry, put(lsn, segment, &value(lsn, bytes.len()))),
        _ => assert_eq!(*entry, other(lsn, segment)),
    }
    (lsn, segment)
}

/// The result of a recovery.
#[derive(Clone, PartialEq, Debug)]
struct Outcome {
    start: Result<LogStart, RecoveryError>,
    /// The lsns of the puts that were handed on, in order.
    puts: Vec<u64>,
    /// The segments in which these puts were written.
    origins: Vec<u64>,
    report: RecoveryReport,
}

impl Outcome {
    fn next_lsn(&self) -> u64 {
        self.start.as_ref().expect("the log is usable").next_lsn.0
    }

    /// The lsn and the segment of each put that was handed on.
    fn found(&self) -> impl Iterator<Item = (u64, u64)> {
        self.puts.iter().copied().zip(self.origins.iter().copied())
    }

    fn sealed(&self) -> Vec<(u64, u64, u64)> {
        let sealed = &self.start.as_ref().expect("the log is usable").sealed;
        let sealed = sealed.iter();
        sealed
            .map(|it| (it.number.0, it.first.0, it.last.0))
            .collect()
    }

    fn leftovers(&self) -> Vec<u64> {
        let start = self.start.as_ref().expect("the log is usable");
        start.leftovers.iter().map(|it| it.number().0).collect()
    }

    fn damaged(&self) -> &DamagedRange {
        match &self.start {
            Err(RecoveryError::Damaged(range)) => range,
            other => panic!("not damaged: {other:?}, {:?}", self.report),
        }
    }

    /// Whether the operator learns of any defect.
    fn is_noticed(&self) -> bool {
        self.start.is_err() || self.report.torn_bytes > 0 || !self.report.warnings.is_empty()
    }
}

fn config(is_salvage: bool) -> RecoveryConfig {
    RecoveryConfig {
        node: NODE,
        shard: 1,
        is_salvage,
    }
}

fn recover(segments: &[&Made]) -> Outcome {
    recover_with(segments, false)
}

fn recover_with(segments: &[&Made], is_salvage: bool) -> Outcome {
    let files = segments.iter().map(|made| made.file()).collect();
    let whole = recover_files(&files, config(is_salvage), |_, _| None);
    let blocks = ReadAhead {
        part_bytes: BLOCK,
        parts: 3,
    };
    let mut in_blocks = recover_in(blocks, &files, config(is_salvage), |_, _| None);
    // A recovery that fails has read more or less far ahead.
    in_blocks.report.bytes_read = whole.report.bytes_read;
    assert_eq!(in_blocks, whole, "the length of the reads changes nothing");
    whole
}

/// Runs a recovery. `fail` may replace the result of a job, given its number and the range that it
/// reads.
fn recover_files(
    files: &BTreeMap<FileName, Vec<u8>>,
    config: RecoveryConfig,
    fail: impl FnMut(u64, Range<u64>) -> Option<Result<u64, DiskError>>,
) -> Outcome {
    recover_in(ReadAhead::within(usize::MAX), files, config, fail)
}

fn recover_in(
    read_ahead: ReadAhead,
    files: &BTreeMap<FileName, Vec<u8>>,
    config: RecoveryConfig,
    mut fail: impl FnMut(u64, Range<u64>) -> Option<Result<u64, DiskError>>,
) -> Outcome {
    let found: Vec<FoundFile> = files
        .iter()
        .map(|(name, bytes)| FoundFile {
            name: *name,
            bytes: bytes.len() as u64,
        })
        .collect();
    let mut recovery = Recovery {
        read_ahead,
        ..Recovery::new(config, &found)
    };
    let (mut puts, mut origins) = (Vec::new(), Vec::new());
    for _ in 0..100_000 {
        if let Some(start) = recovery.poll_outcome() {
            assert_eq!(
                recovery.poll_job(),
                None,
                "nothing is read after the outcome"
            );
            let report = recovery.report().clone();
            return Outcome {
                start,
                puts,
                origins,
                report,
            };
        }
        let mut jobs: Vec<DiskJob> = std::iter::from_fn(|| recovery.poll_job()).collect();
        assert!(!jobs.is_empty(), "an unfinished recovery has jobs");
        assert!(jobs.len() <= 8);
        // The last job first: a disk may carry them out in any order.
        while let Some(DiskJob { id, op }) = jobs.pop() {
            let DiskOp::Read {
                file,
                offset,
                mut buffer,
            } = op
            else {
                panic!("a recovery writes nothing");
            };
            let rest = files[&file].get(offset as usize..).unwrap_or(&[]);
            let bytes = rest.len().min(buffer.len());
            buffer.as_mut_bytes()[..bytes].copy_from_slice(&rest[..bytes]);
            let range = offset..offset + buffer.len() as u64;
            let result = fail(id.0, range).unwrap_or(Ok(bytes as u64));
            let done = DiskDone {
                id,
                result,
                buffer: Some(buffer),
            };
            recovery.handle_disk(done, |entry| {
                let (lsn, segment) = origin(entry);
                assert!(
                    puts.last().is_none_or(|last| *last < lsn),
                    "in the order of the lsns"
                );
                puts.push(lsn);
                origins.push(segment);
                Ok(())
            });
        }
    }
    panic!("a recovery ends");
}
