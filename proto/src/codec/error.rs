//! The errors in the body of a frame. All of them are the peer's fault. Their texts are sent to the
//! peer in a `Refuse`, and are logged on both sides.

use thiserror::Error;

use super::kind;
use crate::id::Id;
use crate::limits::LONG_VALUE_BYTES_MAX;
use crate::peer::{NameError, NodeName};

/// The reason why the body of a frame is not a valid message.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    /// A kind this version does not define.
    #[error("the peer sent a message of unknown kind {kind}")]
    UnknownKind {
        /// The kind.
        kind: u8,
    },
    /// The layout is not that of the kind.
    #[error("the peer sent a malformed {} of {len} bytes", kind::name(*kind))]
    Malformed {
        /// The kind.
        kind: u8,
        /// Length of the body in bytes.
        len: usize,
    },
    /// A byte that is not a known code.
    #[error("the peer sent an unknown {what}: {got}")]
    Code {
        /// The kind of code, such as `role`.
        what: &'static str,
        /// The byte.
        got: u8,
    },
    /// A value that is too long.
    #[error("the peer sent a value of {got} bytes; a value has at most {LONG_VALUE_BYTES_MAX}")]
    ValueLength {
        /// Its length.
        got: usize,
    },
    /// A text above its limit.
    #[error("the peer sent a {what} of {got} bytes, above the limit of {max}")]
    TextLength {
        /// The kind of text, such as `reason`.
        what: &'static str,
        /// Its length in bytes.
        got: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// A ring name with forbidden characters.
    #[error("the peer sent an invalid ring name: {name:?}")]
    RingName {
        /// The name.
        name: String,
    },
    /// A name of a zone with forbidden characters.
    #[error("the peer sent an invalid name of a zone: {name:?}")]
    ZoneName {
        /// The name.
        name: String,
    },
    /// More peers than a message may name.
    #[error("the peer sent a list of {got} members, above the limit of {max}")]
    TooManyPeers {
        /// Entries of the list.
        got: usize,
        /// The limit.
        max: usize,
    },
    /// An invalid address of a node.
    #[error("the peer named a node with an invalid address: {0}")]
    Name(#[from] NameError),
    /// A virtual node that the ring does not allow.
    #[error("the peer named virtual node {vnode} of {name}, above the ring's cap of {cap}")]
    VirtualNode {
        /// The node.
        name: NodeName,
        /// The index.
        vnode: u16,
        /// How many virtual nodes a host may have.
        cap: u16,
    },
    /// An id that does not follow from the address. With such an id an attacker could choose its
    /// place in the ring.
    #[error(
        "the peer named {name}/{vnode} with the id {claimed}, but that address has the id {derived}"
    )]
    IdMapping {
        /// The node.
        name: NodeName,
        /// The index of the virtual node.
        vnode: u16,
        /// The id in the message.
        claimed: Id,
        /// The id that follows from the address.
        derived: Id,
    },
}

impl DecodeError {
    pub(super) const fn malformed(kind: u8, body: &[u8]) -> Self {
        let len = body.len();
        Self::Malformed { kind, len }
    }
}
