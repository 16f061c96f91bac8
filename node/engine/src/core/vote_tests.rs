//! Reads that votes confirm: those of a read batch, and those that another host sends with its own vote.

use std::time::Duration;

use proto::codec::{self, kind, request_batch};
use proto::features;
use proto::key::Key;
use proto::message::round::Generation;
use proto::message::{Action, Answer, Change, Condition, Expiry, Request, RequestId, Role};
use redis_commands::program::{Mode, Outcome, Program};
use replication::Votes;

use crate::counters::Counters;
use crate::ids::TAG_BATCHED;
use crate::request::Asker;
use crate::testnet::{Hold, Place, Plan, Reads, TestNet, name};

const OWNER: Place = (0, 0);
const GATEWAY: Place = (1, 0);

/// A ring with two shards a host, and a key of each shard of host 0.
fn ring(hosts: usize, copies: u8) -> (TestNet, [Key; 2]) {
    let mut net = Plan {
        reads: Reads::Confirmed,
        copies,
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
    read_at(net, GATEWAY, keys)
}

fn read_at(net: &mut TestNet, place: Place, keys: &[Key]) -> [u64; 3] {
    let before = counters(net);
    for key in keys {
        expect_old(&net.ask(place, Request::get(*key), 100));
    }
    let after = counters(net);
    assert_eq!(after.leased_reads, 0);
    [
        after.voted_reads - before.voted_reads,
        after.confirmed_reads - before.confirmed_reads,
        after.visited_reads - before.visited_reads,
    ]
}

fn expect_old(answer: &Answer<Vec<u8>>) {
    assert!(
        matches!(answer, Answer::Value(it) if it.value == b"old"),
        "{answer:?}"
    );
}

/// A ring of three, in which the shards of host 0 have the sets of both replicas.
fn voted_ring() -> (TestNet, [Key; 2]) {
    let (mut net, keys) = ring(3, 3);
    for gateway in [1, 2] {
        read_at(&mut net, (gateway, 0), &keys);
    }
    assert_eq!(read_at(&mut net, OWNER, &keys), [2, 2, 1]);
    (net, keys)
}

/// Lets all frames arrive one by one. Returns the sender, the receiver and the kinds of those that belong to rounds.
fn exchange(net: &mut TestNet) -> Vec<(usize, usize, u8)> {
    let mut all = Vec::new();
    while let Some(sent) = net.take_frame() {
        let kinds = codec::frames(&sent.frames).map(|it| it.unwrap().header.kind);
        let of_rounds = kinds.filter(|it| matches!(*it, kind::ROUND_PROBE | kind::VOTER_ANSWER));
        all.extend(of_rounds.map(|it| (sent.from, sent.to.0, it)));
        net.deliver_frame(sent);
    }
    all
}

/// The host that [`OWNER`] asks for its votes.
fn voter(net: &mut TestNet, key: Key) -> usize {
    let read = net.begin(OWNER, Request::get(key));
    let (_, voter, _) = exchange(net)[0];
    expect_old(&net.wait(read, 1));
    voter
}

fn strlen(key: Key) -> Request<Vec<u8>> {
    let mut program = Program::default();
    program.push(Mode::default(), &[b"strlen", key.name().unwrap()]);
    program.request(key).unwrap()
}

fn reply_of(answer: &Answer<Vec<u8>>) -> String {
    let mut reply = Vec::new();
    Outcome::of(&answer.borrowed()).write(&mut reply);
    String::from_utf8(reply).unwrap()
}

/// Gives a shard of host 0 a read with this vote. Returns whether the read has needed no round.
fn is_confirmed_by(net: &mut TestNet, from: usize, key: Key, vote: Generation) -> bool {
    let (shard, before) = (key.slot().shard(2), counters(net).confirmed_reads);
    let (id, mut frame) = (RequestId::of(0, TAG_BATCHED, shard.into(), 0), Vec::new());
    request_batch::begin(&mut frame, id);
    request_batch::append(&mut frame, id, 0, &Request::get(key));
    request_batch::add_vote(&mut frame, 0, vote);
    net.inject((0, shard), &name(from), Role::Node, &frame);
    counters(net).confirmed_reads == before
}

fn vote(net: &TestNet, host: usize) -> Generation {
    net.core((host, 0)).unwrap().shard().generation().unwrap()
}

#[test]
fn only_the_first_read_of_a_shard_needs_a_round() {
    let (mut net, keys) = ring(3, 3);
    assert_eq!(read(&mut net, &keys), [2, 2, 0]);
    // The gateway's link ends at one shard, which visits the other.
    assert_eq!(read(&mut net, &keys), [2, 0, 1]);
    net.run(10_000);
    assert_eq!(read(&mut net, &keys)[..2], [2, 0]);
}

#[test]
fn five_copies_need_two_votes() {
    let (mut net, keys) = ring(5, 5);
    for place in [GATEWAY, OWNER] {
        read_at(&mut net, place, &keys);
        assert_eq!(read_at(&mut net, place, &keys)[..2], [2, 2]);
    }
    (2..5).for_each(|host| net.hold(Hold::Link(host, 0)));
    let reads = [GATEWAY, OWNER].map(|place| net.begin(place, Request::get(keys[0])));
    net.run(50);
    assert_eq!(reads.map(|it| net.answer(it)), [None, None]);
    net.release(Hold::Link(4, 0));
    reads
        .into_iter()
        .for_each(|it| expect_old(&net.wait(it, 2)));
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
    assert_eq!(read(&mut net, &keys)[1], 2);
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
        assert_eq!(read(&mut net, &keys)[1..], [2, 0]);
    }
}

