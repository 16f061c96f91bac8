//! Simulated nodes under faults: a hundred seeds in an ordinary run. `CHORDITE_SEEDS` sets another
//! number of seeds; `just sim SEED` shows one.

use std::thread;

use harness::test_slots::{Permit, UNITS_PER_CORE};
use sim::nodes::campaign::{Campaign, Totals};
use sim::nodes::failover::Failover;
use sim::nodes::marks::Mark;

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
    let pipelines = totals.marks.pipelines();
    let rare = [
        pipelines.exact,
        pipelines.past_refusal,
        pipelines.past_unknown,
    ];
    assert!(rare.iter().all(|it| *it >= count / 10), "{pipelines}");
}

#[test]
fn simulation_with_kademlia() {
    let failures = run(sim::nodes::swarm::KADEMLIA_SEEDS, 20).failures;
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
fn clients_of_a_full_scale_ring_notice_no_restart_and_outlast_a_broken_link() {
    come_and_go(1, false, |event| ["stop", "pause", "link"].contains(&event));
}

#[test]
#[ignore = "long: all events in rings of each size and mode"]
fn hosts_come_and_go_in_rings_of_full_scale() {
    (0..8).for_each(|seed| come_and_go(seed, seed % 3 == 2, |_| true));
}

fn come_and_go(seed: u64, is_kademlia: bool, is_wanted: impl Fn(&str) -> bool) {
    let _permit = Permit::take(UNITS_PER_CORE);
    let outcomes = Failover::new(seed, is_kademlia).run(is_wanted);
    assert!(outcomes.len() > 1);
    for outcome in outcomes {
        assert_eq!(outcome.failure, None, "seed {seed}: {}", outcome.event);
    }
}

fn run(from: u64, count: u64) -> Totals {
    let _permit = Permit::take(UNITS_PER_CORE);
    let threads = thread::available_parallelism().map_or(2, usize::from);
    let campaign = Campaign {
        from,
        count,
        threads,
    };
    campaign.run(|_| ())
}
