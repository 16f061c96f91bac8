//! Simulated nodes under faults: a hundred seeds in an ordinary run, and the seeds that once found
//! a bug. `CHORDITE_SEEDS` sets another number of seeds; `just sim SEED` shows one.

use std::thread;

use harness::test_slots::Permit;
use sim::nodes::campaign::{Campaign, Totals, run_caught};
use sim::nodes::marks::Mark;

/// Seeds that found a bug, with a description of it. After a change of the simulator the same seed
/// tests something else, so each bug also has a test beside the code that had it.
const REGRESSIONS: [(u64, &str); 16] = [
    (
        216,
        "a put whose owner did not answer was refused by the next owner and reported as failed, \
         although the first owner had applied it",
    ),
    (
        545,
        "the same, with a read that saw the value of the refused put",
    ),
    (
        473,
        "the answer to a lookup arrived at another core of the node that had started it, and was \
         dropped there",
    ),
    (
        516,
        "the same, in a ring whose members had moved since the arc was cached",
    ),
    (
        820,
        "a restarted node numbered its lookups like the process before it, so it took a late \
         answer to an old lookup for its own and closed the link to an honest peer",
    ),
    (
        285,
        "lookups avoided a node for three seconds after it had come back, because it was \
         suspected before",
    ),
    (
        2716,
        "two nodes had lost their links to a third and suspected it; they passed lookups of its \
         arc to and fro and never asked it, although it was alive",
    ),
    (
        86,
        "requests for an arc went to its dead host again and again until the deadline, without a \
         new lookup",
    ),
    (
        1298,
        "a gateway became the owner of a key while it looked for the owner, and the request then \
         got its whole deadline again to wait for the disk",
    ),
    (
        19_562,
        "a virtual node that had lost all its peers asked its sibling for a place at every tick \
         and answered for every position",
    ),
    (
        105_235,
        "after a partition two rings ran through the same two hosts, and no lookup could notice",
    ),
    (
        19447,
        "a request was relayed to another virtual node of the owner that did not answer",
    ),
    (
        11181,
        "a request was relayed because its owner could not be reached; the lookup of the third \
         node came back to the node that had relayed it, and ended there",
    ),
    (
        4453,
        "a read had waited in the gateway before another core of the node served it, and got all \
         of its time anew",
    ),
    (
        3396,
        "a host was reminded to serve a slot while it waited for another answer, and later kept \
         the slot although the ring named another host",
    ),
    (
        18182,
        "the checker wanted a full owner's refusal, but the node had first tried a former owner, \
         and rightly said that it could not tell",
    ),
];

#[test]
fn simulation_of_many_seeds() {
    let count = std::env::var("CHORDITE_SEEDS").ok();
    let count = count.and_then(|count| count.parse().ok()).unwrap_or(100);
    let totals = run(0, count);
    println!(
        "{} seeds in {:.1?}, {:.1} hours: {:.0} times real time",
        totals.seeds,
        totals.elapsed,
        totals.hours(),
        totals.speed()
    );
    assert_eq!((totals.seeds, totals.twice), (count, count.div_ceil(100)));
    for failure in &totals.failures {
        println!("{}\n  {}", failure.command(), failure.why);
    }
    assert!(
        totals.failures.is_empty(),
        "{} seeds failed",
        totals.failures.len()
    );
    for promise in [
        Mark::P1Applied,
        Mark::P2Applied,
        Mark::P3Applied,
        Mark::P4Applied,
    ] {
        let seeds = totals.marks.of(promise);
        assert!(seeds >= count / 20, "{promise:?} in only {seeds} seeds");
    }
}

#[test]
fn simulation_of_seeds_that_once_failed() {
    for (seed, story) in REGRESSIONS {
        let outcome = run_caught(seed, false).and_then(|outcome| outcome.verdict);
        assert_eq!(outcome, Ok(()), "just sim {seed}: {story}");
    }
}

#[test]
fn simulation_with_kademlia() {
    let failures = run(sim::nodes::swarm::KADEMLIA_SEEDS, 20).failures;
    assert!(failures.is_empty(), "{failures:?}");
}

fn run(from: u64, count: u64) -> Totals {
    let _permit = Permit::whole_machine();
    let threads = thread::available_parallelism().map_or(2, usize::from);
    let campaign = Campaign {
        from,
        count,
        threads,
    };
    campaign.run(|_| ())
}
