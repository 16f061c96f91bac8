//! The one way in which commands and programs write. They see the newest record of a key, committed
//! or pending, so that many changes of one key share a batch. A write gets its version here, and
//! goes to the log and to the replicas.

use proto::label::Kind;
use proto::message::{Action, Answer, Failed, FailureCode, Request, Returned, Route, Stored};
use proto::payload::Payload;
use proto::slot::Slot;
use proto::time::Now;
use proto::version::{Version, WriteId};
use redis_commands::change::{self, Target};
use redis_commands::view::Used;
use smallvec::SmallVec;
use storage::ShortValue;
use storage::patched::PatchedRecord;
use storage::shard::{Applied, Found, WriteError};
use storage::store::delta::{BASE_BYTES_MIN, Delta};
use storage::store::record::Record;
use storage::store::{Newest, Probe};

use super::Owner;
use super::answers::{copies_full, expiry_ms, refusal, replica_overfull};
use super::replies::Until;
use crate::request::failure;

pub(super) struct Txn<'a> {
    owner: &'a mut Owner,
    request: &'a Request<&'a [u8]>,
    /// The request's key, or the last key that a program has written. It is void after the commit.
    found: Found,
    now: Now,
    /// If the command has written: the event that its record waits for, if any.
    written: Option<Option<Until>>,
}

/// The facts about a command or a program that decide when its reply may leave.
#[derive(Clone, Copy, Default)]
pub(super) struct Trace {
    /// The event that makes all that it has read or written durable.
    pub(super) until: Option<Until>,
    pub(super) has_written: bool,
    /// Whether it is a transaction that a watched key has aborted.
    pub(super) is_aborted: bool,
    /// Whether it is a program that has found a value for each key that it has read.
    pub(super) has_only_values: bool,
}

impl<'a> Txn<'a> {
    #[inline(always)]
    pub(super) fn new(
        owner: &'a mut Owner,
        request: &'a Request<&'a [u8]>,
        probe: Probe,
        now: Now,
    ) -> Self {
        Self {
            found: owner.shard.pending().find(probe, &request.key),
            owner,
            request,
            now,
            written: None,
        }
    }

    /// Runs the request's command, and returns its reply.
    #[inline(always)]
    pub(super) fn run(&mut self) -> Result<Answer<ShortValue>, Failed> {
        let (wall_ms, route) = (self.now.wall_ms, Route::default());
        let version = match (self.in_progress(), &self.request.action) {
            (Some(version), _) => version,
            (_, Action::Put { ttl_s, value, .. }) => {
                self.put(Kind::String, value, expiry_ms(*ttl_s, wall_ms))?
            }
            (_, Action::Delete { .. }) if self.needs_tombstone() => self.delete()?,
            (_, Action::Delete { .. }) => return Ok(Answer::Absent(route)),
            (_, Action::Change(change)) => {
                if change.returned == Returned::Old {
                    let is_hit = self.get()?.is_some();
                    self.owner.counters.count_get(is_hit);
                }
                let value_max = self.owner.config.value_max as usize;
                return change::apply(change, self, value_max, wall_ms);
            }
            (_, Action::Get) => unreachable!("a read is no transaction"),
        };
        Ok(Answer::Stored(Stored {
            version,
            hosts: 1,
            route,
        }))
    }

    fn needs_tombstone(&self) -> bool {
        let (shard, key) = (&self.owner.shard, &self.request.key);
        let exists = match self.found.last {
            Some(last) => !last.is_delete,
            None => shard.read(self.found.probe, key, self.now).is_some(),
        };
        // The same delete again has to reach the hosts with copies: perhaps only this one has it.
        exists || self.own_version().is_some() || key.flushed_database().is_some()
    }

    /// Adds bytes to the present value, if any, and sets its expiry. A long value gets a delta.
    fn extend(&mut self, bytes: &[u8], expiry_ms: u64) -> Result<Version, Failed> {
        let is_long = self
            .get()?
            .is_some_and(|it| it.value.len() >= BASE_BYTES_MIN);
        let is_delta = is_long && self.owner.has_format_5;
        let PatchedRecord {
            value,
            version,
            kind,
            ..
        } = self.get()?.expect("the key has a value");
        if is_delta {
            let patch = (!bytes.is_empty()).then_some((value.len(), bytes));
            let delta = Delta::encode(version, (kind, value.len() + bytes.len()), patch);
            return self.put(Payload::Delta.kind(), &delta, expiry_ms);
        }
        let whole = match bytes {
            [] => ShortValue::from_slice(&value.whole()),
            _ => [&value.whole(), bytes].concat().into(),
        };
        self.put(kind, &whole, expiry_ms)
    }

