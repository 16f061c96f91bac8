//! Samples of the messages about copies, in each of the four protocols.

use super::*;
use crate::label::Kind;
use crate::membership::{GROUP_HOSTS_MAX, HardState, Membership};
use crate::message::copies::{Authority, Copied, CopyInfo, Entry, Request, Response};
use crate::message::group::{CopyState, Holding, OwnerTerm, Progress};
use crate::message::run::{RUN_SLOTS_MAX, Run, SlotMessage};
use crate::rank::{RANK_BYTES, Rank};

pub(super) fn samples() -> Vec<Message<'static>> {
    let sets = [without_memberships(), with_memberships(), with_ranks()];
    let messages = sets.into_iter().flat_map(|(requests, responses)| {
        let requests = requests.into_iter().map(Box::new).map(Message::Copies);
        requests.chain(responses.into_iter().map(Message::CopiesResponse))
    });
    let (request, response) = (Box::new(Request::Remind), Response::Release);
    let runs = [
        Message::Run(Box::new(twice(request))),
        Message::RunAnswers(Box::new(twice(response))),
    ];
    messages.chain(runs).collect()
}

fn twice<M: SlotMessage + std::fmt::Debug>(message: M) -> Run<M> {
    let mut run = Run::new(RequestId(1), message.clone());
    run.join(RequestId(2), message).unwrap();
    run
}

#[test]
fn a_run_gives_each_slot_its_own_message_back() {
    let (mut requests, mut responses) = (Vec::new(), Vec::new());
    for message in samples() {
        match message {
            Message::Copies(it) => requests.push(it),
            Message::CopiesResponse(it) => responses.push(it),
            _ => {}
        }
    }
    check_runs(&requests, Message::Run);
    check_runs(&responses, Message::RunAnswers);
}

/// Each sample joins the samples that differ from it only in their numbers, and no others.
fn check_runs<M: SlotMessage + std::fmt::Debug>(
    samples: &[M],
    wrap: fn(Box<Run<M>>) -> Message<'static>,
) {
    let with = |mut message: M, number: u64| {
        let places = message.numbers().into_iter().flatten().flatten();
        (number..).zip(places).for_each(|(number, it)| *it = number);
        message
    };
    for sample in samples {
        let mut sent = vec![(RequestId(0), sample.clone())];
        let mut run = Run::new(RequestId(0), sample.clone());
        for (number, other) in (1..).zip(samples.iter().cycle().take(10_000)) {
            let other = with(other.clone(), number);
            match run.join(RequestId(number), other.clone()) {
                Ok(()) => sent.push((RequestId(number), other)),
                Err(refused) => assert_eq!(refused, other),
            }
        }
        assert_eq!(Vec::from_iter(run.messages()), sent);
        let may_join = sample.clone().numbers().is_some();
        assert_eq!(sent.len(), if may_join { RUN_SLOTS_MAX } else { 1 });
        let message = wrap(Box::new(run));
        assert_eq!(decoded(&encoded(&message)) == Ok(message.clone()), may_join);
    }
}

#[rustfmt::skip]
fn without_memberships() -> (Vec<Request>, Vec<Response>) {
    let entry = Entry { key: Key::from_name("golden"), version: VERSION, end_ms: 1_800_000_000_000 };
    let records = Vec::from([Some(&b"a value"[..]), None, Some(b"")].map(|value| {
        Copied { entry, expiry_ms: 5, value: value.map(<[u8]>::to_vec), name: None, kind: Kind::String }
    }));
    let (authority, digest, at_ms) = (Authority { vnode: 7, owner_term: None, expected: None }, 0x0102_0304, 1_700_000_000_000);
    let (clock, write, host) = (VERSION.stamp, Some(9), peer(7501, 0).name().clone());
    let requests = vec![
        Request::Claim { vnode: 7, owner_term: None, clock, at_ms, wants_rank: false },
        Request::Store { authority, write, records: records.clone() },
        Request::Compare { authority, digest, at_ms },
        Request::List { after: Some(entry.key), at_ms, source: None },
        Request::Fetch { keys: vec![entry.key; 2], source: None },
        Request::Remind,
        Request::Offer { copy: CopyInfo::of_digest(digest), at_ms, is_gone: true },
    ];
    let responses = vec![
        Response::Held { copy: CopyInfo::of_digest(digest), clock },
        Response::Follows { host: host.clone() },
        Response::Elsewhere { host },
        Response::Stored { write },
        Response::Failed,
        Response::Compared { is_same: true, rank: None },
        Response::Listed { entries: vec![entry; 2], is_last: true },
        Response::Release,
        Response::Keep { is_serving: true, has_all: true, are_in_sync: false },
        Response::Fetched { records },
    ];
    (requests, responses)
}

