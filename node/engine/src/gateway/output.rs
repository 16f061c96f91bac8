//! The effects of the gateway.

use std::time::Duration;

use proto::id::Id;
use proto::message::{Answer, LookupMode, Message, RequestId};
use proto::peer::NodeName;

use super::fences::Fence;
use crate::request::Asker;

/// An effect of the gateway.
#[derive(Debug)]
pub(crate) enum GatewayOutput<'a> {
    /// Look up a position's owner, and pass the result to [`super::Gateway::handle_found`].
    Lookup(Wanted),
    /// Send a request to a peer, and pass the answer to [`super::Gateway::handle_answer`].
    Ask {
        to: NodeName,
        number: RequestId,
        message: Message<'a>,
        /// Whether the peer has to reach the owner, because this node cannot.
        is_relayed: bool,
    },
    /// Send a batch to a peer, and pass the answers to [`super::Gateway::handle_answer`].
    Batch { to: &'a NodeName, frame: &'a [u8] },
    /// Serve the request on this node, which owns the key after all: see
    /// [`super::Gateway::hand_over`].
    Serve(RequestId),
    /// Mail a fence to the core of its slot.
    Fence(Fence),
    /// Begin a request that has waited for an earlier one: see [`super::Gateway::begin`].
    Begin(RequestId),
    /// Answer a request that ended without an answer of the owner.
    Answer(Asker, Answer<Vec<u8>>),
    /// Tell the failure detector that a write has had no answer for so long.
    Unanswered { peer: NodeName, silence: Duration },
}

/// A lookup for an operation.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) number: RequestId,
    pub(crate) target: Id,
    pub(crate) mode: LookupMode,
    /// The first node to ask.
    pub(crate) via: Option<NodeName>,
    pub(crate) deadline: Duration,
}

/// An output that waits to be polled.
pub(super) enum Step {
    Lookup(Wanted),
    Ask {
        to: NodeName,
        number: RequestId,
        is_relayed: bool,
    },
    Serve(RequestId),
    Fence(Fence),
    Begin(RequestId),
    /// Begin an operation, unless something else has ended its pause meanwhile.
    Wake(RequestId),
    Answer(Asker, Answer<Vec<u8>>),
    Unanswered {
        peer: NodeName,
        silence: Duration,
    },
}
