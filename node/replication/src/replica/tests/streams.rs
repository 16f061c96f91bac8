//! Tests of the stream of writes between an owner and one replica.

use std::iter;

use proto::codec;
use proto::features;
use proto::frame::Frame;
use proto::message::stream::{Ack, Span};

use super::*;

/// The host that serves the slot. Each write needs its one replica, which has so many shards, or no link.
fn owner(shards: u8) -> TestHost {
    let mut host = TestHost::at(0);
    let config = ReplicaConfig {
        copies: 2,
        write_quorum: 2,
        ..no_copies()
    };
    host.replica = Replica::new(config, &params(), host.me.name(), vec![host.slot]);
    host.see(host.peers.clone());
    host.answer_claims();
    for (_, exchange, _) in host.asked() {
        host.hear(
            exchange,
            Response::Compared {
                is_same: true,
                rank: None,
            },
        );
    }
    if shards > 0 {
        host.replica
            .handle_link(&host.others[0], features::of_node(shards));
    }
    host
}

impl TestHost {
    fn outputs(&mut self) -> Vec<Output> {
        iter::from_fn(|| self.replica.poll_output()).collect()
    }

    /// The writes that are answered, each with its hosts.
    fn stored(&mut self) -> Vec<(u64, usize)> {
        let stored = iter::from_fn(|| self.replica.poll_stored());
        stored.map(|(lsn, hosts)| (lsn.0, hosts)).collect()
    }

    fn hear(&mut self, exchange: ExchangeId, reply: Response) {
        self.replica.handle_response(
            &self.others[0],
            self.slot,
            exchange,
            reply,
            &mut self.records,
            self.now,
        );
    }

    fn write(&mut self, stamp: u64) {
        self.records
            .apply(&record(stamp), None, self.now)
            .expect("room");
        self.replica.write(
            self.slot,
            &record(stamp),
            self.records.appended(),
            &self.records,
            self.now,
        );
    }

    /// The one frame with writes that this host has to send.
    fn frame(&mut self) -> Vec<u8> {
        let mut frames = self
            .outputs()
            .into_iter()
            .filter_map(|output| match output {
                Output::Append { frame, .. } => Some(frame.finish(RequestId(0))),
                _ => None,
            });
        let frame = frames.next().expect("a frame");
        assert_eq!(frames.next(), None);
        frame
    }

    /// Passes on an acknowledgement, and returns the writes that are answered.
    fn ack(&mut self, span: Span) -> Vec<(u64, usize)> {
        let ack = Ack {
            span,
            is_stored: true,
        };
        self.replica
            .handle_ack(&self.others[0], &ack, &mut self.records, self.now);
        self.outputs();
        self.stored()
    }

    /// Passes on a frame of the owner.
    fn append(&mut self, frame: &[u8]) {
        let requester = (
            &self.others[0],
            ReplyTo {
                shard: 0,
                link: 0,
                request: RequestId(0),
            },
        );
        let (span, records) = split(frame);
        let read = |at: usize, _: &Shard| (records[at].read().0, None, None);
        self.replica
            .handle_stream(requester, span, read, &mut self.records, self.now);
    }

    fn acks(&mut self) -> Vec<(u64, u32, bool)> {
        self.outputs()
            .into_iter()
            .filter_map(|output| match output {
                Output::Ack { ack, .. } => Some((ack.span.first, ack.span.count, ack.is_stored)),
                _ => None,
            })
            .collect()
    }
}

fn record(stamp: u64) -> Record<'static> {
    Record::new(
        Key::from_name("key"),
        Version { stamp, source: 1 },
        0,
        b"value",
    )
}

fn split(frame: &[u8]) -> (Span, Vec<codec::Appended<'_>>) {
    let frame = Frame::split(frame).expect("valid").expect("whole");
    codec::split_append(frame.header.kind, frame.body).expect("valid")
}

fn span_of(frame: &[u8]) -> Span {
    split(frame).0
}

