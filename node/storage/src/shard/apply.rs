//! Brings records into a shard, from requests and from its log. A record replaces the one that its
//! key has if it has a higher version. Otherwise it changes nothing.

use proto::key::{DATABASES, Key};
use proto::label::Kind;
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::time::Now;

use super::hard_states::HardStates;
use super::in_flight::Write;
use super::limit::Cause;
use super::replay::{end_replay, restore};
use super::replay_limit::{self, show_full};
use super::{Applied, Backing, Found, Shard, ShardCounters, WriteError, pending, second_pass};
use crate::store::delta::Delta;
use crate::store::record::Record;
use crate::store::{
    Before, Newest, Origin, Probe, Promise, PutError, Store, WARM_RECORDS, check_length,
};
use crate::store::{flushes, replay};
use crate::wal::disk::DiskDone;
use crate::wal::entry::Entry;
use crate::wal::log::{AppendError, Fate, Log, Urgency};
use crate::wal::names::Lsn;

impl Shard {
    /// Keeps the value of the record that was just appended for readers of the newest value.
    #[inline]
    pub fn keep_value(&mut self, record: &Record<'_>) {
        if let Some(value) = record.value.filter(|_| !record.is_delta()) {
            self.in_flight
                .keep_value((record.expiry_ms, record.kind), value);
        }
    }

    /// The same for a delta.
    pub fn keep_draft(&mut self, record: &Record<'_>, delta: &Delta<'_>) {
        if self.has_log() {
            self.in_flight.keep_draft(&self.store, record, delta);
        }
    }

    /// Applies a record that has a version already. `slot` is the slot of its key, if it was
    /// computed already.
    pub fn apply(
        &mut self,
        record: &Record<'_>,
        slot: Option<Slot>,
        now: Now,
    ) -> Result<Applied, WriteError> {
        let found = self
            .pending()
            .find(self.store.probe(&record.key), &record.key);
        self.apply_found(&found, record, slot, now, (&mut 0, &mut 0))
    }

    /// Like [`Shard::apply`], for a key that was searched already. `expired` counts a value that the
    /// record replaces between its expiry and the sweep. `end_ms` gets the end of the record, if that changes.
    #[inline(always)]
    pub fn apply_found(
        &mut self,
        found: &Found,
        record: &Record<'_>,
        slot: Option<Slot>,
        now: Now,
        (expired, end_ms): (&mut u64, &mut u64),
    ) -> Result<Applied, WriteError> {
        let Found { probe, place, .. } = *found;
        // Most writes renew a value, and need none of the other decisions.
        let applied = if !self.has_log()
            && self
                .store
                .renew(place.handle, record, Origin::new(slot, 0), now)
        {
            self.stamp = self.stamp.max(record.version.stamp);
            self.committed = self.committed.next();
            Ok(Applied::Now)
        } else if self.has_log()
            && let Some(promise) = self.store.renewal(&place, record, now)
            && found.last.is_none()
            && !self.in_flight.has_flushes()
            && !self.store.flushes.is_purging()
        {
            self.append(probe, record, slot, Some(promise))
        } else {
            self.take_or_pass_cap(found, record, slot, now, (expired, end_ms))
        };
        if let Err(error) = &applied {
            self.counters.count_refusal(error);
        }
        applied
    }

    /// Applies a copy of another host's record. It may take more memory than a client's write: refusing it would leave
    /// its slot without a copy, or without a host that serves it. If `is_beyond_cap`, it goes up to about twice the cap also for a
    /// slot that is new here. The next start reads that much from a log with memberships.
    pub fn apply_copy(
        &mut self,
        probe: Probe,
        record: &Record<'_>,
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        let found = self.pending().find(probe, &record.key);
        self.with_cause(Cause::of_copy(slot, is_beyond_cap), |it| {
            it.apply_found(&found, record, Some(slot), now, (&mut 0, &mut 0))
                .map(drop)
        })
    }

