//! The writes of an owner: puts, and those that depend on the record that the key has, which are
//! deletes and changes.
//!
//! A change works on the newest record of its key, even if the disk does not have that one yet, so
//! that many changes of one key share a batch. The values of such records are kept here until they
//! are committed.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Changed, Failed, FailureCode, Request, Returned, Route,
};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::{Version, WriteId};

use super::answers::refusal;
use super::outcome::{self, Effect, Outcome};
use super::waits::{Until, Wanted, Written};
use super::{Owner, Shard};
use crate::request::{Terms, failure};
use crate::shard::{Applied, WriteError};
use crate::store::Probe;
use crate::store::record::{Record, RecordRef, is_expired};
use crate::wal::names::Lsn;

/// Values that are in flight to the disk, of keys that are changed often.
#[derive(Debug, Default)]
pub(super) struct Drafts(BTreeMap<Key, Draft>);

/// The last record of a key that was appended.
#[derive(Debug)]
struct Draft {
    lsn: Lsn,
    version: Version,
    expiry_ms: u64,
    /// `None` if it is a tombstone, or if only later records are known.
    value: Option<Vec<u8>>,
    /// How long the key is watched, although the record is committed.
    until: Duration,
}

impl Drafts {
    /// Keeps a copy of a record that was appended, if the key is watched.
    pub(super) fn note(&mut self, record: &Record<'_>, lsn: Lsn) {
        if let Some(draft) = self.0.get_mut(&record.key) {
            draft.lsn = lsn;
            draft.version = record.version;
            draft.expiry_ms = record.expiry_ms;
            draft.value = record.value.map(<[u8]>::to_vec);
        }
    }

    /// Keeps copies of the records of a key from now on, at least for a while.
    fn watch(&mut self, key: Key, now: Duration) {
        let draft = self.0.entry(key).or_insert(Draft {
            lsn: Lsn(0),
            version: Version::default(),
            expiry_ms: 0,
            value: None,
            until: now,
        });
        draft.until = now + WATCH_TIME;
    }

