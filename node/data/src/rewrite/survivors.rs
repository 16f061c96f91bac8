//! Collects the records to keep: the newest one of every key, unless it is no longer needed. Each
//! record goes into the store of its new shard.

use std::time::Duration;

use proto::slot::Slot;
use proto::time::Now;
use storage::shard::{end_replay, extended, replay_limit, restore, second_pass};
use storage::store::record::Record;
use storage::store::{Store, StoreLimits};
use storage::wal::entry::Entry;
use storage::wal::hard_state::EncodedHardState;
use storage::wal::names::{FileName, SegmentNumber};
use storage::wal::recovery::RecoveryError;

use crate::hard_states::HardStates;
use crate::pool;

pub(crate) struct Survivors {
    stores: Vec<Store>,
    /// The equal part of each store.
    memory_max: u64,
    hard_states: HardStates,
    /// The greatest version stamp seen.
    stamp: u64,
    now: Now,
    /// The shards and files with deltas whose base a salvage has not found.
    pub(super) lost: Vec<(u16, FileName)>,
}

impl Survivors {
    /// No records yet, for `shards` shards with `memory_max` bytes in total. `seed` is secret.
    pub(crate) fn new(shards: u8, memory_max: u64, seed: u64, now: Now) -> Self {
        let shards = shards.max(1);
        let memory_max = memory_max / u64::from(shards);
        let lender = pool::lender(shards);
        let store = |shard| {
            let mut store = Store::new(
                StoreLimits {
                    memory_max: extended(memory_max),
                },
                seed.wrapping_add(u64::from(shard)),
            );
            if let Some(lender) = lender.clone() {
                store.join_pool(shard, lender, 0, true);
            }
            store
        };
        Self {
            stores: (0..shards).map(store).collect(),
            memory_max,
            hard_states: HardStates::default(),
            stamp: 0,
            now,
            lost: Vec::new(),
        }
    }

    /// Applies an entry of a log. The logs may be read in any order, but the entries of each
    /// one must keep theirs: an order to forget lets an older version follow.
    pub(crate) fn apply(&mut self, entry: &Entry<'_>) -> Result<(), String> {
        self.hard_states.apply(entry);
        let shards = self.stores.len();
        let only = |slot| shard_of(slot, shards)..shard_of(slot, shards) + 1;
        let concerned = match entry {
            Entry::Commit(commit) => {
                self.observe(commit.stamp);
                return Ok(());
            }
            Entry::HardState(_) => 0..shards,
            Entry::Record(record) => only(record.key.slot()),
            Entry::DroppedSlot(slot) => only(*slot),
        };
        self.stores[concerned]
            .iter_mut()
            .try_for_each(|store| {
                store.tend_loan(0, self.now.mono);
                let mut put = |store: &mut _| {
                    restore(
                        store,
                        &mut self.stamp,
                        SegmentNumber(0),
                        &[*entry],
                        false,
                        self.now,
                    )
                };
                put(store).or_else(|error| match replay_limit::raise(store, self.memory_max) {
                    true => put(store),
                    false => Err(error),
                })
            })
            .map_err(|error| error.to_string())
    }

    /// Applies an entry of format 1. Nodes of that format kept their records when a key got another
    /// owner. So a deleted or expired value leaves a tombstone, which hides such older records.
    pub(crate) fn migrate(
        &mut self,
        entry: &Entry<'_>,
        tombstone_age: Duration,
    ) -> Result<(), String> {
        match entry {
            Entry::Record(record) if record.is_forget() => self.apply(entry),
            Entry::Record(record) if record.shown(self.now.wall_ms).is_none() => {
                let end_ms = self.now.wall_ms + tombstone_age.as_secs() * 1_000;
                let tombstone = Record::tombstone(record.key, record.version, end_ms);
                // A later delta may prolong the value, and a flush tombstone has its effect however old it is.
                if record.value.is_some() || record.key.flushed_database().is_some() {
                    self.apply(entry)?;
                }
                self.apply(&Entry::Record(tombstone))
            }
            _ => self.apply(entry),
        }
    }

