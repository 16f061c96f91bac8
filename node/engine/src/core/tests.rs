//! Tests of the shards of whole rings, driven in memory: requests through any gateway, lookups,
//! operators, crashes, and the rules for peers.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::codec::{self, kind};
use proto::frame::Frame;
use proto::key::Key;
use proto::membership::Term;
use proto::message::copies::{self, Response};
use proto::message::group::OwnerTerm;
use proto::message::{
    Answer, FailureCode, Late, LookupMode, Message, Notify, Request, RequestId, Role,
};
use proto::peer::Peer;
use proto::time::Now;
use proto::version::WriteId;
use storage::wal::disk::DiskErrorKind;
use storage::wal::settings::SyncPolicy;

use super::Core;
use super::effect::Effect;
use crate::ids::TAG_COPIES;
use crate::operators::member::HostStatus;
use crate::operators::{AdminAnswer, AdminRequest};
use crate::testnet::{Hold, Plan, TestNet, config, key, name, params, plans, rings};

pub(super) fn rings_with_logs(hosts: usize, shards: u8) -> impl Iterator<Item = TestNet> {
    let sync = Some(SyncPolicy::Always);
    plans(hosts, shards).map(move |plan| Plan { sync, ..plan }.found())
}

fn value_of(answer: &Answer<Vec<u8>>) -> Option<&[u8]> {
    match answer {
        Answer::Value(found) => Some(&found.value),
        _ => None,
    }
}

fn code_of(answer: Option<Answer<Vec<u8>>>) -> FailureCode {
    match answer {
        Some(Answer::Failed(failed)) => failed.code,
        other => panic!("the request did not fail: {other:?}"),
    }
}

#[test]
fn every_shard_of_every_node_answers_for_every_key() {
    for (nodes, shards) in [(1, 1), (1, 3), (2, 2), (5, 2)] {
        for mut net in rings(nodes, shards) {
            for i in 0..20 {
                let stored = net.ask(
                    (i % nodes, 0),
                    Request::put(key(i), 0, key(i).as_bytes()),
                    1_000,
                );
                assert!(matches!(stored, Answer::Stored(_)), "{stored:?}");
            }
            for i in 0..20 {
                for node in 0..nodes {
                    let shard = u8::try_from(i).expect("small") % shards;
                    let answer = net.ask((node, shard), Request::get(key(i)), 1_000);
                    assert_eq!(
                        value_of(&answer),
                        Some(&key(i).as_bytes()[..]),
                        "{nodes} {shards}"
                    );
                }
            }
            let gone = net.ask((0, 0), Request::delete(key(1)), 1_000);
            assert!(matches!(gone, Answer::Stored(_)));
            let answer = net.ask((nodes - 1, 0), Request::get(key(1)), 1_000);
            assert!(matches!(answer, Answer::Absent(_)));
        }
    }
}

/// The owner of a lookup answers over a link of its own, perhaps after the asking process has been
/// followed by another one, which must not take the answer for that to a lookup of its own.
#[test]
fn two_starts_of_a_node_number_their_lookups_differently() {
    let first_lookup = |seed| {
        let mut config = config(1, 0, 1, &[name(0)]);
        config.seed = seed;
        let mut core = Core::new(config);
        core.start(Now::at_ms(1));
        let output = core.poll_effect();
        let Some(Effect::Send { frames, .. }) = output else {
            panic!("a joiner asks whom it knows: {output:?}");
        };
        let frame = codec::frames(&frames).flatten().next().expect("a frame");
        match codec::decode(&params(), &frame.header, frame.body) {
            Ok(Message::FindSuccessor(find)) => find.lookup,
            other => panic!("a joiner looks its own place up: {other:?}"),
        }
    };
    let (one, other) = (
        first_lookup(0x1234_5678_9abc_def0),
        first_lookup(0x8765_4321_0fed),
    );
    assert_ne!(one, other);
    assert_eq!((one.shard(), one.tag()), (other.shard(), other.tag()));
}

