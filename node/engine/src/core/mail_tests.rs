//! Tests of requests between the shards of one node: each is answered once, from the shard that was
//! asked, whatever the disk and the mailboxes do.

use proto::codec;
use proto::key::Key;
use proto::limits::NAME_BYTES_MAX;
use proto::message::{Answer, FailureCode, Message, Request, RequestId, Role};
use storage::wal::disk::DiskOp;

use super::Core;
use super::effect::Effect;
use super::mail::{Mail, RequestBatch};
use super::tests::rings_with_logs;
use crate::request::{AtOnce, Taker, Ticket};
use crate::testnet::{Hold, Plan, TestNet, config, key, name, plans, rings};

/// Lone hosts that answer a write in the turn in which they get it.
fn hosts_without_logs(shards: u8) -> impl Iterator<Item = TestNet> {
    plans(1, shards).map(|plan| Plan { sync: None, ..plan }.found())
}

/// The first `count` keys that lie on shard `shard` of `shards`.
fn keys_of(shard: u8, shards: u8, count: usize) -> Vec<Key> {
    let keys = (0..).map(key);
    keys.filter(|key| key.slot().shard(shards) == shard)
        .take(count)
        .collect()
}

fn put(key: Key) -> Request<&'static [u8]> {
    Request::put(key, 0, b"value")
}

fn code_of(answer: Option<Answer<Vec<u8>>>) -> FailureCode {
    match answer {
        Some(Answer::Failed(failed)) => failed.code,
        other => panic!("the request did not fail: {other:?}"),
    }
}

/// Requests in progress on each shard: those of clients, and all.
fn operations(net: &TestNet, shards: u8) -> Vec<(usize, usize)> {
    let shards = (0..shards).map(|shard| net.core((0, shard)).expect("it lives"));
    shards
        .map(|core| (core.client_operations_len(), core.operations_len()))
        .collect()
}

/// The test network checks that no request is answered twice.
#[test]
fn a_request_for_another_shard_counts_until_it_is_answered() {
    for mut net in hosts_without_logs(3) {
        let near = keys_of(1, 3, 10);
        let puts: Vec<_> = near
            .iter()
            .map(|key| net.begin((0, 0), put(*key)))
            .collect();
        let own = net.begin((0, 1), put(near[0]));
        assert!(
            net.answer(own).is_some(),
            "the key lies on the shard itself"
        );
        assert_eq!(operations(&net, 3), [(10, 10), (0, 0), (0, 0)]);
        net.run(1);
        for ticket in puts {
            assert!(matches!(net.answer(ticket), Some(Answer::Stored(_))));
        }
        assert_eq!(operations(&net, 3), [(0, 0); 3]);
        let hops = [0, 1, 2].map(|shard| {
            net.core((0, shard))
                .expect("it lives")
                .counters()
                .mailbox_hops
        });
        assert_eq!(hops, [10, 0, 0]);
    }
}

#[test]
fn a_native_client_is_answered_over_its_link_by_another_shard() {
    for mut net in rings(1, 2) {
        let mut frames = Vec::new();
        for (number, key) in (1..).zip(keys_of(1, 2, 3)) {
            codec::encode(&mut frames, RequestId(number), &Message::Request(put(key)));
        }
        net.inject((0, 0), &name(99), Role::Client, &frames);
        let replies = net.take_replies();
        let numbers: Vec<_> = codec::frames(&replies)
            .map(|frame| frame.expect("it is whole").header.request.0)
            .collect();
        assert_eq!(numbers, [1, 2, 3]);
        assert_eq!(operations(&net, 2), [(0, 0); 2]);
    }
}

#[test]
fn a_request_whose_mail_finds_no_room_is_refused_as_overloaded() {
    for mut net in rings(1, 2) {
        net.are_mailboxes_full = true;
        let requests = keys_of(1, 2, 3)
            .into_iter()
            .zip([put, Request::get, Request::delete]);
        for (key, request) in requests {
            let answer = net.ask((0, 0), request(key), 10);
            assert_eq!(code_of(Some(answer)), FailureCode::Overloaded);
        }
        assert_eq!(operations(&net, 2), [(0, 0); 2]);
        let own = net.ask((0, 0), put(keys_of(0, 2, 1)[0]), 10);
        assert!(matches!(own, Answer::Stored(_)), "{own:?}");
        net.are_mailboxes_full = false;
        let answer = net.ask((0, 0), put(keys_of(1, 2, 1)[0]), 10);
        assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
    }
}

