//! The writes in flight: records that are appended to the log but not committed yet, in the order
//! of their lsns, and the last one of each key.
//!
//! The last writes are in a small hash table with linear probing. It uses the hash that the store
//! has computed already, which has a secret seed. A search costs nothing while no write is in
//! flight, and a few nanoseconds otherwise.

use std::collections::VecDeque;

use proto::key::Key;
use proto::slot::Slot as KeySlot;
use proto::version::Version;

use crate::engine::store::{Before, Newest, Probe, Promise};
use crate::engine::wal::names::Lsn;

/// The writes in flight of a shard, in the order of their lsns.
#[derive(Debug)]
pub(super) struct InFlight {
    /// The hash table. Its length is a power of two, and at most half of the slots are in use.
    slots: Vec<Slot>,
    keys: usize,
    writes: VecDeque<Write>,
}

/// A write in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) lsn: Lsn,
    /// Whether it has removed all records of the slot. It then has no key.
    pub(super) drops_slot: bool,
    pub(super) probe: Probe,
    pub(super) key: Key,
    /// The slot of the key, if it was computed already.
    pub(super) slot: Option<KeySlot>,
    pub(super) newest: Newest,
    /// The memory promised for a value; `None` for a tombstone.
    pub(super) promise: Option<Promise>,
}

/// The last write of a key that is in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Last {
    pub(crate) lsn: Lsn,
    /// Whether it is a tombstone.
    pub(crate) is_delete: bool,
    pub(super) newest: Newest,
    /// The record that the next write of the key will replace.
    pub(super) before: Before,
}

/// A slot of the hash table: a key with writes in flight, or nothing.
#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u64,
    key: Key,
    lsn: Lsn,
    /// The number of the key's writes in flight; 0 if the slot is free.
    writes: u32,
    /// Bytes of the last write's record after its head; [`DELETED`] for a tombstone.
    body_bytes: u32,
    newest: Newest,
}

impl InFlight {
    /// No writes.
    pub(super) fn new() -> Self {
        Self {
            slots: vec![Slot::FREE; SLOTS_MIN],
            keys: 0,
            writes: VecDeque::new(),
        }
    }

    /// The number of writes in flight.
    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    /// The lsn of the last write in flight.
    pub(super) fn last_lsn(&self) -> Option<Lsn> {
        self.writes.back().map(|write| write.lsn)
    }

    /// The places in the store of the first `count` writes.
    pub(super) fn first(&mut self, count: usize) -> impl Iterator<Item = &mut Probe> {
        let writes = self.writes.iter_mut().take(count);
        writes.map(|write| &mut write.probe)
    }

    /// Whether a write of `key` is in flight.
    #[inline]
    pub(super) fn contains(&self, hash: u64, key: &Key) -> bool {
        self.keys != 0 && self.find(hash, key).is_some()
    }

    /// The last write of `key` in flight.
    #[inline]
    pub(super) fn last(&self, hash: u64, key: &Key) -> Option<Last> {
        if self.keys == 0 {
            return None;
        }
        let slot = &self.slots[self.find(hash, key)?];
        let is_delete = slot.body_bytes == DELETED;
        Some(Last {
            lsn: slot.lsn,
            is_delete,
            newest: slot.newest,
            before: if is_delete {
                Before::Deleted
            } else {
                Before::Put(slot.body_bytes)
            },
        })
    }

    /// Adds a write that was appended. Its lsn must be higher than all others.
    pub(super) fn push(&mut self, write: Write) {
        let last = self.writes.back().map_or(Lsn(0), |last| last.lsn);
        assert!(last < write.lsn, "lsns ascend");
        self.writes.push_back(write);
        self.enter(&write);
    }

    /// Whether a write of a key in this slot is in flight.
    pub(super) fn has_slot(&self, slot: KeySlot) -> bool {
        let of = |write: &Write| write.slot.unwrap_or_else(|| write.key.slot());
        self.writes.iter().any(|write| of(write) == slot)
    }

