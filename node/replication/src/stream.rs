//! The stream of writes of one slot: sends each write to the other hosts, and answers it when enough
//! of them have it on their disks. The reads that wait for a majority are in progress like writes.

pub(crate) mod outbox;
pub(crate) mod priming;
pub(crate) mod prober;
pub(crate) mod reads;
pub(crate) mod receipts;
pub(crate) mod route;
pub(crate) mod senders;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use proto::key::Key;
use proto::message::group::Mandate;
use proto::message::stream::Streamed;
use proto::slot::Slot;
use proto::time::Now;
use proto::version::stamp_at;
use storage::store::copied::entry_of;
use storage::store::prefetch_whole;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use self::outbox::Outbox;
use self::priming::Priming;
use self::reads::Reads;
use self::route::{PeerId, Peers, Route, Write};
use crate::config::ReplicaConfig;
use crate::output::Output;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Stream {
    /// The writes without an answer, in the order of their numbers and lsns.
    unanswered: VecDeque<Write>,
    reads: Reads,
    pub(crate) route: Unhashed<Option<Arc<Route>>>,
    /// Whether the slot is in `Outbox::unsynced`.
    pub(crate) is_unsynced: Unhashed<bool>,
    /// The writes up to this number were sent before this host last stopped serving.
    pub(crate) closed_at: Unhashed<u64>,
    /// No further write is taken, and those in progress have until then.
    drains_until: Option<Duration>,
    /// No write is taken until then, because of a hand-over. The slot is served again afterwards,
    /// unless the successor has claimed it.
    pub(crate) yields_until: Option<Duration>,
    stamps: Stamps,
    pub(crate) priming: Unhashed<Option<Box<Priming>>>,
}

/// The version stamps of a slot with `minority = refuse`.
///
/// A host that is partitioned keeps appending writes that are never answered. By its clock they could
/// beat the answered writes of its successor. So it stamps only up to a bound that a majority has
/// logged, and every later claimant begins above that bound.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Stamps {
    last: u64,
    confirmed: u64,
    /// The bound that goes with the next requests.
    proposed: u64,
}

impl Stream {
    /// Begins to stamp above `floor`. The first mark confirms the bound.
    pub(crate) const fn open(&mut self, floor: u64) {
        let bound = floor.saturating_add(STAMPS_AHEAD);
        self.stamps = Stamps {
            last: floor,
            confirmed: bound,
            proposed: bound,
        };
    }

    /// The bound of stamps that other hosts have to log.
    pub(crate) const fn bound(&self) -> u64 {
        self.stamps.proposed
    }

    /// The stamp of the last write, or one above all earlier terms if this one has had none.
    pub(crate) const fn position(&self) -> u64 {
        self.stamps.last
    }

    /// The reads that wait, and their route.
    #[inline]
    pub(crate) fn reads(&mut self) -> (&mut Reads, &Route) {
        (
            &mut self.reads,
            self.route.0.as_deref().expect("a read has a route"),
        )
    }

    pub(crate) const fn has_stamps(&self) -> bool {
        self.stamps.last < self.stamps.confirmed
    }

    /// The stamp of the next write. Its time is about that of the last answered one.
    pub(crate) fn next_stamp(&mut self, now: Now) -> u64 {
        let Stamps {
            last,
            confirmed,
            proposed,
        } = &mut self.stamps;
        let stamp = last
            .saturating_add(1)
            .max(confirmed.saturating_sub(STAMPS_AHEAD));
        *proposed = stamp
            .max(stamp_at(now.wall_ms))
            .saturating_add(STAMPS_AHEAD)
            .max(*proposed);
        stamp
    }

    #[inline]
    pub(crate) fn route(&self) -> Option<&Route> {
        self.route.0.as_deref()
    }