/// One frame for each of so many writes.
fn frames<const N: usize>(owner: &mut TestHost) -> [Vec<u8>; N] {
    std::array::from_fn(|at| {
        owner.write(at as u64 + 10);
        owner.frame()
    })
}

#[test]
fn a_turn_sends_one_frame_and_a_commit_one_acknowledgement() {
    let (mut owner, mut node) = (owner(4), TestHost::at(1));
    (1..=3).for_each(|stamp| owner.write(stamp));
    let (first, [second]) = (owner.frame(), frames(&mut owner));
    node.append(&first);
    node.append(&second);
    assert_eq!(node.acks(), [(0, 4, true)]);
    assert_eq!(
        node.records.store().record(&record(10).key),
        Some(record(10))
    );
    assert_eq!(
        owner.ack(Span {
            count: 4,
            ..span_of(&first)
        }),
        [(1, 2), (2, 2), (3, 2), (4, 2)]
    );
}

/// Regression: a host came back with an empty disk, all owners claimed again, and slow writes ended as unknown.
#[test]
fn an_owner_waits_for_a_slow_write_before_it_claims_again_unless_that_is_in_vain() {
    const REPLICA: usize = 0;
    const OTHER: usize = 1;
    for (asked, is_refused, delay_ms, is_stored) in [
        (OTHER, false, 1_000, true),
        (OTHER, false, 3_000, false),
        (OTHER, true, 1_000, false),
        (REPLICA, false, 1_000, false),
    ] {
        let mut owner = owner(4);
        let [frame] = frames(&mut owner);
        let (slot, now, asked) = (owner.slot, owner.now, owner.others[asked].clone());
        owner
            .replica
            .step(slot, &mut owner.records, now, |state, cx| {
                state.claim_with(&asked, cx);
            });
        if is_refused {
            owner.hear(None, Response::Follows { host: asked });
        }
        while owner.wait(now.mono + Duration::from_millis(delay_ms)) {}
        let answered = owner.ack(span_of(&frame));
        assert_eq!(answered == [(1, 2)], is_stored, "{is_refused} {delay_ms}");
    }
}

#[test]
fn a_peer_whose_link_is_not_up_gets_a_store_for_each_write() {
    let mut owner = owner(0);
    owner.write(1);
    let [(_, exchange, Request::Store { write, .. })] = owner.asked()[..] else {
        panic!("one Store")
    };
    owner.hear(exchange, Response::Stored { write });
    assert_eq!(owner.stored(), [(1, 2)]);
}

#[test]
fn after_a_refusal_from_outside_the_group_a_write_needs_its_whole_quorum() {
    for is_stored in [true, false] {
        let mut owner = owner(1);
        owner
            .replica
            .begin_memberships(1, false, &mut owner.records, owner.now);
        let [frame] = frames(&mut owner);
        let (lsn, host) = (owner.records.appended(), owner.others[1].clone());
        owner.hear(None, Response::Follows { host });
        assert!(!owner.replica.is_serving(owner.slot));
        if is_stored {
            assert_eq!(owner.ack(span_of(&frame)), [(lsn.0, 2)]);
        } else {
            owner
                .replica
                .handle_unreachable(&owner.others[0], &mut owner.records, owner.now);
            assert!(owner.outputs().contains(&Output::Unknown { lsn }));
        }
    }
}

#[test]
fn a_write_goes_on_without_a_replica_that_makes_no_progress() {
    let mut owner = owner(1);
    owner.write(1);
    let (start, timeout) = (owner.now.mono, owner.replica.host.config.reach_timeout);
    for (timeouts, is_answered) in [(3, false), (5, true)] {
        while owner.wait(start + timeout * timeouts) {}
        assert_eq!(owner.replica.is_quiet(), is_answered);
    }
}

#[test]
fn an_acknowledgement_does_not_cover_a_lost_frame() {
    let (mut owner, mut node) = (owner(1), TestHost::at(1));
    let [first, _lost, third] = frames(&mut owner);
    node.append(&first);
    node.append(&third);
    assert_eq!(node.acks(), [(0, 1, true), (2, 1, true)]);
    assert_eq!(owner.ack(span_of(&first)), [(1, 2)]);
    assert_eq!(owner.ack(span_of(&third)), [(2, 1), (3, 1)]);
    assert_eq!(owner.replica.report(&owner.records).lacking, 1);
}

