//! The records of a shard, as replication reads and writes them.

use proto::key::Key;
use proto::mark::Standing;
use proto::rank::Rank;
use proto::slot::Slot;
use proto::time::Now;
use storage::shard::{Shard, WriteError};
use storage::store::KeyRange;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::output::Copies;

impl Copies for Shard {
    #[inline(always)]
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
        self.take_step(slot, visit);
    }

    fn standing(&self, slot: Slot) -> &Standing {
        self.standing(slot)
    }

    fn set_standing(&mut self, slot: Slot, standing: Standing) -> u64 {
        self.set_standing(slot, standing)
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
        self.flush_standings()
    }

    fn replace(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        is_bound: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        storage::shard::replace(self, record, slot, is_bound, now)
    }

    fn standings_synced(&self) -> u64 {
        self.standings_synced()
    }

    fn is_full(&self) -> bool {
        self.is_full()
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

    fn appended(&self) -> Lsn {
        self.appended()
    }

    fn committed(&self) -> Lsn {
        self.committed()
    }

    fn stamp(&self) -> u64 {
        self.stamp()
    }

    fn observe(&mut self, stamp: u64) {
        self.observe(stamp);
    }
}
