//! The table of the replies that wait. A reply waits for the last write that its request has read or
//! written. If the request has written nothing, it may also wait for the verdict of a round, in which a
//! majority confirms that this host still serves the slot. The two events come in any order. A read also waits
//! for the earlier reads of its queue: see `read_queue`.
//!
//! A reply stays in its place, because to move it would cost as much as its request. The place is its
//! ticket in the round, and keeps its buffer for the next reply, so that a short value allocates nothing.

use std::collections::{BTreeMap, VecDeque};

use proto::key::Key;
use proto::message::{Answer, Changed, Request, Stored};
use proto::slot::Slot;
use storage::store::prefetch_whole;
use storage::wal::names::Lsn;

use super::read_queue::{ReadQueue, ReadQueues};
use crate::request::Terms;

#[derive(Debug, Default)]
pub(super) struct Replies {
    waiters: Vec<Waiter>,
    free: Vec<usize>,
    /// The places of the replies that wait for the commit, and of those that wait for other hosts.
    for_commit: Queue,
    for_quorum: Queue,
    pub(super) queues: ReadQueues,
    /// The requests of the queries that are in a queue, by their places.
    pub(super) queries: BTreeMap<usize, Request<Vec<u8>>>,
    /// Places whose state has changed without an event of their own. To look at any place does no harm.
    changed: Vec<usize>,
    /// The write whose replies leave now, and the number of hosts that have it.
    stored: Option<(Lsn, usize)>,
    /// The value of the last reply whose place does not keep its buffer.
    leaving: Vec<u8>,
    pub(super) len: usize,
    pub(super) held_bytes: usize,
}

/// In the order of the lsns, then of the arrival.
type Queue = VecDeque<(Lsn, usize)>;

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) terms: Terms,
    pub(super) asked: Asked,
    pub(super) until: Option<Until>,
    /// Whether the reply may leave; `None` until the end of its round.
    pub(super) verdict: Option<bool>,
    /// A read has none while its value is not in memory.
    pub(super) answer: Option<Answer<()>>,
    /// The stamp of that value, or 0 if the read needs a new one.
    pub(super) stamp: u64,
    pub(super) queued: Queued,
    /// Whether it is a read whose value may never become durable.
    pub(super) is_void: bool,
    value: Vec<u8>,
    /// Bytes of the request's value, which the log or `queries` keeps in memory.
    logged_bytes: usize,
    /// The place of a request that has ended stays taken until its verdict.
    pub(super) has_ended: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Asked {
    /// A read of this key, which another host can answer too.
    Read(Key),
    /// A program that only reads.
    Query,
    Write,
}

/// The place of a request in its queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Queued {
    No,
    First,
    Behind,
}

/// The event that a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Until {
    /// The log has committed the record with this lsn.
    Committed(Lsn),
    /// Enough hosts have this record on their disks.
    Confirmed(Lsn),
}

impl Until {
    pub(super) const fn lsn(self) -> Lsn {
        let (Self::Committed(lsn) | Self::Confirmed(lsn)) = self;
        lsn
    }
}

