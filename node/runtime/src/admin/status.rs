//! The answer of `/status`: settings of the node, and the figures of its shards as sums.

use std::collections::BTreeMap;

use engine::operators::member::RingStatus;
use files::config;
use serde::Serialize;
use storage::wal::log::LogReport;

use super::routing::{DelayStatus, KademliaStatus};
use super::{metrics, readiness};
use crate::io::clock;
use crate::node::control::{ShardReport, doubt_advice, total_doubt};
use crate::node::{Node, resident_bytes};

#[derive(Serialize)]
pub(super) struct NodeStatus {
    version: &'static str,
    name: String,
    ring: String,
    /// `None` if the node has no zone.
    zone: Option<String>,
    admission: String,
    /// `None` unless the ring is open.
    difficulty: Option<u8>,
    is_encrypted: bool,
    successors: u8,
    routing: String,
    /// `None` with Chord.
    kademlia: Option<KademliaStatus>,
    /// `None` unless links are delayed for an experiment.
    delay: Option<DelayStatus>,
    finger_bits: u8,
    lookup_shortcuts: bool,
    proximity: bool,
    minority: String,
    /// `leased`, `confirmed` or `local`.
    reads: &'static str,
    /// The generator needs these two settings to tell whether an absent value is lost.
    eviction: &'static str,
    ttl_default_s: u64,
    /// The format of new records: 2 until the ring is upgraded, and 4 if its copies have ranks.
    format: u8,
    /// The way to format 4, while a ring with `minority = refuse` lacks it.
    format_advice: Option<&'static str>,
    stabilize_interval_ms: u128,
    reach_timeout_ms: u128,
    replication: u8,
    virtual_nodes_max: u16,
    value_max: u32,
    api_address: String,
    p2p_address: String,
    admin_address: String,
    #[serde(rename = "cores")]
    threads: usize,
    shards: u8,
    /// Present if the threads of the shards have limited the node in the last hour.
    #[serde(skip_serializing_if = "Option::is_none")]
    shards_advice: Option<String>,
    io_driver: &'static str,
    io_driver_reason: String,
    uptime_s: u64,
    is_ready: bool,
    memory: MemoryStatus,
    records: u64,
    copies: CopiesStatus,
    doubt: DoubtStatus,
    /// The hosts that this node misses, each with the reason.
    hosts_down: BTreeMap<String, String>,
    /// Present while the node leaves although the check of the other hosts has not ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    leave_warning: Option<String>,
    /// The ring's time minus that of the host, while the host's clock is wrong; otherwise 0.
    clock_correction_ms: i64,
    /// `None` without a data folder.
    wal: Option<LogStatus>,
    recovery: RecoveryStatus,
    clients: usize,
    links_accepted: usize,
    links_dialled: usize,
    #[serde(flatten)]
    status: RingStatus,
}

#[derive(Serialize)]
struct MemoryStatus {
    resident_bytes: u64,
    store_bytes: u64,
    payload_bytes: u64,
    overhead_bytes: u64,
    store_bytes_max: u64,
}

#[derive(Serialize)]
struct CopiesStatus {
    slots_served: u64,
    /// Slots that it should serve, and does not yet.
    slots_unserved: u64,
    /// Slots of which some copy may lack values.
    slots_lacking: u64,
    /// Slots whose values a leaving node still has to move.
    slots_leaving: u64,
    /// Records sent since the start to other nodes that lacked them.
    records_sent: u64,
    bytes_sent: u64,
    /// The greatest difference between the clocks of this node and another one.
    clock_skew_ms: u64,
}

/// The fields of the engine's `DoubtReport`.
#[derive(Serialize)]
struct DoubtStatus {
    slots: u64,
    awaited: Vec<String>,
    /// The way out, while slots are in doubt.
    advice: Option<String>,
    without_room: u64,
    presumed: u64,
    given_up: u64,
}

#[derive(Serialize)]
struct LogStatus {
    fsync: String,
    /// Whether all shards accept writes. If not, `refusal` is the reason of the first one that does
    /// not.
    is_writing: bool,
    refusal: Option<String>,
    segments: u64,
    bytes: u64,
    live_bytes: u64,
    appended_lsn: u64,
    durable_lsn: u64,
    batches: u64,
    records: u64,
    syncs: u64,
    moved_bytes: u64,
    segments_freed: u64,
    /// These are always 0 and null: compaction copies from memory, and reads no segment.
    compacted_bytes: u64,
    damage: Option<String>,
}

/// The log as it was read at the node's start.
#[derive(Serialize)]
struct RecoveryStatus {
    seconds: f64,
    records: u64,
    bytes: u64,
    torn_bytes: u64,
}

