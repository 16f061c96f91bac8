//! The layout of messages: one struct for each kind, which rkyv writes in the order of its fields.
//!
//! Integers are little-endian, pointers are relative and have 32 bits, and there is no padding. The
//! root is at the end of the body. Values, texts and lists lie before it, and the root points to
//! them with an offset and a length. Roles, modes and codes are single bytes (see `codec::code`). A
//! struct never changes, because rkyv cannot read another layout: a changed message gets
//! a new kind. `codec/golden.txt` has sample bytes of every kind. The three most frequent ones:
//!
//! ```text
//! Get    0 key[32]
//! Put    0 value[n] | n key[32] | n+32 u32 ttl, seconds | n+36 u64 id of the write
//!        | n+44 i32 offset of the value from here, −(n+44) | n+48 u32 n
//! Value  0 value[n] | n u64 stamp | n+8 u64 source | n+16 u64 expiry, ms | n+24 u8 rpcs
//!        | n+25 u8 timeouts | n+26 u8 cached | n+27 i32 offset, −(n+27) | n+31 u32 n
//! ```

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};

/// A virtual node. The id is redundant on purpose: the receiver recomputes and compares it.
#[derive(Archive, Serialize)]
pub(crate) struct Peer<'a> {
    pub(crate) id: [u8; 32],
    pub(crate) vnode: u16,
    #[rkyv(with = InlineAsBox)]
    pub(crate) name: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct Hello<'a> {
    pub(crate) role: u8,
    pub(crate) successors: u8,
    pub(crate) replication: u8,
    pub(crate) write_quorum: u8,
    pub(crate) virtual_nodes_max: u16,
    pub(crate) value_max: u32,
    pub(crate) reach_timeout_ms: u32,
    pub(crate) tombstone_age_s: u32,
    pub(crate) features: u64,
    #[rkyv(with = InlineAsBox)]
    pub(crate) name: &'a str,
    #[rkyv(with = InlineAsBox)]
    pub(crate) ring: &'a str,
    #[rkyv(with = InlineAsBox)]
    pub(crate) zone: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct Refuse<'a> {
    #[rkyv(with = InlineAsBox)]
    pub(crate) reason: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct FindSuccessor<'a> {
    pub(crate) target: [u8; 32],
    pub(crate) lookup: u64,
    pub(crate) hops: u16,
    pub(crate) timeouts: u16,
    pub(crate) origin: Peer<'a>,
    pub(crate) path: Option<Vec<Peer<'a>>>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Found<'a> {
    pub(crate) lookup: u64,
    pub(crate) hops: u16,
    pub(crate) timeouts: u16,
    pub(crate) owner: Peer<'a>,
    pub(crate) predecessor: Option<Peer<'a>>,
    pub(crate) path: Option<Vec<Peer<'a>>>,
}

#[derive(Archive, Serialize)]
pub(crate) struct LookupFailed {
    pub(crate) lookup: u64,
    pub(crate) reason: u8,
}

#[derive(Archive, Serialize)]
pub(crate) struct FindNode {
    pub(crate) target: [u8; 32],
}

#[derive(Archive, Serialize)]
pub(crate) struct Nodes<'a> {
    pub(crate) nodes: Vec<Peer<'a>>,
}

#[derive(Archive, Serialize)]
pub(crate) struct NextHop<'a> {
    pub(crate) target: [u8; 32],
    pub(crate) avoid: Vec<Peer<'a>>,
}

#[derive(Archive, Serialize)]
pub(crate) enum NextHopAnswer<'a> {
    Owner {
        owner: Peer<'a>,
        predecessor: Option<Peer<'a>>,
    },
    Closer(Vec<Peer<'a>>),
}

#[derive(Archive, Serialize)]
pub(crate) struct GetNeighbours {
    pub(crate) vnode: u16,
}

#[derive(Archive, Serialize)]
pub(crate) struct Neighbours<'a> {
    pub(crate) member: Peer<'a>,
    pub(crate) predecessor: Option<Peer<'a>>,
    pub(crate) successors: Vec<Peer<'a>>,
    pub(crate) cluster_port: u16,
}

#[derive(Archive, Serialize)]
pub(crate) struct Summary<'a> {
    pub(crate) shards: u8,
    pub(crate) refuses_writes: u8,
    pub(crate) slots_served: u64,
    pub(crate) slots_unserved: u64,
    pub(crate) slots_lacking: u64,
    pub(crate) records: u64,
    pub(crate) store_bytes: u64,
    pub(crate) records_sent: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) clock_skew_ms: u64,
    pub(crate) requests: [u64; 16],
    #[rkyv(with = InlineAsBox)]
    pub(crate) zone: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct Notify<'a> {
    pub(crate) vnode: u16,
    pub(crate) candidate: Peer<'a>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Join<'a> {
    pub(crate) vnode: u16,
    pub(crate) joiner: Peer<'a>,
}

#[derive(Archive, Serialize)]
pub(crate) enum JoinAnswer<'a> {
    Accepted {
        predecessor: Peer<'a>,
        successors: Vec<Peer<'a>>,
    },
    Moved,
}