/// An earlier owner may have applied the write, so a refusal must not promise that nothing was
/// changed.
#[test]
fn a_doubtful_write_whose_mail_finds_no_room_has_an_unknown_end() {
    for mut net in rings(1, 2) {
        let key = keys_of(1, 2, 1)[0];
        net.on((0, 0), |core, now| {
            core.handle_request(Ticket(7), put(key), now);
            let Some(Effect::Mail { to: 1, mut parcel }) = core.poll_effect() else {
                panic!("the key lies on shard 1")
            };
            let Some(Mail::RequestBatch(RequestBatch { terms, .. })) = parcel.mail.first_mut()
            else {
                panic!("the request is mailed")
            };
            terms.is_doubtful = true;
            assert!(core.handle_returned_parcel(parcel, now).is_none());
            let Some(Effect::Answers(answers)) = core.poll_effect() else {
                panic!("the client is answered")
            };
            answers.each(|_, answer| {
                assert_eq!(code_of(Some(answer.into_owned())), FailureCode::Unknown);
            });
        });
    }
}

#[test]
fn answers_wait_for_the_disk_on_whichever_shard_the_key_lies() {
    for mut net in rings_with_logs(1, 3) {
        net.hold(Hold::Disk(0));
        let puts: Vec<_> = (0..20).map(|i| net.begin((0, 0), put(key(i)))).collect();
        net.run(1);
        let gets: Vec<_> = (0..20)
            .map(|i| net.begin((0, 1), Request::get(key(i))))
            .collect();
        let other = net.ask((0, 2), Request::get(key(99)), 100);
        assert!(matches!(other, Answer::Absent(_)), "no other read waits");
        net.run(1_000);
        for ticket in puts.iter().chain(&gets) {
            assert_eq!(net.answer(*ticket), None);
        }
        let all: usize = operations(&net, 3).iter().map(|(_, all)| all).sum();
        assert!(all >= 40, "a graceful stop waits for {all}");
        net.release(Hold::Disk(0));
        net.deliver();
        for (put, get) in puts.into_iter().zip(gets) {
            assert!(matches!(net.answer(put), Some(Answer::Stored(_))));
            let Some(Answer::Value(found)) = net.answer(get) else {
                panic!("the read has waited for the write")
            };
            assert_eq!(found.value, b"value");
        }
        assert_eq!(operations(&net, 3), [(0, 0); 3]);
    }
}

/// Later answers of the same connection are held back until then.
#[test]
fn a_front_hears_that_a_read_on_another_shard_waits_for_the_disk() {
    for mut net in rings_with_logs(1, 2) {
        net.hold(Hold::Disk(0));
        let (near, own) = (keys_of(1, 2, 2), keys_of(0, 2, 1)[0]);
        let write = net.begin((0, 0), put(near[0]));
        net.begin((0, 0), put(own));
        let gets = [near[0], near[1], own].map(|key| net.begin((0, 0), Request::get(key)));
        net.run(1);
        let are_later = gets.map(|ticket| net.is_later(ticket));
        assert_eq!(
            (are_later, net.is_later(write)),
            ([true, false, false], false)
        );
        assert!(net.answer(gets[1]).is_some());
    }
}

#[test]
fn a_disk_that_is_stuck_costs_a_request_its_deadline_and_says_so() {
    for mut net in rings_with_logs(1, 2) {
        net.hold(Hold::Disk(0));
        let tickets = (0..8).map(|i| {
            let write = net.begin((0, 0), put(key(i)));
            (write, net.begin((0, 0), Request::get(key(i))))
        });
        let tickets: Vec<_> = tickets.collect();
        net.run(4_900);
        assert_eq!(net.answer(tickets[0].0), None);
        net.run(200);
        for (put, get) in tickets {
            for (ticket, code) in [(put, FailureCode::Unknown), (get, FailureCode::Overloaded)] {
                let Some(Answer::Failed(failed)) = net.answer(ticket) else {
                    panic!("the request did not fail")
                };
                assert_eq!(failed.code, code);
                let reason = failed.reason;
                let cause = match net.plan().needs_majority {
                    true => "the disk or the hosts with copies do not answer",
                    false => "the disk does not answer",
                };
                assert!(reason.contains(cause), "{reason}");
            }
        }
        assert_eq!(operations(&net, 2), [(0, 0); 2]);
        net.release(Hold::Disk(0));
        net.deliver();
        let answer = net.ask((0, 0), Request::get(key(1)), 100);
        assert!(
            matches!(answer, Answer::Value(_)),
            "a write with an unknown end may count: {answer:?}"
        );
    }
}

#[test]
fn a_turn_is_one_batch_and_its_middle_closes_none() {
    for mut net in rings_with_logs(1, 1) {
        let is_write = |output: &Effect| match output {
            Effect::Disk(job) => matches!(job.op, DiskOp::Write { .. }),
            _ => false,
        };
        let mut writes = 0;
        net.on((0, 0), |core, now| {
            for i in 0..50 {
                let taker = core.handle_request(Ticket(1_000), put(key(i)), now);
                assert_eq!(taker, Taker::Shard);
                assert!(core.poll_decided_effect().is_none());
            }
            let outputs: Vec<_> = std::iter::from_fn(|| core.poll_effect()).collect();
            writes = outputs.iter().filter(|output| is_write(output)).count();
        });
        assert_eq!(writes, 1);
    }
}

