//! The settings of a net. A test in `tests/e2e/tests/tools/testnet.rs` compares the defaults with those
//! of `chordite init`. Only the sizes are smaller, so that a ring is founded in little time.

use std::time::Duration;

use proto::chord::{ChordConfig, FoundingRule, Pace, RouterConfig};
use proto::copy_rules::{CopyRules, Zone};
use proto::features;
use proto::key::Key;
use proto::message::{Hello, Role};
use proto::peer::{NodeName, RingParams};
use proto::slot::SlotSet;
use replication::ReplicaConfig;
use storage::shard::GenerationCounter;
use storage::shard::ShardConfig;
use storage::wal::memory_disk::MemoryDisk;
use storage::wal::settings::{LogConfig, SyncPolicy};

use super::{Place, TestNet};
use crate::core::{Builder, Core, CoreConfig, Leases};
use crate::operators::layout;

/// The settings of all hosts. Name those that differ from [`Plan::new`], and call [`Plan::found`].
#[derive(Clone)]
pub struct Plan {
    pub hosts: usize,
    pub shards: u8,
    /// Whether the ring has `minority = refuse`, and so ranks.
    pub needs_majority: bool,
    pub reads: Reads,
    pub copies: u8,
    /// The policy of the log, if there is one.
    pub sync: Option<SyncPolicy>,
    /// The ring has only these slots. By default they are those of the first [`KEYS`] keys of [`key`].
    pub slots: SlotSet,
    /// The disk with which each shard begins.
    pub disk: MemoryDisk,
    /// Makes the counter of a process from its first generation. Without one, the hosts give no votes.
    pub generations: Option<fn(u64) -> GenerationCounter>,
    /// Changes further settings of each shard.
    pub adjust: fn(&mut Builder),
}

/// The values of the setting `reads`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reads {
    Leased,
    Confirmed,
    Local,
}

impl Plan {
    /// The ring that `chordite init` makes, with `reads = leased`.
    #[must_use]
    pub fn new(hosts: usize, shards: u8) -> Self {
        Self {
            hosts,
            shards,
            needs_majority: true,
            reads: Reads::Leased,
            copies: 3,
            sync: Some(SyncPolicy::Always),
            slots: (0..KEYS).map(|number| key(number).slot()).collect(),
            disk: MemoryDisk::default(),
            // The engine itself has no atomics, so other users of the net bring the counter of the runtime.
            #[cfg(not(test))]
            generations: None,
            #[cfg(test)]
            generations: Some(super::tests::generations),
            adjust: |_| {},
        }
    }

    /// A ring with `data_dir = none`: it has `minority = serve`, and no log.
    #[must_use]
    pub fn without_init(hosts: usize, shards: u8) -> Self {
        Self {
            needs_majority: false,
            reads: Reads::Local,
            sync: None,
            ..Self::new(hosts, shards)
        }
    }

    /// Starts all hosts. No frame has arrived yet.
    #[must_use]
    pub fn start(self) -> TestNet {
        let mut net = TestNet::with_plan(self);
        (0..net.plan.hosts).for_each(|host| net.start(host));
        net
    }

    /// Starts all hosts, and waits until their ring is at rest.
    #[must_use]
    pub fn found(self) -> TestNet {
        let mut net = self.start();
        net.run(FOUNDING_MS);
        assert!(net.is_in_sync(), "the hosts have not formed their ring");
        if net.plan.needs_majority {
            // A node confirms its formats once it is in sync. A lone one gets ranks only from an operator.
            let finish = if net.plan.hosts > 1 {
                Core::confirm_formats
            } else {
                Core::upgrade
            };
            for place in net.places() {
                net.on(place, |core, _| finish(core));
            }
            net.run(1_000);
            assert!(
                net.shards()
                    .all(|it| it.protocol().ranks_copies() && it.has_format_5())
            );
        }
        net
    }

    /// The settings of a shard that has stored nothing yet.
    #[must_use]
    pub fn builder(&self, place: Place) -> Builder {
        let mut builder = Builder {
            has_proximity: true,
            has_local_reads: self.reads == Reads::Local,
            leases: match self.reads {
                Reads::Leased => Leases::Used,
                Reads::Confirmed | Reads::Local => Leases::Granted,
            },
            founding_rule: Some(match self.needs_majority {
                true => FoundingRule::All,
                false => FoundingRule::Votes(1),
            }),
            hosts_wanted: layout::hosts_wanted(self.copies.into(), false),
            ..Builder::new(self.config(place))
        };
        builder.doubt_rules.needs_majority = self.needs_majority;
        (self.adjust)(&mut builder);
        builder
    }

    #[must_use]
    pub fn hello(&self, host: usize) -> Hello {
        let config = self.builder((host, 0)).config;
        Hello {
            role: Role::Node,
            name: config.name,
            params: config.params,
            copies: CopyRules {
                replication: self.copies,
                write_quorum: config.copies.write_quorum as u8,
                reach_timeout_ms: config.copies.reach_timeout.as_millis() as u32,
                tombstone_age_s: (config.store.tombstone_age_ms / 1_000) as u32,
                zone: config.copies.zone,
            },
            features: features::of_node(self.shards)
                | if self.needs_majority {
                    features::MAJORITY
                } else {
                    0
                },
        }
    }

    fn config(&self, (host, shard): Place) -> CoreConfig {
        let bootstrappers = if self.needs_majority { 3 } else { 1 };
        let seed = host as u64;
        CoreConfig {
            thread: shard,
            shards: self.shards,
            params: params(),
            name: name(host),
            virtual_nodes: 1,
            chord: ChordConfig {
                params: params(),
                stabilize_interval: Duration::from_secs(1),
                finger_bits: 4,
                pace: Pace::Adaptive,
                bootstrap: (0..self.hosts.min(bootstrappers)).map(name).collect(),
                cluster_port: 0,
            },
            router: RouterConfig::new(params(), name(host)),
            store: ShardConfig {
                memory_max: 1 << 24,
                tombstone_age_ms: 86_400_000,
                seed: 1,
            },
            copies: ReplicaConfig {
                copies: self.copies.into(),
                write_quorum: self.copies.min(2).into(),
                write_quorum_min: 1,
                zone: Zone::default(),
                compare_interval: Duration::from_secs(60),
                reach_timeout: Duration::from_millis(500),
                repair_delay: Duration::from_secs(30),
                repair_rate: 64 << 20,
            },
            slots: self.slots.iter().collect(),
            log: self.sync.map(|sync| LogConfig {
                node: host as u64,
                shard: shard.into(),
                segment_bytes: 256 * 1024,
                sync,
                space_percent: 200,
                seed,
            }),
            request_deadline: Duration::from_secs(5),
            operations_max: 1_000,
            operations_bytes_max: 1 << 20,
            seed,
        }
    }
}

#[must_use]
pub fn name(host: usize) -> NodeName {
    NodeName::parse(&format!("127.0.0.1:{}", 9_000 + host)).expect("a name")
}

#[must_use]
pub fn key(number: usize) -> Key {
    Key::from_name(format!("key {number}"))
}

#[must_use]
pub fn params() -> RingParams {
    RingParams {
        ring: "test".into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: 1_000,
    }
}

pub const KEYS: usize = 200;

const FOUNDING_MS: u64 = 10_000;
