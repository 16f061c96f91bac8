//! A host stalls twice, and then leaves its slots to others. `sim changes` judges the waits.

use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::process;
use harness::resp::{Client, Reply};
use rustix::process::Signal;

use super::{KEYS, PATIENCE, pipe, wait_replaced};

#[test]
fn cluster_clients_avoid_a_host_on_probation_and_still_reach_all_keys() {
    let mut hosts = RingBuilder::new(3).set(&["flush = allow"]).start();
    let write = || pipe(hosts.resp(0), KEYS, |key| format!("SET key{key} 1"));
    assert_eq!(write(), ["OK"; KEYS]);
    let (node, slots) = (&hosts.running[&VICTIM], mapped_slots(&hosts, 0));
    assert!(slots > 1);
    for _ in 0..2 {
        hosts.wait_in_sync();
        process::pause(node.process.pid());
        // Notices that come closer together count as one stall.
        deadline::pass(secs(2));
        wait_replaced(&hosts);
        node.process.signal(Signal::CONT);
    }
    node.wait_log(&["on probation"]);
    for path in ["/readyz?level", "/readyz?to-stop"] {
        hosts.wait_page(VICTIM, path, 503, "twice in a minute");
    }
    // The maps show a single slot only during the probation, so its end is the deadline.
    wait_mapped(&hosts, 1, PROBATION);
    assert_eq!(write(), ["OK"; KEYS]);
    let at_all = |command: &str| {
        [0, 1, 2].map(|host| pipe(hosts.plans[host].cluster(), 1, |_| command.into()).concat())
    };
    let keys = || {
        at_all("DBSIZE")
            .iter()
            .map(|it| it.parse::<usize>().expect(it))
            .sum::<usize>()
    };
    assert_eq!(keys(), KEYS);
    assert_eq!(at_all("FLUSHALL"), ["OK"; 3]);
    assert_eq!(keys(), 0);

    // The others have given the host up by then, so they reach no verdict on its death.
    process::pause(node.process.pid());
    hosts.wait_page(0, "/readyz?to-stop", 503, "is down");
    hosts.kill([VICTIM]);
    hosts.start([VICTIM]);
    hosts.wait_in_sync();
    // The maps must not wait for the end of the old process's probation.
    wait_mapped(&hosts, slots, PROBATION / 3);
}

/// Waits until the maps of all hosts give the victim so many slots.
#[track_caller]
fn wait_mapped(hosts: &Hosts, slots: i64, limit: Duration) {
    let all = || [0, 1, 2].map(|host| mapped_slots(hosts, host));
    let agreed = deadline::slowly(limit, || (all() == [slots; 3]).then_some(()));
    assert!(agreed.is_some(), "the maps give it {:?} slots", all());
}

/// The number of the victim's slots in the map of a host.
fn mapped_slots(hosts: &Hosts, host: usize) -> i64 {
    use Reply::{Integer, List, Text};
    let victim = hosts.plans[VICTIM].cluster();
    let address = [Text(victim.ip().to_string()), Integer(victim.port().into())];
    let mut client = Client::new(hosts.plans[host].cluster(), PATIENCE);
    let Ok(List(ranges)) = client.ask(&[&["CLUSTER", "SLOTS"]]) else {
        return 0;
    };
    let slots = |range: &Reply| match range {
        List(range) => match &range[..] {
            [Integer(first), Integer(last), List(node)] if node.starts_with(&address) => {
                last - first + 1
            }
            _ => 0,
        },
        other => panic!("{other:?} is no range"),
    };
    ranges.iter().map(slots).sum()
}

const VICTIM: usize = 2;
const PROBATION: Duration = secs(30);