    /// The version of this very write, if it is on its way to the replicas already. A gateway repeats
    /// a write when an owner does not answer. One that is no longer in progress is applied again,
    /// because perhaps only this host has it.
    #[inline(always)]
    fn in_progress(&mut self) -> Option<Version> {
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
    fn own_version(&self) -> Option<Version> {
        let write = self
            .request
            .write_id()
            .filter(|it| it.0 != 0 && !self.owner.is_alone)?;
        Some(self.newest()?.version).filter(|it| write.has_version(it))
    }

    #[inline(always)]
    pub(super) fn trace(&self) -> Trace {
        Trace {
            until: self.until(),
            has_written: self.written.is_some(),
            ..Trace::default()
        }
    }

    /// Commits the writes of a program that has `used` these keys.
    pub(super) fn commit_program(mut self, used: &mut [Used]) -> Result<Trace, Failed> {
        let mut records = SmallVec::<[_; 2]>::new();
        for Used { key, probe, write } in &*used {
            self.owner.evictor.recency.touch(*probe, self.now);
            let pending = self.owner.shard.pending();
            let last = match write {
                Some(_) => {
                    self.found = pending.find(*probe, key);
                    self.found.last
                }
                None => pending.last_write(*probe, key),
            };
            if last.is_some() {
                self.owner.watch(*probe, self.now);
            }
            let Some(write) = write else { continue };
            let version = self.next_version();
            let mut record = match &write.value {
                Some((kind, value)) => Record {
                    kind: *kind,
                    name: write.name.as_deref(),
                    ..Record::new(*key, version, write.expiry_ms, value)
                },
                None => Record::tombstone(*key, version, 0),
            };
            self.make_lasting(&mut record);
            records.push(record);
        }
        if !records.is_empty() {
            self.owner.admit_writes(self.slot(), &records, self.now)?;
            self.commit(&mut records)?;
        }
        let versions = SmallVec::<[_; 2]>::from_iter(records.into_iter().map(|it| it.version));
        let written = used
            .iter_mut()
            .filter_map(|it| Some((it.key, it.write.as_mut()?)));
        for ((key, write), version) in written.zip(versions) {
            if let Some(index) = write.index.take() {
                self.owner
                    .programs
                    .indexes
                    .recent
                    .settle(key, index, Some(version));
            }
        }
        let last_read = || {
            let keys = used.iter().map(|it| (&it.key, it.probe));
            self.owner.pending_of_all(keys, self.slot())
        };
        Ok(Trace {
            until: self.written.flatten().or_else(last_read),
            has_written: self.written.is_some(),
            ..Trace::default()
        })
    }

    /// The event that the reply has to wait for, because of what the command has read or written.
    #[inline(always)]
    fn until(&self) -> Option<Until> {
        self.written.unwrap_or_else(|| {
            self.owner
                .pending(self.found.probe, &self.request.key, self.request.slot)
        })
    }

    #[inline(always)]
    fn write(&mut self, record: &mut Record<'_>) -> Result<Version, Failed> {
        // A value without an end hides the older records for good.
        if record.value.is_none() || record.end_ms != 0 {
            self.make_lasting(record);
        }
        self.commit(std::slice::from_mut(record))?;
        Ok(record.version)
    }

    /// Writes records of different keys: all of them, or none.
    #[inline(always)]
    fn commit(&mut self, records: &mut [Record<'_>]) -> Result<(), Failed> {
        debug_assert!(self.written.is_none(), "a transaction commits once");
        if self.owner.replica.lacks_room(|| self.slot())
            && records.iter().any(|it| it.value.is_some())
        {
            return Err(copies_full());
        }
        if let Some(host) = self.owner.replica.overfull_replica(|| self.slot())
            && self.owner.shard.adds_data(records)
        {
            self.owner.counters.refused_for_replica += 1;
            return Err(replica_overfull(host));
        }
        if !self.owner.replica.may_write(|| self.slot()) {
            return Err(failure(FailureCode::TooFewHosts));
        }
        let until = match records {
            [record] => self.apply(record),
            _ => self.apply_group(records.to_vec()),
        };
        self.written = Some(until.map_err(|error| refusal(&error))?);
        for record in records {
            self.owner.note_write(record, self.now);
        }
        Ok(())
    }

    /// Gives a record to the shard and to the replicas.
    #[inline(always)]
    fn apply(&mut self, record: &mut Record<'_>) -> Result<Option<Until>, WriteError> {
        let (owner, mut end_ms) = (&mut *self.owner, record.end_ms);
        let applied = owner.shard.apply_found(
            &self.found,
            record,
            self.request.slot,
            self.now,
            (&mut owner.counters.expired, &mut end_ms),
        )?;
        record.end_ms = end_ms;
        if record.value.is_some() {
            owner.evictor.recency.touch(self.found.probe, self.now);
        }
        let mut until = None;
        if let Applied::At(lsn) = applied {
            if matches!(self.request.action, Action::Change(_))
                || self.now.mono < owner.watched[usize::from(self.found.probe.hash() as u8)]
            {
                owner.shard.keep_value(record);
            }
            until = Some(Until::Committed(lsn));
        }
        if !owner.is_alone
            && applied != Applied::Stale
            && let slot = self.slot()
            && self.owner.replica.is_replicated(slot)
        {
            let Owner { replica, shard, .. } = &mut *self.owner;
            let lsn = until.map_or(shard.committed(), Until::lsn);
            replica.write(slot, record, lsn, shard, self.now);
            until = Some(Until::Confirmed(lsn));
        }
        Ok(until)
    }

    /// The same for several records, which become one entry of the log and of each stream.
    fn apply_group(&mut self, mut records: Vec<Record<'_>>) -> Result<Option<Until>, WriteError> {
        let (slot, now, owner) = (self.slot(), self.now, &mut *self.owner);
        let has_expired = |it: &&Record<'_>| owner.shard.has_expired(&it.key, now);
        let expired = records.iter().filter(has_expired).count();
        let lsns = owner.shard.apply_group(&mut records, slot, now)?;
        owner.counters.expired += expired as u64;
        let last = lsns.last().copied();
        if owner.is_alone || !owner.replica.is_replicated(slot) {
            return Ok(last.filter(|_| owner.shard.has_log()).map(Until::Committed));
        }
        owner
            .replica
            .write_group(slot, &records, &lsns, &owner.shard, now);
        Ok(last.map(Until::Confirmed))
    }

    /// A version above all that this shard has seen, or else with a stamp that a majority has allowed.
    #[inline(always)]
    fn next_version(&mut self) -> Version {
        let Owner {
            clock,
            shard,
            replica,
            ..
        } = &mut *self.owner;
        clock.observe(shard.stamp());
        let mut version = clock.next(
            self.now.wall_ms,
            self.request.write_id().unwrap_or(WriteId(0)),
        );
        if replica.protocol().bounds_stamps()
            && let Some(stamp) =
                self.owner
                    .replica
                    .next_stamp(self.slot(), &mut self.owner.shard, self.now)
        {
            version.stamp = stamp.max(
                self.newest()
                    .map_or(0, |it| it.version.stamp.saturating_add(1)),
            );
        }
        version
    }

    /// Gives a record an end that hides the older ones for `tombstone_age` from now. In doubt these
    /// are not known, and a bounded stamp may be old.
    #[inline]
    fn make_lasting(&self, record: &mut Record<'_>) {
        let replica = &self.owner.replica;
        let old_end_ms = match replica.protocol().bounds_stamps() {
            true => self.newest().map(|it| it.end_ms),
            false => replica.is_in_doubt(|| self.slot()).then_some(0),
        };
        if let Some(end_ms) = old_end_ms {
            *record = self.hiding(record, end_ms);
        }
    }

    /// The same for older records that end at `old_end_ms`.
    fn hiding<'r>(&self, record: &Record<'r>, old_end_ms: u64) -> Record<'r> {
        let behind_ms = self.now.wall_ms.saturating_sub(record.version.wall_ms());
        let age_ms = self
            .owner
            .config
            .store
            .tombstone_age_ms
            .saturating_add(behind_ms);
        record.replacing(old_end_ms, age_ms)
    }

