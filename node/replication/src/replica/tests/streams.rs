//! The traps of the streams of writes, between a serving host and one holder.

use std::iter;

use proto::codec;
use proto::frame::Frame;
use proto::message::Message;
use proto::message::stream::{Ack, Span};

use super::*;

/// The host that serves the slot. Each write needs its one holder.
fn server(cores: u8) -> Holder {
    let mut host = Holder::at(0);
    let config = ReplicaConfig {
        copies: 2,
        write_quorum: 2,
        ..no_copies()
    };
    host.replica = Replica::new(config, &params(), host.me.name(), vec![host.slot]);
    host.see(host.peers.clone());
    host.answer_claims();
    for (_, round, _) in host.asked() {
        host.hear(round, Reply::Compared { is_same: true });
    }
    host.replica.handle_streams(&host.others[0], cores);
    host
}

impl Holder {
    fn outputs(&mut self) -> Vec<ReplicaOutput> {
        iter::from_fn(|| self.replica.poll_output()).collect()
    }

    fn hear(&mut self, round: u32, reply: Reply) {
        self.replica.handle_reply(
            &self.others[0],
            self.slot,
            round,
            reply,
            &mut self.records,
            self.now,
        );
    }

    fn write(&mut self, stamp: u64) {
        Copies::apply(&mut self.records, &record(stamp), self.slot, self.now).expect("room");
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
                ReplicaOutput::Append { frame, .. } => Some(frame.finish(RequestId(0))),
                _ => None,
            });
        let frame = frames.next().expect("a frame");
        assert_eq!(frames.next(), None);
        frame
    }

    /// Passes on an acknowledgement. Returns the writes that are answered, each with its hosts.
    fn ack(&mut self, span: Span) -> Vec<(u64, usize)> {
        let ack = Ack {
            span,
            is_stored: true,
        };
        self.replica
            .handle_ack(&self.others[0], &ack, &mut self.records, self.now);
        self.outputs()
            .into_iter()
            .filter_map(|output| match output {
                ReplicaOutput::Stored { lsn, hosts } => Some((lsn.0, hosts)),
                _ => None,
            })
            .collect()
    }

    /// Passes on a frame of the serving host, while the disk is behind or not.
    fn append(&mut self, frame: &[u8], is_synced: bool) {
        let asker = (
            &self.others[0],
            ReplyTo {
                core: 0,
                link: 0,
                request: RequestId(0),
            },
        );
        let (span, records) = (read(frame).span, read(frame).records().collect::<Vec<_>>());
        match is_synced {
            true => self
                .replica
                .handle_append(asker, span, &records, &mut self.records, self.now),
            false => self.replica.handle_append(
                asker,
                span,
                &records,
                &mut Unsynced(&mut self.records),
                self.now,
            ),
        }
    }

    fn acks(&mut self) -> Vec<(u64, u32, bool)> {
        self.outputs()
            .into_iter()
            .filter_map(|output| match output {
                ReplicaOutput::Ack { ack, .. } => {
                    Some((ack.span.first, ack.span.count, ack.is_stored))
                }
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

fn read(frame: &[u8]) -> proto::message::stream::Append<'_> {
    let frame = Frame::split(frame).expect("valid").expect("whole");
    match codec::decode(&params(), frame.header.kind, frame.body) {
        Ok(Message::Append(append)) => append,
        other => panic!("{other:?}"),
    }
}

/// One frame for each of so many writes.
fn frames<const N: usize>(server: &mut Holder) -> [Vec<u8>; N] {
    std::array::from_fn(|at| {
        server.write(at as u64 + 10);
        server.frame()
    })
}

#[test]
fn a_turn_sends_one_frame_and_a_commit_one_acknowledgement() {
    let (mut server, mut holder) = (server(4), Holder::at(1));
    (1..=3).for_each(|stamp| server.write(stamp));
    let (first, [second]) = (server.frame(), frames(&mut server));
    holder.append(&first, true);
    holder.append(&second, true);
    assert_eq!(holder.acks(), [(0, 4, true)]);
    assert_eq!(
        holder.records.store().record(&record(10).key),
        Some(record(10))
    );
    assert_eq!(
        server.ack(Span {
            count: 4,
            ..read(&first).span
        }),
        [(1, 2), (2, 2), (3, 2), (4, 2)]
    );
}

#[test]
fn a_peer_without_streams_gets_a_store_for_each_write() {
    let mut server = server(0);
    server.write(1);
    let [(_, round, Ask::Store { number, .. })] = server.asked()[..] else {
        panic!("one Store")
    };
    server.hear(round, Reply::Stored { number });
    assert_eq!(
        server.outputs(),
        [ReplicaOutput::Stored {
            lsn: Lsn(1),
            hosts: 2
        }]
    );
}

#[test]
fn after_a_refusal_from_outside_the_group_a_write_needs_its_whole_quorum() {
    for is_stored in [true, false] {
        let mut server = server(1);
        server
            .replica
            .begin_marks(1, false, &mut server.records, server.now);
        let [frame] = frames(&mut server);
        let (lsn, host) = (server.records.appended(), server.others[1].clone());
        server.hear(NO_ROUND, Reply::Follows { host });
        assert!(!server.replica.is_serving(server.slot));
        if is_stored {
            assert_eq!(server.ack(read(&frame).span), [(lsn.0, 2)]);
        } else {
            server
                .replica
                .handle_unreachable(&server.others[0], &mut server.records, server.now);
            assert!(server.outputs().contains(&ReplicaOutput::Unknown { lsn }));
        }
    }
}

#[test]
fn a_write_goes_on_without_a_holder_that_makes_no_progress() {
    let mut server = server(1);
    server.write(1);
    let (start, timeout) = (server.now.mono, server.replica.host.config.reach_timeout);
    for (timeouts, is_answered) in [(3, false), (5, true)] {
        while server.wait(start + timeout * timeouts) {}
        assert_eq!(server.replica.is_quiet(), is_answered);
    }
}

#[test]
fn an_acknowledgement_does_not_cover_a_lost_frame() {
    let (mut server, mut holder) = (server(1), Holder::at(1));
    let [first, _lost, third] = frames(&mut server);
    holder.append(&first, true);
    holder.append(&third, true);
    assert_eq!(holder.acks(), [(0, 1, true), (2, 1, true)]);
    assert_eq!(server.ack(read(&first).span), [(1, 2)]);
    assert_eq!(server.ack(read(&third).span), [(2, 1), (3, 1)]);
    assert_eq!(server.replica.report(&server.records).lacking, 1);
}

#[test]
fn an_acknowledgement_stops_at_a_refusal() {
    let (mut holder, [first, second]) = (Holder::at(1), frames(&mut server(1)));
    holder.append(&first, true);
    holder.replica.retire(false, &holder.records, holder.now);
    holder.append(&second, true);
    assert_eq!(holder.acks(), [(0, 1, true), (1, 1, false)]);
}

#[test]
fn the_acknowledgement_of_a_dropped_write_does_not_count_for_the_next_with_its_lsn() {
    let mut server = server(1);
    server
        .replica
        .write(server.slot, &record(1), Lsn(1), &server.records, server.now);
    let dropped = server.frame();
    server
        .replica
        .handle_dropped(Lsn(1), &mut server.records, server.now);
    let [next] = frames(&mut server);
    assert_eq!(server.ack(read(&dropped).span), []);
    assert_eq!(server.ack(read(&next).span), [(1, 2)]);
}

#[test]
fn a_holder_counts_only_for_writes_that_were_sent_to_it_on_this_link() {
    let mut server = server(1);
    let [old] = frames(&mut server);
    let (slot, holder, now) = (server.slot, server.others[0].clone(), server.now);
    server
        .replica
        .handle_unreachable(&holder, &mut server.records, now);
    server
        .replica
        .write(slot, &record(20), Lsn(2), &server.records, now);
    server.outputs();
    server.replica.handle_streams(&holder, 1);
    assert_eq!(server.ack(read(&old).span), []);
    Copies::apply(&mut server.records, &record(20), slot, now).expect("room");
    server.write(21);
    let new = server.frame();
    server.ack(read(&old).span);
    assert!(
        server
            .replica
            .host
            .outbox
            .senders
            .is_lagging(&holder, u64::MAX),
        "the old link's answer has counted"
    );
    assert_eq!(
        server.ack(read(&new).span),
        [],
        "the holder lacks the write before"
    );
    assert!(
        !server
            .replica
            .host
            .outbox
            .senders
            .is_lagging(&holder, u64::MAX)
    );
}

#[test]
fn a_stale_record_waits_for_the_disk_and_is_refused_with_the_one_that_beat_it() {
    for is_kept in [true, false] {
        let (mut holder, [stale, newer]) = (Holder::at(1), frames(&mut server(1)));
        holder.replica.slots.get_mut(holder.slot).follower.enliven();
        holder.append(&newer, false);
        holder.append(&stale, false);
        assert_eq!(holder.acks(), []);
        let Holder {
            replica,
            records,
            slot,
            now,
            ..
        } = &mut holder;
        if is_kept {
            Copies::apply(records, &record(99), *slot, *now).expect("room");
            replica.handle_committed(records, *now);
        } else {
            replica.handle_dropped(records.committed().next(), records, *now);
        }
        assert_eq!(holder.acks(), [(1, 1, is_kept), (0, 1, is_kept)]);
        assert_eq!(holder.replica.slots.get_mut(holder.slot).is_live(), is_kept);
    }
}

#[test]
fn a_streamed_record_voids_a_late_release() {
    for is_written in [true, false] {
        let (mut holder, [first, second]) = (Holder::at(1), frames(&mut server(1)));
        holder.append(&first, true);
        let (_, round) = holder.pass(Duration::from_millis(1_100)).remove(0);
        if is_written {
            holder.append(&second, true);
        }
        holder.hear(round, Reply::Release);
        assert_eq!(
            holder
                .outputs()
                .contains(&ReplicaOutput::Drop { slot: holder.slot }),
            !is_written
        );
    }
}

#[test]
fn neither_a_comparison_nor_a_verdict_overtakes_a_write() {
    use ReplicaOutput as Out;
    let mut server = server(1);
    server.write(1);
    server.replica.compare_all(server.now);
    server.wait(server.now.mono);
    server.write(2);
    server.ask(
        1,
        Ask::Spare {
            digest: 0,
            at_ms: 0,
            is_gone: false,
        },
    );
    let outputs = server.outputs();
    assert!(
        matches!(
            outputs[..],
            [
                Out::Append { .. },
                Out::Ask {
                    ask: Ask::Compare { .. },
                    ..
                },
                Out::Append { .. },
                Out::Reply { .. },
                ..
            ]
        ),
        "{outputs:?}"
    );
}

#[test]
fn a_stream_has_the_writes_and_no_other_records_of_the_log() {
    let mut server = server(1);
    server.write(1);
    let copy = Record {
        key: Key::from_name("other"),
        ..record(2)
    };
    server.records.apply(&copy, None, server.now).expect("room");
    server.write(3);
    let frame = server.frame();
    assert_eq!(
        Vec::from_iter(read(&frame).records().map(|it| it.entry.version.stamp)),
        [1, 3]
    );
}

#[test]
fn a_silent_holder_is_given_up_although_no_write_waits_for_it() {
    let mut server = server(1);
    server.replica.host.config.write_quorum = 1;
    frames::<3>(&mut server);
    let end = server.now.mono + server.replica.host.patience() + LOOK_PAUSE * 2;
    while server.wait(end) {}
    assert_eq!(server.replica.report(&server.records).lacking, 1);
    assert_eq!(server.replica.host.outbox.senders.waiting().count(), 0);
}

#[test]
fn a_frame_with_bytes_too_few_or_too_many_is_malformed() {
    let [frame] = frames(&mut server(1));
    let body = &frame[proto::frame::HEADER_BYTES..];
    let is_valid = |body: &[u8]| codec::decode(&params(), codec::kind::APPEND, body).is_ok();
    assert!(is_valid(body) && !is_valid(&[body, body].concat()));
    assert!((1..=body.len()).all(|cut| !is_valid(&body[cut..])));
}

#[test]
fn records_that_a_full_mailbox_drops_are_refused_in_their_turn_and_end_the_live_copy() {
    let (mut holder, [first, missed]) = (Holder::at(1), frames(&mut server(1)));
    let (slot, to) = (
        holder.slot,
        ReplyTo {
            core: 0,
            link: 0,
            request: RequestId(0),
        },
    );
    holder.replica.slots.get_mut(slot).follower.enliven();
    holder.append(&first, false);
    holder.replica.handle_missed(
        to,
        read(&missed).span,
        vec![slot],
        &Unsynced(&mut holder.records),
    );
    assert!(holder.acks().is_empty() && !holder.replica.slots.get_mut(slot).is_live());
    Copies::apply(&mut holder.records, &record(99), slot, holder.now).expect("room");
    holder
        .replica
        .handle_committed(&mut holder.records, holder.now);
    assert_eq!(holder.acks(), [(0, 1, true), (1, 1, false)]);
}

#[test]
fn a_claim_of_another_host_ends_the_admission_of_a_stream() {
    let (mut holder, [first, second]) = (Holder::new(), frames(&mut server(1)));
    holder.others.reverse();
    holder.append(&first, true);
    holder.ask(
        1,
        Ask::Claim {
            member: 0,
            clock: 0,
            at_ms: 0,
        },
    );
    holder.append(&second, true);
    assert_eq!(holder.acks(), [(0, 1, true), (1, 1, false)]);
}

#[test]
fn a_holder_that_misses_a_write_before_the_sweep_is_not_in_sync() {
    let mut server = server(1);
    let holder = server.others[0].clone();
    assert!(server.replica.is_in_sync(server.slot, &holder));
    let own = OwnMember {
        successors: server.peers[1..].to_vec(),
        ..server.replica.places().view().own[0].clone()
    };
    let view = Arc::new(RoutingView::new(2, vec![own], server.peers[1..].to_vec()));
    let host = &mut server.replica.host;
    host.placement.set_view(&view, server.now.mono);
    host.reach.void_routes();
    server.write(1);
    server.see(server.peers.clone());
    assert!(!server.replica.is_in_sync(server.slot, &holder));
}
