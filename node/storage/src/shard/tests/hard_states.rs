//! Hard states on their way through a log that is compacted, runs full or fails.

use proto::membership::{GROUP_HOSTS_MAX, HardState, Membership, Term};
use proto::peer::NodeName;

use super::*;
use crate::wal::disk::{DiskErrorKind, DiskOp};

const SLOT: Slot = Slot::new(5);

pub(super) fn with_membership(counter: u64) -> HardState {
    let (name, term) = (NodeName::parse("a:1").unwrap(), Term { counter, tie: 3 });
    let group = [name.clone()].into();
    HardState {
        floor: 0,
        term,
        membership: Some(Membership {
            term,
            step: 4,
            origin: 5,
            group,
        }),
        name: Some(name),
        is_void: counter & 1 != 0,
        is_stale: counter & 2 != 0,
    }
}

fn fresh() -> (Shard, MemoryDisk, Now) {
    let mut disk = MemoryDisk::default();
    (started(&mut disk, 1_000), disk, Now::at_ms(1_000))
}

fn assert_survives(shard: &Shard, disk: &MemoryDisk) {
    let again = started(&mut disk.clone(), 1_000);
    assert!(Slot::all().all(|slot| again.hard_state(slot) == shard.hard_state(slot)));
    assert_eq!(
        (again.has_memberships(), again.stamp()),
        (shard.has_memberships(), shard.stamp())
    );
}

#[test]
fn without_a_log_a_hard_state_is_synced_at_once() {
    let mut shard = Shard::new(CONFIG);
    assert_eq!(
        shard.set_hard_state(SLOT, with_membership(1)),
        shard.hard_states_synced()
    );
    assert!(shard.has_memberships() && *shard.hard_state(SLOT) == with_membership(1));
    shard.set_hard_state(SLOT, HardState::default());
    assert!(!shard.has_memberships() && !shard.is_stuck());
}

#[test]
fn the_longest_hard_state_fits_the_smallest_segment_and_a_stop_writes_it() {
    let (mut shard, mut disk, now) = fresh();
    let host = vec!["h".repeat(63); 4].join(".");
    let name = |port| NodeName::parse(&format!("{host}:{port}")).unwrap();
    let mut longest = with_membership(1);
    longest.membership.as_mut().unwrap().group =
        (10_000..).take(GROUP_HOSTS_MAX).map(name).collect();
    for slot in Slot::all() {
        shard.set_hard_state(slot, longest.clone());
    }
    let ticket = shard.set_hard_state(SLOT, HardState::default());
    shard.close_log();
    assert!(!shard.is_log_at_rest() && !shard.is_storing(SLOT));
    run(&mut shard, &mut disk, now);
    assert!(shard.is_log_at_rest() && shard.hard_states_synced() == ticket);
    assert_survives(&shard, &disk);
}

#[test]
fn an_unchanged_hard_state_is_synced_with_the_stamp_whatever_fsync_says() {
    let (mut disk, now, sync) = (MemoryDisk::default(), Now::at_ms(1_000), SyncPolicy::Never);
    let mut shard = Shard::with_log(CONFIG, LogConfig { sync, ..LOG }, None, &[]);
    run(&mut shard, &mut disk, now);
    for stamp in [7, 8] {
        shard.observe(stamp);
        let ticket = shard.set_hard_state(SLOT, with_membership(1));
        while shard.hard_states_synced() < ticket {
            let job = shard.poll_job(now).unwrap();
            let is_sync = matches!(job.op, DiskOp::Sync { .. });
            shard.handle_disk(disk.carry_out(job), now);
            assert_eq!(shard.hard_states_synced() == ticket, is_sync);
        }
        assert_eq!(shard.appended(), shard.committed());
        assert_survives(&shard, &disk);
    }
}

#[test]
fn compaction_keeps_the_last_hard_states_and_comes_to_rest() {
    let (mut shard, mut disk, now) = fresh();
    for slot in Slot::all() {
        shard.set_hard_state(slot, with_membership(u64::from(slot.number() % 900)));
    }
    for counter in 0..400 {
        shard.set_hard_state(SLOT, with_membership(counter));
        run(&mut shard, &mut disk, now);
    }
    let moved = compact(&mut shard, &mut disk);
    assert!(moved > 0 && shard.poll_timeout().is_none());
    assert!(matches!(shard.phase(), Phase::Open(log) if log.segments_freed > 20));
    assert_survives(&shard, &disk);
}

