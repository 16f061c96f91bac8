//! Requests that wait for disks. A write waits until its record is committed, or until enough hosts
//! have it, and a read until that holds for the last write of its key.

use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::time::Duration;

use proto::key::Key;
use proto::message::Answer;
use proto::version::Version;

use crate::request::{Asker, Terms};
use crate::rewind::pop_and_rewind;
use crate::wal::names::Lsn;

/// The requests on a shard that wait for its log.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// Requests that came in the order of their lsns and of their deadlines, as most do. A request
    /// that was in progress elsewhere before it came here has an earlier deadline, and is in
    /// `others`.
    ordered: VecDeque<Run>,
    /// The version and the held bytes of each follower in these runs.
    followers: VecDeque<(Version, usize)>,
    /// All other requests. The key is the lsn that the request waits for, and the order of arrival.
    others: BTreeMap<(Lsn, u64), Waiter>,
    /// Requests that wait for other hosts as well, with the same key as in `others`.
    copied: BTreeMap<(Lsn, u64), Waiter>,
    arrived: u64,
    held_bytes: usize,
}

/// A request, and a number of writes that follow it closely: they came in the same turn, and have
/// the next tickets and the next lsns. A follower needs a sixth of the memory of a request.
#[derive(Debug)]
struct Run {
    first: Waiter,
    followers: u64,
}

/// A request that waits.
#[derive(Debug)]
pub(super) struct Waiter {
    /// The event that ends the wait.
    pub(super) until: Until,
    pub(super) terms: Terms,
    pub(super) wanted: Wanted,
    /// When the wait is given up.
    pub(super) deadline: Duration,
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

impl Until {
    pub(super) const fn lsn(self) -> Lsn {
        let (Self::Committed(lsn) | Self::Confirmed(lsn)) = self;
        lsn
    }
}

/// The answer that a request gets at the end of its wait.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Wanted {
    /// The answer to a write.
    Written(Written),
    /// This answer to a change.
    Changed(Box<Answer<Vec<u8>>>),
    /// The answer to a read of this key: the value that the store has at the end of the wait.
    Read(Key),
    /// This answer to a read of this key.
    Seen(Key, Box<Answer<Vec<u8>>>),
}

/// The answer to a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Written {
    /// The write was applied, with this version.
    Stored(Version),
    /// There was nothing to delete.
    Absent,
}

impl Wanted {
    pub(super) const fn is_write(&self) -> bool {
        matches!(self, Self::Written(_) | Self::Changed(_))
    }
}

impl Waits {
    /// The number of requests that wait.
    pub(super) fn len(&self) -> usize {
        self.ordered.len() + self.followers.len() + self.others.len() + self.copied.len()
    }

    /// The number of requests that came from clients of this node.
    pub(super) fn clients_len(&self) -> usize {
        let all = self.ordered.iter().map(|run| &run.first);
        let all = all.chain(self.others.values()).chain(self.copied.values());
        self.followers.len() + all.filter(|waiter| waiter.terms.asker.is_client()).count()
    }

    /// Bytes of values that the requests hold.
    pub(super) const fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Adds a request.
    #[inline(always)]
    pub(super) fn push(&mut self, waiter: Waiter) {
        self.held_bytes += waiter.held_bytes;
        let lsn = waiter.until.lsn();
        let is_before = |run: &Run| run.last_lsn() <= lsn && run.first.deadline <= waiter.deadline;
        let map = match waiter.until {
            Until::Committed(_) if self.ordered.back().is_none_or(is_before) => {
                let (first, followers) = (waiter, 0);
                return self.ordered.push_back(Run { first, followers });
            }
            Until::Committed(_) => &mut self.others,
            Until::Confirmed(_) => &mut self.copied,
        };
        self.arrived += 1;
        map.insert((lsn, self.arrived), waiter);
    }

    /// Adds a write that was stored with `version`, if it follows the last request closely. Returns
    /// whether it does.
    #[inline(always)]
    pub(super) fn follow(
        &mut self,
        lsn: Lsn,
        terms: &Terms,
        version: Version,
        held_bytes: usize,
    ) -> bool {
        match self.ordered.back_mut() {
            Some(run) if run.is_followed_by(lsn, terms) => run.followers += 1,
            _ => return false,
        }
        // The processor would stall if it copied the version as a whole.
        self.followers.push_back(Default::default());
        if let Some(last) = self.followers.back_mut() {
            (last.0.stamp, last.0.source, last.1) = (version.stamp, version.source, held_bytes);
        }
        self.held_bytes += held_bytes;
        true
    }

    /// Removes the first request that waits for `upto` or a lower lsn.
    #[inline(always)]
    pub(super) fn pop_committed(&mut self, upto: Lsn) -> Option<Waiter> {
        let is_next = |run: &Run| run.first.until.lsn() <= self.ordered_upto(upto);
        if self.ordered.front().is_some_and(is_next) {
            return self.pop_ordered();
        }
        let first = self.others.first_entry();
        let waiter = first.filter(|first| first.key().0 <= upto)?.remove();
        self.held_bytes -= waiter.held_bytes;
        Some(waiter)
    }

