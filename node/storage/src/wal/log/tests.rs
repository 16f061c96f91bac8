//! The log with a small disk in memory, which carries out jobs when the test says so. Other tests
//! enumerate crashes and faults, with a disk that may lose data.

mod sharing;

use std::collections::{BTreeMap, BTreeSet};

use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::slot::Slot;
use proto::version::Version;

use super::*;
use crate::store::{Origin, StoreLimits};
use crate::wal::buffer::Buffer;
use crate::wal::disk::{DiskError, DiskErrorKind, DiskOp};
use crate::wal::entry::{COMMIT_BYTES, Commit, Placed};
use crate::wal::header::SegmentHeader;
use crate::wal::settings::SyncPolicy;

/// A log, its disk and its jobs in progress.
struct Rig {
    log: Log,
    files: BTreeMap<FileName, Vec<u8>>,
    jobs: Vec<DiskJob>,
    names: Vec<&'static str>,
    now_ms: u64,
    room: u64,
    files_max: usize,
    /// Gets each record as soon as it is appended.
    store: Store,
}

fn empty_store() -> Store {
    let memory_max = u64::MAX;
    Store::new(StoreLimits { memory_max }, 1)
}

impl Rig {
    fn new(sync: SyncPolicy) -> Self {
        Self::with(sync, SEGMENT_BYTES_MIN)
    }

    fn with(sync: SyncPolicy, segment_bytes: u32) -> Self {
        let config = LogConfig {
            node: 1,
            shard: 0,
            segment_bytes,
            sync,
            space_percent: 200,
            seed: 9,
        };
        let start = LogStart {
            next_lsn: Lsn(1),
            next_segment: SegmentNumber(1),
            ..LogStart::default()
        };
        Self {
            log: Log::new(config, start, Now::default()),
            files: BTreeMap::new(),
            jobs: Vec::new(),
            names: Vec::new(),
            now_ms: 0,
            room: u64::MAX,
            files_max: usize::MAX,
            store: empty_store(),
        }
    }

    /// A rig whose log has its first segment and a spare one.
    fn made(sync: SyncPolicy) -> Self {
        let mut rig = Self::new(sync);
        rig.run();
        rig.names.clear();
        rig
    }

    fn now(&self) -> Now {
        Now::at_ms(self.now_ms)
    }

    fn put(&mut self, key: u8, stamp: u64, bytes: usize) -> Result<Lsn, AppendError> {
        let (key, value) = (Key::from_bytes([key; 32]), vec![key; bytes]);
        self.append(&Record::new(key, version(stamp), 0, &value))
    }

    fn delete(&mut self, key: u8, stamp: u64) -> Result<Lsn, AppendError> {
        let key = Key::from_bytes([key; 32]);
        self.append(&Record::tombstone(key, version(stamp), 1 << 40))
    }

    fn append(&mut self, record: &Record<'_>) -> Result<Lsn, AppendError> {
        let stamp = record.version.stamp;
        let lsn = self.log.append(&Entry::Record(*record), stamp)?;
        let (probe, origin) = (
            self.store.probe(&record.key),
            Origin::new(None, self.log.tail.plan.number.0),
        );
        let now = self.now();
        self.store.put_probed(probe, record, origin, now).unwrap();
        Ok(lsn)
    }

    /// Writes values to so many `keys` in turn, one in each millisecond.
    fn overwrite(&mut self, stamps: std::ops::Range<u64>, keys: u64) {
        for stamp in stamps {
            self.put(u8::try_from(stamp % keys).unwrap(), stamp, 1000)
                .unwrap();
            self.now_ms += 1;
            self.run();
            self.committed();
        }
    }

    fn poll(&mut self) {
        let now = self.now();
        self.log.compact(&mut self.store, now, |_, _| Fate::Live);
        while let Some(job) = self.log.poll_job(now) {
            self.names.push(job.op.name());
            self.jobs.push(job);
        }
    }