#[test]
fn deletes_leave_room_for_hard_states_and_refused_ones_are_retried() {
    let (mut shard, mut disk, now) = fresh();
    shard.set_hard_state(SLOT, with_membership(0));
    disk.is_full = true;
    // Compaction frees the padding of small batches, so only live tombstones can use up the room.
    let is_refused = |number: u32| {
        let tombstone = Record::tombstone(Key::from_name(number.to_string()), version(1_000, 1), 0);
        let is_taken = shard.apply(&tombstone, None, now).is_ok();
        if number % 40 == 39 || !is_taken {
            compact(&mut shard, &mut disk);
        }
        !is_taken && shard.apply(&tombstone, None, now).is_err()
    };
    assert!((0..10_000).any(is_refused));
    assert!(!shard.is_stuck());
    let tickets = [1, 2, 3, 4].map(|counter| {
        let ticket = shard.set_hard_state(SLOT, with_membership(counter));
        run(&mut shard, &mut disk, now);
        ticket
    });
    assert!((tickets[0]..tickets[3]).contains(&shard.hard_states_synced()));
    assert!(shard.is_stuck() && shard.is_log_at_rest());
    disk.is_full = false;
    run(&mut shard, &mut disk, Now::at_ms(9_000));
    assert!(!shard.is_stuck() && shard.hard_states_synced() >= tickets[3]);
    assert_survives(&shard, &disk);
}

#[test]
fn hard_states_that_were_dropped_with_their_segment_are_appended_again() {
    let (mut shard, mut disk, now) = fresh();
    disk.is_full = true;
    let set = |number| shard.set_hard_state(Slot::new(number), with_membership(number.into()));
    let ticket = (0..900).map(set).max().unwrap();
    run(&mut shard, &mut disk, now);
    assert!(shard.poll_dropped().is_some() && shard.is_stuck());
    assert_eq!(shard.hard_states_synced(), 0);
    disk.is_full = false;
    compact(&mut shard, &mut disk);
    assert!(shard.hard_states_synced() >= ticket);
    assert_survives(&shard, &disk);
}

#[test]
fn a_hard_state_outlasts_a_stall_but_not_a_broken_disk() {
    for (error, heals) in [(DiskErrorKind::Full, true), (DiskErrorKind::Broken, false)] {
        let (mut shard, mut disk, now) = fresh();
        disk.write_error = Some(error);
        let ticket = shard.set_hard_state(SLOT, with_membership(1));
        run(&mut shard, &mut disk, now);
        assert!(shard.is_stuck() && shard.hard_states_synced() < ticket);
        disk.write_error = None;
        compact(&mut shard, &mut disk);
        assert_eq!(shard.hard_states_synced() == ticket, heals);
        assert_eq!(started(&mut disk, 5_000).has_memberships(), heals);
    }
}

#[test]
fn a_log_beyond_the_cap_opens_if_it_has_memberships_and_its_slot_goes_in_steps() {
    let ((mut shard, mut disk, now), slot) = (fresh(), Slot::of_name(b"tag"));
    for number in 0..20_000 {
        let key = Key::from_name(format!("{{tag}}{number}"));
        let record = Record::new(key, version(1, 1), 0, b"");
        copy(&mut shard, &record, slot, true, now).unwrap();
        if number % 200 == 199 {
            run(&mut shard, &mut disk, now);
        }
    }
    let mut without_membership = Shard::with_log(CONFIG, LOG, None, &disk.files());
    run(&mut without_membership, &mut disk, now);
    assert!(matches!(
        without_membership.phase(),
        Phase::Failed(RecoveryError::Memory { .. })
    ));
    shard.set_hard_state(slot, with_membership(0));
    run(&mut shard, &mut disk, now);
    let mut shard = started(&mut disk, 1_000);
    while let left @ 1.. = shard.store().len() {
        shard.take_step(slot, &mut { Slice::DROP }, |_| {});
        assert!((1..=Slice::DROP.records() as u64).contains(&(left - shard.store().len())));
        run(&mut shard, &mut disk, now);
    }
    let shard = started(&mut disk, 1_000);
    assert!(shard.has_memberships() && shard.store().is_empty());
}
