//! A shard whose memory or disk is full.

use super::hard_states::with_membership;
use super::*;
use crate::wal::disk::{DiskErrorKind, DiskOp};

fn now() -> Now {
    Now::at_ms(1_000)
}

fn name(number: u64) -> Key {
    Key::from_name(format!("{{tag}}{number}"))
}

/// Adds values with `apply` until it fails, and returns their share of the limit.
fn fill(
    shard: &mut Shard,
    apply: impl Fn(&mut Shard, &Record<'_>, Slot) -> Result<(), WriteError>,
) -> f64 {
    for number in shard.store().len().. {
        let record = Record::new(name(number), version(1, 1), 0, &[0; 100]);
        let refusal = shard.refusal_for(record.key.slot(), &[record], Intake::Claim);
        if apply(shard, &record, record.key.slot()).is_err() {
            break;
        }
        assert_eq!(refusal, None);
    }
    shard.store.value_bytes() as f64 / CONFIG.memory_max as f64
}

#[test]
fn the_values_have_a_limit_for_each_cause() {
    let mut shard = Shard::new(CONFIG);
    let stream = |it: &mut Shard, record: &Record<'_>, slot| copy(it, record, slot, false, now());
    let written = fill(&mut shard, |it, record, _| {
        it.apply(record, None, now()).map(drop)
    });
    assert!(written < 1.0 && shard.memory().bytes_used <= CONFIG.memory_max);
    assert!(!shard.is_overfull());
    let of_new_slot = fill(&mut shard, stream);
    assert!(shard.is_overfull() && !shard.lacks_memory());
    shard.note_in_group(name(0).slot());
    let streamed = fill(&mut shard, stream);
    shard.set_hard_state(name(0).slot(), with_membership(0));
    let repaired = fill(&mut shard, |it, record, slot| {
        it.replace_record(record, slot, false, now())
    });
    for (share, right) in [(of_new_slot, 1.0625), (streamed, 2.0), (repaired, 2.0625)] {
        assert!((right - 0.001..=right).contains(&share), "{share}");
    }
    assert!(shard.lacks_memory());

    // A write that adds no value passes even now, and one that adds a byte does not.
    let write = |bytes, stamp| Record::new(name(0), version(1, stamp), 9_000, &[1; 101][..bytes]);
    assert!(shard.apply(&write(101, 2), None, now()).is_err());
    assert_eq!(shard.apply(&write(100, 2), None, now()), Ok(Applied::Now));
    assert_eq!(shard.apply(&write(1, 3), None, now()), Ok(Applied::Now));
}

#[test]
fn a_repair_is_judged_by_what_it_adds_in_all() {
    let (mut shard, slot) = (Shard::new(CONFIG), name(0).slot());
    fill(&mut shard, |it, record, slot| {
        copy(it, record, slot, false, now())
    });
    let new = Record::new(name(u64::MAX), version(1, 1), 0, &[0; 100]);
    assert!(shard.refusal_for(slot, &[new], Intake::Repair).is_some());
    let exchange = [new, Record::forget(name(0), 0)];
    assert_eq!(shard.refusal_for(slot, &exchange, Intake::Repair), None);
}

/// The shortest values need the most memory beside themselves.
#[test]
fn the_fullest_log_of_a_replica_opens() {
    let mut disk = MemoryDisk::default();
    let (mut shard, slot) = (started(&mut disk, 1_000), name(0).slot());
    shard.set_hard_state(slot, with_membership(0));
    for number in 0.. {
        let mut record = Record::new(name(number), version(1, 1), 900_000, b"");
        record.end_ms = 990_000;
        if copy(&mut shard, &record, slot, true, now()).is_err() {
            break;
        }
        run(&mut shard, &mut disk, now());
    }
    assert!(shard.store.value_bytes() > 2 * CONFIG.memory_max);
    assert_eq!(started(&mut disk, 1_000).store().len(), shard.store().len());
}

/// Regression: a hard state could reach the disk before the batch whose records the log had made void. After a
/// power cut, a copy then counted as whole although it had a record of a dropped repair.
#[test]
fn a_hard_state_follows_a_dropped_record_only_when_its_removal_is_durable() {
    let mut disk = MemoryDisk::default();
    let sync = SyncPolicy::Never;
    let mut shard = Shard::with_log(CONFIG, LogConfig { sync, ..LOG }, None, &[]);
    run(&mut shard, &mut disk, now());
    shard
        .apply(&value(1, version(1, 1), 0), None, now())
        .unwrap();
    disk.write_error = Some(DiskErrorKind::Full);
    run(&mut shard, &mut disk, now());
    assert!(shard.poll_dropped().is_some());
    disk.write_error = None;

    let (ticket, later) = (
        shard.set_hard_state(key(1).slot(), with_membership(0)),
        Now::at_ms(9_000),
    );
    shard.handle_timeout(later);
    let mut jobs = Vec::new();
    while let Some(job) = shard.poll_job(later) {
        jobs.push(matches!(job.op, DiskOp::Sync { .. }));
        shard.handle_disk(disk.carry_out(job), later);
    }
    assert_eq!(
        jobs,
        [false, true, false, true],
        "two writes, each with a sync"
    );
    assert_eq!(shard.hard_states_synced(), ticket);
}
