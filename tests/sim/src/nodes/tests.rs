//! Tests of the simulator itself: a ring forms, acknowledged writes survive, faults take effect,
//! and a seed always gives the same run.

mod applications;
mod census;
mod forget;
mod joins;
mod lookups;
mod merge;
mod overlaps;
mod rest;
mod roster;
mod set_aside;
mod standstill;
mod sweep;

use std::time::Duration;

use engine::request::Ticket;
use harness::rounds::sweep;
use proto::chord::invariant::is_ideal;
use proto::key::Key;
use proto::message::{Answer, Request};

use super::campaign::Campaign;
use super::{Asked, DiskMood, FaultKind, NodeEvent, NodeState, Path, Setup, World};

fn key(number: u8) -> Key {
    Key::from_bytes([number; 32])
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Nodes that have formed a ring.
fn ring(setup: Setup) -> World {
    let nodes = setup.nodes;
    let mut world = World::new(setup);
    for node in 0..nodes {
        let bootstrap = if node == 0 { vec![] } else { vec![0] };
        world.start(node, &bootstrap);
    }
    settle(&mut world, nodes);
    world
}

/// Waits until `members` members form an ideal ring.
fn settle(world: &mut World, members: usize) {
    let until = world.now() + seconds(60);
    while world.now() < until {
        world.run_for(Duration::from_millis(100));
        let mut states = world.member_states();
        states.retain(|state| state.live);
        if states.len() == members && is_ideal(&states, world.setup().params.successors.into()) {
            return;
        }
    }
    panic!(
        "no ideal ring of {members} members: {:?}",
        world.member_states()
    );
}

fn answer(world: &mut World, ticket: Ticket) -> Option<Answer<Vec<u8>>> {
    let until = world.now() + seconds(6);
    while world.now() < until {
        while let Some((_, answered, answer)) = world.poll_answer() {
            if answered == ticket {
                return Some(answer);
            }
        }
        world.run_for(Duration::from_millis(1));
    }
    None
}

fn ask(world: &mut World, node: usize, request: Request<Vec<u8>>) -> Answer<Vec<u8>> {
    let shard = request.key.as_bytes()[0] % 2;
    let ticket = world
        .ask(node, shard, Asked::Key(request))
        .expect("the node serves");
    answer(world, ticket).expect("requests end by their deadline")
}

fn put(world: &mut World, node: usize, number: u8) -> Answer<Vec<u8>> {
    ask(world, node, Request::put(key(number), 0, vec![number; 100]))
}

fn get(world: &mut World, node: usize, number: u8) -> Answer<Vec<u8>> {
    ask(world, node, Request::get(key(number)))
}

#[test]
fn a_ring_forms_and_serves_from_every_node() {
    let mut world = ring(Setup::new(1, 3));
    for number in 0..20 {
        let stored = put(&mut world, usize::from(number) % 3, number);
        assert!(matches!(stored, Answer::Stored(_)), "{stored:?}");
        for node in 0..3 {
            let found = get(&mut world, node, number);
            assert!(
                matches!(&found, Answer::Value(found) if found.value[..] == [number; 100]),
                "{found:?}"
            );
        }
    }
}

#[test]
fn what_is_acknowledged_survives_cuts_of_the_power() {
    for seed in 0..20 {
        let mut world = ring(Setup::new(seed, 1));
        let mut acknowledged = Vec::new();
        for number in 0..30 {
            if let Answer::Stored(_) = put(&mut world, 0, number) {
                acknowledged.push(number);
            }
            if number % 10 == 9 {
                let lost = key(number + 100);
                world.ask(0, 1, Asked::Key(Request::delete(lost)));
                assert!(world.cut_power(0));
                assert_eq!(world.state(0), NodeState::Off);
                world.start(0, &[]);
                settle(&mut world, 1);
            }
        }
        assert_eq!(acknowledged.len(), 30);
        for number in acknowledged {
            let found = get(&mut world, 0, number);
            assert!(matches!(found, Answer::Value(_)), "{found:?}");
        }
        assert_eq!(world.tally().of(FaultKind::PowerCut), 3);
    }
}

#[test]
fn a_partition_is_felt_and_heals() {
    let mut world = ring(Setup::new(3, 4));
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        assert!(world.partition(a, b));
    }
    world.run_for(seconds(40));
    let states = world.member_states();
    assert!(!is_ideal(&states, 4), "each side forms a ring of its own");
    world.heal_all();
    settle(&mut world, 4);
    let tally = world.tally();
    assert_eq!(tally.of(FaultKind::Partition), 4);
    assert!(tally.of(FaultKind::HeldMessage) > 0);
}

#[test]
fn requests_to_an_owner_that_is_not_heard_end_by_their_deadline() {
    let mut world = ring(Setup::new(4, 2));
    for number in 0..8 {
        get(&mut world, 0, number);
    }
    world.cut_one_way(1, 0);
    for number in 0..8 {
        put(&mut world, 0, number);
        get(&mut world, 0, number);
    }
    assert!(world.tally().of(FaultKind::HeldMessage) > 0);
    assert!(world.is_cut(1, 0) && !world.is_cut(0, 1));
}

