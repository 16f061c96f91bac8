//! The protocol library of Chordite: ids, messages and frames, the TLS link, the DHT API codec and
//! the Chord ring.
//!
//! This crate opens no socket or file and starts no thread. The caller passes in the time
//! ([`time::Now`]), a seed and byte slices, so that the node, the load generator and the tests run
//! the same code. Only the TLS part reads the system's clock and randomness, inside of rustls.
//!
//! A request becomes a frame, and the receiver reads it in place:
//!
//! ```
//! use proto::message::{Action, Message, Request, RequestId};
//! use proto::{codec, key::Key, peer::RingParams};
//!
//! let put = Request::put(Key::from_name("fruit"), 0, &b"apple"[..]);
//! let mut bytes = Vec::new();
//! codec::encode(&mut bytes, RequestId(7), &Message::Request(put));
//!
//! let params = RingParams { ring: "demo".into(), successors: 4, virtual_nodes_max: 1, value_max: 100 };
//! let frame = codec::frames(&bytes).next().ok_or("the frame is whole")??;
//! let Message::Request(read) = codec::decode(&params, &frame.header, frame.body)? else {
//!     panic!("a request was sent");
//! };
//! assert_eq!(frame.header.request, RequestId(7));
//! assert!(matches!(read.action, Action::Put { value: b"apple", .. }));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod cause;
pub mod chord;
pub mod codec;
pub mod copy_rules;
pub mod dht_api;
pub mod doubt;
pub mod features;
pub mod founding_id;
pub mod frame;
pub mod id;
pub mod identity;
pub mod kademlia;
pub mod key;
pub mod label;
pub mod lifetimes;
pub mod limits;
pub mod link;
pub mod membership;
pub mod message;
pub mod payload;
pub mod peer;
pub mod planted;
pub mod proximity;
pub mod rank;
pub mod resp;
pub mod roster;
pub mod server_tls;
pub mod slot;
pub mod time;
pub mod tls;
pub mod version;
mod wire;
pub mod work;