/// The arc cache may still name a member that has left; what the node owns itself, it knows better.
#[test]
fn an_own_arc_goes_before_a_cached_one() {
    for mut net in rings(2, 1) {
        let find = |net: &mut TestNet, i: usize| {
            let target = key(i).position();
            net.find((0, 0), target, LookupMode::Cached, 1_000)
        };
        for i in 0..20 {
            find(&mut net, i);
        }
        net.operate(1, AdminRequest::Leave);
        net.run(5_000);
        for i in 0..20 {
            let answer = find(&mut net, i);
            assert_eq!(answer.owner.name(), &name(0));
            assert_eq!(answer.elapsed_us, 0, "no other node is asked");
        }
    }
}

#[test]
fn the_second_request_of_an_arc_costs_one_rpc() {
    for mut net in rings(5, 1) {
        for i in 0..20 {
            net.ask((0, 0), Request::get(key(i)), 1_000);
        }
        for i in 0..20 {
            let Answer::Absent(route) = net.ask((0, 0), Request::get(key(i)), 1_000) else {
                panic!("nothing was stored")
            };
            assert!(route.rpcs <= 1, "{route:?}");
            assert_eq!(route.cached, route.rpcs == 1);
        }
    }
}

/// Regression: a write waited for a link that was being dialled while the network was cut. It was
/// sent after the cut, when another attempt had succeeded, and replaced the writes after it.
#[test]
fn a_write_that_was_given_up_is_not_sent_when_the_link_is_up_at_last() {
    for mut net in rings(2, 1) {
        let mut keys = (0..).map(key);
        let key = keys.find(|key| owns(&net, 1, key)).expect("one of them");
        net.ask((0, 0), Request::get(key), 1_000);
        // A write that is sent once waits for its owner until the deadline.
        let given_up_ms = if net.plan().needs_majority {
            5_100
        } else {
            3_100
        };
        let ticket = net.ticket();
        net.on((0, 0), |core, now| {
            core.handle_request(ticket, Request::put(key, 0, &b"value"[..]), now);
            let mut outputs = std::iter::from_fn(|| core.poll_effect());
            let sent = outputs.find_map(|output| match output {
                Effect::Send { to, frames } => Some((to, frames)),
                _ => None,
            });
            let (owner, mut frames) = sent.expect("the owner is asked");
            let asked = frames.clone();
            core.remove_given_up(&owner, &mut frames);
            // A ring with names first tells its levels.
            assert!(frames.ends_with(&asked));
            frames = asked;
            for ms in (100..=given_up_ms).step_by(100) {
                core.handle_timeout(Now {
                    mono: now.mono + Duration::from_millis(ms),
                    wall_ms: now.wall_ms + ms,
                });
            }
            core.remove_given_up(&owner, &mut frames);
            let levels = [kind::LEVEL, kind::RANK_LEVEL, kind::DELTA_LEVEL];
            let mut left = codec::frames(&frames).flatten();
            assert!(
                left.all(|it| levels.contains(&it.header.kind)),
                "{frames:?}"
            );
        });
    }
}

#[test]
fn requests_to_a_dead_owner_end_within_their_deadline_and_succeed_soon_after() {
    for mut net in rings(5, 1) {
        let keys: Vec<_> = (0..20).map(key).collect();
        for key in &keys {
            net.ask((0, 0), Request::get(*key), 1_000);
        }
        net.kill(3);
        for key in &keys {
            net.ask((0, 0), Request::get(*key), 5_100);
        }
        net.run(3_000);
        for key in &keys {
            let answer = net.ask((0, 0), Request::put(*key, 0, b"again"), 1_000);
            assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
        }
    }
}