    #[inline]
    fn newest(&self) -> Option<Newest> {
        self.owner.shard.pending().newest_of(&self.found, self.now)
    }

    #[inline]
    fn slot(&self) -> Slot {
        self.request.slot.unwrap_or_else(|| self.request.key.slot())
    }
}

/// The key of the request.
impl Target for Txn<'_> {
    /// See [`Owner::can_run`] for the error.
    #[inline]
    fn get(&self) -> Result<Option<PatchedRecord<'_>>, Failed> {
        let (pending, Found { probe, last, .. }) = (self.owner.shard.pending(), self.found);
        let found = pending.read_after(last, probe, &self.request.key, self.now);
        found.ok_or_else(|| failure(FailureCode::Overloaded))
    }

    #[inline(always)]
    fn put(&mut self, kind: Kind, value: &[u8], expiry_ms: u64) -> Result<Version, Failed> {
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
        let mut record = Record {
            name,
            kind,
            ..Record::new(key, version, expiry_ms, value)
        };
        if record.is_delta() {
            self.owner.send_base(self.slot(), &key, name, self.now);
        }
        self.write(&mut record)
    }

    fn expire(&mut self, expiry_ms: u64) -> Result<Version, Failed> {
        self.extend(&[], expiry_ms)
    }

    fn append(&mut self, bytes: &[u8], expiry_ms: u64) -> Result<Version, Failed> {
        self.extend(bytes, expiry_ms)
    }

    /// The shard computes how long the tombstone is needed, which depends on the record before it.
    fn delete(&mut self) -> Result<Version, Failed> {
        let mut record = Record::tombstone(self.request.key, self.next_version(), 0);
        if record.key.flushed_database().is_some() {
            record = self.hiding(&record, 0);
        }
        self.write(&mut record)
    }
}
