//! A shard alone, and with a log on a disk in memory.

mod deltas;
mod dropping;
mod full;
mod hard_states;
mod loans;
mod reuse;

use proto::slot::Slot;
use proto::version::Version;

use super::*;
use crate::store::record::Record;
use crate::wal::buffer::Buffer;
use crate::wal::cipher::MasterKey;
use crate::wal::entry::Entry;
use crate::wal::log::LogStart;
use crate::wal::memory_disk::MemoryDisk;
use crate::wal::names::SegmentNumber;
use crate::wal::settings::{SEGMENT_BYTES_MIN, SyncPolicy};

const CONFIG: ShardConfig = ShardConfig {
    memory_max: 1 << 20,
    tombstone_age_ms: 60_000,
    seed: 1,
};

const LOG: LogConfig = LogConfig {
    node: 7,
    shard: 0,
    segment_bytes: SEGMENT_BYTES_MIN,
    sync: SyncPolicy::Always,
    space_percent: 200,
    seed: 9,
};

fn key(tag: u8) -> Key {
    Key::from_bytes([tag; 32])
}

/// The version of the write number `write` at `wall_ms`.
const fn version(wall_ms: u64, write: u64) -> Version {
    Version {
        stamp: wall_ms << 16 | write,
        source: 7,
    }
}

fn value(tag: u8, version: Version, expiry_ms: u64) -> Record<'static> {
    Record::new(key(tag), version, expiry_ms, b"value")
}

/// A deletion as the owner of a key gives it to the shard, which computes the end.
fn deletion(tag: u8, version: Version) -> Record<'static> {
    Record::tombstone(key(tag), version, 0)
}

fn read(shard: &Shard, tag: u8, ms: u64) -> Option<Version> {
    let probe = shard.prepare(&key(tag));
    let found = shard.read(probe, &key(tag), Now::at_ms(ms));
    found.map(|record| record.version)
}

/// Carries out the jobs of a shard until it has no more.
fn run(shard: &mut Shard, disk: &mut MemoryDisk, now: Now) {
    while let Some(job) = shard.poll_job(now) {
        shard.handle_disk(disk.carry_out(job), now);
    }
}

/// A shard that has read the log on this disk.
fn copy(
    shard: &mut Shard,
    record: &Record<'_>,
    slot: Slot,
    is_beyond_cap: bool,
    now: Now,
) -> Result<(), WriteError> {
    shard.apply_copy(
        shard.store.probe(&record.key),
        record,
        slot,
        is_beyond_cap,
        now,
    )
}

fn started(disk: &mut MemoryDisk, ms: u64) -> Shard {
    let mut shard = Shard::with_log(CONFIG, LOG, None, &disk.files());
    assert!(!shard.is_serving());
    run(&mut shard, disk, Now::at_ms(ms));
    assert!(shard.is_serving(), "{:?}", shard.phase());
    shard
}

