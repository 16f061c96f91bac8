//! Encodes a message as a frame.
//!
//! Encoding cannot fail. Paths and reasons may contain data of other nodes, and are cut to their
//! limits. Values and names are within their limits already: anything else is a bug, and panics.

use std::mem::MaybeUninit;

use crate::limits::LONG_PROGRAM_BYTES_MAX;
use rkyv::Serialize;
use rkyv::api::low::{LowSerializer, to_bytes_in_with_alloc};
use rkyv::rancor::Failure;
use rkyv::ser::allocator::SubAllocator;

use super::code::Code;
use super::{copies, kind, labelled, scan, stream};
use crate::frame::{HEADER_BYTES, Header};
use crate::limits::{
    LONG_FRAME_BODY_BYTES_MAX, LONG_VALUE_BYTES_MAX, PEERS_IN_MESSAGE_MAX, REASON_BYTES_MAX,
    SUCCESSORS_MAX,
};
use crate::message::health::Doubt;
use crate::message::{
    Action, Answer, Change, Changed, Expiry, FindSuccessor, Found, Hello, JoinAnswer, LookupAnswer,
    Message, Neighbours, NextHopAnswer, Request, RequestId, Route, Summary, Value,
};
use crate::peer::{NodeName, Peer};
use crate::wire;

/// Appends `message` to `out` as one whole frame. Paths and lists of members to avoid are cut to
/// [`PEERS_IN_MESSAGE_MAX`], successor lists to [`SUCCESSORS_MAX`], reasons to
/// [`REASON_BYTES_MAX`].
pub fn encode(out: &mut Vec<u8>, request: RequestId, message: &Message<'_>) {
    encode_flagged(out, 0, request, message);
}

/// Like [`encode`], with these flags in the header.
pub fn encode_flagged(out: &mut Vec<u8>, flags: u16, request: RequestId, message: &Message<'_>) {
    let kind = kind::of(message);
    let start = begin_frame(out, kind, flags, request);
    if kind::is_labelled(kind) {
        labelled::append_labels(out, message);
    }
    append_body(out, message);
    end_frame(out, start);
}

/// Like [`encode`], for an answer that stays in its place.
pub fn encode_answer(out: &mut Vec<u8>, request: RequestId, answer: &Answer<&[u8]>) {
    let start = begin_frame(out, kind::of_answer(answer), 0, request);
    append_answer(out, answer);
    end_frame(out, start);
}

/// A whole frame without flags, whose `body` appends about `bytes`.
pub(super) fn frame(
    kind: u8,
    request: RequestId,
    bytes: usize,
    body: impl FnOnce(&mut Vec<u8>),
) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.saturating_add(HEADER_BYTES + 8));
    begin_frame(&mut out, kind, 0, request);
    body(&mut out);
    end_frame(&mut out, 0);
    out
}

/// Appends a header, and returns its place for [`end_frame`].
#[inline]
pub(super) fn begin_frame(out: &mut Vec<u8>, kind: u8, flags: u16, request: RequestId) -> usize {
    let start = out.len();
    let header = Header {
        kind,
        flags,
        request,
        body_len: 0,
    };
    header.write(out);
    start
}

/// Writes the length of the body into the header at `start`.
#[inline]
pub(super) fn end_frame(out: &mut [u8], start: usize) {
    let frame = out.get_mut(start..);
    let (header, body) = frame
        .and_then(<[u8]>::split_first_chunk_mut::<HEADER_BYTES>)
        .expect("the header has just been written");
    assert!(
        body.len() <= LONG_FRAME_BODY_BYTES_MAX,
        "a body above its limit"
    );
    let body_len = u32::try_from(body.len()).unwrap_or(u32::MAX);
    header[4..8].copy_from_slice(&body_len.to_le_bytes());
}

