//! Replication: the copies of a shard's slots, and which host serves each slot
//! (docs/design/replication.md). The crate is pure: a [`Replica`] takes messages and the time, reads
//! and writes records through [`Copies`], and returns each [`Output`] to its driver.
//!
//! The live host nearest to a slot is its *owner*, and keeps copies on the next hosts. A host first
//! *claims* a slot: the other hosts show their copies, and follow it from then on. Their answers tell
//! whether the slot is *known* or *in doubt*. The owner then streams each write to its replicas, and
//! repairs the copies that differ.
//!
//! | module | job |
//! |---|---|
//! | `replica` | passes each input to the slots that it concerns |
//! | `slot` | steps the machines of one slot, and plays the replica's part |
//! | `claim` | catches up, claims the slot, and changes its group |
//! | `repair` | makes two copies equal, by a merge or a mirror |
//! | `host` | has the state that all slots share: placement, reachable hosts, the pace of work |
//! | `stream` | sends writes, and counts the hosts that have them |
//! | `rounds` | confirms reads by probes, votes and leases, and keeps the promises to other owners |
//! | `fallback` | finds a way around a broken link where the engine has no tunnel |
//! | `rules` | decides wherever the four protocols differ ([`Protocol`]), and has the rules of ranks |
//!
//! [`proto::message::copies`] has the messages between hosts.
//!
//! # A write on two hosts
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//!
//! use proto::chord::{OwnMember, RoutingView};
//! use proto::message::{ReplyTo, RequestId};
//! use proto::peer::{NodeName, Peer, RingParams};
//! use proto::{key::Key, time::Now, version::Version};
//! use replication::{Output, Replica, ReplicaConfig};
//! use storage::shard::{Shard, ShardConfig};
//! use storage::store::record::Record;
//!
//! let (key, now) = (Key::from_name("key"), Now::at_ms(1_000_000));
//! let slot = key.slot();
//! let params = RingParams { ring: "demo".into(), successors: 1, virtual_nodes_max: 1, value_max: 99 };
//! let config = ReplicaConfig {
//!     copies: 2,
//!     write_quorum: 2,
//!     write_quorum_min: 2,
//!     zone: Default::default(),
//!     compare_interval: Duration::from_secs(60),
//!     reach_timeout: Duration::from_millis(500),
//!     repair_delay: Duration::ZERO,
//!     repair_rate: u64::MAX,
//! };
//!
//! // Host 0 is nearer to the slot, so it begins to claim as soon as it sees the ring.
//! let peer = |name| Peer::derive(&params, &NodeName::parse(name).unwrap(), 0).unwrap();
//! let mut peers = ["a:1", "b:1"].map(peer);
//! peers.sort_by_key(|it| slot.position().distance_to(&it.id()));
//! let mut hosts = [0, 1].map(|at| {
//!     let (me, successors) = (peers[at].clone(), vec![peers[1 - at].clone()]);
//!     let mut replica = Replica::new(config, &params, me.name(), vec![slot]);
//!     let mut shard = Shard::new(ShardConfig { memory_max: 1 << 24, tombstone_age_ms: 1, seed: 1 });
//!     let own = OwnMember { me, predecessor: successors.last().cloned(), successors, serving: true };
//!     let view = RoutingView::new(1, vec![own.clone()], own.successors);
//!     replica.handle_view(&Arc::new(view), &mut shard, now);
//!     (replica, shard)
//! });
//!
//! // The network delivers all messages, and returns the first other output. It has one link for
//! // each request, and remembers its exchange id for the answer.
//! let mut exchanges = Vec::new();
//! let mut deliver = |hosts: &mut [(Replica, Shard); 2]| loop {
//!     let (at, output) = (0..2).find_map(|at| Some((at, hosts[at].0.poll_output()?)))?;
//!     let (from, (replica, shard)) = (peers[at].name(), &mut hosts[1 - at]);
//!     match output {
//!         Output::Request { exchange, request, .. } => {
//!             let to = ReplyTo { shard: 0, link: exchanges.len() as u64, request: RequestId(0) };
//!             exchanges.push(exchange);
//!             replica.handle_request(from, to, slot, *request, shard, now);
//!         }
//!         Output::Response { to, response } => {
//!             replica.handle_response(from, slot, exchanges[to.link as usize], response, shard, now);
//!         }
//!         other => return Some(other),
//!     }
//! };
//! assert_eq!(deliver(&mut hosts), None);
//!
//! // The owner appends a record, and may acknowledge it once the replica has it too.
//! let (owner, shard) = &mut hosts[0];
//! assert!(owner.is_serving(slot));
//! let record = Record::new(key, Version { stamp: 1, source: 1 }, 0, b"value");
//! shard.apply(&record, Some(slot), now).unwrap();
//! let lsn = shard.appended();
//! owner.write(slot, &record, lsn, shard, now);
//! assert_eq!(deliver(&mut hosts), None);
//! assert_eq!(hosts[0].0.poll_stored(), Some((lsn, 2)));
//! assert_eq!(hosts[1].1.store().record(&key), Some(record));
//! ```

mod claim;
mod config;
mod copies;
mod fallback;
mod host;
mod output;
mod repair;
mod replica;
mod report;
mod rounds;
mod rules;
mod slot;
mod stream;
mod unhashed;

pub use self::config::ReplicaConfig;
pub use self::copies::Copies;
pub use self::host::hang::DiskState;
pub use self::host::placement::{Placement, choose_hosts};
pub use self::host::probation::PROBATION;
pub use self::host::rate::{Booker, Booking, Ledger};
pub use self::output::Output;
pub use self::replica::Replica;
pub use self::report::{CopiesReport, DoubtReport, Tenure, WorkCounts};
pub use self::rounds::{Question, Votes};
pub use self::rules::Protocol;
pub use self::rules::ranked::{Choice, choose, rank_of};
pub use self::slot::SlotState;
pub use self::stream::route::QuorumId;

/// The view that all shards route by.
pub type SharedView = std::sync::Arc<proto::chord::RoutingView>;