    pub(crate) fn send(
        &mut self,
        (slot, record, lsn): (Slot, &Record<'_>, Lsn),
        outbox: &mut Outbox,
        now: Now,
    ) {
        assert!(
            self.last_lsn() < Some(lsn),
            "writes are sent in the order of the log"
        );
        let route = self.route.0.as_deref().expect("a write has a route");
        self.priming
            .0
            .take_if(|it| !it.retain(|peer| route.targets.contains(peer)));
        let clock = self.bound();
        let mandate = route.mandate.map(|(term, origin)| Mandate {
            term,
            clock,
            origin,
        });
        let streamed = Streamed {
            slot,
            member: route.vnode,
            mandate,
            entry: entry_of(record),
            expiry_ms: record.expiry_ms,
            value: record.value,
            // A ring without marks may have hosts that know no names.
            name: mandate.and(record.name),
            kind: if mandate.is_some() || record.is_delta() {
                record.kind
            } else {
                Default::default()
            },
            is_continued: outbox.senders.is_continued,
        };
        outbox.number += 1;
        outbox.senders.send(
            route,
            (outbox.number, self.stamps.last),
            &streamed,
            now.mono,
            &mut outbox.outputs,
        );
        if record.version.stamp <= self.stamps.confirmed || route.checks_gaps() {
            self.stamps.last = self.stamps.last.max(record.version.stamp);
        }
        if self.unanswered.capacity() == 0 {
            self.unanswered = outbox
                .spare_queues
                .0
                .pop()
                .unwrap_or_else(|| VecDeque::with_capacity(1));
        }
        self.unanswered.push_back(Write {
            number: outbox.number,
            lsn,
            key: record.key,
            bound: clock,
            since: now.mono,
            asked: Peers::from_slice(&route.targets),
            confirmed: Peers::new(),
        });
    }

    /// Answers the reads that are confirmed, and the writes that enough hosts have, in their order.
    pub(crate) fn answer(
        &mut self,
        slot: Slot,
        committed: Lsn,
        config: &ReplicaConfig,
        outbox: &mut Outbox,
    ) {
        let route = self.route.0.as_deref().expect("a write has a route");
        if !self.reads.is_empty() {
            self.reads.answer(route, outbox);
        }
        let least = if self.is_draining() {
            config.write_quorum
        } else {
            config.write_quorum_min
        };
        while let Some(write) = self.unanswered.front() {
            let (Some(hosts), lsn) = (route.count(&write.confirmed), write.lsn) else {
                return;
            };
            if lsn > committed {
                if !mem::replace(&mut self.is_unsynced.0, true) {
                    outbox.unsynced.0.push(slot);
                }
                return;
            }
            outbox.push(match hosts < least {
                true => Output::Unknown { lsn },
                false => Output::Stored { lsn, hosts },
            });
            self.stamps.confirmed = self.stamps.confirmed.max(write.bound);
            self.unanswered.pop_front();
        }
        // The next write is probably one of another slot, and finds this memory in the cache.
        let queue = mem::take(&mut self.unanswered);
        if (1..=SPARE_WRITES_MAX).contains(&queue.capacity())
            && outbox.spare_queues.0.len() < SPARE_QUEUES_MAX
        {
            outbox.spare_queues.0.push(queue);
        }
    }

    /// This host stops serving when the writes in progress are answered. There is a rival, so they
    /// need the whole `write_quorum`, however few hosts are in reach.
    pub(crate) fn drain(&mut self, config: &ReplicaConfig, outbox: &Outbox, now: Duration) {
        self.drains_until
            .get_or_insert(now + config.reach_timeout / 2);
        self.closed_at.0 = outbox.number;
    }

    pub(crate) const fn is_draining(&self) -> bool {
        self.drains_until.is_some()
    }

    /// Whether the slot takes no requests, because another host is about to serve it.
    pub(crate) const fn is_closed(&self) -> bool {
        self.is_draining() || self.yields_until.is_some()
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.drains_until.into_iter().chain(self.yields_until).min()
    }

    pub(crate) fn is_drained(&self, now: Duration) -> bool {
        self.drains_until
            .is_some_and(|at| at <= now || self.is_empty())
    }

    /// This host stops serving. The outcomes of the writes in progress are unknown.
    pub(crate) fn close(&mut self, outbox: &mut Outbox) {
        let Self {
            unanswered, reads, ..
        } = mem::take(self);
        for Write { lsn, .. } in unanswered {
            outbox.push(Output::Unknown { lsn });
        }
        reads.close(outbox);
        self.closed_at.0 = outbox.number;
    }

    /// Forgets the writes that the log has dropped. Returns whether there were any.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn) -> bool {
        let has_any = self.last_lsn() > Some(kept);
        self.unanswered.retain(|write| write.lsn <= kept);
        has_any
    }

