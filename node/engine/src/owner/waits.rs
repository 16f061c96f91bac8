//! Begins and ends the waits of requests in the table of `replies`.

use proto::message::{Answer, Failed, FailureCode, Request, Route};
use proto::time::Now;
use storage::ShortValue;
use storage::wal::names::Lsn;

use super::Owner;
use super::answers::{self, given_up};
use super::replies::{Asked, Queued, Until, Waiter};
use super::txn::Trace;
use crate::request::{Asker, Terms};

impl Owner {
    /// Gives `take` the next answer that had to wait, and where it goes.
    #[inline(always)]
    pub fn poll_answer<'a, T>(
        &'a mut self,
        now: Now,
        take: impl FnOnce(Asker, Answer<&'a [u8]>) -> T,
    ) -> Option<T> {
        loop {
            if let Some((terms, is_write, failed)) = self.failed.pop_front() {
                return Some(take(terms.asker, self.fail(&terms, is_write, failed, now)));
            }
            let committed = self.shard.committed();
            let place = match self.replica.poll_verdict() {
                Some((ticket, is_confirmed)) => self.replies.judge(ticket, is_confirmed),
                None => self.replies.pop(committed, || self.replica.poll_stored())?,
            };
            loop {
                let waiter = self.replies.get(place);
                match (&waiter.answer, waiter.verdict) {
                    _ if waiter.has_ended || waiter.until.is_some() => break,
                    _ if waiter.is_void => self.displace(place),
                    (None, _) => self.resume_read(place, now),
                    (_, None) => break,
                    // Another host may have served the slot when the request arrived.
                    (_, Some(false)) => self.unsettle(place, answers::replaced),
                    _ if matches!(waiter.queued, Queued::Behind) => break,
                    (_, Some(true)) => return Some(self.release(place, now, take)),
                }
            }
        }
    }

    /// Ends a command or a program. Its reply waits for all that it has read or written, and for a
    /// confirmation if it has written nothing. Returns the reply if it need not wait.
    ///
    /// It takes the reply out of its place, which saves several copies.
    #[inline(always)]
    pub(super) fn conclude(
        &mut self,
        (terms, request, is_write): (&Terms, &Request<&[u8]>, bool),
        reply: &mut Answer<ShortValue>,
        trace: Trace,
        now: Now,
    ) -> Option<Answer<&[u8]>> {
        let slot = || request.slot.unwrap_or_else(|| request.key.slot());
        // No lock may rest on a clock.
        let may_use_lease = !is_write && !trace.is_aborted;
        let needs_round = !trace.has_written
            && self.must_confirm(is_write)
            && !(may_use_lease && self.use_proof(slot(), trace.has_only_values, now));
        // A query is not repeated by itself, so it begins no queue.
        let queue = (!is_write)
            .then(|| self.queue(&terms.asker, slot))
            .flatten();
        if trace.until.is_none() && !needs_round && queue.is_none() {
            self.counters.count_answer(terms, is_write, false, now);
            let reply = std::mem::replace(reply, Answer::Absent(Route::default()));
            return Some(terms.settle(self.seen.insert(reply).as_deref()));
        }
        let asked = if is_write { Asked::Write } else { Asked::Query };
        let is_kept = trace.until.is_some() || queue.is_some();
        let logged_bytes = if is_kept { request.held_bytes() } else { 0 };
        let place = self.replies.push(terms, asked, needs_round, logged_bytes);
        if let Some(queue) = queue {
            self.replies.join(place, queue.slot);
            self.replies.queries.insert(place, request.into_owned());
        }
        match reply {
            // The most frequent reply saves its conversions.
            Answer::Stored(stored) => self.replies.set_answer(place, Answer::Stored(*stored)),
            _ => self.replies.set_answer(place, reply.as_deref()),
        }
        self.replies.wait(place, trace.until);
        self.sweep.expect(terms.deadline);
        if needs_round {
            self.join_round(place, may_use_lease, slot(), now);
        }
        None
    }

    /// Counts an answer, and gives it to `take`. The frequent kinds have calls of their own, which saves copies.
    #[inline(always)]
    fn release<'a, T>(
        &'a mut self,
        place: usize,
        now: Now,
        take: impl FnOnce(Asker, Answer<&'a [u8]>) -> T,
    ) -> T {
        let (waiter, value) = self.replies.end(place);
        let (terms, is_write) = (&waiter.terms, waiter.asked == Asked::Write);
        let answer = waiter.answer.as_ref().expect("the request has its answer");
        if let Asked::Read(_) = waiter.asked {
            self.counters
                .count_get(matches!(answer, Answer::Value(_)) || answer.is_hash());
        }
        self.counters
            .count_answer(terms, is_write, answer.is_failed(), now);
        match (answer, terms.is_doubtful) {
            (Answer::Value(found), false) => take(terms.asker, Answer::Value(found.with(value))),
            (Answer::Stored(stored), false) => take(terms.asker, Answer::Stored(*stored)),
            _ => take(terms.asker, terms.settle(answer.clone().map(|()| value))),
        }
    }

