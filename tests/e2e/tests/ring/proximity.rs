//! Fingers by proximity in a live ring with emulated delays, and the ring's mode in reports.

use std::collections::BTreeMap;
use std::fs;

use harness::deadline::{self, secs};
use harness::namespace;
use harness::test_slots::Permit;
use proto::id::Id;
use serde_json::Value;

use crate::hosts::shells::Hosts;

/// The nodes with even numbers are in one place, and the others 40 ms away.
#[test]
fn a_finger_is_a_near_node_if_its_interval_has_one() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(NODES);
    let hosts = Hosts::new("proximity", 1);
    let time = |from: usize, to: usize| match (from == to, from % 2 == to % 2) {
        (true, _) => "0",
        (_, true) => "1",
        _ => "40",
    };
    let row = |from| Vec::from_iter((0..NODES).map(|to| time(from, to))).join(",") + "\n";
    fs::write(
        hosts.home(0).join("trips.csv"),
        String::from_iter((0..NODES).map(row)),
    )
    .unwrap();
    let ring = hosts.start(0, &format!("chordite dev --nodes {NODES} --shards 1 --preset paper --set proximity=yes --set successors=3 --set stabilize_interval=200ms --set fsync=never --delay trips.csv"));
    deadline::until("the ring is ready", secs(90), || {
        ring.stdout().contains("\nready").then_some(())
    });
    let status = |node: usize| -> Value {
        let json = hosts.sh(&format!(
            "chordite status -a 127.0.0.1:{} --json",
            7601 + node
        ));
        serde_json::from_str(&json).unwrap()
    };
    assert_eq!(status(0)["proximity"], true);
    let id = |member: &Value| {
        Id::from_bytes(hex::FromHex::from_hex(member["id"].as_str().unwrap()).unwrap())
    };
    let nodes = BTreeMap::from_iter((0..NODES).map(|node| (id(&status(node)["members"][0]), node)));

    // The last finger has the far half of the circle. Its owner and three successors are candidates.
    let mut replaced = 0;
    for (me, node) in &nodes {
        let start = me.plus_pow2(255);
        let following = nodes.range(start..).chain(nodes.range(..start)).take(4);
        let candidates = Vec::from_iter(following.take_while(|it| it.0 != me));
        let is_near = |other: usize| other % 2 == node % 2;
        let is_listed = nodes.keys().filter(|it| it.is_between(me, &start)).count() < 3;
        if is_listed
            || candidates.first().is_none_or(|it| is_near(*it.1))
            || !candidates.iter().any(|it| is_near(*it.1))
        {
            continue;
        }
        replaced += 1;
        deadline::slowly(secs(60), || {
            let last = id(status(*node)["members"][0]["fingers"].as_array()?.last()?);
            (last.is_between(&start, me) && is_near(nodes[&last])).then_some(())
        })
        .expect("the last finger is near");
    }
    assert!(replaced >= 2, "{replaced}");
}

#[test]
fn reports_name_the_routing_and_the_mode_and_a_failed_run_says_why() {
    if !namespace::are_available() {
        return;
    }
    let hosts = Hosts::new("mode", 1);
    let ring = hosts.start(0, "chordite dev --nodes 1 --dir ../../ring --set routing=kademlia --set minority=refuse --set value_max=100");
    deadline::until("the ring is ready", secs(90), || {
        ring.stdout().contains("\nready").then_some(())
    });
    hosts.sh(r#"
        mode='routing = kademlia, proximity = on, minority = refuse, reads = confirmed'
        run() { loadgen run --warmup 0s --rate 100 --duration 1s --keys 10 "$@"; }
        run --native 127.0.0.1:7501 --identity ring/client --out native | grep -x "ring: $mode"
        run --native 127.0.0.1:7501 --identity ring/client --out other > /dev/null
        run --target 127.0.0.1:7301 --protocol resp | grep -x "ring: $mode"
        run --target 127.0.0.1:7401 --admin 127.0.0.1:7601 | grep -x "ring: $mode"
        run --target 127.0.0.1:7401 | grep 'ring: .*unknown.*--admin'
        fails 2 'admin 127.0.0.1:7699' run --target 127.0.0.1:7401 --admin 127.0.0.1:7699
        grep "$mode" native/report.html
        (loadgen compare native other || true) | grep -c "ring: $mode" | grep -x 2
        status=0
        run --quiet --strict --target 127.0.0.1:7301 --protocol resp --puts 0.5 --value-size 200 2> said || status=$?
        test $status = 1
        tail -n 1 said | grep 'the run failed: errors, with --strict: [1-9]'
    "#);
}

const NODES: usize = 12;