    fn carry_out(&mut self, job: DiskJob) {
        match job.op {
            DiskOp::Create { file } => drop(self.files.insert(file, Vec::new())),
            DiskOp::Zero { file, bytes, .. }
                if self.room < bytes || self.files.len() > self.files_max =>
            {
                return self.fail(job.id, DiskErrorKind::Full, &file.to_string());
            }
            DiskOp::Zero {
                file,
                offset,
                bytes,
            } => self
                .files
                .get_mut(&file)
                .unwrap()
                .resize((offset + bytes) as usize, 0),
            DiskOp::Write {
                file,
                offset,
                buffer: bytes,
                ..
            } => {
                let at = offset as usize;
                let file = self.files.get_mut(&file).unwrap();
                file[at..at + bytes.len()].copy_from_slice(bytes.as_bytes());
                let done = bytes.len() as u64;
                return self.end(job.id, Ok(done), Some(bytes));
            }
            DiskOp::Rename { from, to } => {
                let bytes = self.files.remove(&from).unwrap();
                self.files.insert(to, bytes);
            }
            DiskOp::Remove { file } => drop(self.files.remove(&file)),
            DiskOp::Read { .. } => panic!("an open log reads nothing"),
            DiskOp::Sync { .. } | DiskOp::SyncFolder => {}
        }
        self.end(job.id, Ok(1 << 20), None);
    }

    fn fail(&mut self, id: JobId, kind: DiskErrorKind, reason: &str) {
        let reason = reason.to_owned();
        self.end(id, Err(DiskError { kind, reason }), None);
    }

    fn end(&mut self, id: JobId, result: Result<u64, DiskError>, buffer: Option<Buffer>) {
        let done = DiskDone { id, result, buffer };
        self.log.handle_disk(done, self.now());
    }

    /// Carries out all jobs until the log has no more.
    fn run(&mut self) {
        self.poll();
        while !self.jobs.is_empty() {
            let job = self.jobs.remove(0);
            self.carry_out(job);
            self.poll();
        }
    }

    /// Lets this time pass.
    fn rest(&mut self, ms: u64) {
        self.now_ms += ms;
        self.log.handle_timeout(self.now());
        self.run();
    }

    fn committed(&mut self) -> Vec<Lsn> {
        let mut lsns = Vec::new();
        while let Some(batch) = self.log.poll_committed() {
            lsns.extend(batch.entries().map(|placed| placed.lsn));
            self.log.recycle(batch);
        }
        lsns
    }

    /// The keys of all records in the files.
    fn kept(&self) -> BTreeSet<u8> {
        let records = self.records().into_iter();
        let records = records.filter(|(_, _, commit)| commit.is_none());
        records.map(|(_, key, _)| key).collect()
    }

    /// Every record in the files, in the order of the lsns: its key, or 255 for a dropped slot.
    fn records(&self) -> Vec<(Lsn, u8, Option<Commit>)> {
        let mut found = Vec::new();
        for (name, bytes) in &self.files {
            if matches!(name, FileName::Fresh(_)) {
                continue;
            }
            let salt = SegmentHeader::decode(bytes).unwrap().header.salt;
            let mut at = BLOCK_BYTES;
            while at < bytes.len() {
                let Some(Placed { lsn, entry, bytes }) = Entry::decode(&bytes[at..], salt) else {
                    at = (at + 1).next_multiple_of(BLOCK_BYTES);
                    continue;
                };
                found.push(match entry {
                    Entry::Commit(commit) => (lsn, 0, Some(commit)),
                    Entry::Record(record) => (lsn, record.key.as_bytes()[0], None),
                    Entry::DroppedSlot(_) | Entry::HardState(_) => (lsn, u8::MAX, None),
                });
                at += bytes;
            }
        }
        found.sort_by_key(|(lsn, ..)| *lsn);
        found
    }
}

const fn version(stamp: u64) -> Version {
    Version { stamp, source: 1 }
}

#[test]
fn a_segment_gets_its_name_when_it_is_whole() {
    let mut rig = Rig::new(SyncPolicy::Always);
    rig.put(1, 1, 10).unwrap();
    rig.run();
    let making = [
        "create",
        "zero",
        "write",
        "sync",
        "rename",
        "sync of the folder",
    ];
    let mut expected = vec!["sync of the folder"];
    expected.extend(making);
    expected.push("write");
    assert_eq!(rig.names[..8], expected);
    assert_eq!(rig.names[8..], making, "then the spare");
    assert_eq!(rig.committed(), [Lsn(2)]);
}