    /// Ends a wait whose answer may be wrong. A plain read is repeated. Other requests fail, because a later
    /// write of their connection may have run.
    fn unsettle(&mut self, place: usize, failure: fn() -> Failed) {
        match self.replies.get(place).asked {
            Asked::Read(_) => self.replies.void(place),
            Asked::Query | Asked::Write => self.give_up(place, failure()),
        }
    }

    /// Gives a plain read back to the shard, with all reads behind it. No write has started behind it.
    ///
    /// Only `pass_answer` may call this: the shard then puts the reads into the gateway before its next input.
    #[cold]
    pub(super) fn displace(&mut self, place: usize) {
        let later = Vec::from_iter(self.replies.later(place));
        for place in later.into_iter().rev().chain([place]) {
            let request = match self.replies.get(place).asked {
                Asked::Read(key) => Some(Request::get(key)),
                Asked::Query | Asked::Write => self.replies.queries.remove(&place),
            };
            self.replies.stop_waiting(place);
            let terms = self.replies.end(place).0.terms;
            self.displaced
                .push_back((terms, request.expect("a sequence has only reads")));
        }
    }

    fn give_up(&mut self, place: usize, failed: Failed) {
        let (waiter, _) = self.replies.end(place);
        let is_write = waiter.asked == Asked::Write;
        self.failed.push_back((waiter.terms, is_write, failed));
    }

    /// Ends the waits for a write that too few hosts have confirmed.
    pub(super) fn take_unknown(&mut self, lsn: Lsn) {
        while let Some(place) = self.replies.pop_unconfirmed(lsn) {
            match self.replies.get(place).asked {
                // The gateway of another node repeats the write by itself. A client of this node hears
                // that the outcome is unknown: its next write of the key may be on the way already.
                Asked::Write => self.give_up(place, answers::unconfirmed()),
                Asked::Read(_) | Asked::Query => self.unsettle(place, answers::unsettled),
            }
        }
    }

    /// Ends the waits for records that the log has dropped.
    pub(super) fn take_dropped(&mut self, now: Now) {
        while let Some(dropped) = self.shard.poll_dropped() {
            self.replica
                .handle_dropped(dropped.from, &mut self.shard, now);
            let is_dropped = |it: &Waiter| it.until.is_some_and(|it| it.lsn() >= dropped.from);
            let at_once = Some(Until::Committed(self.shard.committed()));
            for place in self.replies.extract(is_dropped) {
                let waiter = self.replies.get(place);
                let was_sent = matches!(waiter.until, Some(Until::Confirmed(_)));
                match waiter.asked {
                    Asked::Write => self.give_up(place, given_up(&dropped, was_sent)),
                    Asked::Query => self.give_up(place, answers::unsettled()),
                    // A read gets the old value, because the new one was dropped.
                    Asked::Read(_) => {
                        self.replies.defer(place, 0);
                        self.replies.wait(place, at_once);
                    }
                }
            }
        }
    }

    /// Ends the waits that have reached their deadlines, and plans the next look.
    pub(super) fn end_overdue(&mut self, now: Now) {
        let by = now.mono + self.margin;
        if !self.sweep.begin(usize::MAX, by) {
            return;
        }
        // A read that only waits in its queue leaves as soon as the earlier ones have ended.
        let waits = |it: &Waiter| it.until.is_some() || it.verdict.is_none();
        for place in self
            .replies
            .extract(|it| it.terms.deadline <= by && waits(it))
        {
            let &Waiter { until, asked, .. } = self.replies.get(place);
            self.counters.disk_timeouts += u64::from(matches!(until, Some(Until::Committed(_))));
            self.give_up(place, overdue(until, asked));
        }
        if let Some(first) = self.replies.terms().map(|it| it.deadline).min() {
            self.sweep.expect(first);
        }
    }
}

fn overdue(until: Option<Until>, asked: Asked) -> Failed {
    let silent = match until {
        Some(Until::Committed(_)) => "the disk does",
        Some(Until::Confirmed(_)) => "the disk or the hosts with copies do",
        None => return answers::replaced(),
    };
    let (code, effect) = match asked {
        Asked::Write => (FailureCode::Unknown, ": the write may still be applied"),
        Asked::Read(_) | Asked::Query => (
            FailureCode::Overloaded,
            ", and a write of this key waits for that: try again",
        ),
    };
    let reason = format!("{silent} not answer{effect}");
    Failed { code, reason }
}