    /// Forgets the records that are committed.
    pub(super) fn sweep(&mut self, committed: Lsn, now: Duration) {
        self.0.retain(|_, draft| {
            if draft.lsn <= committed {
                draft.value = None;
            }
            draft.lsn > committed || draft.until > now
        });
    }

    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Owner {
    /// Applies a record, and sends it to the hosts with copies. Returns the answer, and the event
    /// that it has to wait for. `slot` and `probe` are those of the key, if they are known.
    #[inline(always)]
    pub(super) fn write(
        &mut self,
        record: &Record<'_>,
        slot: Option<Slot>,
        probe: Option<Probe>,
        now: Now,
    ) -> Result<(Written, Option<Until>), Failed> {
        let slot_of_key = || slot.unwrap_or_else(|| record.key.slot());
        if !self.replica.may_write(slot_of_key) {
            return Err(failure(FailureCode::TooFewHosts));
        }
        // A client that sends only the hash must not remove the name.
        let (name, named);
        let mut record = record;
        if record.key.is_hashed() && record.name.is_none() && record.value.is_some() {
            let old = self.shard.store().record(&record.key);
            name = old.and_then(|old| old.name).map(<[u8]>::to_vec);
            named = Record {
                name: name.as_deref(),
                ..*record
            };
            record = &named;
        }
        let lasting;
        if !self.is_alone
            && (self.replica.needs_majority() || self.replica.is_in_doubt(slot_of_key))
        {
            lasting = self.lasting(record, now);
            record = &lasting;
        }
        let written = Written::Stored(record.version);
        let probe = probe.unwrap_or_else(|| self.shard.prepare(&record.key));
        let applied = self.shard.apply_prepared(probe, record, slot, now);
        let applied = applied.map_err(|error| refusal(&error))?;
        self.counters.count_write(record.value.is_some());
        let until = match applied {
            Applied::At(lsn) => {
                if !self.drafts.is_empty() {
                    self.drafts.note(record, lsn);
                }
                Some(Until::Committed(lsn))
            }
            Applied::Now => None,
            Applied::Stale => return Ok((written, None)),
        };
        if self.is_alone {
            return Ok((written, until));
        }
        Ok((written, self.copy(record, slot, now).or(until)))
    }

    /// The answer to a put or a delete; `None` if it has to wait.
    #[inline(always)]
    pub(super) fn conclude<V>(
        &mut self,
        terms: &Terms,
        written: Result<(Written, Option<Until>), Failed>,
        held_bytes: usize,
        now: Now,
    ) -> Option<Answer<V>> {
        if let Ok((Written::Stored(version), Some(Until::Committed(lsn)))) = written
            && self.waits.follow(lsn, terms, version, held_bytes)
        {
            return None;
        }
        if let Ok((written, Some(until))) = written {
            self.wait(until, *terms, Wanted::Written(written), held_bytes);
            return None;
        }
        self.counters
            .count_answer(terms, true, written.is_err(), now);
        Some(match written {
            Ok((written, _)) => written.answer(1, terms),
            Err(failed) => terms.settle(Answer::Failed(failed)),
        })
    }

    /// A version above all versions that this core has seen.
    pub(super) fn next_version(&mut self, key: &Key, write: WriteId, now: Now) -> Version {
        self.clock.observe(self.shard.stamp());
        let version = self.clock.next(now.wall_ms, write);
        if self.replica.needs_majority() {
            self.bounded(key, version, now)
        } else {
            version
        }
    }

    /// The version with a stamp that a majority has allowed: see `replica::stream`.
    #[cold]
    fn bounded(&mut self, key: &Key, version: Version, now: Now) -> Version {
        let Some(stamp) = self.replica.next_stamp(key.slot(), &mut self.shard, now) else {
            return version;
        };
        let least = self
            .shard
            .newest(key, now)
            .map_or(0, |it| it.version.stamp.saturating_add(1));
        Version {
            stamp: stamp.max(least),
            ..version
        }
    }

    /// The record with an end that hides the older ones for `tombstone_age` from now. In doubt these
    /// are not known, and a bounded stamp may be old.
    #[cold]
    fn lasting<'a>(&self, record: &Record<'a>, now: Now) -> Record<'a> {
        let old_end_ms = match self.replica.needs_majority() {
            true => self.shard.newest(&record.key, now).map(|it| it.end_ms),
            false => Some(0),
        };
        let age_ms = self
            .config
            .shard
            .tombstone_age_ms
            .saturating_add(now.wall_ms.saturating_sub(record.version.wall_ms()));
        old_end_ms.map_or(*record, |end_ms| record.replacing(end_ms, age_ms))
    }

    /// Whether this core has the newest record of the key in memory. If not, the disk has it at
    /// this moment, and a change has to be tried again.
    pub fn can_change(&mut self, request: &Request<&[u8]>, now: Now) -> bool {
        if self.replica.needs_majority()
            && request.is_write()
            && self.replica.lacks_stamps(request.key.slot())
        {
            return false;
        }
        if !matches!(request.action, Action::Change(_)) || newest(self, &request.key, now).is_some()
        {
            return true;
        }
        self.drafts.watch(request.key, now.mono);
        false
    }

    /// Carries out a change. Returns `None` if the answer has to wait.
    pub(super) fn change(
        &mut self,
        terms: Terms,
        request: &Request<&[u8]>,
        change: &Change<&[u8]>,
        now: Now,
    ) -> Option<Answer<&[u8]>> {
        let (answer, until) = match self.apply_change(request, change, now) {
            Ok(changed) => changed,
            Err(failed) => (Answer::Failed(failed), None),
        };
        if let Some(until) = until {
            let returned_bytes = match &answer {
                Answer::Changed(changed) => changed.value.as_ref().map_or(0, Vec::len),
                _ => 0,
            };
            let wanted = Wanted::Changed(Box::new(answer));
            self.wait(until, terms, wanted, request.held_bytes() + returned_bytes);
            return None;
        }
        self.counters
            .count_answer(&terms, true, answer.is_failed(), now);
        Some(terms.settle(self.seen.insert(answer).borrowed()))
    }

    fn apply_change(
        &mut self,
        request: &Request<&[u8]>,
        change: &Change<&[u8]>,
        now: Now,
    ) -> Result<(Answer<Vec<u8>>, Option<Until>), Failed> {
        if !self.shard.is_serving() {
            return Err(refusal(&WriteError::NotOpen));
        }
        let key = request.key;
        let Some(found) = newest(self, &key, now) else {
            return Err(failure(FailureCode::Overloaded));
        };
        let value_max = self.config.value_max as usize;
        let outcome = outcome::outcome(change, found, value_max, now.wall_ms)?;
        let mut changed = Changed {
            is_applied: outcome.is_applied,
            version: found.map_or(Version::default(), |found| found.version),
            expiry_ms: found.map_or(0, |found| found.expiry_ms),
            value_bytes: found.map_or(0, |found| length(found.value)),
            hosts: 1,
            route: Route::default(),
            value: None,
        };
        let Outcome { effect, old, .. } = outcome;
        changed.value = old;
        let record = match &effect {
            Effect::Nothing => {
                // The answer shows the record, so it waits like a read.
                let last = self.shard.last_write(self.shard.prepare(&key), &key);
                let until = last.map(|last| self.until(&key, last.lsn));
                return Ok((
                    Answer::Changed(changed),
                    until.or_else(|| self.unconfirmed(&key)),
                ));
            }
            Effect::Put(value, expiry_ms) => {
                let version = self.next_version(&key, change.write, now);
                (changed.version, changed.expiry_ms) = (version, *expiry_ms);
                changed.value_bytes = length(value);
                if change.returned == Returned::New {
                    changed.value = Some(value.to_vec());
                }
                Record {
                    name: request.name,
                    ..Record::new(key, version, *expiry_ms, value)
                }
            }
            Effect::Delete => {
                let version = self.next_version(&key, change.write, now);
                (changed.version, changed.expiry_ms) = (Version::default(), 0);
                changed.value_bytes = 0;
                Record::tombstone(key, version, 0)
            }
        };
        if self.shard.has_log() {
            self.drafts.watch(key, now.mono);
            self.sweep.expect(now.mono);
        }
        let (_, until): (Written, _) = self.write(&record, request.slot, None, now)?;
        Ok((Answer::Changed(changed), until))
    }

    /// Deletes a key. The result is the same as if the writes in flight had been applied before.
    pub(super) fn delete(
        &mut self,
        request: &Request<&[u8]>,
        write: WriteId,
        now: Now,
    ) -> Result<(Written, Option<Until>), Failed> {
        if !self.shard.is_serving() {
            return Err(refusal(&WriteError::NotOpen));
        }
        let key = request.key;
        let probe = self.shard.prepare(&key);
        match self.shard.last_write(probe, &key) {
            // The same delete again has to reach the hosts with copies: see `Owner::repeated`.
            Some(last) if last.is_delete && self.version_of(&key, write, now).is_none() => {
                return Ok((Written::Absent, Some(self.until(&key, last.lsn))));
            }
            Some(_) => {}
            None if self.shard.read(probe, &key, now).is_some() => {}
            // The same delete again: perhaps only this host has it.
            None if self.version_of(&key, write, now).is_some() => {}
            None => return Ok((Written::Absent, self.unconfirmed(&key))),
        }
        let version = self.next_version(&key, write, now);
        // The shard computes how long the tombstone is needed, because that depends on the record
        // before it.
        let tombstone = Record::tombstone(key, version, 0);
        self.write(&tombstone, request.slot, Some(probe), now)
    }
}

/// The value that a key has after all writes that were appended; `None` if only the disk has it.
fn newest<'a>(owner: &'a Owner, key: &Key, now: Now) -> Option<Option<RecordRef<'a>>> {
    let Owner { shard, drafts, .. } = owner;
    let probe = shard.prepare(key);
    let Some(last) = shard.last_write(probe, key) else {
        return Some(shard.read(probe, key, now));
    };
    if last.is_delete {
        return Some(None);
    }
    let draft = drafts.0.get(key).filter(|draft| draft.lsn == last.lsn);
    if let Some(draft) = draft {
        let is_shown = !is_expired(draft.expiry_ms, now.wall_ms);
        let value = draft.value.as_deref().filter(|_| is_shown);
        return Some(value.map(|value| RecordRef {
            value,
            version: draft.version,
            expiry_ms: draft.expiry_ms,
        }));
    }
    let record = Shard::appended_record(shard, last.lsn)?;
    Some(record.shown(now.wall_ms))
}

fn length(value: &[u8]) -> u32 {
    u32::try_from(value.len()).unwrap_or(u32::MAX)
}

/// The time for which the values of a key are kept after a change. It is longer than the pause
/// before a change is tried again.
const WATCH_TIME: Duration = Duration::from_millis(500);
