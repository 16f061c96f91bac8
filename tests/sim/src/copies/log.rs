//! The records of one host: a shard without a store, whose disk writes end when the search says so.

use std::collections::{BTreeMap, VecDeque};

use engine::replica::Copies;
use engine::replica::message::{copy_of, record_of};
use engine::shard::WriteError;
use engine::store::record::{Record, is_forgotten};
use engine::store::{Newest, PutError};
use engine::wal::names::Lsn;
use proto::key::Key;
use proto::mark::Standing;
use proto::message::copies::Copied;
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;

/// The log of a host.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Log {
    on_disk: BTreeMap<Key, Copied>,
    in_flight: VecDeque<Copied>,
    committed: Lsn,
    stamp: u64,
    /// The greatest stamp on the disk, also of records that are gone.
    stamp_on_disk: u64,
    /// The last standing that was set, and that on the disk.
    standings: [Standing; 2],
    /// The number of disk writes that had a standing.
    standings_synced: u64,
    pub is_full: bool,
}

impl Log {
    /// Ends all disk writes in progress.
    pub fn sync(&mut self) {
        if self.is_busy() && self.standings[0] != Standing::BLANK {
            self.stamp_on_disk = self.stamp;
        }
        self.standings_synced += u64::from(self.standings[0] != self.standings[1]);
        self.standings[1] = self.standings[0].clone();
        self.committed = self.appended();
        for copied in self.in_flight.drain(..) {
            self.stamp_on_disk = self.stamp_on_disk.max(copied.entry.version.stamp);
            self.on_disk.insert(copied.entry.key, copied);
        }
    }

    /// Removes the records that are no longer needed at this time. Returns their latest end.
    pub fn sweep(&mut self, wall_ms: u64) -> Option<u64> {
        let ends = self.on_disk.values().map(|copied| copied.entry.end_ms);
        let latest = ends.filter(|end| is_forgotten(*end, wall_ms)).max()?;
        let is_needed = |copied: &Copied| !is_forgotten(copied.entry.end_ms, wall_ms);
        self.on_disk.retain(|_, copied| is_needed(copied));
        Some(latest)
    }

    /// Whether disk writes are in progress.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        !self.in_flight.is_empty() || self.standings[0] != self.standings[1]
    }

    #[must_use]
    pub const fn durable_standing(&self) -> &Standing {
        &self.standings[1]
    }

    /// The lsn of the newest record of a key, if it is on its way to the disk.
    #[must_use]
    pub fn in_flight(&self, key: &Key) -> Option<Lsn> {
        let place = self.in_flight.iter().rposition(|it| it.entry.key == *key)?;
        Some(Lsn(self.committed.0 + place as u64 + 1))
    }

    /// Removes all records.
    pub fn drop_all(&mut self) {
        self.sync();
        self.on_disk.clear();
    }

    /// The process ends: only what is on the disk is left.
    pub fn crash(&mut self) {
        self.in_flight.clear();
        self.standings[0] = self.standings[1].clone();
        self.stamp = self.stamp_on_disk;
    }

    /// The record of a key on the disk.
    #[must_use]
    pub fn held(&self, key: &Key) -> Option<&Copied> {
        self.on_disk.get(key)
    }

    /// The version of a key on the disk.
    #[must_use]
    pub fn durable(&self, key: &Key) -> Option<Version> {
        self.held(key).map(|copied| copied.entry.version)
    }

    /// The newest record of a key.
    #[must_use]
    pub fn newest(&self, key: &Key) -> Option<&Copied> {
        let in_flight = self.in_flight.iter().rev();
        let mut found = in_flight.filter(|copied| copied.entry.key == *key);
        found.next().or_else(|| self.held(key))
    }
}

/// The longest time for which a record stays because of those that it has replaced.
const TOMBSTONE_AGE_MS: u64 = 86_400_000;

impl Copies for Log {
    fn apply(&mut self, record: &Record<'_>, slot: Slot, now: Now) -> Result<(), WriteError> {
        if self.is_full {
            return Err(PutError::Full {
                bytes_used: 0,
                needed: 1,
                memory_max: 0,
            }
            .into());
        }
        self.apply_beyond_cap(record, slot, now)
    }

    fn apply_beyond_cap(
        &mut self,
        record: &Record<'_>,
        _slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        let mut record = *record;
        let newest = self.newest(&record.key).map(|copied| copied.entry);
        if let Some(newest) = newest.filter(|newest| !is_forgotten(newest.end_ms, now.wall_ms)) {
            let (version, end_ms) = (newest.version, newest.end_ms);
            if (Newest { version, end_ms }).outranks(&Newest::of(&record)) {
                return Ok(());
            }
            record = record.replacing(end_ms, TOMBSTONE_AGE_MS);
        }
        self.in_flight.push_back(copy_of(&record));
        Ok(())
    }

    fn walk(&self, _slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.on_disk.values().for_each(|it| visit(&record_of(it)));
    }

    fn is_storing(&self, _slot: Slot) -> bool {
        !self.in_flight.is_empty()
    }

    fn take(&mut self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>)) {
        self.walk(slot, visit);
        self.drop_all();
    }

    fn standing(&self, _slot: Slot) -> &Standing {
        &self.standings[0]
    }

    fn set_standing(&mut self, _slot: Slot, standing: Standing) -> u64 {
        self.standings[0] = standing;
        self.standings_synced + 1
    }

    fn standings_synced(&self) -> u64 {
        self.standings_synced
    }

    fn appended(&self) -> Lsn {
        Lsn(self.committed.0 + self.in_flight.len() as u64)
    }

    fn committed(&self) -> Lsn {
        self.committed
    }

    fn stamp(&self) -> u64 {
        self.stamp
    }

    fn observe(&mut self, stamp: u64) {
        self.stamp = self.stamp.max(stamp);
    }
}