#[rustfmt::skip]
fn with_memberships() -> (Vec<Request>, Vec<Response>) {
    let (clock, digest, at_ms, vnode) = (5, 6, 7, 8);
    let entry = Entry { key: Key::from_name(NAME), version: VERSION, end_ms: 6 };
    let records = Vec::from([(None, Kind::String), (Some(NAME), Kind::String), (None, Kind::Hash)].map(|(name, kind)| {
        Copied { entry, expiry_ms: 5, value: Some(vec![1]), name: name.map(<[u8]>::to_vec), kind }
    }));
    let store = |owner_term| {
        let authority = Authority { vnode: 1, owner_term, expected: None };
        Request::Store { authority, write: Some(2), records: records.clone() }
    };
    let (owner_term, membership) = (Some(OwnerTerm { term: TERM, clock, origin: Some(9) }), membership(7501..7503));
    let name = Some(peer(7501, 0).name().clone());
    let hard_state = HardState { term: TERM, membership: Some(membership.clone()), name, is_stale: true, ..HardState::BLANK };
    let requests = vec![
        store(None),
        store(owner_term),
        Request::Claim { vnode, owner_term, clock, at_ms, wants_rank: false },
        Request::Membership { membership, clock, copy: CopyState::InSync, expected: None },
        Request::Dismiss(TERM),
        Request::CatchUp { vnode, digest: Some(digest), at_ms, is_full: true },
        Request::Offer { copy: CopyInfo::with_hard_state(Box::default(), None), at_ms, is_gone: true },
        Request::CompareRange { range: (None, Some(Key::from_name("golden"))), digest, at_ms, source: None },
    ];
    let holding = Box::new(Holding { digest, hard_state, is_live: true });
    let responses = vec![
        Response::Fetched { records },
        Response::Held { copy: CopyInfo::with_hard_state(holding, None), clock },
        Response::Outdated(TERM),
        Response::MembershipLogged(TERM, 2, CopyState::Merged),
        Response::Dismissed(TERM),
        Response::Progress(TERM, Progress::Wait),
    ];
    (requests, responses)
}

/// The messages with ranks, and those with reserved numbers.
#[rustfmt::skip]
fn with_ranks() -> (Vec<Request>, Vec<Response>) {
    let (key, rank, at_ms) = (Key::from_name(NAME), Some(Rank::expected(LAST_TERM, 1 << 60, false)), 7);
    let owner_term = Some(OwnerTerm { term: LAST_TERM, clock: 5, origin: Some(9) });
    let authority = Authority { vnode: 8, owner_term, expected: rank };
    let entry = Entry { key, version: Version { stamp: 1, source: 2 }, end_ms: 3 };
    let record = Copied { entry, expiry_ms: 4, value: Some(vec![1]), name: Some(NAME.to_vec()), kind: Kind::String };
    let membership = Membership { term: LAST_TERM, step: 2, origin: 9, group: [NodeName::parse("a:1").unwrap()].into() };
    let copy = CopyInfo::with_hard_state(CopyInfo::of_digest(6).holding, rank);
    let requests = vec![
        Request::Claim { vnode: 8, owner_term, clock: 5, at_ms, wants_rank: true },
        Request::Store { authority, write: None, records: vec![record] },
        Request::Compare { authority, digest: 6, at_ms },
        Request::CompareRange { range: (Some(key), None), digest: 6, at_ms, source: rank },
        Request::List { after: None, at_ms, source: rank },
        Request::Fetch { keys: vec![key], source: rank },
        Request::Offer { copy: copy.clone(), at_ms, is_gone: false },
        Request::Membership { membership, clock: 5, copy: CopyState::Unseen, expected: rank },
        Request::CatchUp { vnode: 8, digest: None, at_ms, is_full: false },
        Request::Floor(11),
        Request::Ping,
        Request::HasRoom,
        Request::IsOverfull,
        Request::InGroup,
    ];
    let responses = vec![
        Response::Held { copy, clock: 5 },
        Response::Compared { is_same: false, rank },
        Response::Stored { write: None },
        Response::Floor(11),
        Response::Pong,
        Response::Room(true),
        Response::Room(false),
        Response::Overfull(true),
        Response::Overfull(false),
    ];
    (requests, responses)
}

#[test]
fn a_group_that_is_empty_unordered_or_too_large_is_refused() {
    let too_many = (7000..).take(GROUP_HOSTS_MAX + 1);
    for membership in [
        membership([]),
        membership([7502, 7501]),
        membership([7501, 7501]),
        membership(too_many),
    ] {
        let request = Request::Membership {
            membership,
            clock: 0,
            copy: CopyState::Unseen,
            expected: None,
        };
        assert!(decoded(&encoded(&Message::Copies(Box::new(request)))).is_err());
    }
}

#[test]
fn a_rank_is_valid_and_precedes_only_a_message_about_copies_of_its_direction() {
    let request = with_ranks().0.remove(0);
    let body = encoded(&Message::Copies(Box::new(request))).split_off(HEADER_BYTES);
    assert!(read(kind::RANKED_REPLY, &body).is_err());
    for (at, byte) in [
        (RANK_BYTES - 1, 5),
        (RANK_BYTES, kind::PING),
        (RANK_BYTES, kind::RANKED_ASK),
    ] {
        let mut body = body.clone();
        body[at] = byte;
        assert!(read(kind::RANKED_ASK, &body).is_err(), "{at}");
    }
}

/// A host that shuts the sender out answers every request with `Failed`.
#[test]
fn the_refusal_of_a_question_means_no() {
    for (question, answer) in [
        (Request::HasRoom, Response::Room(false)),
        (Request::IsOverfull, Response::Overfull(false)),
        (Request::InGroup, Response::Fetched { records: vec![] }),
        (Request::Ping, Response::Failed),
    ] {
        let question = encoded(&Message::Copies(Box::new(question)));
        let id = Header::parse(&question).unwrap().unwrap().request;
        let refusal = frame(id, &Message::CopiesResponse(Response::Failed));
        assert_eq!(decoded(&refusal), Ok(Message::CopiesResponse(answer)));
    }
}

fn membership(ports: impl IntoIterator<Item = u16>) -> Membership {
    let group = ports.into_iter().map(|port| peer(port, 0).name().clone());
    Membership {
        term: TERM,
        step: 2,
        origin: 9,
        group: group.collect(),
    }
}

const TERM: Term = Term { counter: 3, tie: 4 };
