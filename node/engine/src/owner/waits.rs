//! The requests that wait: for a write to reach its disks (`replies`), and for a majority to confirm an
//! answer that has written nothing (`held`).

use proto::message::{Answer, Changed, Failed, FailureCode, Request, Route, Stored};
use proto::time::Now;
use storage::ShortValue;

use super::Owner;
use super::answers::{self, given_up};
use super::held::Unwritten;
use super::replies::{Until, Wanted};
use super::txn::Trace;
use crate::request::{Asker, Terms};

impl Owner {
    /// The next answer that had to wait, and where it goes.
    #[inline(always)]
    pub fn poll_answer(&mut self, now: Now) -> Option<(Asker, Answer<&[u8]>)> {
        self.pass_answer(now, |asker, answer| (asker, answer))
    }

    /// Gives that answer to `take`. Each kind of answer has its own call, which saves several copies.
    #[inline(always)]
    pub(crate) fn pass_answer<'a, T>(
        &'a mut self,
        now: Now,
        take: impl FnOnce(Asker, Answer<&'a [u8]>) -> T,
    ) -> Option<T> {
        loop {
            if let Some((terms, is_write, failed)) = self.failed.pop_front() {
                return Some(take(terms.asker, self.fail(&terms, is_write, failed, now)));
            }
            if let Some((ticket, is_confirmed)) = self.held.poll(|| self.replica.poll_verdict()) {
                if is_confirmed {
                    return Some(self.release(ticket, now, take));
                }
                self.reject(ticket);
                continue;
            }
            let (place, hosts) = self
                .replies
                .pop(self.shard.committed(), || self.replica.pop_stored())?;
            let waiter = self.replies.get(place);
            let (terms, ticket) = (waiter.terms, waiter.ticket);
            match (&waiter.wanted, ticket) {
                (&Wanted::Read(key), _) => self.resume_read(&terms, &key, ticket, now),
                (_, Some(ticket)) => self.hold_waiter(ticket, place),
                (_, None) => return Some(take(terms.asker, self.answer_waiter(place, hosts, now))),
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
            && !(may_use_lease && self.use_lease(slot(), now));
        let ticket = needs_round.then(|| self.join_round(terms, may_use_lease, slot(), now));
        let Some(until) = trace.until else {
            if let Some(ticket) = ticket {
                let kind = match is_write {
                    true => Unwritten::Write,
                    false => Unwritten::Query,
                };
                self.held.hold(ticket, terms, kind, reply.as_deref());
                return None;
            }
            self.counters.count_answer(terms, is_write, false, now);
            return Some(terms.settle(self.seen.insert(take(reply)).as_deref()));
        };
        let returned_bytes = match &*reply {
            Answer::Changed(changed) => changed.value.as_ref().map_or(0, ShortValue::len),
            _ => 0,
        };
        let (event, held_bytes) = ((until, ticket), request.held_bytes() + returned_bytes);
        if is_write {
            self.wait(event, terms, || Wanted::Written(take(reply)), held_bytes);
        } else {
            let wanted = || Wanted::Queried(Box::new(take(reply)));
            self.wait(event, terms, wanted, held_bytes);
        }
        None
    }

    /// Lets a request wait for a write, and then for the verdict on its ticket if it has one.
    #[inline(always)]
    pub(super) fn wait(
        &mut self,
        (until, ticket): (Until, Option<u32>),
        terms: &Terms,
        wanted: impl FnOnce() -> Wanted,
        held_bytes: usize,
    ) {
        self.sweep
            .expect(terms.deadline.saturating_sub(self.margin));
        self.replies
            .push((until, ticket), terms, wanted, held_bytes);
    }

    /// Lets the answer of a request whose wait for a write is over wait for the verdict on its ticket.
    fn hold_waiter(&mut self, ticket: u32, place: usize) {
        let waiter = self.replies.get(place);
        let (request, answer) = match &waiter.wanted {
            Wanted::Written(answer) => (Unwritten::Write, answer),
            Wanted::Queried(answer) => (Unwritten::Query, &**answer),
            Wanted::Seen(key, answer) => (Unwritten::Read(*key), &**answer),
            Wanted::Read(_) => unreachable!("it has no answer yet"),
        };
        self.held
            .hold(ticket, &waiter.terms, request, answer.as_deref());
    }

    /// Counts an answer that is confirmed, and gives it to `take`.
    #[inline(always)]
    fn release<'a, T>(
        &'a mut self,
        ticket: u32,
        now: Now,
        take: impl FnOnce(Asker, Answer<&'a [u8]>) -> T,
    ) -> T {
        let (held, value) = self.held.end(ticket);
        if let (Answer::Value(found), false) = (&held.answer, held.terms.is_doubtful) {
            self.counters.count_get(true);
            self.counters.count_answer(&held.terms, false, false, now);
            return take(held.terms.asker, Answer::Value(found.with(value)));
        }
        let answer = held.answer.clone().map(|()| value);
        if let Unwritten::Read(_) = held.request {
            self.counters
                .count_get(matches!(answer, Answer::Value(_)) || answer.is_hash());
        }
        self.counters.count_answer(
            &held.terms,
            held.request == Unwritten::Write,
            answer.is_failed(),
            now,
        );
        take(held.terms.asker, held.terms.settle(answer))
    }

    /// Another host may have served the slot when the request arrived.
    #[cold]
    fn reject(&mut self, ticket: u32) {
        let (held, _) = self.held.end(ticket);
        match held.request {
            Unwritten::Read(key) => self.displaced.push((held.terms, key)),
            request => self.failed.push_back((
                held.terms,
                request == Unwritten::Write,
                answers::replaced(),
            )),
        }
    }

    /// The answer of a request whose wait is over. So many `hosts` have its write.
    #[inline(always)]
    fn answer_waiter(&mut self, place: usize, hosts: u8, now: Now) -> Answer<&[u8]> {
        let waiter = self.replies.get(place);
        let is_write = matches!(waiter.wanted, Wanted::Written(_));
        let answer = match &waiter.wanted {
            Wanted::Written(Answer::Stored(stored)) => Answer::Stored(Stored { hosts, ..*stored }),
            Wanted::Written(Answer::Changed(changed)) => Answer::Changed(Changed {
                hosts,
                ..changed.with(changed.value.as_deref())
            }),
            Wanted::Written(other) => other.as_deref(),
            Wanted::Queried(answer) => answer.as_deref(),
            Wanted::Seen(_, answer) => {
                self.counters
                    .count_get(matches!(**answer, Answer::Value(_)) || answer.is_hash());
                answer.as_deref()
            }
            Wanted::Read(_) => unreachable!("it has no answer yet"),
        };
        self.counters
            .count_answer(&waiter.terms, is_write, false, now);
        waiter.terms.settle(answer)
    }

    /// Ends the waits for records that the log has dropped.
    pub(super) fn take_dropped(&mut self, now: Now) {
        while let Some(dropped) = self.shard.poll_dropped() {
            self.replica
                .handle_dropped(dropped.from, &mut self.shard, now);
            for waiter in self.replies.take_dropped(dropped.from) {
                let was_sent = matches!(waiter.until, Until::Confirmed(_));
                let (is_write, failed) = match waiter.wanted {
                    Wanted::Written(_) => (true, given_up(&dropped, was_sent)),
                    Wanted::Queried(_) => (false, answers::unsettled()),
                    // A read gets the old value, because the new one was dropped.
                    wanted => {
                        let until = Until::Committed(self.shard.committed());
                        self.wait((until, waiter.ticket), &waiter.terms, || wanted, 0);
                        continue;
                    }
                };
                self.held.abandon(waiter.ticket);
                self.failed.push_back((waiter.terms, is_write, failed));
            }
        }
    }

    /// Ends the waits that have reached their deadlines, and plans the next look.
    pub(super) fn end_overdue(&mut self, now: Now) {
        for waiter in self.replies.take_overdue(now.mono + self.margin) {
            let silent = match waiter.until {
                Until::Committed(_) => "the disk does",
                Until::Confirmed(_) => "the disk or the hosts with copies do",
            };
            self.counters.disk_timeouts += u64::from(matches!(waiter.until, Until::Committed(_)));
            let (code, effect) = match waiter.wanted {
                Wanted::Written(_) => (FailureCode::Unknown, ": the write may still be applied"),
                Wanted::Read(_) | Wanted::Seen(..) | Wanted::Queried(_) => (
                    FailureCode::Overloaded,
                    ", and a write of this key waits for that: try again",
                ),
            };
            let reason = format!("{silent} not answer{effect}");
            let is_write = matches!(waiter.wanted, Wanted::Written(_));
            self.held.abandon(waiter.ticket);
            self.failed
                .push_back((waiter.terms, is_write, Failed { code, reason }));
        }
        for held in self.held.take_overdue(now.mono + self.margin) {
            self.failed.push_back((
                held.terms,
                held.request == Unwritten::Write,
                answers::replaced(),
            ));
        }
        let terms = self.held.terms().chain(self.replies.terms());
        if let Some(due) = terms.map(|it| it.deadline).min() {
            self.sweep.expect(due.saturating_sub(self.margin));
        }
    }
}

#[inline]
fn take(reply: &mut Answer<ShortValue>) -> Answer<ShortValue> {
    std::mem::replace(reply, Answer::Absent(Route::default()))
}
