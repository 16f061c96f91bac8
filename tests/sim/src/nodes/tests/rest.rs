//! The traffic of a ring at rest, and its repair after a change that no client notices.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::time::Duration;

use engine::cluster::peers::PeerState;
use proto::chord::Ring;
use proto::chord::invariant::is_ideal;
use proto::slot::Slot;

use super::{Setup, World, seconds, settle};

/// So many hosts with the ring of `chordite init` but few slots, and one more that has not started.
fn at_rest(hosts: usize, virtual_nodes: u16, compares_clocks: bool) -> World {
    let mut setup = Setup::new(1, hosts + 1);
    (setup.shards, setup.virtual_nodes) = (1, virtual_nodes);
    (setup.params.successors, setup.params.virtual_nodes_max) = (16, 64);
    (setup.compares_clocks, setup.doubt.needs_majority) = (compares_clocks, true);
    setup.slots = Slot::all().step_by(1_024).collect();
    let mut world = World::new(setup);
    (world.work.is_charged, world.compare_interval) = (true, seconds(60));
    world.start(0, &[]);
    for node in 1..hosts {
        world.start(node, &[0]);
        world.run_for(Duration::from_millis(100));
    }
    settle(&mut world, hosts * usize::from(virtual_nodes));
    world.run_for(seconds(30));
    world
}

/// The frames that one host receives in a second.
fn idle_frames(world: &mut World, hosts: usize) -> f64 {
    let before = world.work.cost.frames;
    world.run_for(seconds(60));
    (world.work.cost.frames - before) as f64 / 60.0 / hosts as f64
}

/// Checks that so many hosts form an ideal ring within a time, and lets them come to rest.
#[track_caller]
fn await_repair(world: &mut World, hosts: usize, within_ms: u64) {
    let deadline = world.now() + Duration::from_millis(within_ms);
    while !is_repaired(world, hosts) {
        assert!(world.now() < deadline, "no ideal ring of {hosts} hosts");
        world.run_for(Duration::from_millis(100));
    }
    world.run_for(seconds(15));
}

fn is_repaired(world: &World, hosts: usize) -> bool {
    let running = (0..world.setup.nodes).filter(|it| !world.is_paused(*it));
    let rings = running.filter_map(|it| world.core(it, 0)?.ring());
    let ids = BTreeSet::from_iter(rings.flat_map(Ring::members).map(|it| it.me().id()));
    let mut states = world.member_states();
    states.retain(|it| it.live && ids.contains(&it.id));
    states.len() == hosts * usize::from(world.setup.virtual_nodes) && is_ideal(&states, 16)
}

fn rests_and_wakes(hosts: usize, frames_max: f64) {
    let world = &mut at_rest(hosts, 32, true);
    let frames = idle_frames(world, hosts);
    assert!(frames <= frames_max, "{frames}");
    world.start(hosts, &[0]);
    await_repair(world, hosts + 1, 3_000);
    world.leave(1);
    await_repair(world, hosts, 1_000);
    world.kill(2);
    await_repair(world, hosts - 1, 1_000);
    world.pause(3);
    await_repair(world, hosts - 2, 2_500);
    world.resume(3);
    await_repair(world, hosts - 1, 2_500);
}

#[test]
fn a_ring_of_six_rests_and_wakes() {
    rests_and_wakes(6, 16.0);
}

#[test]
#[ignore = "long: 30 hosts"]
fn a_ring_of_thirty_rests_and_wakes() {
    rests_and_wakes(30, 28.0);
}

#[test]
fn sentries_find_each_silent_host_without_other_traffic() {
    let world = &mut at_rest(4, 3, false);
    for node in 0..4 {
        world.pause(node);
        await_repair(world, 3, 3_000);
        world.resume(node);
        await_repair(world, 4, 3_000);
    }
}

#[test]
fn each_idle_host_is_asked_twice_in_each_interval() {
    let mut world = at_rest(4, 32, false);
    let (sender, asked) = mpsc::channel();
    world.watch(Box::new(move |line| {
        for ask in line
            .text
            .split("GetNeighbours { ")
            .skip(1)
            .filter(|_| line.text.starts_with("<-"))
        {
            sender
                .send((line.node, ask.split('}').next().map(str::to_owned)))
                .unwrap();
        }
    }));
    world.run_for(seconds(20));
    let asked = Vec::from_iter(asked.try_iter());
    let is_watched = |member: &&_| asked.iter().filter(|it| it == member).count() >= 16;
    let watched = BTreeSet::from_iter(asked.iter().filter(is_watched));
    for node in 0..4 {
        assert!(
            watched.iter().filter(|it| it.0 == node).count() >= 2,
            "{watched:?}"
        );
    }
}

#[test]
fn hosts_with_one_virtual_node_ask_and_answer_in_each_interval() {
    let frames = idle_frames(&mut at_rest(4, 1, false), 4);
    assert!((2.0..3.0).contains(&frames), "{frames}");
}

/// Regression: the notice that the host was down could not pass its closed port, and at rest it noticed
/// nothing. Afterwards it refused the new owners of its slots, and writes failed.
#[test]
fn a_host_that_has_missed_its_replacement_stops_serving_when_it_is_reached() {
    let world = &mut at_rest(3, 32, true);
    let served = |world: &World, node| world.core(node, 0).unwrap().copies_report().served;
    let run_until = |world: &mut World, holds: &dyn Fn(&World) -> bool| {
        let deadline = world.now() + seconds(10);
        while !holds(world) {
            assert!(world.now() < deadline);
            world.run_for(Duration::from_millis(1));
        }
    };
    let slots = world.setup.slots.len() as u64;
    world.close_to(2, vec![0, 1]);
    run_until(world, &|it| served(it, 0) + served(it, 1) == slots);
    assert!(served(world, 2) > 0, "the host has noticed its replacement");
    world.close_to(2, Vec::new());
    run_until(world, &|it| {
        let mut peers = it.core(0, 0).unwrap().peers().states();
        peers.any(|peer| peer == (&Setup::name(2), PeerState::Alive))
    });
    world.run_for(Duration::from_millis(1));
    assert!((0..3).map(|node| served(world, node)).sum::<u64>() <= slots);
}
