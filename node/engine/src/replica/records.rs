//! Compares, lists and copies the records of a slot. Records that have ended at the asking host's
//! time are left out everywhere, so that it does not matter when a host removes them.

use std::collections::BTreeMap;

use proto::key::{KEY_BYTES, Key};
use proto::message::copies::{Copied, Entry};
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::stamp_at;
use xxhash_rust::xxh3::xxh3_64;

use super::Copies;
use super::message::{copy_of, entry_of, newest_of};
use crate::store::record::{Record, is_expired};

/// Visits the records of a slot that have not ended at `at_ms`.
fn walk(slot: Slot, at_ms: u64, copies: &impl Copies, mut visit: impl FnMut(&Record<'_>)) {
    copies.walk(slot, &mut |record| {
        if !is_expired(record.end_ms, at_ms) {
            visit(record);
        }
    });
}

/// A number that is equal for equal copies.
pub(super) fn digest(slot: Slot, at_ms: u64, copies: &impl Copies) -> u64 {
    let mut sum = 0u64;
    walk(slot, at_ms, copies, |record| {
        let mut bytes = [0; KEY_BYTES + 24];
        let fields = [record.version.stamp, record.version.source, record.end_ms];
        bytes[..KEY_BYTES].copy_from_slice(record.key.as_bytes());
        for (place, field) in bytes[KEY_BYTES..].chunks_mut(8).zip(fields) {
            place.copy_from_slice(&field.to_le_bytes());
        }
        sum = sum.wrapping_add(xxh3_64(&bytes));
    });
    sum
}

/// The digest with which a host offers its copy. While records are on their way to its disk, the
/// digest differs from that of every copy. So the serving host compares the records, which waits
/// for the disk, before it releases them.
pub(super) fn digest_to_offer(slot: Slot, at_ms: u64, copies: &impl Copies) -> u64 {
    let unseen = copies.is_storing(slot).then(|| copies.appended().0);
    digest(slot, at_ms, copies).wrapping_add(unseen.unwrap_or(0))
}

/// The first records after a key, and whether these are the last ones.
pub(super) fn page(
    slot: Slot,
    after: Option<Key>,
    at_ms: u64,
    copies: &impl Copies,
) -> (Vec<Entry>, bool) {
    let entries = between(slot, (after, None), at_ms, copies);
    let is_last = entries.len() <= PAGE_ENTRIES_MAX;
    let first = entries.into_values().take(PAGE_ENTRIES_MAX);
    (first.collect(), is_last)
}

/// The records of these keys, as many as one message may have, but at least one.
pub(super) fn fetch(slot: Slot, keys: &[Key], copies: &impl Copies) -> Vec<Copied> {
    let mut wanted = keys.to_vec();
    wanted.sort_unstable();
    let mut records = Vec::new();
    let mut bytes = 0;
    copies.walk(slot, &mut |record| {
        let size = size(record);
        let fits = records.is_empty() || bytes + size <= FETCH_BYTES_MAX;
        if fits && wanted.binary_search(&record.key).is_ok() {
            bytes += size;
            records.push(copy_of(record));
        }
    });
    records
}

/// The bytes of a record in a message.
pub(super) fn size(record: &Record<'_>) -> usize {
    record.content_bytes() + RECORD_BYTES
}

/// The records whose keys are after the first bound, and not after the second one.
pub(super) fn between(
    slot: Slot,
    (after, last): (Option<Key>, Option<Key>),
    at_ms: u64,
    copies: &impl Copies,
) -> BTreeMap<Key, Entry> {
    let mut entries = BTreeMap::new();
    walk(slot, at_ms, copies, |record| {
        let is_after = after.is_none_or(|after| record.key > after);
        if is_after && last.is_none_or(|last| record.key <= last) {
            entries.insert(record.key, entry_of(record));
        }
    });
    entries
}

/// The keys of which `one` has a newer record than `other`, or the same one with a later end.
pub(super) fn newer<'a>(
    one: &'a BTreeMap<Key, Entry>,
    other: &'a BTreeMap<Key, Entry>,
) -> impl Iterator<Item = Key> + 'a {
    let newer = one.values().filter(move |entry| {
        let other = other.get(&entry.key);
        let is_newer = |other: &Entry| {
            !newest_of(other).outranks(&newest_of(entry)) && !planted::is(Bug::FirstCopyKept)
        };
        other.is_none_or(is_newer)
    });
    newer.map(|entry| entry.key)
}

/// Sets the clock for versions ahead, so that the last writes of the host that has served before do
/// not beat those of this one. That host may go on writing for as long as the claim takes.
pub(super) fn take_head_start(copies: &mut impl Copies, now: Now) {
    if !planted::is(Bug::NoHeadStart) {
        copies.observe(stamp_at(now.wall_ms.saturating_add(HEAD_START_MS)));
    }
}

/// The head start covers clocks that differ by less than this.
const HEAD_START_MS: u64 = 500;

/// The most entries in a page of a list.
const PAGE_ENTRIES_MAX: usize = 2_048;

/// The most bytes of records in a message, unless a single one is longer.
const FETCH_BYTES_MAX: usize = 120 * 1024;

/// Bytes of a record in a message besides its value.
const RECORD_BYTES: usize = KEY_BYTES + 40;