#[test]
fn an_acknowledgement_stops_at_a_refusal() {
    let (mut node, [first, second]) = (TestHost::at(1), frames(&mut owner(1)));
    node.append(&first);
    node.replica.retire(false, &node.records, node.now);
    node.append(&second);
    assert_eq!(node.acks(), [(0, 1, true), (1, 1, false)]);
}

#[test]
fn the_acknowledgement_of_a_dropped_write_does_not_count_for_the_next_with_its_lsn() {
    let mut owner = owner(1);
    owner
        .replica
        .write(owner.slot, &record(1), Lsn(1), &owner.records, owner.now);
    let dropped = owner.frame();
    owner
        .replica
        .handle_dropped(Lsn(1), &mut owner.records, owner.now);
    let [next] = frames(&mut owner);
    assert_eq!(owner.ack(span_of(&dropped)), []);
    assert_eq!(owner.ack(span_of(&next)), [(1, 2)]);
}

#[test]
fn a_replica_counts_only_for_writes_that_were_sent_to_it_on_this_link() {
    let mut owner = owner(1);
    let [old] = frames(&mut owner);
    let (slot, node, now) = (owner.slot, owner.others[0].clone(), owner.now);
    owner
        .replica
        .handle_unreachable(&node, &mut owner.records, now);
    owner
        .replica
        .write(slot, &record(20), Lsn(2), &owner.records, now);
    owner.outputs();
    assert_eq!(owner.stored(), [(1, 1)]);
    owner.replica.handle_link(&node, features::of_node(1));
    assert_eq!(owner.ack(span_of(&old)), []);
    owner.records.apply(&record(20), None, now).expect("room");
    owner.write(21);
    let new = owner.frame();
    owner.ack(span_of(&old));
    assert!(
        owner
            .replica
            .host
            .outbox
            .senders
            .is_lagging(&node, u64::MAX),
        "the old link's answer has counted"
    );
    assert_eq!(
        owner.ack(span_of(&new)),
        [],
        "the node lacks the write before"
    );
    assert!(
        !owner
            .replica
            .host
            .outbox
            .senders
            .is_lagging(&node, u64::MAX)
    );
}

#[test]
fn a_superseded_record_is_acknowledged_only_when_the_newer_one_is_durable() {
    for is_kept in [true, false] {
        let (mut node, [stale, newer]) = (TestHost::at(1), frames(&mut owner(1)));
        node.open_log();
        node.replica.slots.get_mut(node.slot).follower.is_live = true;
        node.append(&newer);
        node.append(&stale);
        assert_eq!(node.acks(), []);
        if is_kept {
            node.sync();
        } else {
            let first = node.records.committed().next();
            node.replica
                .handle_dropped(first, &mut node.records, node.now);
        }
        assert_eq!(node.acks(), [(1, 1, is_kept), (0, 1, is_kept)]);
        assert_eq!(node.replica.slots.get_mut(node.slot).is_live(), is_kept);
    }
}

#[test]
fn a_streamed_record_voids_a_late_release() {
    for is_written in [true, false] {
        let (mut node, [first, second]) = (TestHost::at(1), frames(&mut owner(1)));
        node.append(&first);
        let (_, exchange) = node.pass(Duration::from_millis(1_100)).remove(0);
        if is_written {
            node.append(&second);
        }
        node.hear(exchange, Response::Release);
        assert_eq!(
            node.outputs().contains(&Output::Drop { slot: node.slot }),
            !is_written
        );
    }
}

#[test]
fn no_other_message_overtakes_a_write() {
    let mut owner = owner(1);
    owner.write(1);
    owner.replica.compare_all(owner.now);
    owner.wait(owner.now.mono);
    owner.write(2);
    owner.ask(1, offer(0, 0));
    let outputs = owner.outputs();
    assert!(
        matches!(&outputs[..], [Output::Append { .. }, Output::Request { request, .. }, Output::Append { .. }, Output::Response { .. }, ..] if matches!(**request, Request::Compare { .. })),
        "{outputs:?}"
    );
}

