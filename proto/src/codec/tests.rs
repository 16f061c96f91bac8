//! Golden bytes, round trips and hostile bytes for every message.
//! The golden bytes are those of `golden.txt`; hostile ones are cut or changed from good ones.

mod copies;
mod in_place;
mod status;

use proptest::collection::vec;
use proptest::prelude::*;

use super::code::Code;
use super::*;
use crate::copy_rules::{CopyRules, Zone};
use crate::frame::{HEADER_BYTES, Header};
use crate::id::Id;
use crate::key::Key;
use crate::limits::{PEERS_IN_MESSAGE_MAX, REASON_BYTES_MAX, VALUE_BYTES_MAX};
use crate::membership::Term;
use crate::message::stream::{Ack, Span};
use crate::message::*;
use crate::peer::{NodeName, Peer, RingParams};
use crate::version::{Version, WriteId};

fn params() -> RingParams {
    RingParams {
        ring: "golden".into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: 65_495,
    }
}

fn peer(port: u16, vnode: u16) -> Peer {
    let name = NodeName::parse(&format!("10.0.0.1:{port}")).unwrap();
    Peer::derive(&params(), &name, vnode).unwrap()
}

fn hello() -> Hello {
    Hello {
        role: Role::Client,
        name: NodeName::parse("node-1.example.org:7501").unwrap(),
        params: params(),
        copies: CopyRules {
            replication: 3,
            write_quorum: 2,
            reach_timeout_ms: 500,
            tombstone_age_s: 86_400,
            zone: Zone::parse("east").unwrap(),
        },
        features: 0x0102_0304_0506_0708,
    }
}

const ID: RequestId = RequestId(0x0807_0605_0403_0201);
const NAME: &[u8] = b"a name that is longer than 32 bytes";
const LAST_TERM: Term = Term {
    counter: 7,
    tie: u64::MAX - 1,
};
const SPAN: Span = Span {
    stream: 10,
    first: 11,
    count: 2,
};

const ROUTE: Route = Route {
    rpcs: 3,
    timeouts: 1,
    cached: true,
};

const VERSION: Version = Version {
    stamp: 0x1122_3344_5566_7788,
    source: 0x99aa_bbcc_ddee_ff00,
};

fn ring_samples() -> Vec<Message<'static>> {
    let (a, b, c) = (peer(7501, 0), peer(7502, 1), peer(7503, 63));
    let target = Id::from_bytes([0x5a; 32]);
    let lookup = RequestId(0xc0ff_ee00_0000_0001);
    vec![
        Message::FindSuccessor(FindSuccessor {
            target,
            origin: a.clone(),
            lookup,
            hops: 2,
            timeouts: 1,
            path: Some(vec![b.clone(), c.clone()]),
        }),
        Message::HopAck,
        Message::Found(Found {
            lookup,
            owner: b.clone(),
            predecessor: Some(a.clone()),
            hops: 4,
            timeouts: 0,
            path: None,
        }),
        Message::LookupFailed(LookupFailed {
            lookup,
            reason: LookupFailure::NoRoute,
            hops: 0,
            timeouts: 0,
        }),
        Message::NextHop(NextHop {
            target,
            avoid: vec![c.clone()],
        }),
        Message::NextHopAnswer(NextHopAnswer::Owner {
            owner: b.clone(),
            predecessor: None,
        }),
        Message::NextHopAnswer(NextHopAnswer::Closer(vec![a.clone(), b.clone()])),
        Message::GetNeighbours(GetNeighbours { vnode: 7 }),
        Message::Neighbours(Neighbours {
            member: a.clone(),
            predecessor: Some(c.clone()),
            successors: vec![b.clone(), c.clone()],
            cluster_port: 7701,
        }),
        Message::Notify(Notify {
            vnode: 0,
            candidate: b.clone(),
        }),
        Message::Join(Join {
            vnode: 1,
            joiner: c.clone(),
        }),
        Message::JoinAnswer(JoinAnswer::Accepted {
            predecessor: a.clone(),
            successors: vec![b.clone()],
        }),
        Message::JoinAnswer(JoinAnswer::Moved),
        Message::Leave(Leave {
            vnode: 0,
            leaver: a,
            predecessor: None,
            successors: vec![b, c],
        }),
    ]
}

