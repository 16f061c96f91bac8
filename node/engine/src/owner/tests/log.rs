//! The owner's log: batches, restarts, compaction, and disks that are full or fail.

use storage::wal::disk::{DiskErrorKind, DiskOp};
use storage::wal::recovery::RecoveryError;

use super::*;

#[test]
fn the_writes_of_a_turn_are_one_batch() {
    let mut rig = Rig::durable();
    for tag in 0..100 {
        rig.put(tag, b"value");
    }
    rig.end_turn();
    let is_write = |job: &&DiskJob| matches!(job.op, DiskOp::Write { .. });
    assert_eq!(rig.jobs.iter().filter(is_write).count(), 1);
    rig.run();
    assert_eq!(rig.records().len(), 100);
}

#[test]
fn with_a_weaker_policy_writes_count_when_they_are_written_and_outlive_the_process() {
    for sync in [
        SyncPolicy::Never,
        SyncPolicy::Interval(Duration::from_millis(50)),
    ] {
        let config = config(Some(log(sync)));
        let mut rig = Rig::start(MemoryDisk::default(), config, Now::at_ms(1_000_000));
        let puts = [rig.put(1, b"one"), rig.put(2, b"two")];
        rig.run();
        rig.assert_stored(&puts);
        assert_eq!(
            (rig.held(1), rig.held(2)),
            (Some(&b"one"[..]), Some(&b"two"[..]))
        );
        let (delete, read) = (rig.delete(2), rig.get(2));
        assert!(!rig.is_answered(delete) && !rig.is_answered(read));
        rig.run();
        assert_eq!(rig.found(read), None);
        rig.owner.close_log();
        rig.run();
        assert!(rig.owner.shard().is_log_at_rest());
        let (records, now) = (rig.records(), rig.now);
        assert_eq!(records.len(), 2, "a value and a tombstone");
        assert_eq!(rig.restart(now).records(), records);
    }
}

#[test]
fn a_log_that_is_closed_comes_to_rest() {
    let mut rig = Rig::durable();
    let puts: Vec<_> = (0..20).map(|tag| rig.put(tag, b"value")).collect();
    rig.owner.close_log();
    assert!(!rig.owner.shard().is_log_at_rest());
    while rig.step() {}
    rig.assert_stored(&puts);
    let shard = rig.owner.shard();
    assert!(shard.is_log_at_rest() && shard.committed().0 > 0);
}

#[test]
fn a_restart_brings_everything_back_but_expired_values() {
    let mut rig = Rig::durable();
    for tag in 0..300 {
        let ttl_s = 10 + u32::from(tag % 3) * 1_000;
        rig.ask(Request::put(key(tag), ttl_s, &tag.to_le_bytes()));
        if tag % 7 == 0 {
            rig.run();
            rig.delete(tag);
        }
    }
    rig.run();
    let (mut want, mut now) = (rig.records(), rig.now);
    now.wall_ms += 20_000;
    now.mono = Duration::from_secs(1);
    want.retain(|_, (_, expiry_ms, value)| *expiry_ms > now.wall_ms && value.is_some());
    assert!(want.len() > 150 && want.len() < 190, "{}", want.len());
    let rig = rig.restart(now);
    let mut records = rig.records();
    records.retain(|_, (_, _, value)| value.is_some());
    assert_eq!(records, want);
    let shard = rig.owner.shard();
    assert_eq!(
        shard.memory().records,
        want.len() as u64,
        "expired values take no memory"
    );
    let report = shard.recovered().expect("the log was read");
    assert!(report.bytes_read > 0, "{report:?}");
    // Compaction may have left out some of those that do not count any more.
    let possible = want.len() as u64..=343;
    assert!(possible.contains(&report.records), "{report:?}");
}

#[test]
fn versions_go_on_after_a_restart_with_the_clock_set_back() {
    let mut rig = Rig::durable();
    let (put, delete) = (rig.put(1, b"one"), rig.delete(1));
    rig.run();
    let last = rig.stored(delete);
    assert!(last > rig.stored(put));
    let mut rig = rig.restart(Now::at_ms(500));
    let put = rig.put(2, b"two");
    rig.run();
    assert!(
        rig.stored(put) > last,
        "the last stamp was that of a tombstone"
    );
}

#[test]
fn a_write_that_was_never_on_the_disk_is_gone_after_a_crash() {
    let mut rig = Rig::durable();
    rig.put(1, b"one");
    rig.run();
    let put = rig.put(1, b"two");
    rig.end_turn();
    assert!(!rig.is_answered(put));
    let now = rig.now;
    assert_eq!(rig.restart(now).held(1), Some(&b"one"[..]));
}

#[test]
fn a_full_disk_refuses_puts_serves_reads_and_takes_puts_again() {
    let mut rig = Rig::durable();
    rig.put(1, b"one");
    rig.run();
    rig.disk.is_full = true;
    let refused = (2..2_000).find_map(|tag| {
        let put = rig.put(tag, &[1; 900]);
        rig.run();
        let is_refused = matches!(rig.answers.get(&put), Some(Answer::Failed(_)));
        is_refused.then_some(put)
    });
    let refused = refused.expect("the disk is full at last");
    assert_eq!(
        rig.code(refused),
        FailureCode::StorageFull,
        "nothing was changed"
    );
    let put = rig.put(2, b"x");
    assert_eq!(rig.code(put), FailureCode::StorageFull);
    let shard = rig.owner.shard();
    assert!(shard.counters().refused_disk_full > 0 && shard.writes_in_flight() == 0);
    let read = rig.get(1);
    assert_eq!(rig.found(read), Some(&b"one"[..]));
    rig.disk.is_full = false;
    rig.pass_ms(1_500);
    rig.run();
    let put = rig.put(1, b"again");
    rig.run();
    rig.stored(put);
    assert_eq!(rig.held(1), Some(&b"again"[..]));
}