    /// Like [`Waits::pop_committed`] for a write with all its followers, if they were stored and
    /// `is_meant` accepts their terms. Returns the terms and the version of the first one, and
    /// the versions of the followers.
    #[inline(always)]
    pub(super) fn pop_stored(
        &mut self,
        upto: Lsn,
        is_meant: impl FnOnce(&Terms) -> bool,
    ) -> Option<(Terms, Version, impl ExactSizeIterator<Item = Version>)> {
        let run = self.ordered.front()?;
        let Wanted::Written(Written::Stored(version)) = run.first.wanted else {
            return None;
        };
        if run.last_lsn() > self.ordered_upto(upto) || !is_meant(&run.first.terms) {
            return None;
        }
        let (terms, followers) = (run.first.terms, ..run.followers as usize);
        let held = self.followers.range(followers).map(|(_, bytes)| bytes);
        self.held_bytes -= run.first.held_bytes + held.sum::<usize>();
        // Unlike `pop_front`, this does not copy the run.
        self.ordered.drain(..1);
        let followers = self.followers.drain(followers);
        Some((terms, version, followers.map(|(version, _)| version)))
    }

    /// The lsn up to which the requests in `ordered` end before all others, at most `upto`.
    #[inline]
    fn ordered_upto(&self, upto: Lsn) -> Lsn {
        let other = self.others.first_key_value();
        other.map_or(upto, |((lsn, _), _)| upto.min(*lsn))
    }

    /// Removes the first request in `ordered`. Its first follower takes its place.
    #[inline(always)]
    fn pop_ordered(&mut self) -> Option<Waiter> {
        let Run { first, followers } = self.ordered.front_mut()?;
        self.held_bytes -= first.held_bytes;
        if *followers == 0 {
            return pop_and_rewind(&mut self.ordered).map(|run| run.first);
        }
        *followers -= 1;
        let (version, held_bytes) = pop_and_rewind(&mut self.followers)?;
        let mut terms = first.terms;
        if let Asker::Front { ticket, .. } = &mut terms.asker {
            ticket.0 += 1;
        }
        let follower = Waiter {
            until: Until::Committed(first.until.lsn().next()),
            terms,
            wanted: Wanted::Written(Written::Stored(version)),
            deadline: first.deadline,
            held_bytes,
        };
        Some(std::mem::replace(first, follower))
    }

    /// Removes the first request that waits until enough hosts have the record with this lsn.
    pub(super) fn pop_confirmed(&mut self, lsn: Lsn) -> Option<Waiter> {
        let (&place, _) = self.copied.range((lsn, 0)..=(lsn, u64::MAX)).next()?;
        let waiter = self.copied.remove(&place)?;
        self.held_bytes -= waiter.held_bytes;
        Some(waiter)
    }

    /// Removes all requests that wait for `from` or a higher lsn, and returns them in the order of
    /// these lsns.
    pub(super) fn take_dropped(&mut self, from: Lsn) -> Vec<Waiter> {
        let mut others = self.others.split_off(&(from, 0));
        others.append(&mut self.copied.split_off(&(from, 0)));
        let others: Vec<_> = others.into_values().collect();
        self.forget(&others);
        // Take all runs apart. That is slow, but only a full or broken disk causes it.
        let mut kept: Vec<_> = iter::from_fn(|| self.pop_ordered()).collect();
        let mut dropped = kept.split_off(kept.partition_point(|it| it.until.lsn() < from));
        kept.into_iter().for_each(|waiter| self.push(waiter));
        dropped.extend(others);
        dropped.sort_by_key(|waiter| waiter.until.lsn());
        dropped
    }

    /// Removes all requests whose deadline has come.
    pub(super) fn take_overdue(&mut self, now: Duration) -> Vec<Waiter> {
        let is_due = |waiter: &Waiter| waiter.deadline <= now;
        let mut overdue = Vec::new();
        while self.ordered.front().is_some_and(|run| is_due(&run.first)) {
            overdue.extend(self.pop_ordered());
        }
        let ordered = overdue.len();
        for others in [&mut self.others, &mut self.copied] {
            let due = others.iter().filter(|(_, waiter)| is_due(waiter));
            let due: Vec<_> = due.map(|(place, _)| *place).collect();
            overdue.extend(due.iter().filter_map(|place| others.remove(place)));
        }
        self.forget(&overdue[ordered..]);
        overdue
    }

    /// The earliest deadline.
    pub(super) fn next_due(&self) -> Option<Duration> {
        let next = self.ordered.front().map(|run| run.first.deadline);
        let others = self.others.values().chain(self.copied.values());
        let others = others.map(|waiter| waiter.deadline);
        others.chain(next).min()
    }

    fn forget(&mut self, gone: &[Waiter]) {
        self.held_bytes -= gone.iter().map(|waiter| waiter.held_bytes).sum::<usize>();
    }
}

impl Run {
    fn last_lsn(&self) -> Lsn {
        Lsn(self.first.until.lsn().0 + self.followers)
    }

