//! Slots that are dropped, and long values that are freed.

use proto::label::Kind;
use proto::membership::{HardState, Membership, Term};

use super::*;
use crate::store::delta::Delta;
use crate::wal::hard_state::EncodedHardState;

const ROOMY: ShardConfig = ShardConfig {
    memory_max: 1 << 30,
    ..CONFIG
};

fn name(number: usize) -> Key {
    Key::from_name(format!("{{t}}{number}"))
}

fn filled(records: usize, value_bytes: usize, expiry_ms: u64) -> Shard {
    let (mut shard, value) = (Shard::new(ROOMY), vec![1; value_bytes]);
    for number in 0..records {
        let record = Record::new(name(number), version(1, 1), expiry_ms, &value);
        shard.apply(&record, None, Now::at_ms(1)).unwrap();
    }
    shard
}

/// Regression: a full disk lost the entries of the drop, compaction freed the base, and the node did
/// not start.
#[test]
fn a_delta_without_its_base_is_no_damage_in_a_copy_that_was_dropped() {
    let (key, term) = (name(0), Term { counter: 1, tie: 1 });
    let encoded = Delta::encode(version(1, 1), (Kind::String, 3_000), [(0, &b"x"[..])]);
    let orphan = Entry::Record(Record {
        kind: Kind::Hash,
        ..Record::new(key, version(1, 2), 0, &encoded)
    });
    let membership = Membership {
        term,
        step: 0,
        origin: 1,
        group: [proto::peer::NodeName::parse("a:1").unwrap()].into(),
    };
    let hard_states = [
        (Some(&membership), false),
        (Some(&membership), true),
        (None, false),
    ]
    .map(|(membership, is_void)| {
        let hard_state = HardState {
            term,
            membership: membership.cloned(),
            is_void,
            ..HardState::BLANK
        };
        EncodedHardState::new(&hard_state, &[key.slot()])
    });
    let [kept, void, without_membership] = hard_states
        .each_ref()
        .map(|it| Entry::HardState(it.entry()));
    let starts = |entries: &[Entry<'_>]| {
        let (mut store, now) = (Shard::new(CONFIG).store, Now::at_ms(1));
        restore(&mut store, &mut 0, SegmentNumber(1), entries, false, now).unwrap();
        end_replay(&mut store, 0, now).is_ok()
    };
    assert!(starts(&[kept, orphan, void]) && starts(&[without_membership, orphan]));
    assert!(starts(&[orphan, void, kept]), "the copy has come back");
    assert!(!starts(&[orphan, kept]) && !starts(&[void, kept, orphan]));
}

/// Regression: the drop stopped at the first long value, whose entry no log took.
#[test]
fn a_shard_without_a_log_drops_a_large_slot_of_long_values() {
    let (mut shard, slot) = (filled(10_000, 1_024, 0), name(0).slot());
    let mut slice = Slice::FULL;
    (0..2).for_each(|_| shard.take_step(slot, &mut slice, |_| {}));
    assert_eq!(shard.memory().records, 10_000 - 1_024);
    (0..2).for_each(|_| shard.take_step(slot, &mut { Slice::DROP }, |_| {}));
    assert_eq!(shard.memory().records, 0);
}

/// Regression: the log kept the short values that the drop had removed. No comparison saw them when
/// the copy was needed again, so a restart brought back the deleted ones.
#[test]
fn a_restart_brings_back_no_value_of_an_interrupted_drop() {
    let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1_000));
    let (mut shard, slot) = (started(&mut disk, 1_000), name(0).slot());
    for number in 0..9_000 {
        let record = Record::new(name(number), version(1, 1), 0, b"");
        copy(&mut shard, &record, slot, true, now).unwrap();
        if number % 200 == 199 {
            run(&mut shard, &mut disk, now);
        }
    }
    shard.take_step(slot, &mut Slice::of(100), |_| {});
    run(&mut shard, &mut disk, now);
    assert_eq!(shard.store().len(), 8_900);
    assert_eq!(started(&mut disk, 1_000).store().len(), 8_900);
}

/// Regression: the values stayed in the log, with the same effect.
#[test]
fn a_drop_that_a_full_disk_has_lost_is_logged_again() {
    let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1_000));
    let mut shard = started(&mut disk, 1_000);
    let long = vec![1; 50_000];
    let put = |tag| Record::new(key(tag), version(1, 1), 0, &long);
    for record in [put(1), put(2), put(3), value(0, version(1, 1), 0)] {
        shard.apply(&record, None, now).unwrap();
        run(&mut shard, &mut disk, now);
    }
    // The entry of the drop follows these values into a segment for which the disk has no room.
    disk.is_full = true;
    assert!((4..9).any(|tag| shard.apply(&put(tag), None, now).is_err()));
    shard.take_slot(key(0).slot(), |_| {});
    run(&mut shard, &mut disk, now);
    assert!(shard.poll_dropped().is_some() && read(&shard, 0, 1_000).is_none());
    disk.is_full = false;
    compact(&mut shard, &mut disk);
    assert_eq!(read(&started(&mut disk, 1_000), 0, 1_000), None);
}

#[test]
fn a_slice_frees_only_a_few_long_values() {
    let mut shard = filled(100, 1 << 20, 0);
    shard.take_step(name(0).slot(), &mut { Slice::DROP }, |_| {});
    assert_eq!(shard.memory().records, 36);
    for expiry_ms in [0, 1_000] {
        let (mut shard, now) = (filled(40, 1 << 20, expiry_ms), Now::at_ms(5_000));
        if expiry_ms == 0 {
            let flush = Record::tombstone(
                Key::flush_tombstone(name(0).slot(), 0),
                version(2, 1),
                60_000,
            );
            shard.apply(&flush, None, now).unwrap();
        }
        for left in [32, 24, 16, 8, 0] {
            assert!(shard.poll_timeout().is_some_and(|at| at <= now.mono));
            shard.handle_timeout(now);
            assert_eq!(shard.memory().records, left);
        }
    }
}
