//! Compares, lists and copies the records of a slot. Records that have ended at the asking host's
//! time are left out everywhere, so that it does not matter when a host removes them.

use proto::key::Key;
use proto::message::copies::{Copied, Entry};
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::stamp_at;
use storage::store::copied::{copy_of, entry_of, record_of};
use storage::store::record::is_expired;
use storage::store::{KeyRange, Newest};

use crate::copies::Copies;
use crate::wire;

/// The first records of a range in the order of their keys, and the bound up to which these are
/// all. Before the end of the range, that bound is the key of the last one.
pub(crate) fn page(
    slot: Slot,
    (mut after, last): KeyRange,
    at_ms: u64,
    copies: &dyn Copies,
) -> (Vec<Entry>, Option<Key>) {
    let mut entries = Vec::new();
    loop {
        after = copies.walk_from(slot, after, &mut |record| {
            if !is_expired(record.end_ms, at_ms) && last.is_none_or(|last| record.key <= last) {
                entries.push(entry_of(record));
            }
        });
        if after.is_none() || last.is_some() && after >= last || entries.len() > PAGE_ENTRIES_MAX {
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

/// This host's records of the listed keys.
pub(crate) fn counterparts(
    slot: Slot,
    listed: &[Entry],
    at_ms: u64,
    copies: &dyn Copies,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    for entry in listed {
        copies.find(slot, &entry.key, &mut |record| {
            entries.push(entry_of(record));
        });
    }
    entries.retain(|entry| !is_expired(entry.end_ms, at_ms));
    entries
}

/// The records of the first keys, as many as one message may have, but at least one. Also returns
/// the number of keys that this covers. `absent` may give a record for a key that has none.
pub(crate) fn fetch(
    slot: Slot,
    keys: &[Key],
    absent: fn(Key) -> Option<Copied>,
    copies: &dyn Copies,
) -> (Vec<Copied>, usize) {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for (used, key) in keys.iter().enumerate() {
        let mut found = None;
        copies.find(slot, key, &mut |record| found = Some(copy_of(record)));
        let Some(copied) = found.or_else(|| absent(*key)) else {
            continue;
        };
        bytes += wire::size(&record_of(&copied));
        if bytes > FETCH_BYTES_MAX && !records.is_empty() {
            return (records, used);
        }
        records.push(copied);
    }
    (records, keys.len())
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

/// The most bytes of records in a message, unless a single one is longer.
const FETCH_BYTES_MAX: usize = 120 * 1024;
