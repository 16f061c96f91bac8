//! Simulated nodes under faults: `CHORDITE_SEEDS` sets the number of seeds, and `just sim SEED`
//! shows one.

use std::thread;

use harness::rounds::sweep;
use harness::test_slots::{Permit, UNITS_PER_CORE};
use sim::nodes::campaign::{Campaign, Totals};
use sim::nodes::coverage::RarePath;
use sim::nodes::failover::changes::Changes;
use sim::nodes::failover::{Failover, Outcome};

#[test]
fn simulation_of_many_seeds() {
    let count = std::env::var("CHORDITE_SEEDS").ok();
    let count = count
        .and_then(|count| count.parse().ok())
        .unwrap_or(sweep(30, 100));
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
        RarePath::P1Applied,
        RarePath::P2Applied,
        RarePath::P3Applied,
        RarePath::P4Applied,
    ] {
        let seeds = totals.coverage.of(promise);
        assert!(seeds >= count / 20, "{promise:?} in only {seeds} seeds");
    }
    let pipelines = totals.coverage.pipelines();
    let rare = [
        pipelines.exact,
        pipelines.past_refusal,
        pipelines.past_unknown,
    ];
    assert!(rare.iter().all(|it| *it >= count / 10), "{pipelines}");
}

#[test]
fn simulation_with_kademlia() {
    let failures = run(sim::nodes::swarm::KADEMLIA_SEEDS, sweep(6, 20)).failures;
    assert!(failures.is_empty(), "{failures:?}");
}

#[test]
fn clients_of_a_full_scale_ring_notice_no_restart_and_outlast_a_broken_link() {
    come_and_go(1, false, |event| ["stop", "pause", "link"].contains(&event));
}

/// Regression: the log reused its segments, so the host took its slots back, and a later batch failed.
#[test]
fn a_host_that_restarts_on_a_full_disk_leaves_its_slots_to_others() {
    come_and_go(42, false, |event| event == "full");
}

#[test]
#[ignore = "long: all events in rings of each size and mode"]
fn hosts_come_and_go_in_rings_of_full_scale() {
    (0..8).for_each(|seed| come_and_go(seed, seed % 3 == 2, |_| true));
}

#[test]
#[ignore = "long: the race needs all earlier events of its seed"]
fn a_host_that_only_some_have_reached_again_is_no_second_owner() {
    come_and_go(90, false, |_| true);
}

#[test]
fn a_host_whose_shard_runs_again_fails_no_write() {
    come_and_go(5, false, |event| event == "standstill");
}

#[test]
fn a_restart_and_a_return_move_no_empty_slot() {
    count_changes(5, false, &["restart", "kill"]);
}

#[test]
#[ignore = "long: large rings, and keys in every slot"]
fn changes_of_rings_take_bounded_work() {
    for has_keys in [false, true] {
        for hosts in [5, 33] {
            count_changes(hosts, has_keys, &["restart", "kill", "staggered"]);
        }
    }
}

#[test]
#[ignore = "long: large rings"]
fn large_rings_start_without_giving_up_a_live_host() {
    let _permit = Permit::take(UNITS_PER_CORE);
    for (hosts, shares_processor) in [(33, true), (100, false)] {
        let changes = Changes {
            seed: 0,
            hosts,
            has_keys: false,
            shares_processor,
        };
        for outcome in changes.run(|event| event == "restart") {
            assert_eq!(outcome.failure, None, "{changes:?}: {}", outcome.event);
        }
    }
}

#[test]
fn a_host_that_keeps_stalling_holds_up_its_clients_only_twice() {
    let outcomes = outlast_stalls(5);
    let waited = |event| outcomes.iter().find(|it| it.event == event).unwrap().waited;
    let ratio = waited("stalls").div_duration_f64(waited("silent"));
    assert!(ratio <= 2.5, "{ratio}");
}

/// Regression: a host with many slots was still taking them back at its second stall, and then claimed those
/// that it had asked for.
#[test]
fn a_host_on_probation_declines_the_slots_that_it_has_asked_for_before() {
    outlast_stalls(3);
}

/// Regression: each gateway counted the stalls itself, and in a large ring it missed some.
#[test]
#[ignore = "long: a large ring"]
fn no_request_of_a_large_ring_fails_after_the_second_stall_of_a_host() {
    outlast_stalls(33);
}

fn outlast_stalls(hosts: usize) -> Vec<Outcome> {
    let _permit = Permit::take(UNITS_PER_CORE);
    let changes = Changes {
        seed: 0,
        hosts,
        has_keys: false,
        shares_processor: false,
    };
    let outcomes = changes.run(|event| event == "stalls");
    for outcome in &outcomes {
        assert_eq!(outcome.failure, None, "{}", outcome.event);
        assert!(
            outcome.event == "found" || outcome.cost.turn_exchanges_max <= 64,
            "{outcome:?}"
        );
    }
    outcomes
}

/// `sim changes` shows the counts.
fn count_changes(hosts: usize, has_keys: bool, events: &[&str]) {
    let _permit = Permit::take(UNITS_PER_CORE);
    let changes = Changes {
        seed: 0,
        hosts,
        has_keys,
        shares_processor: false,
    };
    for outcome in changes.run(|event| events.contains(&event)) {
        let (event, cost) = (outcome.event, outcome.cost);
        let context = format!("{changes:?}: {event}: {cost:?}");
        assert_eq!(outcome.failure, None, "{context}");
        // The most steps and messages, in thousands.
        let (steps_max, messages_max) = match (event, hosts) {
            ("found", 5) => (1_200, 15),
            ("found", _) => (2_500, 120),
            ("restart", 5) => (530, 8),
            ("restart", _) => (1_100, 40),
            ("kill", _) => (85, 8),
            ("start", _) => (190, 16),
            ("staggered", 5) => (2_500, 150),
            ("staggered", _) => (12_000, 800),
            _ => continue,
        };
        assert!(
            cost.steps <= steps_max * 1_000 && cost.messages <= messages_max * 1_000,
            "{context}"
        );
        if matches!(event, "restart" | "kill" | "start") {
            assert_eq!(cost.group_changes, 0, "{context}");
        }
        // Only these events have clients. A host that is alone steps all its slots at once.
        let (steps_max, exchanges_max) = match event {
            "kill" => (512, 64),
            // A portion of each other host may reach the one that returns in the same turn.
            "start" => (512 + 16 * (hosts as u64 - 5), 64),
            // Only the credit of its peers limits a host without clients.
            "staggered" => (40_000, 128 * (hosts as u64 - 1)),
            _ => (40_000, 512),
        };
        assert!(
            cost.turn_steps_max <= steps_max && cost.turn_exchanges_max <= exchanges_max,
            "{context}"
        );
    }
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
