//! Floors stand in for the tombstones that a cache has no memory for.
//!
//! A copy's floor is the greatest stamp of a tombstone that it has dropped while it had
//! all records. If the copy has no record of a key, a value up to the floor was deleted. A wrong
//! guess only evicts a value, so the rule applies to those values that the policy may evict.

use std::collections::BTreeMap;

use proto::mark::Standing;
use proto::message::copies::{Copied, Entry};
use proto::slot::{Slot, SlotSet};
use proto::version::Version;

use super::Copies;
use super::context::Context;
use super::slots::Slots;
use crate::store::Eviction;
use crate::store::record::Record;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Floors {
    pub(super) eviction: Eviction,
    /// The slots that were live at the last look. Before the first, the log speaks for all of its groups.
    live: Option<SlotSet>,
    /// The floors that have changed since the start.
    exact: BTreeMap<Slot, u64>,
    /// The log gets this bound of all floors, so that many slots have equal standings.
    bound: u64,
}

impl Floors {
    /// Logs the floors that have risen.
    pub(super) fn log(&mut self, slots: &Slots, copies: &mut impl Copies) {
        let live: SlotSet = slots
            .iter()
            .filter(|(_, it)| it.follower.is_live())
            .map(|(slot, _)| slot)
            .collect();
        let mut unlogged = Vec::new();
        for (slot, _) in slots.iter() {
            let (floor, standing) = (copies.dropped_stamp(slot), copies.standing(slot));
            let is_complete = || {
                self.live.as_ref().map_or_else(
                    || standing.is_member(),
                    |it| it.contains(slot) || live.contains(slot),
                )
            };
            if floor > 0
                && !standing.is_void
                && is_complete()
                && self.raise(slot, floor, standing.floor)
            {
                unlogged.push(slot);
            }
        }
        for slot in unlogged {
            copies.set_standing(
                slot,
                Standing {
                    floor: self.bound,
                    ..copies.standing(slot).clone()
                },
            );
        }
        self.live = Some(live);
    }

    /// The copy is removed.
    pub(super) fn clear(&mut self, slot: Slot) {
        self.exact.remove(&slot);
    }

    /// Returns whether the log has a lower floor.
    fn raise(&mut self, slot: Slot, floor: u64, logged: u64) -> bool {
        let exact = self.exact.entry(slot).or_insert(logged);
        (*exact, self.bound) = (floor.max(*exact), floor.max(self.bound));
        floor > logged
    }
}

/// The floor of this host's copy, if it has one.
pub(super) fn own(cx: &Context<'_>) -> Option<u64> {
    let (floors, standing) = (&cx.host.floors.0, cx.standing());
    if floors.eviction == Eviction::None {
        return None;
    }
    let is_rising =
        !standing.is_void && floors.live.as_ref().is_some_and(|it| it.contains(cx.slot));
    let floor = floors
        .exact
        .get(&cx.slot)
        .copied()
        .unwrap_or(standing.floor);
    Some(floor.max(if is_rising {
        cx.copies.dropped_stamp(cx.slot)
    } else {
        0
    }))
    .filter(|it| *it > 0)
}

/// This copy has all records of one with this floor.
pub(super) fn inherit(floor: u64, cx: &mut Context<'_>) {
    let logged = cx.standing().floor;
    if floor > 0 && cx.host.floors.0.raise(cx.slot, floor, logged) {
        let bound = cx.host.floors.0.bound;
        cx.log(|standing| standing.floor = bound);
    }
}

/// Whether this host has once had another one's record, or a later one, and has dropped its tombstone.
pub(super) fn has_forgotten(record: &Record<'_>, cx: &Context<'_>) -> bool {
    own(cx).is_some_and(|floor| {
        let mut has_any = cx.copies.is_writing(&record.key);
        cx.copies
            .find(cx.slot, &record.key, &mut |_| has_any = true);
        !has_any
            && record.version.stamp <= floor
            && cx.host.floors.0.eviction.may_evict(record.expiry_ms)
    })
}

/// Tombstones for the own values that a copy with this floor has forgotten. Both lists cover the same keys.
pub(super) fn forgotten_by(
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
        cx.copies.find(cx.slot, &entry.key, &mut |record| {
            if cx.host.floors.0.eviction.may_evict(record.expiry_ms) {
                tombstones.extend(tombstone_of(record));
            }
        });
    }
    tombstones
}

/// The tombstone that hides this value and no later one. The shard gives it its end.
pub(super) fn tombstone_of(record: &Record<'_>) -> Option<Copied> {
    let version = Version {
        source: record.version.source.saturating_add(1),
        ..record.version
    };
    record
        .value
        .map(|_| super::message::copy_of(&Record::tombstone(record.key, version, 1)))
}
