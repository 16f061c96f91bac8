//! The nodes of a ring are killed, stopped, restarted and replaced under load: every write that was
//! acknowledged is there afterwards, and no deleted or overwritten value is back.
//!
//! Three hosts have a copy of each value, and a write is acknowledged when two of them have it. So
//! with `minority = serve`, the others may lack values while two neighbours are dead, and their
//! answers prove nothing. The same holds for a write that one host alone has, because the others
//! did not answer in time: it counts when all nodes are back. The ring of `init` has neither excuse.
//!
//! `CHORDITE_ROUNDS` sets the number of rounds of `kill_rounds`. A ring takes longer to come back, so
//! this test runs a tenth of them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::random::Dice;
use harness::ring::Ring;
use harness::rounds;
use harness::writer::{self, Doubt, Writer};

use super::Mode;

/// The event that hits the nodes in a round.
#[derive(Clone, Copy, Debug)]
enum Fate {
    /// A node is killed and started again.
    Kill,
    /// Two neighbours are killed at once and started again.
    KillNeighbours,
    /// A node is stopped in order and started again.
    Stop,
    /// All nodes are restarted in order, one after the other.
    Roll,
    /// A node leaves for good, and a new one without any data joins at another position.
    Replace,
}

pub(super) fn nothing_is_lost_when_a_node_is_killed_and_one_is_stopped(mode: Mode) {
    check(mode, synced_ring(mode, 4).dev(), [Fate::Kill, Fate::Stop]);
}

pub(super) fn nothing_is_lost_when_nodes_of_a_ring_are_killed_or_restarted(mode: Mode) {
    let rounds = rounds::count(80).div_ceil(RING_SHARE);
    let nodes = if rounds > LONG_RUN { 8 } else { 5 };
    let fates = [
        Fate::Kill,
        Fate::KillNeighbours,
        Fate::Stop,
        Fate::Roll,
        Fate::Replace,
    ];
    check(
        mode,
        synced_ring(mode, nodes).alone().dev(),
        fates.into_iter().cycle().take(rounds as usize),
    );
}

/// The log is on the disk before a write is acknowledged, and often begins a new segment.
pub(super) fn synced_ring(mode: Mode, nodes: usize) -> RingBuilder {
    mode.ring_with(nodes, &["stabilize_interval=200ms", "request_deadline=2s"])
        .set(&["fsync=always", "segment_bytes=256KiB", "value_max=64KiB"])
}

fn check(mode: Mode, mut ring: Ring, fates: impl IntoIterator<Item = Fate>) {
    let nodes = ring.nodes.len();
    ring.wait_ideal(&ring.all(), secs(30));
    let seed = rounds::seed("ring_kills");
    let mut dice = Dice::new(seed);
    let doubt = Arc::new(Doubt::default());
    let mut writers = writer::of_ring(nodes, seed, &doubt);
    if mode == Mode::Init {
        writers.iter_mut().for_each(Writer::judge_all_answers);
    }
    for fate in fates {
        let acknowledged = 500 + dice.below(3000);
        writer::under_paced_load(&mut writers, ring.links(), acknowledged, |pause| {
            strike(&mut ring, fate, &doubt, &mut dice, pause);
        });
        doubt.set(Vec::new());
        for writer in &mut writers {
            let via = dice.index(nodes);
            writer.verify(&mut ring.native(via));
        }
        for writer in &writers {
            println!("{fate:?}: {} acknowledged", writer.tally.acknowledged);
            writer.judge();
        }
    }
    let count = |of: fn(&Writer) -> u64| writers.iter().map(of).sum::<u64>();
    let acknowledged = count(|writer| writer.tally.acknowledged);
    let thin = count(|writer| writer.tally.thin);
    let unknown = count(|writer| writer.tally.unknown);
    println!("{acknowledged} acknowledged ({thin} by one host), {unknown} unknown, 0 lost");
}

/// Lets a fate strike, and waits until the ring is ideal again.
fn strike(ring: &mut Ring, fate: Fate, doubt: &Doubt, dice: &mut Dice, pause: &OnceLock<Duration>) {
    let order = ring.order(&ring.all());
    let nodes = order.len();
    let at = dice.index(nodes);
    let victims = match fate {
        Fate::Kill | Fate::Stop => vec![order[at]],
        Fate::Replace => {
            let node = order[at];
            ring.leave(node);
            ring.wait_whole(&ring.all_but(&[node]));
            ring.replace(node);
            return ring.wait_whole(&ring.all());
        }
        Fate::KillNeighbours => vec![order[at], order[(at + 1) % nodes]],
        Fate::Roll => {
            for node in order {
                ring.stop(node);
                ring.restart(node);
                ring.wait_whole(&ring.all());
            }
            return;
        }
    };
    if matches!(fate, Fate::KillNeighbours) {
        // They own these arcs, or have both copies of them.
        let is_doubtful = |nodes: &[usize]| {
            victims.contains(&nodes[0]) || victims.iter().all(|it| nodes.contains(it))
        };
        let arcs = ring
            .arcs(3)
            .into_iter()
            .filter(|(_, nodes)| is_doubtful(nodes));
        doubt.set(arcs.map(|(arc, _)| arc).collect());
    }
    for victim in &victims {
        if matches!(fate, Fate::Stop) {
            ring.stop(*victim);
        } else {
            ring.kill(*victim);
        }
    }
    // The load slows down only now, so that the victims end with many writes in flight.
    pause.set(PACE).expect("a round has one strike");
    deadline::pass(millis(dice.below(1000)));
    victims.iter().for_each(|victim| ring.restart(*victim));
    ring.wait_whole(&ring.all());
}

/// The pause of a writer after each answer while the victims return.
const PACE: Duration = millis(rounds::sweep(20, 0));

/// `kill_rounds` runs this many rounds for each round here.
const RING_SHARE: u64 = 10;

/// Runs of more rounds than this have a larger ring.
const LONG_RUN: u64 = 10;