#[test]
fn what_is_appended_in_one_turn_travels_together() {
    let mut rig = Rig::made(SyncPolicy::Always);
    for key in 1..=3 {
        rig.put(key, 1, 100).unwrap();
    }
    rig.run();
    assert_eq!(rig.names, ["write"]);
    assert_eq!(rig.committed(), [Lsn(2), Lsn(3), Lsn(4)]);
    let keys: Vec<_> = rig
        .records()
        .iter()
        .map(|(lsn, key, _)| (lsn.0, *key))
        .collect();
    assert_eq!(keys, [(1, 0), (2, 1), (3, 2), (4, 3)]);
}

#[test]
fn batches_are_acknowledged_in_order_whatever_order_they_arrive_in() {
    let mut rig = Rig::made(SyncPolicy::Always);
    for key in 1..=6 {
        rig.put(key, 1, 100).unwrap();
        rig.poll();
    }
    assert_eq!(
        rig.jobs.len(),
        4,
        "four are in flight, the rest waits in one batch"
    );
    while let Some(job) = rig.jobs.pop() {
        assert_eq!(rig.committed(), []);
        rig.carry_out(job);
    }
    assert_eq!(rig.committed(), [Lsn(2), Lsn(4), Lsn(6), Lsn(8)]);
    rig.run();
    assert_eq!(rig.committed(), [Lsn(10), Lsn(11)]);
}

#[test]
fn a_rest_is_sealed_by_an_empty_batch_that_attests_what_came_before() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.put(1, 7, 100).unwrap();
    rig.run();
    rig.rest(19);
    assert_eq!(rig.names, ["write"]);
    rig.rest(1);
    assert_eq!(rig.names, ["write", "write"]);
    let (lsn, _, commit) = *rig.records().last().unwrap();
    assert_eq!(
        (lsn, commit.unwrap().durable, commit.unwrap().stamp),
        (Lsn(3), Lsn(2), 7)
    );
    rig.rest(1000);
    assert_eq!((rig.names.len(), rig.log.poll_timeout()), (2, None));
}

#[test]
fn a_short_write_is_written_again_and_the_third_one_means_a_full_disk() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.put(1, 1, 100).unwrap();
    for attempt in 1..=3 {
        rig.poll();
        let DiskJob { id, op } = rig.jobs.remove(0);
        let DiskOp::Write { buffer, .. } = op else {
            panic!("not a write: {op:?}");
        };
        assert_eq!(rig.log.refusal(), None, "attempt {attempt}");
        rig.end(id, Ok(512), Some(buffer));
    }
    let dropped = rig.log.poll_dropped().unwrap();
    assert_eq!((dropped.from, dropped.may_be_written), (Lsn(1), true));
    assert_eq!(rig.committed(), []);
    assert!(matches!(rig.delete(2, 2), Err(AppendError::Full { .. })));
    rig.poll();
    assert!(rig.jobs.is_empty() && rig.log.is_at_rest());
    rig.rest(1000);
    assert_eq!((rig.log.refusal(), rig.committed()), (None, vec![]));
}