#[test]
fn nodes_come_and_go_in_every_way() {
    let mut world = ring(Setup::new(5, 4));
    assert!(world.leave(1));
    world.run_for(seconds(15));
    let mut node_events = std::iter::from_fn(|| world.poll_event());
    let stopped = NodeEvent::Stopped {
        node: 1,
        gracefully: true,
    };
    assert!(node_events.any(|event| event == stopped));
    settle(&mut world, 3);
    assert!(world.kill(2));
    settle(&mut world, 2);
    assert!(world.pause(3));
    world.run_for(seconds(3));
    world.resume(3);
    assert!(world.wipe(1));
    world.start(1, &[0, 3]);
    world.start(2, &[3]);
    settle(&mut world, 4);
    assert!(world.break_links(0, 1) > 0);
    settle(&mut world, 4);
}

/// The records that all nodes have sent as copies, and those that one node has.
fn moved_and_held(world: &World, node: usize) -> (u64, u64) {
    let nodes = 0..world.setup().nodes;
    let shards = nodes.flat_map(|node| (0..2).filter_map(move |shard| world.core(node, shard)));
    let moved = shards.map(|core| core.counters().copied_records).sum();
    let own = (0..2).filter_map(|shard| world.core(node, shard));
    (moved, own.map(|core| core.shard().store().len()).sum())
}

#[test]
#[ignore = "long: simulates a ring with many records"]
fn a_join_moves_hardly_more_records_than_the_new_node_has_to_hold() {
    let (mut moved, mut held) = (0, 0);
    for seed in 0..5 {
        let mut world = World::new(Setup::new(seed, 5));
        for node in 0..4 {
            world.start(node, if node == 0 { &[] } else { &[0] });
        }
        settle(&mut world, 4);
        for number in 0..=255 {
            let stored = put(&mut world, usize::from(number) % 4, number);
            assert!(matches!(stored, Answer::Stored(_)), "{stored:?}");
        }
        world.run_for(seconds(30));
        let (before, _) = moved_and_held(&world, 4);
        world.start(4, &[0]);
        settle(&mut world, 5);
        world.run_for(seconds(60));
        let (after, own) = moved_and_held(&world, 4);
        (moved, held) = (moved + after - before, held + own);
    }
    assert!(held > 300, "{held}");
    assert!(moved * 10 <= held * 13, "{moved} records for {held}");
}

#[test]
fn one_seed_gives_one_run() {
    let run = |seed| {
        let mut setup = Setup::new(seed, 4);
        let used = Vec::from_iter((0..200).map(|number| key(number).slot()));
        setup.slots = (setup.slots.iter().copied())
            .filter(|slot| slot.number().is_multiple_of(sweep(17, 1)) || used.contains(slot))
            .collect();
        setup.path = Path {
            slow_one_in: 20,
            duplicate_one_in: 10,
            ..Path::default()
        };
        setup.disk = DiskMood {
            slow_one_in: 10,
            ..DiskMood::default()
        };
        let mut world = World::new(setup);
        world.hash();
        for node in 0..4 {
            world.start(node, if node == 0 { &[] } else { &[0] });
            world.set_stalls(node, 50, Duration::from_millis(20));
            world.set_mail(node, 5, Duration::from_millis(5));
        }
        world.run_to(seconds(10));
        for number in 0..200u8 {
            let request = Request::put(key(number), 0, vec![number; 100]);
            world.ask(usize::from(number) % 4, number % 2, Asked::Key(request));
            world.run_for(Duration::from_millis(2));
        }
        world.kill(3);
        world.cut_power(1);
        world.run_for(seconds(5));
        for kind in [
            FaultKind::SlowMessage,
            FaultKind::Duplicate,
            FaultKind::Reordered,
            FaultKind::SlowDisk,
            FaultKind::Stall,
            FaultKind::SlowMail,
        ] {
            assert!(world.tally().of(kind) > 0, "{kind:?}");
        }
        (world.digest(), world.steps(), *world.tally())
    };
    let (first, again, other) = (run(7), run(7), run(8));
    assert_eq!(first, again);
    assert_ne!(first.0, other.0);
}

/// Runs a few seeds from this one on, or a quarter of `CHORDITE_SEEDS`. Returns the number of
/// histories that were judged.
fn pass_seeds(from: u64) -> u64 {
    let count = std::env::var("CHORDITE_SEEDS").map_or(4, |it| it.parse::<u64>().unwrap() / 4);
    let threads = 1;
    let totals = Campaign {
        from,
        count,
        threads,
    }
    .run(|_| ());
    assert!(totals.failures.is_empty(), "{:#?}", totals.failures);
    totals.judged.histories
}

#[test]
fn open_rings_keep_the_promises_of_rings_that_merge() {
    pass_seeds(700_000_001);
}

#[test]
fn histories_are_linearizable_with_leases_and_clocks_of_different_rates() {
    assert!(pass_seeds(600_000_001) > 0);
}

#[test]
fn writes_are_linearizable_with_local_reads() {
    assert!(pass_seeds(800_000_001) > 0);
}

#[test]
fn histories_are_linearizable_with_distrusted_hosts() {
    assert!(pass_seeds(900_000_001) > 0);
}
