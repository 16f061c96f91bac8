//! Values outlive nodes and their disks, and follow a ring that grows and shrinks.

use std::fs;

use harness::deadline::{self, millis, secs};
use harness::dht;
use harness::ring::Ring;
use harness::rounds::sweep;
use proto::key::Key;
use rustix::process::Signal;

use super::Mode;
use crate::ring::copies::SETTINGS;

pub(super) fn a_ring_that_grows_and_shrinks_keeps_its_values(mode: Mode) {
    let mut ring = mode.ring(3).set(SETTINGS).growing_to(5).dev();
    let keys: Vec<_> = (0..1_000).map(|i| dht::key(&format!("key {i}"))).collect();
    let mut client = ring.client(0);
    keys.iter().for_each(|key| client.write(key, &key[..8]));
    drop(client);
    for nodes in [5, 2, 4] {
        ring.resize(nodes);
        let mut client = ring.client(nodes - 1);
        for key in &keys {
            let found = client.read(key);
            assert_eq!(found.as_deref(), Some(&key[..8]), "{nodes} nodes");
        }
    }
}

pub(super) fn values_outlive_the_disks_of_nodes_that_are_not_neighbours(mode: Mode) {
    let mut ring = mode.ring(9).set(SETTINGS).set(&["virtual_nodes=1"]).dev();
    let keys: Vec<_> = (0..500).map(|i| dht::key(&format!("key {i}"))).collect();
    let mut client = ring.client(0);
    keys.iter().for_each(|key| client.write(key, b"value"));
    drop(client);
    ring.wait_whole(&ring.all());
    let order = ring.order(&ring.all());
    let victims = [order[0], order[3], order[6]];
    for victim in victims {
        ring.kill(victim);
        fs::remove_dir_all(ring.nodes[victim].dir.join("data")).expect("it is there");
    }
    victims.iter().for_each(|victim| ring.restart(*victim));
    ring.wait_ideal(&ring.all(), secs(60));
    let mut client = ring.client(victims[0]);
    for key in &keys {
        assert_eq!(client.read(key).as_deref(), Some(&b"value"[..]));
    }
}

pub(super) fn a_node_that_is_retired_leaves_its_values_to_others(mode: Mode) {
    let ring = mode
        .ring(3)
        .set(SETTINGS)
        .set(&["replication=1", "write_quorum=1"])
        .dev();
    let put = |key: &str| ring.nodes[0].command(&["put", key, "value"]);
    let put = put("fruit");
    assert!(put.stdout.contains("on 1 host "), "{put:?}");
    // So many bytes take longer to move than a node takes to stop.
    let keys: Vec<_> = (0..1_000).map(|i| dht::key(&format!("key {i}"))).collect();
    let value = |key: &[u8]| key.repeat(1_800);
    let mut client = ring.client(0);
    keys.iter().for_each(|key| client.write(key, &value(key)));
    drop(client);
    for leaver in [2, 1] {
        let left = ring.nodes[leaver].command(&["leave"]);
        assert_eq!(left.code, Some(0), "{left:?}");
        assert!(left.stdout.contains("has left the ring"), "{left:?}");
        let mut client = ring.client(0);
        for key in &keys {
            assert!(
                client.read(key) == Some(value(key)),
                "lost by node {leaver}"
            );
        }
    }
    let refused = ring.nodes[0].command(&["leave"]);
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert!(refused.stderr.contains("no other node"), "{refused:?}");
}

/// With two copies of each value, the next node of the ring would have the second one. Here it is
/// in the same zone, and all nodes of a zone are lost.
pub(super) fn values_outlive_a_zone(mode: Mode) {
    let settings = ["replication=2", "write_quorum=2"];
    let mut ring = mode.ring(6).set(SETTINGS).set(&settings).dev();
    let order = ring.order(&ring.all());
    for (place, node) in order.iter().enumerate() {
        ring.set(*node, &format!("zone = z{}", place / 2));
        ring.stop(*node);
        ring.restart(*node);
        ring.wait_ideal(&ring.all(), secs(60));
        ring.wait_in_sync(*node, secs(30));
    }
    let keys: Vec<_> = (0..300).map(|i| dht::key(&format!("key {i}"))).collect();
    let mut client = ring.client(order[0]);
    keys.iter().for_each(|key| client.write(key, b"value"));
    drop(client);
    ring.wait_whole(&ring.all());
    let (lost, left) = order.split_at(2);
    for node in lost {
        ring.kill(*node);
    }
    ring.wait_ideal(left, secs(60));
    let mut client = ring.client(left[0]);
    for key in &keys {
        assert_eq!(client.read(key).as_deref(), Some(&b"value"[..]));
    }
}