    /// Adds the removal of a slot that was appended.
    pub(super) fn push_drop(&mut self, lsn: Lsn, slot: KeySlot) {
        self.push(Write {
            lsn,
            drops_slot: true,
            probe: Probe::of(0),
            key: Slot::FREE.key,
            slot: Some(slot),
            newest: Slot::FREE.newest,
            promise: None,
        });
    }

    /// Removes the first write, which the log has committed.
    pub(super) fn pop(&mut self) -> Option<Write> {
        let write = self.writes.pop_front()?;
        if write.drops_slot {
            return Some(write);
        }
        let at = self.find(write.probe.hash(), &write.key);
        let at = at.expect("a write in flight has its key in the table");
        self.slots[at].writes -= 1;
        if self.slots[at].writes == 0 {
            self.vacate(at);
        }
        Some(write)
    }

    /// Removes the writes from `from` on, and passes each to `forgotten`.
    pub(super) fn drop_from(&mut self, from: Lsn, mut forgotten: impl FnMut(&Write)) {
        let kept = self.writes.partition_point(|write| write.lsn < from);
        self.writes
            .drain(kept..)
            .for_each(|write| forgotten(&write));
        // Build the table again from the remaining writes, to find the last one of each key. That
        // is slow, but only a full or broken disk causes it.
        self.slots.fill(Slot::FREE);
        self.keys = 0;
        let writes = std::mem::take(&mut self.writes);
        writes.iter().for_each(|write| self.enter(write));
        self.writes = writes;
    }

    fn enter(&mut self, write: &Write) {
        if write.drops_slot {
            return;
        }
        if (self.keys + 1) * 2 > self.slots.len() {
            self.grow();
        }
        let mut at = self.home(write.probe.hash());
        while self.slots[at].writes != 0 && !self.slots[at].is_of(write.probe.hash(), &write.key) {
            at = self.after(at);
        }
        let slot = &mut self.slots[at];
        self.keys += usize::from(slot.writes == 0);
        *slot = Slot {
            hash: write.probe.hash(),
            key: write.key,
            lsn: write.lsn,
            writes: slot.writes + 1,
            body_bytes: write.promise.map_or(DELETED, Promise::body_bytes),
            newest: write.newest,
        };
    }

    #[inline]
    fn find(&self, hash: u64, key: &Key) -> Option<usize> {
        let mut at = self.home(hash);
        loop {
            let slot = &self.slots[at];
            if slot.writes == 0 {
                return None;
            }
            if slot.is_of(hash, key) {
                return Some(at);
            }
            at = self.after(at);
        }
    }

    /// Frees a slot, and moves later entries forward so that no search stops at the gap.
    fn vacate(&mut self, at: usize) {
        let mask = self.slots.len() - 1;
        let (mut hole, mut next) = (at, self.after(at));
        while self.slots[next].writes != 0 {
            let home = self.home(self.slots[next].hash);
            let is_between = next.wrapping_sub(home) & mask < next.wrapping_sub(hole) & mask;
            if !is_between {
                self.slots[hole] = self.slots[next];
                hole = next;
            }
            next = self.after(next);
        }
        self.slots[hole] = Slot::FREE;
        self.keys -= 1;
    }

    fn grow(&mut self) {
        let wider = vec![Slot::FREE; self.slots.len() * 2];
        let slots = std::mem::replace(&mut self.slots, wider);
        for slot in slots.into_iter().filter(|slot| slot.writes != 0) {
            let mut at = self.home(slot.hash);
            while self.slots[at].writes != 0 {
                at = self.after(at);
            }
            self.slots[at] = slot;
        }
    }

    #[inline]
    fn home(&self, hash: u64) -> usize {
        usize::try_from(hash & (self.slots.len() as u64 - 1)).unwrap_or(0)
    }

    #[inline]
    fn after(&self, at: usize) -> usize {
        (at + 1) & (self.slots.len() - 1)
    }
}

