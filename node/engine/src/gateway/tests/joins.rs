//! Tests of requests on slots that a host is about to take over.

use std::time::Duration;

use proto::codec;
use proto::key::Key;
use proto::message::copies::Response;
use proto::message::group::Progress;
use proto::message::{Answer, Message, Request};
use proto::slot::Slot;
use storage::wal::disk::DiskErrorKind;

use super::pipelines::append;
use super::{GATEWAY, value};
use crate::testnet::{Hold, Plan, Sent, TestNet, params};

/// Regression: the reads were passed on one at a time until the slot had its turn, and missed their deadline.
#[test]
fn a_pipeline_makes_a_joiner_claim_its_slot_and_a_lone_read_does_not() {
    let mut plan = Plan::new(3, 1);
    plan.slots = Slot::all().step_by(4).chain(plan.slots.iter()).collect();
    let mut net = plan.found();
    let keys = net.keys_of(JOINER);
    net.kill(JOINER);
    net.run(5_000);
    assert_eq!(value(&mut net, keys[0]), None);
    net.start(JOINER);
    let has_begun = (0..5_000).any(|_| {
        net.run(1);
        !net.keys_of(JOINER).is_empty()
    });
    assert!(has_begun);
    // The gateway still takes the old owner for the right one, so the first read is repeated alone.
    let last = *keys.iter().max_by_key(|it| it.slot()).unwrap();
    let mut reads = net.begin_all(GATEWAY, &[Request::get(last); 10]);
    net.run(10);
    assert!(net.keys_of(JOINER).contains(&last));
    // No time passes from here on, so the joiner takes only the steps that a request hastens.
    let mut hastened = 0;
    for key in keys {
        let is_served = |net: &TestNet| net.keys_of(JOINER).contains(&key);
        if is_served(&net) {
            continue;
        }
        let lone = net.begin(GATEWAY, Request::get(key));
        net.deliver();
        assert!(matches!(net.answer(lone), Some(Answer::Absent(_))));
        assert!(!is_served(&net));
        reads.extend(net.begin_all(GATEWAY, &[Request::get(key); 3]));
        net.deliver();
        assert!(is_served(&net));
        hastened += 1;
    }
    assert!(hastened > 10, "{hastened}");
    for read in reads {
        assert!(matches!(net.wait(read, 100), Answer::Absent(_)));
    }
}

#[test]
fn writes_through_a_deputy_do_not_each_take_all_later_ones_along() {
    let (mut net, keys) = with_deputy();
    let writes = net.begin_all(GATEWAY, &[Request::put(keys[0], 0, &[0; 1_000][..]); 40]);
    let mut bytes = 0;
    for _ in 0..100 {
        while let Some(sent) = net.take_frame() {
            bytes += sent.frames.len() * usize::from(sent.from == GATEWAY.0);
            net.deliver_frame(sent);
        }
        net.skip(Duration::from_millis(1));
        net.run_timers();
    }
    for write in writes {
        assert!(matches!(net.answer(write), Some(Answer::Stored(_))));
    }
    assert!(bytes < 5 * 40 * 1_000, "{bytes}");
}

#[test]
fn an_owner_serves_again_when_the_joiner_has_stopped_claiming() {
    let (mut net, _, mut unread) = with_slow_claims(600);
    let closed = net.keys_of(DEPUTY).len();
    (0..1_000).for_each(|_| pass_a_millisecond(&mut net, &mut unread));
    assert!(net.keys_of(DEPUTY).len() > closed + 10);
}

/// Regression: the old owner took writes again after `reach_timeout`, and the late claim left their outcomes unknown.
#[test]
fn an_owner_waits_for_the_claim_of_a_busy_joiner() {
    for late_ms in [600, 1_500] {
        let (mut net, keys, unread) = with_slow_claims(late_ms);
        let disks = [GATEWAY.0, DEPUTY].map(Hold::Disk);
        disks.into_iter().for_each(|it| net.hold(it));
        // A read of the key would tell the outcome of its last write.
        let append_twice =
            |key: &Key| [GATEWAY, (DEPUTY, 0)].map(|it| net.begin(it, append(*key, b"a")));
        let writes = Vec::from_iter(keys.iter().flat_map(append_twice));
        net.run(5);
        unread.into_iter().for_each(|it| net.deliver_frame(it));
        net.run(5);
        disks.into_iter().for_each(|it| net.release(it));
        for write in writes {
            let answer = net.wait(write, 5_000);
            assert!(matches!(answer, Answer::Changed(_)), "{answer:?}");
        }
    }
}

/// A ring in which the joiner passes the requests on its keys to a deputy, because its disk is full.
pub(super) fn with_deputy() -> (TestNet, Vec<Key>) {
    let mut net = TestNet::new(3, 1);
    let keys = net.keys_of(JOINER);
    net.disk((JOINER, 0)).write_error = Some(DiskErrorKind::Full);
    net.begin(GATEWAY, Request::put(keys[0], 0, b"v"));
    net.run(5_000);
    assert_eq!(net.keys_of(JOINER).len(), 0);
    (net, keys)
}

/// The disk has room again, and the joiner has begun one claim every 400 ms for this time. Also returns
/// the messages that tell it to claim its other slots.
fn with_slow_claims(ms: u64) -> (TestNet, Vec<Key>, Vec<Sent>) {
    let (mut net, keys) = with_deputy();
    net.disk((JOINER, 0)).write_error = None;
    let mut unread = Vec::new();
    let has_begun = (0..10_000).any(|_| {
        pass_a_millisecond(&mut net, &mut unread);
        !unread.is_empty()
    });
    assert!(has_begun);
    for ms in 0..ms {
        if ms % 400 == 0 {
            net.deliver_frame(unread.remove(0));
        }
        pass_a_millisecond(&mut net, &mut unread);
    }
    assert!(unread.len() > 10, "{}", unread.len());
    (net, keys, unread)
}

/// Lets all messages arrive, apart from those that tell a host to claim.
fn pass_a_millisecond(net: &mut TestNet, unread: &mut Vec<Sent>) {
    net.skip(Duration::from_millis(1));
    net.run_timers();
    while let Some(sent) = net.take_frame() {
        let frame = codec::frames(&sent.frames).flatten().next().unwrap();
        let Ok(message) = codec::decode(&params(), &frame.header, frame.body) else {
            net.deliver_frame(sent);
            continue;
        };
        let single = |(id, it)| (id, Message::CopiesResponse(it));
        let messages = match message {
            Message::RunAnswers(run) => run.messages().map(single).collect(),
            Message::CopiesResponse(it) => vec![single((frame.header.request, it))],
            _ => {
                net.deliver_frame(sent);
                continue;
            }
        };
        for (id, message) in messages {
            let mut part = sent.clone();
            part.frames = codec::frame(id, &message);
            match message {
                Message::CopiesResponse(Response::Progress(_, Progress::Ready)) => {
                    unread.push(part);
                }
                _ => net.deliver_frame(part),
            }
        }
    }
}

pub(super) const JOINER: usize = 1;
pub(super) const DEPUTY: usize = 2;