fn append_body(out: &mut Vec<u8>, message: &Message<'_>) {
    match message {
        Message::Ping
        | Message::Pong
        | Message::HopAck
        | Message::Done
        | Message::NotOwner
        | Message::Leaving
        | Message::GetClock
        | Message::GetDoubt
        | Message::AcceptLoss
        | Message::GetSummary => {}
        Message::Clock(reading) => {
            let clock = wire::Clock {
                host_ms: reading.host_ms,
                ring_ms: reading.ring_ms,
                state: reading.state.to_byte(),
            };
            append(out, &clock);
        }
        Message::Push(bytes) => append(out, &wire::Push { bytes }),
        Message::Evict(it) => append(
            out,
            &wire::Evict {
                bytes: it.bytes,
                cores: it.cores,
                is_urgent: it.is_urgent,
            },
        ),
        Message::Doubt(doubt) => append_doubt(out, doubt),
        Message::Append(records) => {
            out.extend_from_slice(records.bytes);
            append(out, &stream::span(records.span));
        }
        Message::Ack(ack) => {
            let (span, is_stored) = (stream::span(ack.span), ack.is_stored);
            append(out, &wire::Ack { span, is_stored });
        }
        Message::Level(report) => {
            let lost: Vec<_> = report.lost.iter().map(NodeName::as_str).collect();
            let (level, lost) = (report.level.to_byte(), &lost.join(" "));
            append(out, &wire::Level { level, lost });
        }
        Message::Scan(scan) => {
            let scan = wire::Scan {
                from: scan.from.0,
                until: scan.until.0,
                count: scan.count,
                pattern: &scan.pattern,
                database: scan.database,
                kind: scan.kind.map(|it| it as u8),
            };
            append(out, &scan);
        }
        Message::Page(page) => append(out, &scan::page(page, &scan::names_of(page))),
        Message::Summary(summary) => append_summary(out, summary),
        Message::CopiesAsk(ask) => copies::append_ask(out, ask),
        Message::CopiesReply(reply) => copies::append_reply(out, reply),
        Message::Late { at_ms } => append(out, &wire::Late { at_ms: *at_ms }),
        Message::Request(request) => append_request(out, request),
        Message::Answer(answer) => append_answer(out, answer),
        Message::Hello(hello) => append_hello(out, hello),
        Message::Refuse(refuse) => {
            let reason = cut(&refuse.reason);
            append(out, &wire::Refuse { reason });
        }
        Message::Lookup(lookup) => {
            let (target, mode) = (*lookup.target.as_bytes(), lookup.mode.to_byte());
            append(out, &wire::Lookup { target, mode });
        }
        Message::FindSuccessor(find) => append_find(out, find),
        Message::Found(found) => append_found(out, found),
        Message::LookupFailed(failed) => {
            let (lookup, reason) = (failed.lookup.0, failed.reason.to_byte());
            append(out, &wire::LookupFailed { lookup, reason });
        }
        Message::FindNode(target) => append(
            out,
            &wire::FindNode {
                target: *target.as_bytes(),
            },
        ),
        Message::Nodes(nodes) => append(out, &wire::Nodes { nodes: many(nodes) }),
        Message::NextHop(next) => {
            let (target, avoid) = (*next.target.as_bytes(), many(&next.avoid));
            append(out, &wire::NextHop { target, avoid });
        }
        Message::NextHopAnswer(answer) => append_next_hop_answer(out, answer),
        Message::GetNeighbours(get) => append(out, &wire::GetNeighbours { vnode: get.vnode }),
        Message::Neighbours(neighbours) => append_neighbours(out, neighbours),
        Message::Notify(notify) => {
            let (vnode, candidate) = (notify.vnode, peer(&notify.candidate));
            append(out, &wire::Notify { vnode, candidate });
        }
        Message::Join(join) => {
            let (vnode, joiner) = (join.vnode, peer(&join.joiner));
            append(out, &wire::Join { vnode, joiner });
        }
        Message::JoinAnswer(answer) => append_join_answer(out, answer),
        Message::Leave(leave) => {
            let leave = wire::Leave {
                vnode: leave.vnode,
                leaver: peer(&leave.leaver),
                predecessor: leave.predecessor.as_ref().map(peer),
                successors: successors(&leave.successors),
            };
            append(out, &leave);
        }
    }
}

fn append_request(out: &mut Vec<u8>, request: &Request<&[u8]>) {
    let key = *request.key.as_bytes();
    match request.action {
        Action::Get => append(out, &wire::Get { key }),
        Action::Change(change) => append_change(out, key, &change),
        Action::Delete { write } => append(
            out,
            &wire::Delete {
                key,
                write: write.0,
            },
        ),
        Action::Put {
            ttl_s,
            write,
            value,
        } => {
            let put = wire::Put {
                key,
                ttl_s,
                write: write.0,
                value: bounded(value, LONG_VALUE_BYTES_MAX),
            };
            append(out, &put);
        }
    }
}