    /// Applies records of different keys as one entry of the log: all of them, or none. Returns the
    /// lsn of each. Afterwards `records` has those that were not stale, with their ends.
    pub fn apply_group(
        &mut self,
        records: &mut Vec<Record<'_>>,
        slot: Slot,
        now: Now,
    ) -> Result<Vec<Lsn>, WriteError> {
        records.retain_mut(|record| {
            !self.pending().is_flushed(record)
                && self
                    .pending()
                    .newest(self.store.probe(&record.key), &record.key, now)
                    .is_none_or(|old| {
                        let is_newer = !is_stale(record, old);
                        *record = record.replacing(old.end_ms, self.tombstone_age_ms);
                        is_newer
                    })
        });
        let promises = self
            .reserve_group(records)
            .or_else(|error| {
                self.retry_beyond_limit(error, records, |it| it.reserve_group(records))
            })
            .inspect_err(|error| self.counters.count_refusal(error))?;
        let lsns = records.iter().zip(promises).map(|(record, promise)| {
            let (probe, origin) = (self.store.probe(&record.key), Origin::new(Some(slot), 0));
            if self.has_log() {
                self.append(probe, record, Some(slot), promise)
                    .expect("the group has its room");
                self.keep_value(record);
            } else {
                match promise {
                    Some(promise) => self.store.put_promised(probe, record, promise, origin, now),
                    None => self.store.bury(record, origin, now),
                };
                (self.stamp, self.committed) =
                    (self.stamp.max(record.version.stamp), self.committed.next());
            }
            self.appended()
        });
        Ok(lsns.collect())
    }