impl Slot {
    const FREE: Self = Self {
        hash: 0,
        key: Key::from_bytes([0; 32]),
        lsn: Lsn(0),
        writes: 0,
        body_bytes: 0,
        newest: Newest {
            version: Version {
                stamp: 0,
                source: 0,
            },
            end_ms: 0,
        },
    };

    #[inline]
    fn is_of(&self, hash: u64, key: &Key) -> bool {
        self.hash == hash && self.key == *key
    }
}

/// The least number of slots: 5 KiB.
const SLOTS_MIN: usize = 64;

/// The `body_bytes` of a tombstone. No record is that long.
const DELETED: u32 = u32::MAX;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::engine::store::record::Record;

    fn key(tag: u64) -> Key {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&tag.to_le_bytes());
        Key::from_bytes(bytes)
    }

    /// Few hashes, so that keys share them and slots lie in long rows.
    fn write(lsn: u64, tag: u64) -> Write {
        Write {
            lsn: Lsn(lsn),
            drops_slot: false,
            probe: Probe::of(tag / 3 * 5),
            key: key(tag),
            slot: None,
            newest: Newest::of(&Record::tombstone(key(tag), Version::default(), lsn)),
            promise: None,
        }
    }

    fn last(in_flight: &InFlight, tag: u64) -> Option<u64> {
        let write = write(0, tag);
        let last = in_flight
            .last(write.probe.hash(), &write.key)
            .map(|last| last.lsn.0);
        assert_eq!(
            in_flight.contains(write.probe.hash(), &write.key),
            last.is_some()
        );
        last
    }

    fn agrees(in_flight: &InFlight, model: &VecDeque<Write>, tags: u64) {
        let mut lasts = BTreeMap::new();
        for write in model {
            lasts.insert(write.key, write.lsn.0);
        }
        for tag in 0..tags {
            assert_eq!(
                last(in_flight, tag),
                lasts.get(&key(tag)).copied(),
                "key {tag}"
            );
        }
        assert_eq!(in_flight.len(), model.len());
        assert_eq!(in_flight.keys, lasts.len());
    }

    #[test]
    fn it_agrees_with_a_model() {
        let (mut in_flight, mut model) = (InFlight::new(), VecDeque::new());
        let (tags, mut lsn, mut dice) = (300, 0, 1u64);
        for _ in 0..6_000 {
            dice = dice
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let roll = dice >> 33;
            match roll % 16 {
                0 => {
                    let from = u64::saturating_sub(lsn, roll / 16 % 40);
                    let mut forgotten = Vec::new();
                    in_flight.drop_from(Lsn(from), |write| forgotten.push(write.lsn.0));
                    let kept = model.partition_point(|write: &Write| write.lsn.0 < from);
                    let want: Vec<u64> = model.drain(kept..).map(|write| write.lsn.0).collect();
                    assert_eq!(forgotten, want);
                    agrees(&in_flight, &model, tags);
                }
                1..=7 => {
                    let popped = in_flight.pop().map(|write| write.lsn);
                    assert_eq!(popped, model.pop_front().map(|write| write.lsn));
                }
                _ => {
                    lsn += 1 + roll / 16 % 3;
                    let write = write(lsn, roll / 64 % tags);
                    in_flight.push(write);
                    model.push_back(write);
                }
            }
        }
        agrees(&in_flight, &model, tags);
        while in_flight.pop().is_some() {}
        agrees(&in_flight, &VecDeque::new(), tags);
    }

    #[test]
    fn the_last_write_says_what_the_next_one_finds() {
        let mut in_flight = InFlight::new();
        in_flight.push(write(4, 1));
        let found = in_flight.last(write(0, 1).probe.hash(), &key(1));
        let want = Last {
            lsn: Lsn(4),
            is_delete: true,
            newest: write(4, 1).newest,
            before: Before::Deleted,
        };
        assert_eq!(found, Some(want));
    }
}