#[test]
fn a_replica_without_votes_still_stands_in_for_a_silent_one() {
    let (mut net, keys) = ring(3, 3);
    for shard in 0..2 {
        let mut hello = net.plan().hello(2);
        hello.features &= !features::VOTES;
        net.on((0, shard), |core, now| core.handle_hello(&hello, true, now));
    }
    for _ in 0..3 {
        assert_eq!(read_at(&mut net, OWNER, &keys), [0, 2, 0]);
    }
    net.hold(Hold::Link(0, 1));
    for key in keys {
        expect_old(&net.ask(OWNER, Request::get(key), 12));
    }
}

/// The shard of the key knows of a second host before the visitor does.
#[test]
fn a_visit_without_votes_fails_at_a_shard_that_needs_them() {
    let mut net = Plan {
        reads: Reads::Confirmed,
        ..Plan::new(2, 2)
    }
    .start();
    net.has_visits = true;
    net.kill(1);
    net.run(5_000);
    (0..2).for_each(|shard| net.on((0, shard), |core, _| core.upgrade()));
    net.run(1_000);
    let keys = net
        .keys_of(0)
        .into_iter()
        .filter(|it| it.slot().shard(2) == 0);
    let keys = Vec::from_iter(keys);
    net.hold(Hold::Mail(0));
    net.start(1);
    let end = net.now().mono + Duration::from_secs(5);
    while !net.core(OWNER).unwrap().owner.needs_votes() {
        assert!(net.now().mono < end, "the second host does not join");
        for key in &keys {
            net.begin(OWNER, Request::get(*key));
        }
        net.run(1);
    }
    let (shard, now) = (net.core(OWNER).unwrap().replica(), net.now());
    assert!(!net.core((0, 1)).unwrap().owner.needs_votes());
    assert!(
        keys.iter()
            .all(|it| !shard.covers_quietly(it.slot(), &Votes::NONE, now))
    );
}

#[test]
fn a_host_that_is_a_majority_by_itself_reads_at_once() {
    let mut net = Plan {
        reads: Reads::Confirmed,
        ..Plan::new(1, 2)
    }
    .found();
    net.has_visits = true;
    for key in net.keys_of(0) {
        net.ask(OWNER, Request::put(key, 0, b"old"), 100);
        let read = net.begin(OWNER, Request::get(key));
        expect_old(&net.answer(read).unwrap());
    }
}

