//! The newest state of a key: its committed record, with the writes in flight on top.

use proto::key::{ALL_DATABASES, Key};
use proto::message::copies::Copied;
use proto::time::Now;

use super::in_flight::{InFlight, Last};
use super::{Backing, Shard};
use crate::patched::{Patched, PatchedRecord};
use crate::store::copied::copy_of;
use crate::store::delta::Delta;
use crate::store::record::{Record, is_expired};
use crate::store::{Newest, Place, Probe, Store};
use crate::wal::log::{Fate, Log};

/// A view of a shard that includes its writes in flight.
#[derive(Clone, Copy)]
pub struct Pending<'a> {
    pub(super) shard: &'a Shard,
}

/// The result of the search for a key. It is valid until the shard changes.
#[derive(Clone, Copy)]
pub struct Found {
    /// It finds the committed record again without a search.
    pub probe: Probe,
    pub(super) place: Place,
    pub last: Option<Last>,
}

impl<'a> Pending<'a> {
    /// Searches the store and the writes in flight for a key.
    #[inline(always)]
    pub fn find(self, probe: Probe, key: &Key) -> Found {
        let store = &self.shard.store;
        debug_assert_eq!(probe.hash(), store.probe(key).hash());
        let place = store.place(probe, key);
        Found {
            probe: store.probe_of(&place),
            place,
            last: self.last_write(probe, key),
        }
    }

    /// The last write of a key that waits for the disk, which may be a flush. A read has to wait for it.
    #[inline(always)]
    pub fn last_write(self, probe: Probe, key: &Key) -> Option<Last> {
        let last = self.shard.in_flight.last(probe.hash(), key);
        match self.shard.in_flight.has_flushes() {
            true => self.or_flush(last, key),
            false => last,
        }
    }

    /// The flush in flight that deletes a key, or else its `last` write.
    #[cold]
    fn or_flush(self, last: Option<Last>, key: &Key) -> Option<Last> {
        let held = || self.shard.store.record(key).map(|it| it.version);
        let stamp = last.map_or_else(held, |it| it.record().map(|it| it.version));
        let tombstone = flush_above(
            &self.shard.in_flight,
            &self.shard.store,
            key,
            stamp.map_or(0, |it| it.stamp),
        );
        tombstone
            .filter(|_| stamp.is_some())
            .map(|it| it.flushing(last))
            .or(last)
    }

    /// Whether a flush has deleted this record, or is about to.
    #[inline]
    pub fn is_flushed(self, record: &Record<'_>) -> bool {
        let (key, stamp) = (&record.key, record.version.stamp);
        self.shard.store.is_flushed(key, stamp)
            || self.shard.in_flight.has_flushes()
                && flush_above(&self.shard.in_flight, &self.shard.store, key, stamp).is_some()
    }

    /// The version and the end of a key's newest record, committed or not.
    pub fn newest(self, probe: Probe, key: &Key, now: Now) -> Option<Newest> {
        self.newest_of(&self.find(probe, key), now)
    }

    /// Returns the version and the end of the newest record that a search has found.
    #[inline]
    pub fn newest_of(self, found: &Found, now: Now) -> Option<Newest> {
        match &found.last {
            Some(last) => last.record(),
            None => self.shard.store.newest(&found.place, now),
        }
    }

    /// Whether `record` is a delta, and the newest record of its key is not the value that it changes.
    #[inline(always)]
    pub(super) fn lacks_base(self, probe: Probe, record: &Record<'_>) -> bool {
        Delta::of(record).is_some_and(|delta| match self.last_write(probe, &record.key) {
            Some(last) => last.is_delete || last.newest.version != delta.base,
            None => self
                .shard
                .store
                .lacks_base(&self.shard.store.place(probe, &record.key), record),
        })
    }

