//! The requests that wait: for a write to reach its disks (`replies`), and for a majority to confirm an
//! answer that has written nothing (`confirmations`).

use proto::key::Key;
use proto::message::{Answer, Changed, Failed, FailureCode, Request, Route, Stored};
use proto::slot::Slot;
use proto::time::Now;
use storage::ShortValue;
use storage::store::Probe;

use super::Owner;
use super::answers::{self, given_up};
use super::confirmations::{Held, Unwritten};
use super::replies::{Until, Wanted};
use super::txn::Trace;
use crate::request::{Asker, Terms};

impl Owner {
    /// The next answer that had to wait, and where it goes.
    #[inline(always)]
    pub fn poll_answer(&mut self, now: Now) -> Option<(Asker, Answer<&[u8]>)> {
        loop {
            if let Some((terms, is_write, failed)) = self.failed.pop_front() {
                return Some((terms.asker, self.fail(&terms, is_write, failed, now)));
            }
            while let Some((ticket, is_confirmed)) = self.replica.poll_verdict() {
                self.confirmations.handle_verdict(ticket, is_confirmed);
            }
            if let Some((held, is_confirmed)) = self.confirmations.pop() {
                if is_confirmed {
                    return Some((held.terms.asker, self.release(held, now)));
                }
                self.reject(&held);
                continue;
            }
            let (place, hosts) = self.replies.pop(self.shard.committed())?;
            let waiter = self.replies.get(place);
            let (terms, ticket) = (waiter.terms, waiter.ticket);
            match (&waiter.wanted, ticket) {
                (&Wanted::Read(key), _) => {
                    let read = Request::get(key);
                    if !self.is_known(&key) && !self.replica.is_in_doubt(|| key.slot()) {
                        self.confirmations.abandon(ticket);
                        self.displaced.push((terms, key));
                    } else if let Some(bytes) = self.lacked_room(&terms.asker, &read, now) {
                        self.confirmations.abandon(ticket);
                        self.long_reads.push_back((terms, key, bytes));
                    } else if let Some(until) = self.unconfirmed(&key) {
                        self.take_room(&terms.asker, &read, now);
                        self.show_later((until, ticket), terms, &key, now);
                    } else if let Some(ticket) = ticket {
                        self.hold_read(ticket, &terms, self.shard.prepare(&key), &key, now);
                    } else {
                        let probe = self.shard.prepare(&key);
                        return Some((terms.asker, self.answer_read(&terms, probe, &key, now)?));
                    }
                }
                (_, Some(ticket)) => self.hold_waiter(ticket, place),
                (_, None) => return Some((terms.asker, self.answer_waiter(place, hosts, now))),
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
        let ticket = match trace.has_written {
            true => None,
            false => self.confirm(is_write, slot, now),
        };
        let Some(until) = trace.until else {
            if let Some(ticket) = ticket {
                let kind = match is_write {
                    true => Unwritten::Write,
                    false => Unwritten::Query,
                };
                self.hold(ticket, terms, kind, take(reply));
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

    /// Asks the copies to confirm a request on a slot, if it needs that. Returns its ticket.
    #[inline(always)]
    pub(super) fn confirm(
        &mut self,
        is_write: bool,
        slot: impl FnOnce() -> Slot,
        now: Now,
    ) -> Option<u32> {
        self.must_confirm(is_write).then(|| {
            let (ticket, slot) = (self.confirmations.begin(), slot());
            self.replica.confirm_read(slot, ticket, &self.shard, now);
            self.replica.hurry_read(slot, &mut self.shard, now);
            ticket
        })
    }

    /// Whether the answer to a request has to be confirmed if nothing is written for it.
    #[inline(always)]
    pub(crate) const fn must_confirm(&self, is_write: bool) -> bool {
        self.replica.protocol().confirms_reads() && (is_write || !self.reads_locally)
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

    /// Lets an answer wait for the verdict on its ticket.
    #[inline]
    fn hold(&mut self, ticket: u32, terms: &Terms, request: Unwritten, answer: Answer<ShortValue>) {
        let bytes = match &answer {
            Answer::Value(found) => found.value.len(),
            Answer::Changed(changed) => changed.value.as_ref().map_or(0, ShortValue::len),
            _ => 0,
        };
        self.sweep
            .expect(terms.deadline.saturating_sub(self.margin));
        self.confirmations.hold(
            ticket,
            Held {
                terms: *terms,
                request,
                answer,
                bytes,
            },
        );
    }

    /// The same with the present value of a key, unless that has no room.
    #[inline]
    pub(super) fn hold_read(
        &mut self,
        ticket: u32,
        terms: &Terms,
        probe: Probe,
        key: &Key,
        now: Now,
    ) {
        let mut found = self.shard.read(probe, key, now);
        if !self.room.take_found(&terms.asker, &mut found) {
            return self.confirmations.abandon(Some(ticket));
        }
        self.evictor.recency.touch(probe, now);
        let answer = self
            .show_found(key, found, true)
            .map(ShortValue::from_slice);
        self.hold(ticket, terms, Unwritten::Read(*key), answer);
    }

    /// The same for a request whose wait for a write is over.
    fn hold_waiter(&mut self, ticket: u32, place: usize) {
        let waiter = self.replies.get(place);
        let (request, answer) = match &waiter.wanted {
            Wanted::Written(answer) => (Unwritten::Write, answer.clone()),
            Wanted::Queried(answer) => (Unwritten::Query, (**answer).clone()),
            Wanted::Seen(key, answer) => (Unwritten::Read(*key), (**answer).clone()),
            Wanted::Read(_) => unreachable!("it has no answer yet"),
        };
        self.hold(ticket, &{ waiter.terms }, request, answer);
    }

    /// Counts an answer that is confirmed, and returns it.
    #[inline]
    fn release(&mut self, held: Held, now: Now) -> Answer<&[u8]> {
        let Held {
            terms,
            request,
            answer,
            ..
        } = held;
        if let Unwritten::Read(_) = request {
            self.counters
                .count_get(matches!(answer, Answer::Value(_)) || answer.is_hash());
        }
        self.counters
            .count_answer(&terms, request == Unwritten::Write, answer.is_failed(), now);
        terms.settle(self.seen.insert(answer).as_deref())
    }

    /// Another host may have served the slot when the request arrived.
    #[cold]
    fn reject(&mut self, held: &Held) {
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
                self.confirmations.abandon(waiter.ticket);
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
            self.confirmations.abandon(waiter.ticket);
            self.failed
                .push_back((waiter.terms, is_write, Failed { code, reason }));
        }
        for held in self.confirmations.take_overdue(now.mono + self.margin) {
            self.failed.push_back((
                held.terms,
                held.request == Unwritten::Write,
                answers::replaced(),
            ));
        }
        let terms = self.confirmations.terms().chain(self.replies.terms());
        if let Some(due) = terms.map(|it| it.deadline).min() {
            self.sweep.expect(due.saturating_sub(self.margin));
        }
    }
}

#[inline(always)]
fn take(reply: &mut Answer<ShortValue>) -> Answer<ShortValue> {
    std::mem::replace(reply, Answer::Absent(Route::default()))
}
