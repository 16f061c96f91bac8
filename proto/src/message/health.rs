//! The answers of a node about its clock and about its slots in doubt.

use std::collections::BTreeSet;

use crate::peer::NodeName;

/// The two times of a node, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReading {
    /// The wall clock of its host.
    pub host_ms: u64,
    /// The time by which it stamps and expires.
    pub ring_ms: u64,
    /// The result of its own comparison.
    pub state: ClockState,
}

/// The result of comparing a host's wall clock with those of its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClockState {
    /// The node has just started. It does not claim, stamp or expire yet.
    Comparing,
    /// The node goes by its host's clock, which no peer has confirmed.
    #[default]
    Unconfirmed,
    /// The node goes by its host's clock, which peers have confirmed.
    Right,
    /// The node goes by the ring's time instead of its host's clock.
    Wrong,
}

/// The slots in doubt of one shard, or of all shards of a node together.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Doubt {
    /// The number of shards of the node.
    pub shards: u8,
    /// The state of the node's clock.
    pub clock: ClockState,
    /// Slots in doubt. In the answer to `AcceptLoss`: the slots that were given up.
    pub slots: u64,
    /// Slots that another host serves, because this one has no room for them.
    pub without_room: u64,
    /// The hosts that the slots in doubt wait for.
    pub awaited: BTreeSet<NodeName>,
}

impl Doubt {
    /// Adds the answer of another shard of the same node.
    pub fn merge(&mut self, other: Self) {
        self.slots = self.slots.saturating_add(other.slots);
        self.without_room = self.without_room.saturating_add(other.without_room);
        self.awaited.extend(other.awaited);
    }
}
