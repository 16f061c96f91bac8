//! A ring without requests uses next to no processor time. Only the nodes' own time is measured, so
//! that other tests do not disturb.

use std::time::Duration;

use harness::deadline::{self, secs};
use harness::ring::Ring;
use harness::usage::Cpu;

#[test]
#[ignore = "long: needs the release build"]
fn an_idle_ring_of_five_uses_less_than_one_percent_of_a_core() {
    let ring = Ring::with(5, &[]);
    ring.wait_ideal(&ring.all(), secs(30));
    // In the first seconds the nodes still measure their round trips.
    deadline::pass(secs(3));
    let pids: Vec<u32> = ring.nodes.iter().map(|node| node.pid).collect();
    let used = || Cpu::of_all(&pids).expect("all nodes live");
    let before = used();
    deadline::pass(MEASURED);
    let share = used().since(&before).as_secs_f64() / MEASURED.as_secs_f64();
    assert!(
        share < 0.01,
        "five idle nodes use {:.2} % of a core",
        share * 100.0
    );
}

const MEASURED: Duration = Duration::from_secs(20);
