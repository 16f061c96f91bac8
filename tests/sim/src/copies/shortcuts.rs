//! For each rule of ranks and confirmed reads, a story that breaks a promise without the rule. The
//! tests run them as they are, and `sim planted` runs each with the shortcut that removes its rule.
//!
//! Each story begins with three hosts in sync, of which host 0 serves. Both keys have a value.

use proto::message::copies::Request;
use proto::planted::Shortcut;
use replication::Copies as _;

use super::plan::Change::{self, SetBoth, SetFirst, SetSecond};
use super::plan::Step::{
    self, Crash, Cut, Deliver, Free, Notice, Read, Skip, Stall, Start, Sync, SyncFirst,
};
use super::replay;
use super::story::{Outcome, Story};
use super::world::{Content, Number};

pub const STORIES: [(Shortcut, fn() -> Outcome); 14] = [
    (
        Shortcut::MergesCopies,
        a_write_with_an_outdated_read_stays_out,
    ),
    (Shortcut::NoPartialBit, half_of_a_page_is_not_served),
    (Shortcut::NoGapCheck, a_write_after_a_gap_wins_no_claim),
    (
        Shortcut::RankByStamp,
        a_write_that_readers_have_missed_stays_out,
    ),
    (
        Shortcut::RankByMembership,
        a_membership_alone_raises_no_rank,
    ),
    (
        Shortcut::PartialHasNoRank,
        a_partial_copy_stands_for_its_writes,
    ),
    (
        Shortcut::ServesBeforeSync,
        a_claimant_waits_for_a_majority_in_sync,
    ),
    (
        Shortcut::TombstoneForForget,
        replay::a_forgotten_record_hides_no_older_one,
    ),
    (
        Shortcut::PositionFromRecords,
        replay::a_position_outlasts_its_record,
    ),
    (Shortcut::GoesOnAfterDrop, dropped_writes_end_the_term),
    (Shortcut::ForgetsNewWrites, a_page_removes_no_new_write),
    (
        Shortcut::ReplayByVersion,
        replay::a_lower_version_outlasts_a_restart,
    ),
    (
        Shortcut::NoGapCheckInRepair,
        a_write_that_is_lost_during_a_repair_is_noticed,
    ),
    (
        Shortcut::MirrorsLostDiskAtOnce,
        a_lost_disk_revives_no_replaced_owner,
    ),
];

fn a_write_with_an_outdated_read_stays_out() -> Outcome {
    let mut story = Story::ranked();
    write_alone(&mut story, SetFirst)?;
    story.expect_service(1)?;
    write(&mut story, 1, SetSecond)?;
    story.take(&[Crash(1), Start(0)])?;
    story.expect_service(0)
}

fn half_of_a_page_is_not_served() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[
        Crash(1),
        Notice(0, 1),
        Step::Change(0, SetBoth),
        Sync(0),
        Start(1),
    ])?;
    story.wait(&[Deliver(0, 2)], |it| {
        it.world.hosts[1].log.is_storing(it.cast.slot)
    })?;
    while story.world.hosts[1].log.is_writing(&story.cast.keys[0])
        && story.world.hosts[1].log.is_writing(&story.cast.keys[1])
    {
        story.take(&[SyncFirst(1)])?;
    }
    story.take(&[Crash(0), Notice(2, 0), Crash(1), Start(1)])?;
    story.expect_service(1)
}

fn a_write_after_a_gap_wins_no_claim() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[
        Step::Change(0, SetFirst),
        Skip(0, 1),
        Step::Change(0, SetSecond),
    ])?;
    story.take(&[Deliver(0, 1), Sync(1), Crash(0), Notice(2, 0)])?;
    story.expect_service(1)
}

fn a_write_that_readers_have_missed_stays_out() -> Outcome {
    let mut story = Story::ranked();
    write_alone(&mut story, SetFirst)?;
    story.expect_service(1)?;
    story.take(&[Crash(1), Start(0)])?;
    story.expect_service(0)
}

fn a_membership_alone_raises_no_rank() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[Crash(2)])?;
    write(&mut story, 0, SetFirst)?;
    let old = story.world.hosts[2]
        .log
        .durable_hard_state()
        .membership
        .clone();
    story.take(&[Crash(0), Start(2)])?;
    story.wait(&[], |it| {
        it.world.hosts[2].log.durable_hard_state().membership > old
    })?;
    story.take(&[Crash(1), Notice(2, 1), Start(0)])?;
    story.expect_service(0)
}

fn a_partial_copy_stands_for_its_writes() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[Crash(2)])?;
    write(&mut story, 0, SetFirst)?;
    story.take(&[Step::Change(0, SetSecond), Sync(0), Crash(1), Start(1)])?;
    story.wait(&[], |it| {
        it.world.hosts[1]
            .log
            .durable_rank()
            .is_some_and(|it| !it.is_whole())
    })?;
    story.take(&[Crash(0), Notice(1, 0), Start(2)])?;
    story.pass(3)?;
    story.take(&[Start(0)])?;
    story.expect_service(0)
}

fn a_claimant_waits_for_a_majority_in_sync() -> Outcome {
    let mut story = Story::ranked();
    let old = story.world.hosts[1].log.durable_rank();
    write_alone(&mut story, SetFirst)?;
    story.wait(&[], |it| it.world.hosts[1].log.durable_rank() > old)?;
    story.take(&[Crash(1), Notice(2, 1), Start(0)])?;
    story.expect_service(0)
}

