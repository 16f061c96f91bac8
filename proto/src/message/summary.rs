//! The summary of a node for operators. Each shard gives its part, and the parts are added up.

use crate::copy_rules::Zone;

/// The state and the load of one shard, or of all shards of a node together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// The number of shards of the node.
    pub shards: u8,
    /// The zone of the node.
    pub zone: Zone,
    /// Whether the log refuses writes, because its disk has failed, is full or hangs.
    pub refuses_writes: bool,
    /// Slots whose values the node serves.
    pub slots_served: u64,
    /// Slots that the node should serve, and does not yet.
    pub slots_unserved: u64,
    /// Slots of which some copy may lack values.
    pub slots_lacking: u64,
    /// Records held, with copies of other nodes' values.
    pub records: u64,
    /// Memory of the records, in bytes.
    pub store_bytes: u64,
    /// Records sent since the start to other nodes that lacked them. New writes do not count.
    pub records_sent: u64,
    /// Bytes of their values.
    pub bytes_sent: u64,
    /// The greatest difference between the clocks of this node and another one, in milliseconds.
    pub clock_skew_ms: u64,
    /// Clients' reads and writes since the start, by latency: up to each of [`LATENCY_BOUNDS_US`]
    /// and above the bound before it. The last place counts all longer ones.
    pub requests: [u64; LATENCY_BOUNDS_US.len() + 1],
}

impl Summary {
    /// Adds the summary of another shard of the same node.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        let mut requests = self.requests;
        for (count, more) in requests.iter_mut().zip(other.requests) {
            *count = count.saturating_add(more);
        }
        Self {
            shards: other.shards,
            zone: other.zone,
            refuses_writes: self.refuses_writes || other.refuses_writes,
            slots_served: self.slots_served.saturating_add(other.slots_served),
            slots_unserved: self.slots_unserved.saturating_add(other.slots_unserved),
            slots_lacking: self.slots_lacking.saturating_add(other.slots_lacking),
            records: self.records.saturating_add(other.records),
            store_bytes: self.store_bytes.saturating_add(other.store_bytes),
            records_sent: self.records_sent.saturating_add(other.records_sent),
            bytes_sent: self.bytes_sent.saturating_add(other.bytes_sent),
            clock_skew_ms: self.clock_skew_ms.max(other.clock_skew_ms),
            requests,
        }
    }
}

/// The upper bounds of the places of latencies in microseconds: from the time of a request that
/// another shard answers to the default deadline of a request.
pub const LATENCY_BOUNDS_US: [u64; 15] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000,
];