impl Replies {
    /// Adds a request, and returns its place.
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        terms: &Terms,
        asked: Asked,
        needs_round: bool,
        logged_bytes: usize,
    ) -> usize {
        let waiter = |value| Waiter {
            terms: *terms,
            asked,
            until: None,
            verdict: (!needs_round).then_some(true),
            answer: None,
            stamp: 0,
            queued: Queued::No,
            is_void: false,
            value,
            logged_bytes,
            has_ended: false,
        };
        self.len += 1;
        self.held_bytes += logged_bytes;
        let Some(place) = self.free.pop() else {
            self.waiters.push(waiter(Vec::new()));
            return self.waiters.len() - 1;
        };
        self.free
            .last()
            .inspect(|next| prefetch_whole(&self.waiters[**next]));
        let former = &mut self.waiters[place];
        former.value.clear();
        *former = waiter(std::mem::take(&mut former.value));
        place
    }

    #[inline(always)]
    pub(super) fn set_answer(&mut self, place: usize, answer: Answer<&[u8]>) {
        let waiter = &mut self.waiters[place];
        waiter.answer = Some(answer.map(|value| {
            waiter.value.extend_from_slice(value);
            self.held_bytes += value.len();
        }));
    }

    /// Leaves a read without an answer, until it takes the value with this stamp.
    pub(super) fn defer(&mut self, place: usize, stamp: u64) {
        let waiter = &mut self.waiters[place];
        self.held_bytes -= waiter.value.len();
        waiter.value.clear();
        waiter.answer = None;
        waiter.stamp = stamp;
    }

    /// Notes that a read has to be repeated. It stays in its queue, so that no later read overtakes it meanwhile.
    pub(super) fn void(&mut self, place: usize) {
        self.waiters[place].is_void = true;
        self.changed.push(place);
    }

    /// Puts a client's read behind the others of its connection and slot.
    pub(super) fn join(&mut self, place: usize, slot: Slot) {
        let waiter = &mut self.waiters[place];
        let connection = waiter.terms.asker.connection();
        let connection = connection.expect("only clients have queues");
        waiter.queued = match self.queues.push(ReadQueue { connection, slot }, place) {
            true => Queued::Behind,
            false => Queued::First,
        };
    }

    /// The reads behind a request in its queue, the nearest first.
    pub(super) fn later(&self, place: usize) -> impl Iterator<Item = usize> {
        let is_in_queue = matches!(self.waiters[place].queued, Queued::First | Queued::Behind);
        is_in_queue
            .then(|| self.queues.later(place))
            .into_iter()
            .flatten()
    }

    /// Ends the wait of a request for a write, if it has one.
    pub(super) fn stop_waiting(&mut self, place: usize) {
        let (queue, lsn) = match self.waiters[place].until.take() {
            Some(Until::Committed(lsn)) => (&mut self.for_commit, lsn),
            Some(Until::Confirmed(lsn)) => (&mut self.for_quorum, lsn),
            None => return,
        };
        let first = queue.partition_point(|it| it.0 < lsn);
        let offset = queue.range(first..).position(|it| it.1 == place);
        queue.remove(first + offset.expect("a request that waits is in its queue"));
    }

    /// Lets a request that is in no queue wait for a write.
    #[inline(always)]
    pub(super) fn wait(&mut self, place: usize, until: Option<Until>) {
        self.waiters[place].until = until;
        let (queue, lsn) = match until {
            Some(Until::Committed(lsn)) => (&mut self.for_commit, lsn),
            Some(Until::Confirmed(lsn)) => (&mut self.for_quorum, lsn),
            None => return,
        };
        match queue.back() {
            Some(last) if last.0 > lsn => {
                queue.insert(queue.partition_point(|it| it.0 <= lsn), (lsn, place));
            }
            _ => queue.push_back((lsn, place)),
        }
    }

    /// Notes the verdict on a ticket, and returns its place.
    pub(super) fn judge(&mut self, ticket: u32, is_confirmed: bool) -> usize {
        let place = ticket as usize;
        self.waiters[place].verdict = Some(is_confirmed);
        if self.waiters[place].has_ended {
            self.free.push(place);
        }
        place
    }

    /// The place of the next request whose wait for a write or in a queue is over. `poll_stored` returns the next write that
    /// enough hosts have, and their number.
    #[inline]
    pub(super) fn pop(
        &mut self,
        committed: Lsn,
        mut poll_stored: impl FnMut() -> Option<(Lsn, usize)>,
    ) -> Option<usize> {
        while let Some(stored @ (lsn, count)) = self.stored.take().or_else(&mut poll_stored) {
            let Some(place) = self.pop_unconfirmed(lsn) else {
                continue;
            };
            let has_more = self.for_quorum.front().is_some_and(|it| it.0 <= lsn);
            self.stored = has_more.then_some(stored);
            let waiter = &mut self.waiters[place];
            if let Some(
                Answer::Stored(Stored { hosts, .. }) | Answer::Changed(Changed { hosts, .. }),
            ) = &mut waiter.answer
                && waiter.asked == Asked::Write
            {
                *hosts = u8::try_from(count).unwrap_or(u8::MAX);
            }
            return Some(place);
        }
        self.leaving = Vec::new();
        let Some(&(_, place)) = self.for_commit.front().filter(|it| it.0 <= committed) else {
            return self.changed.pop();
        };
        self.for_commit.pop_front();
        self.waiters[place].until = None;
        Some(place)
    }

    /// Ends the first wait for other hosts to have the record with this lsn, and returns its place.
    #[inline(always)]
    pub(super) fn pop_unconfirmed(&mut self, lsn: Lsn) -> Option<usize> {
        let queue = &mut self.for_quorum;
        let (_, place) = if queue.front()?.0 == lsn {
            queue.pop_front()
        } else {
            let at = queue.partition_point(|it| it.0 < lsn);
            queue.get(at).filter(|it| it.0 == lsn)?;
            queue.remove(at)
        }?;
        self.waiters[place].until = None;
        Some(place)
    }

    /// Takes some requests out of the queues, and returns their places in the order of their lsns.
    pub(super) fn extract(&mut self, is_meant: impl Fn(&Waiter) -> bool) -> Vec<usize> {
        // After a burst, the places with buffers have to come first again.
        self.free.sort_unstable_by_key(|it| std::cmp::Reverse(*it));
        let is_meant =
            |place: &usize| !self.waiters[*place].has_ended && is_meant(&self.waiters[*place]);
        self.for_quorum.retain(|it| !is_meant(&it.1));
        self.for_commit.retain(|it| !is_meant(&it.1));
        let mut places = Vec::from_iter((0..self.waiters.len()).filter(is_meant));
        places.sort_by_key(|it| self.waiters[*it].until.map(Until::lsn));
        places
    }

    /// Ends a request that is in no queue. Returns it with the value of its answer.
    #[inline(always)]
    pub(super) fn end(&mut self, place: usize) -> (&Waiter, &[u8]) {
        if self.waiters[place].queued != Queued::No {
            self.leave_queue(place);
        }
        let waiter = &mut self.waiters[place];
        waiter.has_ended = true;
        self.len -= 1;
        self.held_bytes -= waiter.logged_bytes + waiter.value.len();
        if waiter.verdict.is_some() {
            self.free.push(place);
        }
        if place < BUFFERS_KEPT && waiter.value.capacity() <= BUFFER_BYTES_KEPT {
            return (waiter, &waiter.value);
        }
        self.leaving = std::mem::take(&mut waiter.value);
        (waiter, &self.leaving)
    }

    #[inline(never)]
    fn leave_queue(&mut self, place: usize) {
        if matches!(self.waiters[place].asked, Asked::Query) {
            self.queries.remove(&place);
        }
        if let Some(next) = self.queues.remove(place) {
            self.waiters[next].queued = Queued::First;
            self.changed.push(next);
        }
    }

    pub(super) fn get(&self, place: usize) -> &Waiter {
        &self.waiters[place]
    }

    pub(super) fn terms(&self) -> impl Iterator<Item = &Terms> {
        let waiting = self.waiters.iter().filter(|it| !it.has_ended);
        waiting.map(|it| &it.terms)
    }
}