    pub(crate) fn last_lsn(&self) -> Option<Lsn> {
        self.unanswered.back().map(|write| write.lsn)
    }

    /// The last write or flush of a key, up to `upto`, that is not answered.
    pub(crate) fn last_of(&self, key: &Key, upto: Lsn) -> Option<Lsn> {
        let found = self
            .unanswered
            .iter()
            .rfind(|write| (write.key == *key || write.key.flushes(key)) && write.lsn <= upto);
        found.map(|write| write.lsn)
    }

    /// Whether a write waits that was not sent to this host.
    pub(crate) fn has_missed(&self, peer: Option<PeerId>) -> bool {
        self.unanswered
            .iter()
            .any(|write| peer.is_none_or(|it| !write.asked.contains(&it)))
    }

    /// Since when the oldest write or read has waited.
    pub(crate) fn waiting_since(&self) -> Option<Duration> {
        self.unanswered
            .iter()
            .map(|write| write.since)
            .chain(self.reads.waiting_since())
            .min()
    }

    /// Whether a peer has not confirmed a write or read that has waited since `since` or longer.
    pub(crate) fn is_silent(&self, peer: Option<PeerId>, since: Duration) -> bool {
        self.reads.is_silent(peer, since)
            || self.unanswered.iter().any(|write| {
                write.since <= since && peer.is_none_or(|it| !write.confirmed.contains(&it))
            })
    }

    /// Gives the writes that have waited since `since` or longer their full time again.
    pub(crate) fn extend_waits(&mut self, since: Duration, now: Duration) {
        self.unanswered
            .iter_mut()
            .filter(|it| it.since <= since)
            .for_each(|it| it.since = now);
        if self.reads.waiting_since().is_some_and(|it| it <= since) {
            self.reads.extend_wait(now);
        }
    }

    /// Whether all writes and reads are answered.
    pub(crate) fn is_empty(&self) -> bool {
        self.unanswered.is_empty() && self.reads.is_empty()
    }

    /// Begins to load the oldest write into the processor's cache.
    #[inline]
    pub(crate) fn prefetch(&self) {
        self.unanswered.front().into_iter().for_each(prefetch_whole);
    }

    /// Notes that a replica has the write with this number on its disk.
    #[inline]
    pub(crate) fn confirm(&mut self, peer: PeerId, number: u64) {
        if let Ok(place) = self
            .unanswered
            .binary_search_by_key(&number, |it| it.number)
        {
            self.unanswered[place].confirm(peer);
        }
    }

    /// Notes that a replica has all records up to `covers` on its disk.
    pub(crate) fn confirm_all(&mut self, peer: PeerId, covers: Lsn) {
        for write in self.unanswered.iter_mut().filter(|it| it.lsn <= covers) {
            write.confirm(peer);
        }
    }

    /// Does not count on a host any more. The others get their full time to answer again.
    pub(crate) fn give_up(&mut self, peer: Option<PeerId>, now: Duration) {
        self.priming
            .0
            .take_if(|it| !it.retain(|other| Some(*other) != peer));
        self.reads.extend_wait(now);
        for write in &mut self.unanswered {
            write.asked.retain(|it| Some(*it) != peer);
            write.confirmed.retain(|it| Some(*it) != peer);
            write.since = now;
        }
    }
}

/// The most emptied queues that a core keeps, and the most writes that each has room for.
const SPARE_QUEUES_MAX: usize = 2_048;
const SPARE_WRITES_MAX: usize = 8;
/// The most writes of a slot that may wait for a majority. Further ones wait to be applied.
const STAMPS_AHEAD: u64 = 4_096;
