//! SIGKILL at any moment under load: every acknowledged write is there after the restart.
//!
//! `CHORDITE_ROUNDS` sets the number of rounds over all variants; `just torture` runs 1,000.

use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline;
use harness::durable::{self, Durable};
use harness::random::Dice;
use harness::rounds;
use harness::test_slots::Permit;
use harness::workdir;
use harness::writer::{Mix, Writer};

#[test]
fn nothing_is_lost_when_one_shard_on_io_uring_is_killed() {
    let node = kill_rounds("uring1", &[&["shards = 1", super::on_io_uring()]]);
    judge_log(&node);
}

#[test]
fn nothing_is_lost_when_two_shards_on_io_uring_are_killed() {
    let node = kill_rounds("uring2", &[&["shards = 2", super::on_io_uring()]]);
    judge_log(&node);
}

#[test]
fn nothing_is_lost_when_one_shard_on_epoll_is_killed() {
    let node = kill_rounds("epoll1", &[&["shards = 1", "io_driver = epoll"]]);
    judge_log(&node);
}

#[test]
fn nothing_is_lost_when_two_shards_on_epoll_are_killed() {
    let node = kill_rounds("epoll2", &[&["shards = 2", "io_driver = epoll"]]);
    judge_log(&node);
}

/// Each start with another number of shards distributes the log among them again.
#[test]
fn nothing_is_lost_when_the_number_of_shards_changes_between_kills() {
    let choices: &[&[&str]] = &[
        &["shards = 1", "io_driver = epoll"],
        &["shards = 2", super::on_io_uring()],
        &["shards = 3", "io_driver = epoll"],
    ];
    kill_rounds("cores", choices);
}

/// Without syncs, a write survives the end of the process, but not always a power cut.
#[test]
fn nothing_is_lost_when_a_node_that_does_not_sync_is_killed() {
    let choices: &[&[&str]] = &[
        &["fsync = never", "io_driver = epoll"],
        &["fsync = interval(5)", super::on_io_uring()],
        &["fsync = never", super::on_io_uring()],
        &["fsync = interval(5)", "io_driver = epoll"],
    ];
    let node = kill_rounds("unsynced", choices);
    judge_log(&node);
}

/// Checks the test itself: a node that keeps everything in memory loses everything, and the writers
/// notice it.
#[test]
fn a_node_without_a_log_is_found_out() {
    let _permit = Permit::take(UNITS);
    let mut node = RingBuilder::new(1)
        .set(&["fsync = always", "minority = serve"])
        .durable("".as_ref());
    node.start();
    let mut writers = writers(1);
    durable::under_load(&mut writers, &mut node, 3000, Durable::kill);
    node.start();
    let complaints = durable::read_back(&mut writers, &node);
    assert!(
        complaints > 100,
        "the writers notice only {complaints} losses"
    );
    let lost = |complaint: &String| complaint.contains("lost");
    assert!(
        writers[0].complaints.iter().any(lost),
        "{:?}",
        writers[0].complaints.first()
    );
}

/// Kills a node again and again. Each restart has other settings out of `choices`.
fn kill_rounds(name: &str, choices: &[&[&str]]) -> Durable {
    let _permit = Permit::take(UNITS);
    let seed = rounds::seed(name);
    let mut dice = Dice::new(seed);
    let data = workdir::create("data");
    let mut node = RingBuilder::new(1)
        .set(SETTINGS)
        .set(choices[0])
        .durable(&data);
    let mut writers = writers(seed);
    node.start();
    let mut segments = 0;
    // Each choice gets a round before the dice choose, so that a short run misses none.
    let mut untried = 1..choices.len();
    for round in 0..rounds::count(rounds::sweep(48, 100)).div_ceil(VARIANTS) {
        let acknowledged = 50 + dice.below(1500);
        let moment = Duration::from_micros(dice.below(5000));
        durable::under_load(&mut writers, &mut node, acknowledged, |node| {
            deadline::pass(moment);
            node.kill();
        });
        segments = segments.max(node.segments().len());
        let choice = untried.next().unwrap_or_else(|| dice.index(choices.len()));
        node.configure(choices[choice]);
        if round == 1 || dice.one_in(5) {
            // Kill it once more, while it starts.
            node.launch();
            deadline::pass(Duration::from_micros(dice.below(60_000)));
            node.kill();
        }
        node.start();
        durable::verify(&mut writers, &node);
    }
    let acknowledged: u64 = writers.iter().map(|writer| writer.tally.acknowledged).sum();
    println!("{name}: {acknowledged} writes acknowledged, 0 lost; at most {segments} segments");
    node
}

/// Checks that segments were begun and removed during the rounds.
fn judge_log(node: &Durable) {
    let segments = node.segments();
    let (first, last) = (segments.first().copied(), segments.last().copied());
    let (Some(first), Some(last)) = (first, last) else {
        panic!("no segments in {}", node.data.display());
    };
    assert!(last > 8, "no rotation: {segments:?}");
    assert!(first > 2, "no compaction: {segments:?}");
}

fn writers(seed: u64) -> Vec<Writer> {
    let mix = |at: usize| Mix {
        keys: [40, 200, 600][at],
        gets: 10,
        deletes: [20, 5, 10][at],
        value_bytes_max: [400, 2000, 9000][at],
        depth: [4, 32, 64][at],
    };
    (0..3)
        .map(|at| Writer::new(&format!("w{at}"), mix(at), seed + at as u64))
        .collect()
}

/// Small segments, so that many of them begin and end during the rounds.
const SETTINGS: &[&str] = &[
    "fsync = always",
    "segment_bytes = 256KiB",
    "value_max = 64KiB",
];
const VARIANTS: u64 = 6;
/// Two variants at a time on each core.
const UNITS: usize = 4;
