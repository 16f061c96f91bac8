//! Compares, lists and copies the records of a slot, in portions that fit one message and one turn.
//!
//! A record has *ended* when no host needs it any more, even to hide an older one. Records that have ended at `at_ms`,
//! the asking host's time, are left out of all lists, so that it does not matter when a host removes them. An *entry*
//! describes a record without its value, and a *page* has all entries of a range of keys.

use proto::key::{KEY_BYTES, Key, KeyRange};
use proto::message::copies::Response;
use proto::message::copies::{Copied, Entry};
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::{Version, stamp_at};
use storage::slice::Slice;
use storage::store::Newest;
use storage::store::copied::{copy_of, entry_of, record_of};
use storage::store::record::{Record, is_expired};

use crate::copies::Copies;
use crate::host::window::MESSAGE_RECORD_BYTES_MAX;

/// The first page of a range, in the order of the keys, and the key up to which it is complete. `None` is the end of
/// the slot. Among many ended or flushed records, a page ends early and may be empty.
pub(crate) fn page(
    slot: Slot,
    (mut after, mut last): KeyRange,
    at_ms: u64,
    copies: &dyn Copies,
) -> (Vec<Entry>, Option<Key>) {
    let (mut entries, mut slice) = (Vec::new(), Slice::WALK);
    loop {
        after = copies.walk_from(slot, after, &mut |record| {
            if !is_expired(record.end_ms, at_ms) && last.is_none_or(|last| record.key <= last) {
                entries.push(entry_of(record));
            }
        });
        // A step visits its keys in any order, so the page can end only between steps, and is cut to size after the
        // sort.
        if after.is_none() || last.is_some() && after >= last || entries.len() > PAGE_ENTRIES_MAX {
            break;
        }
        slice.spend_step();
        if slice.is_spent() {
            last = after;
            break;
        }
    }
    entries.sort_unstable_by_key(|entry| entry.key);
    if entries.len() <= PAGE_ENTRIES_MAX {
        return (entries, last);
    }
    entries.truncate(PAGE_ENTRIES_MAX);
    let last = entries.last().map(|entry| entry.key);
    (entries, last)
}

/// The answer to a `List`. The message has no field for the end of its page, so the last entry has to tell it. If that
/// key has no record, it is listed as a tombstone that has long ended, which the receiver removes.
pub(crate) fn list(slot: Slot, after: Option<Key>, at_ms: u64, copies: &dyn Copies) -> Response {
    let (mut entries, last) = page(slot, (after, None), at_ms, copies);
    let bound = last.filter(|key| entries.last().is_none_or(|it| it.key != *key));
    entries.extend(
        bound.map(|key| entry_of(&Record::tombstone(key, Version::default(), LONG_AGO_MS))),
    );
    let is_last = last.is_none();
    Response::Listed { entries, is_last }
}

/// This host's entries for the listed keys. They suffice in place of a page if this host only takes newer records.
pub(crate) fn counterparts(listed: &[Entry], at_ms: u64, copies: &dyn Copies) -> Vec<Entry> {
    let mut entries = Vec::new();
    for entry in listed {
        copies.find(&entry.key, &mut |record| {
            entries.push(entry_of(record));
        });
    }
    entries.retain(|entry| !is_expired(entry.end_ms, at_ms));
    entries
}

/// The records of the first keys, as many as one message may have, but at least one. Also returns
/// the number of keys that this covers. `absent` may give a record for a key that has none.
pub(crate) fn fetch(
    keys: &[Key],
    absent: fn(Key) -> Option<Copied>,
    copies: &dyn Copies,
) -> (Vec<Copied>, usize) {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for (used, key) in keys.iter().enumerate() {
        let mut found = None;
        copies.find(key, &mut |record| found = Some(copy_of(record)));
        let Some(copied) = found.or_else(|| absent(*key)) else {
            continue;
        };
        bytes += size(&record_of(&copied));
        if bytes > MESSAGE_RECORD_BYTES_MAX && !records.is_empty() {
            return (records, used);
        }
        records.push(copied);
    }
    (records, keys.len())
}

/// The bytes that records take in a message.
pub(crate) fn bytes(records: &[Copied]) -> usize {
    records.iter().map(|it| size(&record_of(it))).sum()
}

/// The approximate bytes of a record in a message, by which a repair limits its messages and its rate.
fn size(record: &Record<'_>) -> usize {
    const OVERHEAD_BYTES: usize = KEY_BYTES + 40;
    record.content_bytes() + OVERHEAD_BYTES
}

/// The keys of which `one` has a newer record than `other`, or the same one with a later end. Both
/// are in the order of their keys.
pub(crate) fn newer(one: &[Entry], other: &[Entry]) -> Vec<Key> {
    let mut others = other.iter().peekable();
    let newer = one.iter().filter(|entry| {
        while others.next_if(|other| other.key < entry.key).is_some() {}
        let other = others.next_if(|other| other.key == entry.key);
        other.is_none_or(|other| {
            !newest_of(other).outranks(&newest_of(entry)) && !planted::is(Bug::FirstCopyKept)
        })
    });
    newer.map(|entry| entry.key).collect()
}

/// The version and the end, which decide whether a record is newer than another one of its key.
const fn newest_of(entry: &Entry) -> Newest {
    Newest {
        version: entry.version,
        end_ms: entry.end_ms,
    }
}

/// Sets the clock for versions ahead, so that the last writes of the host that has served before do
/// not beat those of this one. That host may go on writing for as long as the claim takes.
pub(crate) fn take_head_start(copies: &mut dyn Copies, now: Now) {
    if !planted::is(Bug::NoHeadStart) {
        copies.observe(stamp_at(now.wall_ms.saturating_add(HEAD_START_MS)));
    }
}

/// The head start covers clocks that differ by less than this.
const HEAD_START_MS: u64 = 500;

const PAGE_ENTRIES_MAX: usize = 2_048;

/// The end of a tombstone that has long ended.
pub(super) const LONG_AGO_MS: u64 = 1;

#[cfg(test)]
mod tests {
    use storage::shard::{Shard, ShardConfig};

    use super::*;

    /// Regression: one page walked through all flushed records of a slot.
    #[test]
    fn pages_among_flushed_records_end_early_and_miss_no_other_record() {
        let mut shard = Shard::new(ShardConfig {
            memory_max: 1 << 30,
            tombstone_age_ms: 60_000,
            seed: 1,
        });
        let (key, now) = (
            |number| Key::from_name(format!("{{t}}{number}")),
            Now::at_ms(1_000),
        );
        let (slot, version) = (key(0).slot(), |stamp| Version { stamp, source: 1 });
        let old = (0..50_000).map(|it| Record::new(key(it), version(1), 0, b"v"));
        let tombstone = Record::tombstone(Key::flush_tombstone(slot, 0), version(2), 60_000);
        let new = (0..50).map(|it| Record::new(key(it * 1_000), version(3), 0, b"v"));
        for record in old.chain([tombstone]).chain(new) {
            shard.apply(&record, None, now).unwrap();
        }
        let (mut after, mut pages, mut found) = (None, 0, 0);
        while let Response::Listed { entries, is_last } = list(slot, after, now.wall_ms, &shard) {
            pages += 1;
            found += entries
                .iter()
                .filter(|it| !is_expired(it.end_ms, now.wall_ms))
                .count();
            if is_last {
                break;
            }
            after = Some(entries.last().unwrap().key);
        }
        assert!(pages > 3 && found == 51, "{found} in {pages} pages");
    }
}
