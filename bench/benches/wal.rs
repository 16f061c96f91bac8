//! The log of one shard on an in-memory disk: appending and committing batches, reading records,
//! and recovering a whole log.
//!
//! Regressions show without the noise of a real disk. Every bench checks its results before it is
//! timed.
//!
//! `cargo bench -p chordite-benches --bench wal`

use std::hint::black_box;
use std::time::Duration;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use proto::key::Key;
use proto::time::Now;
use proto::version::Version;
use storage::store::record::Record;
use storage::store::{Store, StoreLimits};
use storage::wal::buffer::Buffer;
use storage::wal::entry::Entry;
use storage::wal::log::{Log, LogStart};
use storage::wal::memory_disk::MemoryDisk;
use storage::wal::names::{Lsn, SegmentNumber};
use storage::wal::recovery::Recovery;

#[path = "shared/log.rs"]
mod log;

use self::log::{NODE, log_config};

/// The same allocator as in the node, because most of a recovery is allocation in the store.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

criterion_main!(benches);

criterion_group! {
    name = benches;
    config = Criterion::default().measurement_time(Duration::from_secs(3)).sample_size(20);
    targets = appends, decodes, recoveries
}

/// Appends the records of a turn, writes them and takes them back as committed.
fn appends(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("append and commit, 256-byte records");
    for records in [1, 16, 256] {
        let mut log = Log::new(log_config(), start(), Now::at_ms(0));
        let mut disk = MemoryDisk::that_forgets();
        serve(&mut disk, &mut log);
        assert_eq!(turn(&mut log, &mut disk, records, 0), records);
        group.throughput(Throughput::Elements(records));
        let mut number = 0;
        group.bench_function(format!("batches of {records}"), |bench| {
            bench.iter(|| {
                number += records;
                turn(&mut log, &mut disk, records, number)
            });
        });
    }
    group.finish();
}

/// Decodes every record of an encoded piece, including its checksum.
fn decodes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("decode");
    for value_bytes in [64, 176, 1024] {
        let mut piece = Buffer::with_capacity(RECORDS_OF_PIECE as usize * (value_bytes + 96));
        for number in 0..RECORDS_OF_PIECE {
            let value = vec![7; value_bytes];
            Entry::Record(record(number, &value)).encode(Lsn(number + 1), SALT, &mut piece);
        }
        assert_eq!(decoded(piece.as_bytes()), RECORDS_OF_PIECE);
        group.throughput(Throughput::Bytes(piece.len() as u64));
        group.bench_function(
            format!("{RECORDS_OF_PIECE} puts of {value_bytes} B"),
            |bench| {
                bench.iter(|| decoded(black_box(piece.as_bytes())));
            },
        );
    }
    group.finish();
}

/// Recovers a log of many segments: only reading it, and filling a store as a node does at its
/// start.
fn recoveries(criterion: &mut Criterion) {
    let mut disk = written(RECORDS_OF_LOG);
    let mut group = criterion.benchmark_group("recover 256-byte records");
    group.throughput(Throughput::Elements(RECORDS_OF_LOG));
    group.sample_size(10);
    assert_eq!(recovered(&mut disk, |_| {}), RECORDS_OF_LOG);
    group.bench_function("read only", |bench| {
        bench.iter(|| {
            recovered(&mut disk, |entry| {
                black_box(entry);
            })
        });
    });
    let store = || {
        let limits = StoreLimits {
            memory_max: u64::MAX,
        };
        Store::new(limits, 0x5eed)
    };
    let mut fill = |store: &mut Store| {
        recovered(&mut disk, |entry| {
            if let Entry::Record(record) = entry {
                store.put(record, Now::at_ms(1)).expect("there is room");
            }
        });
    };
    let mut filled = store();
    fill(&mut filled);
    assert_eq!(filled.len(), RECORDS_OF_LOG);
    group.bench_function("into a store", |bench| {
        bench.iter_batched_ref(store, &mut fill, BatchSize::PerIteration);
    });
    group.finish();
}

/// Runs one turn of a shard: `records` puts from `number` on. Returns how many were committed.
fn turn(log: &mut Log, disk: &mut MemoryDisk, records: u64, number: u64) -> u64 {
    for number in number..number + records {
        let put = Entry::Record(record(number, &[7; VALUE_BYTES]));
        log.append(&put, number).expect("the disk takes everything");
    }
    serve(disk, log);
    let mut committed = 0;
    while let Some(batch) = log.poll_committed() {
        committed += batch.entries().count() as u64;
        log.recycle(batch);
    }
    committed
}

/// Executes the log's jobs until there are no more.
fn serve(disk: &mut MemoryDisk, log: &mut Log) {
    let now = Now::at_ms(0);
    while let Some(job) = log.poll_job(now) {
        log.handle_disk(disk.carry_out(job), now);
    }
}

fn decoded(mut piece: &[u8]) -> u64 {
    let mut count = 0;
    while let Some(placed) = Entry::decode(piece, SALT) {
        count += 1;
        piece = &piece[placed.bytes..];
    }
    count
}

/// A disk with a closed log of `records` puts.
fn written(records: u64) -> MemoryDisk {
    let mut log = Log::new(log_config(), start(), Now::at_ms(0));
    let mut disk = MemoryDisk::default();
    serve(&mut disk, &mut log);
    for number in (0..records).step_by(BATCH_RECORDS as usize) {
        assert_eq!(
            turn(&mut log, &mut disk, BATCH_RECORDS, number),
            BATCH_RECORDS
        );
    }
    log.close();
    serve(&mut disk, &mut log);
    assert!(log.is_at_rest());
    disk
}

/// Recovers the log on `disk`, passes each entry to `each` and returns their number.
fn recovered(disk: &mut MemoryDisk, mut each: impl FnMut(&Entry<'_>)) -> u64 {
    let mut recovery = Recovery::new(log_config().recovery(), &disk.files());
    let mut count = 0;
    loop {
        while let Some(job) = recovery.poll_job() {
            recovery.handle_disk(disk.carry_out(job), |entry| {
                count += 1;
                each(entry);
                Ok(())
            });
        }
        if let Some(outcome) = recovery.poll_outcome() {
            outcome.expect("the log is whole");
            return count;
        }
    }
}

fn start() -> LogStart {
    LogStart {
        next_lsn: Lsn(1),
        next_segment: SegmentNumber(1),
        ..LogStart::default()
    }
}

fn record(number: u64, value: &[u8]) -> Record<'_> {
    let mut key = [0; 32];
    for (at, word) in key.chunks_exact_mut(8).enumerate() {
        word.copy_from_slice(&mix(number * 4 + at as u64).to_le_bytes());
    }
    let version = Version {
        stamp: number + 1,
        source: NODE,
    };
    Record::new(Key::from_bytes(key), version, 3_600_000, value)
}

/// The finalizer of SplitMix64.
fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

const SALT: u64 = 11;

/// The log adds 80 bytes, which makes a record of 256 bytes.
const VALUE_BYTES: usize = 176;

const RECORDS_OF_PIECE: u64 = 1_000;

/// Enough for several segments of 32 MiB.
const RECORDS_OF_LOG: u64 = 400 * BATCH_RECORDS;
const BATCH_RECORDS: u64 = 500;
