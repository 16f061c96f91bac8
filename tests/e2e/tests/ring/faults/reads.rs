//! Clients read existing values all the time while nodes of the ring die, join and leave. Reads may
//! pause, but no value may be missing afterwards. `bench run repair` judges the pause.

use std::cmp::Reverse;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use harness::deadline::{self, millis, secs};
use harness::dht::{self, Client, KeyBytes};
use harness::http;
use harness::ring::Ring;
use harness::rounds::sweep;

use super::Mode;

pub(super) fn reads_find_every_value_again_after_a_node_is_killed(mode: Mode) {
    let ring = mode.ring(8).dev();
    let keys = write_values(&ring, 1_000);
    ring.wait_whole(&ring.all());
    let victims = victims(&ring, &keys);
    let via = ring.all_but(&victims)[0];
    for victim in victims {
        let is_served = |key: &&KeyBytes| ring.owner(&ring.all(), key) == victim;
        let served: Vec<_> = keys.iter().filter(is_served).copied().collect();
        let rounds = read_during(ring.client(via), &served, || {
            deadline::pass(millis(100));
            ring.kill(victim);
            deadline::pass(AFTER_KILL);
            let mut client = ring.client(via);
            deadline::until("reads find every value", secs(30), || {
                read_values(&mut client, &served).then_some(())
            });
        });
        assert_eq!(rounds.last(), Some(&true), "after the end of node {victim}");
    }
}

/// There is one copy of each value, which has to move while clients read it.
pub(super) fn single_copies_can_be_read_while_a_node_joins_and_another_one_leaves(mode: Mode) {
    let ring = mode.ring(2).set(SINGLE_COPIES).growing_to(3).dev();
    let keys = write_values(&ring, 1_000);
    let rounds = read_during(ring.client(0), &keys, || {
        let joiner = http::send(ring.page(), "POST /fleet", "\r\n").json();
        let admin = joiner["admin"].as_str().expect("the state of the new node");
        let admin = admin.parse().expect("an address");
        deadline::until("the new node serves its values", secs(90), || {
            let ready = http::get(admin, "/readyz?level=1", secs(5)).ok()?;
            (ready.status == 200).then_some(())
        });
        let status = http::get(admin, "/status", secs(5)).expect("an answer");
        let served = status.json()["copies"]["slots_served"].as_u64();
        assert!(served > Some(500), "{}", status.body);
        ring.leave(1);
    });
    assert!(!rounds.contains(&false));
}

/// Writes this many values through node 0, and returns their keys.
fn write_values(ring: &Ring, count: usize) -> Vec<KeyBytes> {
    let keys: Vec<_> = (0..count).map(|i| dht::key(&format!("key {i}"))).collect();
    let mut client = ring.client(0);
    for key in &keys {
        client.send(&dht::put(key, &value(key)));
    }
    assert!(read_values(&mut client, &keys));
    keys
}

fn value(key: &KeyBytes) -> Vec<u8> {
    key.repeat(50)
}

/// Asks for all values at once. Returns whether every read has found its value.
fn read_values(client: &mut Client, keys: &[KeyBytes]) -> bool {
    client.send(&keys.iter().flat_map(dht::get).collect::<Vec<_>>());
    let mut is_complete = true;
    for key in keys {
        let found = client.receive_answer(key, secs(30)).expect("an answer");
        assert!(found.is_none() || found == Some(value(key)), "{found:?}");
        is_complete &= found.is_some();
    }
    is_complete
}

/// Reads all values again and again until `event` is over, and once more after it. Returns for
/// each round whether it has found them all.
fn read_during(mut client: Client, keys: &[KeyBytes], event: impl FnOnce()) -> Vec<bool> {
    let (over, is_over) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let reader = scope.spawn(move || {
            let mut rounds = Vec::new();
            loop {
                let is_last = is_over.try_recv() == Err(TryRecvError::Disconnected);
                rounds.push(read_values(&mut client, keys));
                if is_last {
                    return rounds;
                }
                deadline::pass(millis(sweep(80, 10)));
            }
        });
        event();
        drop(over);
        reader.join().expect("no read fails")
    })
}

/// The two nodes that serve most of the keys. Any three may have all copies of a value.
fn victims(ring: &Ring, keys: &[KeyBytes]) -> [usize; 2] {
    let mut nodes = ring.all();
    let mut served = vec![0; nodes.len()];
    for key in keys {
        served[ring.owner(&nodes, key)] += 1;
    }
    nodes.sort_by_key(|node| Reverse(served[*node]));
    [nodes[0], nodes[1]]
}

/// Reads go on for at least this long after a node was killed.
const AFTER_KILL: Duration = Duration::from_millis(1_300);

/// With several places for each node, a new node gets about a third of the values. A read that a
/// busy machine delays must not look like one that finds no value, so it has much time.
const SINGLE_COPIES: &[&str] = &["replication=1", "write_quorum=1", "request_deadline=20s"];
