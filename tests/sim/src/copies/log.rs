//! The records of one host: a shard without a store, whose disk writes end when the search says so.
//!
//! Entries become durable in their order. A hard state gets its entry only at the end of a turn or when
//! the machine flushes it, so later records can overtake it.

use std::collections::{BTreeMap, VecDeque};

use proto::key::{Key, KeyRange};
use proto::membership::HardState;
use proto::message::copies::Copied;
use proto::message::round::Generation;
use proto::planted::{self, Shortcut};
use proto::rank::Rank;
use proto::slot::{Slot, SlotSet};
use proto::time::Now;
use proto::version::Version;
use replication::Copies;
use storage::shard::{Intake, WriteError};
use storage::store::copied::{copy_of, record_of};
use storage::store::record::{Record, is_expired, is_forgotten};
use storage::store::{Newest, Probe, PutError, digest_of};
use storage::wal::log::AppendError;
use storage::wal::names::Lsn;

/// The log of a host.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Log {
    memory: State,
    disk: State,
    /// Each entry with the stamp that the log had when it was appended.
    in_flight: VecDeque<(Entry, u64)>,
    /// Entries that the log has dropped, and that a crash may still find on the disk.
    dropped: Vec<(Entry, u64)>,
    committed: Lsn,
    /// Whether the hard state and the position wait for their entries.
    is_changed: bool,
    is_raised: bool,
    /// The number of hard states that have become durable.
    hard_states_synced: u64,
    /// The changes of the tie that a probe can ask for, since the last crash.
    epoch: u64,
    /// The generation of the host's process.
    pub(super) generation: u64,
    /// Whether the memory takes no values, and whether the disk takes nothing.
    pub is_full: bool,
    is_stalled: bool,
}

/// The contents of a shard, or those that a restart would read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct State {
    records: BTreeMap<Key, Copied>,
    hard_state: HardState,
    rank: Option<Rank>,
    position: u64,
    /// The greatest stamp, also of records that are gone.
    stamp: u64,
}

/// Something that survives a crash as a whole or not at all.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Entry {
    Records(Vec<Copied>),
    HardState(HardState, Option<Rank>),
    Position(u64),
    Drop,
}

impl Log {
    /// Ends all disk writes in progress.
    pub fn sync(&mut self) {
        self.end_turn();
        while !self.in_flight.is_empty() {
            self.sync_first();
        }
    }

    /// Appends the hard state, if it has changed.
    pub(super) fn end_turn(&mut self) {
        if std::mem::take(&mut self.is_raised) {
            self.append(Entry::Position(self.memory.position));
        }
        if std::mem::take(&mut self.is_changed) {
            self.append(Entry::HardState(
                self.memory.hard_state.clone(),
                self.memory.rank,
            ));
        }
    }

    /// Ends the first disk write.
    pub(super) fn sync_first(&mut self) {
        let Some((entry, stamp)) = self.in_flight.pop_front() else {
            return;
        };
        self.committed.0 += entry.lsns();
        self.hard_states_synced += u64::from(matches!(entry, Entry::HardState(..)));
        for copied in entry.records() {
            // A restart lets the higher version win, and the memory may have dropped that one.
            if self.memory.records.remove(&copied.entry.key).is_some() {
                self.disk.records.remove(&copied.entry.key);
            }
            self.memory.put(copied);
        }
        self.disk.replay(entry, stamp);
    }

    /// Removes the records that are no longer needed at this time. Returns their latest end.
    pub fn sweep(&mut self, wall_ms: u64) -> Option<u64> {
        let ends = self.memory.records.values().map(|it| it.entry.end_ms);
        let latest = ends.filter(|end| is_forgotten(*end, wall_ms)).max()?;
        for state in [&mut self.memory, &mut self.disk] {
            state
                .records
                .retain(|_, it| !is_forgotten(it.entry.end_ms, wall_ms));
        }
        Some(latest)
    }

    /// Whether disk writes are in progress.
    #[must_use]
    pub(crate) fn is_busy(&self) -> bool {
        !self.is_stalled && (!self.in_flight.is_empty() || self.is_changed)
    }

    /// Whether a hard state waits for the end of the turn.
    pub(super) const fn is_in_turn(&self) -> bool {
        !self.is_stalled && self.is_changed
    }

