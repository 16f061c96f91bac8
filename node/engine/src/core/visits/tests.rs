//! Shard 0 of the first host visits shard 1. The simulator has the stories of mail, pauses and old clocks.

use proto::message::{Answer, Request, RequestId, Role};
use storage::store::Eviction;

use super::*;
use crate::testnet::{Hold, Place, Plan, Reads, TestNet, name};

const VISITOR: Place = (0, 0);
const OWNER: Place = (0, 1);
const SHORT_BYTES: usize = 500;

/// A ring, and two keys of [`OWNER`] in different slots, which have just been read.
fn ring(reads: Reads) -> (TestNet, [Key; 2]) {
    let mut net = Plan {
        reads,
        adjust: |it| it.short_answer_bytes = SHORT_BYTES,
        ..Plan::new(3, 2)
    }
    .found();
    net.has_visits = true;
    let mut keys = net
        .keys_of(0)
        .into_iter()
        .filter(|it| it.slot().shard(2) == 1);
    let keys = [(); 2].map(|()| keys.next().expect("the shard has keys"));
    for key in keys {
        store(&mut net, key, 0, b"old");
    }
    (net, keys)
}

fn store(net: &mut TestNet, key: Key, ttl_s: u32, value: &[u8]) {
    assert!(matches!(
        net.ask(OWNER, Request::put(key, ttl_s, value), 10),
        Answer::Stored(_)
    ));
    assert_eq!(value_of(net.ask(OWNER, Request::get(key), 10)), value);
}

fn value_of(answer: Answer<Vec<u8>>) -> Vec<u8> {
    match answer {
        Answer::Value(found) => found.value,
        other => panic!("no value: {other:?}"),
    }
}

fn owner(net: &TestNet) -> &Core {
    net.core(OWNER).expect("it runs")
}

/// Reads some keys in one turn. Returns how many of the reads were served in a visit.
fn visits(net: &mut TestNet, gateway: Place, keys: &[Key]) -> u64 {
    let before = owner(net).counters().visited_reads;
    let tickets = net.begin_all(
        gateway,
        &Vec::from_iter(keys.iter().map(|it| Request::get(*it))),
    );
    for ticket in tickets {
        value_of(net.wait(ticket, 10));
    }
    owner(net).counters().visited_reads - before
}

#[test]
fn a_visit_needs_no_mail_and_leaves_the_time_of_the_owner() {
    for reads in [Reads::Leased, Reads::Local] {
        let (mut net, keys) = ring(reads);
        let state = |net: &TestNet| (owner(net).now, owner(net).poll_timeout());
        let (before, gets) = (state(&net), owner(&net).counters().gets);
        net.hold(Hold::Mail(0));
        net.skip(Duration::from_millis(5));
        assert_eq!(visits(&mut net, VISITOR, &keys), 2);
        assert_eq!(
            (state(&net), owner(&net).counters().gets),
            (before, gets + 2)
        );
        let visitor = net.core(VISITOR).unwrap();
        assert_eq!(
            (visitor.counters().mailbox_hops, visitor.operations_len()),
            (0, 0)
        );
    }
}

#[test]
fn a_confirmed_read_visits_with_its_votes() {
    let (mut net, keys) = ring(Reads::Confirmed);
    net.hold(Hold::Mail(0));
    assert_eq!(visits(&mut net, VISITOR, &keys), 2);
}

#[test]
fn a_mailed_read_renews_the_lease_before_it_ends() {
    let (mut net, [key, _]) = ring(Reads::Leased);
    let (rounds, mut visited) = (owner(&net).counters().confirmed_reads, 0);
    for _ in 0..200 {
        net.run(1);
        visited += visits(&mut net, VISITOR, &[key]);
    }
    assert!((180..200).contains(&visited), "{visited} visits");
    assert_eq!(owner(&net).counters().confirmed_reads, rounds);
}

#[test]
fn a_shard_that_may_have_been_paused_gets_a_turn_first() {
    let (mut net, keys) = ring(Reads::Local);
    net.skip(READING_AGE_MAX + Duration::from_millis(1));
    assert_eq!([(); 2].map(|()| visits(&mut net, VISITOR, &keys)), [0, 2]);
}

