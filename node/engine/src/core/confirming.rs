//! Confirms reads first, and carries them out afterwards (docs/design/reads.md#votes).
//!
//! A GET or a query without a proof joins a read batch on the shard to which it has come. When the batch has its votes,
//! its reads go on like mail that has been delayed: to this shard's store, or to a visit at another shard.
//!
//! No request may pass a waiting read of its sequence, so it waits behind it. One that cannot wait here sends all reads on
//! without votes. So do a lost voter and a long wait. Each read then waits for a round at the owner, which handles all faults.

use std::time::Duration;

use proto::codec::batch;
use proto::codec::request_batch::{self, Entry};
use proto::message::Request;
use proto::peer::NodeName;
use proto::slot::Slot;
use replication::{QuorumId, Votes};

use super::Core;
use super::admission::FromPeer;
use crate::owner::Located;
use crate::owner::admission::Way;
use crate::owner::queries::{has_simple_read, is_simple_read};
use crate::owner::read_queue::ReadQueue;
use crate::read_batches::{Read, ReadBatch};
use crate::request::Terms;

/// [`Core::batch_request`] returns this to say whether a request waits.
pub(super) enum Batching {
    /// It waits in a read batch.
    Joined,
    /// It takes its way.
    Passed,
    /// Reads of its sequence have just gone on, so its way may be another one now.
    Flushed,
}

/// The room for the long answer to one read of a peer's request batch; `None` is no limit.
pub(super) type Share = Option<usize>;

impl Core {
    /// Whether [`Core::batch_request`] may have anything to do. This spares most writes and forwarded reads the call.
    #[inline(always)]
    pub(super) fn may_batch(&self, request: &Request<&[u8]>, way: &Way) -> bool {
        !self.read_batches.is_empty()
            || self.owner.needs_votes() && stays_on_node(way) && is_simple_read(request)
    }

    /// Lets a client's request wait for votes, if it would take this `way` to a shard of this node, and is a read or
    /// follows one.
    #[inline(never)]
    pub(super) fn batch_request(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        way: &Way,
    ) -> Batching {
        let Some(connection) = terms.asker.connection() else {
            return Batching::Passed;
        };
        let sequence = ReadQueue {
            connection,
            slot: request.slot(),
        };
        let earlier = self.read_batches.last_of(sequence);
        if earlier.is_none() && !is_simple_read(request) {
            return Batching::Passed;
        }
        let may_wait = stays_on_node(way) && self.has_room(request.held_bytes());
        let batch = match earlier {
            _ if !may_wait => None,
            // A write uses no votes, so it needs no later round than the read before it.
            Some(batch) if request.is_write() => Some(batch),
            // Only the read batches of one quorum keep their order.
            _ => (self.batch_quorum(sequence.slot))
                .filter(|quorum| earlier.is_none_or(|it| it.1 == *quorum))
                .map(|quorum| self.join_batch(quorum)),
        };
        let Some(batch) = batch else {
            if earlier.is_none() {
                return Batching::Passed;
            }
            self.flush_read_batches();
            return Batching::Flushed;
        };
        let read = Read {
            terms,
            request,
            flags: 0,
            votes: &Votes::NONE,
        };
        self.read_batches.add_own(batch, &read, sequence);
        Batching::Joined
    }

    /// Lets the read of a peer wait for votes, if the vote of that peer is too little. Returns whether it waits.
    ///
    /// All reads of a slot get the same answer here, so those of a request batch keep their order.
    #[inline(never)]
    pub(super) fn batch_entry(
        &mut self,
        peer: &NodeName,
        (entry, located): (&Entry<'_>, &Located),
        terms: &Terms,
        share: impl FnOnce() -> Option<Share>,
    ) -> bool {
        let now = self.now;
        if located.probe().is_some()
            && has_simple_read(entry)
            && !self.owner.without_effects().is_proven(|| entry.slot, now)
            && let Some(quorum) = self.batch_quorum(entry.slot)
            && let Some(room) = share()
            && let Some(request) = &entry.request().filter(request_batch::is_consistent)
        {
            let batch = self.join_batch(quorum);
            let read = Read {
                terms: &terms.with_id(entry.id),
                request,
                flags: entry.flags,
                votes: &self.owner.votes,
            };
            self.read_batches.add_forwarded(batch, &read, peer, room);
            let left = &mut self.owner.without_effects().room.of_batch;
            *left = left.map(|it| it.saturating_sub(room.unwrap_or(0)));
            return true;
        }
        false
    }

    /// Carries out the read batches that wait no longer. Returns whether there were any.
    #[inline]
    pub(super) fn serve_read_batches(&mut self) -> bool {
        let mut has_served = false;
        while let Some((ticket, votes)) = self.owner.without_effects().replica.poll_votes() {
            let batch = self.read_batches.remove(ticket);
            self.serve_read_batch(&batch, votes);
            self.read_batches.recycle(batch);
            has_served = true;
        }
        has_served
    }

    /// When the reads that wait go on without votes. That leaves most of their time for the owner and other hosts.
    pub(super) fn read_batches_due(&self) -> Option<Duration> {
        Some(self.read_batches.since()? + self.config.request_deadline / 8)
    }

    /// Sends all reads that wait on their ways.
    #[cold]
    pub(super) fn flush_read_batches(&mut self) {
        self.owner.replica.end_batches();
        self.serve_read_batches();
    }

    #[inline(never)]
    fn serve_read_batch(&mut self, batch: &ReadBatch, votes: Votes) {
        let mut entries = &batch.entries[..];
        // The reads of several clients are served together, so that their cache misses overlap.
        for parts in batch.parts.chunk_by(|a, b| a.1.is_none() && b.1.is_none()) {
            let served = match &parts[0] {
                (_, None) => self.with_votes(&votes, |core| {
                    core.serve_request_batches(None, parts.iter().map(|it| &it.0), &mut entries)
                }),
                (header, Some(peer)) => {
                    let mut header = *header;
                    header.votes = votes.and(&header.votes);
                    let peer = FromPeer {
                        name: &peer.name,
                        room: peer.room,
                        is_new: false,
                    };
                    self.serve_peer(peer, &header, &mut entries)
                }
            };
            served.expect("this shard has encoded the reads");
        }
    }

    #[inline(always)]
    fn batch_quorum(&mut self, slot: Slot) -> Option<QuorumId> {
        // The links of this shard end at the shards of this slot, so a probe wakes one thread.
        let (home, owner) = (
            Slot::new(self.config.thread.into()),
            self.owner.without_effects(),
        );
        owner.needs_votes().then_some(())?;
        let quorum = owner.replica.batch_quorum(slot, home);
        if quorum.is_none() && self.is_spare() {
            self.link_replicas(slot);
        }
        quorum
    }

    #[inline(always)]
    fn join_batch(&mut self, quorum: QuorumId) -> (u32, QuorumId) {
        let next = self.read_batches.next_ticket();
        (
            self.owner.replica.join_batch(quorum, next, self.now),
            quorum,
        )
    }
}

#[inline(always)]
const fn stays_on_node(way: &Way) -> bool {
    matches!(way, Way::Serve(_) | Way::Mail(_))
}

/// The share of each read in the `room` of a peer's request batch. `None` if no read may wait, because another request
/// has to follow one.
pub(super) fn share_of_read(entries: &[u8], room: Option<usize>) -> Option<Share> {
    let mut count = 0;
    for entry in request_batch::entries(entries) {
        (entry.flags & batch::FOLLOWS == 0 || has_simple_read(&entry)).then_some(())?;
        count += 1;
    }
    Some(room.map(|it| it / count.max(1)))
}