    /// The same for copies: see [`Shard::apply_copy`].
    pub fn apply_copied_group(
        &mut self,
        records: &[Record<'_>],
        slot: Slot,
        is_beyond_cap: bool,
        now: Now,
    ) -> Result<(), WriteError> {
        self.with_cause(Cause::of_copy(slot, is_beyond_cap), |it| {
            it.apply_group(&mut records.to_vec(), slot, now).map(drop)
        })
    }

    /// Reserves memory and room in the log for all records, or for none.
    fn reserve_group(
        &mut self,
        records: &[Record<'_>],
    ) -> Result<Vec<Option<Promise>>, WriteError> {
        let mut promises = Vec::new();
        if let Err(error) = self.reserve_each(records, &mut promises) {
            promises
                .into_iter()
                .flatten()
                .for_each(|it| self.store.release(it));
            return Err(error);
        }
        Ok(promises)
    }

    fn reserve_each(
        &mut self,
        records: &[Record<'_>],
        promises: &mut Vec<Option<Promise>>,
    ) -> Result<(), WriteError> {
        if !self.is_serving() {
            return Err(WriteError::NotOpen);
        }
        self.check_growth(records)?;
        for record in records {
            if self
                .pending()
                .lacks_base(self.store.probe(&record.key), record)
            {
                return Err(WriteError::NotOpen);
            }
            promises.push(self.promise(record, None)?);
        }
        match &mut self.backing {
            Backing::Open(log) if !records.is_empty() => Ok(log.begin_group(
                records
                    .iter()
                    .map(|it| Entry::Record(*it).padded_bytes())
                    .sum(),
                Urgency::of(records.iter().all(|it| it.value.is_none())),
            )?),
            _ => Ok(()),
        }
    }

    /// Reserves the memory for a value. `before` is the record that it replaces, if not the newest one.
    pub(super) fn promise(
        &mut self,
        record: &Record<'_>,
        before: Option<Before>,
    ) -> Result<Option<Promise>, PutError> {
        check_length(record)?;
        let probe = self.store.probe(&record.key);
        let Found { place, last, .. } = self.pending().find(probe, &record.key);
        let before = before.unwrap_or_else(|| last.map_or(Before::Held, |it| it.before));
        let promise = |_| {
            self.store.with_room(&record.key, place, |store, place| {
                store.promise_for(place, record, before)
            })
        };
        record.value.map(promise).transpose()
    }

    /// Whether the newest record of a key is a value that has expired and waits for the sweep.
    pub fn has_expired(&self, key: &Key, now: Now) -> bool {
        let probe = self.store.probe(key);
        self.store.has_expired(&self.store.place(probe, key), now)
            && !self.in_flight.contains(probe.hash(), key)
    }

    /// Applies any record, beyond the cap if the rule of `limit` allows it. Inlined, the retry would slow down all writes.
    #[inline(never)]
    fn take_or_pass_cap(
        &mut self,
        found: &Found,
        record: &Record<'_>,
        slot: Option<Slot>,
        now: Now,
        (expired, end_ms): (&mut u64, &mut u64),
    ) -> Result<Applied, WriteError> {
        let before = *expired;
        self.take(found, record, slot, now, (expired, end_ms))
            .or_else(|error| {
                self.retry_beyond_limit(error, &[*record], |shard| {
                    // The search for room may have moved records.
                    let found = shard.pending().find(found.probe, &record.key);
                    shard.take(&found, record, slot, now, (&mut 0, end_ms))
                })
            })
            .inspect_err(|_| *expired = before)
    }

    /// Applies any record.
    #[inline(never)]
    fn take(
        &mut self,
        &Found { probe, place, last }: &Found,
        record: &Record<'_>,
        slot: Option<Slot>,
        now: Now,
        (expired, end_ms): (&mut u64, &mut u64),
    ) -> Result<Applied, WriteError> {
        if !self.is_serving() {
            return Err(WriteError::NotOpen);
        }
        check_length(record)?;
        if self.pending().is_flushed(record) {
            return Ok(Applied::Stale);
        }
        let newest = match last {
            Some(last) => last.record(),
            None => {
                // Both read the same slot, which the compiler then finds only once.
                let newest = self.store.newest(&place, now);
                if self.store.has_expired(&place, now) {
                    *expired += 1;
                }
                newest
            }
        };
        let record = &mut { *record };
        if let Some(newest) = newest {
            if is_stale(record, newest) {
                return Ok(Applied::Stale);
            }
            if record.value.is_none() || !planted::is(Bug::ShortLifeForgotten) {
                *record = record.replacing(newest.end_ms, self.tombstone_age_ms);
                *end_ms = record.end_ms;
            }
        }
        if self.pending().lacks_base(probe, record) {
            return Err(WriteError::NotOpen);
        }
        self.check_growth(std::slice::from_ref(record))?;
        if !self.has_log() {
            self.stamp = self.stamp.max(record.version.stamp);
            let origin = Origin::new(slot, 0);
            if record.value.is_none() {
                self.store.bury(record, origin, now);
            } else {
                self.store.put_newest(place, record, origin, now)?;
            }
            self.committed = self.committed.next();
            return Ok(Applied::Now);
        }
        let mut promise = None;
        if record.value.is_some() {
            let before = last.map_or(Before::Held, |last| last.before);
            let promised = self.store.with_room(&record.key, place, |store, place| {
                store.promise_for(place, record, before)
            });
            promise = Some(promised?);
        }
        self.append(probe, record, slot, promise)
    }

    /// Appends the newest record of a key to the log. `promise` is the memory for its value.
    #[inline(never)]
    pub(super) fn append(
        &mut self,
        probe: Probe,
        record: &Record<'_>,
        slot: Option<Slot>,
        promise: Option<Promise>,
    ) -> Result<Applied, WriteError> {
        let log = match &mut self.backing {
            Backing::Open(log) if log.is_settled() => log,
            _ => return Err(WriteError::NotOpen),
        };
        self.stamp = self.stamp.max(record.version.stamp);
        // Most records have no label, and the compiler leaves out its code for them.
        let appended = match record.has_label() {
            false => log.append(
                &Entry::Record(Record {
                    name: None,
                    kind: Kind::String,
                    ..*record
                }),
                self.stamp,
            ),
            true => append_labelled(log, record, self.stamp),
        };
        let lsn = match appended {
            Ok(lsn) => lsn,
            Err(error) => {
                promise.into_iter().for_each(|it| self.store.release(it));
                return Err(error.into());
            }
        };
        self.in_flight.push(Write {
            lsn,
            is_keyless: false,
            probe,
            key: record.key,
            slot,
            newest: Newest::of(record),
            promise,
            end_bytes: record.end_bytes() as u8,
        });
        if record.has_label() || record.key.is_hashed() {
            self.keep_details(record);
        }
        Ok(Applied::At(lsn))
    }

    /// Keeps the parts of an appended record that later requests need before it is committed.
    #[inline(never)]
    fn keep_details(&mut self, record: &Record<'_>) {
        if record.is_delta() {
            self.in_flight.keep_delta(record);
        }
        if record.key.is_hashed() && record.key.database() >= DATABASES && record.value.is_some() {
            self.in_flight
                .keep_name(record.name.unwrap_or_default(), record.expiry_ms);
        }
    }

    /// Stores the records that the log has committed, and forgets those that it has dropped.
    pub(super) fn settle_log(&mut self, now: Now) {
        let Backing::Open(log) = &mut self.backing else {
            return;
        };
        while let Some(batch) = log.poll_committed() {
            let (mut writes, count) = (self.in_flight.iter(), batch.entries().len());
            for (at, placed) in batch.entries().enumerate() {
                if at.is_multiple_of(WARM_RECORDS) {
                    let next = writes.clone().take(WARM_RECORDS.min(count - at));
                    warm(&self.store, &self.hard_states, next);
                }
                let write = writes.next().expect("a committed write was in flight");
                assert_eq!(write.lsn, placed.lsn, "writes are committed in order");
                let origin = Origin::new(write.slot, batch.segment().0);
                if let Entry::Record(record) = &placed.entry {
                    self.hard_states
                        .commit_record(record, write.slot, batch.segment());
                }
                match (&placed.entry, write.promise) {
                    (Entry::Record(record), None) if write.is_keyless => {
                        self.store.note_repeated(
                            self.store.probe(&record.key),
                            record,
                            origin,
                            now,
                        );
                    }
                    (Entry::Record(record), Some(promise)) => {
                        let moves = self.store.moves();
                        self.store
                            .put_promised(write.probe, record, promise, origin, now);
                        if self.store.moves() != moves && record.is_delta() {
                            log.revisit(record.key);
                        }
                    }
                    (Entry::Record(record), None) if record.is_forget() => {
                        flushes::obey_tombstone(&mut self.store, record);
                        self.store.remove_older(&record.key, record.version);
                    }
                    (Entry::Record(record), None) => {
                        self.store.bury(record, origin, now);
                    }
                    (Entry::DroppedSlot(_), None) => {}
                    _ => {
                        unreachable!("a shard appends only records and dropped slots")
                    }
                }
            }
            drop(writes);
            self.in_flight.commit(count, batch.last());
            self.committed = batch.last();
            log.recycle(batch);
        }
        while let Some(dropped) = log.poll_dropped() {
            let (store, counters) = (&mut self.store, &mut self.counters);
            self.in_flight.drop_from(dropped.from, |write| {
                counters.dropped_writes += u64::from(!write.is_keyless);
                let is_drop = |slot: &Slot| write.is_keyless && !store.has_records(*slot);
                self.lost_drops.extend(write.slot.filter(is_drop));
                write.promise.into_iter().for_each(|it| store.release(it));
            });
            self.dropped.push_back(dropped);
        }
        self.hard_states.settle(log);
        if let Some(error) = log.unsettled() {
            self.backing = Backing::Failed(error);
        }
    }

    pub(super) fn compact(&mut self, now: Now) {
        let Backing::Open(log) = &mut self.backing else {
            return;
        };
        self.hard_states.renew_demands(log);
        let wall_ms = if self.keeps_expired { 0 } else { now.wall_ms };
        let now = Now { wall_ms, ..now };
        let repeated = log.compact(&mut self.store, now, |store, record| {
            match planted::is(Bug::TombstoneOvertaken) {
                true => Fate::Live,
                false => pending::fate(&self.in_flight, store, record),
            }
        });
        for (lsn, slot) in repeated {
            self.in_flight.push_keyless(lsn, slot);
        }
    }

    /// Handles the end of a job while the log is read.
    pub(super) fn recover(&mut self, done: DiskDone, now: Now) {
        let Backing::Recovering(reading) = &mut self.backing else {
            return;
        };
        let (store, stamp, memory_max) = (&mut self.store, &mut self.stamp, reading.memory_max);
        let host_max = store.for_host(memory_max);
        if reading.first.is_some() {
            reading
                .recovery
                .handle_disk_grouped(done, |segment, entries| {
                    let restored = entries.iter().try_for_each(|entry| match entry {
                        Entry::Record(record) => {
                            second_pass::restore(store, record, segment.0, now)
                        }
                        _ => Ok(()),
                    });
                    restored.map_err(|error| show_full(&error, host_max))
                });
            return self.end_recovery(now);
        }
        if let Some(records) = reading.recovery.poll_estimate() {
            store.expect_records(records);
        }
        reading
            .recovery
            .handle_disk_grouped(done, |segment, entries| {
                for entry in entries {
                    match entry {
                        Entry::HardState(entry) => self.hard_states.restore(*entry, segment),
                        Entry::Record(record) => {
                            self.hard_states
                                .restore_record(record, record.key.slot(), segment);
                        }
                        Entry::Commit(_) | Entry::DroppedSlot(_) => {}
                    }
                }
                let mut put = restore(store, stamp, segment, entries, self.keeps_expired, now);
                // At the cap, expired values would displace tombstones.
                let is_tight = put.is_err() || store.host_bytes() > host_max / 8 * 7;
                if is_tight && std::mem::take(&mut self.keeps_expired) {
                    // The expired values make room. They are due within the next second.
                    let mono = now.mono + std::time::Duration::from_secs(1);
                    replay::save_expired(store, now);
                    store.advance(Now { mono, ..now }, usize::MAX);
                    store.shrink_to_fit();
                    put = restore(store, stamp, segment, entries, false, now);
                }
                if put.is_err() && replay_limit::raise(store, memory_max) {
                    put = restore(store, stamp, segment, entries, false, now);
                }
                put.map_err(|error| show_full(&error, host_max))
            });
        self.end_recovery(now);
    }

    /// Opens the log once all of it has been read.
    pub(super) fn end_recovery(&mut self, now: Now) {
        let Backing::Recovering(reading) = &mut self.backing else {
            return;
        };
        let Some(outcome) = reading.recovery.poll_outcome() else {
            return;
        };
        if let Some(again) = reading.again.take()
            && let Ok(start) = &outcome
            && second_pass::begin(&mut self.store, now)
        {
            reading.first = Some((start.clone(), reading.recovery.report().clone()));
            reading.recovery = again;
            // Whether the values of that pass fit is decided at its end.
            replay_limit::raise(&mut self.store, reading.memory_max);
            return;
        }
        let (outcome, report) = match reading.first.take() {
            Some((start, report)) => (outcome.map(|_| start), report),
            None => (outcome, reading.recovery.report().clone()),
        };
        self.recovered = Some(report);
        let has_memberships = self.hard_states.has_memberships();
        let outcome =
            replay_limit::end(&mut self.store, reading.memory_max, has_memberships).and(outcome);
        let replayed = end_replay(&mut self.store, self.stamp, now);
        self.backing = match outcome.and_then(|start| replayed.map(|()| start)) {
            Ok(start) => {
                self.store.shrink_to_fit();
                self.stamp = match planted::is(Bug::ClockForgotten) {
                    true => 0,
                    false => self.stamp.max(start.stamp),
                };
                self.committed = Lsn(start.next_lsn.0.saturating_sub(1));
                let mut log = Log::new(reading.config, start, now)
                    .with_encryption(reading.encryption.take())
                    .reusing(&reading.files);
                log.set_demands(self.hard_states.demands());
                Backing::Open(Box::new(log))
            }
            Err(error) => Backing::Failed(error),
        };
    }
}

/// Whether a record changes nothing in a key whose newest one is `old`. A delta cannot be applied twice.
#[inline]
fn is_stale(record: &Record<'_>, old: Newest) -> bool {
    old.outranks(&Newest::of(record)) || old.version == record.version && record.is_delta()
}

/// Prefetches all that the commit of these writes changes.
#[inline(never)]
fn warm<'a>(
    store: &Store,
    hard_states: &HardStates,
    writes: impl Iterator<Item = &'a Write> + Clone,
) {
    for write in writes.clone() {
        store.warm_again(write.probe, &write.key, write.slot);
        hard_states.warm(write.slot);
    }
    writes.for_each(|it| store.warm_link(it.probe, it.slot));
}

#[inline(never)]
fn append_labelled(log: &mut Log, record: &Record<'_>, stamp: u64) -> Result<Lsn, AppendError> {
    log.append(&Entry::Record(*record), stamp)
}

impl ShardCounters {
    #[cold]
    pub(super) fn count_refusal(&mut self, error: &WriteError) {
        match error {
            WriteError::Store(PutError::Full { .. }) => self.refused_full += 1,
            WriteError::Store(PutError::TooLong { .. }) | WriteError::NotOpen => {}
            WriteError::Log(AppendError::Full { .. } | AppendError::TooLong { .. }) => {
                self.refused_disk_full += 1;
            }
            WriteError::Log(AppendError::Poisoned { .. }) => self.refused_disk_failed += 1,
            WriteError::Log(AppendError::Busy) => self.refused_disk_busy += 1,
        }
    }
}