impl NodeStatus {
    /// The status of a node. `status` comes from shard 0, `reports` come from all shards.
    pub(super) fn of(node: &Node, status: RingStatus, reports: &[ShardReport]) -> Self {
        let current = node.current();
        let config = &current.config;
        let sum = |field: fn(&ShardReport) -> u64| reports.iter().map(field).sum();
        Self {
            version: env!("CARGO_PKG_VERSION"),
            name: config.advertise.to_string(),
            ring: config.ring.clone(),
            zone: (!config.zone.is_blank()).then(|| config.zone.as_str().to_owned()),
            admission: config.admission.to_string(),
            difficulty: config.work(),
            is_encrypted: config.data_dir.is_some()
                && (config.encryption_key.is_some() || config.encryption_key_file.is_some()),
            successors: config.successors,
            routing: config.routing.to_string(),
            kademlia: KademliaStatus::of(config, reports),
            delay: DelayStatus::of(config),
            finger_bits: config.finger_bits,
            lookup_shortcuts: config.lookup_shortcuts,
            proximity: config.has_proximity(),
            minority: config.minority.to_string(),
            reads: config.reads.word(),
            eviction: storage::store::Eviction::word_of(config.eviction.features()),
            ttl_default_s: config.ttl_default.as_secs(),
            format: reports.iter().map(|shard| shard.format).min().unwrap_or(2),
            format_advice: format_advice(reports),
            stabilize_interval_ms: config.stabilize_interval.as_millis(),
            reach_timeout_ms: config.reach_timeout.as_millis(),
            replication: config.replication,
            virtual_nodes_max: config.virtual_nodes_max,
            value_max: config.value_max,
            api_address: config.api_address.to_string(),
            p2p_address: config.p2p_address.to_string(),
            admin_address: config.admin_address.to_string(),
            threads: node.threads.len(),
            shards: config.shards,
            shards_advice: shards_advice(node),
            io_driver: node.choice.driver.name(),
            io_driver_reason: node.choice.reason.clone(),
            uptime_s: clock::monotonic().as_secs(),
            is_ready: readiness::is_ready(&readiness::checks(node, Ok(reports))),
            memory: MemoryStatus {
                resident_bytes: resident_bytes(),
                store_bytes: sum(|shard| shard.memory.bytes_used),
                payload_bytes: sum(|shard| shard.memory.payload_bytes),
                overhead_bytes: sum(|shard| shard.memory.overhead_bytes),
                store_bytes_max: sum(|shard| shard.memory.memory_max),
            },
            records: sum(|shard| shard.memory.records),
            copies: CopiesStatus {
                slots_served: sum(|shard| shard.copies.served),
                slots_unserved: sum(|shard| shard.copies.unserved),
                slots_lacking: sum(|shard| shard.copies.incomplete()),
                slots_leaving: sum(|shard| shard.copies.leaving),
                records_sent: sum(|shard| shard.counters.copied_records),
                bytes_sent: sum(|shard| shard.counters.copied_bytes),
                clock_skew_ms: metrics::clock_skew_ms(reports),
            },
            doubt: DoubtStatus::of(reports),
            hosts_down: reports
                .iter()
                .flat_map(|it| it.hosts_down.clone())
                .collect(),
            leave_warning: node.retirement.warning.get().cloned(),
            clock_correction_ms: reports.first().map_or(0, |shard| shard.clock_correction_ms),
            wal: config
                .data_dir
                .as_ref()
                .map(|_| LogStatus::of(node, reports)),
            recovery: RecoveryStatus {
                seconds: node.phase().recovery().as_secs_f64(),
                records: sum(|shard| shard.recovery.records),
                bytes: sum(|shard| shard.recovery.bytes_read),
                torn_bytes: sum(|shard| shard.recovery.torn_bytes),
            },
            clients: reports.iter().map(|shard| shard.api_open).sum(),
            links_accepted: reports.iter().map(|shard| shard.links_open.0).sum(),
            links_dialled: reports.iter().map(|shard| shard.links_open.1).sum(),
            status,
        }
    }
}

impl DoubtStatus {
    fn of(reports: &[ShardReport]) -> Self {
        let doubt = total_doubt(reports.iter().map(|shard| &shard.doubt));
        Self {
            slots: doubt.in_doubt,
            awaited: doubt.awaited.iter().map(ToString::to_string).collect(),
            advice: doubt_advice(reports),
            without_room: doubt.without_room,
            presumed: doubt.presumed,
            given_up: doubt.given_up,
        }
    }
}

impl LogStatus {
    fn of(node: &Node, reports: &[ShardReport]) -> Self {
        let logs = || reports.iter().filter_map(|shard| shard.log.as_ref());
        let sum = |field: fn(&LogReport) -> u64| logs().map(field).sum();
        let refusal =
            readiness::refusal(reports).map(|(shard, why)| format!("shard {shard}: {why}"));
        Self {
            fsync: config::show_sync(node.current().config.fsync),
            is_writing: refusal.is_none(),
            refusal,
            segments: sum(|log| log.segments),
            bytes: sum(|log| log.bytes),
            live_bytes: sum(|log| log.live_bytes),
            appended_lsn: sum(|log| log.appended.0),
            durable_lsn: sum(|log| log.durable.0),
            batches: sum(|log| log.batches),
            records: sum(|log| log.records),
            syncs: sum(|log| log.syncs),
            moved_bytes: sum(|log| log.moved_bytes),
            segments_freed: sum(|log| log.segments_freed),
            compacted_bytes: 0,
            damage: None,
        }
    }
}

fn shards_advice(node: &Node) -> Option<String> {
    let minutes = node.shard_limit_age()?.as_secs() / 60;
    (minutes < 60).then(|| {
        format!(
            "The threads of all shards were busy with their keys alone {minutes} min ago, so more shards would help: \
             set shards = {}",
            (2 * node.shards).min(node.threads.len())
        )
    })
}

/// Tells the operator which ability the ring gets from `chordite upgrade`, if it lacks one.
fn format_advice(reports: &[ShardReport]) -> Option<&'static str> {
    if reports.iter().all(|shard| shard.awaits_upgrade) {
        Some("the ring is not linearizable before format 4: run `chordite upgrade`")
    } else if reports.iter().all(|shard| shard.lacks_format_5) {
        Some("the ring has no sets and deltas before format 5: run `chordite upgrade`")
    } else {
        None
    }
}
