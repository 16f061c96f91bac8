//! Turns records into the form in which they travel between hosts, and back. Also has the numbers
//! in messages that have a special meaning.

use proto::key::KEY_BYTES;
use proto::message::copies::{Ask, Entry, Reply};
use proto::message::group::Mandate;
use proto::message::stream::Streamed;
use storage::store::Newest;
use storage::store::record::Record;

/// The record that came in a stream.
pub(crate) const fn unstreamed<'a>(record: &Streamed<'a>) -> Record<'a> {
    Record {
        key: record.entry.key,
        version: record.entry.version,
        expiry_ms: record.expiry_ms,
        end_ms: record.entry.end_ms,
        value: record.value,
        name: record.name,
        kind: record.kind,
    }
}

/// The version and the end, which decide whether a record is newer than another one of its key.
pub(crate) const fn newest_of(entry: &Entry) -> Newest {
    Newest {
        version: entry.version,
        end_ms: entry.end_ms,
    }
}

/// The request with the sender's term, if the ring keeps marks.
pub(crate) fn in_term(mandate: Option<Mandate>, ask: Ask) -> Ask {
    match mandate {
        Some(mandate) => Ask::InTerm(mandate, Box::new(ask)),
        None => ask,
    }
}

/// The round of a request whose answer says by itself what it belongs to. Other even rounds are
/// those of offers, and odd ones those of sessions.
#[doc(hidden)]
pub const NO_ROUND: u32 = u32::MAX - 1;
/// The round of a request that only finds out whether a host is in reach.
pub(crate) const PROBE_ROUND: u32 = u32::MAX - 3;
/// The round of one that finds out whether a host has room on its disk.
pub(crate) const ROOM_ROUND: u32 = u32::MAX - 5;
/// The answer of a host that has room. Earlier releases cannot serve in place of a full host, and
/// answer with `Fetched`.
pub(crate) const HAS_ROOM: Reply = Reply::Compared { is_same: true };

/// The number of a `Store` that makes copies equal and is not a client's write.
#[doc(hidden)]
pub const PUSHED: u64 = 0;

/// The bytes of a record in a message.
pub(crate) fn size(record: &Record<'_>) -> usize {
    record.content_bytes() + RECORD_BYTES
}

/// Bytes of a record in a message besides its value.
const RECORD_BYTES: usize = KEY_BYTES + 40;