#[test]
fn a_stream_has_the_writes_and_no_other_records_of_the_log() {
    let mut owner = owner(1);
    owner.write(1);
    let copy = Record {
        key: Key::from_name("other"),
        ..record(2)
    };
    owner.records.apply(&copy, None, owner.now).expect("room");
    owner.write(3);
    let frame = owner.frame();
    assert_eq!(
        Vec::from_iter(
            split(&frame)
                .1
                .iter()
                .map(|it| it.read().0.entry.version.stamp)
        ),
        [1, 3]
    );
}

#[test]
fn a_silent_replica_is_given_up_although_no_write_waits_for_it() {
    let mut owner = owner(1);
    owner.replica.host.config.write_quorum = 1;
    frames::<3>(&mut owner);
    let end = owner.now.mono + owner.replica.host.timeout() + TIMER_PAUSE * 2;
    while owner.wait(end) {}
    assert_eq!(owner.replica.report(&owner.records).lacking, 1);
    assert_eq!(owner.replica.host.outbox.senders.waiting().count(), 0);
}

#[test]
fn a_truncated_or_overlong_frame_is_malformed() {
    let [frame] = frames(&mut owner(1));
    let body = &frame[proto::frame::HEADER_BYTES..];
    let is_valid = |body: &[u8]| codec::split_append(codec::kind::APPEND, body).is_ok();
    assert!(is_valid(body) && !is_valid(&[body, body].concat()));
    assert!((1..=body.len()).all(|cut| !is_valid(&body[cut..])));
}

#[test]
fn dropped_records_are_refused_in_order_and_the_copy_is_no_longer_live() {
    let (mut node, [first, missed]) = (TestHost::at(1), frames(&mut owner(1)));
    let (slot, to) = (
        node.slot,
        ReplyTo {
            shard: 0,
            link: 0,
            request: RequestId(0),
        },
    );
    node.open_log();
    node.replica.slots.get_mut(slot).follower.is_live = true;
    node.append(&first);
    node.replica
        .handle_missed(to, span_of(&missed), vec![slot], &node.records);
    assert!(node.acks().is_empty() && !node.replica.slots.get_mut(slot).is_live());
    node.sync();
    assert_eq!(node.acks(), [(0, 1, true), (1, 1, false)]);
}

#[test]
fn a_claim_of_another_host_ends_the_admission_of_a_stream() {
    let (mut node, [first, second]) = (TestHost::new(), frames(&mut owner(1)));
    node.others.reverse();
    node.append(&first);
    node.ask(1, claim(0, 0, 0));
    node.append(&second);
    assert_eq!(node.acks(), [(0, 1, true), (1, 1, false)]);
}

#[test]
fn a_replica_that_misses_a_write_before_its_next_step_is_not_in_sync() {
    let mut owner = owner(1);
    let node = owner.others[0].clone();
    assert!(owner.replica.is_in_sync(owner.slot, &node));
    let own = OwnMember {
        successors: owner.peers[1..].to_vec(),
        ..owner.replica.places().view().own[0].clone()
    };
    let view = Arc::new(RoutingView::new(2, vec![own], owner.peers[1..].to_vec()));
    let host = &mut owner.replica.host;
    host.placement.set_view(&view, owner.now.mono);
    host.void_routes();
    owner.write(1);
    owner.see(owner.peers.clone());
    assert!(!owner.replica.is_in_sync(owner.slot, &node));
}