/// A disk with a log of these entries.
fn written(entries: &[Entry<'_>]) -> MemoryDisk {
    let (mut disk, now) = (MemoryDisk::default(), Now::default());
    let start = LogStart {
        next_lsn: Lsn(1),
        next_segment: SegmentNumber(1),
        ..LogStart::default()
    };
    let mut log = Log::new(LOG, start, now);
    for entry in entries {
        log.append(entry, 0).unwrap();
    }
    while let Some(job) = log.poll_job(now) {
        log.handle_disk(disk.carry_out(job), now);
    }
    disk
}

#[test]
fn a_value_is_read_until_it_is_deleted() {
    let (mut shard, now) = (Shard::new(CONFIG), Now::at_ms(1_000));
    let mut apply = |record: Record<'_>| shard.apply(&record, None, now).unwrap();
    let [first, second, third] = [1, 2, 3].map(|write| version(1_000, write));
    assert_eq!(apply(value(1, first, 51_000)), Applied::Now);
    assert_eq!(apply(value(1, first, 51_000)), Applied::Stale);
    let read_now = |shard: &Shard| read(shard, 1, 1_000);
    assert_eq!(read_now(&shard), Some(first));
    let mut apply = |record: Record<'_>| shard.apply(&record, None, now).unwrap();
    assert_eq!(apply(deletion(1, third)), Applied::Now);
    assert_eq!(apply(value(1, second, 0)), Applied::Stale);
    assert_eq!(read_now(&shard), None);
    assert_eq!((shard.stamp(), shard.has_log()), (third.stamp, false));
    let memory = shard.memory();
    assert_eq!((memory.records, memory.tombstones), (0, 1));
}

#[test]
fn a_value_without_an_expiry_stays() {
    let mut shard = Shard::new(CONFIG);
    let put = value(1, version(0, 1), 0);
    shard.apply(&put, None, Now::at_ms(0)).unwrap();
    assert_eq!(shard.poll_timeout(), None);
    let ages = Now::at_ms(1 << 45);
    assert_eq!(shard.handle_timeout(ages), Swept::default());
    assert_eq!(read(&shard, 1, ages.wall_ms), Some(put.version));
}

#[test]
fn expired_values_are_swept_when_the_timeout_says_so() {
    let mut shard = Shard::new(CONFIG);
    assert_eq!(shard.poll_timeout(), None);
    for tag in 0..20 {
        let expiry_ms = 10_500 + u64::from(tag % 2) * 1_000;
        let put = value(tag, version(500, 1), expiry_ms);
        shard.apply(&put, None, Now::at_ms(500)).unwrap();
    }
    // A record goes one second after its expiry, in the next whole second.
    for (due_s, left) in [(12, 10), (13, 0)] {
        assert_eq!(shard.poll_timeout(), Some(Duration::from_secs(due_s)));
        assert!(!shard.handle_timeout(Now::at_ms(due_s * 1_000)).has_more);
        assert_eq!(shard.memory().records, left);
    }
    assert_eq!((shard.poll_timeout(), shard.counters().expired), (None, 20));
}

#[test]
fn a_full_shard_says_so_and_counts_it() {
    let (mut shard, now) = (Shard::new(CONFIG), Now::at_ms(0));
    let full = (0..=u8::MAX).find_map(|tag| {
        let put = Record::new(key(tag), version(0, 1), 0, &[1; 9_000]);
        shard.apply(&put, None, now).err()
    });
    assert!(matches!(
        full,
        Some(WriteError::Store(PutError::Full {
            memory_max: 1_048_576,
            ..
        }))
    ));
    assert_eq!(shard.counters().refused_full, 1);
    assert!(shard.memory().bytes_used <= 1 << 20);
}

/// A copy on another host may have missed the deletion. The tombstone stays for as long as that
/// copy can live, and for `tombstone_age` at most.
#[test]
fn a_tombstone_stays_while_the_deleted_value_could_live() {
    for (expiry_ms, end_ms) in [(9_000, 9_000), (900_000, 61_000), (0, 61_000)] {
        let (mut shard, now) = (Shard::new(CONFIG), Now::at_ms(1_000));
        let old = value(1, version(1_000, 1), expiry_ms);
        shard.apply(&old, None, now).unwrap();
        let deletion = deletion(1, version(1_000, 2));
        shard.apply(&deletion, None, now).unwrap();
        let (last, over) = (Now::at_ms(end_ms + 999), Now::at_ms(end_ms + 1_000));
        shard.handle_timeout(last);
        assert_eq!(shard.apply(&old, None, last), Ok(Applied::Stale));
        shard.handle_timeout(over);
        assert_eq!(shard.memory().tombstones, 0);
        assert_eq!(shard.apply(&old, None, over), Ok(Applied::Now));
    }
}

#[test]
fn a_restart_brings_back_values_and_tombstones() {
    let mut disk = MemoryDisk::default();
    let (mut shard, now) = (started(&mut disk, 1_000), Now::at_ms(1_000));
    let [first, second, third] = [1, 2, 3].map(|write| version(1_000, write));
    for record in [
        value(1, first, 0),
        value(2, first, 0),
        value(3, first, 0),
        value(4, first, 30_000),
        deletion(1, third),
        value(3, third, 5_000),
    ] {
        let applied = shard.apply(&record, None, now);
        assert!(matches!(applied, Ok(Applied::At(_))), "{applied:?}");
    }
    assert_eq!(
        read(&shard, 2, 1_000),
        None,
        "the disk does not have it yet"
    );
    run(&mut shard, &mut disk, now);
    let seen = |shard: &Shard, ms| [1, 2, 3, 4].map(|tag| read(shard, tag, ms));
    let before = seen(&shard, 1_000);
    assert_eq!(before, [None, Some(first), Some(third), Some(first)]);

    let shard = started(&mut disk, 1_000);
    assert_eq!(seen(&shard, 1_000), before);
    assert_eq!((shard.memory().tombstones, shard.stamp()), (1, third.stamp));

    // The third value has expired meanwhile, and goes on hiding the one that it replaced.
    let mut shard = started(&mut disk, 50_000);
    assert_eq!(seen(&shard, 50_000), [None, Some(first), None, None]);
    assert_eq!(shard.memory().tombstones, 2);
    for tag in [1, 3] {
        let old = value(tag, second, 0);
        let applied = shard.apply(&old, None, Now::at_ms(50_000));
        assert_eq!(applied, Ok(Applied::Stale));
    }

    // After their end tombstones are forgotten, and what they hid does not come back.
    let shard = started(&mut disk, 62_000);
    assert_eq!(seen(&shard, 62_000), [None, Some(first), None, None]);
    assert_eq!((shard.memory().records, shard.memory().tombstones), (1, 0));
}

#[test]
fn a_recovery_prepares_for_all_records_of_the_log_and_frees_what_they_do_not_need() {
    let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1_000));
    let (mut config, mut log) = (CONFIG, LOG);
    (config.memory_max, log.space_percent) = (64 << 20, u32::MAX);
    let mut writer = Shard::with_log(config, log, None, &[]);
    for write in 0..20_000 {
        if write % 100 == 0 {
            run(&mut writer, &mut disk, now);
        }
        let record = value(write as u8, version(1_000, write), 0);
        writer.apply(&record, None, now).unwrap();
    }
    run(&mut writer, &mut disk, now);
    let (mut shard, mut most) = (Shard::with_log(config, log, None, &disk.files()), 0);
    while let Some(job) = shard.poll_job(now) {
        shard.handle_disk(disk.carry_out(job), now);
        most = most.max(shard.store.bytes_used());
    }
    let (used, needed) = (shard.store.bytes_used(), writer.store.bytes_used());
    assert!(most > needed + 100_000, "{most} {needed}");
    assert_eq!(used, needed);
    for tag in 0..=u8::MAX {
        assert_eq!(read(&shard, tag, 1_000), read(&writer, tag, 1_000));
    }
}