#[test]
fn lookups_name_the_owner_in_every_mode() {
    for mut net in rings(5, 2) {
        let target = key(1).position();
        let mut owners = Vec::new();
        for mode in [
            LookupMode::Cached,
            LookupMode::Recursive,
            LookupMode::Traced,
            LookupMode::Iterative,
        ] {
            owners.push(net.find((2, 1), target, mode, 1_000).owner);
        }
        owners.dedup();
        assert_eq!(owners.len(), 1);
    }
}

/// Regression: an arc of the cache was handed out as the answer although its owner was gone.
#[test]
fn a_cached_lookup_is_confirmed_by_the_owner() {
    for mut net in rings(5, 1) {
        let find = |net: &mut TestNet, i| {
            let answer = net.find((0, 0), key(i).position(), LookupMode::Cached, 5_100);
            (answer.owner.name().clone(), answer.route)
        };
        for i in 0..20 {
            find(&mut net, i);
            let (owner, route) = find(&mut net, i);
            assert_eq!(route.cached, owner != name(0), "{route:?}");
        }
        net.kill(3);
        net.run(5_000);
        for i in 0..20 {
            assert_ne!(find(&mut net, i).0, name(3));
        }
    }
}

#[test]
fn a_crawl_lists_the_ring_and_the_dead() {
    for mut net in rings(5, 1) {
        let AdminAnswer::Ring(members) = net.operate(0, AdminRequest::Ring) else {
            panic!()
        };
        assert_eq!(members.len(), 5);
        net.kill(4);
        let AdminAnswer::Ring(members) = net.operate(0, AdminRequest::Ring) else {
            panic!()
        };
        assert_eq!(
            members
                .iter()
                .filter(|member| member.phase == "unreachable")
                .count(),
            1
        );
    }
}

#[test]
fn a_crawl_adds_up_the_shards_of_each_other_host() {
    for mut net in rings(3, 2) {
        let stored = net.ask((0, 0), Request::put(key(1), 0, b"v"), 1_000);
        assert!(matches!(stored, Answer::Stored(_)), "{stored:?}");
        let AdminAnswer::Ring(members) = net.operate(0, AdminRequest::Hosts) else {
            panic!()
        };
        for node in 0..3 {
            let shards = [0, 1].map(|shard| net.core((node, shard)).expect("it lives").summary());
            let sum = HostStatus::from(&shards[0].plus(&shards[1]));
            assert!(sum.slots_served > 0, "{sum:?}");
            let member = members.iter().find(|it| it.node == name(node).as_str());
            let host = member.and_then(|member| member.host.clone());
            // The runtime of a node asks its own shards.
            assert_eq!(host, (node > 0).then_some(sum));
        }
    }
}

#[test]
fn a_node_that_left_is_no_member_and_refuses_requests() {
    for mut net in rings(3, 2) {
        assert_eq!(net.operate(1, AdminRequest::Leave), AdminAnswer::Left);
        net.run(10);
        assert!(!net.core((1, 1)).expect("it lives").is_member());
        let answer = net.ask((1, 1), Request::get(key(1)), 5_100);
        assert!(matches!(answer, Answer::Failed(_)), "{answer:?}");
        let answer = net.ask((0, 0), Request::put(key(1), 0, b"v"), 1_000);
        assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
    }
}

#[test]
fn a_value_may_be_empty_but_not_longer_than_the_limit() {
    for mut net in rings(1, 1) {
        let answer = net.ask((0, 0), Request::put(key(1), 0, &[0; 1_001]), 10);
        assert_eq!(code_of(Some(answer)), FailureCode::Invalid);
        net.ask((0, 0), Request::put(key(1), 0, b""), 10);
        let answer = net.ask((0, 0), Request::get(key(1)), 10);
        assert_eq!(value_of(&answer), Some(&b""[..]));
    }
}