fn append_change(out: &mut Vec<u8>, key: [u8; 32], change: &Change<&[u8]>) {
    let change = wire::Change {
        key,
        write: change.write.0,
        stamp: change.version.stamp,
        source: change.version.source,
        condition: change.condition.to_byte(),
        edit: change.edit.to_byte(),
        returned: change.returned.to_byte(),
        expiry: match change.expiry {
            Expiry::Keep => wire::Expiry::Keep,
            Expiry::Never => wire::Expiry::Never,
            Expiry::After(ms) => wire::Expiry::After(ms),
            Expiry::At(ms) => wire::Expiry::At(ms),
        },
        operand: bounded(change.operand, LONG_PROGRAM_BYTES_MAX),
    };
    append(out, &change);
}

fn append_changed(out: &mut Vec<u8>, changed: &Changed<&[u8]>) {
    let changed = wire::Changed {
        is_applied: u8::from(changed.is_applied),
        stamp: changed.version.stamp,
        source: changed.version.source,
        expiry_ms: changed.expiry_ms,
        value_bytes: changed.value_bytes,
        hosts: changed.hosts,
        route: route(changed.route),
        has_value: u8::from(changed.value.is_some()),
        value: bounded(changed.value.unwrap_or_default(), LONG_PROGRAM_BYTES_MAX),
    };
    append(out, &changed);
}

#[inline(always)]
fn append_answer(out: &mut Vec<u8>, answer: &Answer<&[u8]>) {
    match answer {
        Answer::Value(value) => append_value(out, value),
        Answer::Changed(changed) => append_changed(out, changed),
        Answer::Stored(stored) => {
            let stored = wire::Stored {
                stamp: stored.version.stamp,
                source: stored.version.source,
                hosts: stored.hosts,
                route: route(stored.route),
            };
            append(out, &stored);
        }
        Answer::Absent(absent) => append(out, &route(*absent)),
        Answer::Owner(owner) => append_lookup_answer(out, owner),
        Answer::Failed(failed) => {
            let reason = cut(&failed.reason);
            let code = failed.code.to_byte();
            append(out, &wire::Failed { code, reason });
        }
    }
}

fn append_value(out: &mut Vec<u8>, value: &Value<&[u8]>) {
    let value = wire::Value {
        stamp: value.version.stamp,
        source: value.version.source,
        expiry_ms: value.expiry_ms,
        route: route(value.route),
        value: bounded(value.value, LONG_VALUE_BYTES_MAX),
    };
    append(out, &value);
}

fn append_hello(out: &mut Vec<u8>, hello: &Hello) {
    let hello = wire::Hello {
        role: hello.role.to_byte(),
        successors: hello.params.successors,
        replication: hello.copies.replication,
        write_quorum: hello.copies.write_quorum,
        virtual_nodes_max: hello.params.virtual_nodes_max,
        value_max: hello.params.value_max,
        reach_timeout_ms: hello.copies.reach_timeout_ms,
        tombstone_age_s: hello.copies.tombstone_age_s,
        features: hello.features,
        name: hello.name.as_str(),
        ring: &hello.params.ring,
        zone: hello.copies.zone.as_str(),
    };
    append(out, &hello);
}

fn append_neighbours(out: &mut Vec<u8>, neighbours: &Neighbours) {
    let neighbours = wire::Neighbours {
        member: peer(&neighbours.member),
        predecessor: neighbours.predecessor.as_ref().map(peer),
        successors: successors(&neighbours.successors),
        cluster_port: neighbours.cluster_port,
    };
    append(out, &neighbours);
}

fn append_summary(out: &mut Vec<u8>, summary: &Summary) {
    let summary = wire::Summary {
        cores: summary.cores,
        refuses_writes: u8::from(summary.refuses_writes),
        slots_served: summary.slots_served,
        slots_unserved: summary.slots_unserved,
        slots_lacking: summary.slots_lacking,
        records: summary.records,
        store_bytes: summary.store_bytes,
        records_sent: summary.records_sent,
        bytes_sent: summary.bytes_sent,
        clock_skew_ms: summary.clock_skew_ms,
        requests: summary.requests,
        zone: summary.zone.as_str(),
    };
    append(out, &summary);
}

fn append_doubt(out: &mut Vec<u8>, doubt: &Doubt) {
    let doubt = wire::Doubt {
        cores: doubt.cores,
        clock: doubt.clock.to_byte(),
        slots: doubt.slots,
        without_room: doubt.without_room,
        awaited: &names(&doubt.awaited),
    };
    append(out, &doubt);
}

