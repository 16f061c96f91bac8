//! The messages with which nodes find out whether a host is down, and reach it through a third one.
//!
//! They are no variants of [`super::Message`], because programs match that enum without a wildcard.

use std::time::Duration;

use crate::peer::NodeName;

/// The bit of `Hello::features` of a node that takes rumours, tunnels and sets of slots.
pub const FEATURE_PEERS: u64 = 1 << 17;

/// The bit of a node that takes [`Finding::OnProbation`].
pub const FEATURE_PROBATION: u64 = 1 << 28;

/// The bit of a node whose shards share its memory, so that it can keep the copies of a shard above its equal part.
pub const FEATURE_LOANS: u64 = 1 << 30;

/// News about a host. It is the request and the answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rumour {
    /// The host that it is about.
    pub host: NodeName,
    /// The sender's finding.
    pub finding: Finding,
}

/// The finding of a node about a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The host does not answer. The receiver tries it, and answers with its own finding.
    Suspect,
    /// Neither the sender nor its witnesses reach the host.
    Down,
    /// The host has answered, and has these `Hello::features`.
    Reached(u64),
    /// The sender has no link of its own to the host. Sent to that host itself, it says that this
    /// was so until now.
    Unreached,
    /// The host is the sender, and leaves its slots to deputies for so long.
    OnProbation(Duration),
}

/// Frames on their way through a third node, the *witness*.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Tunnel<'a> {
    /// Origin to witness: begin a tunnel to this host. The request id names the tunnel.
    Open(NodeName),
    /// Origin to witness: pass these requests on. Or back, by the same way: their answers.
    Frames(&'a [u8]),
    /// Witness to target: requests of this host.
    From(NodeName, &'a [u8]),
    /// Witness to origin: the tunnel has ended, and frames may be lost.
    Closed,
}