#[test]
fn one_probe_confirms_the_gets_and_queries_of_all_shards() {
    let (mut net, keys) = voted_ring();
    let (before, queries) = (counters(&net), keys.map(strlen));
    let requests = [
        keys.map(Request::get),
        queries.each_ref().map(Request::borrowed),
    ];
    let reads = net.begin_all(OWNER, requests.as_flattened());
    assert_eq!(counters(&net).gets, before.gets, "no read has run");
    assert_eq!(net.core(OWNER).unwrap().client_operations_len(), 4);
    assert_eq!(exchange(&mut net).len(), 2);
    let answers = Vec::from_iter(reads.into_iter().map(|it| net.answer(it).unwrap()));
    answers[..2].iter().for_each(expect_old);
    assert!(answers[2..].iter().all(|it| reply_of(it) == ":3\r\n"));
    let after = counters(&net);
    assert_eq!(after.voted_reads - before.voted_reads, 4);
    assert_eq!(after.visited_reads - before.visited_reads, 2);
}

#[test]
fn the_reads_that_arrive_during_a_round_share_the_next_one() {
    let (mut net, [key, _]) = voted_ring();
    let reads = [(); 5].map(|()| net.begin(OWNER, Request::get(key)));
    for _ in 0..2 {
        let sent = net.take_frame().unwrap();
        net.deliver_frame(sent);
    }
    let are_answered = reads.map(|it| net.answer(it).is_some());
    assert_eq!(are_answered, [true, false, false, false, false]);
    assert_eq!(exchange(&mut net).len(), 2);
    reads[1..]
        .iter()
        .for_each(|it| expect_old(&net.answer(*it).unwrap()));
}

#[test]
fn a_write_does_not_pass_a_waiting_read_of_its_slot_and_other_writes_do_not_wait() {
    for place in 0..2 {
        let (mut net, keys) = voted_ring();
        let (key, query, before) = (keys[place], strlen(keys[place]), counters(&net).puts);
        let mut others = net.keys_of(0).into_iter();
        let other = others.find(|it| it.slot().shard(2) == 0 && it.slot() != key.slot());
        let read = net.begin(OWNER, query.borrowed());
        net.begin(OWNER, Request::put(other.unwrap(), 0, b"other"));
        assert_eq!(counters(&net).puts, before + 1);
        assert_eq!(net.core(OWNER).unwrap().read_batches.len(), 1);
        let write = net.begin(OWNER, Request::put(key, 0, b"longer"));
        let again = net.begin(OWNER, query.borrowed());
        assert_eq!(counters(&net).puts, before + 1);
        assert_eq!(reply_of(&net.wait(again, 100)), ":6\r\n");
        assert_eq!(reply_of(&net.wait(read, 100)), ":3\r\n");
        assert!(matches!(net.wait(write, 100), Answer::Stored(_)));
    }
}

#[test]
fn a_request_that_cannot_wait_sends_the_reads_before_it_on() {
    for place in 0..2 {
        let (mut net, keys) = voted_ring();
        let (key, query, before) = (keys[place], strlen(keys[place]), counters(&net).voted_reads);
        let read = net.begin(OWNER, query.borrowed());
        net.on(OWNER, |core, _| core.config.operations_max = 1);
        let write = net.begin(OWNER, Request::put(key, 0, b"longer"));
        assert!(net.core(OWNER).unwrap().read_batches.is_empty());
        assert_eq!(reply_of(&net.wait(read, 100)), ":3\r\n");
        assert_eq!(
            net.wait(write, 100).is_failed(),
            place == 1,
            "one request may be mailed"
        );
        assert_eq!(counters(&net).voted_reads, before);
    }
}

#[test]
fn a_read_behind_a_write_sees_it_and_needs_no_second_round() {
    let (mut net, keys) = voted_ring();
    for key in keys {
        let before = counters(&net);
        net.hold(Hold::Disk(0));
        // The owner keeps the pending value of a change in memory, so the read sees that it is no absence.
        let change = Change::put(Condition::IsPresent, Expiry::Never, &b"new"[..]);
        let write = Request::new(key, Action::Change(change));
        let requests = net.begin_all(OWNER, &[write, Request::get(key)]);
        net.run(5);
        assert_eq!(net.answer(requests[1]), None);
        net.release(Hold::Disk(0));
        let answer = net.wait(requests[1], 100);
        assert!(matches!(answer, Answer::Value(it) if it.value == b"new"));
        assert_eq!(counters(&net).voted_reads, before.voted_reads + 1);
    }
}