    /// Whether a write that waits for `lsn` would be the next follower.
    #[inline(always)]
    fn is_followed_by(&self, lsn: Lsn, terms: &Terms) -> bool {
        let first = &self.first.terms;
        let (
            Asker::Front { core, ticket },
            Asker::Front {
                core: its_core,
                ticket: its_ticket,
            },
        ) = (&first.asker, &terms.asker)
        else {
            return false;
        };
        self.last_lsn().next() == lsn
            && ticket.0.checked_add(self.followers + 1) == Some(its_ticket.0)
            && (core, first.is_doubtful) == (its_core, terms.is_doubtful)
            && (first.since, first.deadline) == (terms.since, terms.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::Ticket;

    fn write(lsn: u64, deadline_s: u64) -> Waiter {
        Waiter {
            until: Until::Committed(Lsn(lsn)),
            terms: Terms {
                asker: Asker::Front {
                    core: 0,
                    ticket: Ticket(lsn),
                },
                since: Duration::ZERO,
                deadline: Duration::ZERO,
                is_doubtful: false,
            },
            wanted: Wanted::Written(Written::Stored(Version::default())),
            deadline: Duration::from_secs(deadline_s),
            held_bytes: 10,
        }
    }

    fn read(lsn: u64, deadline_s: u64) -> Waiter {
        Waiter {
            wanted: Wanted::Read(Key::from_bytes([1; 32])),
            held_bytes: 0,
            ..write(lsn, deadline_s)
        }
    }

    fn waits() -> Waits {
        let mut waits = Waits::default();
        for waiter in [
            write(2, 1),
            write(3, 1),
            read(2, 1),
            write(5, 2),
            read(5, 2),
            read(3, 3),
        ] {
            waits.push(waiter);
        }
        waits
    }

    fn lsns(waiters: &[Waiter]) -> Vec<u64> {
        waiters.iter().map(|waiter| waiter.until.lsn().0).collect()
    }

    #[test]
    fn they_end_in_the_order_of_what_they_wait_for() {
        let mut waits = waits();
        assert_eq!((waits.len(), waits.clients_len()), (6, 6));
        let mut ended = Vec::new();
        while let Some(waiter) = waits.pop_committed(Lsn(4)) {
            ended.push(waiter);
        }
        assert_eq!(lsns(&ended), [2, 2, 3, 3]);
        assert_eq!((waits.len(), waits.held_bytes()), (2, 10));
        assert!(waits.pop_committed(Lsn(4)).is_none());
    }

    #[test]
    fn those_that_wait_for_what_was_dropped_are_taken_out() {
        let mut waits = waits();
        assert_eq!(lsns(&waits.take_dropped(Lsn(3))), [3, 3, 5, 5]);
        assert_eq!((waits.len(), waits.held_bytes()), (2, 10));
        waits.push(write(3, 9));
        assert_eq!(waits.len(), 3, "an lsn is given again");
    }

    /// Found by simulation: a request that came to be served here late got all of its time anew.
    #[test]
    fn a_write_whose_time_began_earlier_ends_earlier() {
        let mut waits = Waits::default();
        waits.push(write(1, 20));
        waits.push(write(2, 10));
        waits.push(write(3, 30));
        let overdue = waits.take_overdue(Duration::from_secs(10));
        assert_eq!(
            overdue.iter().map(|it| it.until.lsn()).collect::<Vec<_>>(),
            [Lsn(2)]
        );
        let left = [1, 3].map(|_| waits.pop_committed(Lsn(3)).map(|it| it.until.lsn()));
        assert_eq!(left, [Some(Lsn(1)), Some(Lsn(3))]);
    }

    #[test]
    fn followers_end_like_other_requests() {
        let version = |stamp| Version { stamp, source: 1 };
        let mut waits = Waits::default();
        waits.push(write(1, 1));
        for (lsn, ticket, follows) in [(2, 2, true), (3, 4, false), (4, 3, false), (3, 3, true)] {
            let terms = write(ticket, 1).terms;
            assert_eq!(waits.follow(Lsn(lsn), &terms, version(lsn), 7), follows);
        }
        assert_eq!(
            (waits.len(), waits.clients_len(), waits.held_bytes()),
            (3, 3, 24)
        );
        assert_eq!(lsns(&waits.take_dropped(Lsn(3))), [3]);
        let ended = [0; 2].map(|_| waits.pop_committed(Lsn(2)).expect("it is committed"));
        assert_eq!(
            (lsns(&ended), ended[1].terms),
            (vec![1, 2], write(2, 1).terms)
        );
        assert_eq!(
            ended[1].wanted,
            Wanted::Written(Written::Stored(version(2)))
        );
        assert_eq!((waits.len(), waits.held_bytes()), (0, 0));
    }

    #[test]
    fn a_deadline_ends_them_too() {
        let mut waits = waits();
        assert_eq!(lsns(&waits.take_overdue(Duration::from_secs(1))), [2, 3, 2]);
        assert_eq!(lsns(&waits.take_overdue(Duration::from_secs(2))), [5, 5]);
        assert_eq!((waits.len(), waits.held_bytes()), (1, 0));
    }
}