fn requests() -> Vec<Message<'static>> {
    let key = Key::from_name("golden");
    let write = WriteId(0x0011_2233_4455_6677);
    let put = Action::Put {
        ttl_s: 3600,
        write,
        value: &b"a value"[..],
    };
    let change = Action::Change(Change {
        write,
        condition: Condition::HasVersion,
        version: VERSION,
        edit: Edit::Append,
        expiry: Expiry::At(1_800_000_000_000),
        returned: Returned::New,
        operand: &b" and more"[..],
    });
    let requests = [put, Action::Get, Action::Delete { write }, change];
    let request = |action| Message::Request(Request::new(key, action));
    requests.map(request).to_vec()
}

fn failed(code: FailureCode, reason: &str) -> Answer<&'static [u8]> {
    let reason = reason.into();
    Answer::Failed(Failed { code, reason })
}

fn answers() -> Vec<Message<'static>> {
    let answers = [
        Answer::Stored(Stored {
            version: VERSION,
            hosts: 3,
            route: ROUTE,
        }),
        Answer::Value(Value {
            version: VERSION,
            expiry_ms: 1_800_000_000_000,
            route: ROUTE,
            value: &b"another value"[..],
        }),
        Answer::Absent(ROUTE),
        Answer::Changed(Changed {
            is_applied: true,
            version: VERSION,
            expiry_ms: 5,
            value_bytes: 16,
            hosts: 3,
            route: ROUTE,
            value: Some(&b"a value and more"[..]),
        }),
        failed(FailureCode::MemoryFull, "memory_max is reached"),
        failed(FailureCode::StorageFull, "no room"),
        failed(FailureCode::StorageFailed, "no disk"),
        Answer::Owner(Box::new(LookupAnswer {
            owner: peer(7501, 0),
            predecessor: Some(peer(7502, 1)),
            route: ROUTE,
            path: vec![peer(7503, 63), peer(7501, 0)],
            elapsed_us: 1234,
        })),
    ];
    answers.map(Message::Answer).to_vec()
}

fn summary() -> Summary {
    Summary {
        shards: 4,
        zone: Zone::parse("east").unwrap(),
        refuses_writes: true,
        slots_served: 1,
        slots_unserved: 2,
        slots_lacking: 3,
        records: 4,
        store_bytes: 5,
        records_sent: 6,
        bytes_sent: 7,
        clock_skew_ms: 8,
        requests: std::array::from_fn(|place| place as u64),
    }
}

fn samples() -> Vec<Message<'static>> {
    let mut samples = vec![
        Message::Hello(hello()),
        Message::Refuse(Refuse {
            reason: "wrong ring: ours is a, yours is b".into(),
        }),
        Message::Ping,
        Message::Pong,
    ];
    samples.extend(ring_samples());
    samples.push(Message::Done);
    samples.extend(requests());
    samples.extend([
        Message::NotOwner,
        Message::Late(Late { at_ms: 5 }),
        Message::Lookup(Lookup {
            target: Id::from_bytes([0xa5; 32]),
            mode: LookupMode::Traced,
        }),
    ]);
    samples.extend(answers());
    samples.extend(copies::samples());
    samples.extend(status::samples());
    samples.extend([
        Message::Request(Request::put(Key::from_name(NAME), 7, &b"value"[..]).named(NAME)),
        Message::Leaving,
        Message::GetSummary,
        Message::Summary(Box::new(summary())),
        Message::Ack(Ack {
            span: SPAN,
            is_stored: true,
        }),
        Message::Push(b"message"),
        Message::Evict(crate::message::stream::Evict {
            bytes: 7,
            shards: 2,
            is_urgent: true,
        }),
        Message::FindNode(Id::from_bytes([0xa5; 32])),
        Message::Nodes(
            Peer::derive(&params(), &NodeName::parse("a:1").unwrap(), 0)
                .into_iter()
                .collect(),
        ),
    ]);
    samples
}

fn encoded(message: &Message<'_>) -> Vec<u8> {
    frame(ID, message)
}

fn read(kind: u8, body: &[u8]) -> Result<Message<'_>, DecodeError> {
    let header = Header {
        kind,
        flags: 0,
        request: ID,
        body_len: body.len() as u32,
    };
    decode(&params(), &header, body)
}

fn decoded(frame: &[u8]) -> Result<Message<'_>, DecodeError> {
    let frame = Frame::split(frame).unwrap().unwrap();
    decode(&params(), &frame.header, frame.body)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// `golden.txt` has the frames of version 0.4.0, with which this program shares rings, and at its end those of later