#[test]
fn batches_across_the_reads_of_a_recovery_are_found_with_and_without_a_key() {
    let secrets = Encryption {
        key: MasterKey::new([1; 32]),
        entropy: [2; 32],
    };
    for encryption in [None, Some(secrets)] {
        let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1_000));
        let (mut config, mut log) = (CONFIG, LOG);
        (config.memory_max, log.segment_bytes) = (32 << 20, 2 << 20);
        let values = [100_000, 200_000, 1, 900_000, 250_000, 700_000, 5_000].map(|it| vec![7; it]);
        let mut shard = Shard::with_log(config, log, encryption.clone(), &[]);
        run(&mut shard, &mut disk, now);
        for (tag, value) in (0..).zip(&values) {
            shard
                .apply(
                    &Record::new(key(tag), version(1_000, 1), 0, value),
                    None,
                    now,
                )
                .unwrap();
            run(&mut shard, &mut disk, now);
        }
        let mut shard = Shard::with_log(config, log, encryption, &disk.files());
        while let Phase::Recovering(_) = shard.phase() {
            let jobs = Vec::from_iter(std::iter::from_fn(|| shard.poll_job(now)));
            let done = Vec::from_iter(jobs.into_iter().map(|it| disk.carry_out(it)));
            let ahead: usize = done.iter().flat_map(|it| &it.buffer).map(Buffer::len).sum();
            assert!(!done.is_empty(), "the recovery stalls");
            assert!(ahead <= 512 << 10, "{ahead} bytes at once");
            done.into_iter().for_each(|it| shard.handle_disk(it, now));
        }
        for (tag, value) in (0..).zip(&values) {
            assert!(shard.store.get(&key(tag), 1_000).unwrap().value == value);
        }
    }
}

