//! Two nodes that cannot reach each other while all others reach both: requests for each other's
//! keys go through a third node. `bench/benches/faults.rs` judges their latency.

use harness::circle::Circle;
use harness::dht;
use harness::hosts::Hosts;
use harness::namespace;
use proto::key::Key;
use proto::message::{Answer, FailureCode, Message, Request};

use super::Mode;

pub(super) fn nodes_out_of_each_others_reach_serve_each_others_keys(mode: Mode) {
    serve_each_other(mode, &["virtual_nodes = 1"]);
}

/// Some arcs then lie between two virtual nodes of the host that cannot reach their owner.
pub(super) fn so_they_do_with_the_default_virtual_nodes(mode: Mode) {
    serve_each_other(mode, &[]);
}

fn serve_each_other(mode: Mode, settings: &[&str]) {
    if !namespace::are_available() {
        return;
    }
    let ring = mode
        .ring_with(4, &["shards = 1", "data_dir ="])
        .set(settings);
    let ring = ring.bootstrappers(1).in_namespaces().start();
    let (switch, circle) = (ring.switch(), ring.circle());
    switch.inside(0, || circle.wait_whole(&circle.all()));
    switch.mute(0, 1);
    switch.mute(1, 0);
    for round in 0..ROUNDS {
        let nodes = circle.all().into_iter();
        let keys: Vec<_> = nodes.map(|by| keys(&circle, round, by)).collect();
        let stored = switch.everywhere(|via| {
            let puts = keys[via].iter().map(|key| {
                let value = &key.as_bytes()[..];
                Message::Request(Request::put(*key, 60, value))
            });
            // The two nodes send writes to each other until they notice the cut, and with an old
            // cached arc also those for a third node. A ring of `init` never resends a write that
            // may have arrived, so it cannot know their outcomes.
            let may_be_lost = |key: &Key| {
                let is_own = circle.owner(&circle.all(), key.as_bytes()) == via;
                mode == Mode::Init && round == 0 && via < 2 && !is_own
            };
            let mut stored = Vec::new();
            ask(&ring, via, &keys[via], puts, |key, answer| match answer {
                Answer::Stored(_) => {
                    stored.push(*key);
                    true
                }
                Answer::Failed(failed) => may_be_lost(key) && failed.code == FailureCode::Unknown,
                _ => false,
            });
            stored
        });
        let (keys, stored) = (keys.concat(), stored.concat());
        switch.everywhere(|via| {
            let gets = keys.iter().map(|key| Message::Request(Request::get(*key)));
            ask(&ring, via, &keys, gets, |key, answer| match answer {
                Answer::Value(found) => found.value == key.as_bytes(),
                Answer::Absent(_) => !stored.contains(key),
                _ => false,
            });
        });
    }
}

/// Sends a request for each key to node `via`, all at once. Each answer has to be right.
fn ask<'a>(
    ring: &Hosts,
    via: usize,
    keys: &[Key],
    questions: impl Iterator<Item = Message<'a>>,
    mut is_good: impl FnMut(&Key, &Answer<&[u8]>) -> bool,
) {
    let (mut client, circle) = (ring.native(via), ring.circle());
    let asked: Vec<_> = questions.map(|question| client.send(&question)).collect();
    for _ in keys {
        let answered = client.receive(|request, answer| {
            let at = asked.iter().position(|asked| *asked == request)?;
            assert!(
                matches!(answer, Message::Answer(it) if is_good(&keys[at], it)),
                "node {via} says of a key of node {}: {answer:?}",
                circle.owner(&circle.all(), keys[at].as_bytes())
            );
            Some(())
        });
        answered.expect("an answer");
    }
}

/// Some keys of each node. In this round only node `by` writes these keys.
fn keys(circle: &Circle, round: usize, by: usize) -> Vec<Key> {
    let all = circle.all();
    let mut counts = vec![0; all.len()];
    let is_needed = |key: &dht::KeyBytes| {
        let owner = circle.owner(&all, key);
        counts[owner] += 1;
        counts[owner] <= KEYS
    };
    let any = (0..).map(|at| dht::key(&format!("{round} {by} {at}")));
    let needed = any.filter(is_needed).take(KEYS * all.len());
    needed.map(Key::from_bytes).collect()
}

const KEYS: usize = 16;

const ROUNDS: usize = 2;