/// kinds. No line may change: a changed message needs a new kind.
#[test]
fn golden_bytes_are_kept() {
    let frames = samples()
        .into_iter()
        .map(|it| encoded(&it))
        .chain(in_place::samples());
    let lines = Vec::from_iter(frames.map(|frame| {
        let (header, body) = frame.split_at(HEADER_BYTES);
        format!("{} {} {}", kind::name(header[3]), hex(header), hex(body))
    }));
    let golden = Vec::from_iter(include_str!("golden.txt").lines());
    for line in &lines {
        assert!(
            golden.contains(&line.as_str()),
            "this frame is new:\n{line}"
        );
    }
    assert_eq!(lines.len(), golden.len(), "each frame has a sample");
}

#[test]
fn every_message_survives_the_way() {
    for message in samples() {
        assert_eq!(decoded(&encoded(&message)).as_ref(), Ok(&message));
    }
}

#[test]
fn a_failed_lookup_tells_its_hops_and_timeouts() {
    let failed = Message::LookupFailed(LookupFailed {
        lookup: ID,
        reason: LookupFailure::HopLimit,
        hops: 13,
        timeouts: 2,
    });
    assert_eq!(decoded(&encoded(&failed)), Ok(failed));
}

#[test]
fn every_truncation_is_refused() {
    for message in samples() {
        let frame = encoded(&message);
        for len in 0..frame.len() {
            assert_eq!(Frame::split(&frame[..len]), Ok(None));
        }
        let body = &frame[HEADER_BYTES..];
        for len in 0..body.len() {
            let short = read(kind::of(&message), &body[..len]);
            // The beginning of a list may look like a shorter message. A receiver never
            // sees it alone, because the frame's header tells the length.
            let is_listed = matches!(
                message,
                Message::Copies(_)
                    | Message::CopiesResponse(_)
                    | Message::Run(_)
                    | Message::RunAnswers(_)
                    | Message::Page(_)
                    | Message::Probes(_)
                    | Message::RoundAnswer(_)
                    | Message::Tunnel(_)
            );
            let is_refused = match short {
                Ok(short) => is_listed && short != message,
                Err(_) => true,
            };
            assert!(is_refused, "{message:?} cut to {len} bytes");
        }
    }
}

#[test]
fn no_single_changed_byte_panics() {
    for message in samples() {
        let frame = encoded(&message);
        for at in 0..frame.len() {
            for change in [1, 0x80, 0xff] {
                let mut frame = frame.clone();
                frame[at] ^= change;
                if let Ok(Some(frame)) = Frame::split(&frame) {
                    let _ = decode(&params(), &frame.header, frame.body);
                }
            }
        }
    }
}

#[test]
fn an_id_that_does_not_follow_from_the_address_is_refused() {
    let member = peer(7501, 0);
    let mut frame = encoded(&Message::Notify(Notify {
        vnode: 0,
        candidate: member.clone(),
    }));
    let id = member.id();
    let at = frame.windows(32).position(|bytes| bytes == id.as_bytes());
    frame[at.unwrap()] ^= 1;
    let error = decoded(&frame).unwrap_err();
    assert!(matches!(&error, DecodeError::IdMapping { derived, .. } if *derived == id));
    assert!(error.to_string().contains("10.0.0.1:7501/0"), "{error}");
}

#[test]
fn a_virtual_node_above_the_cap_is_refused() {
    let mut wide = params();
    wide.virtual_nodes_max = 65;
    let name = NodeName::parse("10.0.0.1:7501").unwrap();
    let candidate = Peer::derive(&wide, &name, 64).unwrap();
    let frame = encoded(&Message::Notify(Notify {
        vnode: 0,
        candidate,
    }));
    let error = decoded(&frame).unwrap_err();
    assert!(matches!(
        error,
        DecodeError::VirtualNode {
            vnode: 64,
            cap: 64,
            ..
        }
    ));
}

#[test]
fn values_are_borrowed_from_the_frame_and_bounded() {
    let key = Key::from_name("k");
    let put = |value: &[u8]| encoded(&Message::Request(Request::put(key, 0, value)));
    let largest = vec![7; VALUE_BYTES_MAX];
    let frame = put(&largest);
    let Ok(Message::Request(request)) = decoded(&frame) else {
        panic!("the largest value is refused");
    };
    let Action::Put { value, .. } = request.action else {
        panic!("a Put is read as {:?}", request.action);
    };
    assert!(frame.as_ptr_range().contains(&value.as_ptr()));
    assert!(decoded(&put(&[])).is_ok(), "a value may be empty");
}

