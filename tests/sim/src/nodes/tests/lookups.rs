//! Lookups and cached arcs while hosts come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::random::Dice;
use proto::id::Id;
use proto::message::{Answer, LookupAnswer, LookupMode};
use proto::peer::Peer;

use super::{ring, seconds, settle};
use crate::nodes::{Asked, Setup, World};

#[test]
fn no_lookup_waits_for_a_timer_after_a_return_with_one_virtual_node() {
    let mut setup = setup(32, 1);
    (setup.params.successors, setup.finger_bits) = (2, 1);
    setup.has_shortcuts = false;
    check_returns(setup, 16);
}

#[test]
fn no_lookup_waits_for_a_timer_after_a_return_with_32_virtual_nodes() {
    check_returns(setup(8, 32), 4);
}

/// Regression: a gateway kept the arcs that a distant joiner had split. When their former owner paused, the writes to
/// the healthy joiner timed out. A cached lookup asks the same host first as a write.
#[test]
fn no_gateway_asks_the_former_owner_of_a_split_arc() {
    for (hosts, virtual_nodes) in [(8, 32), (24, 1)] {
        let (mut world, joiner) = (World::new(setup(hosts, virtual_nodes)), hosts - 1);
        world.start(0, &[]);
        (1..joiner).for_each(|node| world.start(node, &[0]));
        settle(&mut world, joiner * usize::from(virtual_nodes));
        let ids = Vec::from_iter((0..virtual_nodes).map(|it| id_of(&world, joiner, it)));
        let pairs = || (0..joiner).flat_map(|node| ids.iter().map(move |id| (node, *id)));
        for (node, id) in pairs() {
            look_up(&mut world, node, id, LookupMode::Cached);
        }

        world.start(joiner, &[0]);
        settle(&mut world, hosts * usize::from(virtual_nodes));
        world.run_for(seconds(1));
        for (node, id) in pairs() {
            let router = world.core(node, 0).unwrap().router();
            let cached = router.cached(&id).map(Peer::id);
            assert!(cached.is_none_or(|it| it == id), "{hosts} hosts: {node}");
        }
    }
}

/// Regression: the answer had the hops and timeouts of the last attempt.
#[test]
fn a_lookup_that_waits_for_a_silent_owner_counts_all_attempts() {
    for mode in [
        LookupMode::Cached,
        LookupMode::Recursive,
        LookupMode::Iterative,
    ] {
        for gateway in 1..6 {
            let mut world = ring(setup(6, 1));
            let id = id_of(&world, 0, 0);
            let usual = look_up(&mut world, gateway, id, mode).route;
            world.pause(0);
            let answer = look_up(&mut world, gateway, id, mode);
            let (route, context) = (answer.route, format!("{mode:?} at {gateway}: {answer:?}"));
            assert!(answer.owner.id() != id, "{context}");
            assert!(route.timeouts > 0 && route.rpcs > usual.rpcs, "{context}");
        }
    }
}

fn setup(hosts: usize, virtual_nodes: u16) -> Setup {
    let mut setup = Setup::new(1, hosts);
    (setup.shards, setup.virtual_nodes) = (1, virtual_nodes);
    setup.params.virtual_nodes_max = 64;
    setup.doubt.needs_majority = true;
    setup.repair_delay = seconds(30);
    setup.slots.retain(|it| it.number() % 256 == 0);
    setup
}

/// Kills so many hosts in turn, each for another time. All hosts look up the victim's arcs, and the victim looks up
/// any position.
fn check_returns(setup: Setup, kills: usize) {
    let (hosts, virtual_nodes) = (setup.nodes, setup.virtual_nodes);
    let (mut world, mut dice) = (World::new(setup), Dice::new(1));
    world.start(0, &[]);
    (1..hosts).for_each(|node| world.start(node, &[0]));
    settle(&mut world, hosts * usize::from(virtual_nodes));
    for (victim, absence_ms) in (1..=kills).zip([1_000, 30, 300, 5_000].into_iter().cycle()) {
        let returns_at = world.now() + Duration::from_millis(absence_ms);
        let (mut open, mut is_back) = (BTreeMap::new(), false);
        world.kill(victim);
        while world.now() < returns_at + seconds(2) {
            if world.now() >= returns_at && !std::mem::replace(&mut is_back, true) {
                world.start(victim, &[0]);
            }
            let arc = id_of(&world, victim, dice.below(virtual_nodes.into()) as u16);
            let is_member = world
                .core(victim, 0)
                .is_some_and(engine::core::Core::is_member);
            let own = is_member.then(|| (victim, Id::from_high(dice.roll())));
            let other = Some((dice.index(hosts), arc)).filter(|it| it.0 != victim);
            for (node, id) in own.into_iter().chain(other) {
                let ticket = world.ask(node, 0, Asked::Lookup(id, LookupMode::Recursive));
                open.extend(ticket.map(|it| (it, (node, world.now()))));
            }
            world.run_for(Duration::from_millis(4));
            while let Some((_, ticket, answer)) = world.poll_answer() {
                assert!(matches!(answer, Answer::Owner(_)), "{answer:?}");
                open.remove(&ticket);
            }
            for (ticket, (node, since)) in &open {
                assert!(
                    world.now() - returns_at.max(*since).min(world.now()) <= LOOKUP_MAX,
                    "{ticket:?} of {node} waits since {since:?}; {victim} returns at {returns_at:?}"
                );
            }
        }
        settle(&mut world, hosts * usize::from(virtual_nodes));
        while world.poll_answer().is_some() {}
    }
}

fn id_of(world: &World, node: usize, vnode: u16) -> Id {
    let peer = Peer::derive(&world.setup().params, &Setup::name(node), vnode);
    peer.unwrap().id()
}

fn look_up(world: &mut World, node: usize, id: Id, mode: LookupMode) -> LookupAnswer {
    world.ask(node, 0, Asked::Lookup(id, mode)).unwrap();
    loop {
        match world.poll_answer() {
            Some((.., Answer::Owner(answer))) => return *answer,
            Some((.., answer)) => panic!("{answer:?}"),
            None => world.run_for(Duration::from_millis(1)),
        }
    }
}

/// The longest wait of a lookup after a return.
const LOOKUP_MAX: Duration = Duration::from_millis(100);