#[test]
fn an_expired_key_does_not_return_by_the_clock_of_the_visitor() {
    let (mut net, [key, _]) = ring(Reads::Local);
    store(&mut net, key, 1, b"brief");
    net.skip(Duration::from_millis(1_005));
    assert!(matches!(
        net.ask(OWNER, Request::get(key), 1),
        Answer::Absent(_)
    ));
    let read = net.ticket();
    net.on(VISITOR, |core, now| {
        core.handle_request(read, Request::get(key), now.shifted(-100));
    });
    assert!(matches!(net.answer(read), Some(Answer::Absent(_))));
    assert_eq!(owner(&net).counters().visited_reads, 1);
}

#[test]
fn long_values_and_long_pipelines_are_mailed() {
    let (mut net, [key, other]) = ring(Reads::Local);
    let fitting = STEPS_MAX / SHORT_BYTES;
    store(&mut net, key, 0, &[7; SHORT_BYTES]);
    for (key, count) in [(key, fitting), (other, READS_MAX)] {
        assert_eq!(visits(&mut net, VISITOR, &vec![key; count]), count as u64);
        assert_eq!(visits(&mut net, VISITOR, &vec![key; count + 1]), 0);
    }
    store(&mut net, key, 0, &[7; SHORT_BYTES + 1]);
    assert_eq!(visits(&mut net, VISITOR, &[key]), 0);
}

#[test]
fn a_read_sees_its_write_wherever_that_waits() {
    let holds: [fn(&mut TestNet); 3] = [
        |net| net.hold(Hold::Mail(0)),
        |net| net.hold(Hold::Disk(0)),
        // The gateway of the owner keeps the write until the slot is claimed again.
        |net| net.on(OWNER, Core::handle_pause),
    ];
    for hold in holds {
        let (mut net, [key, _]) = ring(Reads::Local);
        hold(&mut net);
        net.begin(VISITOR, Request::put(key, 0, b"new"));
        let reads = [(); 100].map(|()| {
            net.run(1);
            net.begin(VISITOR, Request::get(key))
        });
        net.release(Hold::Mail(0));
        net.release(Hold::Disk(0));
        for read in reads {
            assert_eq!(value_of(net.wait(read, 5_000)), b"new");
        }
    }
}

/// Otherwise two busy shards that have once mailed to each other would go on with that.
#[test]
fn a_visit_overtakes_answers() {
    let (mut net, keys) = ring(Reads::Local);
    let own = net
        .keys_of(0)
        .into_iter()
        .find(|it| it.slot().shard(2) == 0)
        .unwrap();
    net.hold(Hold::Disk(0));
    let write = net.begin(OWNER, Request::put(own, 0, b"new"));
    net.deliver();
    net.hold(Hold::Mail(0));
    net.release(Hold::Disk(0));
    net.deliver();
    assert_eq!(
        (visits(&mut net, VISITOR, &keys), net.answer(write)),
        (2, None)
    );
    net.release(Hold::Mail(0));
    net.deliver();
    assert!(matches!(net.answer(write), Some(Answer::Stored(_))));
}

#[test]
fn the_request_batch_of_another_gateway_is_served_whole_or_not_at_all() {
    let (mut net, keys) = ring(Reads::Local);
    // The first reads find the owner. The link of one of these shards ends at the visitor.
    let forward = |net: &mut TestNet| visits(net, (1, 0), &keys) + visits(net, (1, 1), &keys);
    forward(&mut net);
    let served = |net: &TestNet| owner(net).counters().owner_requests;
    let before = served(&net);
    assert_eq!((forward(&mut net), served(&net)), (2, before + 4));
    store(&mut net, keys[1], 0, &[7; SHORT_BYTES + 1]);
    assert_eq!((forward(&mut net), served(&net)), (0, before + 8));
}

/// A request batch for [`OWNER`] with one read, which lacks its last `cut` bytes.
fn forwarded_read(key: Key, tag: u8, cut: usize) -> Vec<u8> {
    let (id, mut frame) = (RequestId::of(0, tag, OWNER.1.into(), 0), Vec::new());
    let slot = Some(key.slot());
    request_batch::begin(&mut frame, id);
    request_batch::append(
        &mut frame,
        id,
        0,
        &Request {
            slot,
            ..Request::get(key)
        },
    );
    frame.truncate(frame.len() - cut);
    batch::close(&mut frame, 0);
    frame
}