/// The two writes each look harmless, but together they would let a value grow for ever.
#[test]
fn lifetimes_do_not_let_a_full_shard_outgrow_its_next_start() {
    let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1_000));
    let (mut shard, mut stamp) = (started(&mut disk, 1_000), version(1_000, 0).stamp);
    let mut put = |shard: &mut Shard, number: usize, bytes, expiry_ms| {
        stamp += 1;
        let record = Record::new(
            Key::from_name(number.to_string()),
            Version { stamp, source: 7 },
            expiry_ms,
            &[7; 2_000][..bytes],
        );
        let applied = shard.apply(&record, None, now);
        if stamp.is_multiple_of(100) {
            run(shard, &mut disk, now);
        }
        applied.is_ok()
    };
    let keys = (0..).take_while(|it| put(&mut shard, *it, 96, 0)).count();
    let mut grows = |bytes| {
        (0..keys).all(|it| put(&mut shard, it, bytes, 2_000) && put(&mut shard, it, bytes + 8, 0))
    };
    let rounds = (96..400).step_by(8).take_while(|it| grows(*it)).count();
    assert!((1..20).contains(&rounds), "{rounds} rounds of {keys} keys");
    assert!(put(&mut shard, 0, 1, 0), "a shorter value always passes");
    run(&mut shard, &mut disk, now);
    assert_eq!(started(&mut disk, 1_000).memory().records, keys as u64);
}

#[test]
fn a_dropped_slot_takes_the_records_before_it_away_and_none_after_it() {
    let in_slot = |slot: u8, tag: u8| {
        let mut bytes = [tag; 32];
        (bytes[0], bytes[1], bytes[2]) = (0, 0, slot);
        Key::from_bytes(bytes)
    };
    let put = |key, stamp| Entry::Record(Record::new(key, version(1, stamp), 0, b"x"));
    let bury = |key| Entry::Record(Record::tombstone(key, version(1, 1), 90_000));
    let mut disk = written(&[
        put(in_slot(5, 1), 1),
        put(in_slot(5, 2), 2),
        bury(in_slot(5, 3)),
        put(in_slot(6, 1), 1),
        Entry::DroppedSlot(Slot::new(5)),
        put(in_slot(5, 2), 1),
    ]);
    let shard = started(&mut disk, 1_000);
    let records = |slot| {
        let mut found = Vec::new();
        let store = shard.store();
        store.walk(Slot::new(slot), 1_000, |record| {
            found.push((record.key, record.version));
        });
        found
    };
    assert_eq!(records(5), [(in_slot(5, 2), version(1, 1))]);
    assert_eq!(records(6), [(in_slot(6, 1), version(1, 1))]);
    assert_eq!((shard.memory().records, shard.memory().tombstones), (2, 0));
}

/// Lets compaction work for some seconds. Returns the bytes of records that it has moved.
fn compact(shard: &mut Shard, disk: &mut MemoryDisk) -> u64 {
    for now in (100..400).map(|step| Now::at_ms(step * 10)) {
        shard.handle_timeout(now);
        run(shard, disk, now);
    }
    match shard.phase() {
        Phase::Open(report) => report.moved_bytes,
        other => panic!("{other:?}"),
    }
}

/// Each restart during a compaction once left records in the log twice, and for ever.
#[test]
fn compaction_keeps_one_of_equal_records() {
    let record = value(1, version(1, 1), 0);
    let (put, dropped) = (Entry::Record(record), Entry::DroppedSlot(key(1).slot()));
    for entries in [[put, put, put], [put, dropped, put]] {
        let mut disk = written(&entries);
        let mut shard = started(&mut disk, 1_000);
        assert_eq!(compact(&mut shard, &mut disk), put.padded_bytes() as u64);
        let shard = started(&mut disk, 5_000);
        assert_eq!(read(&shard, 1, 5_000), Some(record.version));
    }
}

#[test]
fn compaction_keeps_one_record_of_a_slot_that_was_dropped_and_is_back() {
    let mut disk = MemoryDisk::default();
    let (mut shard, now) = (started(&mut disk, 1_000), Now::at_ms(1_000));
    let record = value(1, version(1, 1), 0);
    // Each round takes two blocks, so that the first segment is sealed.
    for _ in 0..10 {
        shard.take_slot(key(1).slot(), |_| {});
        run(&mut shard, &mut disk, now);
        shard.apply(&record, None, now).unwrap();
        run(&mut shard, &mut disk, now);
    }
    assert!(compact(&mut shard, &mut disk) <= Entry::Record(record).padded_bytes() as u64);
    assert!(matches!(shard.phase(), Phase::Open(log) if log.segments_freed > 0));
    let shard = started(&mut disk, 5_000);
    assert_eq!(read(&shard, 1, 5_000), Some(record.version));
}