    /// Whether a disk write can end while others go on.
    pub(super) fn has_backlog(&self) -> bool {
        !self.is_stalled && self.in_flight.len() + usize::from(self.is_changed) > 1
    }

    #[must_use]
    pub(crate) const fn durable_hard_state(&self) -> &HardState {
        &self.disk.hard_state
    }

    pub(super) const fn durable_rank(&self) -> Option<Rank> {
        self.disk.rank
    }

    /// The lsn of the newest record of a key, if it is on its way to the disk.
    #[must_use]
    pub fn in_flight(&self, key: &Key) -> Option<Lsn> {
        let behind = self.pending().rev().position(|it| it.entry.key == *key)?;
        Some(Lsn(self.appended().0 - behind as u64))
    }

    /// Removes all records.
    pub(crate) fn drop_all(&mut self) {
        self.sync();
        self.memory.records.clear();
        self.disk.records.clear();
    }

    /// Removes all records from the memory, if the log allows it. A crash may bring them back.
    pub(super) fn begin_drop(&mut self) {
        if !self.has_writes() && self.flush_hard_states() {
            self.memory.records.clear();
            self.append(Entry::Drop);
        }
    }

    pub(super) fn has_tombstones(&self) -> bool {
        self.memory.records.values().any(|it| it.value.is_none())
    }

    /// Drops the tombstones from the memory. A restart reads them again.
    pub(super) fn shed(&mut self) {
        self.memory.records.retain(|_, it| it.value.is_some());
    }

    /// The disk has no room. The log drops the records on their way, and keeps the hard states for later.
    pub(super) fn stall(&mut self) {
        self.dropped = self.in_flight.iter().cloned().collect();
        self.in_flight.retain(|(entry, _)| entry.lsns() == 0);
        self.is_stalled = true;
    }

