//! The records of a shard, as replication reads and writes them. The trait lets the simulator put a model of the log in
//! place of a [`Shard`].
//!
//! A record is *appended* to the log first, and *committed* when it is as durable as `fsync` asks for. Walks and
//! digests see only committed records, so a caller that needs all of them has to wait until [`Copies::is_storing`] is
//! false.
//!
//! A *standing* is the hard state of a slot. A change of it shows at once, but reaches the disk later. So the change
//! returns a *ticket*, and is durable when [`Copies::standings_synced`] has reached that number.
//!
//! A record has *ended* when its `end_ms` has passed. Each host removes such records at its own time, so comparisons
//! leave them out.

use proto::key::Key;
use proto::membership::HardState;
use proto::planted::{self, Shortcut};
use proto::rank::Rank;
use proto::slot::{Slot, SlotSet};
use proto::time::Now;
use storage::shard::{Intake, Shard, WriteError};
use storage::slice::Slice;
use storage::store::record::{Record, is_expired};
use storage::store::{KeyRange, Probe, digest_of};
use storage::wal::log::AppendError;
use storage::wal::names::Lsn;

/// The records and hard states of a core. The provided methods suit a simple store: they walk the whole slot, and keep
/// no hard states.
pub trait Copies {
    /// Applies a record that has a version.
    fn apply(&mut self, record: &Record<'_>, slot: Slot, now: Now) -> Result<(), WriteError>;
    /// Like [`Copies::apply`]. The probe has the hash of the key, if the caller has computed that already.
    #[doc(hidden)]
    fn apply_probed(
        &mut self,
        record: &Record<'_>,
        _: Option<Probe>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        self.apply(record, slot, now)
    }

    /// Applies the records of a transaction. A shard does that in one step.
    fn apply_all(
        &mut self,
        records: Vec<Record<'_>>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        records.iter().try_for_each(|it| self.apply(it, slot, now))
    }
    /// The greatest stamp among the slot's tombstones that were dropped before their end, or a bound above it.
    fn dropped_stamp(&self, _: Slot) -> u64 {
        0
    }
    /// Whether a `FLUSHDB` has deleted this record, even one that is still on its way to the disk.
    fn is_flushed(&self, _: &Record<'_>) -> bool {
        false
    }

    /// Whether a record of this key is on its way to the disk.
    fn is_writing(&self, _: &Key) -> bool {
        false
    }
    /// Visits all records of a slot that the log has committed, in any order. Records that have
    /// ended may be among them.
    fn walk(&self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>));

    /// Whether [`Copies::walk`] finds any record. One turn may ask this about all slots.
    fn has_records(&self, slot: Slot) -> bool {
        let mut has_any = false;
        self.walk(slot, &mut |_| has_any = true);
        has_any
    }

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

    /// Like [`Copies::apply`], but also takes the record if the memory is above its cap. A shard goes up to about twice
    /// the cap.
    fn apply_beyond_cap(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        self.apply(record, slot, now)
    }

    /// Visits one page of the records whose keys follow `after`, in any order. Returns the last key that the page
    /// covers, or `None` if it reaches the end of the slot.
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

    /// The key that `steps` calls of [`Copies::walk_from`] would reach, or `None` at the end of the slot.
    fn bound(&self, _slot: Slot, _after: Option<Key>, _steps: usize) -> Option<Key> {
        None
    }

    /// A number that is equal only for copies with the same records in a range, apart from those that
    /// have ended at `at_ms`. It is 0 without records.
    fn digest(&self, slot: Slot, (after, last): KeyRange, at_ms: u64) -> u64 {
        let mut sum = 0u64;
        self.walk(slot, &mut |record| {
            let is_inside = Some(record.key) > after && last.is_none_or(|last| record.key <= last);
            if is_inside && !is_expired(record.end_ms, at_ms) {
                sum = sum.wrapping_add(digest_of(record));
            }
        });
        sum
    }

