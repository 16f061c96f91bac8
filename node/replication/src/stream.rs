//! The owner's row of a slot in the table: its route, its stamps, and the way to its writes in flight. A request
//! touches only this row, because the slot's machines do not fit into the processor's cache.
//!
//! With `minority = refuse`, the row assigns stamps only up to a *bound* that a majority has logged. Each write
//! proposes a higher bound, and its commit confirms that one. The stamp of the last write is the slot's *position*.
//! With ranks, the next write names it, so that a replica notices a gap.
//!
//! [`Stream`] is one slot's part in the streams to the replicas. Those streams themselves are in [`senders`].

pub(crate) mod outbox;
pub(crate) mod priming;
pub(crate) mod queue;
pub(crate) mod receipts;
pub(crate) mod route;
pub(crate) mod senders;
mod stagger;

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use proto::message::group::OwnerTerm;
use proto::message::stream::Streamed;
use proto::slot::Slot;
use proto::time::Now;
use proto::version::stamp_at;
use storage::store::copied::entry_of;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use self::outbox::Outbox;
use self::queue::Queue;
use self::route::Route;
use crate::output::Output;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Stream {
    /// Each step of the slot's machines withdraws the route, and the next request computes it again.
    pub(crate) route: Unhashed<Option<Arc<Route>>>,
    /// The number of reads that wait for a round.
    pub(crate) reads: u32,
    stamps: Stamps,
    pub(crate) writes: Writes,
}

/// The queue with the writes in flight of a slot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Writes {
    #[default]
    None,
    /// The number of the queue that all slots with the same quorum share, and the place of the slot's last write in it.
    Shared(u32, u64),
    /// The slot's own queue, which is never empty.
    Own(Box<Queue>),
}

const _: () = assert!(
    size_of::<Stream>() <= 56,
    "the table should stay in the processor's cache"
);

/// The version stamps of a slot with `minority = refuse`.
///
/// A host that is partitioned keeps appending writes that are never answered. By its clock they could
/// beat the answered writes of its successor. So it stamps only up to a bound that a majority has
/// logged, and every later claimant begins above that bound.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Stamps {
    /// The slot's position.
    last: u64,
    /// The highest bound that a majority has logged.
    confirmed: u64,
    /// The bound that goes with the next requests.
    proposed: u64,
}

