//! The engine of a node: one [`core::Core`] for each worker thread. It is pure: it uses no sockets,
//! files, clocks or threads. A *shell*, which is the runtime or the simulator, passes it inputs with
//! the time, and carries out its effects.
//!
//! A shard connects smaller machines. The gateway sends requests to the nodes that own their keys. The
//! [`owner`] serves this shard's slots, with the crates for storage, replication and Redis commands.
//! The machines in `cluster` know the other hosts. Only shard 0 has the ring.
//!
//! This node founds a ring, and stores a value:
//!
//! ```
//! use std::time::Duration;
//!
//! use engine::core::{Builder, CoreConfig, effect::Effect};
//! use engine::request::Ticket;
//! use proto::chord::{ChordConfig, Pace, RouterConfig};
//! use proto::message::{Answer, Request};
//! use proto::peer::{NodeName, RingParams};
//! use proto::{key::Key, time::Now};
//!
//! let (key, name) = (Key::from_name("fruit"), NodeName::parse("alone:7400")?);
//! let params = RingParams { ring: "demo".into(), successors: 4, virtual_nodes_max: 1, value_max: 1_000 };
//! let second = Duration::from_secs(1);
//! let config = CoreConfig {
//!     thread: 0,
//!     shards: 1,
//!     slots: vec![key.slot()],
//!     log: None,
//! #   virtual_nodes: 1,
//! #   chord: ChordConfig {
//! #       params: params.clone(), stabilize_interval: second, finger_bits: 4, pace: Pace::Adaptive,
//! #       bootstrap: Vec::new(), cluster_port: 0,
//! #   },
//! #   router: RouterConfig::new(params.clone(), name.clone()),
//! #   store: storage::shard::ShardConfig { memory_max: 1 << 24, tombstone_age_ms: 60_000, seed: 1 },
//! #   copies: replication::ReplicaConfig {
//! #       copies: 1, write_quorum: 1, write_quorum_min: 1, zone: Default::default(), repair_rate: u64::MAX,
//! #       compare_interval: second, reach_timeout: second, repair_delay: second,
//! #   },
//! #   request_deadline: 5 * second, operations_max: 100, operations_bytes_max: 1 << 20, seed: 1, params, name,
//!     // …
//! };
//! let (mut core, mut now_ms) = (Builder::new(config).build(), 1_000_000);
//! core.start(Now::at_ms(now_ms));
//!
//! let mut is_stored = false;
//! for turn in 0..100 {
//!     // A turn has inputs first, and then effects. A real shell sleeps until `poll_timeout`.
//!     now_ms += 10;
//!     core.handle_timeout(Now::at_ms(now_ms));
//!     if turn == 50 {
//!         core.handle_request(Ticket(1), Request::put(key, 0, b"apple"), Now::at_ms(now_ms));
//!     }
//!     while let Some(effect) = core.poll_effect() {
//!         if let Effect::Answers(answers) = effect {
//!             answers.each(|_, answer| is_stored = matches!(answer, Answer::Stored(_)));
//!         }
//!     }
//! }
//! assert!(is_stored);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![warn(missing_docs)]

pub mod balance;
pub mod broker;
pub mod cluster;
mod config;
pub mod core;
pub mod counters;
mod gateway;
mod ids;
pub mod latency;
pub mod operators;
mod outbox;
pub mod owner;
mod read_batches;
pub mod request;
pub mod scan;
pub mod standstill;
mod sweep;
#[expect(missing_docs, reason = "only tests and benchmarks use it")]
pub mod testnet;
mod threads;
pub mod values;
