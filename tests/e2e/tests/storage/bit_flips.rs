//! Flips the bits of a full log segment, one at a time. Recovery either refuses and names a range
//! that contains the byte, or warns. It never returns a wrong value and never drops a record
//! silently. A salvage keeps every record outside of the range.
//!
//! The bits of a value have a common checksum and no other meaning, and those between records have
//! to be zero. So the long tier flips only one of them in each byte, or all with `CHORDITE_ROUNDS=8`.
//! The gate takes a sample of these flips.

use std::ops::Range;
use std::thread;
use std::time::Instant;

use harness::rounds;
use harness::test_slots::{Permit, UNITS_PER_CORE};
use proto::time::Now;
use sim::disk::SimDisk;
use sim::disk::crash::CrashChoice;
use sim::log_oracle::Oracle;
use sim::log_script::Action;
use sim::shard::SimShard;
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::cipher::MasterKey;
use storage::wal::disk::{DiskDone, DiskOp};
use storage::wal::entry::Entry;
use storage::wal::header::SegmentHeader;
use storage::wal::names::{FileName, Lsn, SegmentNumber};
use storage::wal::reader::{Piece, Reader};
use storage::wal::recovery::{
    DamagedRange, FoundFile, Recovery, RecoveryConfig, RecoveryError, RecoveryReport,
};
use storage::wal::settings::{LogConfig, SEGMENT_BYTES_MIN, SyncPolicy};

#[test]
fn every_flipped_bit_is_noticed() {
    flip_bits(None);
}

#[test]
#[ignore = "long: needs the whole machine"]
fn every_flipped_bit_of_an_encrypted_log_is_noticed() {
    flip_bits(Some(MasterKey::new([7; 32])));
}

fn flip_bits(key: Option<MasterKey>) {
    let log = Written::by_a_shard(key);
    assert_eq!(log.files[0].1.len() * 8, 524_288);
    let bits = log.bits(rounds::count(1));
    assert!(bits.len() > 65_536, "{} bits", bits.len());
    // A step below eight still reaches every byte of every head.
    let bits = Vec::from_iter(bits.into_iter().step_by(rounds::sweep(7, 1)));
    let _permit = Permit::take(UNITS_PER_CORE);
    let (started, threads) = (
        Instant::now(),
        thread::available_parallelism().map_or(2, usize::from),
    );
    let tallies: Vec<Tally> = thread::scope(|scope| {
        let shares = bits.chunks(bits.len().div_ceil(threads));
        let parts: Vec<_> = shares
            .map(|share| scope.spawn(|| log.flip_all(share)))
            .collect();
        parts
            .into_iter()
            .map(|part| part.join().expect("no flip panics"))
            .collect()
    });
    let mut sum = Tally::default();
    for tally in tallies {
        sum.refused += tally.refused;
        sum.warned += tally.warned;
        sum.lost_most = sum.lost_most.max(tally.lost_most);
        sum.wrong.extend(tally.wrong);
    }
    println!(
        "{} bits of {} records in {:.1?}: {} refused, {} warned of",
        bits.len(),
        log.placed.len(),
        started.elapsed(),
        sum.refused,
        sum.warned,
    );
    println!("a salvage loses {} records at most", sum.lost_most);
    let first = sum.wrong.iter().take(5).map(String::as_str);
    let first = first.collect::<Vec<_>>().join("\n");
    assert!(sum.wrong.is_empty(), "{} bits:\n{first}", sum.wrong.len());
    assert!(sum.refused > 0 && sum.warned > 0);
    assert_eq!(sum.refused + sum.warned, bits.len() as u64);
}

/// A log of two segments. The first is full, and a record in the second attests that all of it is
/// durable.
struct Written {
    key: Option<MasterKey>,
    files: Vec<(FileName, Vec<u8>)>,
    /// The records that a recovery returns, in its order.
    records: Vec<Handed>,
    /// Byte range and lsn of each record in the first segment.
    placed: Vec<(Range<u64>, Lsn)>,
    report: RecoveryReport,
}

/// A record as recovery returns it: the stamp of its version, which is unique, and its contents.
/// The lsn is not returned.
type Handed = (u64, Vec<u8>);

#[derive(Default)]
struct Tally {
    refused: u64,
    warned: u64,
    lost_most: usize,
    wrong: Vec<String>,
}

struct Outcome {
    end: Result<(), RecoveryError>,
    records: Vec<Handed>,
    report: RecoveryReport,
}

