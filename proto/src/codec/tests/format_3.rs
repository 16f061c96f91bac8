//! The messages for peers that know format 3.

use super::*;
use crate::message::health::{ClockReading, ClockState, Doubt};
use crate::message::level::{FormatLevel, LevelReport};
use crate::message::scan::{Listed, Page, Rank, Scan, Tally};
use crate::slot::Slot;

const NAME: &[u8] = b"a name that is longer than 32 bytes";

pub(super) fn samples() -> Vec<Message<'static>> {
    let key = Key::from_name(NAME);
    let rank = Rank::of(key.slot(), &key);
    let copied = |name: Option<&[u8]>| Copied {
        kind: Default::default(),
        entry: Entry {
            key,
            version: VERSION,
            end_ms: 6,
        },
        expiry_ms: 5,
        value: Some(vec![1]),
        name: name.map(<[u8]>::to_vec),
    };
    let records = vec![
        copied(None),
        copied(Some(NAME)),
        Copied {
            kind: crate::label::Kind::Hash,
            ..copied(None)
        },
    ];
    vec![
        Message::GetClock,
        Message::Clock(ClockReading {
            host_ms: 1,
            ring_ms: 2,
            state: ClockState::Wrong,
        }),
        Message::GetDoubt,
        Message::AcceptLoss,
        Message::Doubt(Doubt {
            cores: 2,
            clock: ClockState::Right,
            slots: 5,
            without_room: 6,
            awaited: [peer(7501, 0).name().clone()].into(),
        }),
        Message::Level(LevelReport {
            level: FormatLevel::Compatible,
            lost: vec![peer(7501, 0).name().clone(); 2],
        }),
        Message::Scan(Scan {
            database: 0,
            kind: Default::default(),
            from: rank,
            until: Rank::END,
            count: 10,
            pattern: b"a*".to_vec(),
        }),
        Message::Page(Page {
            until: Rank::END,
            slots: vec![(
                Slot::new(9),
                Tally {
                    values: 3,
                    expiring: 1,
                },
            )],
            names: vec![
                (rank, Listed::Name(NAME.to_vec())),
                (rank, Listed::Unnamed(key)),
                (rank, Listed::Name(Vec::new())),
            ],
        }),
        Message::Request(Request::put(key, 7, &b"value"[..]).named(NAME)),
        Message::CopiesAsk(Ask::Store {
            member: 1,
            number: 2,
            records: records.clone(),
        }),
        Message::CopiesReply(Reply::Fetched { records }),
    ]
}

#[test]
fn the_name_of_another_key_is_refused() {
    let request = Request::put(Key::from_name(&NAME[1..]), 0, NAME).named(NAME);
    assert!(decoded(&encoded(&Message::Request(request))).is_err());
}

#[test]
fn without_their_names_messages_have_the_kinds_that_old_nodes_know() {
    for mut message in samples().split_off(8) {
        assert!(kind::needs_format_3(kind::of(&message)));
        message.remove_names();
        assert!(!kind::needs_format_3(kind::of(&message)));
    }
}
