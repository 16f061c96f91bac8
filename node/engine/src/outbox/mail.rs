//! Messages between the shards of one node. They are moved, never shared. The shell delivers all
//! mail that a turn has for a shard at once.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::chord::Joiners;
use proto::codec::request_batch;
use proto::frame::Header;
use proto::message::level::Format;
use proto::message::level::FormatLevel;
use proto::message::peers::Rumour;
use proto::message::scan::{Page, Scan};
use proto::message::{Answer, Message, ReplyTo, Request, RequestId, Role};
use proto::peer::NodeName;
use proto::slot::Slot;
use replication::{SharedView, Votes};
use storage::store::prefetch_start;

use super::effect::{Demand, RoomEvent};
use crate::cluster::clock::Verdict;
use crate::request::{Asker, Terms, Ticket};
use crate::threads::{RingHistory, Running};
use crate::values::{Answers, Span, Values, give_room};

/// All that a shard has for another one at the end of a turn.
#[derive(Debug, Default)]
pub struct Parcel {
    /// Mail of all kinds, in its order.
    pub(crate) mail: Vec<Mail>,
    /// The entries of the request batches in `mail`, and the values of its answers.
    pub(crate) values: Values,
    /// Answers to requests of the receiving shard's own servers.
    pub(crate) answers: Answers,
    /// A parcel that has only answers needs no place, because a visit may overtake it.
    pub(crate) place: Option<Place>,
}

/// The place of a parcel among those from one shard to another, counted from 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) from: u8,
    pub(crate) number: u64,
}

/// The header of some entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestBatch {
    /// The terms of the first request. The others differ only in their ids.
    pub(crate) terms: Terms,
    /// The place of the first entry, and the number of entries.
    pub(crate) start: usize,
    pub(crate) len: usize,
    /// The votes for its reads.
    pub(crate) votes: Votes,
}

impl Parcel {
    /// Adds a request to the last request batch, or begins one.
    #[inline(always)]
    pub(crate) fn add_request(&mut self, terms: &Terms, votes: &Votes, request: &Request<&[u8]>) {
        let (id, start, len) = (terms.asker.id(), self.values.0.len(), 1);
        match self.mail.last_mut() {
            Some(Mail::RequestBatch(request_batch)) if request_batch.takes(terms, votes) => {
                request_batch.len += 1;
            }
            _ => self.mail.push(Mail::RequestBatch(RequestBatch {
                terms: *terms,
                start,
                len,
                votes: *votes,
            })),
        }
        if start == 0 {
            give_room(
                &mut self.values.0,
                request_batch::HEAD_BYTES + request.held_bytes(),
            );
        }
        request_batch::append(&mut self.values.0, id, 0, request);
    }

    /// Begins to load the requests and answers from the cache of the sending shard.
    pub fn prefetch(&self) {
        prefetch_start(&self.values.0);
        self.answers.prefetch();
    }

    /// The number of mails, requests and answers.
    #[must_use]
    pub fn len(&self) -> usize {
        let len = |mail: &Mail| mail.as_request_batch().map_or(1, |it| it.len);
        self.mail.iter().map(len).sum::<usize>() + self.answers.len()
    }

    /// Whether the parcel has neither mail nor answers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[derive(Debug)]
pub(crate) enum Mail {
    /// A frame that arrived on a link of the sending shard but concerns the receiving one.
    Frame {
        reply: ReplyTo,
        /// The name in the sender's certificate.
        from: NodeName,
        /// The role in the sender's certificate.
        role: Role,
        header: Header,
        body: Vec<u8>,
    },
    /// Frames for a link that the receiving shard holds.
    Reply { link: u64, frames: Vec<u8> },
    /// Requests on keys of the receiving shard.
    RequestBatch(RequestBatch),
    /// The answer to a request that came over a link, which the receiving shard sends on.
    Answer { asker: Asker, answer: Answer<Span> },
    /// The answer to a request comes later, because it has to wait for the disk.
    Later(Ticket),
    /// The answer to a request waits for room, or returns it.
    Room(RoomEvent),
    /// The end of that wait, and whether the client still wants the answer.
    Grant(Demand, bool),
    /// A message of a broker for the subscribers on the receiving shard.
    Push(Vec<u8>),
    /// The mailbox had no room for records of a stream, which belong to these slots.
    Missed(ReplyTo, proto::message::stream::Span, Vec<Slot>),
    /// A host that catches up passes its requests on to this node.
    Forwarder(NodeName),
    /// This host founds a ring with the votes of others.
    Voted,
    /// The slots of the sending shard wait for a second host no longer.
    Seconded,
    /// A host is about to leave the ring.
    Leaving(NodeName),
    /// All hosts that have left for good or were forgotten, as the roster of shard 0 has them now.
    Gone(BTreeSet<NodeName>),
    /// The level of a format has risen.
    Level(Format, FormatLevel),
    /// The fence of the shard with this number, on its way to the shard of its slot or back.
    Fence(u8, Fence),
    /// A finding of another shard's failure detector.
    Rumour(Rumour),
    /// `Found` or `LookupFailed`, for a lookup that the receiving shard has begun.
    LookupEnd(Box<Message<'static>>),
    /// The time of the node, as shard 0 has decided it.
    Clock(Verdict),
    /// The shard in the id wants a page of the receiving shard's keys.
    Scan(RequestId, Scan),
    /// The answer to `Scan`.
    Page(RequestId, Page),
    /// Further hosts are about to join. This comes before the first view in which the node is a member.
    Joiners(Joiners),
    /// The routing view that shard 0 publishes.
    View(SharedView),
    /// A spare thread is about to start.
    Running(Running),
    /// The last of the first mails to a spare thread.
    History(RingHistory),
    /// A write of one of the receiving thread's clients may take effect until this time, whatever its answer says.
    Straggler(Duration),
    /// Close a link that the receiving shard holds: its peer broke the rules.
    Close {
        link: u64,
        /// Why, for the log and the peer.
        reason: String,
    },
}

/// A fence of a shard. `number` tells it from earlier ones of its slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fence {
    pub(crate) slot: Slot,
    pub(crate) number: u32,
}

impl RequestBatch {
    /// Whether a request with these terms and votes may join it.
    #[inline(always)]
    pub(crate) fn takes(&self, terms: &Terms, votes: &Votes) -> bool {
        self.terms.with_id(terms.asker.id()) == *terms && self.votes == *votes
    }

    pub(crate) fn entries<'a>(
        &self,
        values: &'a Values,
    ) -> impl Iterator<Item = request_batch::Entry<'a>> {
        request_batch::entries(&values.0[self.start..]).take(self.len)
    }
}

impl Mail {
    /// Whether the receiver only passes this mail on to a client or a peer.
    pub(crate) const fn is_answer(&self) -> bool {
        matches!(
            self,
            Self::Answer { .. } | Self::Reply { .. } | Self::Later(_)
        )
    }

    pub(crate) const fn as_request_batch(&self) -> Option<&RequestBatch> {
        match self {
            Self::RequestBatch(request_batch) => Some(request_batch),
            _ => None,
        }
    }
}