/// Before this held, the keys of a node that joined could not be read until it had taken them over.
#[test]
fn reads_do_not_wait_for_a_node_that_joins() {
    for mut net in rings(3, 2) {
        net.kill(2);
        net.run(20_000);
        for i in 0..20 {
            net.ask((0, 0), Request::put(key(i), 0, b"value"), 1_000);
        }
        net.start(2);
        for i in 0..400 {
            let gateway = (i % 2, u8::from(i % 4 < 2));
            let answer = net.ask(gateway, Request::get(key(i % 20)), 20);
            assert_eq!(value_of(&answer), Some(&b"value"[..]), "read {i}");
            net.run(2);
        }
        let joined = net.core((2, 0)).expect("the node lives");
        assert!((0..20).any(|i| joined.router().owns(&key(i).position())));
        assert!((0..20).any(|i| joined.serves(&key(i))));
    }
}

#[test]
fn a_gateway_that_is_wrong_about_the_owner_is_told() {
    for mut net in rings(2, 1) {
        let owned = |net: &TestNet, node| (0..).map(key).find(|key| owns(net, node, key));
        for (owner, is_told) in [(0, true), (1, false)] {
            let key = owned(&net, owner).expect("every node owns something");
            let mut frame = Vec::new();
            let get = Message::Request(Request::get(key));
            codec::encode(&mut frame, RequestId(1), &get);
            let before = net.core((1, 0)).expect("lives").counters().owner_requests;
            net.inject((1, 0), &name(7), Role::Node, &frame);
            let counters = net.core((1, 0)).expect("lives").counters();
            assert_eq!(counters.owner_requests, before + 1);
            let reply = net.take_replies();
            assert_eq!(message(&reply) == Message::NotOwner, is_told, "{reply:?}");
        }
        assert!(net.closed().is_empty());
    }
}

fn owns(net: &TestNet, node: usize, key: &Key) -> bool {
    let core = net.core((node, 0)).expect("the node lives");
    core.router().owns(&key.position())
}

/// The message in the only frame of `frames`.
fn message(frames: &[u8]) -> Message<'_> {
    let mut frames = codec::frames(frames);
    let (first, next) = (frames.next(), frames.next());
    assert!(next.is_none(), "one frame is expected");
    decode(&first.expect("a frame").expect("the frame is whole"))
}

fn decode<'a>(frame: &Frame<'a>) -> Message<'a> {
    codec::decode(&params(), &frame.header, frame.body).expect("a message")
}

#[test]
fn a_notify_in_the_name_of_another_node_closes_the_link() {
    for mut net in rings(2, 2) {
        let candidate = Peer::derive(&params(), &name(7), 0).expect("a peer");
        let mut frame = Vec::new();
        let notify = Message::Notify(Notify {
            vnode: 0,
            candidate,
        });
        codec::encode(&mut frame, RequestId(1), &notify);
        net.inject((0, 1), &name(8), Role::Node, &frame);
        assert_eq!(net.closed().len(), 1, "{:?}", net.closed());
    }
}

/// Regression: until it was shut out, a host that nobody could dial deposed the new owners of its slots.
#[test]
fn a_host_that_is_down_deposes_no_owner() {
    for mut net in rings(3, 1) {
        let key = (0..).map(key).find(|it| owns(&net, 1, it)).expect("a key");
        assert_eq!(
            [0, 2].map(|node| is_held(&mut net, node, key, 1 << 60)),
            [true; 2]
        );
        net.kill(1);
        net.ask((0, 0), Request::get(key), 5_100);
        assert_eq!(
            [0, 2].map(|node| is_held(&mut net, node, key, 1 << 61)),
            [false; 2]
        );
    }
}

