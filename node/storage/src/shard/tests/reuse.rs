//! A start that reuses a segment with torn batches.

use super::*;
use crate::wal::disk::DiskOp;
use crate::wal::names::FileName;

/// A crash loses the last batch of a segment, while later ones reach the next segment. Those have valid checksums, and the
/// lsns that the next process gives out again.
#[test]
fn the_torn_batches_in_a_reused_segment_never_come_back() {
    for is_encrypted in [false, true] {
        let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1));
        let start = |disk: &mut MemoryDisk, number: u8| {
            let (key, entropy) = (MasterKey::new([7; 32]), [number; 32]);
            let encryption = is_encrypted.then_some(Encryption { key, entropy });
            let log = LogConfig {
                seed: number.into(),
                ..LOG
            };
            let mut shard = Shard::with_log(CONFIG, log, encryption, &disk.files());
            let mut jobs = Vec::new();
            while !shard.can_commit() {
                let job = shard.poll_job(now).expect("the log opens");
                jobs.push(job.op.name());
                shard.handle_disk(disk.carry_out(job), now);
            }
            (shard, jobs)
        };
        let (mut shard, _) = start(&mut disk, 1);
        run(&mut shard, &mut disk, now);
        // The header and these batches leave one block of the first segment.
        for tag in 0..14 {
            shard
                .apply(&value(tag, version(1, 1), 0), None, now)
                .unwrap();
            run(&mut shard, &mut disk, now);
        }
        for tag in 14..18 {
            shard
                .apply(&value(tag, version(1, 1), 0), None, now)
                .unwrap();
            while let Some(job) = shard.poll_job(now) {
                if matches!(job.op, DiskOp::Write { file, .. } if file == FileName::Segment(SegmentNumber(2)))
                {
                    assert!(tag > 14 && disk.carry_out(job).result.is_ok());
                }
            }
        }

        let (mut shard, jobs) = start(&mut disk, 2);
        assert!(shard.recovered().unwrap().torn_bytes > 0 && !jobs.contains(&"zero"));
        run(&mut shard, &mut disk, now);
        shard
            .apply(&value(99, version(1, 2), 0), None, now)
            .unwrap();
        run(&mut shard, &mut disk, now);

        let (shard, _) = start(&mut disk, 3);
        let found = (0..=99).filter(|it| read(&shard, *it, 1).is_some());
        assert!(found.eq((0..14).chain([99])));
        assert_eq!(shard.recovered().unwrap().warnings, [""; 0]);
    }
}
