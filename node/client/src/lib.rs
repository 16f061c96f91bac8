//! The client of the native API.
//!
#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

mod channel;
mod client;
pub mod connection;
mod error;
mod identity;
mod outcome;
mod router;
mod routes;
mod shards;

pub use proto::message::{FailureCode, LookupAnswer};
pub use proto::peer::NodeName;
pub use proto::version::Version;

pub use self::client::{Client, Found};
pub use self::error::{Error, SetupError};
pub use self::identity::Identity;
pub use self::outcome::Outcome;