pub(super) fn a_restart_moves_no_values(mode: Mode) {
    let mut ring = mode.ring(5).set(SETTINGS).dev();
    let keys: Vec<_> = (0..1_000).map(|i| dht::key(&format!("key {i}"))).collect();
    let mut client = ring.client(0);
    keys.iter()
        .for_each(|key| client.write(key, &key.repeat(30)));
    drop(client);
    ring.wait_whole(&ring.all());
    let sent = |ring: &Ring, node: usize| {
        let status = ring.nodes[node].page("/status");
        status.json()["copies"]["records_sent"]
            .as_u64()
            .expect("a number")
    };
    let others = ring.all_but(&[2]);
    let count = |ring: &Ring| others.iter().map(|node| sent(ring, *node)).sum::<u64>();
    let before = count(&ring);
    ring.kill(2);
    ring.wait_ideal(&others, secs(60));
    ring.restart(2);
    ring.wait_whole(&ring.all());
    let moved = count(&ring) - before;
    assert!(moved < 50, "{moved} of 1,000 records were sent");
}

pub(super) fn too_few_hosts_refuse_writes(mode: Mode) {
    let settings = ["replication=2", "write_quorum=2", "write_quorum_min=2"];
    let mut ring = mode.ring(2).set(SETTINGS).set(&settings).dev();
    let put = |ring: &Ring, value: &str| ring.nodes[0].command(&["put", "fruit", value]);
    assert_eq!(put(&ring, "apple").code, Some(0));
    ring.kill(1);
    // The outcome of the writes before that may be unknown, so each has a value of its own.
    let mut values = (0..).map(|number| format!("pear {number}"));
    let refused = deadline::until("the dead node counts as out of reach", secs(30), || {
        let value = values.next()?;
        let put = put(&ring, &value);
        put.stderr
            .contains("too few hosts are in reach")
            .then_some(value)
    });
    let get = ring.nodes[0].command(&["get", "fruit"]);
    assert_eq!(get.code, Some(0), "reads go on: {get:?}");
    assert_ne!(get.stdout, refused, "a refused value is not stored");
    ring.restart(1);
    deadline::until("writes are taken again", secs(30), || {
        (put(&ring, "pear").code == Some(0)).then_some(())
    });
}

/// Requests that wait in the sockets of a paused node must not get old values when it wakes up:
/// another node may have newer ones by then.
pub(super) fn a_node_that_was_paused_shows_no_old_value(mode: Mode) {
    let ring = mode.ring(sweep(3, 4)).set(SETTINGS).dev();
    let (key, name) = (Key::from_name("fruit"), "fruit");
    let owner = ring.owner(&ring.all(), key.as_bytes());
    let via = (owner + 1) % ring.nodes.len();
    let put = |value: &str| ring.nodes[via].command(&["put", name, value]);
    assert_eq!(put("apple").code, Some(0));
    let mut client = ring.client(owner);
    assert_eq!(client.read(key.as_bytes()).as_deref(), Some(&b"apple"[..]));
    ring.pause(owner);
    client.send(&dht::get(key.as_bytes()));
    deadline::until("another node takes writes", secs(30), || {
        (put("pear").code == Some(0)).then_some(())
    });
    // The first attempts to write the pear still wait in the socket of the paused node.
    assert_eq!(put("plum").code, Some(0));
    // A node that was silent for a shorter time may only have been busy.
    deadline::pass(millis(2_000));
    ring.signal(owner, Signal::CONT);
    let answer = client.receive_answer(key.as_bytes(), secs(10));
    assert_eq!(answer.expect("an answer").as_deref(), Some(&b"plum"[..]));
    ring.wait_whole(&ring.all());
    let found = ring.client(via).read(key.as_bytes());
    assert_eq!(found.as_deref(), Some(&b"plum"[..]));
}
