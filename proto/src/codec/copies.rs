//! Encodes and decodes the messages about the copies of a slot.

use rkyv::Archived;

use super::encode::append;
use super::error::DecodeError;
use super::group;
use crate::key::Key;
use crate::message::copies::{Ask, Copied, Entry, Reply};
use crate::peer::NodeName;
use crate::version::Version;
use crate::wire;

fn values_of(records: &[Copied]) -> Vec<u8> {
    let values = records.iter().filter_map(|copied| copied.value.as_deref());
    values.collect::<Vec<_>>().concat()
}

pub(super) fn append_ask(out: &mut Vec<u8>, ask: &Ask) {
    let values;
    let ask = match ask {
        Ask::InTerm(owner_term, ask) => {
            append(out, &group::owner_term(owner_term));
            return append_ask(out, ask);
        }
        Ask::Group(ask) => return group::append_ask(out, ask),
        Ask::Claim {
            member,
            clock,
            at_ms,
        } => wire::CopiesAsk::Claim {
            member: *member,
            clock: *clock,
            at_ms: *at_ms,
        },
        Ask::Store {
            member,
            number,
            records,
        } => wire::CopiesAsk::Store {
            member: *member,
            number: *number,
            records: {
                values = values_of(records);
                written(records, &values)
            },
        },
        Ask::Compare {
            member,
            digest,
            at_ms,
        } => wire::CopiesAsk::Compare {
            member: *member,
            digest: *digest,
            at_ms: *at_ms,
        },
        Ask::List { after, at_ms } => wire::CopiesAsk::List {
            after: after.as_ref().map(|key| *key.as_bytes()),
            at_ms: *at_ms,
        },
        Ask::Fetch { keys } => wire::CopiesAsk::Fetch {
            keys: keys.iter().map(|key| *key.as_bytes()).collect(),
        },
        Ask::Remind => wire::CopiesAsk::Remind,
        Ask::Spare {
            digest,
            at_ms,
            is_gone,
        } => wire::CopiesAsk::Spare {
            digest: *digest,
            at_ms: *at_ms,
            is_gone: u8::from(*is_gone),
        },
    };
    append(out, &ask);
}

pub(super) fn append_reply(out: &mut Vec<u8>, reply: &Reply) {
    let values;
    let reply = match reply {
        Reply::Group(reply) => return group::append_reply(out, reply),
        Reply::Held { digest, clock } => wire::CopiesReply::Held {
            digest: *digest,
            clock: *clock,
        },
        Reply::Follows { host } => wire::CopiesReply::Follows {
            host: host.as_str(),
        },
        Reply::Elsewhere { host } => wire::CopiesReply::Elsewhere {
            host: host.as_str(),
        },
        Reply::Stored { number } => wire::CopiesReply::Stored { number: *number },
        Reply::Failed => wire::CopiesReply::Failed,
        Reply::Compared { is_same } => wire::CopiesReply::Compared {
            is_same: u8::from(*is_same),
        },
        Reply::Listed { entries, is_last } => wire::CopiesReply::Listed {
            entries: entries.iter().map(entry).collect(),
            is_last: u8::from(*is_last),
        },
        Reply::Release => wire::CopiesReply::Release,
        Reply::Keep {
            is_serving,
            has_all,
            are_level,
        } => wire::CopiesReply::Keep {
            is_serving: u8::from(*is_serving),
            has_all: u8::from(*has_all),
            are_level: u8::from(*are_level),
        },
        Reply::Fetched { records } => wire::CopiesReply::Fetched {
            records: {
                values = values_of(records);
                written(records, &values)
            },
        },
    };
    append(out, &reply);
}

fn written<'a>(records: &[Copied], values: &'a [u8]) -> wire::Records<'a> {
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
pub(super) fn entry(entry: &Entry) -> wire::CopiedEntry {
    wire::CopiedEntry {
        key: *entry.key.as_bytes(),
        stamp: entry.version.stamp,
        source: entry.version.source,
        end_ms: entry.end_ms,
    }
}

/// The request that was read. `malformed` is the error for values that do not fit their lengths.
pub(super) fn read_ask(
    ask: &wire::ArchivedCopiesAsk<'_>,
    malformed: DecodeError,
) -> Result<Ask, DecodeError> {
    use wire::ArchivedCopiesAsk as Read;
    Ok(match ask {
        Read::Claim {
            member,
            clock,
            at_ms,
        } => Ask::Claim {
            member: member.to_native(),
            clock: clock.to_native(),
            at_ms: at_ms.to_native(),
        },
        Read::Store {
            member,
            number,
            records,
        } => Ask::Store {
            member: member.to_native(),
            number: number.to_native(),
            records: read(records).ok_or(malformed)?,
        },
        Read::Compare {
            member,
            digest,
            at_ms,
        } => Ask::Compare {
            member: member.to_native(),
            digest: digest.to_native(),
            at_ms: at_ms.to_native(),
        },
        Read::List { after, at_ms } => Ask::List {
            after: after.as_ref().map(|key| Key::from_bytes(*key)),
            at_ms: at_ms.to_native(),
        },
        Read::Fetch { keys } => Ask::Fetch {
            keys: keys.iter().map(|key| Key::from_bytes(*key)).collect(),
        },
        Read::Remind => Ask::Remind,
        Read::Spare {
            digest,
            at_ms,
            is_gone,
        } => Ask::Spare {
            digest: digest.to_native(),
            at_ms: at_ms.to_native(),
            is_gone: *is_gone != 0,
        },
    })
}

/// The answer that was read. `malformed` is the error for values that do not fit their lengths.
pub(super) fn read_reply(
    reply: &wire::ArchivedCopiesReply<'_>,
    malformed: DecodeError,
) -> Result<Reply, DecodeError> {
    use wire::ArchivedCopiesReply as Read;
    Ok(match reply {
        Read::Held { digest, clock } => Reply::Held {
            digest: digest.to_native(),
            clock: clock.to_native(),
        },
        Read::Follows { host } => Reply::Follows {
            host: NodeName::parse(host)?,
        },
        Read::Elsewhere { host } => Reply::Elsewhere {
            host: NodeName::parse(host)?,
        },
        Read::Stored { number } => Reply::Stored {
            number: number.to_native(),
        },
        Read::Failed => Reply::Failed,
        Read::Compared { is_same } => Reply::Compared {
            is_same: *is_same != 0,
        },
        Read::Listed { entries, is_last } => Reply::Listed {
            entries: entries.iter().map(read_entry).collect(),
            is_last: *is_last != 0,
        },
        Read::Release => Reply::Release,
        Read::Keep {
            is_serving,
            has_all,
            are_level,
        } => Reply::Keep {
            is_serving: *is_serving != 0,
            has_all: *has_all != 0,
            are_level: *are_level != 0,
        },
        Read::Fetched { records } => Reply::Fetched {
            records: read(records).ok_or(malformed)?,
        },
    })
}

/// The records, unless the lengths of their values do not add up.
fn read(records: &Archived<wire::Records<'_>>) -> Option<Vec<Copied>> {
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
pub(super) fn read_entry(entry: &wire::ArchivedCopiedEntry) -> Entry {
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
pub(super) const TOMBSTONE: u32 = u32::MAX;