/// Regression: the owner did not notice that a host which it counted as down had won the slot with another
/// one. Its next write had an unknown outcome, long after that host had failed.
#[test]
fn an_owner_that_has_refused_a_claim_checks_its_term_with_the_other_copies() {
    for mut net in [Plan::new(3, 1), Plan::without_init(3, 1)].map(Plan::found) {
        let key = (0..).map(key).find(|it| owns(&net, 1, it)).expect("a key");
        net.kill(1);
        net.ask((0, 0), Request::get(key), 5_100);
        net.run(5_000);
        let owner = if owns(&net, 0, &key) { 0 } else { 2 };
        assert!(!is_held(&mut net, owner, key, 1 << 60));
        net.skip(config(0, 0, 1, &[]).copies.reach_timeout);
        net.run_timers();
        let mut compared = Vec::new();
        while let Some(sent) = net.take_frame() {
            for frame in codec::frames(&sent.frames).map(Result::unwrap) {
                if let Message::Copies(request) = decode(&frame)
                    && matches!(*request, copies::Request::Compare { .. })
                {
                    compared.push((sent.from, frame.header.request.instance()));
                }
            }
        }
        assert!(
            compared.contains(&(owner, key.slot().number())),
            "{compared:?}"
        );
    }
}

/// Whether a node follows host 1 when that claims the slot of a key.
fn is_held(net: &mut TestNet, node: usize, key: Key, counter: u64) -> bool {
    let id = RequestId::of(0, TAG_COPIES, key.slot().number(), 1);
    let owner_term = OwnerTerm {
        term: Term { counter, tie: 0 },
        clock: 0,
        origin: None,
    };
    let claim = copies::Request::Claim {
        vnode: 0,
        owner_term: Some(owner_term),
        clock: 0,
        at_ms: net.now().wall_ms,
        wants_rank: net.plan().needs_majority,
    };
    let frame = codec::frame(id, &Message::Copies(Box::new(claim)));
    net.inject((node, 0), &name(1), Role::Node, &frame);
    match message(&net.take_replies()) {
        Message::CopiesResponse(Response::Held { .. }) => true,
        Message::CopiesResponse(Response::Follows { .. }) => false,
        other => panic!("{other:?}"),
    }
}

/// A native client's put of key 5 at shard 1 of node 2, and the frames of the answer.
fn put_natively(net: &mut TestNet) -> Vec<u8> {
    let mut frame = Vec::new();
    let put = Message::Request(Request::put(key(5), 10, &b"native"[..]));
    codec::encode(&mut frame, RequestId(1), &put);
    net.inject((2, 1), &name(99), Role::Client, &frame);
    net.run(100);
    net.take_replies()
}

#[test]
fn a_native_client_is_served_as_by_a_gateway() {
    for mut net in rings(3, 2) {
        let reply = put_natively(&mut net);
        let stored = message(&reply);
        assert!(
            matches!(stored, Message::Answer(Answer::Stored(_))),
            "{stored:?}"
        );
        let answer = net.ask((0, 0), Request::get(key(5)), 1_000);
        assert_eq!(value_of(&answer), Some(&b"native"[..]));
    }
}

#[test]
fn a_shard_that_stops_refuses_native_clients_and_goes_on_for_its_fronts() {
    for mut net in rings(3, 2) {
        net.on((2, 1), |core, _| core.refuse_clients());
        let reply = put_natively(&mut net);
        let Message::Answer(Answer::Failed(failed)) = message(&reply) else {
            panic!("the client is refused")
        };
        assert_eq!(failed.code, FailureCode::NotMember);
        let answer = net.ask((2, 1), Request::get(key(5)), 1_000);
        assert!(matches!(answer, Answer::Absent(_)), "{answer:?}");
        assert_eq!(
            net.core((2, 1)).expect("it lives").client_operations_len(),
            0
        );
    }
}

#[test]
fn lookups_are_counted_with_what_they_cost() {
    for mut net in rings(5, 1) {
        // Until the ring is founded, the lookups of the joiners fail.
        let before = net.core((0, 0)).expect("it lives").counters();
        for i in 0..20 {
            net.find((0, 0), key(i).position(), LookupMode::Recursive, 1_000);
        }
        let core = net.core((0, 0)).expect("it lives");
        let counters = core.counters();
        assert_eq!(
            (counters.lookups_client, counters.lookups_failed),
            (20, before.lookups_failed)
        );
        assert!(
            counters.lookups_ring > 0 && counters.lookup_rpcs > 0,
            "{counters:?}"
        );
        assert_eq!(
            (core.members_known(), counters.lookup_timeouts),
            (4, before.lookup_timeouts)
        );
    }
}

