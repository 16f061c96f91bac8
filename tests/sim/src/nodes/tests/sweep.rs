//! Slots that the sweep has not reached yet, after the loss of a host.

use std::time::Duration;

use engine::cluster::peers::PeerState;
use engine::core::Core;
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::slot::Slot;

use super::{Setup, World, ring, seconds};

/// Hosts of one shard with `minority = refuse`, and the slots of these keys.
fn hosts(count: usize, keys: &[Key]) -> World {
    let mut setup = Setup::new(1, count);
    (setup.shards, setup.doubt.needs_majority) = (1, true);
    setup.slots = keys.iter().map(Key::slot).collect();
    setup.slots.sort_unstable();
    setup.slots.dedup();
    let mut world = ring(setup);
    world.run_for(seconds(5));
    world
}

fn keys() -> Vec<Key> {
    Vec::from_iter((0..1_000).map(|number| Key::from_name(format!("key{number}"))))
}

fn core(world: &World, node: usize) -> &Core {
    world.core(node, 0).unwrap()
}

fn step_until(world: &mut World, holds: impl Fn(&World) -> bool) {
    let deadline = world.now() + seconds(10);
    while !holds(world) {
        assert!(world.now() < deadline);
        world.step();
    }
}

#[test]
fn a_host_that_loses_its_majority_stops_serving_all_slots_at_once() {
    let mut world = hosts(3, &keys());
    let serves = |world: &World| Slot::all().any(|it| core(world, 0).replica().is_serving(it));
    world.kill(1);
    world.run_for(seconds(5));
    assert!(serves(&world));
    world.kill(2);
    step_until(&mut world, |world| {
        let mut peers = core(world, 0).peers().states();
        peers.all(|(_, state)| state == PeerState::Down)
    });
    assert!(!serves(&world));
}

#[test]
fn the_new_owner_holds_the_request_of_another_gateway_until_it_serves() {
    let keys = keys();
    let mut world = hosts(3, &keys);
    let inherited = |world: &World, new_owner: usize| {
        let core = core(world, new_owner);
        let is_due = |it: &&Key| core.router().owns(&it.slot().position()) && !core.serves(it);
        keys.iter()
            .filter(is_due)
            .max_by_key(|it| it.slot())
            .copied()
    };
    // The new owner cannot end a claim before the request has reached it.
    let mut mood = world.disk(0);
    (mood.latency_min, mood.latency_max) = (Duration::from_millis(5), Duration::from_millis(5));
    (0..2).for_each(|node| world.set_disk(node, mood));
    world.kill(2);
    step_until(&mut world, |world| {
        (0..2).any(|it| inherited(world, it).is_some())
    });
    let new_owner = usize::from(inherited(&world, 0).is_none());
    let key = inherited(&world, new_owner).unwrap();
    let counts = |world: &World| {
        let refused = core(world, 1 - new_owner).counters().disowned;
        (core(world, new_owner).counters().owner_requests, refused)
    };
    let (asked, refused) = counts(&world);
    let ticket = world
        .ask(
            1 - new_owner,
            0,
            super::Asked::Key(Request::put(key, 0, vec![1])),
        )
        .unwrap();
    step_until(&mut world, |world| counts(world).0 > asked);
    assert!(!core(&world, new_owner).serves(&key));
    let answer = super::answer(&mut world, ticket);
    assert!(matches!(answer, Some(Answer::Stored(_))), "{answer:?}");
    assert_eq!(counts(&world), (asked + 1, refused));
}

/// Regression: the read waited until the sweep had reached its slot.
#[test]
fn a_read_hurries_the_comparisons_that_its_confirmation_needs() {
    let keys = keys();
    let mut world = hosts(4, &keys);
    let mut own = Vec::from_iter(keys.iter().filter(|it| core(&world, 0).serves(it)));
    own.sort_by_key(|it| it.slot());
    // Each replica has to be compared again once its frames go through the fourth host.
    world.partition(0, 1);
    world.partition(0, 2);
    step_until(&mut world, |world| {
        let peers = core(world, 0).peers().states();
        peers.filter(|(_, it)| *it == PeerState::Relayed).count() == 2
    });
    for key in own.into_iter().rev().step_by(10).take(10) {
        let began = world.now();
        let ticket = world.ask(0, 0, super::Asked::Key(Request::get(*key)));
        let answer = super::answer(&mut world, ticket.unwrap());
        assert!(matches!(answer, Some(Answer::Absent(_))), "{answer:?}");
        let wait = world.now() - began;

        assert!(wait < Duration::from_millis(15), "{wait:?}");
    }
}
