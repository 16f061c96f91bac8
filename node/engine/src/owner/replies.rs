//! The queue of replies that wait for disks. A reply waits for the last write that its request has
//! read or written: until that is committed, or until enough hosts have it.

use std::collections::VecDeque;
use std::iter;
use std::time::Duration;

use proto::key::Key;
use proto::message::Answer;
use storage::ShortValue;
use storage::wal::names::Lsn;

use crate::request::Terms;

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// In the order of their lsns, then of their arrival. A reply is read in its place, and is a hole
    /// from then on: to move it would cost as much as to store its write.
    queue: VecDeque<Waiter>,
    /// The writes whose replies may leave, each with the number of hosts that have it.
    confirmed: VecDeque<(Lsn, u8)>,
    /// No reply before this place waits only for the commit.
    passed: usize,
    /// No reply before this place waits for other hosts to have this record.
    resume: (Lsn, usize),
    /// Bytes of the values that holes may still have.
    hole_bytes: usize,
    pub(super) len: usize,
    pub(super) held_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) until: Until,
    /// Its ticket, if the answer has to be confirmed too.
    pub(super) ticket: Option<u32>,
    is_hole: bool,
    pub(super) terms: Terms,
    pub(super) wanted: Wanted,
    /// Bytes of its value, which the log keeps in memory, and of the value in the answer.
    held_bytes: u32,
}

/// The event that a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Until {
    /// The log has committed the record with this lsn.
    Committed(Lsn),
    /// Enough hosts have this record on their disks.
    Confirmed(Lsn),
}

/// The answer that a request gets at the end of its wait.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    /// This answer to a write.
    Written(Answer<ShortValue>),
    /// The answer to a read of this key: the value that the store has at the end of the wait.
    Read(Key),
    /// This answer to a read of this key.
    Seen(Key, Box<Answer<ShortValue>>),
    /// This answer to a program that only reads.
    Queried(Box<Answer<ShortValue>>),
}

impl Until {
    pub(super) const fn lsn(self) -> Lsn {
        let (Self::Committed(lsn) | Self::Confirmed(lsn)) = self;
        lsn
    }
}

impl Replies {
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        (until, ticket): (Until, Option<u32>),
        terms: &Terms,
        wanted: impl FnOnce() -> Wanted,
        held_bytes: usize,
    ) {
        self.len += 1;
        self.held_bytes += held_bytes;
        let is_last = self
            .queue
            .back()
            .is_none_or(|last| last.until.lsn() <= until.lsn());
        // Unlike `push_back`, this builds the reply in its place.
        self.queue.extend(iter::once_with(|| Waiter {
            until,
            ticket,
            is_hole: false,
            terms: *terms,
            wanted: wanted(),
            held_bytes: held_bytes as u32,
        }));
        if !is_last {
            self.sort_in();
        }
    }

    /// So many hosts have the record with this lsn, which is enough.
    pub(super) fn confirm(&mut self, lsn: Lsn, hosts: u8) {
        self.confirmed.push_back((lsn, hosts));
    }

    /// Ends the next wait that is over. Returns its place, which holds until the next change, and the
    /// number of hosts that have its write.
    #[inline(always)]
    pub(super) fn pop(&mut self, committed: Lsn) -> Option<(usize, u8)> {
        self.trim();
        while let Some(&(lsn, hosts)) = self.confirmed.front() {
            if let Some(place) = self.pop_unconfirmed(lsn) {
                if self
                    .queue
                    .get(place + 1)
                    .is_none_or(|it| it.until.lsn() != lsn)
                {
                    self.confirmed.pop_front();
                }
                return Some((place, hosts));
            }
            self.confirmed.pop_front();
        }
        loop {
            let next = self
                .queue
                .get(self.passed)
                .filter(|it| it.until.lsn() <= committed)?;
            self.passed += 1;
            if !next.is_hole && matches!(next.until, Until::Committed(_)) {
                return Some((self.end(self.passed - 1), 1));
            }
        }
    }

    /// Ends the first wait for other hosts to have the record with this lsn, and returns its place.
    #[inline(always)]
    pub(super) fn pop_unconfirmed(&mut self, lsn: Lsn) -> Option<usize> {
        let is_earlier = |it: &Waiter| it.until.lsn() < lsn;
        let mut place = if self.resume.0 == lsn && self.resume.1 > 0 {
            self.resume.1
        } else if is_earlier(self.queue.front()?) {
            self.queue.partition_point(is_earlier)
        } else {
            0
        };
        loop {
            let next = self.queue.get(place).filter(|it| it.until.lsn() == lsn)?;
            if !next.is_hole && next.until == Until::Confirmed(lsn) {
                self.resume = (lsn, place);
                return Some(self.end(place));
            }
            place += 1;
        }
    }

    #[inline(always)]
    pub(super) fn get(&self, place: usize) -> &Waiter {
        &self.queue[place]
    }

    pub(super) fn take_dropped(&mut self, from: Lsn) -> Vec<Waiter> {
        self.extract(|it| it.until.lsn() >= from)
    }

    pub(super) fn take_overdue(&mut self, by: Duration) -> Vec<Waiter> {
        self.extract(|it| it.terms.deadline <= by)
    }

    pub(super) fn terms(&self) -> impl Iterator<Item = &Terms> {
        self.queue
            .iter()
            .filter(|it| !it.is_hole)
            .map(|it| &it.terms)
    }

    /// Moves the last request to its place.
    #[inline(never)]
    fn sort_in(&mut self) {
        let last = self.queue.pop_back().expect("it was just added");
        let place = self
            .queue
            .partition_point(|it| it.until.lsn() <= last.until.lsn());
        self.queue.insert(place, last);
        self.passed = self.passed.min(place);
        self.resume.1 = 0;
    }

    #[inline(always)]
    fn end(&mut self, place: usize) -> usize {
        let waiter = &mut self.queue[place];
        waiter.is_hole = true;
        self.len -= 1;
        self.held_bytes -= waiter.held_bytes as usize;
        self.hole_bytes += waiter.held_bytes as usize;
        place
    }

    #[inline(always)]
    fn trim(&mut self) {
        while let Some(hole) = self.queue.front().filter(|it| it.is_hole) {
            self.hole_bytes -= hole.held_bytes as usize;
            (self.passed, self.resume.1) = (self.passed.saturating_sub(1), 0);
            self.queue.drain(..1);
        }
        if self.queue.len() > 2 * self.len + HOLES_KEPT || self.hole_bytes > HOLE_BYTES_KEPT {
            self.extract(|_| false);
        }
    }

    /// Removes some requests, and all holes.
    #[cold]
    fn extract(&mut self, is_meant: impl Fn(&Waiter) -> bool) -> Vec<Waiter> {
        let mut all = Vec::from(std::mem::take(&mut self.queue));
        let taken: Vec<_> = all
            .extract_if(.., |it| it.is_hole || is_meant(it))
            .filter(|it| !it.is_hole)
            .collect();
        self.held_bytes -= taken.iter().map(|it| it.held_bytes as usize).sum::<usize>();
        (self.len, self.passed, self.queue) = (all.len(), 0, all.into());
        (self.hole_bytes, self.resume.1) = (0, 0);
        taken
    }
}

