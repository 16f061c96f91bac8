use std::time::Duration;

use history::{Call, Outcome};

use crate::nodes::run::Run;
use crate::nodes::setup::Setup;
use crate::nodes::swarm::{Act, Profile, Swarm};

/// Three hosts without faults, whose clients have worked for a while.
fn ring(needs_majority: bool) -> Run {
    ring_of(0, needs_majority)
}

fn ring_of(seed: u64, needs_majority: bool) -> Run {
    let mut swarm = Swarm::new(0);
    let slots = swarm.setup.slots;
    swarm.setup = Setup {
        slots,
        shards: 1,
        ..Setup::new(seed, 3)
    };
    swarm.setup.doubt.needs_majority = needs_majority;
    (swarm.profile, swarm.faults) = (Profile::Ring, Vec::new());
    (swarm.is_calm, swarm.has_format_2, swarm.may_refound) = (false, false, false);
    let mut run = Run::of(swarm);
    run.workload.is_active = true;
    run.begin().unwrap();
    wait(&mut run, 8);
    run
}

fn wait(run: &mut Run, seconds: u64) {
    run.run_to(run.world.now() + Duration::from_secs(seconds))
        .unwrap();
}

#[test]
fn the_checker_rejects_a_serve_ring_under_a_partition() {
    let verdict = |is_cut: bool| {
        let mut run = ring(false);
        if is_cut {
            run.world.partition(0, 1);
            run.world.partition(0, 2);
        }
        wait(&mut run, 10);
        run.judge_objects()
    };
    assert_eq!(verdict(false), Ok(()));
    let why = verdict(true).unwrap_err();
    assert!(why.contains("is not linearizable"), "{why}");
}

#[test]
fn each_kind_of_call_gets_answers_that_the_checker_accepts() {
    let mut run = ring(true);
    wait(&mut run, 12);
    assert_eq!(run.judge_objects(), Ok(()));
    let entries = run.workload.objects.iter().flat_map(|it| &it.entries);
    let mut kinds = Vec::new();
    for entry in entries.filter(|it| matches!(it.outcome, Outcome::Answer(_))) {
        let kind = std::mem::discriminant::<Call>(&entry.call);
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    assert_eq!(kinds.len(), 10);
}

#[test]
fn lost_disks_end_the_promise_only_if_two_are_missing_at_once() {
    let mut run = ring(true);
    run.act(Act::Wipe, 0);
    wait(&mut run, 20);
    run.act(Act::Wipe, 1);
    assert!(run.workload.is_active());
    run.act(Act::Wipe, 2);
    assert!(!run.workload.is_active());
}

#[test]
fn an_owner_that_was_replaced_during_a_pause_shows_old_values_to_local_reads() {
    let mut run = ring_of(800_000_000, true);
    for node in (0..3).cycle().take(30) {
        run.world.pause(node);
        run.world.partition(node, (node + 1) % 3);
        run.world.partition(node, (node + 2) % 3);
        run.run_to(run.world.now() + Duration::from_millis(1_900))
            .unwrap();
        run.world.resume(node);
        run.world.heal_all();
        wait(&mut run, 2);
    }
    assert_eq!(run.judge_objects(), Ok(()));
    run.stale_until = Duration::ZERO;
    assert!(run.judge_objects().is_err());
}