    /// Call this before a log that can be read twice.
    pub(super) fn allow_second_pass(&mut self) {
        self.stores.iter_mut().for_each(second_pass::allow);
    }

    /// Returns whether [`Survivors::apply_again`] has to get all entries of that log.
    pub(super) fn begin_second_pass(&mut self) -> bool {
        let mut is_needed = false;
        for store in &mut self.stores {
            if second_pass::begin(store, self.now) {
                replay_limit::raise(store, self.memory_max);
                is_needed = true;
            }
        }
        is_needed
    }

    pub(super) fn apply_again(&mut self, entry: &Entry<'_>) -> Result<(), String> {
        let Entry::Record(record) = entry else {
            return Ok(());
        };
        let shard = shard_of(record.key.slot(), self.stores.len());
        second_pass::restore(&mut self.stores[shard], record, 0, self.now)
            .map_err(|error| error.to_string())
    }

    /// Call this after the last entry of each log. It fails if the log has only deltas of a value.
    pub(crate) fn end_log(&mut self) -> Result<(), RecoveryError> {
        let ends = self
            .stores
            .iter_mut()
            .map(|it| end_replay(it, self.stamp, self.now));
        ends.fold(Ok(()), Result::and)
    }

    /// Call this after the last log. It fails if the node would not start with these records.
    pub(super) fn judge_memory(&mut self) -> Result<(), RecoveryError> {
        let has_memberships = self.hard_states.has_memberships();
        let mut stores = self.stores.iter_mut();
        stores.try_for_each(|it| replay_limit::end(it, self.memory_max, has_memberships))
    }

    pub(crate) fn observe(&mut self, stamp: u64) {
        self.stamp = self.stamp.max(stamp);
    }

    pub(crate) const fn stamp(&self) -> u64 {
        self.stamp
    }

    /// The number of values to keep, without tombstones.
    pub(crate) fn records(&self) -> u64 {
        self.stores.iter().map(Store::len).sum()
    }

    /// The number of tombstones to keep: they are written as well.
    pub(crate) fn tombstones(&self) -> u64 {
        self.stores.iter().map(Store::tombstones).sum()
    }

    /// The entries with the hard states and ranks of a new shard's slots.
    pub(crate) fn hard_states(&self, shard: u16) -> Vec<EncodedHardState> {
        self.hard_states
            .entries(|slot| shard_of(slot, self.stores.len()) == usize::from(shard))
    }

    pub(crate) fn stores(&self) -> &[Store] {
        &self.stores
    }

    /// The time that decides which records have expired.
    pub(crate) const fn now(&self) -> Now {
        self.now
    }
}

fn shard_of(slot: Slot, shards: usize) -> usize {
    usize::from(slot.shard(u8::try_from(shards).unwrap_or(u8::MAX)))
}

#[cfg(test)]
mod tests {
    use proto::key::Key;
    use proto::label::Kind;
    use proto::version::Version;
    use storage::store::delta::Delta;
    use storage::store::record::RecordRef;

    use super::*;

    const NOW_MS: u64 = 1_000_000;

    fn survivors(shards: u8) -> Survivors {
        Survivors::new(shards, u64::MAX, 7, Now::at_ms(NOW_MS))
    }

    fn key(tag: u8) -> Key {
        Key::from_bytes([tag; 32])
    }

    const fn version(stamp: u64) -> Version {
        Version { stamp, source: 1 }
    }

