//! The writes in flight, which wait for their quorum. A queue releases them in their order, and none before this host's
//! log has committed it.
//!
//! All slots with the same quorum share one queue. An acknowledgement moves the *watermark* of a stream, and the queue
//! releases all writes below the watermarks of enough hosts. Before anything else happens to a slot, its writes move
//! into a queue of their own. So they can be judged anew, and hold up no other slot.
//!
//! A watermark also passes writes that its host has refused or was never sent, and it knows nothing of repairs. A
//! *delivery* notes such an exception. The *place* of a write is its index, counted from 1 and including the released
//! writes, so it stays valid while the front moves.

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
    /// The writes were sent to its targets, unless `deliveries` says otherwise.
    pub(crate) quorum: Arc<WriteQuorum>,
    /// In the order of their numbers. Those of one slot are also in the order of their lsns.
    pub(crate) writes: VecDeque<Write>,
    /// The exceptions from the watermarks, by write and host. A shared queue has none.
    deliveries: BTreeMap<(u64, PeerId), Delivery>,
    /// The number of writes that were released.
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
pub(crate) enum Delivery {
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
            deliveries: BTreeMap::new(),
            released: 0,
        }
    }

    /// Adds a write that was sent to the targets of `quorum`. Returns its place, which is above 0.
    #[inline]
    pub(crate) fn push(&mut self, write: Write, quorum: &Arc<WriteQuorum>) -> u64 {
        // Callers need to order lsns only within a slot. The first test spares the usual write the search.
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

    /// Answers the writes that this host has committed and that `quorum` has, in their order. `None` is the quorum to
    /// which they were sent. `end` gets each of them with its place.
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
            // One count serves all writes up to the lowest watermark of the hosts that have the first one. With
            // deliveries, any write may be an exception, so each is counted by itself.
            let mut watermark = if self.deliveries.is_empty() {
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
                // A majority never shrinks, but `write_quorum` does with the hosts in reach. So a quorum can be
                // complete with too few hosts.
                match hosts < quorum.hosts_min {
                    true => outbox.push(Output::Unknown { lsn }),
                    false => outbox.stored.push_back((lsn, hosts)),
                }
                self.released += 1;
                end(write, self.released);
                self.writes.pop_front();
            }
            while let Some(delivery) = self
                .deliveries
                .first_entry()
                .filter(|it| it.key().0 <= watermark)
            {
                delivery.remove();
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

    /// Sets the delivery of the write with this number, unless it is answered or the host has it already.
    pub(crate) fn set_delivery(&mut self, peer: PeerId, number: u64, delivery: Delivery) {
        if self
            .writes
            .binary_search_by_key(&number, |it| it.number)
            .is_ok()
            && self.delivery_of(peer, number) != Delivery::Stored
        {
            self.deliveries.insert((number, peer), delivery);
        }
    }

    /// Sets the delivery of all writes up to an lsn.
    pub(crate) fn set_deliveries(&mut self, peer: PeerId, upto: Lsn, delivery: Delivery) {
        let writes = self.writes.iter().filter(|it| it.lsn <= upto);
        self.deliveries
            .extend(writes.map(|it| ((it.number, peer), delivery)));
    }

    /// Whether a write needs a repair to reach this host. `None` is a host without an id, which was sent nothing.
    pub(crate) fn has_missed(&self, peer: Option<PeerId>) -> bool {
        peer.is_none_or(|peer| {
            self.writes
                .iter()
                .any(|it| self.delivery_of(peer, it.number) == Delivery::Missed)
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

    /// Returns `None` unless the host has the write. Otherwise it also has the later writes up to the returned number,
    /// except where their deliveries say otherwise.
    #[inline]
    fn stored_upto(&self, peer: PeerId, write: &Write, senders: &Senders) -> Option<u64> {
        match self.delivery_of(peer, write.number) {
            Delivery::Sent => senders.watermark(peer, write.slot, write.number),
            Delivery::Missed => None,
            Delivery::Stored => Some(write.number),
        }
    }

    #[inline]
    fn delivery_of(&self, peer: PeerId, number: u64) -> Delivery {
        self.deliveries
            .get(&(number, peer))
            .copied()
            .unwrap_or_else(|| default_delivery(&self.quorum, peer))
    }

    /// The next writes go to other hosts, whose watermarks must not count for the earlier ones.
    #[cold]
    fn retarget(&mut self, quorum: &Arc<WriteQuorum>) {
        let former = std::mem::replace(&mut self.quorum, Arc::clone(quorum));
        for &(peer, _) in former.targets.iter().chain(&quorum.targets) {
            let delivery = default_delivery(&former, peer);
            if delivery != default_delivery(quorum, peer) {
                for write in &self.writes {
                    self.deliveries
                        .entry((write.number, peer))
                        .or_insert(delivery);
                }
            }
        }
    }
}

/// The simulator's explorer tells states apart by their hashes. An empty queue leaves no trace in these.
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
        self.deliveries.iter().for_each(|it| it.hash(hasher));
    }
}

#[inline]
fn default_delivery(quorum: &WriteQuorum, peer: PeerId) -> Delivery {
    match quorum.targets.iter().any(|it| it.0 == peer) {
        true => Delivery::Sent,
        false => Delivery::Missed,
    }
}

/// An empty queue keeps the memory for so many writes.
const WRITES_KEPT: usize = 2_048;
