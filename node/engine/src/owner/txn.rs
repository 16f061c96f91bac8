//! A command's view of its key: the newest record, committed or pending, so that many changes of
//! one key share a batch. A write gets its version here, and goes to the log and to the holders.

use proto::label::Kind;
use proto::message::{Action, Failed, FailureCode, Request};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::{Version, WriteId};

use super::Owner;
use super::answers::refusal;
use super::replies::Until;
use crate::request::failure;
use crate::shard::Applied;
use crate::store::record::{Record, RecordRef};
use crate::store::{Newest, Probe};

pub(super) struct Txn<'a> {
    owner: &'a mut Owner,
    request: &'a Request<&'a [u8]>,
    probe: Probe,
    now: Now,
    /// If the command has written: the event that its record waits for, if any.
    written: Option<Option<Until>>,
}

impl<'a> Txn<'a> {
    pub(super) const fn new(
        owner: &'a mut Owner,
        request: &'a Request<&'a [u8]>,
        probe: Probe,
        now: Now,
    ) -> Self {
        Self {
            owner,
            request,
            probe,
            now,
            written: None,
        }
    }

    pub(super) const fn wall_ms(&self) -> u64 {
        self.now.wall_ms
    }

    pub(super) const fn value_max(&self) -> usize {
        self.owner.config.value_max as usize
    }