impl Written {
    fn by_a_shard(key: Option<MasterKey>) -> Self {
        let config = LogConfig {
            node: 7,
            shard: 3,
            segment_bytes: SEGMENT_BYTES_MIN,
            sync: SyncPolicy::Always,
            space_percent: 100_000,
            seed: 5,
        };
        let now = Now::at_ms(1_000_000_000);
        let mut shard =
            SimShard::start(config, SimDisk::new(1), Oracle::new(true), now, 1).with_key(key);
        shard.recover(&mut |_| Ok(())).expect("an empty folder");
        let act = |shard: &mut SimShard, action| {
            shard.act(&action, &mut |_| Ok(())).expect("nothing fails");
        };
        // Write batches of one record and of many, with tombstones, until the log begins another
        // segment.
        for key in 0..200 {
            if shard.report().expect("it is open").segments > 2 {
                break;
            }
            act(
                &mut shard,
                Action::Put {
                    key,
                    bytes: 10 + usize::from(key) * 97 % 2_500,
                    ttl_s: 9_999,
                },
            );
            if key % 9 == 8 {
                act(&mut shard, Action::Delete { key: key - 4 });
            }
        }
        act(&mut shard, Action::Settle);
        act(&mut shard, Action::Rest { ms: 30 });
        act(&mut shard, Action::Settle);
        let image = shard.disk.crash(&CrashChoice::default());
        let files = [1, 2].map(|number| FileName::Segment(SegmentNumber(number)));
        let files = files.map(|name| (name, image.content(name)));
        let mut log = Self {
            files: files.into(),
            key,
            records: Vec::new(),
            placed: Vec::new(),
            report: RecoveryReport::default(),
        };
        log.look();
        log
    }

    /// Recovers the undamaged log and keeps the result for comparison.
    fn look(&mut self) {
        let first = &self.files[0].1;
        let header = SegmentHeader::decode(&first[..BLOCK_BYTES])
            .expect("a header")
            .header;
        let mut plain = first.clone();
        if let Some(key) = self.key {
            key.decrypt(&mut plain);
        }
        self.placed = Reader::new(&plain, header.salt)
            .filter_map(|piece| match piece {
                Piece::Entry { offset, placed } => {
                    Some((offset..offset + placed.bytes as u64, placed.lsn))
                }
                Piece::Damage(_) | Piece::End(_) => None,
            })
            .collect();
        let outcome = self.recover(first, false, &mut Vec::new());
        outcome.end.expect("it is whole");
        assert_eq!(
            outcome.report.torn_bytes, 0,
            "the second segment attests the first"
        );
        assert!(
            outcome.report.warnings.is_empty(),
            "{:?}",
            outcome.report.warnings
        );
        (self.records, self.report) = (outcome.records, outcome.report);
    }

    /// The bits to flip: all in the heads of the segment and of its records, and so many in each
    /// other byte.
    fn bits(&self, of_others: u64) -> Vec<usize> {
        let is_head = |byte: u64| {
            let mut records = self.placed.iter();
            let is_of_record = |start: u64| (start..start + HEAD_BYTES).contains(&byte);
            byte < BLOCK_BYTES as u64 || records.any(|(at, _)| is_of_record(at.start))
        };
        let bytes = (0..self.files[0].1.len()).map(|byte| (byte, is_head(byte as u64)));
        let bits = bytes.flat_map(|(byte, is_head)| {
            let is_meant = move |bit: &usize| is_head || ((byte + bit) % 8) < of_others as usize;
            (0..8).filter(is_meant).map(move |bit| byte * 8 + bit)
        });
        bits.collect()
    }

    fn flip_all(&self, bits: &[usize]) -> Tally {
        let (mut tally, mut memory) = (Tally::default(), Vec::new());
        let mut first = self.files[0].1.clone();
        for &bit in bits {
            first[bit / 8] ^= 1 << (bit % 8);
            let outcome = self.recover(&first, false, &mut memory);
            let judged = self.judge(bit as u64 / 8, &outcome, &mut tally);
            memory = outcome.records;
            let salvaged = self.recover(&first, true, &mut memory);
            let kept =
                judged.and_then(|()| self.judge_salvage(bit as u64 / 8, &salvaged, &mut tally));
            memory = salvaged.records;
            if let Err(why) = kept {
                tally
                    .wrong
                    .push(format!("byte {} bit {}: {why}", bit / 8, bit % 8));
            }
            first[bit / 8] ^= 1 << (bit % 8);
        }
        tally
    }

