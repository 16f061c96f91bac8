//! Reads at the owner. A read is answered at once, unless it has to wait for a write of its key, or for a
//! majority to confirm that this host still serves its slot.

use proto::key::Key;
use proto::label::Kind;
use proto::message::{Answer, FailureCode, Request};
use proto::slot::Slot;
use proto::time::Now;
use storage::store::Probe;

use super::replies::{Asked, Waiter};
use super::{LocalRead, Located, Owner, Prepared};
use crate::request::{Terms, failure};

/// The requests for which the owner has written nothing, by the way in which they were confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadCounts {
    /// A lease has covered them when they arrived.
    pub leased: u64,
    /// They have waited for a round.
    pub confirmed: u64,
}

impl Owner {
    /// The fast path of a read. It succeeds if this core has the key's slot, and the read need not wait.
    /// Its only effect is that a round may become due. The read of another core or node has `terms`, and
    /// succeeds only if its answer needs no room.
    #[inline(always)]
    pub(crate) fn read_located(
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
        let needs_lease = self.must_confirm(false);
        let slot = || located.slot.unwrap_or_else(|| key.slot());
        if needs_lease && !self.replica.use_lease(slot(), now)
            || self.pending(probe, key, located.slot).is_some()
        {
            return LocalRead::Pending;
        }
        let found = self.shard.read(probe, key, now);
        if found.is_some_and(|it| match terms {
            Some(_) => it.value.len() > self.room.short_bytes,
            None => it.kind != Kind::String || !self.room.take_local(it.value.len()),
        }) {
            return LocalRead::Pending;
        }
        self.evictor.recency.touch(probe, now);
        self.read_counts.leased += u64::from(needs_lease);
        self.counters.count_get(found.is_some());
        match terms {
            Some(terms) => self.counters.count_answer(terms, false, false, now),
            None => self.counters.latencies.reads.record_at_once(),
        }
        found.map_or(LocalRead::Absent, LocalRead::Value)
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
        let needs_round = self.must_confirm(false) && !self.use_lease(slot(), now);
        if until.is_none() && !needs_round {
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
        let is_in_flight = until.is_some() && self.shard.pending().last_write(probe, key).is_some();
        if is_in_flight || self.hold_value(place, probe, key, now) {
            self.replies.wait(place, until);
        }
        None
    }

    /// Goes on with a read whose key has had a write on its way to the disk.
    pub(super) fn resume_read(&mut self, place: usize, now: Now) {
        let &Waiter { terms, asked, .. } = self.replies.get(place);
        let Asked::Read(key) = asked else {
            unreachable!("only a read waits without an answer")
        };
        let serves_in_doubt =
            || self.replica.protocol().serves_in_doubt() && self.replica.is_in_doubt(|| key.slot());
        if !self.is_known(&key) && !serves_in_doubt() {
            self.replies.end(place);
            self.displaced.push((terms, key));
        } else if self.hold_value(place, self.shard.prepare(&key), &key, now) {
            self.replies.wait(place, self.unconfirmed(&key, None));
        } else if let Some(bytes) = self.room.lacked.take() {
            self.long_reads.push_back((terms, key, bytes));
        }
    }

    /// Whether the answer to a request has to be confirmed if nothing is written for it.
    #[inline]
    pub(crate) const fn must_confirm(&self, is_write: bool) -> bool {
        self.replica.protocol().confirms_reads() && (is_write || !self.reads_locally)
    }

    /// Whether a lease covers a read of a slot.
    #[inline(always)]
    pub(super) fn use_lease(&mut self, slot: Slot, now: Now) -> bool {
        let is_leased = self.replica.use_lease(slot, now);
        self.read_counts.leased += u64::from(is_leased);
        is_leased
    }

    /// Asks the copies to confirm the request in this place.
    #[inline]
    pub(super) fn join_round(&mut self, place: usize, may_use_lease: bool, slot: Slot, now: Now) {
        let ticket = u32::try_from(place).expect("the requests that wait are bounded");
        self.read_counts.confirmed += 1;
        self.replica.join_round(slot, ticket, may_use_lease, now);
        self.replica.hurry_read(slot, &mut self.shard, now);
    }

    /// Copies the present value of a key for a later answer. A later value would have to wait longer, and a key
    /// that is always being written could never be read. Without room, it ends the wait and returns false.
    #[inline(always)]
    fn hold_value(&mut self, place: usize, probe: Probe, key: &Key, now: Now) -> bool {
        let (waiter, mut found) = (self.replies.get(place), self.shard.read(probe, key, now));
        if !self.room.take_found(&waiter.terms.asker, &mut found) {
            self.replies.end(place);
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
        !self.replica.protocol().may_doubt() || self.serves(|| key.slot())
    }
}
