//! The client side of a protocol: encodes requests and parses answers.
//!
//! A dialect serves one connection, bytes in and bytes out. It knows neither sockets nor clocks.

use std::time::Duration;

use proto::key::Key;
use proto::message::Route;
use proto::peer::Peer;
use reporting::RingMode;
use thiserror::Error;

use crate::plan::Target;
use crate::protocol::error_kind::ErrorKind;
use crate::protocol::homes::{Call, HostOfSlots};
use crate::workload::Request;

/// A protocol with the state that all connections of a run share.
pub(crate) trait Setup: Send + Sync {
    /// Creates the protocol state for a new connection to `target`.
    fn open(&self, target: &Target) -> Result<Box<dyn Dialect>, Fault>;

    /// Creates the protocol state for a connection to this shard, modulo the number of the target's shards.
    fn open_at(&self, target: &Target, _shard: u8) -> Result<Box<dyn Dialect>, Fault> {
        self.open(target)
    }

    /// The number of the target's shards, if a connection can choose one.
    fn shards(&self, _target: &Target) -> Result<Option<u8>, Fault> {
        Ok(None)
    }

    /// Asks `target` for the hosts of its ring and the slots that each serves.
    fn hosts(&self, _target: &Target, _call: Call) -> Result<Vec<HostOfSlots>, Fault> {
        Err(Fault::violation(
            "this protocol does not tell which host serves a key",
        ))
    }

    /// Whether [`Setup::mode`] can give an answer.
    fn tells_mode(&self) -> bool {
        false
    }

    /// Asks `target` for the routing and the mode of its ring.
    fn mode(&self, _target: &Target, _call: Call) -> Result<Promises, Fault> {
        Ok(Promises::default())
    }
}

/// The driver calls a dialect through `dyn`. A type parameter would compile its tasks once for each
/// protocol.
pub(crate) trait Dialect {
    /// Whether the connection is set up and requests may be sent.
    fn is_ready(&self) -> bool;

    /// Appends a request to `out`, or keeps it for [`Dialect::flush`]. Returns whether the request
    /// gets its own answer.
    fn ask(&mut self, id: u64, request: &Request, out: &mut Vec<u8>) -> bool;

    /// Like [`Dialect::ask`], for a request that gives a key a lifetime. It gets its own answer.
    fn expire(&mut self, _id: u64, _key: u64, _ttl_s: u16, _out: &mut Vec<u8>) {
        unreachable!("this protocol stores no value without a lifetime")
    }

    /// Announces that the next request, `id`, follows an ASK redirection.
    fn announce(&mut self, _id: u64, _out: &mut Vec<u8>) {}

    /// Appends the remaining bytes, right before a write. Returns whether this gives the last
    /// request its own answer.
    fn flush(&mut self, out: &mut Vec<u8>) -> bool;

    /// Parses received bytes and calls `each` for every complete answer. Returns how many bytes
    /// were consumed. The caller passes the rest again, followed by new bytes.
    fn receive(&mut self, bytes: &[u8], each: OnAnswer<'_>) -> Result<usize, Fault>;

    /// Queues a closing message, if the protocol has one.
    fn close(&mut self) {}
}

/// Takes one complete answer.
pub(crate) type OnAnswer<'a> = &'a mut dyn FnMut(Answer<'_>) -> Result<(), Fault>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer<'a> {
    /// The id of the request, if the protocol has ids.
    pub(crate) id: Option<u64>,
    /// The stamp in the version of the value, if the protocol has versions.
    pub(crate) stamp: Option<u64>,
    pub(crate) body: Body<'a>,
}

impl<'a> Answer<'a> {
    /// An answer in a protocol without ids and versions.
    pub(crate) const fn plain(body: Body<'a>) -> Self {
        Self {
            id: None,
            stamp: None,
            body,
        }
    }
}

/// The promises that the targets make about their answers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Promises {
    pub(crate) mode: Option<RingMode>,
    /// The time after which they may drop a value for which the run has set no lifetime. It is zero in a cache.
    pub(crate) kept_for: Option<Duration>,
    /// Whether the target says that it has evicted nothing so far.
    pub(crate) denies_eviction: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Body<'a> {
    /// A read found a value.
    Value {
        /// The key, if the answer names it.
        key: Option<Key>,
        value: &'a [u8],
        /// The path to the owner, if the answer tells it.
        route: Option<Route>,
    },
    /// The key has no value.
    Absent {
        key: Option<Key>,
        route: Option<Route>,
    },
    /// A write was applied. The answer may tell the path to the owner.
    Stored(Option<Route>),
    /// The value of a counter after an increment.
    Count(i64),
    /// A lookup found the owner.
    Owner(Route, &'a Peer),
    /// An echo server returned this frame.
    Frame(&'a [u8]),
    /// The request failed, for the reason given in words.
    Failed(ErrorKind, &'a str),
}

/// Why a connection failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum Fault {
    #[error("the target closed the connection")]
    Closed,
    #[error("{0}")]
    Io(String),
    #[error("protocol violation: {0}")]
    Violation(String),
    /// The TLS link could not be set up, or the link or the login was refused.
    #[error("{0}")]
    Link(String),
}

impl Fault {
    pub(crate) fn violation(what: &str) -> Self {
        Self::Violation(what.to_owned())
    }
}

/// Why a run cannot be prepared: a mistake of the operator.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct SetupError(pub String);

impl From<String> for SetupError {
    fn from(why: String) -> Self {
        Self(why)
    }
}