    /// The value after all pending writes. See [`Owner::can_change`] for the error.
    #[inline]
    pub(super) fn get(&self) -> Result<Option<RecordRef<'_>>, Failed> {
        let found = self
            .owner
            .shard
            .read_newest(self.probe, &self.request.key, self.now);
        found.ok_or_else(|| failure(FailureCode::Overloaded))
    }

    /// Counts a hit or a miss, for a write that returns the old value.
    #[cold]
    pub(super) fn count_get(&mut self) -> Result<(), Failed> {
        let is_hit = self.get()?.is_some();
        self.owner.counters.count_get(is_hit);
        Ok(())
    }

    pub(super) fn exists(&self) -> bool {
        let (shard, key) = (&self.owner.shard, &self.request.key);
        shard.last_write(self.probe, key).map_or_else(
            || shard.read(self.probe, key, self.now).is_some(),
            |last| !last.is_delete,
        )
    }

    #[inline(always)]
    pub(super) fn put(
        &mut self,
        kind: Kind,
        value: &[u8],
        expiry_ms: u64,
    ) -> Result<Version, Failed> {
        let Request { key, mut name, .. } = *self.request;
        // A client that sends only the hash must not remove the name.
        let kept;
        if key.is_hashed() && name.is_none() {
            kept = self
                .owner
                .shard
                .store()
                .record(&key)
                .and_then(|old| old.name)
                .map(<[u8]>::to_vec);
            name = kept.as_deref();
        }
        let version = self.next_version();
        self.write(&mut Record {
            name,
            kind,
            ..Record::new(key, version, expiry_ms, value)
        })?;
        Ok(version)
    }

    /// The shard computes how long the tombstone is needed, which depends on the record before it.
    pub(super) fn delete(&mut self) -> Result<Version, Failed> {
        let version = self.next_version();
        self.write(&mut Record::tombstone(self.request.key, version, 0))?;
        Ok(version)
    }

    /// The version of this very write, if it is on its way to the holders already. A gateway repeats
    /// a write when an owner does not answer. One that is no longer in progress is applied again,
    /// because perhaps only this host has it.
    #[inline(always)]
    pub(super) fn in_progress(&mut self) -> Option<Version> {
        let version = self
            .own_version()
            .filter(|_| self.request.is_repeatable())?;
        self.owner.counters.repeated_writes += 1;
        // This host may have got the record as a copy, before it served the slot.
        let is_sent = matches!(self.until()?, Until::Confirmed(_));
        (is_sent || self.owner.replica.is_single(self.slot())).then_some(version)
    }

    /// The version of the newest record, if that comes from an earlier attempt of this write.
    #[inline(always)]
    pub(super) fn own_version(&self) -> Option<Version> {
        let write = self
            .request
            .write_id()
            .filter(|it| it.0 != 0 && !self.owner.is_alone)?;
        Some(self.newest()?.version).filter(|it| write.has_version(it))
    }

    pub(super) const fn has_written(&self) -> bool {
        self.written.is_some()
    }

    /// The event that the reply has to wait for, because of what the command has read or written.
    #[inline(always)]
    pub(super) fn until(&self) -> Option<Until> {
        self.written
            .unwrap_or_else(|| self.owner.pending(self.probe, &self.request.key))
    }

    #[inline(always)]
    pub(super) fn write(&mut self, record: &mut Record<'_>) -> Result<(), Failed> {
        let replica = &self.owner.replica;
        if !replica.may_write(|| self.slot()) {
            return Err(failure(FailureCode::TooFewHosts));
        }
        self.make_lasting(record);
        let owner = &mut *self.owner;
        let applied = owner
            .shard
            .apply_prepared(
                self.probe,
                record,
                self.request.slot,
                self.now,
                &mut owner.counters.expired,
            )
            .map_err(|error| refusal(&error))?;
        owner.note_write(record, self.now);
        if record.value.is_some() {
            owner.evictor.recency.touch(self.probe, self.now);
        }
        let mut until = None;
        if let Applied::At(lsn) = applied {
            if matches!(self.request.action, Action::Change(_))
                || self.now.mono < owner.watched[usize::from(self.probe.hash() as u8)]
            {
                owner.shard.keep_value(record);
            }
            until = Some(Until::Committed(lsn));
        }
        if !owner.is_alone && applied != Applied::Stale {
            until = self.replicate(record).or(until);
        }
        self.written = Some(until);
        Ok(())
    }

    #[inline(always)]
    pub(super) fn make_lasting(&self, record: &mut Record<'_>) {
        let replica = &self.owner.replica;
        if replica.needs_majority() || replica.is_in_doubt(|| self.slot()) {
            *record = self.lasting(record);
        }
    }

    /// Sends a record that was just applied to the hosts that should have a copy, if there are any.
    fn replicate(&mut self, record: &mut Record<'_>) -> Option<Until> {
        let slot = self.slot();
        if !self.owner.replica.is_replicated(slot) {
            return None;
        }
        // The shard has computed how long the record is needed.
        let age_ms = self.owner.config.shard.tombstone_age_ms;
        record.end_ms = self
            .newest()
            .map_or_else(|| record.replacing(0, age_ms).end_ms, |it| it.end_ms);
        let Owner { replica, shard, .. } = &mut *self.owner;
        replica.write(slot, record, shard.appended(), shard, self.now);
        Some(Until::Confirmed(shard.appended()))
    }

    /// A version above all versions that this core has seen.
    #[inline(always)]
    pub(super) fn next_version(&mut self) -> Version {
        let Owner {
            clock,
            shard,
            replica,
            ..
        } = &mut *self.owner;
        clock.observe(shard.stamp());
        let version = clock.next(
            self.now.wall_ms,
            self.request.write_id().unwrap_or(WriteId(0)),
        );
        if replica.needs_majority() {
            self.bounded(version)
        } else {
            version
        }
    }

    /// The version with a stamp that a majority has allowed: see `replica::stream`.
    #[cold]
    fn bounded(&mut self, version: Version) -> Version {
        let (slot, least) = (
            self.slot(),
            self.newest()
                .map_or(0, |it| it.version.stamp.saturating_add(1)),
        );
        let stamp = self
            .owner
            .replica
            .next_stamp(slot, &mut self.owner.shard, self.now);
        stamp.map_or(version, |stamp| Version {
            stamp: stamp.max(least),
            ..version
        })
    }

    /// The record with an end that hides the older ones for `tombstone_age` from now. In doubt these
    /// are not known, and a bounded stamp may be old.
    #[cold]
    fn lasting<'r>(&self, record: &Record<'r>) -> Record<'r> {
        let old_end_ms = match self.owner.replica.needs_majority() {
            true => self.newest().map(|it| it.end_ms),
            false => Some(0),
        };
        let behind_ms = self.now.wall_ms.saturating_sub(record.version.wall_ms());
        let age_ms = self
            .owner
            .config
            .shard
            .tombstone_age_ms
            .saturating_add(behind_ms);
        old_end_ms.map_or(*record, |end_ms| record.replacing(end_ms, age_ms))
    }

    fn newest(&self) -> Option<Newest> {
        self.owner
            .shard
            .newest(self.probe, &self.request.key, self.now)
    }

    fn slot(&self) -> Slot {
        self.request.slot.unwrap_or_else(|| self.request.key.slot())
    }
}
