//! Replication.

#![doc(hidden)]
#![warn(missing_docs)]

mod claim;
mod compat;
mod config;
mod copies;
mod host;
pub mod message;
mod output;
mod repair;
pub mod replica;
mod report;
mod rules;
mod slot;
mod stream;
mod unhashed;
pub mod wire;

pub use self::compat::{Effect, ReplicaOutput};
pub use self::config::ReplicaConfig;
pub use self::copies::Copies;
pub use self::host::placement::{Placement, choose_hosts};
pub use self::output::Output;
pub use self::replica::Replica;
pub use self::report::{CopiesReport, DoubtReport};
pub use self::rules::Protocol;
pub use self::rules::ranked::{Choice, choose, rank_of};
pub use self::slot::SlotState;

/// The view that all cores route by.
pub type SharedView = std::sync::Arc<proto::chord::RoutingView>;
