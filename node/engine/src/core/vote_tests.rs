//! Reads that come through another host, which sends its vote with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::codec::request_batch;
use proto::features;
use proto::key::Key;
use proto::message::round::Generation;
use proto::message::{Answer, Request, RequestId, Role};

use crate::counters::Counters;
use crate::ids::TAG_BATCHED;
use crate::testnet::{Place, Plan, Reads, TestNet, name};

const GATEWAY: Place = (1, 0);

/// A ring with two shards a host, and a key of each shard of host 0.
fn ring(hosts: usize, copies: u8) -> (TestNet, [Key; 2]) {
    let mut net = Plan {
        reads: Reads::Confirmed,
        copies,
        generations: Some(|first| {
            let counter = AtomicU64::new(first);
            Arc::new(move |it| counter.fetch_add(it, Ordering::SeqCst))
        }),
        ..Plan::new(hosts, 2)
    }
    .found();
    net.has_visits = true;
    let keys = [0, 1].map(|shard| {
        let mut keys = net.keys_of(0).into_iter();
        keys.find(|it| it.slot().shard(2) == shard).unwrap()
    });
    for key in keys {
        let answer = net.ask(GATEWAY, Request::put(key, 0, b"old"), 100);
        assert!(matches!(answer, Answer::Stored(_)));
    }
    (net, keys)
}

fn counters(net: &TestNet) -> Counters {
    let shards = [0, 1].map(|shard| net.core((0, shard)).unwrap().counters());
    shards[0].plus(&shards[1])
}

/// Reads all keys. Returns how many of the reads had a vote, a round and a visit at host 0.
fn read(net: &mut TestNet, keys: &[Key]) -> [u64; 3] {
    let before = counters(net);
    for key in keys {
        let answer = net.ask(GATEWAY, Request::get(*key), 100);
        assert!(matches!(answer, Answer::Value(it) if it.value == b"old"));
    }
    let after = counters(net);
    assert_eq!(after.leased_reads, 0);
    [
        after.voted_reads - before.voted_reads,
        after.confirmed_reads - before.confirmed_reads,
        after.visited_reads - before.visited_reads,
    ]
}

/// Gives a shard of host 0 a read with this vote. Returns whether the vote has confirmed it.
fn is_confirmed_by(net: &mut TestNet, from: usize, key: Key, vote: Generation) -> bool {
    let (shard, before) = (key.slot().shard(2), counters(net).voted_reads);
    let (id, mut frame) = (RequestId::of(0, TAG_BATCHED, shard.into(), 0), Vec::new());
    request_batch::begin(&mut frame, id);
    request_batch::append(&mut frame, id, 0, &Request::get(key));
    request_batch::add_vote(&mut frame, 0, vote);
    net.inject((0, shard), &name(from), Role::Node, &frame);
    counters(net).voted_reads > before
}

fn vote(net: &TestNet, host: usize) -> Generation {
    net.core((host, 0)).unwrap().shard().generation().unwrap()
}

#[test]
fn only_the_first_read_of_a_shard_needs_a_round() {
    let (mut net, keys) = ring(3, 3);
    assert_eq!(read(&mut net, &keys), [0, 2, 0]);
    // The gateway's link ends at one shard, which visits the other.
    assert_eq!(read(&mut net, &keys), [2, 0, 1]);
    net.run(10_000);
    assert_eq!(read(&mut net, &keys)[..2], [2, 0]);
}

#[test]
fn five_copies_need_a_round_despite_the_vote() {
    let (mut net, keys) = ring(5, 5);
    for _ in 0..3 {
        assert_eq!(read(&mut net, &keys), [0, 2, 0]);
    }
}

#[test]
fn a_vote_counts_only_for_the_host_that_sends_it() {
    let (mut net, [key, _]) = ring(3, 3);
    read(&mut net, &[key]);
    let vote = vote(&net, 1);
    assert!(is_confirmed_by(&mut net, 1, key, vote));
    assert!(!is_confirmed_by(&mut net, 2, key, vote));
}

#[test]
fn each_shard_of_the_gateway_has_to_tell_its_set_in_a_new_generation() {
    let (mut net, keys) = ring(3, 3);
    read(&mut net, &keys);
    // The slots of host 2 leave the sets of the gateway.
    let before = vote(&net, 1);
    net.kill(2);
    net.run(5_000);
    assert_ne!(vote(&net, 1), before);
    assert_eq!(read(&mut net, &keys)[..2], [0, 2]);
    assert_eq!(read(&mut net, &keys)[..2], [2, 0]);
    assert!(!is_confirmed_by(&mut net, 1, keys[0], before));
}

#[test]
fn a_host_without_the_feature_gets_no_vote() {
    let (mut net, keys) = ring(3, 3);
    let mut hello = net.plan().hello(0);
    hello.features &= !features::VOTES;
    net.on(GATEWAY, |core, now| core.handle_hello(&hello, true, now));
    for _ in 0..3 {
        assert_eq!(read(&mut net, &keys), [0, 2, 0]);
    }
}

/// A later owner could have extended the lifetime while the read was on its way.
#[test]
fn a_vote_proves_no_absence() {
    let (mut net, keys) = ring(3, 3);
    read(&mut net, &keys);
    for key in keys {
        net.ask(GATEWAY, Request::put(key, 1, b"old"), 100);
    }
    assert_eq!(read(&mut net, &keys)[..2], [2, 0]);
    net.run(1_100);
    let before = counters(&net);
    for key in keys {
        let answer = net.ask(GATEWAY, Request::get(key), 100);
        assert!(matches!(answer, Answer::Absent(_)));
    }
    let after = counters(&net);
    assert_eq!(after.voted_reads, before.voted_reads);
    assert_eq!(after.confirmed_reads, before.confirmed_reads + 2);
}