impl Stream {
    /// Begins to stamp above `start_stamp`. The first membership confirms the bound before the slot is served.
    pub(crate) const fn open(&mut self, start_stamp: u64) {
        let bound = start_stamp.saturating_add(STAMPS_AHEAD);
        self.stamps = Stamps {
            last: start_stamp,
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

    /// Whether the next stamp is within the confirmed bound. If not, a write waits for those in flight.
    pub(crate) const fn has_stamps(&self) -> bool {
        self.stamps.last < self.stamps.confirmed
    }

    /// The stamp of the next write. Its time is about that of the last answered one. The position moves only when the
    /// write is sent.
    #[inline]
    pub(crate) fn next_stamp(&mut self, now: Now) -> u64 {
        let Stamps {
            last,
            confirmed,
            proposed,
        } = &mut self.stamps;
        // The clock may be far above the confirmed bound, so only the proposal follows it. The stamp catches up once
        // that proposal is confirmed, and leaves `STAMPS_AHEAD` stamps for the writes behind it.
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

    /// The route, unless it is withdrawn or belongs to an earlier version.
    #[inline]
    pub(crate) fn route_in(&self, route_version: u64) -> Option<&Route> {
        let route = self.route.0.as_deref();
        route.filter(|it| it.write_quorum.route_version == route_version)
    }

    /// Sends a write to the targets of the route, with the next number of the outbox.
    #[inline]
    pub(crate) fn send(&mut self, slot: Slot, record: &Record<'_>, outbox: &mut Outbox, now: Now) {
        let route = self.route.0.as_deref().expect("a write has a route");
        let clock = self.bound();
        let owner_term = route.owner_term.map(|(term, origin)| OwnerTerm {
            term,
            clock,
            origin,
        });
        let streamed = Streamed {
            slot,
            vnode: route.vnode,
            owner_term,
            entry: entry_of(record),
            expiry_ms: record.expiry_ms,
            value: record.value,
            // A ring without memberships may have hosts that know no names.
            name: owner_term.and(record.name),
            kind: if owner_term.is_some() || record.is_delta() {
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
        // The position moves after the send, because a write names the position before it.
        //
        // The bound has one exception, in a ring without ranks. There a merge after the claim can bring in a record
        // above the bound, and the next write of its key has to beat it. The bound cannot protect that key, whose
        // record has escaped it already. The next stamps do not follow, so that it still protects the other keys.
        // With ranks, only a claim merges, and its term begins above all that it has seen. The position then follows
        // every stamp, because it does so on the replicas.
        if record.version.stamp <= self.stamps.confirmed || route.checks_gaps() {
            self.stamps.last = self.stamps.last.max(record.version.stamp);
        }
    }

    /// A majority has logged this bound.
    #[inline]
    pub(crate) fn confirm_bound(&mut self, bound: u64) {
        self.stamps.confirmed = self.stamps.confirmed.max(bound);
    }

    /// The writes in flight of a slot that takes a step.
    pub(crate) fn queue(&self) -> Option<&Queue> {
        match &self.writes {
            Writes::None => None,
            Writes::Shared(..) => unreachable!("a step begins by separating the writes"),
            Writes::Own(queue) => Some(queue),
        }
    }

    pub(crate) fn queue_mut(&mut self) -> Option<&mut Queue> {
        match &mut self.writes {
            Writes::None => None,
            Writes::Shared(..) => unreachable!("a step begins by separating the writes"),
            Writes::Own(queue) => Some(queue),
        }
    }

    /// Answers the writes in the slot's own queue that enough hosts of the present route have.
    pub(crate) fn answer(&mut self, committed: Lsn, outbox: &mut Outbox) {
        let quorum = &*self
            .route
            .0
            .as_deref()
            .expect("a write has a route")
            .write_quorum;
        let Writes::Own(queue) = &mut self.writes else {
            return;
        };
        let mut bound = 0;
        queue.release(Some(quorum), committed, outbox, |it, _| bound = it.bound);
        if queue.writes.is_empty() {
            self.writes = Writes::None;
        }
        self.confirm_bound(bound);
    }

    /// This host stops serving. The outcomes of the writes in progress are unknown. The reads still count, because the
    /// caller has to end them in the rounds.
    pub(crate) fn close(&mut self, outbox: &mut Outbox) {
        for write in self.queue().iter().flat_map(|it| &it.writes) {
            outbox.push(Output::Unknown { lsn: write.lsn });
        }
        *self = Self {
            reads: self.reads,
            ..Self::default()
        };
    }

    /// Forgets the writes that the log has dropped. Returns whether there were any.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn) -> bool {
        let Some(Queue { writes, .. }) = self.queue_mut() else {
            return false;
        };
        let has_any = writes.back().is_some_and(|it| it.lsn > kept);
        writes.retain(|it| it.lsn <= kept);
        if writes.is_empty() {
            self.writes = Writes::None;
        }
        has_any
    }

    /// Whether all writes and reads are answered.
    pub(crate) const fn is_empty(&self) -> bool {
        !self.has_writes() && self.reads == 0
    }

    pub(crate) const fn has_writes(&self) -> bool {
        !matches!(self.writes, Writes::None)
    }
}

/// The simulator's explorer tells states apart by their hashes. These leave out the place in a shared queue, which
/// depends on all earlier writes.
impl Hash for Writes {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if let Self::Own(queue) = self {
            queue.hash(hasher);
        }
    }
}

/// The stamps that a confirmed bound leaves for further writes. Writes beyond them wait for the next bound.
const STAMPS_AHEAD: u64 = 4_096;
