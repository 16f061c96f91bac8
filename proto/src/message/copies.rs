//! The messages that hosts send each other about the copies of one slot. The instance in the request id is the slot,
//! and its sequence number the exchange.
//!
//! A host *follows* the host that it takes for the owner, mostly after a claim. It stores records only for that one,
//! unless it is leaving. A *digest* is the checksum of a copy's records. `node/replication/src/slot/requests.rs` checks
//! and answers the requests.
//!
//! | purpose | request | answer |
//! |---|---|---|
//! | to take over a slot | `CatchUp`, `Claim` | `Progress`, `Held` |
//! | to hand a slot over | `Remind` | none, or `Elsewhere` |
//! | to compare copies | `Compare` or `CompareRange`, `List` | `Compared`, `Listed` |
//! | to move records | `Fetch`, `Store` | `Fetched`, `Stored` |
//! | to change the group | `Membership`, `Dismiss` | `MembershipLogged`, `Dismissed` |
//! | to drop a copy | `Offer` | `Release` or `Keep` |
//!
//! `Follows`, `Outdated` and `Failed` are refusals. The writes of clients usually travel in streams instead
//! (`proto/src/message/stream.rs`).

use super::RequestId;
use super::group::{CopyState, Holding, OwnerTerm, Progress};
use crate::key::{Key, KeyRange};
use crate::label::Kind;
use crate::membership::{Membership, Term};
use crate::peer::NodeName;
use crate::rank::Rank;
use crate::version::Version;

/// A request.
///
/// - `vnode` is the sender's virtual node that is nearest to the slot. The receiver computes the sender's distance to
///   the slot from it, because the nearer of two claimants wins.
/// - `at_ms` is the sender's wall clock. Records that have ended by then do not count.
/// - `clock` is a version stamp, not a time. The receiver's later stamps have to exceed it.
/// - `source` is the rank of the receiver's copy, if the sender is a claimant that mirrors it. The request fails if the
///   copy has changed since.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "the enum explains the fields")]
pub enum Request {
    /// Follow the sender, which has seen stamps up to `clock`. Answered by `Held`. The sender `wants_rank` if its
    /// protocol has ranks, and a receiver that differs in this refuses the claim.
    Claim {
        vnode: u16,
        owner_term: Option<OwnerTerm>,
        clock: u64,
        at_ms: u64,
        wants_rank: bool,
    },
    /// Store the client's write with the number `write`. Without a number, the records belong to a repair or are the
    /// base of a delta.
    Store {
        authority: Authority,
        write: Option<u64>,
        records: Vec<Copied>,
    },
    /// Compare the whole slot.
    Compare {
        authority: Authority,
        digest: u64,
        at_ms: u64,
    },
    /// Compare a part of a large slot.
    CompareRange {
        range: KeyRange,
        digest: u64,
        at_ms: u64,
        source: Option<Rank>,
    },
    /// List the next page of records.
    List {
        after: Option<Key>,
        at_ms: u64,
        source: Option<Rank>,
    },
    /// Send these records.
    Fetch {
        keys: Vec<Key>,
        source: Option<Rank>,
    },
    /// Claim the slot: the sender serves it, although the ring names the receiver.
    Remind,
    /// Say whether this copy is still needed. Its host `is_gone` if it has left the ring for good.
    Offer {
        copy: CopyInfo,
        at_ms: u64,
        is_gone: bool,
    },
    /// Log this membership. The sender takes the receiver's copy to be in this state and at this rank.
    Membership {
        membership: Membership,
        clock: u64,
        copy: CopyState,
        expected: Option<Rank>,
    },
    /// Expect no more writes of this term, and so stop counting this copy as complete.
    Dismiss(Term),
    /// Serve until the sender has the records. It sends no `digest` while it cannot take records. If it `is_full`, it
    /// asks the receiver to serve in its place.
    CatchUp {
        vnode: u16,
        digest: Option<u64>,
        at_ms: u64,
        is_full: bool,
    },
    /// Inherit the owner's floor. It gets no answer.
    Floor(u64),
    /// Answer, because a slot in doubt waits for the receiver.
    Ping,
    /// Say whether the disk works and there is room, because the sender's disk is full or late, or its records
    /// were refused.
    HasRoom,
    /// Say whether the values still exceed the limit of memory.
    IsOverfull,
    /// The slot's group has the receiver, which has refused records. It gets no answer.
    InGroup,
}