#[test]
fn a_batch_without_room_makes_all_later_ones_void() {
    let mut rig = Rig::made(SyncPolicy::Always);
    for key in 1..=5 {
        rig.put(key, 7, 100).unwrap();
        rig.poll();
    }
    let DiskJob { id, op } = rig.jobs.remove(1);
    let (kind, reason) = (DiskErrorKind::Full, "ENOSPC".to_owned());
    rig.end(id, Err(DiskError { kind, reason }), op.into_buffer());
    rig.run();
    assert_eq!(rig.committed(), [Lsn(2)]);
    assert_eq!(rig.log.poll_dropped().unwrap().from, Lsn(3));
    rig.rest(1000);
    assert_eq!((rig.log.refusal(), rig.committed()), (None, vec![]));
    let file = &rig.files[&rig.log.tail.place().file()];
    let stamps = [1, 2, 3, 4, 5].map(|block| {
        let bytes = &file[block * BLOCK_BYTES + COMMIT_BYTES..];
        match Entry::decode(bytes, rig.log.tail.plan.salt).unwrap().entry {
            Entry::Record(record) => record.version.stamp,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(stamps, [7, 0, 0, 0, 0]);
}

#[test]
fn a_lost_log_acknowledges_nothing_more() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.put(1, 1, 100).unwrap();
    rig.poll();
    let write = rig.jobs.remove(0);
    rig.log.handle_loss("the folder is gone");
    let dropped = rig.log.poll_dropped().unwrap();
    assert_eq!((dropped.from, dropped.may_be_written), (Lsn(1), true));
    rig.log.handle_loss("the folder is gone");
    assert_eq!(rig.log.poll_dropped(), None);
    rig.carry_out(write);
    assert_eq!(rig.committed(), []);
    let refusal = rig.put(2, 2, 1).unwrap_err().to_string();
    assert!(refusal.contains("the folder is gone"), "{refusal}");
}

#[test]
fn what_arrived_before_a_failed_write_is_acknowledged() {
    let mut rig = Rig::made(SyncPolicy::Always);
    for key in 1..=3 {
        rig.put(key, 1, 100).unwrap();
        rig.poll();
    }
    let last = rig.jobs.pop().unwrap();
    let second = rig.jobs.pop().unwrap();
    let first = rig.jobs.pop().unwrap();
    rig.carry_out(first);
    rig.carry_out(last);
    rig.fail(second.id, DiskErrorKind::Broken, "EIO");
    assert_eq!(rig.committed(), [Lsn(2)]);
    assert_eq!(rig.log.poll_dropped().unwrap().from, Lsn(3));
}

#[test]
fn a_full_disk_takes_all_deletes_of_a_group_or_none() {
    let mut rig = Rig::new(SyncPolicy::Always);
    rig.put(1, 1, 100).unwrap();
    rig.run();
    (rig.room, rig.log.demands.live_bytes) = (0, 1);
    for key in 2..100 {
        if rig.log.is_full() {
            break;
        }
        rig.put(key, 1, 4_000).unwrap();
        rig.run();
    }
    assert!(rig.log.is_full());
    let tombstone = Record::tombstone(Key::from_bytes([1; 32]), version(2), 1 << 40);
    let bytes = 2 * Entry::Record(tombstone).padded_bytes();
    let refused = (2..1_000).find(|&stamp| {
        if rig.log.begin_group(bytes, Urgency::Delete).is_err() {
            return true;
        }
        for key in [1, 2] {
            rig.delete(key, stamp).expect("the group has its room");
        }
        false
    });
    assert!(
        refused > Some(2),
        "groups fill the segment up to its reserve: {refused:?}"
    );
    assert!(matches!(rig.delete(3, 2), Err(AppendError::Full { .. })));
}

#[test]
fn a_full_disk_refuses_puts_takes_deletes_and_goes_on_when_there_is_room() {
    let mut rig = Rig::new(SyncPolicy::Always);
    rig.room = 0;
    rig.put(1, 1, 100).unwrap();
    rig.run();
    let dropped = rig.log.poll_dropped().unwrap();
    assert_eq!((dropped.from, dropped.may_be_written), (Lsn(1), false));
    assert!(matches!(rig.put(1, 1, 100), Err(AppendError::Full { .. })));
    rig.room = u64::MAX;
    rig.rest(1000);
    assert_eq!(rig.log.refusal(), None);
    assert_eq!(
        rig.put(1, 1, 100),
        Ok(Lsn(3)),
        "lsns are used again, the first by an empty batch"
    );
    rig.run();
    assert_eq!(rig.committed(), [Lsn(3)]);
    rig.room = 0;
    let full = (2..100).find_map(|key| {
        let refused = rig.put(key, 1, 4_000).err();
        rig.run();
        refused
    });
    assert!(matches!(full, Some(AppendError::Full { .. })));
    let deleted = rig.delete(1, 2);
    assert!(deleted.is_ok(), "{deleted:?}");
    rig.run();
    assert!(rig.log.poll_dropped().is_none(), "one segment had room");
}

#[test]
fn a_log_that_needs_no_reserve_any_more_takes_values_on_a_disk_of_two_segments() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.files_max = 2;
    for key in 0..10 {
        rig.put(key, 1, 3_600).unwrap();
    }
    rig.run();
    rig.rest(1);
    assert!(matches!(rig.put(0, 2, 1), Err(AppendError::Full { .. })));
    for key in 0..10 {
        rig.delete(key, 3).unwrap();
    }
    for _ in 0..3 {
        rig.rest(1_000);
        assert_eq!(rig.log.refusal(), None);
    }
}

#[test]
fn overwrites_keep_to_the_bound_and_lose_nothing() {
    let mut rig = Rig::made(SyncPolicy::Always);
    let mut bytes_max = 0;
    for stamp in 1..6_000u64 {
        let key = u8::try_from(stamp * 7 % 200).unwrap();
        rig.put(key, stamp, 1000).unwrap();
        if stamp % 8 == 0 {
            rig.now_ms += 1;
            rig.run();
            rig.committed();
        }
        bytes_max = bytes_max.max(rig.log.report().bytes);
    }
    rig.rest(5_000);
    assert_eq!(rig.kept(), (0..200).collect());
    let bound = 200 * 1080 * 2 + 2 * u64::from(SEGMENT_BYTES_MIN);
    assert!(bytes_max <= bound, "{bytes_max} of {bound} bytes");
    let report = rig.log.report();
    assert!(report.segments_freed > 50, "{report:?}");
    assert!(rig.names.contains(&"rename"));
    let made = rig.names.iter().filter(|name| **name == "create").count();
    let removed = rig.names.iter().filter(|name| **name == "remove").count();
    assert!(
        made < 20 && removed < 20,
        "old segments are reused, but {made} were made and {removed} removed"
    );
}

/// Fills a log with so many `keys`, of which 250 take a segment, and overwrites the first `hot` ones
/// at random. Returns the bytes written for each byte of the overwrites, and the refused writes.
fn overwrite_small_store(keys: u64, hot: u64, files_max: usize) -> (f64, usize) {
    let segment_bytes = 4 * SEGMENT_BYTES_MIN;
    let mut rig = Rig::with(SyncPolicy::Never, segment_bytes);
    rig.files_max = files_max;
    rig.log.has_disk_room = files_max == usize::MAX;
    rig.run();
    let mut refused = 0;
    for stamp in 0..5_000_u64 {
        let random = u64::from(Key::from_name(stamp.to_string()).slot().number());
        let number = if stamp < keys { stamp } else { random % hot };
        let key = Key::from_name(number.to_string());
        let appended = rig.append(&Record::new(key, version(stamp + 1), 0, &[1; 930]));
        refused += usize::from(appended.is_err());
        if stamp % 8 == 0 {
            rig.run();
            rig.committed();
            rig.now_ms += u64::from(appended.is_err());
            let report = rig.log.report();
            let bound = 2 * report.live_bytes + 3 * u64::from(segment_bytes);
            assert!(report.bytes <= bound, "{hot} of {keys} keys: {report:?}");
        }
    }
    let LogReport {
        batch_bytes,
        moved_bytes,
        ..
    } = rig.log.report();
    (
        batch_bytes as f64 / (batch_bytes - moved_bytes) as f64,
        refused,
    )
}

/// Four, three, two or one of these values fit into a segment. To move them frees nothing, although they leave room.
#[test]
fn compaction_comes_to_rest_if_long_values_do_not_fill_their_segments() {
    for bytes in [60_000, 66_000, 86_100, 132_000] {
        let mut rig = Rig::with(SyncPolicy::Always, 256 << 10);
        rig.run();
        for stamp in 1..100 {
            rig.put(u8::try_from(stamp % 60).unwrap(), stamp, bytes)
                .unwrap();
            rig.run();
            rig.committed();
        }
        let mut moved_after_rest = || {
            for _ in 0..1_000 {
                rig.rest(10);
                rig.committed();
            }
            rig.log.report().moved_bytes
        };
        assert_eq!(moved_after_rest(), moved_after_rest(), "{bytes} bytes");
        assert_eq!(rig.kept().len(), 60);
    }
}

#[test]
fn values_that_go_late_in_a_futile_cycle_are_freed() {
    const KEYS: u8 = 24;
    for freed in 0..u64::from(KEYS) - 1 {
        let mut rig = Rig::with(SyncPolicy::Always, 256 << 10);
        rig.run();
        // No compaction runs until all values are there, so the first cycle has all their segments.
        for key in 0..KEYS {
            rig.put(key, 1, 132_000).unwrap();
            while let Some(job) = rig.log.poll_job(rig.now()) {
                rig.carry_out(job);
            }
            rig.committed();
        }
        while rig.log.report().segments_freed < freed {
            rig.rest(1);
        }
        for key in 0..KEYS {
            rig.delete(key, 2).unwrap();
        }
        (0..200).for_each(|_| rig.rest(10));
        assert_eq!(rig.log.sealed.len(), 0, "after {freed} segments");
    }
}

#[test]
fn a_small_store_is_compacted_late_but_within_the_bound() {
    for (keys, written_max) in [(80, 1.1), (120, 1.25), (160, 1.1), (320, 1.3), (480, 1.7)] {
        let (written, refused) = overwrite_small_store(keys, keys, usize::MAX);
        assert!(
            written < written_max && refused == 0,
            "{keys} keys: {written}"
        );
        // Here each pass has to move nearly all records.
        assert_eq!(overwrite_small_store(keys, 1, usize::MAX).1, 0);
    }
}

#[test]
fn a_small_store_on_a_tight_disk_is_compacted_in_time() {
    for (keys, hot, files) in [(50, 50, 2), (160, 160, 3), (260, 1, 4)] {
        assert_eq!(overwrite_small_store(keys, hot, files).1, 0, "{keys} keys");
    }
}

/// Long records have batches of their own, which are longer than a step of compaction.
#[test]
fn long_records_are_moved_like_others() {
    let mut rig = Rig::with(SyncPolicy::Always, SEGMENT_BYTES_ANY);
    rig.run();
    let lengths = [VALUE_BYTES_MAX, 100, 300_000, 5_000, 250_000];
    for stamp in 1..200u64 {
        let at = usize::try_from(stamp).unwrap() % lengths.len();
        // The first key keeps its first value, which compaction has to move again and again.
        let key = if stamp == 1 { 0 } else { 1 + at as u8 };
        let bytes = if stamp == 1 {
            VALUE_BYTES_MAX
        } else {
            lengths[at]
        };
        while rig.put(key, stamp, bytes) == Err(AppendError::Busy) {
            rig.rest(100);
        }
        rig.rest(20);
        rig.committed();
    }
    rig.rest(5_000);
    let report = rig.log.report();
    assert!(report.segments_freed > 20, "{report:?}");
    assert_eq!(rig.kept(), (0..=5).collect());
    let too_long = Rig::made(SyncPolicy::Always).put(1, 1, 62_000);
    assert!(
        matches!(too_long, Err(AppendError::TooLong { .. })),
        "{too_long:?}"
    );
}

/// The oldest segment has no record before it that a dropped slot could take away.
#[test]
fn compaction_keeps_live_tombstones_and_leaves_dropped_slots_behind() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.delete(201, 1).unwrap();
    rig.delete(202, 1).unwrap();
    let dropped = Entry::DroppedSlot(Slot::new(5));
    rig.log.append(&dropped, 1).unwrap();
    rig.run();
    let has = |rig: &Rig, key| rig.records().iter().any(|record| record.1 == key);
    assert!(has(&rig, 201) && has(&rig, 202) && has(&rig, u8::MAX));
    // The store has forgotten one of them.
    rig.store.remove(&Key::from_bytes([202; 32]), 0);
    rig.overwrite(1..2_000, 50);
    assert!(rig.log.report().segments_freed > 10);
    assert!(has(&rig, 201) && !has(&rig, 202) && !has(&rig, u8::MAX));
}