/// So many places keep buffers of up to so many bytes.
const BUFFERS_KEPT: usize = 4_096;
const BUFFER_BYTES_KEPT: usize = 2_048;

#[cfg(test)]
mod tests {
    use std::iter;
    use std::time::Duration;

    use super::Until::{Committed, Confirmed};
    use super::*;
    use crate::request::{Asker, Ticket};

    fn terms(deadline_s: usize) -> Terms {
        Terms {
            asker: Asker::Front {
                thread: 0,
                ticket: Ticket(0),
            },
            since: Duration::ZERO,
            deadline: Duration::from_secs(deadline_s as u64),
            is_doubtful: false,
        }
    }

    /// Request `n` holds `n` bytes, and has its deadline after `n` seconds.
    fn replies(events: impl IntoIterator<Item = Until>) -> Replies {
        let mut replies = Replies::default();
        for (number, until) in events.into_iter().enumerate() {
            let place = replies.push(&terms(number), Asked::Write, false, number);
            replies.wait(place, Some(until));
        }
        replies
    }

    fn ended(replies: &mut Replies, committed: u64, mut stored: Option<u64>) -> Vec<usize> {
        iter::from_fn(|| {
            let place = replies.pop(Lsn(committed), || Some((Lsn(stored.take()?), 2)))?;
            Some(replies.end(place).0.logged_bytes)
        })
        .collect()
    }

    fn mixed() -> Replies {
        replies([
            Confirmed(Lsn(1)),
            Committed(Lsn(2)),
            Committed(Lsn(4)),
            Committed(Lsn(2)),
            Confirmed(Lsn(3)),
            Confirmed(Lsn(1)),
        ])
    }

    #[test]
    fn they_end_in_the_order_of_what_they_wait_for() {
        let mut replies = mixed();
        assert_eq!(ended(&mut replies, 3, None), [1, 3]);
        assert_eq!(ended(&mut replies, 3, Some(3)), [4]);
        assert_eq!(ended(&mut replies, 4, Some(1)), [0, 5, 2]);
        assert_eq!(
            (replies.len, replies.held_bytes, replies.free.len()),
            (0, 0, 6)
        );
    }

    #[test]
    fn a_dropped_record_or_a_deadline_ends_them_too() {
        let mut replies = mixed();
        let mut taken = |is_meant: fn(&Waiter) -> bool| {
            let places = replies.extract(is_meant).into_iter();
            Vec::from_iter(places.map(|it| replies.end(it).0.logged_bytes))
        };
        assert_eq!(taken(|it| it.until.map(Until::lsn) >= Some(Lsn(3))), [4, 2]);
        assert_eq!(taken(|it| it.terms.deadline.as_secs() <= 1), [0, 1]);
        assert_eq!(
            replies.terms().map(|it| it.deadline).min(),
            Some(Duration::from_secs(3))
        );
        assert_eq!((replies.len, replies.held_bytes), (2, 3 + 5));
        assert_eq!(ended(&mut replies, 4, Some(1)), [5, 3]);
    }

    #[test]
    fn a_slow_reply_keeps_only_its_own_place() {
        let mut replies = replies(
            iter::once(Confirmed(Lsn(0))).chain((1..=9_000).map(|lsn| Committed(Lsn(lsn)))),
        );
        assert_eq!(ended(&mut replies, 9_000, None), Vec::from_iter(1..=9_000));
        assert_eq!(replies.free.len(), 9_000);
    }

    #[test]
    fn a_late_verdict_never_confirms_another_request() {
        let mut replies = Replies::default();
        let overdue = replies.push(&terms(0), Asked::Query, true, 0);
        replies.end(overdue);
        let next = replies.push(&terms(1), Asked::Query, true, 0);
        replies.judge(overdue as u32, true);
        assert_eq!(replies.get(next).verdict, None);
        assert_eq!(replies.free, [overdue]);
    }
}
