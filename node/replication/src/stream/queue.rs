//! The writes in flight, which wait for their quorum.
//!
//! All slots with the same quorum share one queue. An acknowledgement moves the watermark of a stream,
//! and the queue releases all writes below the watermarks of enough hosts. Before anything else happens to
//! a slot, its writes move into a queue of their own. So they can be judged anew, and hold up no other slot.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use proto::key::Key;
use proto::slot::Slot;
use storage::wal::names::Lsn;

use super::outbox::Outbox;
use super::route::{PeerId, WriteQuorum};
use super::senders::Senders;
use crate::output::Output;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Queue {
    /// The writes were sent to its targets, unless `marks` says otherwise.
    pub(crate) quorum: Arc<WriteQuorum>,
    /// In the order of their numbers and lsns.
    pub(crate) writes: VecDeque<Write>,
    /// The exceptions from the watermarks, by write and host. A shared queue has none.
    marks: BTreeMap<(u64, PeerId), Mark>,
    /// The number of writes that have left. The place of a write counts these too.
    released: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Write {
    /// Its number in streams. Lsns may be reused.
    pub(crate) number: u64,
    pub(crate) lsn: Lsn,
    pub(crate) slot: Slot,
    pub(crate) key: Key,
    /// The bound of stamps that went with it.
    pub(crate) bound: u64,
    /// When the replicas were asked, or when one of them was last given up.
    pub(crate) since: Duration,
    /// In a shared queue: the place of the slot's write before it, or 0.
    pub(crate) previous: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Mark {
    /// The host has the write once the watermark of its stream passes.
    Sent,
    /// Only a repair brings it to the host.
    Missed,
    /// The host has it on its disk.
    Stored,
}

impl Queue {
    pub(crate) fn new(quorum: &Arc<WriteQuorum>) -> Self {
        Self {
            quorum: Arc::clone(quorum),
            writes: VecDeque::new(),
            marks: BTreeMap::new(),
            released: 0,
        }
    }

    /// Adds a write that was sent to the targets of `quorum`. Returns its place, which is above 0.
    #[inline]
    pub(crate) fn push(&mut self, write: Write, quorum: &Arc<WriteQuorum>) -> u64 {
        let is_last = self.writes.back().is_none_or(|it| it.lsn < write.lsn)
            || self
                .writes
                .iter()
                .all(|it| it.slot != write.slot || it.lsn < write.lsn);
        assert!(is_last, "the writes of a slot have ascending lsns");
        if !Arc::ptr_eq(&self.quorum, quorum) {
            self.retarget(quorum);
        }
        self.writes.push_back(write);
        self.released + self.writes.len() as u64
    }

    /// Answers the writes that this host has committed and that `quorum` has, in their order. `end` gets each
    /// of them with its place.
    #[inline]
    pub(crate) fn release(
        &mut self,
        quorum: Option<&WriteQuorum>,
        committed: Lsn,
        outbox: &mut Outbox,
        mut end: impl FnMut(&Write, u64),
    ) {
        let quorum = quorum.unwrap_or(&self.quorum);
        while let Some(first) = self.writes.front().filter(|it| it.lsn <= committed) {
            let mut watermark = if self.marks.is_empty() {
                u64::MAX
            } else {
                first.number
            };
            let has = |peer: &PeerId| {
                let upto = self.stored_upto(*peer, first, &outbox.senders);
                upto.inspect(|it| watermark = watermark.min(*it)).is_some()
            };
            let Some(hosts) = quorum.count(has) else {
                return;
            };
            while let Some(write @ &Write { number, lsn, .. }) = self.writes.front()
                && number <= watermark
                && lsn <= committed
            {
                match hosts < quorum.hosts_min {
                    true => outbox.push(Output::Unknown { lsn }),
                    false => outbox.stored.push_back((lsn, hosts)),
                }
                self.released += 1;
                end(write, self.released);
                self.writes.pop_front();
            }
            while let Some(mark) = self
                .marks
                .first_entry()
                .filter(|it| it.key().0 <= watermark)
            {
                mark.remove();
            }
        }
        if self.writes.is_empty() {
            // The next writes begin at the start of the memory again, which is in the cache.
            self.writes.clear();
            self.writes.shrink_to(WRITES_KEPT);
        }
    }

    /// The write at a place of a shared queue, and the earlier ones of its slot.
    pub(crate) fn chain(&self, place: u64) -> impl Iterator<Item = &Write> {
        let at = |place: u64| {
            self.writes
                .get(place.checked_sub(self.released + 1)? as usize)
        };
        iter::successors(at(place), move |it| at(it.previous))
    }

    /// Marks the write with this number, unless it is answered or the host has it already.
    pub(crate) fn mark(&mut self, peer: PeerId, number: u64, mark: Mark) {
        if self
            .writes
            .binary_search_by_key(&number, |it| it.number)
            .is_ok()
            && self.mark_of(peer, number) != Mark::Stored
        {
            self.marks.insert((number, peer), mark);
        }
    }

    /// Marks all writes up to an lsn.
    pub(crate) fn mark_all(&mut self, peer: PeerId, upto: Lsn, mark: Mark) {
        let writes = self.writes.iter().filter(|it| it.lsn <= upto);
        self.marks
            .extend(writes.map(|it| ((it.number, peer), mark)));
    }

    /// Whether a write needs a repair to reach this host.
    pub(crate) fn has_missed(&self, peer: Option<PeerId>) -> bool {
        peer.is_none_or(|peer| {
            self.writes
                .iter()
                .any(|it| self.mark_of(peer, it.number) == Mark::Missed)
        })
    }

    /// Whether a host lacks a write that has waited since `since` or longer.
    pub(crate) fn is_silent(
        &self,
        peer: Option<PeerId>,
        since: Duration,
        senders: &Senders,
    ) -> bool {
        let mut overdue = self.writes.iter().filter(|it| it.since <= since);
        overdue.any(|write| {
            peer.and_then(|it| self.stored_upto(it, write, senders))
                .is_none()
        })
    }

    /// Gives the writes that have waited since `since` or longer their full time again.
    pub(crate) fn extend_waits(&mut self, since: Duration, now: Duration) {
        self.writes
            .iter_mut()
            .filter(|it| it.since <= since)
            .for_each(|it| it.since = now);
    }

    /// If a host has a write: the number up to which it has those after it too, apart from their marks.
    #[inline]
    fn stored_upto(&self, peer: PeerId, write: &Write, senders: &Senders) -> Option<u64> {
        match self.mark_of(peer, write.number) {
            Mark::Sent => senders.watermark(peer, write.slot, write.number),
            Mark::Missed => None,
            Mark::Stored => Some(write.number),
        }
    }

    #[inline]
    fn mark_of(&self, peer: PeerId, number: u64) -> Mark {
        self.marks
            .get(&(number, peer))
            .copied()
            .unwrap_or_else(|| unmarked(&self.quorum, peer))
    }

    /// The next writes go to other hosts, whose watermarks must not count for the earlier ones.
    #[cold]
    fn retarget(&mut self, quorum: &Arc<WriteQuorum>) {
        let former = std::mem::replace(&mut self.quorum, Arc::clone(quorum));
        for &(peer, _) in former.targets.iter().chain(&quorum.targets) {
            let mark = unmarked(&former, peer);
            if mark != unmarked(quorum, peer) {
                for write in &self.writes {
                    self.marks.entry((write.number, peer)).or_insert(mark);
                }
            }
        }
    }
}

/// The explorer's fingerprint. An empty queue leaves no trace in it.
impl Hash for Queue {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for write in &self.writes {
            (
                write.number,
                write.lsn,
                write.key,
                write.bound,
                write.since,
                &self.quorum.targets,
            )
                .hash(hasher);
        }
        self.marks.iter().for_each(|it| it.hash(hasher));
    }
}

#[inline]
fn unmarked(quorum: &WriteQuorum, peer: PeerId) -> Mark {
    match quorum.targets.iter().any(|it| it.0 == peer) {
        true => Mark::Sent,
        false => Mark::Missed,
    }
}

/// An empty queue keeps the memory for so many writes.
const WRITES_KEPT: usize = 2_048;
