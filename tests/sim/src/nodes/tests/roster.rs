//! The hosts that whole nodes show as down.

use engine::cluster::roster::Roster;
use engine::core::Core;
use proto::kademlia::KademliaConfig;
use proto::slot::Slot;
use proto::time::Now;

use super::{Setup, World, ring, seconds, settle};
use crate::nodes::host::Input;

fn rings(nodes: usize) -> impl Iterator<Item = World> {
    rings_with(nodes, |_| {})
}

fn rings_with(nodes: usize, change: fn(&mut Setup)) -> impl Iterator<Item = World> {
    (0..harness::rounds::sweep(2, 4)).map(move |seed| {
        println!("seed {seed}");
        let mut setup = Setup::new(seed, nodes);
        (setup.shards, setup.doubt.needs_majority) = (2, seed % 2 == 1);
        // The roster is about hosts, and each event costs time for every slot.
        setup.slots = Slot::all().step_by(17).collect();
        change(&mut setup);
        let mut world = ring(setup);
        world.run_for(seconds(5));
        world
    })
}

fn roster(world: &World, node: usize) -> &Roster {
    world.core(node, 0).unwrap().roster().unwrap()
}

fn exclusion(world: &World, node: usize) -> Option<String> {
    roster(world, node).exclusion(world.clocks(node).mono)
}

pub(super) fn forget_last(core: &mut Core, now: Now) {
    let last = core.roster().unwrap().down().last().unwrap().0.clone();
    core.forget(&last, now);
}

fn down(world: &World, node: usize) -> Vec<usize> {
    let roster = roster(world, node);
    let number = |host| world.names.iter().position(|it| it == host).unwrap();
    roster.down().map(|(host, _)| number(host)).collect()
}

fn call(world: &mut World, node: usize, input: fn(&mut Core, Now)) {
    world.tell(node, |_| Input::Engine(input)).unwrap();
    world.run_for(seconds(10));
}

#[test]
fn a_host_of_three_is_down_until_it_returns() {
    for mut world in rings(3) {
        for fail in [World::kill, World::cut_power, World::pause, World::leave] {
            assert!(fail(&mut world, 2));
            world.run_for(seconds(120));
            call(&mut world, 0, Core::handle_in_sync);
            assert_eq!([down(&world, 0), down(&world, 1)], [[2], [2]]);
            world.resume(2);
            world.start(2, &[0]);
            world.run_for(seconds(30));
            assert!((0..3).all(|node| down(&world, node).is_empty()));
        }
    }
}

#[test]
fn a_host_of_four_is_down_until_its_copies_are_replaced() {
    for mut world in rings(4) {
        world.kill(3);
        world.run_for(seconds(120));
        assert_eq!(down(&world, 0), [3]);
        call(&mut world, 0, Core::handle_in_sync);
        assert!(down(&world, 0).is_empty());
    }
}

#[test]
fn a_host_that_was_off_learns_of_a_forgotten_one_which_may_return_and_fail_again() {
    for mut world in rings(3) {
        world.kill(1);
        world.kill(2);
        world.run_for(seconds(20));
        call(&mut world, 0, forget_last);
        assert_eq!(down(&world, 0), [1]);
        world.start(1, &[0]);
        world.run_for(seconds(20));
        assert!((0..2).all(|node| down(&world, node).is_empty()));
        world.start(2, &[0]);
        world.run_for(seconds(20));
        world.kill(2);
        world.run_for(seconds(20));
        assert_eq!([down(&world, 0), down(&world, 1)], [[2], [2]]);
    }
}

/// Regression: each `Notify` of such a host won back its place, and nobody served its slots.
#[test]
fn a_host_that_cannot_be_dialled_stays_out_of_the_ring_and_learns_why() {
    for mut world in rings(3) {
        world.close_to(2, vec![0, 1]);
        world.run_for(seconds(10));
        for _ in 0..100 {
            world.run_for(seconds(1) / 10);
            let states = world.member_states();
            assert!(
                states[..2]
                    .iter()
                    .all(|it| it.predecessor != Some(states[2].id))
            );
        }
        assert_eq!([down(&world, 0), down(&world, 1)], [[2], [2]]);
        let cause = exclusion(&world, 2).unwrap();
        assert!(cause.contains("the port is closed"), "{cause}");
        world.close_to(2, Vec::new());
        settle(&mut world, 3);
    }
}

