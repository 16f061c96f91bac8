//! The events that a world reports to its driver.

use std::time::Duration;

use engine::operators::AdminAnswer;
use engine::request::Ticket;
use storage::wal::recovery::RecoveryReport;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    Off,
    /// The host has power, but the node's process does not run.
    Down,
    /// The node reads its logs.
    Recovering,
    /// The node serves requests; it may still be joining the ring.
    Serving,
    /// The node shuts down gracefully.
    Stopping,
}

/// The result of one simulated event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    pub at: Duration,
    /// Whether a node's own members changed their ring pointers.
    pub(crate) ring_changed: bool,
}

/// An event that the driver may want to know about.
#[derive(Clone, PartialEq, Debug)]
pub enum NodeEvent {
    /// A shard has read its log.
    Recovered {
        node: usize,
        shard: u8,
        report: RecoveryReport,
    },
    /// A node refused to start; its process has ended.
    Refused {
        node: usize,
        /// The shard that cannot use its log.
        shard: u8,
        error: String,
    },
    /// A node has read its logs and takes requests.
    Serving { node: usize },
    /// A node that was asked to leave has stopped.
    Stopped {
        node: usize,
        /// Whether the node left the ring and closed its log before the deadlines.
        gracefully: bool,
    },
    /// A node closed a link because its peer broke the protocol.
    Misbehaved {
        /// The node that closed the link.
        node: usize,
        /// The node that broke the protocol.
        peer: usize,
        reason: String,
    },
    /// A node dropped records because it was off for longer than `tombstone_age`.
    SetAside { node: usize, records: u64 },
    /// The answer to an operator's request.
    Admin {
        node: usize,
        ticket: Ticket,
        answer: AdminAnswer,
    },
}
