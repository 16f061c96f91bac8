//! Two nodes that cannot reach each other while all others reach both: requests for each other's
//! keys go through a third node. `bench/benches/faults.rs` judges their latency.

use harness::dht;
use harness::namespace;
use harness::ring_of_hosts::RingOfHosts;
use proto::key::Key;
use proto::message::{Answer, Message, Request};

#[test]
fn nodes_out_of_each_others_reach_serve_each_others_keys() {
    serve_each_other(&["virtual_nodes = 1"]);
}

/// Some arcs then lie between two virtual nodes of the host that cannot reach their owner.
#[test]
fn so_they_do_with_the_default_virtual_nodes() {
    serve_each_other(&[]);
}

fn serve_each_other(settings: &[&str]) {
    if !namespace::are_available() {
        return;
    }
    let ring = RingOfHosts::start("detours", 4, settings);
    ring.switch.mute(0, 1);
    ring.switch.mute(1, 0);
    for round in 0..ROUNDS {
        let nodes = ring.circle.all().into_iter();
        let keys: Vec<_> = nodes.map(|by| keys(&ring, round, by)).collect();
        ring.everywhere(|via| {
            let puts = keys[via].iter().map(|key| {
                let value = &key.as_bytes()[..];
                Message::Request(Request::put(*key, 60, value))
            });
            let is_stored = |_: &Key, answer: &Message<'_>| {
                matches!(answer, Message::Answer(Answer::Stored(_)))
            };
            ask(&ring, via, &keys[via], puts, is_stored);
        });
        let keys = keys.concat();
        ring.everywhere(|via| {
            let gets = keys.iter().map(|key| Message::Request(Request::get(*key)));
            let is_read = |key: &Key, answer: &Message<'_>| match answer {
                Message::Answer(Answer::Value(found)) => found.value == key.as_bytes(),
                _ => false,
            };
            ask(&ring, via, &keys, gets, is_read);
        });
    }
}

/// Sends a request for each key to node `via`, all at once. Each answer has to be right.
fn ask<'a>(
    ring: &RingOfHosts,
    via: usize,
    keys: &[Key],
    questions: impl Iterator<Item = Message<'a>>,
    is_good: impl Fn(&Key, &Message<'_>) -> bool,
) {
    let mut client = ring.native(via);
    let asked: Vec<_> = questions.map(|question| client.send(&question)).collect();
    for _ in keys {
        let answered = client.receive(|request, answer| {
            let at = asked.iter().position(|asked| *asked == request)?;
            let owner = ring.circle.owner(&ring.circle.all(), keys[at].as_bytes());
            assert!(
                is_good(&keys[at], answer),
                "node {via} says of a key of node {owner}: {answer:?}"
            );
            Some(())
        });
        answered.expect("an answer");
    }
}

/// Some keys of each node. In this round only node `by` writes these keys.
fn keys(ring: &RingOfHosts, round: usize, by: usize) -> Vec<Key> {
    let all = ring.circle.all();
    let mut keys = Vec::new();
    for owner in &all {
        let any = (0..).map(|at| dht::key(&format!("{round} {by} {at}")));
        let own = any.filter(|key| ring.circle.owner(&all, key) == *owner);
        keys.extend(own.take(KEYS).map(Key::from_bytes));
    }
    keys
}

const KEYS: usize = 16;

const ROUNDS: usize = 2;
