//! Holds each write in a queue until this host has committed it, and its quorum has stored it.
//!
//! Slots with the same quorum share a queue (`node/replication/src/stream/queue.rs`). Each slot's stream remembers the
//! place of its last write there, so the slot's writes are found without a search of the whole queue.
//!
//! A slot gets its *own* queue when the watermarks cannot tell where its writes are: a replica has refused one or was
//! never sent it, or has got it through a repair or a `Store`. Any step of the slot may bring that about, so
//! `Slots::open` separates the writes first. Once that queue is empty, the slot shares one again.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use proto::slot::Slot;
use proto::time::Now;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::Slots;
use crate::host::Host;
use crate::slot::DiskWait;
use crate::stream::Writes;
use crate::stream::queue::{Delivery, Queue, Write};
use crate::stream::route::{PeerId, WriteQuorum};

/// One queue for each quorum with writes in flight. An empty one serves the next quorum.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SharedQueues(Vec<Queue>);

impl Slots {
    /// Sends a write, and adds it to a queue. Returns whether it is the first one in a shared queue. The caller then
    /// sets the timer for its deadline, which also covers the writes behind it.
    pub(crate) fn write(
        &mut self,
        slot: Slot,
        record: &Record<'_>,
        lsn: Lsn,
        host: &mut Host,
        now: Now,
    ) -> bool {
        let place = self.place_routed(slot, host);
        let stream = &mut self.streams[place];
        stream.send(slot, record, &mut host.outbox, now);
        let route = stream.route.0.as_deref().expect("a write has a route");
        // The write may need a repair to reach its quorum, or the route may be outdated. So the slot takes a step at
        // the next progress of the disk, and does not wait for the scheduler.
        if route.is_repairing || host.scheduler.is_outdated(slot) {
            self.waiting.insert(slot, DiskWait::NEXT);
        }
        let (number, bound, quorum) = (host.outbox.number, stream.bound(), &route.write_quorum);
        let write = |previous| Write {
            number,
            lsn,
            slot,
            key: record.key,
            bound,
            since: now.mono,
            previous,
        };
        let (at, previous) = match &mut stream.writes {
            Writes::None => {
                self.writing.set(slot, true);
                (self.queues.find(quorum), 0)
            }
            Writes::Shared(at, last) => (*at as usize, *last),
            Writes::Own(queue) => {
                queue.push(write(0), quorum);
                return false;
            }
        };
        let queue = &mut self.queues.0[at];
        stream.writes = Writes::Shared(at as u32, queue.push(write(previous), quorum));
        queue.writes.len() == 1
    }

    /// Answers the writes that this host has committed, and that enough others have.
    pub(crate) fn release(&mut self, host: &mut Host, committed: Lsn) {
        for at in 0..self.queues.0.len() {
            let queue = &mut self.queues.0[at];
            // The routes have changed, so this quorum may be outdated. The slots get queues of their own, which the end
            // of this function judges by their present routes.
            if queue.quorum.route_version != host.reach.route_version.0 {
                self.split(at);
                continue;
            }
            queue.release(None, committed, &mut host.outbox, |write, place| {
                let stream =
                    &mut self.streams[self.places.of(write.slot).expect("the shard has the slot")];
                stream.confirm_bound(write.bound);
                if matches!(stream.writes, Writes::Shared(_, last) if last == place) {
                    stream.writes = Writes::None;
                    self.writing.set(write.slot, false);
                    // A hand-over may have waited for this last write. The slot's step tells whether reads are left.
                    if stream.route().is_closed {
                        self.drained.push(write.slot);
                    }
                }
            });
        }
        if !self.separated.0.is_empty() {
            let mut slots = std::mem::take(&mut self.separated.0);
            slots.retain(|slot| self.release_own(*slot, host, committed));
            self.separated.0 = slots;
        }
    }

    /// Answers the stored writes in the slot's own queue. Returns whether the slot still has one.
    pub(crate) fn release_own(&mut self, slot: Slot, host: &mut Host, committed: Lsn) -> bool {
        if !matches!(self.stream_mut(slot).writes, Writes::Own(_)) {
            return false;
        }
        let stream = self.routed(slot, host);
        stream.answer(committed, &mut host.outbox);
        let has_writes = stream.has_writes();
        if stream.is_empty() && stream.route().is_closed {
            self.drained.push(slot);
        }
        self.writing.set(slot, has_writes);
        has_writes
    }

    /// Notes an outcome of a write on another host that the watermark does not tell.
    pub(crate) fn set_delivery(
        &mut self,
        slot: Slot,
        peer: PeerId,
        number: u64,
        delivery: Delivery,
    ) {
        self.separate(slot);
        if let Some(queue) = self.stream_mut(slot).queue_mut() {
            queue.set_delivery(peer, number, delivery);
        }
    }

    /// Gives the writes of a slot a queue of their own.
    pub(crate) fn separate(&mut self, slot: Slot) {
        if let Writes::Shared(at, _) = self.stream_mut(slot).writes {
            self.split(at as usize);
        }
    }

    /// The lsn of the slot's last write in flight for which `is_meant` returns true.
    pub(crate) fn last_write(&self, slot: Slot, is_meant: impl Fn(&&Write) -> bool) -> Option<Lsn> {
        let found = match &self.stream(slot)?.writes {
            Writes::None => None,
            Writes::Shared(at, last) => self.queues.0[*at as usize].chain(*last).find(is_meant),
            Writes::Own(queue) => queue.writes.iter().rfind(is_meant),
        };
        found.map(|it| it.lsn)
    }

    /// For each queue, when its oldest write has waited too long, and the slot of that write.
    pub(super) fn write_timeouts(
        &self,
        timeout: Duration,
    ) -> impl Iterator<Item = (Duration, Slot)> {
        let own = self
            .separated
            .0
            .iter()
            .filter_map(|slot| match &self.stream(*slot)?.writes {
                Writes::Own(queue) => queue.writes.iter().min_by_key(|it| it.since),
                Writes::None | Writes::Shared(..) => None,
            });
        let shared = self.queues.0.iter().filter_map(|it| it.writes.front());
        own.chain(shared)
            .map(move |it| (it.since + timeout, it.slot))
    }

    /// Separates all slots of a shared queue. One at a time, a failover would take quadratic time.
    #[cold]
    fn split(&mut self, at: usize) {
        let Queue { writes, quorum, .. } = &mut self.queues.0[at];
        for write in writes.drain(..) {
            match &mut self.streams[self.places.of(write.slot).expect("the shard has the slot")]
                .writes
            {
                Writes::Own(own) => own.writes.push_back(write),
                shared => {
                    let mut own = Box::new(Queue::new(quorum));
                    own.writes.push_back(write);
                    *shared = Writes::Own(own);
                    self.separated.0.insert(write.slot);
                }
            }
        }
    }
}

impl SharedQueues {
    #[inline]
    fn find(&mut self, quorum: &Arc<WriteQuorum>) -> usize {
        let found = self.0.iter().position(|it| Arc::ptr_eq(&it.quorum, quorum));
        found
            .or_else(|| self.0.iter().position(|it| it.writes.is_empty()))
            .unwrap_or_else(|| {
                self.0.push(Queue::new(quorum));
                self.0.len() - 1
            })
    }
}

impl Hash for SharedQueues {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        Queue::hash_slice(&self.0, hasher);
    }
}