#[test]
fn a_damaged_segment_is_replaced_by_the_records_in_memory() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.put(200, 1, 1000).unwrap();
    rig.run();
    let first = FileName::Segment(rig.log.tail.plan.number);
    rig.files.get_mut(&first).unwrap()[BLOCK_BYTES..].fill(0);
    assert!(!rig.kept().contains(&200));
    rig.overwrite(1..500, 20);
    assert!(rig.kept().contains(&200) && !rig.files.contains_key(&first));
}

#[test]
fn a_long_log_is_compacted_several_segments_at_a_time_and_reuses_them() {
    let mut rig = Rig::made(SyncPolicy::Always);
    let mut freed_max = 0;
    for stamp in 1..4_000 {
        let before = rig.log.report().segments_freed;
        let key = u8::try_from(stamp * stamp / 7 % 250).unwrap();
        rig.put(key, stamp, 12_000).unwrap();
        rig.run();
        freed_max = freed_max.max(rig.log.report().segments_freed - before);
    }
    let report = rig.log.report();
    assert!(freed_max > 3, "{freed_max}");
    let bound = 2 * report.live_bytes + 3 * u64::from(SEGMENT_BYTES_MIN);
    assert!(report.bytes <= bound, "{report:?}");
    assert_eq!(rig.kept().len() as u64, rig.store.len());
    let removed = rig.names.iter().filter(|name| **name == "remove").count();
    assert!(
        (removed as u64) < report.segments_freed / 10,
        "{removed} of {report:?}"
    );
}

