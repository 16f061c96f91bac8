//! The layout of the records in the messages about copies.

use rkyv::Archived;

use crate::key::Key;
use crate::message::copies::{Copied, Entry};
use crate::version::Version;
use crate::wire;

pub(super) fn values_of(records: &[Copied]) -> Vec<u8> {
    let values = records.iter().filter_map(|copied| copied.value.as_deref());
    values.collect::<Vec<_>>().concat()
}

pub(super) fn written<'a>(records: &[Copied], values: &'a [u8]) -> wire::Records<'a> {
    let head = |copied: &Copied| wire::CopiedHead {
        entry: entry(&copied.entry),
        expiry_ms: copied.expiry_ms,
        value_bytes: copied.value.as_ref().map_or(TOMBSTONE, |value| {
            u32::try_from(value.len()).unwrap_or(TOMBSTONE)
        }),
    };
    wire::Records {
        heads: records.iter().map(head).collect(),
        values,
    }
}

#[inline]
pub(in crate::codec) fn entry(entry: &Entry) -> wire::CopiedEntry {
    wire::CopiedEntry {
        key: *entry.key.as_bytes(),
        stamp: entry.version.stamp,
        source: entry.version.source,
        end_ms: entry.end_ms,
    }
}

/// The records, unless the lengths of their values do not add up.
pub(super) fn read(records: &Archived<wire::Records<'_>>) -> Option<Vec<Copied>> {
    let mut values = &records.values[..];
    let copied = records.heads.iter().map(|head| {
        let value = match head.value_bytes.to_native() {
            TOMBSTONE => None,
            bytes => Some(values.split_off(..usize::try_from(bytes).ok()?)?.to_vec()),
        };
        Some(Copied {
            kind: Default::default(),
            entry: read_entry(&head.entry),
            expiry_ms: head.expiry_ms.to_native(),
            value,
            name: None,
        })
    });
    let copied = copied.collect::<Option<Vec<_>>>()?;
    values.is_empty().then_some(copied)
}

#[inline]
pub(in crate::codec) fn read_entry(entry: &wire::ArchivedCopiedEntry) -> Entry {
    Entry {
        key: Key::from_bytes(entry.key),
        version: Version {
            stamp: entry.stamp.to_native(),
            source: entry.source.to_native(),
        },
        end_ms: entry.end_ms.to_native(),
    }
}

/// The length of the value in a tombstone.
pub(in crate::codec) const TOMBSTONE: u32 = u32::MAX;
