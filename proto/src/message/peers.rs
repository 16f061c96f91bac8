//! The messages with which nodes find out whether a host is down, and reach it through a third one.

use std::time::Duration;

use crate::peer::NodeName;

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
