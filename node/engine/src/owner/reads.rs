//! Reads at the owner. A read is answered at once, unless it has to wait for a write of its key, or for a
//! majority to confirm that this host still serves its slot.
//!
//! A read shows the newest value at its arrival, as a program does. With a later value, the next read of its
//! connection could go back in time.

use proto::key::Key;
use proto::label::Kind;
use proto::message::{Answer, FailureCode, Request};
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;
use storage::store::Probe;
use storage::store::record::RecordRef;

use super::read_queue::ReadQueue;
use super::replies::{Asked, Until, Waiter};
use super::{LocalRead, Located, Owner, Prepared};
use crate::request::{Asker, Terms, failure};

impl Owner {
    /// The fast path of a read. It succeeds if this shard has the key's slot, and the read need not wait.
    /// Its only effect is that a round may become due. The read of another shard or node has `terms`, and
    /// succeeds only if its answer needs no room.
    #[inline(always)]
    pub(crate) fn read_local(
        &mut self,
        located: &Located,
        key: &Key,
        terms: Option<&Terms>,
        now: Now,
    ) -> LocalRead<'_> {
        let probe = match located.prepared {
            Prepared::Here(probe) => probe,
            Prepared::Near(slot) => return LocalRead::Near(slot),
            Prepared::Elsewhere(slot) => return LocalRead::Elsewhere(slot),
        };
        if !self.may_read_now(located, key, now) {
            return LocalRead::Pending;
        }
        let is_confirmed = self.must_confirm(false);
        let found = self.shard.read(probe, key, now);
        if found.is_none() && !self.proves_absence(|| located.slot_of(key), [key], now)
            || found.is_some_and(|it| match terms {
                Some(_) => it.value.len() > self.room.short_bytes,
                None => it.kind != Kind::String || !self.room.take_local(it.value.len()),
            })
        {
            return LocalRead::Pending;
        }
        self.evictor.recency.touch(probe, now);
        if is_confirmed {
            self.counters.count_proof(&self.replica, &self.votes);
        }
        self.counters.count_get(found.is_some());
        match terms {
            Some(terms) => self.counters.count_answer(terms, false, false, now),
            None => self.counters.latencies.reads.record_at_once(),
        }
        found.map_or(LocalRead::Absent, LocalRead::Value)
    }

    /// The fast path for the read of another shard or node. Returns the record or its absence, unless the
    /// read has to wait.
    #[inline(always)]
    pub(crate) fn read_for(
        &mut self,
        terms: &Terms,
        located: &Located,
        key: &Key,
        now: Now,
    ) -> Option<Option<RecordRef<'_>>> {
        match self.read_local(located, key, Some(terms), now) {
            LocalRead::Value(record) => Some(Some(record)),
            LocalRead::Absent => Some(None),
            LocalRead::Pending | LocalRead::Near(_) | LocalRead::Elsewhere(_) => None,
        }
    }

    /// The length of a value, if [`Owner::read_for`] would succeed and only count the read.
    #[inline]
    pub(crate) fn quiet_read_bytes(&self, located: &Located, key: &Key, now: Now) -> Option<usize> {
        self.may_read_quietly(located, key, now).then_some(())?;
        let found = self.shard.read(located.probe()?, key, now);
        let bytes = found.map_or(0, |it| it.value.len());
        let is_proven = found.is_some() || self.proves_absence(|| located.slot_of(key), [key], now);
        (is_proven && bytes <= self.room.short_bytes).then_some(bytes)
    }

    /// Whether this shard serves a key, and its committed value may be shown at once. A round may become due.
    #[inline(always)]
    pub(super) fn may_read_now(&mut self, located: &Located, key: &Key, now: Now) -> bool {
        let Some(probe) = located.probe() else {
            return false;
        };
        self.is_proven(|| located.slot_of(key), now) && !self.is_read_held(probe, key, located.slot)
    }

    /// Whether [`Owner::may_read_now`] would be true, and make no round due.
    #[inline(always)]
    pub(super) fn may_read_quietly(&self, located: &Located, key: &Key, now: Now) -> bool {
        let (Some(probe), Some(slot)) = (located.probe(), located.slot) else {
            return false;
        };
        self.is_proven_quietly(slot, now) && !self.is_read_held(probe, key, located.slot)
    }

    /// Whether a read may have to wait for a write of its key, or for earlier reads of its slot.
    #[inline(always)]
    fn is_read_held(&self, probe: Probe, key: &Key, slot: Option<Slot>) -> bool {
        self.pending(probe, key, slot).is_some()
            || self
                .replies
                .queues
                .may_have(|| slot.unwrap_or_else(|| key.slot()))
    }

    /// Returns the answer to a read, unless that has to wait or has no room.
    #[inline(always)]
    pub(super) fn read(
        &mut self,
        terms: &Terms,
        probe: Probe,
        request: &Request<&[u8]>,
        now: Now,
    ) -> Option<Answer<&[u8]>> {
        let (key, slot) = (&request.key, || {
            request.slot.unwrap_or_else(|| request.key.slot())
        });
        let until = self.pending(probe, key, request.slot);
        let takes_votes = !self.votes.is_empty()
            && match self.shard.pending().read_newest(probe, key, now) {
                Some(Some(_)) => true,
                _ => until.is_none() && self.proves_absence(slot, [key], now),
            };
        let needs_round = self.must_confirm(false) && !self.use_proof(slot(), takes_votes, now);
        if until.is_none() && !needs_round && !self.is_reading(&terms.asker, slot) {
            return self.answer_read(terms, probe, key, now);
        }
        if !self.has_room(0) {
            return Some(self.fail(terms, false, failure(FailureCode::Overloaded), now));
        }
        let place = self.replies.push(terms, Asked::Read(*key), needs_round, 0);
        self.sweep.expect(terms.deadline);
        if needs_round {
            // This may find that the pending write has its majority. The wait for it then ends in this turn.
            self.join_round(place, true, slot(), now);
        }
        self.counters.waited_reads += u64::from(until.is_some());
        if !self.take_value(place, probe, key, until, now) {
            self.replies.end(place);
        } else if terms.asker.is_client() {
            self.replies.join(place, slot());
        }
        None
    }

    /// Goes on with a read whose value was not in memory, or was dropped by the log.
    #[cold]
    pub(super) fn resume_read(&mut self, place: usize, now: Now) {
        let &Waiter {
            terms,
            asked,
            stamp,
            ..
        } = self.replies.get(place);
        let Asked::Read(key) = asked else {
            unreachable!("only a read waits without an answer")
        };
        let serves_in_doubt =
            || self.replica.protocol().serves_in_doubt() && self.replica.is_in_doubt(|| key.slot());
        if !self.is_known(&key) && !serves_in_doubt() {
            return self.displace(place);
        }
        let probe = self.shard.prepare(&key);
        let stored = self.shard.read(probe, &key, now).map(|it| it.version.stamp);
        let goes_on = if stored == Some(stamp) || planted::takes(Shortcut::ReadTakesLaterValue) {
            self.replies.wait(place, self.unconfirmed(&key, None));
            self.hold_committed(place, probe, &key, now)
        } else {
            // The value of its arrival is gone. A key that is always being written must not do that to each attempt.
            self.watch(probe, now);
            // A later value suits only the last read of a queue, and a request batch does not tell which one that is.
            let is_last = !terms.asker.is_batched() && self.replies.later(place).next().is_none();
            is_last && self.take_value(place, probe, &key, self.pending(probe, &key, None), now)
        };
        if !goes_on {
            // The next attempt finds out again if the value has no room.
            self.room.lacked = None;
            self.displace(place);
        }
    }

    /// The queue of a client's connection and a slot, if reads wait in it.
    #[inline(always)]
    pub(super) fn queue(&self, asker: &Asker, slot: impl Fn() -> Slot) -> Option<ReadQueue> {
        if !self.replies.queues.may_have(&slot) {
            return None;
        }
        let (connection, slot) = (asker.connection()?, slot());
        Some(ReadQueue { connection, slot }).filter(|it| self.replies.queues.has(*it))
    }

    /// Whether reads of a client's connection and a slot wait here, and may still be repeated.
    #[inline(always)]
    pub(crate) fn is_reading(&self, asker: &Asker, slot: impl Fn() -> Slot) -> bool {
        self.queue(asker, slot).is_some()
    }

    /// Whether any connection of a shard has reads of a slot that wait here.
    pub(crate) fn is_reading_for(&self, shard: u8, slot: Slot) -> bool {
        self.replies.queues.may_have(|| slot)
            && self
                .replies
                .queues
                .tails(slot)
                .any(|it| self.replies.get(it).terms.asker.thread() == shard)
    }

    /// Whether a client's write has to wait for reads, which would see it if they were repeated. Their end
    /// shows in [`Owner::take_ended_queues`].
    #[inline(never)]
    pub(super) fn waits_for_reads(&mut self, asker: &Asker, key: &Key) -> bool {
        let queue = self.queue(asker, || key.slot());
        queue.is_some_and(|it| self.replies.queues.watch_end(it))
    }

    /// Whether reads have to be repeated, or writes need not wait for reads any longer.
    #[inline]
    pub(crate) fn has_read_news(&self) -> bool {
        !self.displaced.is_empty() || !self.replies.queues.ended.is_empty()
    }

    pub(crate) fn take_ended_queues(&mut self) -> Vec<Slot> {
        std::mem::take(&mut self.replies.queues.ended)
    }

    /// Gives a read the newest value of its key, which is durable at `until`. Returns false if that has no room.
    #[inline(always)]
    fn take_value(
        &mut self,
        place: usize,
        probe: Probe,
        key: &Key,
        until: Option<Until>,
        now: Now,
    ) -> bool {
        let is_in_flight = until.is_some() && self.shard.pending().last_write(probe, key).is_some();
        let has_room = match is_in_flight {
            true => self.hold_pending(place, probe, key, now),
            false => self.hold_committed(place, probe, key, now),
        };
        if has_room {
            self.replies.wait(place, until);
        }
        has_room
    }

    /// Copies the value of a key's last write in flight for a later answer, unless that has no room.
    #[inline(never)]
    fn hold_pending(&mut self, place: usize, probe: Probe, key: &Key, now: Now) -> bool {
        let (pending, waiter) = (self.shard.pending(), self.replies.get(place));
        let newest = pending.read_newest(probe, key, now);
        let Some(newest) = newest.filter(|_| !planted::takes(Shortcut::ReadTakesLaterValue)) else {
            // The disk has the only copy. The store gets it with the commit.
            let stamp = pending
                .newest(probe, key, now)
                .map_or(0, |it| it.version.stamp);
            self.replies.defer(place, stamp);
            return true;
        };
        let asker = &waiter.terms.asker;
        let bytes = newest.map_or(0, |it| {
            self.room.shown_bytes(asker, it.kind, it.value.len())
        });
        if !self.room.take(asker, bytes) {
            return false;
        }
        self.evictor.recency.touch(probe, now);
        let value = newest.map(|it| it.value.read(0..bytes)).unwrap_or_default();
        let found = newest.map(|it| RecordRef {
            value: &value,
            version: it.version,
            expiry_ms: it.expiry_ms,
            kind: it.kind,
        });
        let answer = self.show_found(key, found, waiter.verdict.is_none() || self.is_known(key));
        self.replies.set_answer(place, answer);
        true
    }

    /// Copies the committed value of a key for a later answer, unless that has no room.
    #[inline(always)]
    fn hold_committed(&mut self, place: usize, probe: Probe, key: &Key, now: Now) -> bool {
        let (waiter, mut found) = (self.replies.get(place), self.shard.read(probe, key, now));
        if !self.room.take_found(&waiter.terms.asker, &mut found) {
            return false;
        }
        self.evictor.recency.touch(probe, now);
        // A round confirms a read only in a slot that is known.
        let answer = self.show_found(key, found, waiter.verdict.is_none() || self.is_known(key));
        self.replies.set_answer(place, answer);
        true
    }

    #[inline(always)]
    fn answer_read(
        &mut self,
        terms: &Terms,
        probe: Probe,
        key: &Key,
        now: Now,
    ) -> Option<Answer<&[u8]>> {
        let mut found = self.shard.read(probe, key, now);
        if !self.room.take_found(&terms.asker, &mut found) {
            return None;
        }
        self.evictor.recency.touch(probe, now);
        let is_known = found.is_some() || self.is_known(key);
        self.counters.count_get(found.is_some());
        self.counters.count_answer(terms, false, !is_known, now);
        Some(self.show_found(key, found, is_known))
    }

    /// Whether a missing record means that the key is absent.
    fn is_known(&self, key: &Key) -> bool {
        !self.replica.protocol().logs_memberships() || self.serves(|| key.slot())
    }
}
