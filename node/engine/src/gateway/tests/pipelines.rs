//! Tests of requests that travel in request batches, or in the older frames of `codec::batch`.

use proto::codec::{self, batch, kind, request_batch};
use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, FailureCode, Message, Request, RequestId, Role,
};
use proto::version::WriteId;

use super::{GATEWAY, OWNER, is_unknown, lose_answers, outcome, ring, value};
use crate::ids::TAG_BATCHED;
use crate::testnet::{name, params};

pub(super) fn append(key: Key, text: &[u8]) -> Request<&[u8]> {
    let change = Change {
        edit: Edit::Append,
        ..Change::put(Condition::Always, Expiry::Keep, text)
    };
    Request::new(key, Action::Change(change))
}

#[test]
fn dependent_writes_travel_together_and_keep_their_order() {
    // The keys lie on both shards of the owner.
    for nth_key in 0..4 {
        let (mut net, key) = ring(true, nth_key);
        let bytes = Vec::from_iter((0..300).map(|it| it as u8));
        let appends = Vec::from_iter(bytes.chunks(1).map(|it| append(key, it)));
        let tickets = net.begin_all(GATEWAY, &appends);
        let mut frames = 0;
        while let Some(sent) = net.take_frame() {
            frames += usize::from(sent.from == GATEWAY.0 && !sent.is_answer);
            net.deliver_frame(sent);
        }
        assert_eq!(frames, 300usize.div_ceil(batch::REQUESTS_MAX));
        for (length, ticket) in (1..).zip(tickets) {
            let answer = net.answer(ticket);
            assert!(
                matches!(&answer, Some(Answer::Changed(it)) if it.value_bytes == length),
                "{answer:?}"
            );
        }
        assert_eq!(value(&mut net, key), Some(bytes));
    }
}

#[test]
fn a_request_batch_that_finds_a_full_mailbox_is_refused_and_repeated() {
    for nth_key in 0..4 {
        let (mut net, key) = ring(true, nth_key);
        net.are_mailboxes_full = true;
        let tickets = net.begin_all(
            GATEWAY,
            &[append(key, b"a"), append(key, b"b"), append(key, b"c")],
        );
        net.run(20);
        net.are_mailboxes_full = false;
        assert!(
            tickets
                .into_iter()
                .all(|it| !outcome(&mut net, it).is_failed())
        );
        assert_eq!(value(&mut net, key).as_deref(), Some(&b"abc"[..]));
    }
}

#[test]
fn a_write_does_not_travel_behind_a_plain_read() {
    let (mut net, key) = ring(true, 0);
    let tickets = lose_answers(
        &mut net,
        &[Request::get(key), Request::put(key, 0, b"later")],
    );
    assert!(matches!(outcome(&mut net, tickets[0]), Answer::Absent(_)));
    assert!(matches!(outcome(&mut net, tickets[1]), Answer::Stored(_)));
}

#[test]
fn a_lost_write_is_not_repeated_behind_a_later_one() {
    let (mut net, key) = ring(false, 0);
    let tickets = lose_answers(&mut net, &[Request::put(key, 0, b"a"), append(key, b"b")]);
    assert!(
        tickets
            .into_iter()
            .all(|it| is_unknown(&outcome(&mut net, it)))
    );
    assert_eq!(value(&mut net, key).as_deref(), Some(&b"ab"[..]));
}

#[test]
fn lost_puts_are_repeated_in_their_order() {
    let (mut net, key) = ring(false, 0);
    let tickets = lose_answers(
        &mut net,
        &[b"a", b"b", b"c"].map(|it| Request::put(key, 0, &it[..])),
    );
    assert!(
        tickets
            .into_iter()
            .all(|it| matches!(outcome(&mut net, it), Answer::Stored(_)))
    );
    assert_eq!(value(&mut net, key).as_deref(), Some(&b"c"[..]));
}

#[test]
fn an_owner_refuses_the_requests_that_follow_a_refused_one() {
    let (mut net, key) = ring(true, 0);
    let mut late = append(key, b"late");
    late.set_write_id(WriteId::new(1).valid_until(net.now().wall_ms - 1));
    let requests = [
        (0, late),
        (batch::FOLLOWS, append(key, b"follower")),
        (0, append(key, b"other")),
    ];
    let mut frame = Vec::new();
    request_batch::begin(
        &mut frame,
        RequestId::of(0, 0, key.slot().shard(2).into(), 0),
    );
    for (number, (flags, request)) in (0..).zip(requests) {
        let id = RequestId::of(0, TAG_BATCHED, number, 0);
        request_batch::append(&mut frame, id, flags, &request);
    }
    batch::close(&mut frame, 0);
    net.inject(OWNER, &name(GATEWAY.0), Role::Node, &frame);

    let replies = net.take_replies();
    let answers = codec::frames(&replies)
        .flatten()
        .find(|it| it.header.kind == kind::BATCH);
    let first = batch::frames(answers.unwrap().body)
        .next()
        .unwrap()
        .unwrap();
    let refusal = codec::decode(&params(), &first.header, first.body).unwrap();
    assert!(
        matches!(refusal, Message::Answer(Answer::Failed(it)) if it.code == FailureCode::Overloaded)
    );
    assert_eq!(value(&mut net, key).as_deref(), Some(&b"other"[..]));
}

#[test]
fn an_invalid_request_batch_closes_the_link_and_changes_nothing() {
    let (mut net, key) = ring(true, 0);
    let (put, other) = (Request::put(key, 0, &b"value"[..]), Key::from_name("other"));
    let (slot, name_of_key, long) = (
        Some(other.slot()),
        Some(&b"name"[..]),
        vec![0; batch::BYTES_MAX],
    );
    // Each request batch is cut short by so many bytes.
    let request_batches = [
        (vec![Request { slot, ..put }], 0),
        (
            vec![Request {
                name: name_of_key,
                ..put
            }],
            0,
        ),
        (vec![Request::put(key, 0, &long[..])], 0),
        (vec![Request::get(key); batch::REQUESTS_MAX + 1], 0),
        (vec![put], 1),
    ];
    for (closed, (requests, cut)) in (1..).zip(request_batches) {
        let mut frame = Vec::new();
        request_batch::begin(&mut frame, RequestId::default());
        for request in &requests {
            request_batch::append(&mut frame, RequestId::default(), 0, request);
        }
        frame.truncate(frame.len() - cut);
        batch::close(&mut frame, 0);
        net.inject(OWNER, &name(GATEWAY.0), Role::Node, &frame);
        assert_eq!((net.closed().len(), value(&mut net, key)), (closed, None));
    }
}
