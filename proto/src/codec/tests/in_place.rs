//! Samples of the frames that are read in place.

use super::*;
use crate::message::copies::{self, Entry};
use crate::message::group::OwnerTerm;
use crate::message::stream::Streamed;
use crate::rank::Rank;

pub(super) fn samples() -> [Vec<u8>; 6] {
    let (mut requests, mut answers) = (Vec::new(), Vec::new());
    let key = Key::from_name(LONG_NAME);
    request_batch::begin(&mut requests, ID);
    request_batch::append(&mut requests, RequestId(1), 0, &Request::get(key));
    let put = Request::put(key, 9, &b"value"[..]).named(LONG_NAME);
    request_batch::append(&mut requests, RequestId(2), batch::FOLLOWS, &put);
    batch::close(&mut requests, 0);
    batch::set_room(&mut requests, 8192);
    let mut voted = requests.clone();
    request_batch::add_vote(&mut voted, 0, crate::message::round::Generation(0x0102));

    batch::begin(&mut answers, ID);
    encode(&mut answers, RequestId(1), &Message::NotOwner);
    batch::close(&mut answers, 0);

    [
        append(false),
        append(true),
        requests,
        voted,
        answers,
        reminders(),
    ]
}

#[test]
fn the_records_of_a_stream_are_read_as_they_were_written() {
    for is_ranked in [false, true] {
        let frame = append(is_ranked);
        let (span, read) = split_append(frame[3], &frame[HEADER_BYTES..]).unwrap();
        let sent = records().map(|(record, rank)| (record, rank.filter(|_| is_ranked)));
        assert_eq!(Vec::from_iter(read.iter().map(Appended::read)), sent);
        assert_eq!(span, SPAN);
    }
}

#[test]
fn the_joined_messages_of_the_release_are_read() {
    let frame = reminders();
    let body = &frame[HEADER_BYTES..];
    let read = split_slots(body)
        .unwrap()
        .into_iter()
        .map(|(header, body)| {
            let message = decode(&params(), &header, body).unwrap();
            (header.request.instance(), message)
        });
    let reminder = Message::Copies(Box::new(copies::Request::Remind));
    assert!(read.eq([(0, reminder.clone()), (1, reminder)]));
    assert!(split_slots(&body[..body.len() - 1]).is_err());
    assert!(split_slots(&body.repeat(65)).is_err());
}

/// Only a node of 0.4.0 writes such a frame.
fn reminders() -> Vec<u8> {
    let mut lines = include_str!("../golden.txt").lines();
    let hex = lines.find_map(|it| it.strip_prefix("Slots ")).unwrap();
    let hex = hex.replace(' ', "");
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn append(is_ranked: bool) -> Vec<u8> {
    let mut frame = AppendFrame::new(SPAN.stream, SPAN.first, 0).ranked(is_ranked);
    for (record, before) in records() {
        frame.push_record(before, &record.head(), &record);
    }
    frame.finish(ID)
}

fn records() -> [(Streamed<'static>, Option<Rank>); 2] {
    let (key, term) = (Key::from_name(LONG_NAME), Term { counter: 4, tie: 5 });
    let value = Streamed {
        is_continued: false,
        kind: Default::default(),
        slot: key.slot(),
        vnode: 3,
        owner_term: Some(OwnerTerm {
            term,
            clock: 6,
            origin: Some(7),
        }),
        entry: Entry {
            key,
            version: Version {
                stamp: 1,
                source: 2,
            },
            end_ms: 9,
        },
        expiry_ms: 8,
        value: Some(b"value"),
        name: Some(LONG_NAME),
    };
    let tombstone = Streamed {
        owner_term: None,
        value: None,
        name: None,
        ..value
    };
    [
        (value, Some(Rank::expected(term, 12, true))),
        (tombstone, None),
    ]
}

const LONG_NAME: &[u8] = b"a name that is too long to be a key itself";
