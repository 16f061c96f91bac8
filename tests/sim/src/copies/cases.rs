//! For each rule of known slots, a story that breaks a promise without the rule. The tests run them
//! as they are, and `sim planted` runs each with the bug that removes its rule.

use proto::doubt::DoubtRules;
use proto::planted::Bug;

use super::plan::Step::{Crash, Cut, Deliver, Fill, Notice, Start, Sync, Write};
use super::plan::{REFUSE, SERVE};
use super::story::{Outcome, Story};

pub const CASES: [(Bug, fn() -> Outcome); 10] = [
    (Bug::TermNotLogged, a_forgotten_claim_wins_no_tie),
    (
        Bug::MembershipDropped,
        a_released_host_points_to_the_new_group,
    ),
    (Bug::HalfAtOnce, a_majority_waits_for_the_last_host_to_stop),
    (Bug::HalfNever, half_of_a_group_serves_after_the_wait),
    (
        Bug::ServesBeforeMembership,
        a_claimant_waits_for_its_first_membership,
    ),
    (
        Bug::AbsentForgotten,
        a_first_membership_names_the_absent_hosts,
    ),
    (Bug::NoDismiss, a_removed_host_is_not_live),
    (
        Bug::RefusalCostsMembership,
        full_hosts_keep_their_memberships,
    ),
    (Bug::ChangeUnconfirmed, a_change_waits_for_a_majority),
    (
        Bug::StampsUnbounded,
        a_host_that_is_cut_off_stamps_below_its_successor,
    ),
];

fn a_forgotten_claim_wins_no_tie() -> Outcome {
    let mut story = Story::new(3, 1, &[0, 1], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.group(0) == [0, 2])?;
    story.take(&[Crash(0), Start(1), Crash(2), Start(2)])?;
    story.pass(3)?;
    story.write(1)?;
    story.take(&[Crash(1), Start(0)])?;
    story.expect_doubt(0)
}

fn a_released_host_points_to_the_new_group() -> Outcome {
    let mut story = Story::new(4, 2, &[0, 1], SERVE);
    story.take(&[Crash(3), Start(0), Start(1)])?;
    story.pass(300)?;
    story.write(0)?;
    story.take(&[Crash(0), Crash(1), Crash(2), Start(2), Start(3)])?;
    story.expect_doubt(2)
}

fn a_majority_waits_for_the_last_host_to_stop() -> Outcome {
    let mut story = Story::new(3, 3, &[], DoubtRules::standard(true));
    story.take(&[Crash(1), Crash(2)])?;
    story.write(0)?;
    story.take(&[Crash(0), Start(1), Start(2)])?;
    story.expect_doubt(1)?;
    story.take(&[Start(0)])?;
    story.expect_service(0)
}

fn half_of_a_group_serves_after_the_wait() -> Outcome {
    let mut story = Story::new(3, 3, &[], DoubtRules::standard(true));
    story.take(&[Crash(0), Crash(1), Crash(2), Start(1)])?;
    // The wait begins only with the second host.
    story.pass(70)?;
    story.take(&[Start(2)])?;
    story.pass(50)?;
    story.expect_doubt(1)?;
    story.pass(10)?;
    story.expect_service(1)
}

fn a_claimant_waits_for_its_first_membership() -> Outcome {
    let mut story = Story::new(2, 1, &[0], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.group(0) == [0, 1])?;
    story.take(&[Crash(1)])?;
    story.try_write(0)?;
    story.take(&[Crash(0), Start(1), Notice(1, 0)])?;
    story.expect_service(1)
}

fn a_first_membership_names_the_absent_hosts() -> Outcome {
    let mut story = Story::new(3, 2, &[0], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.is_claiming(0))?;
    story.run(|_, step| matches!(step, Deliver(0, 2) | Deliver(2, 0) | Sync(2)))?;
    story.take(&[Crash(2), Notice(1, 2), Write(1), Sync(1), Crash(1)])?;
    story.pass(1)?;
    story.take(&[Start(2)])?;
    story.expect_doubt(0)
}

fn a_removed_host_is_not_live() -> Outcome {
    let mut story = Story::new(2, 1, &[0], SERVE);
    story.take(&[Start(0)])?;
    story.run_until(|it| it.group(0) == [0])?;
    story.take(&[Crash(0), Notice(1, 0)])?;
    story.pass(3)?;
    story.try_write(1)?;
    story.take(&[Crash(1), Start(0)])?;
    story.expect_service(0)
}

fn full_hosts_keep_their_memberships() -> Outcome {
    let mut story = Story::new(3, 3, &[], REFUSE);
    story.take(&[Fill(1), Fill(2)])?;
    story.try_write(0)?;
    story.take(&[Crash(0)])?;
    story.expect_service(1)
}

fn a_change_waits_for_a_majority() -> Outcome {
    let mut story = Story::new(3, 3, &[], REFUSE);
    story.take(&[Cut(0, 1), Crash(0), Notice(2, 0)])?;
    let before = story.world.hosts[1]
        .log
        .durable_hard_state()
        .membership
        .clone();
    story.run_until(|it| it.world.hosts[1].log.durable_hard_state().membership > before)?;
    story.take(&[Cut(1, 2), Notice(2, 1)])?;
    story.pass(1)?;
    story.try_write(1)?;
    story.take(&[Start(0)])?;
    story.pass(3)?;
    story.write(0)
}

fn a_host_that_is_cut_off_stamps_below_its_successor() -> Outcome {
    let mut story = Story::new(3, 3, &[], REFUSE);
    story.take(&[Cut(0, 1), Cut(0, 2), Notice(2, 0), Notice(1, 0)])?;
    let is_elsewhere = |_: &Story, step| !matches!(step, Notice(0, _));
    story.run(is_elsewhere)?;
    story.take(&[Write(1)])?;
    story.run(is_elsewhere)?;
    // The wall clocks pass the head start of host 1.
    story.world.left.ticks -= 2;
    story.take(&[Write(0)])
}
