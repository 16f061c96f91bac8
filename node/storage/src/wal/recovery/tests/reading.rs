//! Results of the disk: pieces in any order, short reads, interruptions and errors. One test
//! measures the speed of a recovery.

use super::*;

fn error(kind: DiskErrorKind) -> DiskError {
    DiskError {
        kind,
        reason: "EIO".to_owned(),
    }
}

/// Two segments of 3 MiB.
fn large() -> BTreeMap<FileName, Vec<u8>> {
    let mut lsn = 1;
    let mut files = BTreeMap::new();
    for number in [1, 2] {
        let mut made = Made::sized(number, lsn, 768);
        for _ in 0..20 {
            let durable = made.lsn - 1;
            made.batch_of(durable, 100, 1000);
        }
        lsn = made.lsn;
        files.extend([made.file()]);
    }
    files
}

#[test]
fn a_segment_is_read_once_and_in_parts() {
    let files = large();
    let outcome = recover_files(&files, config(false), |_, range| {
        assert!(range.end - range.start <= 1 << 20);
        None
    });
    assert_eq!(outcome.puts.len(), 2 * 20 * 100);
    let bytes: usize = files.values().map(Vec::len).sum();
    assert_eq!(outcome.report.bytes_read, (bytes + 4 * BLOCK) as u64);
    assert_eq!(outcome.report.bytes_total, outcome.report.bytes_read);
    assert_eq!(outcome.report.segments, 2);
}

#[test]
fn a_record_longer_than_a_read_is_found_also_behind_damage() {
    let mut made = Made::sized(1, 1, 64);
    let damaged = made.batch_of(0, 3, 5 * BLOCK).from + 7 * BLOCK;
    made.batch_of(4, 1, 9 * BLOCK);
    assert_eq!(recover(&[&made]).puts, [2, 3, 4, 6]);
    made.bytes[damaged] ^= 1;
    assert_eq!(recover_with(&[&made], true).puts, [2, 4, 6]);
}

#[test]
fn short_and_interrupted_reads_are_gone_on_with() {
    let files = large();
    let whole = recover_files(&files, config(false), |_, _| None);
    let mut interrupted = std::collections::BTreeSet::new();
    let outcome = recover_files(&files, config(false), |job, range| match job % 3 {
        0 | 2 if range.end - range.start > 3 * BLOCK as u64 => Some(Ok(3 * BLOCK as u64 + 7)),
        1 if interrupted.insert(range.start) => Some(Err(error(DiskErrorKind::Interrupted))),
        _ => None,
    });
    assert_eq!((outcome.start, outcome.puts), (whole.start, whole.puts));
}

#[test]
fn a_read_that_fails_ends_the_recovery() {
    let files = large();
    for kind in [DiskErrorKind::Broken, DiskErrorKind::Interrupted] {
        let outcome = recover_files(&files, config(false), |_, range| {
            range.contains(&(2 << 20)).then(|| Err(error(kind)))
        });
        let told = outcome.start.unwrap_err();
        assert!(
            matches!(&told, RecoveryError::Unreadable { error: is, .. } if *is == error(kind)),
            "{told}"
        );
    }
    let outcome = recover_files(&files, config(false), |_, range| {
        range.contains(&(2 << 20)).then_some(Ok(0))
    });
    let error = outcome.start.unwrap_err().to_string();
    assert!(error.contains("the file ends at byte "), "{error}");
}

#[test]
fn a_short_read_is_not_continued_after_another_one_has_failed() {
    // The jobs 2 and 3 read the first two parts, and 3 ends first.
    let outcome = recover_files(&large(), config(false), |job, _| match job {
        2 => Some(Ok(BLOCK as u64)),
        3 => Some(Err(error(DiskErrorKind::Broken))),
        _ => None,
    });
    assert!(outcome.start.is_err());
}

#[test]
fn a_salvage_finds_the_bad_block_of_a_large_segment_with_few_reads() {
    let (bad, mut reads) = (300 * BLOCK as u64, 0);
    let outcome = recover_files(&large(), config(true), |_, range| {
        reads += 1;
        range
            .contains(&bad)
            .then(|| Err(error(DiskErrorKind::Broken)))
    });
    // A block touches at most five records. Both segments are read twice.
    assert!((3_990..4_000).contains(&outcome.puts.len()));
    assert_eq!(reads, 2 + 4 * (3 + 256));
}

#[test]
fn answers_to_nothing_are_passed_over() {
    let mut recovery = Recovery::new(config(false), &[]);
    let done = DiskDone {
        id: crate::wal::disk::JobId(4),
        result: Ok(9),
        buffer: None,
    };
    recovery.handle_disk(done, |_| Ok(()));
    assert!(recovery.poll_outcome().unwrap().is_ok());
}

#[test]
#[ignore = "measures: wants --release and a machine at rest"]
fn records_are_read_faster_than_a_store_takes_them() {
    let mut lsn = 1;
    let mut files = BTreeMap::new();
    for number in 1..=8 {
        let mut made = Made::sized(number, lsn, 8192);
        for _ in 0..125 {
            let durable = made.lsn - 1;
            made.batch_of(durable, 780, 256);
        }
        lsn = made.lsn;
        files.extend([made.file()]);
    }
    let rounds = (0..5).map(|_| measure(&files));
    let best = rounds.max_by(f64::total_cmp).unwrap();
    assert!(best > 1.5e6, "{best}");
}

/// Measures records a second. The disk is in memory here, and copying from it takes a part of the
/// time.
fn measure(files: &BTreeMap<FileName, Vec<u8>>) -> f64 {
    let found: Vec<FoundFile> = files
        .iter()
        .map(|(name, bytes)| FoundFile {
            name: *name,
            bytes: bytes.len() as u64,
        })
        .collect();
    let mut recovery = Recovery::new(config(false), &found);
    let mut value_bytes = 0;
    let started = std::time::Instant::now();
    while let Some(DiskJob { id, op }) = recovery.poll_job() {
        let DiskOp::Read {
            file,
            offset,
            mut buffer,
        } = op
        else {
            panic!("a recovery writes nothing");
        };
        let from = offset as usize;
        let rest = &files[&file][from..from + buffer.len()];
        buffer.as_mut_bytes().copy_from_slice(rest);
        let done = DiskDone {
            id,
            result: Ok(rest.len() as u64),
            buffer: Some(buffer),
        };
        recovery.handle_disk(done, |entry| {
            if let Entry::Record(record) = entry {
                value_bytes += record.value.map_or(0, <[u8]>::len);
            }
            Ok(())
        });
    }
    let taken = started.elapsed().as_secs_f64();
    assert!(recovery.poll_outcome().is_some_and(|start| start.is_ok()));
    let records = recovery.report().records as f64;
    assert_eq!(value_bytes as f64, records * 256.0);
    println!(
        "{records} records in {taken:.3} s: {:.0} ns each, {:.2} M/s, {:.0} MB/s",
        taken / records * 1e9,
        records / taken / 1e6,
        recovery.report().bytes_read as f64 / taken / 1e6
    );
    records / taken
}
