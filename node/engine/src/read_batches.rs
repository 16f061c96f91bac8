//! The reads that wait, not yet carried out, for the votes of a round. A *read batch* has the reads that need the same
//! quorum and the same round, and the requests that must not pass them. This module only keeps them: `core::confirming` decides which reads wait.

use std::collections::VecDeque;
use std::time::Duration;

use hashbrown::HashTable;
use proto::codec::request_batch;
use proto::message::Request;
use proto::peer::NodeName;
use replication::{QuorumId, Votes};

use crate::outbox::mail::RequestBatch;
use crate::owner::read_queue::ReadQueue;
use crate::request::Terms;

#[derive(Default)]
pub(crate) struct ReadBatches {
    /// In the order of their tickets and times.
    waiting: VecDeque<ReadBatch>,
    next_ticket: u32,
    /// The last read batch of each sequence. Most of these batches have left, because removing their entries one by one
    /// would cost as much as adding them.
    sequences: HashTable<(ReadQueue, u32)>,
    len: usize,
    bytes: usize,
    /// Read batches that have left, for their buffers.
    spare: Vec<ReadBatch>,
}

pub(crate) struct ReadBatch {
    ticket: u32,
    quorum: QuorumId,
    /// The headers of its entries, in their order. Those of clients come without a peer.
    pub(crate) parts: Vec<(RequestBatch, Option<Peer>)>,
    pub(crate) entries: Vec<u8>,
}

/// The gateway that has sent some reads, and the room for their long answers.
pub(crate) struct Peer {
    pub(crate) name: NodeName,
    pub(crate) room: Option<usize>,
}

/// A request that joins a read batch.
pub(crate) struct Read<'a> {
    pub(crate) terms: &'a Terms,
    pub(crate) request: &'a Request<&'a [u8]>,
    /// The flags of its entry, and the votes that it has brought.
    pub(crate) flags: u16,
    pub(crate) votes: &'a Votes,
}

impl ReadBatches {
    #[inline(always)]
    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The number of requests.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of the requests of this node's clients.
    pub(crate) fn clients_len(&self) -> usize {
        let parts = self.waiting.iter().flat_map(|it| &it.parts);
        parts.filter(|it| it.1.is_none()).map(|it| it.0.len).sum()
    }

    /// When the oldest read has arrived.
    pub(crate) fn since(&self) -> Option<Duration> {
        Some(self.waiting.front()?.parts.first()?.0.terms.since)
    }

    pub(crate) const fn next_ticket(&self) -> u32 {
        self.next_ticket
    }

    /// The ticket and the quorum of the last read batch with requests of a sequence, if one waits.
    #[inline]
    pub(crate) fn last_of(&self, sequence: ReadQueue) -> Option<(u32, QuorumId)> {
        if self.is_empty() {
            return None;
        }
        let (_, ticket) = self
            .sequences
            .find(sequence.hash(), |it| it.0 == sequence)?;
        Some((*ticket, self.waiting[self.place(*ticket)?].quorum))
    }

    /// Adds a client's request to the read batch with this ticket, which begins if that is the next one.
    #[inline(always)]
    pub(crate) fn add_own(&mut self, batch: (u32, QuorumId), read: &Read<'_>, sequence: ReadQueue) {
        let ticket = batch.0;
        self.sequences
            .entry(sequence.hash(), |it| it.0 == sequence, |it| it.0.hash())
            .insert((sequence, ticket));
        self.add(batch, read, || None);
    }

    /// Adds the read of a peer to a read batch. Its long answer may take `room`.
    pub(crate) fn add_forwarded(
        &mut self,
        batch: (u32, QuorumId),
        read: &Read<'_>,
        name: &NodeName,
        room: Option<usize>,
    ) {
        let (name, none) = (|| name.clone(), room.map(|_| 0));
        if let Some(peer) = self.add(batch, read, || {
            Some(Peer {
                name: name(),
                room: none,
            })
        }) {
            peer.room = peer.room.map(|it| it + room.unwrap_or(0));
        }
    }

    /// Takes a read batch out. Pass it to [`ReadBatches::recycle`] afterwards.
    pub(crate) fn remove(&mut self, ticket: u32) -> ReadBatch {
        let batch = self.place(ticket).and_then(|it| self.waiting.remove(it));
        let batch = batch.expect("each ticket ends once");
        self.len -= batch.parts.iter().map(|it| it.0.len).sum::<usize>();
        self.bytes -= batch.entries.len();
        if self.sequences.len() > 2 * self.len + SEQUENCES_KEPT {
            match self.waiting.front() {
                Some(first) => {
                    let tickets = self.next_ticket.wrapping_sub(first.ticket);
                    self.sequences
                        .retain(|it| it.1.wrapping_sub(first.ticket) < tickets);
                }
                None => self.sequences.clear(),
            }
            self.sequences
                .shrink_to(4 * (self.len + SEQUENCES_KEPT), |it| it.0.hash());
        }
        batch
    }

    pub(crate) fn recycle(&mut self, mut batch: ReadBatch) {
        if self.spare.len() < SPARE_MAX && batch.entries.capacity() <= SPARE_BYTES_MAX {
            batch.parts.clear();
            batch.entries.clear();
            self.spare.push(batch);
        }
    }

    /// Returns the peer of the read's part.
    #[inline(always)]
    fn add(
        &mut self,
        (ticket, quorum): (u32, QuorumId),
        read: &Read<'_>,
        peer: impl FnOnce() -> Option<Peer>,
    ) -> Option<&mut Peer> {
        if ticket == self.next_ticket {
            self.begin(quorum);
        }
        let place = self.place(ticket).expect("the read batch waits");
        let ReadBatch { parts, entries, .. } = &mut self.waiting[place];
        let start = entries.len();
        if !parts
            .last()
            .is_some_and(|it| it.0.takes(read.terms, read.votes))
        {
            let (terms, votes, len) = (*read.terms, *read.votes, 0);
            parts.push((
                RequestBatch {
                    terms,
                    start,
                    len,
                    votes,
                },
                peer(),
            ));
        }
        request_batch::append(entries, read.terms.asker.id(), read.flags, read.request);
        self.len += 1;
        self.bytes += entries.len() - start;
        let (header, peer) = parts.last_mut()?;
        header.len += 1;
        peer.as_mut()
    }

    #[inline(never)]
    fn begin(&mut self, quorum: QuorumId) {
        let spare = self.spare.pop().map(|it| (it.parts, it.entries));
        let (parts, entries) = spare.unwrap_or_default();
        self.waiting.push_back(ReadBatch {
            ticket: self.next_ticket,
            quorum,
            parts,
            entries,
        });
        self.next_ticket = self.next_ticket.wrapping_add(1);
    }

    #[inline(always)]
    fn place(&self, ticket: u32) -> Option<usize> {
        let last = self.waiting.len().checked_sub(1)?;
        if self.waiting[last].ticket == ticket {
            return Some(last);
        }
        let order = |it: &ReadBatch| it.ticket.wrapping_sub(ticket).cast_signed();
        self.waiting.binary_search_by_key(&0, order).ok()
    }
}

/// The entries of so many ended sequences may stay in the table.
const SEQUENCES_KEPT: usize = 256;
/// The most read batches whose buffers are kept, and the most bytes of entries in one of them.
const SPARE_MAX: usize = 8;
const SPARE_BYTES_MAX: usize = 32 * 1024;