#[derive(Archive, Serialize)]
pub(crate) struct Leave<'a> {
    pub(crate) vnode: u16,
    pub(crate) leaver: Peer<'a>,
    pub(crate) predecessor: Option<Peer<'a>>,
    pub(crate) successors: Vec<Peer<'a>>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Put<'a> {
    pub(crate) key: [u8; 32],
    pub(crate) ttl_s: u32,
    pub(crate) write: u64,
    #[rkyv(with = InlineAsBox)]
    pub(crate) value: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) struct Change<'a> {
    pub(crate) key: [u8; 32],
    pub(crate) write: u64,
    pub(crate) stamp: u64,
    pub(crate) source: u64,
    pub(crate) condition: u8,
    pub(crate) edit: u8,
    pub(crate) returned: u8,
    pub(crate) expiry: Expiry,
    #[rkyv(with = InlineAsBox)]
    pub(crate) operand: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) enum Expiry {
    Keep,
    Never,
    After(u64),
    At(u64),
}

#[derive(Archive, Serialize)]
pub(crate) struct Changed<'a> {
    pub(crate) is_applied: u8,
    pub(crate) stamp: u64,
    pub(crate) source: u64,
    pub(crate) expiry_ms: u64,
    pub(crate) value_bytes: u32,
    pub(crate) hosts: u8,
    pub(crate) route: Route,
    pub(crate) has_value: u8,
    #[rkyv(with = InlineAsBox)]
    pub(crate) value: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) struct Get {
    pub(crate) key: [u8; 32],
}

#[derive(Archive, Serialize)]
pub(crate) struct Delete {
    pub(crate) key: [u8; 32],
    pub(crate) write: u64,
}

#[derive(Archive, Serialize)]
pub(crate) struct Route {
    pub(crate) rpcs: u8,
    pub(crate) timeouts: u8,
    pub(crate) cached: u8,
}

#[derive(Archive, Serialize)]
pub(crate) struct Stored {
    pub(crate) stamp: u64,
    pub(crate) source: u64,
    pub(crate) hosts: u8,
    pub(crate) route: Route,
}

#[derive(Archive, Serialize)]
pub(crate) struct Value<'a> {
    pub(crate) stamp: u64,
    pub(crate) source: u64,
    pub(crate) expiry_ms: u64,
    pub(crate) route: Route,
    #[rkyv(with = InlineAsBox)]
    pub(crate) value: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) struct Failed<'a> {
    pub(crate) code: u8,
    #[rkyv(with = InlineAsBox)]
    pub(crate) reason: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct Clock {
    pub(crate) host_ms: u64,
    pub(crate) ring_ms: u64,
    pub(crate) state: u8,
}

#[derive(Archive, Serialize)]
pub(crate) struct Doubt<'a> {
    pub(crate) shards: u8,
    pub(crate) clock: u8,
    pub(crate) slots: u64,
    pub(crate) without_room: u64,
    /// Names of nodes, separated by spaces.
    #[rkyv(with = InlineAsBox)]
    pub(crate) awaited: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct Late {
    pub(crate) at_ms: u64,
}

#[derive(Archive, Serialize)]
pub(crate) struct Lookup {
    pub(crate) target: [u8; 32],
    pub(crate) mode: u8,
}

#[derive(Archive, Serialize)]
pub(crate) enum CopiesAsk<'a> {
    Claim {
        vnode: u16,
        clock: u64,
        at_ms: u64,
    },
    Store {
        vnode: u16,
        number: u64,
        records: Records<'a>,
    },
    Compare {
        vnode: u16,
        digest: u64,
        at_ms: u64,
    },
    List {
        after: Option<[u8; 32]>,
        at_ms: u64,
    },
    Fetch {
        keys: Vec<[u8; 32]>,
    },
    Remind,
    Spare {
        digest: u64,
        at_ms: u64,
        is_gone: u8,
    },
}

#[derive(Archive, Serialize)]
pub(crate) enum CopiesReply<'a> {
    Held {
        digest: u64,
        clock: u64,
    },
    Follows {
        #[rkyv(with = InlineAsBox)]
        host: &'a str,
    },
    Stored {
        number: u64,
    },
    Failed,
    Compared {
        is_same: u8,
    },
    Listed {
        entries: Vec<CopiedEntry>,
        is_last: u8,
    },
    Release,
    Keep {
        is_serving: u8,
        has_all: u8,
        are_in_sync: u8,
    },
    Fetched {
        records: Records<'a>,
    },
    Elsewhere {
        #[rkyv(with = InlineAsBox)]
        host: &'a str,
    },
}

#[derive(Archive, Serialize)]
pub(crate) struct CopiedEntry {
    pub(crate) key: [u8; 32],
    pub(crate) stamp: u64,
    pub(crate) source: u64,
    pub(crate) end_ms: u64,
}