    /// Visits the committed record of a key, if there is one.
    fn find(&self, slot: Slot, key: &Key, visit: &mut dyn FnMut(&Record<'_>)) {
        self.walk(slot, &mut |record| {
            if record.key == *key {
                visit(record);
            }
        });
    }

    /// Visits and removes records of a slot, if the log allows it now. One call takes at most a few thousand, so that
    /// the turn stays short.
    fn take(&mut self, _slot: Slot, _visit: &mut dyn FnMut(&Record<'_>)) {}

    /// Whether one call of [`Copies::take`] removes all records of a slot.
    #[doc(hidden)]
    fn is_small(&self, slot: Slot) -> bool {
        self.bound(slot, None, 1).is_none()
    }

    /// The last hard state that was set for a slot.
    fn standing(&self, _slot: Slot) -> &HardState {
        &HardState::BLANK
    }

    /// Logs a hard state behind all records so far, and returns its ticket. Tickets ascend.
    fn set_standing(&mut self, _slot: Slot, _hard_state: HardState) -> u64 {
        0
    }

    /// A number that changes whenever [`Copies::tied_slots`] does, if there is one.
    #[doc(hidden)]
    fn epoch(&self, _tie: u64) -> Option<u64> {
        None
    }

    /// Those of a core's `slots` that have a membership, and whose highest term has this tie. A host that has
    /// lost its disk adopts the term of any write, but gets a membership only after a new claim.
    #[doc(hidden)]
    fn tied_slots(&self, tie: u64, slots: &[Slot]) -> SlotSet {
        let is_tied = |slot: &Slot| match self.standing(*slot) {
            HardState {
                mark: Some(_),
                term,
                ..
            } => term.tie == tie,
            _ => planted::takes(Shortcut::EmptyDiskConfirms),
        };
        slots.iter().copied().filter(is_tied).collect()
    }

    /// The last rank that was set for a slot. That of a whole copy moves on with each committed write.
    fn rank(&self, _slot: Slot) -> Option<Rank> {
        None
    }

    /// Logs a rank as a part of the slot's hard state, and returns its ticket.
    fn set_rank(&mut self, _slot: Slot, _rank: Option<Rank>) -> u64 {
        0
    }

    /// The greatest stamp that a slot has committed, or was given as the position of a whole copy.
    fn position(&self, _slot: Slot) -> u64 {
        0
    }

    /// Puts all hard states into the log ahead of the next record. Returns whether the log takes them.
    fn flush_standings(&mut self) -> bool {
        true
    }

    /// Makes this the record of its key, whatever version that has, or leaves the key without one if it
    /// is a [`Record::forget`]. It takes memory like [`Copies::apply_beyond_cap`] if `is_beyond_cap`.
    fn replace(
        &mut self,
        _record: &Record<'_>,
        _slot: Slot,
        _is_beyond_cap: bool,
        _now: Now,
    ) -> Result<(), WriteError> {
        Err(WriteError::NotOpen)
    }

    /// The ticket up to which all hard states are on the disk.
    fn standings_synced(&self) -> u64 {
        0
    }

    /// Whether the log takes no values, because its disk is full.
    fn is_full(&self) -> bool {
        false
    }

    /// The reason why the log is sure to refuse a delete or a value now, if it is.
    #[doc(hidden)]
    fn refusal_of(&self, _is_delete: bool) -> Option<AppendError> {
        None
    }

    /// The reason why the memory or the log would not take all of these records, if that is known in advance.
    #[doc(hidden)]
    fn refusal_for(&self, _: Slot, records: &[Record<'_>], _: Intake) -> Option<WriteError> {
        let has_delete = records.iter().any(|it| it.value.is_none());
        self.refusal_of(has_delete).map(Into::into)
    }

    /// Whether the memory will soon take no more values of other hosts.
    #[doc(hidden)]
    fn lacks_memory(&self) -> bool {
        false
    }

    /// Whether the values exceed the limit of this host, so that other owners must add no data.
    #[doc(hidden)]
    fn is_overfull(&self) -> bool {
        false
    }

    /// The owner says that the slot's group has this host, which may therefore take as much as a member.
    #[doc(hidden)]
    fn note_in_group(&mut self, _: Slot) {}

    /// Whether the log takes no hard states, for a reason that lasts.
    fn is_stuck(&self) -> bool {
        false
    }
}

impl Copies for Shard {
    #[inline]
    fn apply_probed(
        &mut self,
        record: &Record<'_>,
        probe: Option<Probe>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        let probe = probe.unwrap_or_else(|| self.store().probe(&record.key));
        self.apply_probed_copy(probe, record, slot, now).map(|_| ())
    }

    fn apply(&mut self, record: &Record<'_>, slot: Slot, now: Now) -> Result<(), WriteError> {
        self.apply_copy(record, slot, now).map(|_| ())
    }

    fn apply_all(
        &mut self,
        records: Vec<Record<'_>>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        self.apply_copied_group(records, slot, now)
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

    fn apply_beyond_cap(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        self.apply_beyond_cap(record, slot, now).map(|_| ())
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

    fn find(&self, _: Slot, key: &Key, visit: &mut dyn FnMut(&Record<'_>)) {
        self.store().record(key).iter().for_each(visit);
    }

    fn take(&mut self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.take_step(slot, &mut { Slice::DROP }, visit);
    }

    fn is_small(&self, slot: Slot) -> bool {
        self.is_small(slot)
    }

    fn standing(&self, slot: Slot) -> &HardState {
        self.hard_state(slot)
    }

    fn set_standing(&mut self, slot: Slot, hard_state: HardState) -> u64 {
        self.set_hard_state(slot, hard_state)
    }

    fn epoch(&self, tie: u64) -> Option<u64> {
        Some(self.tied_slots(tie).map_or(0, |(epoch, _)| epoch))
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

    fn flush_standings(&mut self) -> bool {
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

    fn standings_synced(&self) -> u64 {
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
