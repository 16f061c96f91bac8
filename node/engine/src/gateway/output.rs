//! The effects of the gateway.

use std::time::Duration;

use proto::id::Id;
use proto::message::{Answer, LookupMode, RequestId};
use proto::peer::NodeName;

use super::demands::Demand;
use super::fences::Fence;
use crate::request::Asker;

#[derive(Debug)]
pub(crate) enum GatewayOutput {
    /// Look up a position's owner, and pass the result to [`super::Gateway::handle_found`].
    Lookup {
        number: RequestId,
        target: Id,
        mode: LookupMode,
        /// The first node to ask.
        via: Option<NodeName>,
        deadline: Duration,
    },
    /// Send [`super::Gateway::message`] to a peer, and pass the answer to
    /// [`super::Gateway::handle_answer`].
    Ask {
        to: NodeName,
        number: RequestId,

        /// Whether the peer has to reach the owner, because this node cannot.
        is_relayed: bool,
    },
    /// Serve the request on this node, which owns the key after all: see
    /// [`super::Gateway::hand_over`].
    Serve(RequestId),
    /// Ask the shell of a client for room.
    Demand(Demand),
    /// Mail a fence to the core of its slot.
    Fence(Fence),
    /// Begin a request that has waited for an earlier one: see [`super::Gateway::begin`].
    Begin(RequestId),
    /// Begin an operation whose pause has ended early.
    Wake(RequestId),
    /// Answer a request that ended without an answer of the owner.
    Answer(Asker, Answer<Vec<u8>>),
    /// Tell the failure detector that a write has had no answer for so long.
    Unanswered { peer: NodeName, silence: Duration },
}