fn append_find(out: &mut Vec<u8>, find: &FindSuccessor) {
    let find = wire::FindSuccessor {
        target: *find.target.as_bytes(),
        lookup: find.lookup.0,
        hops: find.hops,
        timeouts: find.timeouts,
        origin: peer(&find.origin),
        path: find.path.as_deref().map(many),
    };
    append(out, &find);
}

fn append_found(out: &mut Vec<u8>, found: &Found) {
    let found = wire::Found {
        lookup: found.lookup.0,
        hops: found.hops,
        timeouts: found.timeouts,
        owner: peer(&found.owner),
        predecessor: found.predecessor.as_ref().map(peer),
        path: found.path.as_deref().map(many),
    };
    append(out, &found);
}

fn append_next_hop_answer(out: &mut Vec<u8>, answer: &NextHopAnswer) {
    let answer = match answer {
        NextHopAnswer::Owner { owner, predecessor } => wire::NextHopAnswer::Owner {
            owner: peer(owner),
            predecessor: predecessor.as_ref().map(peer),
        },
        NextHopAnswer::Closer(closer) => wire::NextHopAnswer::Closer(many(closer)),
    };
    append(out, &answer);
}

fn append_join_answer(out: &mut Vec<u8>, answer: &JoinAnswer) {
    let answer = match answer {
        JoinAnswer::Accepted {
            predecessor,
            successors: list,
        } => wire::JoinAnswer::Accepted {
            predecessor: peer(predecessor),
            successors: successors(list),
        },
        JoinAnswer::Moved => wire::JoinAnswer::Moved,
    };
    append(out, &answer);
}

fn append_lookup_answer(out: &mut Vec<u8>, answer: &LookupAnswer) {
    let answer = wire::LookupAnswer {
        route: route(answer.route),
        elapsed_us: answer.elapsed_us,
        owner: peer(&answer.owner),
        predecessor: answer.predecessor.as_ref().map(peer),
        path: many(&answer.path),
    };
    append(out, &answer);
}

fn bounded(value: &[u8], max: usize) -> &[u8] {
    assert!(value.len() <= max, "a value above its limit");
    value
}

/// The names up to their limit, separated by spaces.
pub(super) fn names<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    let names = names.into_iter().take(PEERS_IN_MESSAGE_MAX);
    Vec::from_iter(names.map(NodeName::as_str)).join(" ")
}

fn peer(peer: &Peer) -> wire::Peer<'_> {
    wire::Peer {
        id: *peer.id().as_bytes(),
        vnode: peer.vnode(),
        name: peer.name().as_str(),
    }
}

fn many(peers: &[Peer]) -> Vec<wire::Peer<'_>> {
    peers.iter().take(PEERS_IN_MESSAGE_MAX).map(peer).collect()
}

fn successors(peers: &[Peer]) -> Vec<wire::Peer<'_>> {
    peers.iter().take(SUCCESSORS_MAX).map(peer).collect()
}

fn route(route: Route) -> wire::Route {
    wire::Route {
        rpcs: route.rpcs,
        timeouts: route.timeouts,
        cached: u8::from(route.cached),
    }
}

/// The text up to its limit, cut between characters.
fn cut(reason: &str) -> &str {
    let longest = reason.len().min(REASON_BYTES_MAX);
    let mut cuts = (0..=longest).rev();
    cuts.find_map(|end| reason.get(..end)).unwrap_or_default()
}

/// Writes an rkyv body straight to the end of `out`. The scratch space on the stack holds what rkyv
/// remembers of each list entry until it writes the list; it is never initialised, so its size
/// costs nothing.
#[inline]
pub(super) fn append<T>(out: &mut Vec<u8>, body: &T)
where
    T: for<'a, 'b> Serialize<LowSerializer<&'a mut Vec<u8>, SubAllocator<'b>, Failure>>,
{
    let mut scratch = [MaybeUninit::uninit(); SCRATCH_BYTES];
    let scratch = SubAllocator::new(&mut scratch);
    let written = to_bytes_in_with_alloc::<_, _, Failure>(body, out, scratch);
    assert!(written.is_ok(), "lists above their limit");
}

const SCRATCH_BYTES: usize = 32 * PEERS_IN_MESSAGE_MAX;
