//! The messages that hosts send each other about the copies of one slot. The request id names the
//! slot and the exchange that a message belongs to.

use super::group::{GroupAsk, GroupReply, OwnerTerm};
use crate::key::Key;
use crate::label::Kind;
use crate::peer::NodeName;
use crate::version::Version;

/// A request. `member` is the virtual node of the sender that is nearest to the slot. `at_ms` is
/// the sender's wall clock: records that have ended by then do not count.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Ask {
    /// The sender wants to serve the slot: follow it, and say what you hold. Answered by `Held` or
    /// `Follows`. One `Elsewhere` for each host from which the records were still coming may go
    /// before.
    Claim {
        /// The sender's nearest virtual node.
        member: u16,
        /// The greatest version stamp that the sender has seen.
        clock: u64,
        /// The sender's time.
        at_ms: u64,
    },
    /// Store these records. Answered by `Stored` when they are on the disk, or by `Follows` or
    /// `Failed`.
    Store {
        /// The sender's nearest virtual node.
        member: u16,
        /// The sender's number of the write; comes back in the answer.
        number: u64,
        /// The records.
        records: Vec<Copied>,
    },
    /// Compare this digest with that of your copy. Answered by `Compared` or `Follows`.
    Compare {
        /// The sender's nearest virtual node.
        member: u16,
        /// The digest of the sender's copy.
        digest: u64,
        /// The sender's time.
        at_ms: u64,
    },
    /// List the records after this key, in the order of the keys. Answered by `Listed`.
    List {
        /// The last key of the previous page.
        after: Option<Key>,
        /// The sender's time.
        at_ms: u64,
    },
    /// Send these records. Answered by `Fetched`.
    Fetch {
        /// Their keys.
        keys: Vec<Key>,
    },
    /// The sender serves the slot, although the ring names you. Answered by `Elsewhere` if the ring
    /// names another host.
    Remind,
    /// The sender follows you, has a copy with this digest, and was not asked about it for long.
    /// Answered by `Release`, `Keep` or `Elsewhere`.
    Spare {
        /// The digest of the sender's copy.
        digest: u64,
        /// The sender's time.
        at_ms: u64,
        /// Whether the sender has left the ring for good, so that another host has to get copies in
        /// its place.
        is_gone: bool,
    },
    /// A `Claim`, `Store` or `Compare` in a ring that keeps memberships. A host with a higher term
    /// answers [`GroupReply::Outdated`].
    InTerm(OwnerTerm, Box<Ask>),
    /// A request that only a ring with memberships knows.
    Group(GroupAsk),
}

impl Ask {
    /// The request without its term.
    #[must_use]
    pub const fn bare(&self) -> &Self {
        match self {
            Self::InTerm(_, ask) => ask,
            _ => self,
        }
    }

    /// The wall clock of the sender, if the request tells it.
    #[must_use]
    pub const fn at_ms(&self) -> Option<u64> {
        match self {
            Self::Claim { at_ms, .. }
            | Self::Compare { at_ms, .. }
            | Self::List { at_ms, .. }
            | Self::Spare { at_ms, .. } => Some(*at_ms),
            Self::InTerm(_, ask) => ask.at_ms(),
            Self::Store { .. } | Self::Fetch { .. } | Self::Remind | Self::Group(_) => None,
        }
    }
}

/// An answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Reply {
    /// The host follows the claimant, and holds a copy with this digest.
    Held {
        /// The digest of the copy.
        digest: u64,
        /// The greatest version stamp that the host has seen.
        clock: u64,
    },
    /// The host follows another one, which is nearer to the slot. Nothing was done.
    Follows {
        /// The host that is followed.
        host: NodeName,
    },
    /// Ask this host instead, which is nearer to the slot.
    Elsewhere {
        /// The host.
        host: NodeName,
    },
    /// The records are on the disk.
    Stored {
        /// The number in the request.
        number: u64,
    },
    /// The host cannot store the records.
    Failed,
    /// The result of `Compare`.
    Compared {
        /// Whether both digests are equal.
        is_same: bool,
    },
    /// A page of a list.
    Listed {
        /// The records, in the order of their keys.
        entries: Vec<Entry>,
        /// Whether no more records follow.
        is_last: bool,
    },
    /// The copy is not needed any more.
    Release,
    /// The copy is still needed, or the host cannot tell.
    Keep {
        /// Whether the host serves the slot.
        is_serving: bool,
        /// Whether it has all records of the copy.
        has_all: bool,
        /// Whether all hosts that should have a copy have them, too.
        are_level: bool,
    },
    /// Records that were asked for. One that is missing has been removed or replaced.
    Fetched {
        /// The records.
        records: Vec<Copied>,
    },
    /// An answer that only a ring with memberships knows.
    Group(GroupReply),
}

/// A record in a list.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Entry {
    /// Its key.
    pub key: Key,
    /// Its version.
    pub version: Version,
    /// Until when it is needed.
    pub end_ms: u64,
}

/// A record on its way to another host.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Copied {
    /// Its key, version and end.
    pub entry: Entry,
    /// When the value expires.
    pub expiry_ms: u64,
    /// The value; `None` in a tombstone.
    pub value: Option<Vec<u8>>,
    /// The name of a value whose key is hashed, if it is known.
    pub name: Option<Vec<u8>>,
    /// The type of the value.
    pub kind: Kind,
}
