//! The setup of a world: the production configuration of its nodes, and the speed of its network,
//! disks and shards without faults.

use std::time::Duration;

use engine::core::CoreConfig;
use proto::chord::{ChordConfig, Pace, RouterConfig};
use proto::copy_rules::Zone;
use proto::doubt::DoubtRules;
use proto::kademlia::KademliaConfig;
use proto::peer::{NodeName, Peer, RingParams};
use proto::slot::Slot;
use replication::ReplicaConfig;
use storage::shard::ShardConfig;
use storage::store::Eviction;
use storage::wal::settings::{LogConfig, SyncPolicy};

use super::drive::DiskMood;
use super::net::Path;

#[derive(Clone, Debug)]
pub struct Setup {
    /// The seed of all random choices.
    pub seed: u64,
    /// Number of hosts, each with one node.
    pub nodes: usize,
    /// Shards per node, unless `uneven_shards` has a number for it.
    pub shards: u8,
    pub uneven_shards: Vec<u8>,
    /// The parameters that all members of the ring share.
    pub params: RingParams,
    /// The number of hosts that have a copy of each key.
    pub copies: usize,
    /// The number of hosts that must have a write before it is answered.
    pub write_quorum: usize,
    /// The slots of the keys that clients use.
    pub slots: Vec<Slot>,
    /// The silence after which a host counts as out of reach.
    pub reach_timeout: Duration,
    /// The time that a lost host has to come back before another one gets copies in its place.
    pub repair_delay: Duration,
    /// The settings that decide when a slot is known.
    pub doubt: DoubtRules,
    /// The number of zones; 0 if the nodes have none.
    pub zones: usize,
    /// Whether the nodes compare their clocks. The judge knows only the hosts' own clocks, so this
    /// is for runs in which these stay right.
    pub compares_clocks: bool,
    /// The longest time for which a tombstone is kept, in milliseconds.
    pub tombstone_age_ms: u64,
    /// Virtual nodes per node.
    pub virtual_nodes: u16,
    /// Time between two stabilisations of a quiet member.
    pub stabilize_interval: Duration,
    /// Bits of a finger digit.
    pub finger_bits: u8,
    /// The setting `lookup_shortcuts`.
    pub has_shortcuts: bool,
    /// `None` routes with fingers.
    pub kademlia: Option<KademliaConfig>,
    /// The settings of the logs; `None` keeps all records in memory only.
    pub log: Option<LogSetup>,
    /// Most bytes of records per shard.
    pub memory_max: u64,
    pub eviction: Eviction,
    /// Longest time a client waits for an answer.
    pub request_deadline: Duration,
    /// Most operations in progress per shard.
    pub operations_max: usize,
    /// Most bytes of values in these operations.
    pub operations_bytes_max: usize,
    /// The delays of the network.
    pub path: Path,
    /// The speed of the disks.
    pub disk: DiskMood,
    /// Shortest and longest turn of a shard. The shard handles no other input meanwhile.
    pub turn: (Duration, Duration),
    /// Longest delay of a message between two shards of a node.
    pub mail: Duration,
    /// Number of frames of a link that a shard handles before its outputs are carried out.
    pub frames_per_batch: usize,
}

/// The settings of the logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogSetup {
    /// When a record counts as durable.
    pub sync: SyncPolicy,
    /// Size of a segment in bytes.
    pub segment_bytes: u32,
    /// Largest size of all segments, in per cent of the live records.
    pub space_percent: u32,
}

