//! Samples of the messages of streams.

use crate::key::Key;
use crate::membership::Term;
use crate::message::Message;
use crate::message::copies::Entry;
use crate::message::group::OwnerTerm;
use crate::message::stream::{Ack, Append, Span, Streamed};
use crate::version::Version;

pub(super) fn samples() -> [Message<'static>; 2] {
    let name = b"a name that is too long to be a key itself";
    let (key, version) = (
        Key::from_name(name),
        Version {
            stamp: 1,
            source: 2,
        },
    );
    let value = Streamed {
        is_continued: false,
        kind: Default::default(),
        slot: key.slot(),
        member: 3,
        owner_term: Some(OwnerTerm {
            term: Term { counter: 4, tie: 5 },
            clock: 6,
            origin: Some(7),
        }),
        entry: Entry {
            key,
            version,
            end_ms: 9,
        },
        expiry_ms: 8,
        value: Some(b"value"),
        name: Some(name),
    };
    let records = [
        value,
        Streamed {
            owner_term: None,
            value: None,
            name: None,
            ..value
        },
    ];
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend(record.head());
        record.encode_label(&mut bytes);
        bytes.extend(record.value.unwrap_or_default());
    }
    let span = Span {
        stream: 10,
        first: 11,
        count: 2,
    };
    let append = Append {
        span,
        bytes: bytes.leak(),
        is_ranked: false,
    };
    [
        Message::Append(append),
        Message::Ack(Ack {
            span,
            is_stored: true,
        }),
    ]
}