/// The answer to a [`Request`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Response {
    /// The host follows the claimant, has this copy, and has seen stamps up to `clock`.
    Held { copy: CopyInfo, clock: u64 },
    /// The host follows another one, and has done nothing.
    Follows { host: NodeName },
    /// Ask this host instead. A claimant asks it as well.
    Elsewhere { host: NodeName },
    /// The host has accepted this higher term, and has done nothing.
    Outdated(Term),
    /// The host cannot carry out the request.
    Failed,
    /// The records of a `Store` are on the disk. A claimant that shares its records also gets this answer if they were
    /// refused, because its claim must not fail for that.
    Stored { write: Option<u64> },
    /// The result of a comparison. Only the answer to `Compare` has a rank, and its position is the greatest stamp that
    /// the copy has had.
    Compared { is_same: bool, rank: Option<Rank> },
    /// A page of records, in the order of their keys.
    Listed { entries: Vec<Entry>, is_last: bool },
    /// Those of the requested records that still exist, as far as they fit into one message.
    Fetched { records: Vec<Copied> },
    /// The offered copy is no longer needed.
    Release,
    /// The offered copy is still needed. The host `is_serving` if it serves the slot or tries to, and `has_all` if it
    /// has all records of the offered copy. `are_in_sync` says that its replicas have them too.
    Keep {
        is_serving: bool,
        has_all: bool,
        are_in_sync: bool,
    },
    /// The membership with this term and step is on the disk.
    MembershipLogged(Term, u32, CopyState),
    /// The answer to `Dismiss`: the host no longer counts its copy as complete.
    Dismissed(Term),
    /// The answer to `CatchUp`, with the highest term that the host knows.
    Progress(Term, Progress),
    /// The floor of the host's copy. It precedes `Held` and `Listed`.
    Floor(u64),
    /// The answer to `Ping`.
    Pong,
    /// The answer to `HasRoom`.
    Room(bool),
    /// The answer to `IsOverfull`. An overfull host also answers each frame of a stream so.
    Overfull(bool),
}

/// The right of an owner or claimant to change or compare another host's copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Authority {
    /// The sender's virtual node that is nearest to the slot.
    pub vnode: u16,
    /// `None` if the sender's protocol checks no terms.
    pub owner_term: Option<OwnerTerm>,
    /// The rank that the copy should have, if the slot has ranks. It is whole if the sender counts the copy as in sync.
    pub expected: Option<Rank>,
}

/// A host's account of its copy.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct CopyInfo {
    /// The digest of the copy, its hard state, and whether it is complete.
    pub holding: Box<Holding>,
    /// Whether `holding` has more than the digest. A host without memberships tells nothing else.
    pub has_hard_state: bool,
    /// Its rank, if the slot has ranks.
    pub rank: Option<Rank>,
}

/// The number of the session or offer that a request belongs to. The answer repeats it, so that the sender can ignore
/// a late answer to an earlier one.
///
/// A `CatchUp` without a digest has a fixed number. Other requests have none, so their answers may be old.
pub type ExchangeId = Option<u32>;

/// The exchange that an answer with this id belongs to.
#[must_use]
pub fn exchange_of(id: RequestId) -> ExchangeId {
    Some(id.sequence()).filter(|it| *it != NO_EXCHANGE)
}

impl Request {
    /// The term of the sender, if the request has one.
    #[must_use]
    pub const fn owner_term(&self) -> Option<OwnerTerm> {
        match self {
            Self::Claim { owner_term, .. } => *owner_term,
            Self::Store { authority, .. } | Self::Compare { authority, .. } => authority.owner_term,
            _ => None,
        }
    }

    pub(crate) fn records_mut(&mut self) -> &mut [Copied] {
        match self {
            Self::Store { records, .. } => records,
            _ => &mut [],
        }
    }

    /// The sender's wall clock, from the requests by which hosts measure the skew of their clocks. A `List`
    /// repeats the time of its `Compare`, which is harmless, because the least skew counts.
    #[must_use]
    pub const fn at_ms(&self) -> Option<u64> {
        match self {
            Self::Claim { at_ms, .. } | Self::Compare { at_ms, .. } | Self::List { at_ms, .. } => {
                Some(*at_ms)
            }
            Self::Offer { copy, at_ms, .. } if !copy.has_hard_state => Some(*at_ms),
            _ => None,
        }
    }

    /// Whether only a host with memberships can answer.
    pub const fn needs_memberships(&self) -> bool {
        match self {
            Self::Offer { copy, .. } => copy.has_hard_state,
            Self::CompareRange { .. }
            | Self::Membership { .. }
            | Self::Dismiss(_)
            | Self::CatchUp { .. }
            | Self::Floor(_) => true,
            _ => false,
        }
    }

    /// Makes this a request without a term, for a receiver whose protocol checks none.
    pub const fn remove_term(&mut self) {
        match self {
            Self::Claim { owner_term, .. } => *owner_term = None,
            Self::Store { authority, .. } | Self::Compare { authority, .. } => {
                authority.owner_term = None;
            }
            _ => {}
        }
    }
}

impl Response {
    pub(crate) fn records_mut(&mut self) -> &mut [Copied] {
        match self {
            Self::Fetched { records } => records,
            _ => &mut [],
        }
    }
}

impl CopyInfo {
    /// The account of a host with memberships.
    #[must_use]
    pub(crate) const fn with_hard_state(holding: Box<Holding>, rank: Option<Rank>) -> Self {
        Self {
            holding,
            has_hard_state: true,
            rank,
        }
    }

    /// The account of a host without memberships.
    pub fn of_digest(digest: u64) -> Self {
        let holding = Box::new(Holding {
            digest,
            ..Holding::default()
        });
        Self {
            holding,
            has_hard_state: false,
            rank: None,
        }
    }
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

/// The sequence number of a message without an exchange. Offers have lower even ones, and sessions odd ones.
pub const NO_EXCHANGE: u32 = u32::MAX - 1;
