//! The records of a shard, as replication reads and writes them. The trait lets the simulator put a model of the log in
//! place of a [`Shard`].
//!
//! A record is *appended* to the log first, and *committed* when it is as durable as `fsync` asks for. Walks and
//! digests see only committed records, so a caller that needs all of them has to wait until [`Copies::is_storing`] is
//! false.
//!
//! A change of a slot's hard state shows at once, but reaches the disk later. So the change
//! returns a *ticket*, and is durable when [`Copies::hard_states_synced`] has reached that number.
//!
//! A record has *ended* when its `end_ms` has passed. Each host removes such records at its own time, so comparisons
//! leave them out.

use proto::key::{Key, KeyRange};
use proto::membership::HardState;
use proto::message::round::Generation;
use proto::rank::Rank;
use proto::slot::{Slot, SlotSet};
use proto::time::Now;
use storage::shard::{Intake, Shard, WriteError};
use storage::slice::Slice;
use storage::store::Probe;
use storage::store::record::Record;
use storage::wal::log::AppendError;
use storage::wal::names::Lsn;

/// The records and hard states of a shard. No method has a default, because a store that silently kept no hard
/// state would lose writes.
pub trait Copies {
    /// Applies records of different keys that have their versions: all of them, or none. If `is_beyond_cap`, a shard takes them
    /// up to about twice its memory cap. The `probe` is that of the first record, if the caller has it already.
    fn apply(
        &mut self,
        records: &[Record<'_>],
        probe: Option<Probe>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError>;
    /// Makes this the record of its key, whatever version that has, or leaves the key without one if it
    /// is a [`Record::forget`]. It takes memory like [`Copies::apply`].
    fn replace(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError>;
    /// Visits and removes records of a slot, if the log allows it now. One call takes at most a few thousand, so that
    /// the turn stays short.
    fn take(&mut self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>));
    /// Whether one call of [`Copies::take`] removes all records of a slot.
    fn is_small(&self, slot: Slot) -> bool;

    /// Visits all records of a slot that the log has committed, in any order. Records that have
    /// ended may be among them.
    fn walk(&self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>));
    /// Visits one page of the records whose keys follow `after`, in any order. Returns the last key that the page
    /// covers, or `None` if it reaches the end of the slot.
    fn walk_from(
        &self,
        slot: Slot,
        after: Option<Key>,
        visit: &mut dyn FnMut(&Record<'_>),
    ) -> Option<Key>;
    /// The key that `steps` calls of [`Copies::walk_from`] would reach, or `None` at the end of the slot.
    fn bound(&self, slot: Slot, after: Option<Key>, steps: usize) -> Option<Key>;
    /// Visits the committed record of a key, if there is one.
    fn find(&self, key: &Key, visit: &mut dyn FnMut(&Record<'_>));
    /// Whether [`Copies::walk`] finds any record. One turn may ask this about all slots.
    fn has_records(&self, slot: Slot) -> bool;
    /// A number that is equal only for copies with the same records in a range, apart from those that
    /// have ended at `at_ms`. It is 0 without records.
    fn digest(&self, slot: Slot, range: KeyRange, at_ms: u64) -> u64;
    /// The greatest stamp among the slot's tombstones that were dropped before their end, or a bound above it.
    fn dropped_stamp(&self, slot: Slot) -> u64;
    /// Whether a `FLUSHDB` has deleted this record, even one that is still on its way to the disk.
    fn is_flushed(&self, record: &Record<'_>) -> bool;

    /// Whether a record of this key is on its way to the disk.
    fn is_writing(&self, key: &Key) -> bool;
    /// Whether records of a slot are on their way to the disk. [`Copies::walk`] leaves them out.
    fn is_storing(&self, slot: Slot) -> bool;
    /// The lsn of the last record that was appended to the log.
    fn appended(&self) -> Lsn;
    /// The lsn of the last record that the log has committed.
    fn committed(&self) -> Lsn;
    /// The greatest version stamp seen.
    fn stamp(&self) -> u64;
    /// Notes a version stamp, so that the next write gets a greater one.
    fn observe(&mut self, stamp: u64);

    /// The last hard state that was set for a slot.
    fn hard_state(&self, slot: Slot) -> &HardState;
    /// Logs a hard state behind all records so far, and returns its ticket. Tickets ascend.
    fn set_hard_state(&mut self, slot: Slot, hard_state: HardState) -> u64;
    /// Puts all hard states into the log ahead of the next record. Returns whether the log takes them.
    fn flush_hard_states(&mut self) -> bool;
    /// The ticket up to which all hard states are on the disk.
    fn hard_states_synced(&self) -> u64;
    /// The last rank that was set for a slot. That of a whole copy moves on with each committed write.
    fn rank(&self, slot: Slot) -> Option<Rank>;
    /// Logs a rank as a part of the slot's hard state, and returns its ticket.
    fn set_rank(&mut self, slot: Slot, rank: Option<Rank>) -> u64;
    /// The greatest stamp that a slot has committed, or was given as the position of a whole copy.
    fn position(&self, slot: Slot) -> u64;
    /// Those of a shard's `slots` that have a membership, and whose highest term has this tie. A host that has
    /// lost its disk adopts the term of any write, but gets a membership only after a new claim.
    fn tied_slots(&self, tie: u64, slots: &[Slot]) -> SlotSet;
    /// A number that changes whenever [`Copies::tied_slots`] does.
    fn epoch(&self, tie: u64) -> u64;
    /// The present generation of the process, if it counts them. It changes before a slot leaves the
    /// [`Copies::tied_slots`] of any shard.
    fn generation(&self) -> Option<Generation>;

    /// Whether the log takes no values, because its disk is full.
    fn is_full(&self) -> bool;
    /// Whether the log takes no hard states, for a reason that lasts.
    fn is_stuck(&self) -> bool;
    /// The reason why the log is sure to refuse a delete or a value now, if it is.
    fn refusal_of(&self, is_delete: bool) -> Option<AppendError>;
    /// The reason why the memory or the log would not take all of these records, if that is known in advance.
    fn refusal_for(&self, slot: Slot, records: &[Record<'_>], intake: Intake)
    -> Option<WriteError>;
    /// Whether the memory will soon take no more values of other hosts.
    fn lacks_memory(&self) -> bool;
    /// Whether the values exceed the limit of this host, so that other owners must add no data.
    fn is_overfull(&self) -> bool;
    /// The owner says that the slot's group has this host, which may therefore take as much as a member.
    fn note_in_group(&mut self, slot: Slot);
}

impl Copies for Shard {
    #[inline(always)]
    fn apply(
        &mut self,
        records: &[Record<'_>],
        probe: Option<Probe>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        match records {
            [record] => {
                let probe = probe.unwrap_or_else(|| self.store().probe(&record.key));
                self.apply_copy(probe, record, slot, is_beyond_cap, now)
            }
            _ => self.apply_copied_group(records, slot, is_beyond_cap, now),
        }
    }

    fn dropped_stamp(&self, slot: Slot) -> u64 {
        self.store().dropped_stamp(slot)
    }

    fn is_flushed(&self, record: &Record<'_>) -> bool {
        self.pending().is_flushed(record)
    }

    fn is_writing(&self, key: &Key) -> bool {
        self.pending()
            .last_write(self.store().probe(key), key)
            .is_some()
    }

    fn walk(&self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.store().walk(slot, 0, visit);
    }

    fn walk_from(
        &self,
        slot: Slot,
        after: Option<Key>,
        visit: &mut dyn FnMut(&Record<'_>),
    ) -> Option<Key> {
        self.store().walk_from(slot, after, visit)
    }

    fn bound(&self, slot: Slot, after: Option<Key>, steps: usize) -> Option<Key> {
        self.store().bound(slot, after, steps)
    }

    fn digest(&self, slot: Slot, range: KeyRange, at_ms: u64) -> u64 {
        self.store().digest(slot, range, at_ms)
    }

    fn find(&self, key: &Key, visit: &mut dyn FnMut(&Record<'_>)) {
        self.store().record(key).iter().for_each(visit);
    }

    fn take(&mut self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.take_step(slot, &mut { Slice::DROP }, visit);
    }

    fn is_small(&self, slot: Slot) -> bool {
        self.is_small(slot)
    }

    fn hard_state(&self, slot: Slot) -> &HardState {
        self.hard_state(slot)
    }

    fn set_hard_state(&mut self, slot: Slot, hard_state: HardState) -> u64 {
        self.set_hard_state(slot, hard_state)
    }

    fn epoch(&self, tie: u64) -> u64 {
        self.tied_slots(tie).map_or(0, |(epoch, _)| epoch)
    }

    fn generation(&self) -> Option<Generation> {
        self.generation()
    }

    fn tied_slots(&self, tie: u64, _: &[Slot]) -> SlotSet {
        self.tied_slots(tie)
            .map_or_else(SlotSet::default, |(_, slots)| slots.clone())
    }

    fn rank(&self, slot: Slot) -> Option<Rank> {
        self.rank(slot)
    }

    fn set_rank(&mut self, slot: Slot, rank: Option<Rank>) -> u64 {
        self.set_rank(slot, rank)
    }

    fn position(&self, slot: Slot) -> u64 {
        self.position(slot)
    }

    fn flush_hard_states(&mut self) -> bool {
        self.flush_hard_states()
    }

    fn replace(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        self.replace_record(record, slot, is_beyond_cap, now)
    }

    fn hard_states_synced(&self) -> u64 {
        self.hard_states_synced()
    }

    fn is_full(&self) -> bool {
        self.is_full()
    }

    fn refusal_of(&self, is_delete: bool) -> Option<AppendError> {
        self.refusal_of(is_delete)
    }

    fn refusal_for(
        &self,
        slot: Slot,
        records: &[Record<'_>],
        intake: Intake,
    ) -> Option<WriteError> {
        self.refusal_for(slot, records, intake)
    }

    fn lacks_memory(&self) -> bool {
        self.lacks_memory()
    }

    #[inline]
    fn is_overfull(&self) -> bool {
        self.is_overfull()
    }

    fn note_in_group(&mut self, slot: Slot) {
        self.note_in_group(slot);
    }

    fn is_stuck(&self) -> bool {
        self.is_stuck()
    }

    fn has_records(&self, slot: Slot) -> bool {
        self.store().has_records(slot)
    }

    fn is_storing(&self, slot: Slot) -> bool {
        self.is_storing(slot)
    }

    #[inline]
    fn appended(&self) -> Lsn {
        self.appended()
    }

    #[inline]
    fn committed(&self) -> Lsn {
        self.committed()
    }

    fn stamp(&self) -> u64 {
        self.stamp()
    }

    #[inline]
    fn observe(&mut self, stamp: u64) {
        self.observe(stamp);
    }
}