#[test]
fn lists_and_reasons_are_cut_to_their_limits_by_the_sender_and_bounded_by_the_receiver() {
    let many = vec![peer(7501, 0); PEERS_IN_MESSAGE_MAX + 9];
    let frame = encoded(&Message::NextHopAnswer(NextHopAnswer::Closer(many.clone())));
    let Ok(Message::NextHopAnswer(NextHopAnswer::Closer(cut))) = decoded(&frame) else {
        panic!("a cut list is refused");
    };
    assert_eq!(cut, many[..PEERS_IN_MESSAGE_MAX]);

    let reason = "ü".repeat(REASON_BYTES_MAX);
    let frame = encoded(&Message::Refuse(Refuse { reason }));
    let Ok(Message::Refuse(refuse)) = decoded(&frame) else {
        panic!("a cut reason is refused");
    };
    assert_eq!(refuse.reason, "ü".repeat(REASON_BYTES_MAX / 2));

    let closer = Message::NextHopAnswer(NextHopAnswer::Closer(many[..70].to_vec()));
    let mut frame = encoded(&closer);
    frame[3] = kind::NEXT_HOP;
    assert!(decoded(&frame).is_err());
}

#[test]
fn clients_may_send_only_their_own_requests() {
    let ok = |kind: &u8| allowed(Role::Client, *kind);
    let kinds: Vec<u8> = (0..=255).filter(ok).collect();
    let requests = [kind::PUT, kind::GET, kind::DELETE, kind::CHANGE];
    let want = [
        &[kind::PING][..],
        &requests,
        &[kind::LOOKUP, kind::LABELLED_REQUEST],
    ]
    .concat();
    assert_eq!(kinds, want);
    assert!((0..=255).all(|kind| allowed(Role::Node, kind)));
}

#[test]
fn every_kind_has_a_sample_and_no_other_one_is_read() {
    let messages = Vec::from_iter(samples().iter().map(kind::of));
    let in_place = in_place::samples().map(|frame| frame[3]);
    for kind in 0..=255 {
        let has_sample =
            messages.contains(&kind) || in_place.contains(&kind) || kind == kind::CHUNK;
        assert_eq!(kind::name(kind) != kind::name(0), has_sample, "kind {kind}");
        let is_unknown = read(kind, &[]) == Err(DecodeError::UnknownKind { kind });
        assert_eq!(is_unknown, !messages.contains(&kind), "kind {kind}");
    }
}

#[test]
fn the_name_of_another_key_is_refused() {
    let request = Request::put(Key::from_name(&NAME[1..]), 0, NAME).named(NAME);
    assert!(decoded(&encoded(&Message::Request(request))).is_err());
}

#[test]
fn a_ring_of_format_2_sends_no_labels() {
    for mut message in samples() {
        message.remove_names();
        assert!(!kind::is_labelled(kind::of(&message)), "{message:?}");
    }
}

#[test]
fn a_buffer_of_frames_is_split() {
    let mut buffer = Vec::new();
    for (request, message) in (0..).zip(samples()) {
        encode(&mut buffer, RequestId::of(0, 0, request, 0), &message);
    }
    let whole: Vec<_> = frames(&buffer).map(Result::unwrap).collect();
    assert_eq!(whole.len(), samples().len());
    assert!(
        (0..)
            .zip(&whole)
            .all(|(i, f)| f.header.request.instance() == i)
    );
    assert_eq!(frames(&buffer[..buffer.len() - 1]).count(), whole.len() - 1);
    assert!(frames(b"GET / HTTP/1.1").next().unwrap().is_err());
}

prop_compose! {
    fn any_peer()(port in 1u16.., vnode in 0u16..64) -> Peer {
        peer(port, vnode)
    }
}

prop_compose! {
    fn any_route()(rpcs: u8, timeouts: u8, cached: bool) -> Route {
        Route { rpcs, timeouts, cached }
    }
}

fn any_peers() -> impl Strategy<Value = Vec<Peer>> {
    vec(any_peer(), 0..20)
}