impl Setup {
    /// Nodes of two shards with logs that sync before they answer.
    #[must_use]
    pub fn new(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            nodes,
            shards: 2,
            uneven_shards: Vec::new(),
            params: RingParams {
                ring: "sim".into(),
                successors: 4,
                virtual_nodes_max: 4,
                value_max: 4_096,
            },
            copies: 3,
            write_quorum: 2,
            slots: Slot::all().collect(),
            reach_timeout: Duration::from_millis(500),
            repair_delay: Duration::ZERO,
            doubt: DoubtRules::standard(true),
            zones: 0,
            compares_clocks: false,
            tombstone_age_ms: 86_400_000,
            virtual_nodes: 1,
            stabilize_interval: Duration::from_secs(1),
            finger_bits: 4,
            has_shortcuts: true,
            kademlia: None,
            log: Some(LogSetup {
                sync: SyncPolicy::Always,
                segment_bytes: 64 * 1024,
                space_percent: 200,
            }),
            memory_max: 1 << 24,
            eviction: Eviction::None,
            request_deadline: Duration::from_secs(5),
            operations_max: 1_000,
            operations_bytes_max: 1 << 20,
            path: Path::default(),
            disk: DiskMood::default(),
            turn: (Duration::from_micros(5), Duration::from_micros(50)),
            mail: Duration::from_micros(20),
            frames_per_batch: 64,
        }
    }

    #[must_use]
    pub fn name(node: usize) -> NodeName {
        let port = FIRST_PORT + u16::try_from(node).expect("few nodes");
        NodeName::parse(&format!("127.0.0.1:{port}")).expect("an address and a port")
    }

    /// The number of the node with this name.
    #[must_use]
    pub fn node_of(name: &NodeName) -> usize {
        usize::from(name.port().saturating_sub(FIRST_PORT))
    }

    #[must_use]
    pub fn shards_of(&self, node: usize) -> u8 {
        self.uneven_shards.get(node).copied().unwrap_or(self.shards)
    }

    /// More hops than one attempt of a lookup may take. Chord's limit, 2·log2 N + s, is below 64 in every ring simulated
    /// here, even when members overestimate N because their neighbours lie close together. Kademlia's limit also allows
    /// for the virtual nodes between two contacts.
    pub(super) fn hops_max(&self) -> u16 {
        64 + self.kademlia.map_or(0, |_| 2 * self.virtual_nodes)
    }

    /// The zone of a node. Nodes take turns with the zones.
    pub(super) fn zone_of(&self, name: &NodeName) -> Zone {
        if self.zones == 0 {
            return Zone::default();
        }
        let zone = format!("z{}", Self::node_of(name) % self.zones);
        Zone::parse(&zone).expect("a letter and a number")
    }

    /// The configuration of a shard or a spare thread, as `runtime` builds it.
    pub(super) fn shard(
        &self,
        name: &NodeName,
        shard: u8,
        bootstrap: Vec<NodeName>,
        seed: u64,
    ) -> CoreConfig {
        let params = self.params.clone();
        let peer = Peer::derive(&params, name, 0).expect("a ring allows one virtual node");
        let (node, shards) = (peer.id().high(), self.shards_of(Self::node_of(name)));
        let mut router = RouterConfig::new(params.clone(), name.clone());
        if !self.has_shortcuts {
            (router.direct, router.arcs_max) = (false, 0);
        }
        CoreConfig {
            thread: shard,
            shards,
            params: params.clone(),
            name: name.clone(),
            virtual_nodes: self.virtual_nodes,
            chord: ChordConfig {
                params: params.clone(),
                stabilize_interval: self.stabilize_interval,
                pace: Pace::Adaptive,
                finger_bits: self.finger_bits,
                bootstrap,
                cluster_port: 0,
            },
            router,
            store: ShardConfig {
                memory_max: self.memory_max,
                tombstone_age_ms: self.tombstone_age_ms,
                seed,
            },
            copies: ReplicaConfig {
                copies: self.copies,
                write_quorum: self.write_quorum,
                compare_interval: COMPARE_INTERVAL,
                reach_timeout: self.reach_timeout,
                write_quorum_min: 1,
                zone: self.zone_of(name),
                repair_delay: self.repair_delay,
                repair_rate: 1 << 26,
            },
            slots: self.slots.clone(),
            log: self.log.filter(|_| shard < shards).map(|log| LogConfig {
                node,
                shard: u16::from(shard),
                segment_bytes: log.segment_bytes,
                sync: log.sync,
                space_percent: log.space_percent,
                seed,
            }),
            request_deadline: self.request_deadline,
            operations_max: self.operations_max,
            operations_bytes_max: self.operations_bytes_max,
            seed,
        }
    }
}

const FIRST_PORT: u16 = 9_000;

/// The time between two comparisons of the same copies. Short, so that some come before a seed
/// ends.
pub(super) const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
