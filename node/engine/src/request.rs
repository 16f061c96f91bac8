//! A request in progress: where its answer goes, when it came, and when its client gives up.

use std::time::Duration;

use proto::cause::Cause;
use proto::limits::NAME_BYTES_MAX;
use proto::message::{Answer, Failed, FailureCode, ReplyTo, Request, RequestId};
use proto::planted::{self, Bug};
use redis_commands::outcome::invalid;
use storage::store::Probe;

use crate::ids;

/// The shell's number for a client's request. The answer has the same number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// Where an answer goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asker {
    /// To one of this node's own servers (DHT API or admin).
    Front {
        /// The server's thread, which may have no shard.
        thread: u8,
        /// The number that the server gave the request.
        ticket: Ticket,
    },
    /// To a native client on a link: this node is its gateway.
    Client(ReplyTo),
    /// To the gateway on another node: this node is the owner.
    Gateway(ReplyTo),
}

/// Tells the clients whose GET of a collection needs only its type, because they refuse it anyway.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StringReaders(pub(crate) Option<fn(Ticket) -> bool>);

impl StringReaders {
    pub(crate) fn contains(self, asker: &Asker) -> bool {
        match *asker {
            Asker::Front { ticket, .. } => {
                self.0.is_some_and(|reads_strings| reads_strings(ticket))
            }
            Asker::Client(_) => true,
            Asker::Gateway(_) => false,
        }
    }
}

/// The terms of a request. They travel with it from shard to shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    /// Where the answer goes.
    pub asker: Asker,
    /// When the request came.
    pub since: Duration,
    /// When its client gives up.
    pub deadline: Duration,
    /// Whether the request is a write that was already sent to another owner, which did not answer
    /// but may have applied it. Then no answer may promise that nothing was changed.
    pub is_doubtful: bool,
}

/// A server passes this with a request whose answer it can send at once.
pub struct AtOnce<'a> {
    /// The probe of the request's key, if the server has prepared the key in this turn.
    pub probe: Option<Probe>,
    /// Gets the answer if it is known at once.
    pub on_answer: &'a mut dyn FnMut(&Answer<&[u8]>),
}

/// The number of requests whose records are prefetched together.
pub const AHEAD_MAX: usize = 32;

/// The part of the system that has a request after `Core::handle_request`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Taker {
    /// This shard's owner or one of its read batches, which keep the order of the requests on a slot.
    Shard,
    /// Another shard of this node. It receives the requests on a slot in their order.
    OtherShard,
    /// Another node, or no part at all, because the request was refused.
    Elsewhere,
    /// No part: the answer was known at once, see `Core::handle_or_answer`.
    Answered,
}

impl Asker {
    /// The thread that has the connection or the link.
    pub(super) const fn thread(&self) -> u8 {
        match self {
            Self::Front { thread, .. } => *thread,
            Self::Client(reply) | Self::Gateway(reply) => reply.shard,
        }
    }

    /// Whether the request came from a client of this node, and not from another node.
    pub(super) const fn is_client(&self) -> bool {
        !matches!(self, Self::Gateway(_))
    }

    /// Whether the request came in a request batch. Its answer then joins a batch on the shard that gives it.
    #[inline]
    pub(super) const fn is_batched(&self) -> bool {
        matches!(self, Self::Gateway(it) if ids::is_batched(it.request))
    }

    /// Whether another gateway forbids that its write is passed on.
    pub(super) const fn is_direct(&self) -> bool {
        matches!(self, Self::Gateway(it) if it.request.tag() & ids::DIRECT != 0)
    }

    /// The part that differs between the requests of a request batch.
    pub(super) const fn id(&self) -> RequestId {
        match self {
            Self::Front { ticket, .. } => RequestId(ticket.0),
            Self::Client(reply) | Self::Gateway(reply) => reply.request,
        }
    }

    pub(super) const fn with_id(mut self, id: RequestId) -> Self {
        match &mut self {
            Self::Front { ticket, .. } => ticket.0 = id.0,
            Self::Client(reply) | Self::Gateway(reply) => reply.request = id,
        }
        self
    }

    /// A number for the connection of this node's client.
    pub(super) const fn connection(&self) -> Option<u64> {
        let on_thread = match self {
            // The shell puts the place of the connection into these bits.
            Self::Front { ticket, .. } => ticket.0 >> 32 & ((1 << 30) - 1),
            Self::Client(reply) => reply.link ^ 1 << 55,
            Self::Gateway(_) => return None,
        };
        Some(on_thread ^ (self.thread() as u64) << 56)
    }
}

impl Terms {
    /// The terms of a request that no owner has seen yet.
    pub(super) const fn new(asker: Asker, since: Duration, deadline: Duration) -> Self {
        Self {
            asker,
            since,
            deadline,
            is_doubtful: false,
        }
    }

    /// The answer that refuses the request: see [`Terms::settle`].
    pub(super) fn refusal(&self, code: FailureCode) -> Answer<&'static [u8]> {
        self.settle(Answer::Failed(failure(code)))
    }

    /// The terms of another request in the same request batch.
    pub(super) const fn with_id(&self, id: RequestId) -> Self {
        let asker = self.asker.with_id(id);
        Self { asker, ..*self }
    }

    /// The answer to send. If an earlier owner may have applied the write, a refusal becomes
    /// [`FailureCode::Unknown`], and the route of any other answer shows a timeout.
    #[inline]
    pub(super) fn settle<V>(&self, answer: Answer<V>) -> Answer<V> {
        if self.is_doubtful {
            Self::doubt(answer)
        } else {
            answer
        }
    }

    #[cold]
    fn doubt<V>(mut answer: Answer<V>) -> Answer<V> {
        if let Some(route) = answer.route_mut() {
            route.timeouts = route.timeouts.max(1);
        }
        let is_refusal = matches!(&answer, Answer::Failed(it) if it.code != FailureCode::Unknown);
        if is_refusal && !planted::is(Bug::TimeoutIsFailure) {
            return Answer::Failed(failure(FailureCode::Unknown));
        }
        answer
    }
}

/// Refuses a name that no label can hold. [`Request::named`] adds none, but the field is public.
#[inline]
pub(super) fn check_name(request: &Request<&[u8]>) -> Result<(), Failed> {
    match request.name.map_or(0, <[u8]>::len) {
        ..=NAME_BYTES_MAX => Ok(()),
        _ => Err(invalid(format!(
            "a name has at most {NAME_BYTES_MAX} bytes"
        ))),
    }
}

#[cold]
pub(super) fn failure(code: FailureCode) -> Failed {
    Cause::General(code).failed()
}
