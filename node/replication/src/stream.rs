//! The row of a slot in the table, which is all that its requests touch. It sends each write to the other
//! hosts, and answers it when enough of them have it on their disks.

pub(crate) mod outbox;
pub(crate) mod priming;
pub(crate) mod receipts;
pub(crate) mod route;
pub(crate) mod senders;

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
use self::route::{PeerId, Peers, Route, Unanswered, Write};
use crate::output::Output;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Stream {
    /// Each step of the slot's machines withdraws the route, and the next request computes it again.
    pub(crate) route: Unhashed<Option<Arc<Route>>>,
    /// The queue is never empty.
    unanswered: Option<Box<Unanswered>>,
    /// The number of reads that wait for a round.
    pub(crate) reads: u32,
    /// Whether the slot is in `Outbox::unsynced`.
    pub(crate) is_unsynced: Unhashed<bool>,
    stamps: Stamps,
}

const _: () = assert!(
    size_of::<Stream>() <= 48,
    "the table should stay in the processor's cache"
);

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

    /// The route of a row that [`crate::slot::table::Slots::routed`] has returned.
    #[inline]
    pub(crate) fn route(&self) -> &Route {
        self.route.0.as_deref().expect("a request has a route")
    }

    /// The route, unless it is withdrawn or belongs to an earlier epoch.
    #[inline]
    pub(crate) fn route_in(&self, epoch: u64) -> Option<&Route> {
        self.route.0.as_deref().filter(|it| it.epoch == epoch)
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
        let spare = || outbox.spare_queues.0.pop().unwrap_or_default();
        self.unanswered
            .get_or_insert_with(spare)
            .0
            .push_back(Write {
                number: outbox.number,
                lsn,
                key: record.key,
                bound: clock,
                since: now.mono,
                asked: Peers::from_slice(&route.targets),
                confirmed: Peers::new(),
            });
    }

    /// Answers the writes that enough hosts have, in their order.
    pub(crate) fn answer(&mut self, slot: Slot, committed: Lsn, outbox: &mut Outbox) {
        let route = self.route.0.as_deref().expect("a write has a route");
        let Some(queue) = &mut self.unanswered else {
            return;
        };
        while let Some(write) = queue.0.front() {
            let (Some(hosts), lsn) = (route.count(&write.confirmed), write.lsn) else {
                return;
            };
            if lsn > committed {
                if !mem::replace(&mut self.is_unsynced.0, true) {
                    outbox.unsynced.0.push(slot);
                }
                return;
            }
            outbox.push(match hosts < route.hosts_min {
                true => Output::Unknown { lsn },
                false => Output::Stored { lsn, hosts },
            });
            self.stamps.confirmed = self.stamps.confirmed.max(write.bound);
            queue.0.pop_front();
        }
        // The next write is probably one of another slot, and finds this memory in the cache.
        if let Some(queue) = self.unanswered.take()
            && queue.0.capacity() <= SPARE_WRITES_MAX
            && outbox.spare_queues.0.len() < SPARE_QUEUES_MAX
        {
            outbox.spare_queues.0.push(queue);
        }
    }

    /// This host stops serving. The outcomes of the writes in progress are unknown.
    pub(crate) fn close(&mut self, outbox: &mut Outbox) {
        for &Write { lsn, .. } in self.writes() {
            outbox.push(Output::Unknown { lsn });
        }
        *self = Self {
            reads: self.reads,
            ..Self::default()
        };
    }

    /// Forgets the writes that the log has dropped. Returns whether there were any.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn) -> bool {
        let has_any = self.last_lsn() > Some(kept);
        self.unanswered.take_if(|queue| {
            queue.0.retain(|write| write.lsn <= kept);
            queue.0.is_empty()
        });
        has_any
    }

    pub(crate) fn last_lsn(&self) -> Option<Lsn> {
        self.unanswered.as_ref()?.0.back().map(|write| write.lsn)
    }

    /// The last write or flush of a key, up to `upto`, that is not answered.
    pub(crate) fn last_of(&self, key: &Key, upto: Lsn) -> Option<Lsn> {
        let found = self
            .writes()
            .rfind(|write| (write.key == *key || write.key.flushes(key)) && write.lsn <= upto);
        found.map(|write| write.lsn)
    }

    /// Whether a write waits that was not sent to this host.
    pub(crate) fn has_missed(&self, peer: Option<PeerId>) -> bool {
        self.writes()
            .any(|write| peer.is_none_or(|it| !write.asked.contains(&it)))
    }

    /// Since when the oldest write has waited.
    pub(crate) fn waiting_since(&self) -> Option<Duration> {
        self.writes().map(|write| write.since).min()
    }

    /// Whether a peer has not confirmed a write that has waited since `since` or longer.
    pub(crate) fn is_silent(&self, peer: Option<PeerId>, since: Duration) -> bool {
        self.writes().any(|write| {
            write.since <= since && peer.is_none_or(|it| !write.confirmed.contains(&it))
        })
    }

    /// Gives the writes that have waited since `since` or longer their full time again.
    pub(crate) fn extend_waits(&mut self, since: Duration, now: Duration) {
        self.writes_mut()
            .filter(|it| it.since <= since)
            .for_each(|it| it.since = now);
    }

    /// Whether all writes and reads are answered.
    pub(crate) const fn is_empty(&self) -> bool {
        !self.has_writes() && self.reads == 0
    }

    pub(crate) const fn has_writes(&self) -> bool {
        self.unanswered.is_some()
    }

    /// Begins to load the oldest write into the processor's cache.
    #[inline]
    pub(crate) fn prefetch(&self) {
        self.writes().take(1).for_each(prefetch_whole);
    }

    /// Notes that a replica has the write with this number on its disk.
    #[inline]
    pub(crate) fn confirm(&mut self, peer: PeerId, number: u64) {
        if let Some(queue) = &mut self.unanswered
            && let Ok(place) = queue.0.binary_search_by_key(&number, |it| it.number)
        {
            queue.0[place].confirm(peer);
        }
    }

    /// Notes that a replica has all records up to `covers` on its disk.
    pub(crate) fn confirm_all(&mut self, peer: PeerId, covers: Lsn) {
        for write in self.writes_mut().filter(|it| it.lsn <= covers) {
            write.confirm(peer);
        }
    }

    /// Does not count on a host any more. The others get their full time to answer again.
    pub(crate) fn give_up(&mut self, peer: Option<PeerId>, now: Duration) {
        for write in self.writes_mut() {
            write.asked.retain(|it| Some(*it) != peer);
            write.confirmed.retain(|it| Some(*it) != peer);
            write.since = now;
        }
    }

    fn writes(&self) -> impl DoubleEndedIterator<Item = &Write> {
        self.unanswered
            .as_ref()
            .map(|it| it.0.iter())
            .unwrap_or_default()
    }

    fn writes_mut(&mut self) -> impl Iterator<Item = &mut Write> {
        self.unanswered
            .as_mut()
            .map(|it| it.0.iter_mut())
            .unwrap_or_default()
    }
}

/// The most emptied queues that a core keeps, and the most writes that each has room for.
const SPARE_QUEUES_MAX: usize = 2_048;
const SPARE_WRITES_MAX: usize = 8;
/// The most writes of a slot that may wait for a majority. Further ones wait to be applied.
const STAMPS_AHEAD: u64 = 4_096;