/// Records, with all their values one after the other.
#[derive(Archive, Serialize)]
pub(crate) struct Records<'a> {
    pub(crate) heads: Vec<CopiedHead>,
    #[rkyv(with = InlineAsBox)]
    pub(crate) values: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) struct CopiedHead {
    pub(crate) entry: CopiedEntry,
    pub(crate) expiry_ms: u64,
    /// The length of the value; `u32::MAX` in a tombstone.
    pub(crate) value_bytes: u32,
}

#[derive(Archive, Serialize)]
pub(crate) struct LookupAnswer<'a> {
    pub(crate) route: Route,
    pub(crate) elapsed_us: u64,
    pub(crate) owner: Peer<'a>,
    pub(crate) predecessor: Option<Peer<'a>>,
    pub(crate) path: Vec<Peer<'a>>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Span {
    pub(crate) stream: u64,
    pub(crate) first: u64,
    pub(crate) count: u32,
}

#[derive(Archive, Serialize)]
pub(crate) struct Ack {
    pub(crate) span: Span,
    pub(crate) is_stored: bool,
}

#[derive(Archive, Serialize)]
pub(crate) struct Push<'a> {
    #[rkyv(with = InlineAsBox)]
    pub(crate) bytes: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) struct Evict {
    pub(crate) bytes: u32,
    pub(crate) shards: u8,
    pub(crate) is_urgent: bool,
}

#[derive(Archive, Serialize)]
pub(crate) struct StreamedHead {
    pub(crate) slot: u16,
    pub(crate) vnode: u16,
    pub(crate) owner_term: Option<OwnerTerm>,
    pub(crate) has_label: bool,
    pub(crate) is_continued: bool,
    pub(crate) record: CopiedHead,
}

/// Goes before the body of a `CopiesAsk`.
#[derive(Archive, Serialize)]
pub(crate) struct OwnerTerm {
    pub(crate) term: [u64; 2],
    pub(crate) clock: u64,
    pub(crate) origin: Option<u64>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Membership {
    pub(crate) term: [u64; 2],
    pub(crate) step: u32,
    pub(crate) origin: u64,
    /// Names of nodes, separated by spaces.
    pub(crate) group: Box<str>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Holding {
    pub(crate) digest: u64,
    pub(crate) term: [u64; 2],
    pub(crate) membership: Option<Membership>,
    pub(crate) name: Option<Box<str>>,
    pub(crate) is_void: bool,
    pub(crate) is_stale: bool,
    pub(crate) is_live: bool,
}

#[derive(Archive, Serialize)]
pub(crate) enum GroupAsk {
    Membership {
        membership: Membership,
        clock: u64,
        copy: u8,
    },
    Dismiss([u64; 2]),
    CatchUp {
        vnode: u16,
        digest: u64,
        at_ms: u64,
        is_full: bool,
    },
    Offer {
        holding: Holding,
        at_ms: u64,
        is_gone: bool,
    },
    CompareRange {
        range: [Option<[u8; 32]>; 2],
        digest: u64,
        at_ms: u64,
    },
    Floor(u64),
}

#[derive(Archive, Serialize)]
pub(crate) enum GroupReply {
    Held { holding: Holding, clock: u64 },
    Outdated([u64; 2]),
    MembershipLogged([u64; 2], u32, u8),
    Dismissed([u64; 2]),
    Progress([u64; 2], u8),
    Floor(u64),
}

#[derive(Archive, Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) replication: u8,
    pub(crate) memory_max: u64,
    pub(crate) is_full: bool,
    pub(crate) certificate_end_s: u64,
    /// Names of nodes, separated by spaces, as in `gone`.
    #[rkyv(with = InlineAsBox)]
    pub(crate) down: &'a str,
    #[rkyv(with = InlineAsBox)]
    pub(crate) gone: &'a str,
    /// A time for each name in `gone`.
    pub(crate) gone_at_ms: Vec<u64>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Level<'a> {
    pub(crate) level: u8,
    /// Names of nodes, separated by spaces.
    #[rkyv(with = InlineAsBox)]
    pub(crate) lost: &'a str,
}

#[derive(Archive, Serialize)]
pub(crate) struct Scan<'a> {
    pub(crate) from: u64,
    pub(crate) until: u64,
    pub(crate) count: u32,
    #[rkyv(with = InlineAsBox)]
    pub(crate) pattern: &'a [u8],
    pub(crate) database: u8,
    pub(crate) kind: Option<u8>,
}

#[derive(Archive, Serialize)]
pub(crate) struct Page<'a> {
    pub(crate) until: u64,
    pub(crate) slots: Vec<SlotTally>,
    pub(crate) heads: Vec<NameHead>,
    /// All names, one after the other.
    #[rkyv(with = InlineAsBox)]
    pub(crate) names: &'a [u8],
}

#[derive(Archive, Serialize)]
pub(crate) struct SlotTally {
    pub(crate) slot: u16,
    pub(crate) values: u32,
    pub(crate) expiring: u32,
}

#[derive(Archive, Serialize)]
pub(crate) struct NameHead {
    pub(crate) rank: u64,
    /// `u16::MAX` if the name is not known.
    pub(crate) name_bytes: u16,
}
