//! The queue of replies that wait for disks. A reply waits for the last write that its request has
//! read or written: until that is committed, or until enough hosts have it.

use std::collections::VecDeque;
use std::time::Duration;

use proto::key::Key;
use proto::message::Answer;
use storage::ShortValue;
use storage::wal::names::Lsn;

use crate::request::Terms;

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// A reply stays in its place, because to move it would cost as much as to store its write.
    waiters: Vec<Waiter>,
    free: Vec<usize>,
    /// The places of the replies that wait for the commit, and of those that wait for other hosts.
    for_commit: Line,
    for_quorum: Line,
    /// The write whose replies leave now, and the number of hosts that have it.
    stored: Option<(Lsn, usize)>,
    /// The place of the last reply that has left. It is read until the next one leaves.
    left: Option<usize>,
    pub(super) len: usize,
    pub(super) held_bytes: usize,
}

/// In the order of the lsns, then of the arrival.
type Line = VecDeque<(Lsn, usize)>;

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) until: Until,
    /// Its ticket, if the answer has to be confirmed too.
    pub(super) ticket: Option<u32>,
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
        let place = self.free.pop().unwrap_or_else(|| self.grow(terms));
        let waiter = &mut self.waiters[place];
        (waiter.until, waiter.ticket, waiter.terms, waiter.held_bytes) =
            (until, ticket, *terms, held_bytes as u32);
        waiter.wanted = wanted();
        let (line, lsn) = match until {
            Until::Committed(lsn) => (&mut self.for_commit, lsn),
            Until::Confirmed(lsn) => (&mut self.for_quorum, lsn),
        };
        match line.back() {
            Some(last) if last.0 > lsn => {
                line.insert(line.partition_point(|it| it.0 <= lsn), (lsn, place));
            }
            _ => line.push_back((lsn, place)),
        }
    }

    /// Ends the next wait that is over. Returns its place, and the number of hosts that have its write.
    /// `pop_stored` returns the next write that enough hosts have.
    #[inline]
    pub(super) fn pop(
        &mut self,
        committed: Lsn,
        mut pop_stored: impl FnMut() -> Option<(Lsn, usize)>,
    ) -> Option<(usize, u8)> {
        while let Some((lsn, hosts)) = self.stored.take().or_else(&mut pop_stored) {
            if let Some(place) = self.pop_unconfirmed(lsn) {
                self.stored = self
                    .for_quorum
                    .front()
                    .is_some_and(|it| it.0 <= lsn)
                    .then_some((lsn, hosts));
                return Some((place, u8::try_from(hosts).unwrap_or(u8::MAX)));
            }
        }
        self.vacate();
        let &(_, place) = self.for_commit.front().filter(|it| it.0 <= committed)?;
        self.for_commit.pop_front();
        Some((self.end(place), 1))
    }

    /// Ends the first wait for other hosts to have the record with this lsn, and returns its place.
    #[inline]
    pub(super) fn pop_unconfirmed(&mut self, lsn: Lsn) -> Option<usize> {
        let line = &mut self.for_quorum;
        let (_, place) = if line.front()?.0 == lsn {
            line.pop_front()
        } else {
            let at = line.partition_point(|it| it.0 < lsn);
            line.get(at).filter(|it| it.0 == lsn)?;
            line.remove(at)
        }?;
        Some(self.end(place))
    }

    #[inline]
    pub(super) fn get(&self, place: usize) -> &Waiter {
        &self.waiters[place]
    }

    pub(super) fn take_dropped(&mut self, from: Lsn) -> Vec<Waiter> {
        self.extract(|it| it.until.lsn() >= from)
    }

    pub(super) fn take_overdue(&mut self, by: Duration) -> Vec<Waiter> {
        self.extract(|it| it.terms.deadline <= by)
    }

    pub(super) fn terms(&self) -> impl Iterator<Item = &Terms> {
        self.for_commit
            .iter()
            .chain(&self.for_quorum)
            .map(|it| &self.waiters[it.1].terms)
    }

    #[cold]
    fn grow(&mut self, terms: &Terms) -> usize {
        self.waiters.push(Waiter {
            until: Until::Committed(Lsn(0)),
            ticket: None,
            terms: *terms,
            wanted: VACANT,
            held_bytes: 0,
        });
        self.waiters.len() - 1
    }

    #[inline]
    fn end(&mut self, place: usize) -> usize {
        self.vacate();
        self.len -= 1;
        self.held_bytes -= self.waiters[place].held_bytes as usize;
        *self.left.insert(place)
    }

    #[inline]
    fn vacate(&mut self) {
        if let Some(place) = self.left.take() {
            let wanted = &mut self.waiters[place].wanted;
            // Any other reply may hold a long value.
            if !matches!(wanted, Wanted::Written(Answer::Stored(_))) {
                *wanted = VACANT;
            }
            self.free.push(place);
        }
    }

    /// Removes some replies, and returns them in the order of their lsns.
    fn extract(&mut self, is_meant: impl Fn(&Waiter) -> bool) -> Vec<Waiter> {
        let is_meant = |it: &(Lsn, usize)| is_meant(&self.waiters[it.1]);
        let mut meant = Vec::new();
        for line in [&mut self.for_quorum, &mut self.for_commit] {
            meant.extend(line.iter().copied().filter(is_meant));
            line.retain(|it| !is_meant(it));
        }
        meant.sort_by_key(|it| it.0);
        let take = |(_, place)| {
            self.end(place);
            let waiter = &mut self.waiters[place];
            Waiter {
                wanted: std::mem::replace(&mut waiter.wanted, VACANT),
                ..*waiter
            }
        };
        meant.into_iter().map(take).collect()
    }
}

const VACANT: Wanted = Wanted::Read(Key::from_bytes([0; _]));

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
                (until, None),
                &terms,
                || Wanted::Read(Key::from_name("key")),
                number,
            );
        }
        replies
    }

    fn ended(replies: &mut Replies, committed: u64, mut stored: Option<u64>) -> Vec<u32> {
        iter::from_fn(|| {
            replies
                .pop(Lsn(committed), || Some((Lsn(stored.take()?), 2)))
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
    fn a_slow_reply_keeps_only_its_own_place() {
        let mut replies = replies(
            iter::once(Confirmed(Lsn(0))).chain((1..=9_000).map(|lsn| Committed(Lsn(lsn)))),
        );
        assert_eq!(ended(&mut replies, 9_000, None), Vec::from_iter(1..=9_000));
        assert_eq!(replies.free.len(), 9_000);
    }
}