#[test]
fn a_ring_with_logs_has_everything_again_after_a_restart() {
    for (nodes, shards) in [(1, 1), (1, 3), (2, 2), (3, 2)] {
        for mut net in rings_with_logs(nodes, shards) {
            for i in 0..20 {
                let value = *key(i).as_bytes();
                let put = Request::put(key(i), 0, &value[..]);
                let stored = net.ask((i % nodes, 0), put, 1_000);
                assert!(matches!(stored, Answer::Stored(_)), "{stored:?}");
            }
            let gone = net.ask((0, 0), Request::delete(key(1)), 1_000);
            assert!(matches!(gone, Answer::Stored(_)));
            (0..nodes).for_each(|node| net.kill(node));
            net.run(1);
            (0..nodes).for_each(|node| net.start(node));
            net.run(20_000);
            for i in 0..20 {
                let shard = u8::try_from(i).expect("small") % shards;
                let answer = net.ask((i % nodes, shard), Request::get(key(i)), 1_000);
                let key = key(i);
                let want = (i != 1).then_some(&key.as_bytes()[..]);
                assert_eq!(value_of(&answer), want, "{nodes} {shards} {i}");
            }
        }
    }
}

#[test]
fn a_gateway_bounds_the_requests_that_wait_for_another_node() {
    for mut net in rings_with_logs(2, 1) {
        let theirs = Vec::from_iter(net.keys_of(1).into_iter().cycle().take(1_001));
        net.hold(Hold::Disk(1));
        let puts = theirs.iter().map(|key| Request::put(*key, 0, &b"v"[..]));
        let mut begun: Vec<_> = puts.map(|put| net.begin((0, 0), put)).collect();
        let refused = begun.pop().expect("the last one");
        assert_eq!(code_of(net.answer(refused)), FailureCode::Overloaded);
        net.run(100);
        assert_eq!(net.core((0, 0)).expect("it lives").operations_len(), 1_000);
        net.release(Hold::Disk(1));
        net.deliver();
        for ticket in begun {
            let answer = net.answer(ticket);
            assert!(matches!(answer, Some(Answer::Stored(_))), "{answer:?}");
        }
        assert_eq!(net.core((0, 0)).expect("it lives").operations_len(), 0);
    }
}

/// Regression: a put whose first owner was silent was reported as failed when the next owner, the
/// gateway itself, refused it; the first one may have applied it.
#[test]
fn a_refusal_after_a_silent_owner_does_not_say_that_nothing_was_changed() {
    for shards in [1, 2] {
        for mut net in rings_with_logs(2, shards) {
            let theirs = (0..100).map(key).find(|key| owns(&net, 1, key));
            let theirs = theirs.expect("node 1 owns one of many");
            net.hold(Hold::Disk(1));
            let asked = net.begin((0, 0), Request::put(theirs, 0, b"x"));
            net.run(100);
            assert!(net.answer(asked).is_none(), "its owner waits for the disk");
            for shard in 0..shards {
                net.disk((0, shard)).write_error = Some(DiskErrorKind::Broken);
                // The logs of the gateway give up on the first write.
                let is_mine = |key: &Key| owns(&net, 0, key) && key.slot().shard(shards) == shard;
                let mine = (0..1_000).map(key).find(is_mine).expect("one of many");
                net.begin((0, 0), Request::put(mine, 0, b"y"));
                net.run(50);
            }
            net.kill(1);
            net.run(4_500);
            assert_eq!(code_of(net.answer(asked)), FailureCode::Unknown);
        }
    }
}

