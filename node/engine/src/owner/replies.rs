//! The queue of replies that wait for disks. A reply waits for the last write that its request has
//! read or written: until that is committed, or until enough hosts have it.

use std::collections::VecDeque;
use std::time::Duration;

use proto::key::Key;
use proto::message::Answer;

use crate::request::Terms;
use crate::rewind::pop_and_rewind;
use crate::values::ShortValue;
use crate::wal::names::Lsn;

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// In the order of their lsns, then of their arrival. A reply that leaves early leaves a hole.
    queue: VecDeque<(Until, Option<Waiter>)>,
    /// No reply before this place waits only for the commit.
    passed: usize,
    len: usize,
    held_bytes: usize,
}

/// A request that waits.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) terms: Terms,
    pub(super) wanted: Wanted,
    /// Bytes of its value, which the log keeps in memory until it is committed.
    pub(super) held_bytes: usize,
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
}

impl Until {
    const fn lsn(self) -> Lsn {
        let (Self::Committed(lsn) | Self::Confirmed(lsn)) = self;
        lsn
    }
}

impl Replies {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Bytes of values that the requests hold.
    pub(super) const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The number of requests that came from clients of this node.
    pub(super) fn clients_len(&self) -> usize {
        self.terms().filter(|it| it.asker.is_client()).count()
    }

    /// The earliest deadline.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.terms().map(|it| it.deadline).min()
    }

    #[inline(always)]
    pub(super) fn push(&mut self, until: Until, waiter: Waiter) {
        self.len += 1;
        self.held_bytes += waiter.held_bytes;
        if self
            .queue
            .back()
            .is_none_or(|(last, _)| last.lsn() <= until.lsn())
        {
            return self.queue.push_back((until, Some(waiter)));
        }
        let place = self
            .queue
            .partition_point(|(it, _)| it.lsn() <= until.lsn());
        self.queue.insert(place, (until, Some(waiter)));
        self.passed = self.passed.min(place);
    }

    /// Removes the first request that waits for the commit of `upto` or of a lower lsn.
    #[inline(always)]
    pub(super) fn pop_committed(&mut self, upto: Lsn) -> Option<Waiter> {
        loop {
            match self
                .queue
                .get(self.passed)
                .filter(|(until, _)| until.lsn() <= upto)?
            {
                (Until::Committed(_), Some(_)) => return self.take(self.passed),
                _ => self.passed += 1,
            }
        }
    }

    /// Removes the first request that waits until enough hosts have the record with this lsn.
    #[inline(always)]
    pub(super) fn pop_confirmed(&mut self, lsn: Lsn) -> Option<Waiter> {
        let is_earlier = |(until, _): &(Until, _)| until.lsn() < lsn;
        let first = if is_earlier(self.queue.front()?) {
            self.queue.partition_point(is_earlier)
        } else {
            0
        };
        let mut same = self
            .queue
            .range(first..)
            .take_while(|(until, _)| until.lsn() == lsn);
        let offset = same.position(|entry| matches!(entry, (Until::Confirmed(_), Some(_))))?;
        self.take(first + offset)
    }

    /// Removes all requests that wait for `from` or a higher lsn.
    pub(super) fn take_dropped(&mut self, from: Lsn) -> Vec<(Until, Waiter)> {
        self.extract(|until, _| until.lsn() >= from)
    }

    /// Removes all requests whose deadline is not after `by`.
    pub(super) fn take_overdue(&mut self, by: Duration) -> Vec<(Until, Waiter)> {
        self.extract(|_, waiter| waiter.terms.deadline <= by)
    }

    fn terms(&self) -> impl Iterator<Item = &Terms> {
        self.queue
            .iter()
            .filter_map(|(_, waiter)| Some(&waiter.as_ref()?.terms))
    }

    #[inline(always)]
    fn take(&mut self, place: usize) -> Option<Waiter> {
        let waiter = self.queue[place].1.take()?;
        self.len -= 1;
        self.held_bytes -= waiter.held_bytes;
        while let Some((_, None)) = self.queue.front() {
            pop_and_rewind(&mut self.queue);
            self.passed = self.passed.saturating_sub(1);
        }
        if self.queue.len() > 2 * self.len + HOLES_KEPT {
            self.extract(|_, _| false);
        }
        Some(waiter)
    }

    /// Removes some requests, and all holes.
    #[cold]
    fn extract(&mut self, is_meant: impl Fn(Until, &Waiter) -> bool) -> Vec<(Until, Waiter)> {
        let mut taken = Vec::new();
        self.queue.retain_mut(|(until, waiter)| {
            if let Some(waiter) = waiter.take_if(|it| is_meant(*until, it)) {
                self.held_bytes -= waiter.held_bytes;
                taken.push((*until, waiter));
            }
            waiter.is_some()
        });
        (self.len, self.passed) = (self.queue.len(), 0);
        taken
    }
}

const HOLES_KEPT: usize = 1_024;

#[cfg(test)]
mod tests {
    use std::iter;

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
                until,
                Waiter {
                    terms,
                    wanted: Wanted::Read(Key::from_name("key")),
                    held_bytes: number,
                },
            );
        }
        replies
    }

    fn numbers(pop: impl FnMut() -> Option<Waiter>) -> Vec<usize> {
        iter::from_fn(pop).map(|it| it.held_bytes).collect()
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
        assert_eq!(numbers(|| replies.pop_committed(Lsn(3))), [1, 3]);
        assert_eq!(numbers(|| replies.pop_confirmed(Lsn(3))), [4]);
        assert_eq!(numbers(|| replies.pop_confirmed(Lsn(1))), [0, 5]);
        assert_eq!(numbers(|| replies.pop_committed(Lsn(4))), [2]);
        assert_eq!(
            (replies.len(), replies.held_bytes(), replies.queue.len()),
            (0, 0, 0)
        );
    }

    #[test]
    fn a_dropped_record_or_a_deadline_ends_them_too() {
        let mut replies = mixed();
        let taken =
            |all: Vec<(Until, Waiter)>| all.iter().map(|(_, it)| it.held_bytes).collect::<Vec<_>>();
        assert_eq!(taken(replies.take_dropped(Lsn(3))), [4, 2]);
        assert_eq!(taken(replies.take_overdue(Duration::from_secs(1))), [0, 1]);
        assert_eq!(replies.next_due(), Some(Duration::from_secs(3)));
        assert_eq!((replies.len(), replies.held_bytes()), (2, 3 + 5));
    }

    #[test]
    fn holes_behind_a_slow_reply_are_removed() {
        let mut replies = replies(
            iter::once(Confirmed(Lsn(0))).chain((1..=9_000).map(|lsn| Committed(Lsn(lsn)))),
        );
        assert_eq!(
            numbers(|| replies.pop_committed(Lsn(9_000))),
            Vec::from_iter(1..=9_000)
        );
        assert!(replies.queue.len() <= HOLES_KEPT + 2);
    }
}