#[test]
fn an_answer_that_is_known_at_once_does_not_pass_the_outputs() {
    for mut net in hosts_without_logs(1) {
        net.on((0, 0), |core, now| {
            let mut answers = Vec::new();
            let mut on_answer = |answer: &Answer<&[u8]>| answers.push(answer.is_failed());
            let at_once = AtOnce {
                probe: None,
                on_answer: &mut on_answer,
            };
            // With ranks, each write passes through the stream of its slot.
            let mut request = match core.protocol().ranks_copies() {
                true => Request::get(key(1)),
                false => put(key(1)),
            };
            let taker = core.handle_or_answer(Ticket(1), &mut request, now, at_once);
            assert_eq!((taker, answers), (Taker::Answered, vec![false]));
            assert!(core.poll_effect().is_none());
        });
    }
}

#[test]
fn the_taker_of_a_request_is_named() {
    for mut net in rings(1, 2) {
        net.on((0, 0), |core, now| {
            let takers = [0, 1].map(|place| {
                let request = put(keys_of(place, 2, 1)[0]);
                core.handle_request(Ticket(1), request, now)
            });
            assert_eq!(takers, [Taker::Shard, Taker::OtherShard]);
            while core.poll_effect().is_some() {}
        });
        let mut joiner = Core::new(config(1, 0, 1, &[name(0)]));
        let taker = joiner.handle_request(Ticket(1), put(key(1)), net.now());
        assert_eq!(taker, Taker::Elsewhere);
    }
}

/// The first write is still on its way to the other shard when the ring names another node.
#[test]
fn a_request_for_another_node_waits_for_those_that_were_mailed() {
    for mut net in rings(3, 2) {
        let mut moved = net.keys_of(2).into_iter();
        let key = moved
            .find(|key| key.slot().shard(2) == 1)
            .expect("node 2 has keys");
        net.kill(2);
        net.run(20_000);
        assert!(net.keys_of(0).contains(&key));
        net.hold(Hold::Mail(0));
        let first = net.begin((0, 0), Request::put(key, 0, b"first"));
        net.start(2);
        net.run(6_000);
        let second = net.begin((0, 0), Request::put(key, 0, b"second"));
        net.run(500);
        assert_eq!((net.answer(first), net.answer(second)), (None, None));
        net.release(Hold::Mail(0));
        net.run(2_000);
        assert!(net.answer(first).is_some());
        let second = net.answer(second);
        assert!(matches!(second, Some(Answer::Stored(_))), "{second:?}");
        let Answer::Value(found) = net.ask((0, 0), Request::get(key), 1_000) else {
            panic!("the key has a value")
        };
        assert_eq!(found.value, b"second");
    }
}

#[test]
fn the_requests_of_a_turn_are_one_request_batch() {
    for mut net in hosts_without_logs(2) {
        let key = keys_of(1, 2, 1)[0];
        net.on((0, 0), |core, now| {
            for (ticket, request) in [(1, put(key)), (2, Request::get(key))] {
                core.handle_request(Ticket(ticket), request, now);
            }
            let Some(Effect::Mail { parcel, .. }) = core.poll_effect() else {
                panic!("the key lies on shard 1")
            };
            assert!(matches!(
                parcel.mail[..],
                [Mail::RequestBatch(RequestBatch { len: 2, .. })]
            ));
        });
    }
}

/// Regression: the shard of the key panicked at a name that no entry of a request batch can hold.
#[test]
fn a_name_above_its_limit_is_refused_for_the_keys_of_every_shard() {
    for plan in plans(1, 2) {
        let name_of = |shard, bytes: usize| {
            let mut names = (b'A'..=b'z').map(|last| [vec![b'n'; bytes - 1], vec![last]].concat());
            names
                .find(|it| Key::from_name(it).slot().shard(2) == shard)
                .expect("each shard has keys")
        };
        let lengths = [NAME_BYTES_MAX, NAME_BYTES_MAX + 1, 1 << 16];
        let names =
            Vec::from_iter((0..2).flat_map(|shard| lengths.map(|bytes| name_of(shard, bytes))));
        let slots = names
            .iter()
            .map(|name| Key::from_name(name).slot())
            .collect();
        let mut net = Plan { slots, ..plan }.found();
        for name in names {
            let mut request = put(Key::from_name(&name));
            request.name = Some(&name);
            let answer = net.ask((0, 0), request, 10);
            match name.len() {
                NAME_BYTES_MAX => assert!(matches!(answer, Answer::Stored(_)), "{answer:?}"),
                _ => assert_eq!(code_of(Some(answer)), FailureCode::Invalid),
            }
        }
        assert_eq!(operations(&net, 2), [(0, 0); 2]);
    }
}