#[test]
fn a_disk_that_fails_ends_writes_and_serves_the_old_values() {
    let mut rig = Rig::durable();
    rig.put(1, b"one");
    rig.run();
    rig.disk.write_error = Some(DiskErrorKind::Broken);
    let (put, read, other) = (rig.put(1, b"two"), rig.get(1), rig.put(2, b"two"));
    rig.run();
    for write in [put, other] {
        assert_eq!(
            rig.code(write),
            FailureCode::Unknown,
            "the disk may have it"
        );
    }
    assert_eq!(rig.found(read), Some(&b"one"[..]));
    assert_eq!((rig.held(1), rig.held(2)), (Some(&b"one"[..]), None));
    for refused in [rig.put(3, b"x"), rig.delete(1)] {
        assert_eq!(rig.code(refused), FailureCode::StorageFailed);
    }
    let read = rig.get(1);
    assert_eq!(rig.found(read), Some(&b"one"[..]), "no read waits any more");
    let counters = rig.owner.shard().counters();
    let counts = (counters.dropped_writes, counters.refused_disk_failed);
    assert_eq!((counts, rig.owner.waits_len()), ((2, 2), (0, 0)));
}

#[test]
fn a_log_that_a_restart_would_not_find_takes_no_write_any_more() {
    let mut rig = Rig::durable();
    rig.put(1, b"one");
    rig.run();
    let put = rig.put(1, b"two");
    rig.owner.handle_lost_log("the folder was renamed", rig.now);
    rig.run();
    assert_eq!(rig.code(put), FailureCode::Unknown);
    let put = rig.put(2, b"x");
    let Some(Answer::Failed(failed)) = rig.answers.get(&put) else {
        panic!("the log is lost")
    };
    assert_eq!(failed.code, FailureCode::StorageFailed);
    assert!(
        failed.reason.contains("the folder was renamed"),
        "{failed:?}"
    );
    let read = rig.get(1);
    assert_eq!(rig.found(read), Some(&b"one"[..]));
}

fn with_memory(memory_max: u64) -> OwnerConfig {
    let mut config = config(Some(log(SyncPolicy::Always)));
    config.store.memory_max = memory_max;
    config
}

#[test]
fn a_write_that_the_memory_cap_admits_is_applied_and_others_are_refused_before_the_log() {
    let (small, half) = (with_memory(1 << 20), with_memory(1 << 19));
    let mut rig = Rig::start(MemoryDisk::default(), small, Now::at_ms(1_000_000));
    let mut taken = Vec::new();
    for tag in 0..2_000 {
        let put = rig.put(tag, &[7; 900]);
        if rig.is_answered(put) {
            assert_eq!(rig.code(put), FailureCode::MemoryFull);
        } else {
            taken.push(put);
        }
        if tag % 64 == 0 {
            rig.run();
        }
    }
    rig.run();
    rig.assert_stored(&taken);
    let memory = rig.owner.shard().memory();
    assert_eq!(memory.records, taken.len() as u64);
    assert!(
        taken.len() > 850 && memory.bytes_used <= 1 << 20,
        "{memory:?}"
    );
    let records = rig.records();
    let rig = Rig::start(rig.disk, small, rig.now);
    assert_eq!(rig.records(), records, "a full node starts again");
    let rig = Rig::start(rig.disk, half, rig.now);
    let shard = rig.owner.shard();
    let Phase::Failed(RecoveryError::Memory { reason }) = shard.phase() else {
        panic!("the records do not fit: {:?}", shard.phase())
    };
    assert!(reason.contains("the limit is 524288"), "{reason}");
    assert!(!shard.is_serving() && !rig.owner.is_recovered());
}

#[test]
fn compaction_keeps_all_live_records_and_brings_nothing_back() {
    let mut rig = Rig::durable();
    let mut dice = 1u64;
    for round in 0..400u64 {
        for _ in 0..16 {
            dice = dice
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let tag = u16::try_from((dice >> 33) % 500).unwrap();
            if dice >> 60 == 0 {
                rig.delete(tag);
            } else {
                rig.put(tag, &[round.to_le_bytes()[0]; 700]);
            }
        }
        rig.run();
    }
    let Phase::Open(report) = rig.owner.shard().phase() else {
        panic!("the log is open")
    };
    assert!(
        report.segments_freed > 3 && report.moved_bytes > 0,
        "{report:?}"
    );
    let (want, now) = (rig.records(), rig.now);
    assert!(want.values().any(|(_, _, value)| value.is_none()));
    assert_eq!(rig.restart(now).records(), want);
}

#[test]
fn nothing_is_served_while_the_log_is_read() {
    let mut rig = Rig::durable();
    rig.put(1, b"one");
    rig.run();
    rig.owner = Owner::new(config(Some(log(SyncPolicy::Always))), replica());
    rig.owner.recover(&rig.disk.files(), None);
    assert!(matches!(rig.owner.shard().phase(), Phase::Recovering(_)));
    for refused in [rig.get(1), rig.delete(1), rig.put(1, b"two")] {
        assert_eq!(rig.code(refused), FailureCode::NotMember);
    }
    rig.run();
    let read = rig.get(1);
    assert_eq!(rig.found(read), Some(&b"one"[..]));
}
