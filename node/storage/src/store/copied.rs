//! Turns a borrowed record into one that owns its bytes, and back.

use proto::message::copies::{Copied, Entry};
use proto::message::stream::Streamed;

use super::record::Record;

/// The entry of a record.
#[must_use]
pub const fn entry_of(record: &Record<'_>) -> Entry {
    Entry {
        key: record.key,
        version: record.version,
        end_ms: record.end_ms,
    }
}

/// A copy of a record.
#[must_use]
pub fn copy_of(record: &Record<'_>) -> Copied {
    Copied {
        entry: entry_of(record),
        expiry_ms: record.expiry_ms,
        value: record.value.map(<[u8]>::to_vec),
        name: record.name.map(<[u8]>::to_vec),
        kind: record.kind,
    }
}

/// The record that was copied.
#[must_use]
pub fn record_of(copied: &Copied) -> Record<'_> {
    Record {
        key: copied.entry.key,
        version: copied.entry.version,
        expiry_ms: copied.expiry_ms,
        end_ms: copied.entry.end_ms,
        value: copied.value.as_deref(),
        name: copied.name.as_deref(),
        kind: copied.kind,
    }
}

/// The record that came in a stream.
#[inline]
#[must_use]
pub const fn unstreamed<'a>(record: &Streamed<'a>) -> Record<'a> {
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
