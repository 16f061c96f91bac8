//! The settings of a shard.

use std::time::Duration;

use proto::chord::{ChordConfig, RouterConfig};
use proto::peer::{NodeName, RingParams};
use proto::slot::Slot;
use replication::ReplicaConfig;
use storage::shard::ShardConfig;
use storage::wal::settings::LogConfig;

/// The settings of a shard.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The number of this engine's thread, from 0. The first threads have the shards with their numbers, and the
    /// others are spare.
    pub thread: u8,
    /// The number of shards of the node.
    pub shards: u8,
    /// The parameters that all members of the ring share.
    pub params: RingParams,
    /// The name this node advertises.
    pub name: NodeName,
    /// The number of virtual nodes of this node.
    pub virtual_nodes: u16,
    /// The timing of the ring and the nodes to join through. Only shard 0 uses them.
    pub chord: ChordConfig,
    /// The settings of lookups.
    pub router: RouterConfig,
    /// The settings of this shard's store and log.
    pub store: ShardConfig,
    /// The settings of the copies on other hosts.
    pub copies: ReplicaConfig,
    /// The slots that have keys, in ascending order: all of them in a node. A simulation leaves out
    /// those that none of its keys has.
    pub slots: Vec<Slot>,
    /// The settings of the shard's log. Without a log, records last as long as the process.
    pub log: Option<LogConfig>,
    /// The longest time to wait for an answer, and for this shard's disk.
    pub request_deadline: Duration,
    /// The most requests that may wait for other nodes, and the most that may wait for the disk.
    /// More are refused as overloaded.
    pub operations_max: usize,
    /// The most bytes of values in each of these two groups; more are refused as overloaded.
    pub operations_bytes_max: usize,
    /// The seed of all random choices.
    pub seed: u64,
}

impl CoreConfig {
    /// Whether the thread serves only connections, and has neither slots nor a log.
    #[inline]
    #[must_use]
    pub const fn is_spare(&self) -> bool {
        self.thread >= self.shards
    }
}

/// The settings that may change while a shard runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardRenewal {
    /// The most bytes of memory that the shard's records may take.
    pub memory_max: u64,
    /// See [`CoreConfig::request_deadline`].
    pub request_deadline: Duration,
    /// The nodes to join through.
    pub bootstrappers: Vec<NodeName>,
}