#[test]
fn a_backlog_lasts_until_it_is_acknowledged_or_the_replica_is_stuck() {
    let (mut owner, value) = (owner(1), vec![0; 1 << 20]);
    let is_backlogged = |it: &mut TestHost| it.replica.is_backlogged(it.slot, it.now);
    let spans = Vec::from_iter((1..=17).map(|number| {
        assert_eq!(is_backlogged(&mut owner), number > 16);
        let long = Record {
            value: Some(&value),
            ..record(number)
        };
        owner.replica.write(
            owner.slot,
            &long,
            Lsn(number + 10),
            &owner.records,
            owner.now,
        );
        span_of(&owner.frame())
    }));
    owner.now.mono += owner.replica.host.config.reach_timeout * 3;
    assert!(!is_backlogged(&mut owner));
    owner.ack(spans[0]);
    assert!(is_backlogged(&mut owner));
    owner.ack(spans[1]);
    assert!(!is_backlogged(&mut owner));
}

/// An owner of two slots that share a route, and the second of them.
fn owner_of_two(shards: u8) -> (TestHost, Slot) {
    let mut host = owner(shards);
    let (config, second) = (host.replica.host.config, Slot::new(host.slot.number() + 1));
    host.replica = Replica::new(config, &params(), host.me.name(), vec![host.slot, second]);
    host.see(host.peers.clone());
    while let Some(Output::Request {
        to,
        slot,
        exchange,
        request,
    }) = host.replica.poll_output()
    {
        let reply = match *request {
            Request::Claim { .. } => held_nothing(),
            _ => Response::Compared {
                is_same: true,
                rank: None,
            },
        };
        host.replica
            .handle_response(&to, slot, exchange, reply, &mut host.records, host.now);
    }
    host.replica
        .handle_link(&host.others[0], features::of_node(shards));
    assert!(host.replica.is_serving(second));
    (host, second)
}

/// Writes to these slots in turn, and returns the span of each write.
fn write_each<const N: usize>(owner: &mut TestHost, slots: [Slot; N]) -> [Span; N] {
    slots.map(|slot| {
        owner.slot = slot;
        owner.write(owner.records.appended().0 + 1);
        span_of(&owner.frame())
    })
}

#[test]
fn a_watermark_passes_over_a_gap_only_for_the_other_slots() {
    let (mut owner, second) = owner_of_two(1);
    let first = owner.slot;
    let [_lost, span, ..] = write_each(&mut owner, [first, second, first, second]);
    assert_eq!(
        owner.ack(Span { count: 3, ..span }),
        [(1, 1), (3, 1), (2, 2), (4, 2)]
    );
    assert!(owner.replica.is_quiet());
}

#[test]
fn a_slow_stream_holds_up_no_other_one() {
    let (mut owner, second) = owner_of_two(2);
    let first = owner.slot;
    let [slow, quick] = write_each(&mut owner, [first, second]);
    assert_eq!(owner.ack(quick), [(2, 2)]);
    assert_eq!(owner.ack(slow), [(1, 2)]);
}

#[test]
fn a_read_finds_the_writes_of_its_own_slot_before_and_after_a_step() {
    for takes_step in [false, true] {
        let (mut owner, second) = owner_of_two(1);
        let (first, key) = (owner.slot, record(1).key);
        let [span, ..] = write_each(&mut owner, [first, second, first, second]);
        if takes_step {
            owner
                .replica
                .step(first, &mut owner.records, owner.now, |_, _| {});
        }
        let awaited = |it: &TestHost| {
            [(first, 4), (first, 2), (second, 3), (second, 1)]
                .map(|(slot, upto)| it.replica.unconfirmed(slot, &key, Lsn(upto)).map(|it| it.0))
        };
        assert_eq!(awaited(&owner), [Some(3), Some(1), Some(2), None]);
        assert_eq!(owner.ack(span), [(1, 2)]);
        assert_eq!(awaited(&owner), [Some(3), None, Some(2), None]);
    }
}

#[test]
fn an_owner_that_retires_answers_its_writes_and_leaves_then() {
    let mut owner = owner(1);
    owner
        .replica
        .begin_memberships(1, false, &mut owner.records, owner.now);
    let [frame] = frames(&mut owner);
    owner.replica.retire(false, &owner.records, owner.now);
    assert!(!owner.replica.host.departure.is_leaving);
    assert_eq!(
        owner.ack(span_of(&frame)),
        [(owner.records.appended().0, 2)]
    );
    assert!(owner.replica.host.departure.is_leaving);
}
