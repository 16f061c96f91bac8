//! All nodes of a ring end at once under load: they are killed, or lose their power. When the ring
//! is back, every write that was acknowledged is there.
//!
//! `CHORDITE_ROUNDS` sets the number of rounds.

use std::fs::File;
use std::sync::Arc;

use harness::deadline::{self, millis};
use harness::mounts;
use harness::power::{Cache, Stack};
use harness::random::Dice;
use harness::ring::Ring;
use harness::rounds;
use harness::writer::{self, Doubt};

use super::Mode;
use super::kills::synced_ring;

pub(super) fn nothing_is_lost_when_all_nodes_of_a_ring_are_killed(mode: Mode) {
    let mut ring = synced_ring(mode, NODES).alone().dev();
    strike("ring_killed", rounds::count(5), &mut ring, Ring::crash);
}

pub(super) fn nothing_is_lost_when_all_nodes_of_a_ring_lose_their_power(mode: Mode) {
    cut_power(mode, rounds::count(5));
}

pub(super) fn nothing_is_lost_in_one_power_cut_of_a_ring(mode: Mode) {
    cut_power(mode, 1);
}

fn cut_power(mode: Mode, rounds: u64) {
    if mounts::is_skipped() {
        return;
    }
    let mut stack = Stack::create(Cache::Volatile);
    let mut ring = synced_ring(mode, NODES)
        .busy()
        .in_folder(&stack.path().join("ring"))
        .dev();
    sync(&stack);
    strike("ring_power", rounds, &mut ring, |ring| {
        cut(&mut stack, ring);
    });
}

/// Checks the test itself: a ring that never syncs loses writes with its power.
pub(super) fn a_ring_that_never_syncs_is_found_out(mode: Mode) {
    if mounts::is_skipped() {
        return;
    }
    let loses = |round: u64| {
        let mut stack = Stack::create(Cache::Volatile);
        let mut ring = synced_ring(mode, NODES)
            .set(&["fsync=never"])
            .alone()
            .in_folder(&stack.path().join("ring"))
            .dev();
        sync(&stack);
        let doubt = Arc::new(Doubt::default());
        let mut writers = writer::of_ring(NODES, round, &doubt);
        let links = ring.links();
        writer::under_load(&mut writers, links, 3000, || cut(&mut stack, &mut ring));
        ring.begin(NODES);
        ring.wait_ready(NODES);
        writers.iter_mut().any(|writer| {
            writer.verify(&mut ring.native(0));
            writer.complaints.iter().any(|it| it.contains("lost"))
        })
    };
    // One cut may come when nothing is in the caches.
    assert!((0..5).any(loses), "the test would miss a missing sync");
}

/// Forces everything to the disk: certificates are older than any power cut.
fn sync(stack: &Stack) {
    let folder = File::open(stack.path()).expect("it is mounted");
    rustix::fs::syncfs(folder).expect("the disk is well");
}

/// Ends all nodes with their power, and then gives them power again.
fn cut(stack: &mut Stack, ring: &mut Ring) {
    stack.cut();
    ring.crash();
    stack.mend();
}

/// Ends all nodes while clients write. In one of five rounds, ends them again while they start.
fn strike(name: &str, rounds: u64, ring: &mut Ring, mut end: impl FnMut(&mut Ring)) {
    let seed = rounds::seed(name);
    let mut dice = Dice::new(seed);
    let doubt = Arc::new(Doubt::default());
    let mut writers = writer::of_ring(NODES, seed, &doubt);
    for _ in 0..rounds {
        let links = ring.links();
        let acknowledged = 100 + dice.below(1500);
        let moment = millis(dice.below(20));
        writer::under_load(&mut writers, links, acknowledged, || {
            deadline::pass(moment);
            end(ring);
        });
        if dice.one_in(5) {
            ring.begin(NODES);
            deadline::pass(millis(dice.below(700)));
            end(ring);
        }
        ring.begin(NODES);
        ring.wait_ready(NODES);
        for writer in &mut writers {
            writer.verify(&mut ring.native(dice.index(NODES)));
            writer.judge();
        }
    }
    let acknowledged: u64 = writers.iter().map(|it| it.tally.acknowledged).sum();
    println!("{name}: {rounds} rounds, {acknowledged} acknowledged, 0 lost");
}

/// Each node has a copy of each value.
const NODES: usize = 3;