const HOLES_KEPT: usize = 1_024;
const HOLE_BYTES_KEPT: usize = 4 * 1024 * 1024;

#[cfg(test)]
mod tests {

    use super::Until::{Committed, Confirmed};
    use super::*;
    use crate::request::{Asker, Ticket};

    /// Request `n` holds `n` bytes, and has its deadline after `n` seconds.
    fn replies(events: impl IntoIterator<Item = Until>) -> Replies {
        let mut replies = Replies::default();
        for (number, until) in events.into_iter().enumerate() {
            let terms = Terms {
                asker: Asker::Front {
                    core: 0,
                    ticket: Ticket(0),
                },
                since: Duration::ZERO,
                deadline: Duration::from_secs(number as u64),
                is_doubtful: false,
            };
            replies.push(
                (until, None),
                &terms,
                || Wanted::Read(Key::from_name("key")),
                number,
            );
        }
        replies
    }

    fn ended(replies: &mut Replies, committed: u64) -> Vec<u32> {
        iter::from_fn(|| {
            replies
                .pop(Lsn(committed))
                .map(|(place, _)| replies.get(place).held_bytes)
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
        assert_eq!(ended(&mut replies, 3), [1, 3]);
        replies.confirm(Lsn(3), 2);
        assert_eq!(ended(&mut replies, 3), [4]);
        replies.confirm(Lsn(1), 2);
        assert_eq!(ended(&mut replies, 4), [0, 5, 2]);
        assert_eq!(
            (replies.len, replies.held_bytes, replies.queue.len()),
            (0, 0, 0)
        );
    }

    #[test]
    fn a_dropped_record_or_a_deadline_ends_them_too() {
        let mut replies = mixed();
        let taken = |all: Vec<Waiter>| all.iter().map(|it| it.held_bytes).collect::<Vec<_>>();
        assert_eq!(taken(replies.take_dropped(Lsn(3))), [4, 2]);
        assert_eq!(taken(replies.take_overdue(Duration::from_secs(1))), [0, 1]);
        assert_eq!(
            replies.terms().map(|it| it.deadline).min(),
            Some(Duration::from_secs(3))
        );
        assert_eq!((replies.len, replies.held_bytes), (2, 3 + 5));
    }

    #[test]
    fn holes_behind_a_slow_reply_are_removed() {
        let mut replies = replies(
            iter::once(Confirmed(Lsn(0))).chain((1..=9_000).map(|lsn| Committed(Lsn(lsn)))),
        );
        assert_eq!(ended(&mut replies, 9_000), Vec::from_iter(1..=9_000));
        assert!(replies.queue.len() <= HOLES_KEPT + 2);
    }
}