#[test]
fn a_peer_that_is_shut_out_gets_no_value_in_a_visit() {
    let (mut net, [key, _]) = ring(Reads::Local);
    net.kill(1);
    store(&mut net, key, 0, b"new");
    net.run(1_000);
    net.on(OWNER, |core, _| {
        assert!(!core.shuts_out(&name(1)), "it knocks");
    });
    net.run(1_000);
    value_of(net.ask(OWNER, Request::get(key), 10));
    let visited = [1, 2].map(|peer| {
        net.inject(
            VISITOR,
            &name(peer),
            Role::Node,
            &forwarded_read(key, ids::TAG_BATCHED, 0),
        );
        owner(&net).counters().visited_reads
    });
    assert_eq!(visited, [0, 1]);
}

#[test]
fn a_visit_counts_as_a_use_of_a_cached_key() {
    let (mut net, keys) = ring(Reads::Local);
    net.on(OWNER, |core, _| {
        core.owner.set_eviction(Eviction::AllKeysLru);
    });
    assert_eq!(visits(&mut net, VISITOR, &keys), 2);
    net.skip(Duration::from_millis(40));
    assert_eq!(visits(&mut net, VISITOR, &keys[..1]), 1);
    net.on(OWNER, |core, now| {
        let probes = keys.map(|key| {
            core.owner
                .locate_in(Some(key.slot()), &key)
                .probe()
                .unwrap()
        });
        assert_eq!(
            probes.map(|it| core.owner.evictor.recency.idle_ms(it, now)),
            [0, 40]
        );
    });
}

/// Regression: the answer to a wrong id made the count of mailed requests underflow.
#[test]
fn a_malformed_request_batch_closes_its_link() {
    for (tag, cut) in [(ids::TAG_MEMBER, 1), (ids::TAG_OPERATION, 0)] {
        let (mut net, [key, _]) = ring(Reads::Local);
        let frame = forwarded_read(key, tag, cut);
        net.inject(VISITOR, &name(1), Role::Node, &frame);
        assert_eq!(
            (
                net.closed().len(),
                net.core(VISITOR).unwrap().operations_len()
            ),
            (1, 0)
        );
    }
}

#[test]
fn a_write_behind_visited_reads_is_not_overtaken() {
    let (mut net, [key, other]) = ring(Reads::Local);
    let (first, write) = (net.ticket(), net.ticket());
    net.hold(Hold::Mail(0));
    net.skip(Duration::from_millis(1));
    net.on(VISITOR, |core, now| {
        // Requests with different times form different request batches.
        core.handle_request(
            first,
            Request::get(other),
            Now {
                mono: now.mono - Duration::from_nanos(1),
                ..now
            },
        );
        core.handle_request(write, Request::put(key, 0, b"new"), now);
    });
    assert!(net.answer(first).is_some());
    let read = net.begin(VISITOR, Request::get(key));
    net.release(Hold::Mail(0));
    assert_eq!(value_of(net.wait(read, 10)), b"new");
}

#[test]
fn visits_resume_after_a_full_mailbox() {
    let (mut net, keys) = ring(Reads::Local);
    net.are_mailboxes_full = true;
    assert!(matches!(
        net.ask(VISITOR, Request::put(keys[0], 0, b"new"), 10),
        Answer::Failed(_)
    ));
    net.are_mailboxes_full = false;
    assert_eq!([(); 2].map(|()| visits(&mut net, VISITOR, &keys)), [0, 2]);
}

#[test]
fn a_visit_corrects_a_wrong_clock_as_the_owner_does() {
    let (mut net, [key, _]) = ring(Reads::Local);
    net.offset_clock(0, 3_600_000);
    net.run(1_000);
    store(&mut net, key, 60, b"brief");
    assert!(owner(&net).clock().correction_ms() < -3_000_000);
    assert_eq!(visits(&mut net, VISITOR, &[key]), 1);
}