    pub(super) fn has_dropped(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// The disk has the dropped entries after all. Only a crash may follow.
    pub(super) fn keep_dropped(&mut self) {
        for (entry, stamp) in std::mem::take(&mut self.dropped) {
            self.disk.replay(entry, stamp);
        }
    }

    /// The memory and the disk have room again.
    pub(super) fn free(&mut self) {
        self.dropped.clear();
        (self.is_full, self.is_stalled) = (false, false);
    }

    /// The process ends: only what is on the disk is left.
    pub fn crash(&mut self) {
        self.in_flight.clear();
        self.dropped.clear();
        (self.is_changed, self.is_raised, self.is_stalled) = (false, false, false);
        (self.memory, self.epoch) = (self.disk.clone(), 0);
    }

    /// The committed record of a key.
    #[must_use]
    pub fn held(&self, key: &Key) -> Option<&Copied> {
        self.memory.records.get(key)
    }

    /// The version of a key on the disk.
    #[must_use]
    pub fn durable(&self, key: &Key) -> Option<Version> {
        self.disk.records.get(key).map(|it| it.entry.version)
    }

    /// The newest record of a key.
    #[must_use]
    pub fn newest(&self, key: &Key) -> Option<&Copied> {
        let last = self.pending().rfind(|it| it.entry.key == *key);
        let newest = last.or_else(|| self.held(key));
        newest.filter(|it| !record_of(it).is_forget())
    }

    fn pending(&self) -> impl DoubleEndedIterator<Item = &Copied> {
        self.in_flight.iter().flat_map(|(entry, _)| entry.records())
    }

    fn has_writes(&self) -> bool {
        self.pending().next().is_some()
    }

    fn append(&mut self, entry: Entry) {
        // Without memberships no promise rests on the stamp in an entry, and fewer states differ.
        let has_memberships = self.memory.hard_state != HardState::BLANK;
        let stamp = if has_memberships {
            self.memory.stamp
        } else {
            0
        };
        self.in_flight.push_back((entry, stamp));
    }

    /// Appends the records that are newer than those of their keys, as one entry.
    pub(super) fn append_newer(
        &mut self,
        records: &[Record<'_>],
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        self.check_room(records, is_beyond_cap)?;
        let newer = Vec::from_iter(records.iter().filter_map(|record| {
            let old = self.newest(&record.key).map(|it| it.entry);
            let Some(old) = old.filter(|it| !is_forgotten(it.end_ms, now.wall_ms)) else {
                return Some(copy_of(record));
            };
            let (version, end_ms) = (old.version, old.end_ms);
            let is_newer = !(Newest { version, end_ms }).outranks(&Newest::of(record));
            is_newer.then(|| copy_of(&record.replacing(end_ms, TOMBSTONE_AGE_MS)))
        }));
        if let Some(stamp) = newer.iter().map(|it| it.entry.version.stamp).max() {
            self.observe(stamp);
            self.append(Entry::Records(newer));
        }
        Ok(())
    }

    fn check_room(&self, records: &[Record<'_>], is_beyond_cap: bool) -> Result<(), WriteError> {
        if let Some(error) = self.refusal_of(false) {
            return Err(error.into());
        }
        if self.is_full && !is_beyond_cap && records.iter().any(|it| it.value.is_some()) {
            return Err(PutError::Full {
                bytes_used: 0,
                needed: 1,
                memory_max: 0,
            }
            .into());
        }
        Ok(())
    }

    /// The ticket of the entry that the hard state gets next.
    fn change(&mut self) -> u64 {
        self.is_changed = true;
        let entries = self.in_flight.iter();
        let hard_states = entries.filter(|(entry, _)| matches!(entry, Entry::HardState(..)));
        self.hard_states_synced + hard_states.count() as u64 + 1
    }
}

impl State {
    fn put(&mut self, copied: &Copied) {
        let (key, version) = (copied.entry.key, copied.entry.version);
        let is_newer = self
            .records
            .get(&key)
            .is_none_or(|it| it.entry.version <= version);
        self.stamp = self.stamp.max(version.stamp);
        if record_of(copied).is_forget() {
            self.records.retain(|other, _| *other != key || !is_newer);
            return;
        }
        self.position = self.position.max(version.stamp);
        if is_newer {
            self.records.insert(key, copied.clone());
        }
    }

    fn replay(&mut self, entry: Entry, stamp: u64) {
        self.stamp = self.stamp.max(stamp);
        match entry {
            Entry::Records(records) => records.iter().for_each(|it| self.put(it)),
            Entry::HardState(hard_state, rank) => (self.hard_state, self.rank) = (hard_state, rank),
            Entry::Position(position) => self.position = self.position.max(position),
            Entry::Drop => self.records.clear(),
        }
    }
}

impl Entry {
    fn records(&self) -> &[Copied] {
        match self {
            Self::Records(records) => records,
            _ => &[],
        }
    }

    fn lsns(&self) -> u64 {
        self.records().len() as u64 + u64::from(*self == Self::Drop)
    }
}

/// The longest time for which a record stays because of those that it has replaced.
const TOMBSTONE_AGE_MS: u64 = 86_400_000;

impl Copies for Log {
    fn apply(
        &mut self,
        records: &[Record<'_>],
        _: Option<Probe>,
        _: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        self.append_newer(records, is_beyond_cap, now)
    }

    fn replace(
        &mut self,
        record: &Record<'_>,
        _: Slot,
        is_beyond_cap: bool,
        _: Now,
    ) -> Result<(), WriteError> {
        self.check_room(&[*record], is_beyond_cap)?;
        let mut records = vec![copy_of(&Record::forget(record.key, self.stamp()))];
        records.extend((!record.is_forget()).then(|| copy_of(record)));
        self.observe(record.version.stamp);
        self.append(Entry::Records(records));
        Ok(())
    }

    fn is_writing(&self, key: &Key) -> bool {
        self.pending().any(|it| it.entry.key == *key)
    }

    fn walk(&self, _: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.memory
            .records
            .values()
            .for_each(|it| visit(&record_of(it)));
    }

    fn walk_from(
        &self,
        slot: Slot,
        after: Option<Key>,
        visit: &mut dyn FnMut(&Record<'_>),
    ) -> Option<Key> {
        self.walk(slot, &mut |record| {
            if Some(record.key) > after {
                visit(record);
            }
        });
        None
    }

    fn bound(&self, _: Slot, _: Option<Key>, _: usize) -> Option<Key> {
        None
    }

    fn find(&self, key: &Key, visit: &mut dyn FnMut(&Record<'_>)) {
        self.memory
            .records
            .get(key)
            .inspect(|it| visit(&record_of(it)));
    }

    fn has_records(&self, _: Slot) -> bool {
        !self.memory.records.is_empty()
    }

    fn digest(&self, _: Slot, (after, last): KeyRange, at_ms: u64) -> u64 {
        let records = self.memory.records.values().map(record_of);
        records
            .filter(|it| Some(it.key) > after && last.is_none_or(|last| it.key <= last))
            .filter(|it| !is_expired(it.end_ms, at_ms))
            .fold(0, |sum, it| sum.wrapping_add(digest_of(&it)))
    }

    fn dropped_stamp(&self, _: Slot) -> u64 {
        0
    }

    fn is_flushed(&self, _: &Record<'_>) -> bool {
        false
    }

    fn is_small(&self, _: Slot) -> bool {
        true
    }

    fn is_storing(&self, _: Slot) -> bool {
        self.has_writes()
    }

    fn take(&mut self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.walk(slot, visit);
        self.drop_all();
    }

    fn hard_state(&self, _: Slot) -> &HardState {
        &self.memory.hard_state
    }

    fn set_hard_state(&mut self, _: Slot, hard_state: HardState) -> u64 {
        let tie = |it: &HardState| it.membership.as_ref().map(|_| it.term.tie);
        let (from, to) = (tie(&self.memory.hard_state), tie(&hard_state));
        self.epoch += u64::from(from != to);
        let leaves_set = from.is_some() && from != to;
        self.generation += u64::from(leaves_set && !planted::takes(Shortcut::GenerationRisesLate));
        self.memory.hard_state = hard_state;
        self.change()
    }

    fn tied_slots(&self, tie: u64, slots: &[Slot]) -> SlotSet {
        let HardState {
            term, membership, ..
        } = &self.memory.hard_state;
        let is_tied = match membership {
            Some(_) => term.tie == tie,
            None => planted::takes(Shortcut::EmptyDiskConfirms),
        };
        slots.iter().copied().filter(|_| is_tied).collect()
    }

    fn epoch(&self, _: u64) -> u64 {
        self.epoch
    }

    fn generation(&self) -> Option<Generation> {
        Some(Generation(self.generation))
    }

    fn rank(&self, _: Slot) -> Option<Rank> {
        let rank = self.memory.rank?;
        let whole = rank
            .is_whole()
            .then_some(Rank::whole(rank.term, self.memory.position));
        whole.or(Some(rank))
    }

    fn set_rank(&mut self, _: Slot, mut rank: Option<Rank>) -> u64 {
        if let Some(rank) = rank.as_mut().filter(|it| it.is_whole()) {
            let position = std::mem::take(&mut rank.position);
            self.observe(position);
            (self.memory.position, self.is_raised) = (self.memory.position.max(position), true);
        }
        self.memory.rank = rank;
        self.change()
    }

    fn position(&self, _: Slot) -> u64 {
        self.memory.position
    }

    fn flush_hard_states(&mut self) -> bool {
        if self.is_stalled {
            return self.in_flight.is_empty() && !self.is_changed;
        }
        self.end_turn();
        true
    }

    fn hard_states_synced(&self) -> u64 {
        self.hard_states_synced
    }

    fn is_full(&self) -> bool {
        self.is_stuck()
    }

    fn refusal_of(&self, _: bool) -> Option<AppendError> {
        let reason = String::new();
        self.is_stalled.then_some(AppendError::Full { reason })
    }

    fn refusal_for(&self, _: Slot, _: &[Record<'_>], _: Intake) -> Option<WriteError> {
        self.refusal_of(false).map(Into::into)
    }

    fn lacks_memory(&self) -> bool {
        false
    }

    fn is_overfull(&self) -> bool {
        false
    }

    fn note_in_group(&mut self, _: Slot) {}

    fn is_stuck(&self) -> bool {
        self.is_stalled
    }

    fn appended(&self) -> Lsn {
        let lsns = self.in_flight.iter().map(|(entry, _)| entry.lsns());
        Lsn(self.committed.0 + lsns.sum::<u64>())
    }

    fn committed(&self) -> Lsn {
        self.committed
    }

    fn stamp(&self) -> u64 {
        self.memory.stamp
    }

    fn observe(&mut self, stamp: u64) {
        self.memory.stamp = self.memory.stamp.max(stamp);
    }
}
