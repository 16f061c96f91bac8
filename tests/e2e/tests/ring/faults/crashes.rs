//! Crashes and pauses. While nodes die, every request ends with an answer or an error.
//! Once the ring has healed, every lookup succeeds again. A node that comes back is a member again.
//!
//! `bench/benches/faults.rs` judges how soon the ring heals.

use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use harness::deadline::{self, millis, secs};
use harness::ring::Ring;
use rustix::process::Signal;

use super::Mode;

pub(super) fn any_node_of_eight_may_crash_and_come_back(mode: Mode) {
    let mut ring = mode.ring_with(8, &[STABILIZE, DEADLINE]).alone().dev();
    ring.wait_ideal(&ring.all(), secs(30));
    for victim in ring.all() {
        crash(&ring, &[victim]);
        ring.restart(victim);
        ring.wait_ideal(&ring.all(), secs(30));
    }
}

pub(super) fn two_neighbours_may_crash_at_once_and_come_back(mode: Mode) {
    let mut ring = mode.ring_with(8, &[STABILIZE, DEADLINE]).alone().dev();
    ring.wait_ideal(&ring.all(), secs(30));
    let order = ring.order(&ring.all());
    for rank in [0, 5] {
        let victims = [order[rank], order[rank + 1]];
        crash(&ring, &victims);
        for victim in victims {
            ring.restart(victim);
        }
        ring.wait_ideal(&ring.all(), secs(30));
    }
}

pub(super) fn one_ring_after_a_node_was_paused_for_twenty_seconds(mode: Mode) {
    let ring = mode.ring_with(5, &[STABILIZE, DEADLINE]).dev();
    ring.wait_ideal(&ring.all(), secs(30));
    let paused = Instant::now();
    ring.pause(2);
    ring.wait_ideal(&ring.all_but(&[2]), secs(20));
    deadline::pass(secs(20).saturating_sub(paused.elapsed()));
    ring.signal(2, Signal::CONT);
    ring.wait_ideal(&ring.all(), secs(30));
}

pub(super) fn a_ring_of_two_survives_the_crash_of_one(mode: Mode) {
    let mut ring = mode.ring(2).set(&[STABILIZE, DEADLINE]).dev();
    crash(&ring, &[0]);
    ring.restart(0);
    ring.wait_ideal(&ring.all(), secs(30));
}

/// Kills `victims` while all other nodes serve lookups and reads, and checks the results of these.
fn crash(ring: &Ring, victims: &[usize]) {
    let live = ring.all_but(victims);
    let seen = Mutex::new(Vec::new());
    let (killed, healed) = thread::scope(|scope| {
        let seen = &seen;
        // Dropping the senders stops the clients, also after a panic.
        let mut running = Vec::new();
        for via in &live {
            let (sender, stop) = mpsc::channel();
            running.push(sender);
            scope.spawn(move || keep_asking(ring, *via, &stop, seen));
        }
        deadline::pass(WARM_UP);
        let killed = Instant::now();
        victims.iter().for_each(|victim| ring.kill(*victim));
        deadline::pass(HEALING_MIN);
        ring.wait_ideal(&live, secs(30));
        let healed = Instant::now();
        deadline::pass(AFTERWARDS);
        (killed, healed)
    });
    judge(ring, victims, killed, healed, &seen.into_inner().unwrap());
}

/// One request and its result.
struct Asked {
    at: Instant,
    via: usize,
    key: [u8; 32],
    owner: Result<String, String>,
    /// Whether a value that was written could be read.
    value: bool,
}

fn keep_asking(ring: &Ring, via: usize, stop: &Receiver<()>, seen: &Mutex<Vec<Asked>>) {
    let mut round = 0;
    let mut is_last = false;
    while !is_last {
        is_last = stop.try_recv() == Err(TryRecvError::Disconnected);
        let key = harness::dht::key(&format!("fault {via} {round}"));
        let at = Instant::now();
        let owner = ring.lookup(via, &key, HTTP_LIMIT);
        let value = write_and_read(ring, via, &key);
        seen.lock().unwrap().push(Asked {
            at,
            via,
            key,
            owner,
            value,
        });
        round += 1;
        deadline::pass(millis(10));
    }
}

/// Sends a PUT and a GET behind it, as any client would. Returns whether the answer had the value.
/// While owners change, the value may be lost, but an answer has to come.
fn write_and_read(ring: &Ring, via: usize, key: &[u8; 32]) -> bool {
    let mut client = ring.client(via);
    client.send(&harness::dht::put(key, b"written"));
    let answer = client.try_read(key, HTTP_LIMIT);
    let value = answer.expect("SUCCESS or FAILURE, never silence");
    value.as_deref() == Some(b"written")
}

fn judge(ring: &Ring, victims: &[usize], killed: Instant, healed: Instant, asked: &[Asked]) {
    let live = ring.all_but(victims);
    let mut late = 0;
    for one in asked {
        if one.at < healed {
            continue;
        }
        late += 1;
        let after = one.at - killed;
        let owner = one.owner.as_ref().unwrap_or_else(|error| {
            panic!(
                "{after:?} after {victims:?} died, a lookup through {} failed: {error}",
                one.via
            )
        });
        let want = ring.owner(&live, &one.key);
        assert_eq!(
            owner,
            &ring.nodes[want].p2p.to_string(),
            "{after:?} after the crash"
        );
        let via = one.via;
        assert!(
            one.value,
            "{after:?} after the crash, what is written through {via} is lost"
        );
    }
    assert!(
        late >= live.len(),
        "only {late} lookups after the ring had healed"
    );
}

const STABILIZE: &str = "stabilize_interval=1s";
const DEADLINE: &str = "request_deadline=2s";
const WARM_UP: Duration = Duration::from_millis(300);
/// Three stabilise intervals.
const HEALING_MIN: Duration = Duration::from_secs(3);
const AFTERWARDS: Duration = Duration::from_millis(700);
const HTTP_LIMIT: Duration = Duration::from_secs(12);