#[test]
fn a_silent_voter_delays_one_read_by_ten_milliseconds_and_a_dead_one_none() {
    let (mut net, keys) = voted_ring();
    let silent = voter(&mut net, keys[0]);
    net.hold(Hold::Link(0, silent));
    expect_old(&net.ask(OWNER, Request::get(keys[1]), 12));
    expect_old(&net.ask(OWNER, Request::get(keys[1]), 2));

    let (mut net, keys) = voted_ring();
    let dead = voter(&mut net, keys[0]);
    let read = net.begin(OWNER, Request::get(keys[0]));
    net.kill(dead);
    expect_old(&net.wait(read, 2));
}

#[test]
fn a_read_without_a_majority_fails_by_its_deadline() {
    let (mut net, keys) = voted_ring();
    (1..3).for_each(|host| net.hold(Hold::Link(0, host)));
    let deadline = net.core(OWNER).unwrap().config.request_deadline;
    let reads = net.begin_all(OWNER, &keys.map(Request::get));
    net.run(deadline.as_millis() as u64 + 10);
    assert!(
        reads
            .into_iter()
            .all(|it| net.answer(it).unwrap().is_failed())
    );
    assert_eq!(net.core(OWNER).unwrap().operations_len(), 0);
}

/// A later owner could have extended the lifetime while the read was on its way.
#[test]
fn a_vote_proves_an_absence_unless_a_lifetime_has_ended_since_the_last_round() {
    for is_swept in [false, true] {
        for is_query in [false, true] {
            let (mut net, [_, key]) = voted_ring();
            let query = strlen(key);
            let read = if is_query {
                query.borrowed()
            } else {
                Request::get(key)
            };
            net.ask(OWNER, Request::put(key, 1, b"old"), 100);
            net.has_visits = false;
            net.hold(Hold::Mail(0));
            let (before, ticket) = (counters(&net).voted_reads, net.begin(OWNER, read));
            net.deliver();
            match is_swept {
                true => net.run(3_100),
                false => net.skip(Duration::from_millis(1_001)),
            }
            assert_eq!(counters(&net).expired > 0, is_swept);
            net.release(Hold::Mail(0));
            net.deliver();
            let answer = net.answer(ticket).unwrap();
            assert!(matches!(answer, Answer::Absent(_)) || reply_of(&answer) == ":0\r\n");
            assert_eq!(counters(&net).voted_reads, before);
            if is_swept {
                net.ask(OWNER, read, 100);
                assert_eq!(counters(&net).voted_reads, before + 1);
            }
        }
    }
}

#[test]
fn the_round_of_a_miss_renews_the_votes_that_were_too_old_for_it() {
    let (mut net, [_, key]) = voted_ring();
    net.ask(OWNER, Request::put(key, 1, b"old"), 100);
    net.run(3_100);
    for gateway in [1, 2] {
        for rounds in [1, 0] {
            let before = counters(&net).confirmed_reads;
            assert!(matches!(
                net.ask((gateway, 0), Request::get(key), 100),
                Answer::Absent(_)
            ));
            assert_eq!(counters(&net).confirmed_reads, before + rounds);
        }
    }
}

#[test]
fn votes_are_void_once_an_earlier_request_has_ended_outside_the_owner() {
    let (mut net, [_, key]) = voted_ring();
    net.has_visits = false;
    net.hold(Hold::Mail(0));
    let (before, read) = (
        counters(&net).voted_reads,
        net.begin(OWNER, Request::get(key)),
    );
    net.deliver();

    // The shard of the key has passed a request on to another host, and gives it up.
    let ticket = net.ticket();
    net.hold(Hold::Link(0, 1));
    net.on((0, 1), |core, now| {
        core.now = now;
        let mut terms = core.terms(Asker::Front { thread: 1, ticket });
        terms.deadline = now.mono + Duration::from_millis(1);
        let get = Request::get(key);
        core.steer_gateway(|it, cx| it.take_back(terms, &get, Some(name(1)), cx));
    });
    assert!(net.wait(ticket, 100).is_failed());
    net.release(Hold::Link(0, 1));
    net.release(Hold::Mail(0));
    expect_old(&net.wait(read, 100));
    assert_eq!(counters(&net).voted_reads, before);
    assert_eq!(read_at(&mut net, OWNER, &[key])[0], 1);
}
