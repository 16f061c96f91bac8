//! A log beside other logs on one disk, and the files that a start reuses.

use super::*;
use crate::wal::batch::BATCH_BYTES_MAX;
use crate::wal::flight::FLIGHT_MAX;
use crate::wal::sharing::ASK_PAUSE;

const CROWDED: DiskShare = DiskShare {
    other_batches: FLIGHT_MAX,
    has_background: false,
};

impl Rig {
    /// Appends one record in each of so many turns, while no job ends.
    fn put_in_turns(&mut self, turns: u8, bytes: usize) {
        for key in 0..turns {
            self.put(key, 1, bytes).unwrap();
            self.poll();
        }
    }

    fn zeros(&self) -> usize {
        self.names.iter().filter(|it| **it == "zero").count()
    }

    /// Begins a new log as a recovery would, whose first segment has all records.
    fn restart(&mut self, has_records: bool) {
        let found = |(name, bytes): (&FileName, &Vec<u8>)| FoundFile {
            name: *name,
            bytes: bytes.len() as u64,
        };
        let files = Vec::from_iter(self.files.iter().map(found));
        let last = self.log.appended;
        let sealed = Vec::from_iter(has_records.then_some(SealedSegment {
            number: SegmentNumber(1),
            first: Lsn(1),
            last,
            file_bytes: files[0].bytes,
        }));
        let start = LogStart {
            next_lsn: last.next(),
            next_segment: SegmentNumber(9),
            attested: last,
            stamp: 1,
            leftovers: Vec::from_iter(files[sealed.len()..].iter().map(|it| it.name)),
            sealed,
        };
        let config = LogConfig {
            seed: 10,
            ..self.log.config
        };
        self.log = Log::new(config, start, self.now()).reusing(&files);
        self.names.clear();
    }

    fn header(&self, number: u64) -> SegmentHeader {
        let block = &self.files[&FileName::Segment(SegmentNumber(number))];
        SegmentHeader::decode(block).unwrap().header
    }
}

#[test]
fn a_log_overlaps_its_batches_only_while_the_host_has_a_free_place() {
    let batches = |other_batches| {
        let mut rig = Rig::made(SyncPolicy::Always);
        rig.log.share.other_batches = other_batches;
        rig.put_in_turns(8, 10);
        assert_eq!(rig.log.disk_use().batches, rig.jobs.len());
        let in_flight = rig.jobs.len();
        rig.run();
        (in_flight, rig.log.report().batches)
    };
    assert_eq!(
        [0, 1, 2, 3, 60].map(batches),
        [(4, 5), (3, 4), (2, 3), (1, 2), (1, 2)]
    );
}

#[test]
fn a_full_batch_does_not_wait_for_the_host() {
    let mut rig = Rig::with(SyncPolicy::Always, 8 << 20);
    rig.run();
    rig.log.share = CROWDED;
    rig.put_in_turns(8, BATCH_BYTES_MAX / 3 * 2);
    assert_eq!(rig.jobs.len(), FLIGHT_MAX);
}

#[test]
fn zeros_wait_for_the_place_unless_the_log_is_about_to_run_out() {
    let mut rig = Rig::new(SyncPolicy::Always);
    rig.log.share = CROWDED;
    assert!(!rig.log.can_commit());
    rig.run();
    assert!(rig.log.can_commit() && rig.log.disk_use().wants_background);
    assert_eq!((rig.zeros(), rig.log.poll_timeout()), (1, Some(ASK_PAUSE)));
    while rig.zeros() == 1 {
        assert!(!rig.log.holds_up(false) && rig.log.tail.plan.number == SegmentNumber(1));
        rig.put(1, 1, 10).unwrap();
        rig.run();
    }
    assert!(rig.log.tail.offset > u64::from(SEGMENT_BYTES_MIN) / 4 * 3);
    assert!(!rig.log.disk_use().wants_background);
}

#[test]
fn a_log_that_never_gets_the_place_keeps_its_bound_under_load() {
    // The longer log is compacted several segments at a time.
    for bytes in [1_000, 7_000] {
        let mut rig = Rig::made(SyncPolicy::Always);
        rig.log.share = CROWDED;
        for stamp in 1..1_500 {
            rig.put((stamp % 200) as u8, stamp, bytes).unwrap();
            rig.rest(1);
            rig.committed();
            let report = rig.log.report();
            let bound = 2 * report.live_bytes + 4 * u64::from(SEGMENT_BYTES_MIN);
            assert!(stamp < 600 || report.bytes <= bound, "{stamp}: {report:?}");
        }
    }
}

#[test]
fn a_log_at_rest_compacts_only_with_the_place() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.overwrite(1..2, 1);
    rig.restart(true);
    rig.log.share = CROWDED;
    (0..50).for_each(|_| rig.rest(20));
    assert!(rig.log.disk_use().wants_background && rig.log.report().segments_freed == 0);
    rig.log.share = DiskShare::WHOLE;
    (0..50).for_each(|_| rig.rest(20));
    assert!(!rig.log.disk_use().wants_background && rig.log.report().segments_freed == 1);
}

#[test]
fn a_start_reuses_the_prepared_segment_under_a_new_number_and_salt() {
    for has_records in [true, false] {
        let mut rig = Rig::made(SyncPolicy::Always);
        rig.overwrite(1..1 + u64::from(has_records), 1);
        let old = rig.header(2);
        rig.restart(has_records);
        while !rig.log.can_commit() {
            rig.poll();
            let job = rig.jobs.remove(0);
            rig.carry_out(job);
            assert!(rig.files.contains_key(&FileName::Segment(SegmentNumber(1))));
        }
        let new = rig.header(9);
        assert!(new.is_recycled && new.salt != old.salt && rig.files.len() == 2);
        (0..50).for_each(|_| rig.rest(20));
        assert!(rig.zeros() == 0 && rig.log.has_spare());
    }
}

#[test]
fn a_start_removes_newer_leftovers_before_it_reuses_an_older_one() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.overwrite(1..2, 1);
    let whole = vec![0; SEGMENT_BYTES_MIN as usize];
    let newer = [
        FileName::Fresh(SegmentNumber(4)),
        FileName::Segment(SegmentNumber(3)),
    ];
    rig.files
        .extend(newer.into_iter().zip([whole, vec![0; BLOCK_BYTES]]));
    rig.restart(true);
    let mut gone = Vec::new();
    while gone.len() < 3 {
        rig.poll();
        let job = rig.jobs.remove(0);
        if let DiskOp::Remove { file } | DiskOp::Rename { from: file, .. } = job.op {
            gone.push((job.op.name(), file.number().0));
        }
        rig.carry_out(job);
    }
    assert_eq!(gone, [("remove", 4), ("remove", 3), ("rename", 2)]);
}

#[test]
fn a_start_keeps_the_name_of_a_folders_only_segment() {
    let mut rig = Rig::made(SyncPolicy::Always);
    rig.files.pop_last();
    rig.restart(false);
    rig.run();
    assert_eq!([9, 10].map(|it| rig.header(it).is_recycled), [false, true]);
}
