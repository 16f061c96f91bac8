//! The copies of a forgotten host are replaced without `repair_delay`, which outlasts each of these tests.

use engine::core::Core;
use proto::message::{Answer, Request};
use proto::slot::Slot;

use super::roster::forget_last;
use super::{NodeState, Setup, World, ask, get, key, seconds, settle};
use crate::nodes::host::Input;

#[test]
fn a_host_that_is_added_after_the_forget_gets_the_copies() {
    for mut world in rings(3) {
        fail(&mut world, World::kill);
        forget(&mut world, 0);
        world.run_for(seconds(10));
        assert!(is_voter(&world, DEAD), "no majority becomes smaller");
        world.start(3, &[0]);
        wait_replaced(&mut world);
        check_without(&mut world, 0, 1);
    }
}

#[test]
fn a_host_that_was_added_before_the_forget_gets_the_copies() {
    for mut world in rings(3) {
        fail(&mut world, World::cut_power);
        world.start(3, &[0]);
        assert_waits(&mut world);
        forget(&mut world, 1);
        wait_replaced(&mut world);
        check_without(&mut world, 0, 1);
    }
}

#[test]
fn a_larger_ring_replaces_the_copies_whichever_host_is_told() {
    for teller in [0, 1, 3, 4] {
        let mut world = ring(teller as u64, 5);
        fail(&mut world, World::kill);
        assert_waits(&mut world);
        forget(&mut world, teller);
        wait_replaced(&mut world);
        check_without(&mut world, 1, 1);
    }
}

#[test]
fn a_restart_of_a_live_host_after_the_forget_brings_no_delay_back() {
    for mut world in rings(3) {
        fail(&mut world, World::kill);
        forget(&mut world, 0);
        world.run_for(seconds(5));
        assert!(world.kill(1));
        world.start(1, &[0]);
        world.start(3, &[0]);
        wait_replaced(&mut world);
        check_without(&mut world, 0, 1);
    }
}

#[test]
fn a_host_that_was_cut_off_during_the_forget_replaces_the_copies_too() {
    for mut world in rings(5) {
        fail(&mut world, World::kill);
        assert!(isolate(&mut world, 1));
        forget(&mut world, 0);
        world.run_for(seconds(10));
        world.heal_all();
        wait_replaced(&mut world);
        check_without(&mut world, 0, 1);
    }
}

#[test]
fn a_forgotten_host_may_return_during_or_after_the_repair_and_then_has_its_delay_again() {
    let faults = [World::cut_power, World::pause, isolate];
    let cases = faults.into_iter().flat_map(|it| [(it, 0), (it, 20)]);
    for (seed, (fault, absence_s)) in (0..).zip(cases) {
        let mut world = ring(seed, 4);
        fail(&mut world, fault);
        write(&mut world, 2);
        forget(&mut world, 0);
        world.run_for(seconds(absence_s) + seconds(1) / 100);
        world.heal_all();
        world.resume(DEAD);
        world.start(DEAD, &[0]);
        settle(&mut world, 4);
        wait(&mut world, is_in_sync);
        check(&mut world, DEAD, 2);
        world.run_for(seconds(10));
        fail(&mut world, World::kill);
        assert_waits(&mut world);
        check(&mut world, 0, 2);
    }
}

fn rings(hosts: usize) -> impl Iterator<Item = World> {
    (0..6).map(move |seed| ring(seed, hosts))
}

/// A ring with values and all their copies, and one more host that does not run yet.
fn ring(seed: u64, hosts: usize) -> World {
    println!("seed {seed}");
    let mut setup = Setup::new(seed, hosts + 1);
    setup.doubt.needs_majority = true;
    setup.repair_delay = seconds(3_600);
    setup.params.successors = 8;
    let written = Vec::from_iter((0..KEYS).map(|it| key(it).slot()));
    let is_used = |it: &Slot| it.number().is_multiple_of(97) || written.contains(it);
    setup.slots.retain(is_used);
    let mut world = World::new(setup);
    for node in 0..hosts {
        world.start(node, &[0][..node.min(1)]);
    }
    settle(&mut world, hosts);
    world.run_for(seconds(5));
    wait(&mut world, is_in_sync);
    write(&mut world, 1);
    world
}

fn isolate(world: &mut World, node: usize) -> bool {
    let mut others = (0..world.setup().nodes).filter(|it| *it != node);
    others.all(|it| world.cut_one_way(node, it) && world.cut_one_way(it, node))
}

fn fail(world: &mut World, fault: fn(&mut World, usize) -> bool) {
    assert!(fault(world, DEAD));
    world.run_for(seconds(15));
}

fn forget(world: &mut World, node: usize) {
    world.tell(node, |_| Input::Engine(forget_last)).unwrap();
}

#[track_caller]
fn assert_waits(world: &mut World) {
    world.run_for(seconds(30));
    assert!(!is_in_sync(world) && is_voter(world, DEAD));
}

#[track_caller]
fn wait_replaced(world: &mut World) {
    wait(world, |it| is_in_sync(it) && !is_voter(it, DEAD));
}

#[track_caller]
fn wait(world: &mut World, is_done: fn(&World) -> bool) {
    let until = world.now() + seconds(60);
    while !is_done(world) {
        let reports = || Vec::from_iter(shards(world).map(Core::copies_report));
        assert!(world.now() < until, "{:?}", reports());
        world.run_for(seconds(1) / 4);
    }
}

fn is_in_sync(world: &World) -> bool {
    let served: u64 = shards(world).map(|it| it.copies_report().served).sum();
    served == world.setup().slots.len() as u64
        && shards(world).all(|it| it.copies_report().incomplete() == 0)
}

fn is_voter(world: &World, node: usize) -> bool {
    shards(world).any(|it| it.group_hosts().contains(&world.names[node]))
}

fn shards(world: &World) -> impl Iterator<Item = &Core> {
    let nodes = (0..world.setup().nodes).filter(|it| world.state(*it) == NodeState::Serving);
    nodes.flat_map(move |node| (0..world.setup().shards).filter_map(move |it| world.core(node, it)))
}

fn write(world: &mut World, value: u8) {
    for number in 0..KEYS {
        let stored = ask(world, 0, Request::put(key(number), 0, vec![value]));
        assert!(matches!(stored, Answer::Stored(_)), "{stored:?}");
    }
}

/// A second host can fail only if the new copies count for the majorities.
fn check_without(world: &mut World, node: usize, value: u8) {
    assert!(world.kill(node));
    world.run_for(seconds(10));
    check(world, 3, value);
}

fn check(world: &mut World, node: usize, value: u8) {
    for number in 0..KEYS {
        let found = get(world, node, number);
        let is_right = matches!(&found, Answer::Value(it) if it.value[..] == [value]);
        assert!(is_right, "{found:?}");
    }
}

const DEAD: usize = 2;
const KEYS: u8 = 40;