    fn put(tag: u8, stamp: u64, expiry_ms: u64) -> Entry<'static> {
        Entry::Record(Record::new(key(tag), version(stamp), expiry_ms, b"value"))
    }

    fn delete(tag: u8, stamp: u64) -> Entry<'static> {
        Entry::Record(Record::tombstone(key(tag), version(stamp), NOW_MS + 9))
    }

    /// The record of a key that survives.
    fn found(survivors: &Survivors, tag: u8) -> Option<RecordRef<'_>> {
        let stores = survivors.stores();
        stores[shard_of(key(tag).slot(), stores.len())].get(&key(tag), NOW_MS)
    }

    #[test]
    fn a_second_pass_finds_the_prolonged_values_of_each_shard() {
        let mut survivors = Survivors::new(2, 1 << 20, 7, Now::at_ms(NOW_MS));
        let long = vec![7; 20_000];
        let change = Delta::encode(version(1), (Kind::String, long.len()), [(0, &b"x"[..])]);
        let bases = (0..=u8::MAX).map(|tag| Record::new(key(tag), version(1), 9, &long));
        let deltas = (1..9).map(|tag| Record {
            kind: Kind::Hash,
            ..Record::new(key(tag), version(2), 0, &change)
        });
        let log = Vec::from_iter(bases.chain(deltas).map(Entry::Record));
        survivors.allow_second_pass();
        log.iter().try_for_each(|it| survivors.apply(it)).unwrap();
        assert!(survivors.begin_second_pass());
        log.iter()
            .try_for_each(|it| survivors.apply_again(it))
            .unwrap();
        survivors.end_log().unwrap();
        assert_eq!(survivors.records(), 8);
        for tag in 1..9 {
            assert!(found(&survivors, tag).unwrap().value == [b"x", &long[1..]].concat());
        }
    }

    /// The stamp of the version of key 1 that is left after these entries.
    fn left(entries: &[Entry<'_>]) -> Option<u64> {
        let mut survivors = survivors(3);
        for entry in entries {
            survivors.apply(entry).unwrap();
        }
        found(&survivors, 1).map(|record| record.version.stamp)
    }

    #[test]
    fn the_newest_version_wins_in_whatever_order_logs_are_read() {
        let (old, new) = (put(1, 5, 0), put(1, 6, 0));
        assert_eq!(left(&[old, new]), Some(6));
        assert_eq!(left(&[new, old]), Some(6));
        for end in [delete(1, 7), put(1, 7, NOW_MS)] {
            assert_eq!(left(&[old, new, end]), None);
            assert_eq!(left(&[end, old, new]), None);
            assert_eq!(left(&[old, end, new]), None);
            assert_eq!(left(&[old, end, put(1, 8, 0)]), Some(8));
            assert_eq!(left(&[put(1, 8, 0), end, old]), Some(8));
            assert_eq!(left(&[end, put(1, 8, 0), old, end]), Some(8));
        }
    }

    #[test]
    fn records_go_to_the_shard_of_their_key_and_stamps_are_kept() {
        let mut survivors = survivors(5);
        for tag in 0..100 {
            survivors
                .apply(&put(tag, u64::from(tag), NOW_MS + 1))
                .unwrap();
        }
        survivors.apply(&delete(200, 777)).unwrap();
        for tag in 0..100 {
            let record = found(&survivors, tag).unwrap();
            assert_eq!(record.version, version(u64::from(tag)));
            assert_eq!(record.expiry_ms, NOW_MS + 1);
        }
        assert_eq!((survivors.records(), survivors.stamp()), (100, 777));
        survivors.observe(900);
        assert_eq!(survivors.stamp(), 900);
    }

    #[test]
    fn what_does_not_fit_the_memory_is_refused() {
        // The lists of the slots take 64 KiB of each shard.
        let mut survivors = Survivors::new(2, 400_000, 7, Now::at_ms(NOW_MS));
        let full = (0..=255).find_map(|tag| survivors.apply(&put(tag, 1, 0)).err());
        assert_eq!(full, None);
        let value = vec![1; 60_000];
        let long = |tag| Entry::Record(Record::new(key(tag), version(9), 0, &value));
        let full = (0..=255).find_map(|tag| survivors.apply(&long(tag)).err());
        assert!(full.is_some_and(|words| words.contains("memory is full")));
    }
}
