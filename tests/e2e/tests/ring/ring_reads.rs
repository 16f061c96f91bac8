//! Clients read existing values all the time while nodes of the ring die, join and leave. Reads may
//! pause for a moment only, and no value may be missing.

use std::cmp::Reverse;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use harness::deadline::{self, millis, secs};
use harness::dht::{self, Client, KeyBytes};
use harness::http;
use harness::ring::Ring;

/// Other programs may delay any of the three pauses on a busy machine, so the median counts.
#[test]
fn reads_pause_for_less_than_a_second_when_a_node_is_killed() {
    let ring = Ring::alone(8, &[]);
    let keys = write_values(&ring, 1_000);
    ring.wait_whole(&ring.all());
    let victims = victims(&ring, &keys);
    let via = ring.all_but(&victims)[0];
    let pause_of = |victim: &usize| {
        let is_served = |key: &&KeyBytes| ring.owner(&ring.all(), key) == *victim;
        let served: Vec<_> = keys.iter().filter(is_served).copied().collect();
        let (killed, rounds) = read_during(ring.client(via), &served, || {
            deadline::pass(millis(100));
            let killed = Instant::now();
            ring.kill(*victim);
            deadline::pass(AFTER_KILL);
            killed
        });
        let pause = longest_pause(killed, &rounds);
        println!("node {victim} with {} keys: {pause:?}", served.len());
        pause
    };
    let mut pauses = victims.each_ref().map(pause_of);
    pauses.sort_unstable();
    assert!(pauses[pauses.len() / 2] < secs(1), "{pauses:?}");
}

/// There is one copy of each value, which has to move while clients read it.
#[test]
fn single_copies_can_be_read_while_a_node_joins_and_another_one_leaves() {
    let ring = Ring::resizable(2, 3, SINGLE_COPIES);
    let keys = write_values(&ring, 1_000);
    let ((), rounds) = read_during(ring.client(0), &keys, || {
        let joiner = http::send(ring.page(), "POST /fleet", "\r\n").json();
        let admin = joiner["admin"].as_str().expect("the state of the new node");
        let admin = admin.parse().expect("an address");
        deadline::until("the new node serves its values", secs(30), || {
            let ready = http::get(admin, "/readyz?level=1", secs(5)).ok()?;
            (ready.status == 200).then_some(())
        });
        let status = http::get(admin, "/status", secs(5)).expect("an answer");
        let served = status.json()["copies"]["slots_served"].as_u64();
        assert!(served > Some(500), "{}", status.body);
        ring.leave(1);
    });
    assert!(rounds.iter().all(|round| round.is_complete));
}

/// Writes this many values through node 0, and returns their keys.
fn write_values(ring: &Ring, count: usize) -> Vec<KeyBytes> {
    let keys: Vec<_> = (0..count).map(|i| dht::key(&format!("key {i}"))).collect();
    let mut client = ring.client(0);
    for key in &keys {
        client.send(&dht::put(key, &value(key)));
    }
    assert!(read_values(&mut client, &keys).is_complete);
    keys
}

fn value(key: &KeyBytes) -> Vec<u8> {
    key.repeat(50)
}

/// One round of reads, which asks for all values at once.
struct Round {
    ended: Instant,
    /// Whether every read has found its value.
    is_complete: bool,
}

fn read_values(client: &mut Client, keys: &[KeyBytes]) -> Round {
    client.send(&keys.iter().flat_map(dht::get).collect::<Vec<_>>());
    let mut is_complete = true;
    for key in keys {
        let found = client.receive_answer(key, secs(30)).expect("an answer");
        assert!(found.is_none() || found == Some(value(key)), "{found:?}");
        is_complete &= found.is_some();
    }
    let ended = Instant::now();
    Round { ended, is_complete }
}

/// Reads all values again and again until `event` is over, and once more after it.
fn read_during<T>(
    mut client: Client,
    keys: &[KeyBytes],
    event: impl FnOnce() -> T,
) -> (T, Vec<Round>) {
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
                deadline::pass(millis(10));
            }
        });
        let result = event();
        drop(over);
        (result, reader.join().expect("no read fails"))
    })
}

/// The longest time after `killed` in which no round of reads found all values.
fn longest_pause(killed: Instant, rounds: &[Round]) -> Duration {
    let (mut since, mut longest) = (killed, Duration::ZERO);
    for round in rounds.iter().filter(|round| round.ended > killed) {
        longest = longest.max(round.ended - since);
        if round.is_complete {
            since = round.ended;
        }
    }
    longest
}

/// Three nodes that serve many of the keys. No two of them are neighbours, so that each value keeps
/// a copy on a node that lives.
fn victims(ring: &Ring, keys: &[KeyBytes]) -> [usize; 3] {
    let order = ring.order(&ring.all());
    let mut served = vec![0; order.len()];
    for key in keys {
        served[ring.owner(&ring.all(), key)] += 1;
    }
    let mut places: Vec<usize> = (0..order.len()).collect();
    places.sort_by_key(|place| Reverse(served[order[*place]]));
    let mut chosen: Vec<usize> = Vec::new();
    for place in places {
        let is_near = |other: &usize| [1, order.len() - 1].contains(&other.abs_diff(place));
        if !chosen.iter().any(is_near) {
            chosen.push(place);
        }
    }
    [0, 1, 2].map(|rank| order[chosen[rank]])
}

/// Reads go on for this long after a node was killed.
const AFTER_KILL: Duration = Duration::from_millis(1_300);

/// With several places for each node, a new node gets about a third of the values. A read that a
/// busy machine delays must not look like one that finds no value, so it has much time.
const SINGLE_COPIES: &[&str] = &[
    "replication=1",
    "write_quorum=1",
    "virtual_nodes=8",
    "request_deadline=20s",
];