/// Regression: a write that was repeated while another host took over came after the next write of
/// its client, and replaced it.
#[test]
fn the_writes_of_a_client_stay_in_order_while_another_host_takes_over() {
    for plan in plans(5, 1) {
        // Some arcs are too short for the usual keys.
        let arcs = plan.clone().found();
        let key_of = |owner| (0..).map(key).find(|key| owns(&arcs, owner, key));
        let keys = Vec::from_iter((1..5).filter_map(key_of));
        let slots = keys.iter().map(Key::slot).collect();
        let mut net = Plan { slots, ..plan }.found();
        for (owner, key) in (1..).zip(keys) {
            let mut tickets = Vec::new();
            for step in 0..400 {
                if step == 100 {
                    net.kill(owner);
                }
                if step == 200 {
                    net.start(owner);
                }
                let value = [1, 2, 3];
                tickets.push(net.begin((0, 0), Request::put(key, 0, &value)));
                net.run(3);
            }
            net.run(10_000);
            let answers = tickets.iter().filter_map(|ticket| net.answer(*ticket));
            let versions = answers.filter_map(|answer| match answer {
                Answer::Stored(stored) => Some(stored.version),
                _ => None,
            });
            let versions: Vec<_> = versions.collect();
            assert!(versions.len() > 200, "{} succeeded", versions.len());
            assert!(versions.is_sorted(), "owner {owner}: {versions:?}");
        }
    }
}

/// Found in a ring under load: an owner read a write seconds late. Its gateway had asked again
/// meanwhile, and the client's next write was lost under the old value.
#[test]
fn a_write_that_its_gateway_has_given_up_is_not_applied() {
    for mut net in rings(1, 1) {
        let key = key(5);
        let mut put_from_gateway = |left_ms: i64| {
            let now_ms = net.now().wall_ms;
            let write = WriteId(7).valid_until(now_ms.saturating_add_signed(left_ms));
            let mut put = Request::put(key, 0, &b"late"[..]);
            put.set_write_id(write);
            let mut frame = Vec::new();
            codec::encode(&mut frame, RequestId(1), &Message::Request(put));
            net.inject((0, 0), &name(8), Role::Node, &frame);
            let reply = net.take_replies();
            match message(&reply) {
                Message::Late(Late { at_ms }) => Some(at_ms == now_ms),
                _ => None,
            }
        };
        assert_eq!(put_from_gateway(-100), Some(true));
        assert_eq!(put_from_gateway(100), None);
    }
}

/// Regression: a replica filed such a record under the wrong slot, and panicked when it removed it.
#[test]
fn no_host_stores_a_record_whose_key_has_another_slot() {
    for plan in [Plan::new(3, 1), Plan::without_init(3, 1)] {
        let mut net = plan.found();
        let (right, wrong) = (net.keys_of(0)[0], net.keys_of(1)[0]);
        net.begin((0, 0), Request::put(right, 0, b"value"));
        let mut kinds = BTreeSet::new();
        // The stream fails first, and then the repair.
        for _ in 0..300 {
            while let Some(mut sent) = net.take_frame() {
                let mut windows = sent.frames.windows(right.as_bytes().len());
                if let Some(at) = windows.position(|it| it == right.as_bytes()) {
                    sent.frames[at..][..right.as_bytes().len()].copy_from_slice(wrong.as_bytes());
                    kinds.extend(
                        codec::frames(&sent.frames)
                            .flatten()
                            .map(|it| it.header.kind),
                    );
                }
                net.deliver_frame(sent);
                for shard in net.shards().map(Core::shard) {
                    assert!(
                        shard
                            .read(shard.prepare(&wrong), &wrong, net.now())
                            .is_none()
                    );
                }
            }
            net.skip(Duration::from_millis(10));
            net.run_timers();
        }
        assert!(kinds.len() > 1, "{kinds:?}");
    }
}
