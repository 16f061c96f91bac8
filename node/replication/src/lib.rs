//! Replication.

#![doc(hidden)]
#![warn(missing_docs)]

pub mod replica;

/// The view that all cores route by.
pub type SharedView = std::sync::Arc<proto::chord::RoutingView>;
