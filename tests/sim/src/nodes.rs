//! The discrete-event simulator: whole nodes of production shards with their logs, run on virtual
//! time under faults that a seed chooses.
//!
//! `World` takes the place of `runtime` around `engine::core::Core`: it simulates
//! sockets, clocks, disks and mailboxes deterministically. It makes no decision about keys, owners
//! or members, and it injects only what the real runtime can meet.

mod agenda;
pub mod campaign;
mod checks;
mod clients;
mod clock;
mod clock_history;
pub mod coverage;
mod drive;
mod entries;
pub mod failover;
mod faults;
pub mod filling;
pub mod founding;
mod held;
pub mod history;
mod host;
mod inject;
mod isolation;
mod judge;
mod ledger;
mod life;
mod link;
mod liveness;
pub mod mounts;
mod net;
mod node_events;
mod observe;
mod order;
pub mod pipelines;
mod placement;
mod promises;
mod rest;
mod restore;
mod room;
pub mod run;
mod scans;
pub mod setup;
mod standstill;
mod stock;
pub mod swarm;
mod tags;
pub mod tally;
mod threads;
mod turn;
pub mod visits;
mod volume;
pub mod watch;
mod wire;
mod work;
pub mod workload;
pub mod world;

pub use self::clock::HostClock;
pub use self::drive::DiskMood;
pub use self::host::Asked;
pub use self::net::{Path, Side};
pub use self::node_events::{NodeEvent, NodeState, Step};
pub use self::setup::{LogSetup, Setup};
pub use self::tally::{FaultKind, Tally};
pub use self::world::World;

#[cfg(test)]
mod tests;
