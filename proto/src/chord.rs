//! The Chord ring (docs/design/ring.md): its members, the arcs that they own, and lookups.
//!
//! [`Ring`] holds the virtual nodes of one host, each a [`Chord`]. It runs on shard 0 and publishes
//! an immutable [`RoutingView`]. Every shard has a [`Router`], which looks up owners with that view.
//! All three are state machines without I/O, clocks or threads. After each `handle_*(…, now)` or
//! command such as `start`, call `poll_output()` until it returns `None`, then `poll_timeout()` for
//! the monotonic time at which `handle_timeout` is due.

mod arcs;
mod asks;
mod bounds;
mod cache;
mod cachers;
mod choices;
mod departure;
pub(crate) mod dice;
mod essence;
mod fingers;
mod forward;
mod founding;
mod hedges;
mod inbox;
pub mod invariant;
mod iterative;
mod join;
mod member;
mod merge;
mod misbehaviour;
mod overlay;
mod rectify;
mod rest;
mod ring;
mod router;
mod rtt;
mod search;
mod siblings;
mod stabilise;
mod successors;
mod surveyor;
mod view;

use std::time::Duration;

use crate::id::Id;
use crate::message::{LookupFailure, Message, ReplyTo, RequestId, Route};
use crate::peer::{NodeName, Peer, RingParams};

pub use arcs::ArcCache;
pub use asks::Purpose;
pub use bounds::ARCS_MAX;
pub use essence::Essence;
pub use fingers::FingerTable;
pub use founding::{FoundingRule, Joiners, Seconding, Waiting};
pub use member::{Chord, MemberSnapshot, Pointers};
pub use misbehaviour::Misbehaviour;
pub use ring::Ring;
pub use router::{Router, RouterConfig, RouterOutput};
pub use rtt::{RttBounds, RttTable};
pub use successors::first_of_hosts;
pub use view::{OwnMember, RoutingView, Step, StepRule};

/// The settings of a member; the same for all virtual nodes of a host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChordConfig {
    /// The parameters on which all members of the ring agree.
    pub params: RingParams,
    /// Time between two stabilisations of a quiet member (`stabilize_interval`).
    pub stabilize_interval: Duration,
    /// Bits of a finger digit (`finger_bits`): 1 for base 2, 4 for base 16.
    pub finger_bits: u8,
    /// How often members stabilise and refresh their fingers.
    pub pace: Pace,
    /// The nodes to join through. [`Ring::start`] says when a host founds a ring instead.
    pub bootstrap: Vec<NodeName>,
    /// This host's port for clients of Redis Cluster, which other hosts tell them; 0 if there is
    /// none.
    pub cluster_port: u16,
}

/// How often members stabilise and refresh their fingers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Pace {
    /// Often after a change, then ever less often while nothing changes.
    #[default]
    Adaptive,
    /// As simulated by Stoica et al. 2003 (section VI-E). Each round of stabilisation, and each
    /// refresh of one finger, comes after a random 0.5 to 1.5 times `stabilize_interval`,
    /// regardless of changes. Only reproductions of the paper's tables use it.
    Papers,
}

/// The phases of a member's life.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Phase {
    /// Created, not started.
    Idle,
    /// Looking for its place in the ring.
    Joining,
    /// In the ring.
    Member,
    /// Telling its neighbours that it leaves.
    Leaving,
    /// Out of the ring for good.
    Left,
}

impl Phase {
    /// The name shown to operators.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Idle | Self::Joining => "joining",
            Self::Member => "member",
            Self::Leaving => "leaving",
            Self::Left => "left",
        }
    }
}

/// An action that a [`Chord`] or a [`Ring`] asks its caller to carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChordOutput {
    /// Send a request; pass its answer to `handle_answer`. A retry has the same request id.
    Ask {
        /// The receiver.
        to: NodeName,
        /// The request id to send it with.
        request: RequestId,
        /// The request.
        message: Message<'static>,
    },
    /// Send a message that is not answered.
    Tell {
        /// The receiver.
        to: NodeName,
        /// The message.
        message: Message<'static>,
    },
    /// Answer a received request.
    Answer {
        /// The request to answer.
        reply: ReplyTo,
        /// The answer.
        message: Message<'static>,
    },
    /// Look up the owner of a position, recursively and without the arc cache; pass the result to
    /// `handle_lookup`.
    Lookup {
        /// The number to pass back with the result.
        ticket: u64,
        /// The position.
        target: Id,
        /// The node at which the lookup starts. With `None` this node's routing view decides.
        via: Option<NodeName>,
        /// Monotonic time by which the lookup must end.
        deadline: Duration,
    },
}

/// The result of a successful lookup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LookupFound {
    /// The owner.
    pub owner: Peer,
    /// Its predecessor; `None` in a ring of one.
    pub predecessor: Option<Peer>,
    /// How the lookup reached the owner.
    pub route: Route,
    /// The members passed, the owner last; empty unless traced or iterative.
    pub path: Vec<Peer>,
}

/// The result of a lookup.
pub type LookupResult = Result<LookupFound, LookupFailure>;

/// Parameters and peers for the unit tests of this folder.
#[cfg(test)]
mod sample {
    use super::{NodeName, Peer, RingParams};

    pub(super) fn params(successors: u8) -> RingParams {
        RingParams {
            ring: "test".into(),
            successors,
            virtual_nodes_max: 64,
            value_max: 65_495,
        }
    }

    /// `count` members of as many nodes, sorted by id.
    pub(super) fn sorted_peers(params: &RingParams, count: usize) -> Vec<Peer> {
        let name = |index| NodeName::parse(&format!("10.0.0.1:{}", 7000 + index)).unwrap();
        let peer = |index| Peer::derive(params, &name(index), 0).unwrap();
        let mut peers: Vec<_> = (0..count).map(peer).collect();
        peers.sort_by_key(Peer::id);
        peers
    }
}
