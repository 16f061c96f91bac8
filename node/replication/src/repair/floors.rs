//! Floors stand in for the tombstones that a cache has no memory for. Without them, a merge with an older copy would
//! bring deleted values back.
//!
//! A copy's floor is the greatest stamp of a tombstone that it has dropped while it had
//! all records. If the copy has no record of a key, a value up to the floor was deleted: the copy has *forgotten* it. A
//! wrong guess only evicts a value, so the rule applies to those values that the policy may evict. A floor of 0 is
//! none.
//!
//! `has_forgotten` applies this host's floor to the records of another host, and `forgotten_by` applies the other
//! host's floor to the own ones.

use proto::message::ReplyTo;
use proto::message::copies::Response;
use proto::message::copies::{Copied, Entry};
use proto::version::Version;
use storage::store::Eviction;
use storage::store::copied::copy_of;
use storage::store::record::Record;

use super::records::LONG_AGO_MS;
use crate::host::context::Context;

/// Sends the floor of this host's copy. Call this before `Held` or `Listed`, which the receiver judges by that floor.
pub(crate) fn tell(to: ReplyTo, cx: &mut Context<'_>) {
    if let Some(floor) = own(cx) {
        cx.reply(to, Response::Floor(floor));
    }
}

/// The floor of this host's copy, if it has one.
pub(crate) fn own(cx: &Context<'_>) -> Option<u64> {
    let (floors, hard_state) = (&cx.host.floors.0, cx.hard_state());
    if floors.eviction == Eviction::None {
        return None;
    }
    // The tombstones that were dropped since the floors were last logged count only if the copy was complete then. An
    // incomplete copy lacks keys that were never deleted.
    let is_rising =
        !hard_state.is_void && floors.live.as_ref().is_some_and(|it| it.contains(cx.slot));
    // The logged floor may be higher than the exact one, because it is a bound for all slots of the shard.
    let floor = floors
        .exact
        .get(&cx.slot)
        .copied()
        .unwrap_or(hard_state.floor);
    Some(floor.max(if is_rising {
        cx.copies.dropped_stamp(cx.slot)
    } else {
        0
    }))
    .filter(|it| *it > 0)
}

/// Raises this copy's floor. Call this only when the copy has all records of one with that floor.
pub(crate) fn inherit(floor: u64, cx: &mut Context<'_>) {
    let logged = cx.hard_state().floor;
    if floor > 0 && cx.host.floors.0.raise(cx.slot, floor, logged) {
        let bound = cx.host.floors.0.bound;
        cx.log(|hard_state| hard_state.floor = bound);
    }
}

/// Whether this host takes the `record` of another host for deleted, by a tombstone that it has dropped since.
pub(crate) fn has_forgotten(record: &Record<'_>, cx: &Context<'_>) -> bool {
    own(cx).is_some_and(|floor| {
        // `find` does not see a record that is on its way to the disk.
        let mut has_any = cx.copies.is_writing(&record.key);
        cx.copies.find(&record.key, &mut |_| has_any = true);
        !has_any
            && record.version.stamp <= floor
            && cx.host.floors.0.eviction.may_evict(record.expiry_ms)
    })
}

/// Tombstones for the `own` values that another copy with this floor has forgotten. That copy has `listed` its records
/// of the same range of keys, in ascending order.
pub(crate) fn forgotten_by(
    floor: u64,
    listed: &[Entry],
    own: &[Entry],
    cx: &Context<'_>,
) -> Vec<Copied> {
    let mut tombstones = Vec::new();
    for entry in own.iter().filter(|own| {
        floor > 0
            && own.version.stamp <= floor
            && listed.binary_search_by_key(&own.key, |it| it.key).is_err()
    }) {
        cx.copies.find(&entry.key, &mut |record| {
            if cx.host.floors.0.eviction.may_evict(record.expiry_ms) {
                tombstones.extend(tombstone_of(record));
            }
        });
    }
    tombstones
}

/// The tombstone that hides this value and no later one, because it has the very next version. A tombstone needs none.
/// Its end is a placeholder, which the shard extends when the tombstone replaces the value (`Record::replacing`).
pub(crate) fn tombstone_of(record: &Record<'_>) -> Option<Copied> {
    let version = Version {
        source: record.version.source.saturating_add(1),
        ..record.version
    };
    record
        .value
        .map(|_| copy_of(&Record::tombstone(record.key, version, LONG_AGO_MS)))
}