/// The messages that carry peers, with every combination of present and absent parts.
fn any_ring_message() -> impl Strategy<Value = Message<'static>> {
    let parts = (
        (any_peer(), proptest::option::of(any_peer()), any_peers()),
        (
            proptest::option::of(any_peers()),
            any::<[u8; 32]>(),
            any::<u64>(),
            any::<(u16, u16)>(),
        ),
        any_route(),
        0..10,
    );
    parts.prop_map(
        |((a, b, list), (path, id, number, (hops, timeouts)), route, which)| {
            let (target, lookup, vnode) = (Id::from_bytes(id), RequestId(number), hops);
            match which {
                0 => Message::FindSuccessor(FindSuccessor {
                    target,
                    origin: a,
                    lookup,
                    hops,
                    timeouts,
                    path,
                }),
                1 => Message::Found(Found {
                    lookup,
                    owner: a,
                    predecessor: b,
                    hops,
                    timeouts,
                    path,
                }),
                2 => Message::NextHop(NextHop {
                    target,
                    avoid: list,
                }),
                3 => Message::NextHopAnswer(NextHopAnswer::Owner {
                    owner: a,
                    predecessor: b,
                }),
                4 => Message::NextHopAnswer(NextHopAnswer::Closer(list)),
                5 => Message::Neighbours(Neighbours {
                    member: a,
                    predecessor: b,
                    successors: list,
                    cluster_port: vnode,
                }),
                6 => Message::Join(Join { vnode, joiner: a }),
                7 => Message::JoinAnswer(JoinAnswer::Accepted {
                    predecessor: a,
                    successors: list,
                }),
                8 => Message::Leave(Leave {
                    vnode,
                    leaver: a,
                    predecessor: b,
                    successors: list,
                }),
                _ => Message::Answer(Answer::Owner(Box::new(LookupAnswer {
                    owner: a,
                    predecessor: b,
                    route,
                    path: list,
                    elapsed_us: number,
                }))),
            }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn ring_messages_survive_the_way(message in any_ring_message()) {
        let frame = encoded(&message);
        prop_assert_eq!(decoded(&frame), Ok(message));
    }

    /// A request that waits owns its value, and must stay the same request.
    #[test]
    fn requests_survive_the_way(
        key: [u8; 32],
        (write, ttl_s) in any::<(u64, u32)>(),
        value in vec(any::<u8>(), 1..2000),
    ) {
        let (write, value) = (WriteId(write), &value[..]);
        let mut change = Change::put(Condition::IsAbsent, Expiry::After(ttl_s.into()), value);
        change.write = write;
        for action in [
            Action::Get,
            Action::Delete { write },
            Action::Put { ttl_s, write, value },
            Action::Change(change),
        ] {
            let request = Request::new(Key::from_bytes(key), action);
            let waiting = request.into_owned();
            prop_assert_eq!(waiting.borrowed(), request);
            let frame = encoded(&Message::Request(request));
            prop_assert_eq!(decoded(&frame), Ok(Message::Request(request)));
        }
    }

    #[test]
    fn answers_survive_the_way(
        (stamp, source, expiry_ms, hosts) in any::<(u64, u64, u64, u8)>(),
        route in any_route(),
        value in vec(any::<u8>(), 1..2000),
        code in 1u8..=9,
        reason in ".{0,100}",
    ) {
        let (version, value) = (Version { stamp, source }, &value[..]);
        let code = FailureCode::from_byte(code).unwrap();
        for answer in [
            Answer::Stored(Stored { version, hosts, route }),
            Answer::Value(Value { version, expiry_ms, route, value }),
            Answer::Absent(route),
            Answer::Failed(Failed { code, reason }),
        ] {
            let waiting = answer.clone().into_owned();
            prop_assert_eq!(&waiting.borrowed(), &answer);
            let message = Message::Answer(answer);
            let frame = encoded(&message);
            prop_assert_eq!(decoded(&frame), Ok(message));
        }
    }

    #[test]
    fn arbitrary_bodies_never_panic(kind: u8, body in vec(any::<u8>(), 0..400)) {
        let _ = read(kind, &body);
    }

    /// Small numbers make offsets and lengths that point somewhere: nastier than noise.
    #[test]
    fn bodies_of_small_numbers_never_panic(
        kind in 0u8..70,
        body in vec(prop_oneof![Just(0u8), Just(1), Just(0xff), 0u8..100], 0..300),
    ) {
        let _ = read(kind, &body);
    }

    #[test]
    fn headers_of_any_frame_name_its_length(message in any_ring_message()) {
        let frame = encoded(&message);
        let header = Header::parse(&frame).unwrap().unwrap();
        prop_assert_eq!(header.frame_len(), frame.len());
        prop_assert_eq!(header.kind, kind::of(&message));
    }
}
