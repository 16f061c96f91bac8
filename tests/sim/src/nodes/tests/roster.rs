//! The hosts that whole nodes show as down.

use engine::core::Core;
use proto::slot::Slot;
use proto::time::Now;

use super::{Setup, World, ring, seconds, settle};
use crate::nodes::host::Input;

fn rings(nodes: usize) -> impl Iterator<Item = World> {
    (0..4).map(move |seed| {
        println!("seed {seed}");
        let mut setup = Setup::new(seed, nodes);
        (setup.cores, setup.doubt.needs_majority) = (2, seed % 2 == 1);
        // The roster is about hosts, and each event costs time for every slot.
        setup.slots = Slot::all().step_by(17).collect();
        let mut world = ring(setup);
        world.run_for(seconds(5));
        world
    })
}

fn down(world: &World, node: usize) -> Vec<usize> {
    let roster = world.core(node, 0).unwrap().roster().unwrap();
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
        call(&mut world, 0, |core, now| {
            let roster = core.roster_mut().unwrap();
            let last = roster.down().last().unwrap().0.clone();
            roster.forget(&last, now);
        });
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
        let roster = world.core(2, 0).unwrap().roster().unwrap();
        let cause = roster.exclusion(world.clocks(2).mono).unwrap();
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
            let cores = (0..2).flat_map(|node| (0..2).map(move |core| (node, core)));
            let reports = cores.map(|(node, core)| world.core(node, core).unwrap().copies_report());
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
