//! The protocol library of Chordite: ids, messages and frames, the TLS link, the DHT API codec and
//! the Chord ring.
//!
//! This crate opens no socket or file and starts no thread. The caller passes in the time
//! ([`time::Now`]), a seed and byte slices, so that the node, the load generator and the tests run
//! the same code. Only the TLS part reads the system's clock and randomness, inside of rustls.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[doc(hidden)]
pub mod cause;
pub mod chord;
pub mod codec;
mod compat;
pub mod copy_rules;
pub mod dht_api;
#[doc(hidden)]
pub mod doubt;
pub mod frame;
pub mod id;
pub mod identity;
pub mod kademlia;
pub mod key;
pub mod label;
pub mod lifetimes;
pub mod limits;
pub mod link;
pub mod mark;
pub mod message;
#[doc(hidden)]
pub mod payload;
pub mod peer;
pub mod planted;
pub mod proximity;
pub mod rank;
pub mod resp;
#[doc(hidden)]
pub mod roster;
pub mod server_tls;
pub mod slot;
pub mod time;
pub mod tls;
pub mod version;
mod wire;
pub mod work;