    fn judge(&self, byte: u64, outcome: &Outcome, tally: &mut Tally) -> Result<(), String> {
        match &outcome.end {
            Ok(()) => {
                tally.warned += 1;
                if outcome.records != self.records {
                    return Err("records are missing, or are not what was written".to_owned());
                }
                let is_noticed = outcome.report.warnings.len() > self.report.warnings.len()
                    || outcome.report.torn_bytes > self.report.torn_bytes;
                is_noticed
                    .then_some(())
                    .ok_or("recovery does not notice it".to_owned())
            }
            Err(RecoveryError::Damaged(range)) => {
                tally.refused += 1;
                if !self.records.starts_with(&outcome.records) {
                    return Err("a record is not what was written".to_owned());
                }
                names(range, byte)
                    .then_some(())
                    .ok_or(format!("the range is {range:?}"))
            }
            Err(other) => Err(other.to_string()),
        }
    }

    /// Checks that a salvage loses at most the records in a damaged range that contains the byte.
    fn judge_salvage(&self, byte: u64, outcome: &Outcome, tally: &mut Tally) -> Result<(), String> {
        if let Err(error) = &outcome.end {
            return Err(format!("the salvage fails: {error}"));
        }
        let mut kept = outcome.records.iter().peekable();
        let mut lost = 0;
        for record in &self.records {
            if kept.next_if_eq(&record).is_none() {
                lost += 1;
            }
        }
        if let Some(other) = kept.next() {
            return Err(format!("the salvage invents {other:?}"));
        }
        let is_damaged = |at: &Range<u64>| {
            let mut ranges = outcome.report.damage.iter();
            ranges.any(|range| names(range, byte) && range.from < at.end && at.start < range.to)
        };
        let damaged = self.placed.iter().filter(|(at, _)| is_damaged(at)).count();
        tally.lost_most = tally.lost_most.max(lost);
        if lost > damaged {
            return Err(format!(
                "the salvage loses {lost} records, {damaged} are damaged"
            ));
        }
        Ok(())
    }

    /// Recovers the log with `first` as the bytes of the first segment.
    fn recover(&self, first: &[u8], is_salvage: bool, memory: &mut Vec<Handed>) -> Outcome {
        let config = RecoveryConfig {
            node: 7,
            shard: 3,
            is_salvage,
        };
        let found = |(name, bytes): &(FileName, Vec<u8>)| FoundFile {
            name: *name,
            bytes: bytes.len() as u64,
        };
        let files: Vec<FoundFile> = self.files.iter().map(found).collect();
        let mut recovery = Recovery::new(config, &files).with_key(self.key);
        let mut records = std::mem::take(memory);
        let mut count = 0;
        loop {
            if let Some(end) = recovery.poll_outcome() {
                records.truncate(count);
                let report = recovery.report().clone();
                return Outcome {
                    end: end.map(drop),
                    records,
                    report,
                };
            }
            let job = recovery
                .poll_job()
                .expect("a recovery that has not ended reads");
            let DiskOp::Read {
                file,
                offset,
                mut buffer,
            } = job.op
            else {
                panic!("a recovery only reads");
            };
            let bytes = if file == self.files[0].0 {
                first
            } else {
                &self.files[1].1
            };
            let rest = &bytes[usize::try_from(offset).expect("within a file")..];
            let read = rest.len().min(buffer.len());
            buffer.as_mut_bytes()[..read].copy_from_slice(&rest[..read]);
            let done = DiskDone {
                id: job.id,
                result: Ok(read as u64),
                buffer: Some(buffer),
            };
            recovery.handle_disk(done, |entry| {
                hand(&mut records, count, entry);
                count += 1;
                Ok(())
            });
        }
    }
}

/// Stores a recovered record in the memory that an earlier recovery has left.
fn hand(records: &mut Vec<Handed>, at: usize, entry: &Entry<'_>) {
    if at == records.len() {
        records.push(Handed::default());
    }
    let (stamp, bytes) = &mut records[at];
    bytes.clear();
    match entry {
        Entry::Record(record) => {
            *stamp = record.version.stamp;
            bytes.extend_from_slice(record.key.as_bytes());
            bytes.extend_from_slice(&record.expiry_ms.to_le_bytes());
            bytes.extend_from_slice(&record.end_ms.to_le_bytes());
            bytes.push(u8::from(record.value.is_some()));
            bytes.extend_from_slice(record.value.unwrap_or_default());
        }
        Entry::HardState(_) => panic!("the shard sets no standing"),
        Entry::DroppedSlot(_) => panic!("the shard drops no slot"),
        Entry::Commit(_) => panic!("recovery returns no commit records"),
    }
}

fn names(range: &DamagedRange, byte: u64) -> bool {
    range.segment == SegmentNumber(1) && (range.from..range.to).contains(&byte)
}

/// Everything in a record before its value has fewer bytes.
const HEAD_BYTES: u64 = 96;