/// A pass for several segments once used up the disk before it had freed any of them.
#[test]
fn a_long_log_of_live_records_is_compacted_on_a_disk_with_little_room() {
    let mut rig = Rig::made(SyncPolicy::Always);
    let put = |rig: &mut Rig, number: u64, stamp| {
        let key = Key::from_name(number.to_string());
        let appended = rig.append(&Record::new(key, version(stamp), 0, &[1; 3_900]));
        rig.rest(1);
        appended
    };
    for number in 0..4_500 {
        put(&mut rig, number, 1).unwrap();
    }
    let mut stamps = 2..;
    while !rig.log.compaction.is_active() {
        put(&mut rig, 0, stamps.next().unwrap()).unwrap();
    }
    assert!(rig.log.compaction.is_large());
    rig.files_max = rig.files.len() + 4;
    (0..20_000).for_each(|_| rig.rest(1));
    let report = rig.log.report();
    assert!(
        report.segments_freed > 300 && report.refusal.is_none(),
        "{report:?}"
    );
}

/// Found by simulation. After a start on one segment whose records were all dead, that segment was
/// renamed for reuse before there was another one. A crash then left no segment in the folder, and
/// the next start took its stamps from a wall clock that had been set back.
#[test]
fn a_folder_always_has_a_segment_with_a_name() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.put(1, 7, 100).unwrap();
    rig.run();
    let (tail, last) = (&rig.log.tail, rig.log.appended);
    let only = SealedSegment {
        number: tail.plan.number,
        first: Lsn(1),
        last,
        file_bytes: u64::from(SEGMENT_BYTES_MIN),
    };
    let start = LogStart {
        next_lsn: last.next(),
        next_segment: SegmentNumber(9),
        attested: last,
        stamp: 7,
        sealed: vec![only],
        leftovers: Vec::new(),
    };
    let name = FileName::Segment(only.number);
    rig.files.retain(|file, _| *file == name);
    rig.store = empty_store();
    rig.log = Log::new(rig.log.config, start, rig.now());
    for _ in 0..200 {
        rig.now_ms += 5;
        rig.log.handle_timeout(rig.now());
        rig.poll();
        while !rig.jobs.is_empty() {
            let job = rig.jobs.remove(0);
            rig.carry_out(job);
            let mut names = rig.files.keys();
            assert!(names.any(|file| matches!(file, FileName::Segment(_))));
            rig.poll();
        }
    }
    assert!(
        !rig.files.contains_key(&name),
        "the segment goes in the end"
    );
}

#[test]
fn without_durable_writes_files_are_synchronised_at_the_interval_and_at_the_end() {
    let interval = Duration::from_millis(50);
    let mut rig = Rig::made(SyncPolicy::Interval(interval));
    rig.put(1, 1, 100).unwrap();
    rig.run();
    assert_eq!(
        (rig.committed(), rig.log.report().durable),
        (vec![Lsn(2)], Lsn(0))
    );
    rig.rest(50);
    assert_eq!(rig.log.report().durable, Lsn(2));
    let mut rig = Rig::made(SyncPolicy::Never);
    rig.put(1, 1, 100).unwrap();
    rig.run();
    rig.rest(10_000);
    assert_eq!(rig.log.report().durable, Lsn(0));
    rig.log.close();
    rig.run();
    assert!(rig.log.is_at_rest());
    assert_eq!(rig.log.report().durable, rig.log.report().appended);
}