#[test]
fn a_host_that_cannot_dial_stops_no_slot_of_the_others_when_it_returns() {
    for mut world in rings(3) {
        (0..2).for_each(|node| world.close_to(node, vec![2]));
        world.run_for(seconds(20));
        let served = |world: &World| {
            let shards = (0..2).flat_map(|node| (0..2).map(move |shard| (node, shard)));
            let reports =
                shards.map(|(node, shard)| world.core(node, shard).unwrap().copies_report());
            reports.map(|it| it.served).sum::<u64>()
        };
        let all = world.setup().slots.len() as u64;
        assert_eq!(served(&world), all);
        (0..2).for_each(|node| world.close_to(node, Vec::new()));
        let is_alone = |world: &World| world.core(2, 0).unwrap().replica().lacks_hosts();
        while is_alone(&world) {
            assert_eq!(served(&world), all);
            world.run_for(seconds(1) / 200);
        }
        settle(&mut world, 3);
    }
}

/// Regression: it answered as a member, so the others cleared its fault, and later dropped it.
#[test]
fn a_host_that_cannot_dial_stays_down_and_learns_why() {
    let kademlia = rings_with(4, |it| it.kademlia = Some(KademliaConfig::default()));
    for mut world in rings(4).take(2).chain(kademlia.take(2)) {
        (0..3).for_each(|node| world.close_to(node, vec![3]));
        world.run_for(seconds(60));
        call(&mut world, 0, Core::handle_in_sync);
        for _ in 0..50 {
            world.run_for(seconds(1) / 5);
            assert!(
                (0..3).all(|node| down(&world, node) == [3] && exclusion(&world, node).is_none())
            );
            assert!(
                exclusion(&world, 3)
                    .unwrap()
                    .contains("this node cannot dial")
            );
        }
        (0..3).for_each(|node| world.close_to(node, Vec::new()));
        world.run_for(seconds(30));
        assert!((0..4).all(|node| down(&world, node).is_empty()));
    }
}

#[test]
fn a_new_bootstrapper_that_cannot_dial_is_down_while_it_runs_and_says_why() {
    let mut setup = Setup::new(1, 3);
    setup.slots = Slot::all().step_by(97).collect();
    let mut world = World::new(setup);
    for node in 0..2 {
        world.start(node, &[0, 1, 2]);
        world.close_to(node, vec![2]);
    }
    world.run_for(seconds(30));
    assert!(down(&world, 0).is_empty());
    world.start(2, &[0, 1]);
    world.run_for(seconds(40));
    assert_eq!([down(&world, 0), down(&world, 1)], [[2], [2]]);
    let why = world.core(2, 0).unwrap().ring().unwrap().explain_waiting();
    assert!(why.unwrap().contains("this node cannot dial it"));
    world.kill(2);
    world.run_for(seconds(10));
    assert!(down(&world, 0).is_empty());
}

#[test]
fn a_member_that_is_no_neighbour_any_more_is_not_down() {
    let mut setup = Setup::new(1, 10);
    (setup.params.successors, setup.slots) = (3, Slot::all().step_by(97).collect());
    let mut world = World::new(setup);
    for node in 0..10 {
        world.start(node, &[0][..node.min(1)]);
        world.run_for(seconds(10));
        assert!((0..=node).all(|it| down(&world, it).is_empty()));
    }
    assert!(roster(&world, 0).misses_hosts());
    world.run_for(seconds(60));
    call(&mut world, 0, Core::handle_in_sync);
    assert!(!roster(&world, 0).misses_hosts());
}

/// Regression: the search for other rings went through it without end, and witnesses kept asking
/// each other about it.
#[test]
fn a_forgotten_host_is_not_dialled() {
    for mut world in rings(4).take(2) {
        world.kill(2);
        world.run_for(seconds(10));
        call(&mut world, 0, forget_last);
        world.run_for(seconds(90));
        for _ in 0..30 {
            world.run_for(seconds(1));
            for (node, shard) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                let mut tried = world.core(node, shard).unwrap().peers().states();
                assert!(
                    tried.all(|(host, _)| *host != world.names[2]),
                    "{node}/{shard}"
                );
            }
        }
    }
}