    /// The value that a key has after all writes in flight; `None` if only the disk has it now.
    #[inline]
    pub fn read_newest(
        self,
        probe: Probe,
        key: &Key,
        now: Now,
    ) -> Option<Option<PatchedRecord<'a>>> {
        self.read_after(self.last_write(probe, key), probe, key, now)
    }

    /// Reads the newest value of a key whose `last` write is known.
    #[inline]
    pub fn read_after(
        self,
        last: Option<Last>,
        probe: Probe,
        key: &Key,
        now: Now,
    ) -> Option<Option<PatchedRecord<'a>>> {
        let (Some(last), Backing::Open(log)) = (last, &self.shard.backing) else {
            return Some(self.shard.read(probe, key, now).map(Into::into));
        };
        if last.is_delete {
            return Some(None);
        }
        let record = match self.shard.in_flight.value(last.lsn) {
            Some(((expiry_ms, kind), value)) => Record {
                kind,
                ..Record::new(*key, last.newest.version, expiry_ms, value)
            },
            None => match self.shard.in_flight.delta(last.lsn) {
                Some(delta) if is_expired(delta.expiry_ms, now.wall_ms) => return Some(None),
                Some(delta) => return self.read_draft(&delta, log).map(Some),
                None => log.appended(last.lsn)?,
            },
        };
        Some(record.shown(now.wall_ms).map(Into::into))
    }

    /// The value after a delta, which is the last write of its key.
    fn read_draft(self, delta: &Record<'_>, log: &'a Log) -> Option<PatchedRecord<'a>> {
        let Shard {
            in_flight,
            store,
            committed,
            ..
        } = self.shard;
        let draft = in_flight
            .drafts
            .get(&delta.key)
            .filter(|it| it.version == delta.version)?;
        let base = match draft.whole.filter(|it| it > committed) {
            Some(lsn) => in_flight
                .value(lsn)
                .map(|it| it.1)
                .or_else(|| log.appended(lsn)?.value),
            None => store.record(&delta.key)?.value,
        };
        Some(PatchedRecord {
            value: Patched::new(base?).under(&draft.patches, draft.len),
            version: delta.version,
            expiry_ms: delta.expiry_ms,
            kind: draft.kind,
        })
    }

    /// The keys that have a write in flight.
    pub fn written_keys(self) -> impl Iterator<Item = Key> {
        self.shard.in_flight.keys()
    }

    /// The name of a key in a database of one slot, if the key has a value after all writes in flight.
    pub fn newest_name(self, key: &Key, now: Now) -> Option<&'a [u8]> {
        let (name, expiry_ms) = match self.last_write(self.shard.store.probe(key), key) {
            Some(last) => self
                .shard
                .in_flight
                .name(last.lsn)
                .filter(|_| !last.is_delete)?,
            None => {
                let record = self
                    .shard
                    .store
                    .record(key)
                    .filter(|it| it.value.is_some())?;
                (record.name.unwrap_or_default(), record.expiry_ms)
            }
        };
        (!is_expired(expiry_ms, now.wall_ms)).then_some(name)
    }
}

/// The effect of the writes in flight on a record that compaction has to move.
pub(super) fn fate(in_flight: &InFlight, store: &Store, record: &Record<'_>) -> Fate {
    let (key, stamp) = (&record.key, record.version.stamp);
    if in_flight.len() == 0 {
        return Fate::Live;
    }
    if in_flight.contains(store.probe(key).hash(), key) {
        let changed = in_flight
            .has_only_deltas(key)
            .then(|| in_flight.rebuild_value(store, key));
        return changed.flatten().map_or(Fate::Replaced, Fate::Changed);
    }
    match in_flight.has_flushes() && flush_above(in_flight, store, key, stamp).is_some() {
        true => Fate::Replaced,
        false => Fate::Live,
    }
}

/// The flush in flight that deletes the version of a key with this stamp.
#[cold]
fn flush_above(in_flight: &InFlight, store: &Store, key: &Key, stamp: u64) -> Option<Last> {
    let tombstones = [key.database(), ALL_DATABASES].map(|it| Key::flush_tombstone(key.slot(), it));
    let tombstones = tombstones.iter().filter(|it| it.flushes(key));
    let writes = tombstones.filter_map(|it| in_flight.last(store.probe(it).hash(), it));
    writes
        .filter(|it| {
            it.record()
                .is_some_and(|tombstone| stamp < tombstone.version.stamp)
        })
        .max_by_key(|it| it.lsn)
}

impl InFlight {
    /// Adds the last write of a key to its draft. The delta must not make the value shorter.
    pub(super) fn keep_draft(&mut self, store: &Store, record: &Record<'_>, delta: &Delta<'_>) {
        let key = &record.key;
        let last = self.last(store.probe(key).hash(), key);
        let Some(last) = last.filter(|it| it.newest.version == record.version) else {
            return;
        };
        if self
            .drafts
            .get(key)
            .is_some_and(|it| it.version == delta.base)
            || store.record(key).is_some_and(|it| it.version == delta.base)
        {
            self.drafts.add(record, delta, last.lsn, None);
        } else if let Some(base) = self.lsn_of(key, delta.base)
            && self.delta(base).is_none()
        {
            self.drafts.add(record, delta, last.lsn, Some(base));
        }
    }

    /// The record of a key after its last write, which is a delta. `None` if only the disk has its base.
    fn rebuild_value(&self, store: &Store, key: &Key) -> Option<Copied> {
        let (whole, deltas) = self.deltas_of(key);
        let base = match whole {
            Some(lsn) => self.value(lsn)?.1,
            None => store.record(key)?.value?,
        };
        let (mut value, mut newest) = (base.to_vec(), None);
        for record in deltas {
            let delta = Delta::of(&record)?;
            delta.apply(&mut value);
            newest = Some(delta.whole(&record, &[]));
        }
        Some(Copied {
            value: Some(value),
            ..copy_of(&newest?)
        })
    }

    fn has_only_deltas(&self, key: &Key) -> bool {
        self.has_deltas() && self.deltas_of(key).0.is_none()
    }
}
