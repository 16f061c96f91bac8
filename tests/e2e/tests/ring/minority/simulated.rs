//! Simulated lookups on the sides of a partition, and beside hosts that are down.

use harness::deadline::{millis, secs};
use proto::message::{Answer, FailureCode, LookupMode};
use sim::nodes::{Asked, Setup, World};

/// Regression: a host that was cut off named itself the owner of every key.
#[test]
fn only_the_larger_side_of_a_partition_names_owners() {
    for minority in 1..=2 {
        let mut world = five_hosts(true);
        part(&mut world, minority);
        for node in 0..HOSTS {
            let wanted = if node < minority { 0 } else { LOOKUPS };
            assert_eq!(owners_named(&mut world, node), wanted, "node {node}");
        }
        world.heal_all();
        world.run_for(secs(30));
        assert_eq!(owners_named(&mut world, 0), LOOKUPS);
    }
}

#[test]
fn a_host_that_needs_no_majority_names_owners_alone() {
    let mut world = five_hosts(false);
    part(&mut world, 1);
    assert_eq!(owners_named(&mut world, 0), LOOKUPS);
}

#[test]
fn hosts_that_are_down_leave_slots_in_doubt_and_fail_no_lookup() {
    let mut world = five_hosts(true);
    assert!(world.kill(0) && world.kill(1));
    world.run_for(secs(10));
    let has_doubt = |node| world.core(node, 0).unwrap().doubt_report().in_doubt > 0;
    assert!((2..HOSTS).any(has_doubt));
    for node in 2..HOSTS {
        assert_eq!(owners_named(&mut world, node), LOOKUPS, "node {node}");
    }
}

fn five_hosts(needs_majority: bool) -> World {
    let mut setup = Setup::new(1, HOSTS);
    setup.doubt.needs_majority = needs_majority;
    (setup.virtual_nodes, setup.params.successors) = (4, 8);
    setup.slots.retain(|it| it.number() % 129 == 0);
    let mut world = World::new(setup);
    for node in 0..HOSTS {
        world.start(node, &[0][..node.min(1)]);
    }
    world.run_for(secs(30));
    world
}

/// Cuts the first hosts off from the others, and lets both sides notice that.
fn part(world: &mut World, minority: usize) {
    for near in 0..minority {
        (minority..HOSTS).for_each(|far| assert!(world.partition(near, far)));
    }
    world.run_for(secs(15));
}

/// Looks up positions all round the ring, in all modes and on all shards. Returns the number of successes.
fn owners_named(world: &mut World, node: usize) -> usize {
    use LookupMode::{Cached, Iterative, Recursive, Traced};
    let names_owner = |number: &usize| {
        let slots = &world.setup().slots;
        let target = slots[number * slots.len() / LOOKUPS].position();
        let lookup = Asked::Lookup(target, [Cached, Recursive, Iterative, Traced][number % 4]);
        let ticket = world.ask(node, u8::from(number % 8 < 4), lookup).unwrap();
        world.run_for(millis(500));
        let (_, answered, answer) = world.poll_answer().expect("an answer");
        assert_eq!(answered, ticket);
        match answer {
            Answer::Owner(_) => true,
            Answer::Failed(failed) if failed.code == FailureCode::TooFewHosts => false,
            other => panic!("{other:?}"),
        }
    };
    (0..LOOKUPS).filter(names_owner).count()
}

const HOSTS: usize = 5;
const LOOKUPS: usize = 16;