fn dropped_writes_end_the_term() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[
        Step::Change(0, SetFirst),
        Deliver(0, 1),
        Sync(1),
        Stall(0),
        Free(0),
    ])?;
    story.wait(&[], |it| it.serves(0))?;
    story.take(&[Step::Change(0, SetSecond)])?;
    story.run(|_, step| matches!(step, Deliver(0, 1) | Sync(1)))?;
    story.take(&[Crash(0), Notice(2, 0)])?;
    story.expect_service(1)
}

fn a_page_removes_no_new_write() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[Crash(1)])?;
    write(&mut story, 0, SetFirst)?;
    story.take(&[Start(1)])?;
    story.wait(&[], is_comparing)?;
    // Host 1 lists the new write while the disk of host 0 does not have it yet.
    story.take(&[Step::Change(0, SetSecond)])?;
    story.run(|_, step| matches!(step, Deliver(0, 1) | Sync(1)))?;
    story.run(|_, step| !matches!(step, Sync(0) | Deliver(0, 2)))?;
    story.run(|_, step| step != Deliver(0, 2))?;
    story.take(&[Crash(0), Notice(2, 0)])?;
    story.expect_service(1)
}

/// Regression: the repair left the key to the stream, and host 1 took the rank of a write that it lacked.
fn a_write_that_is_lost_during_a_repair_is_noticed() -> Outcome {
    let mut story = Story::ranked();
    story.take(&[Crash(1)])?;
    write(&mut story, 0, SetFirst)?;
    story.take(&[Start(1)])?;
    story.wait(&[], is_comparing)?;
    story.run(|_, step| step == Deliver(0, 1))?;
    story.take(&[Step::Change(0, SetSecond), Skip(0, 1)])?;
    story.run(|_, step| step != Sync(0))?;
    story.run(|_, _| true)?;
    story.take(&[Crash(0)])?;
    story.expect_service(1)
}

/// Regression: host 2 forgot the term of host 1 with its disk, and gave host 0 a majority again.
fn a_lost_disk_revives_no_replaced_owner() -> Outcome {
    let (mut story, held) = (Story::ranked(), [Notice(0, 1), Notice(0, 2)]);
    story.take(&[Cut(0, 1), Cut(0, 2)])?;
    story.wait(&held, |it| it.serves(1))?;
    story.take(&[Step::Change(1, SetFirst)])?;
    story.run(|_, step| !held.contains(&step))?;
    story.take(&[Step::Wipe(2), Cut(1, 2), Step::Heal(0, 2), Start(2)])?;
    let is_mirrored = |it: &Story| {
        it.world.hosts[2]
            .log
            .durable_rank()
            .is_some_and(|it| it.is_whole())
    };
    story.wait(&held[..1], |it| !it.serves(0) || is_mirrored(it))?;
    story.run(|_, step| step != held[0])?;
    if story.serves(0) {
        story.take(&[Read(0)])?;
        story.run(|_, step| step != held[0])?;
    }
    story.take(&[Step::Heal(0, 1), Step::Heal(1, 2)])?;
    story.expect_service(0)
}

/// Both replicas have a write that the owner's hanging disk lacks, and are no longer in sync.
#[test]
fn an_owner_that_loses_its_last_write_leaves_a_whole_copy() -> Outcome {
    let mut story = Story::ranked();
    let try_write = |story: &mut Story| {
        if story.serves(0)
            && !story.world.hosts[0]
                .machine
                .holds_up_writes(story.cast.slot)
        {
            story.take(&[Step::Change(0, SetFirst)])?;
        }
        let until = story.world.hosts[0].clock + std::time::Duration::from_millis(100);
        story.wait(&[Sync(0)], |it| it.world.hosts[0].clock >= until)
    };
    try_write(&mut story)?;
    story.take(&[Step::Change(0, SetSecond), Skip(0, 1), Skip(0, 2)])?;
    // After a second, the owner begins to repair both copies, and sends them its writes again.
    for _ in 0..25 {
        story.world.left.writes += 1;
        try_write(&mut story)?;
    }
    story.take(&[Crash(0), Start(0)])?;
    story.expect_service(0)
}

/// Lets a host write, and waits for the acknowledgement.
fn write(story: &mut Story, number: Number, change: Change) -> Outcome {
    story.wait(&[], |it| it.serves(number))?;
    let answered = story.world.history.answered;
    story.take(&[Step::Change(number, change)])?;
    story.run(|_, _| true)?;
    assert!(
        story.world.history.answered > answered,
        "the write has no answer"
    );
    Ok(())
}

/// Host 0 crashes with a write that only its own disk has.
fn write_alone(story: &mut Story, change: Change) -> Outcome {
    story.take(&[
        Step::Change(0, change),
        Sync(0),
        Crash(0),
        Notice(1, 0),
        Notice(2, 0),
    ])
}

/// Whether a digest is on its way from host 0 to host 1.
pub(super) fn is_comparing(story: &Story) -> bool {
    let mut packets = story.world.links.get(&(0, 1)).into_iter().flatten();
    packets.any(
        |it| matches!(&it.content, Content::Request(it) if matches!(**it, Request::Compare { .. })),
    )
}
