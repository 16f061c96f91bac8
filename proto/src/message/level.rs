//! The level of a ring: whether its nodes may write format 3.
//!
//! An old node can become the server of any slot, and would drop the fields that it does not know.
//! So the whole ring changes its level at once, and refuses old nodes from then on.
//!
//! A ring with `minority = refuse` has a second level, the *rank level*. It has the same steps for
//! format 4, whose copies have ranks. There, an old node is one that knows only format 3.
//!
//! Every ring with an authority has a third one, the *delta level*, for format 5: deltas, sets, sorted
//! sets, flush tombstones and the databases from 16 on.

use crate::peer::NodeName;

/// The bit of `Hello::features` of a node that knows format 3 and its messages.
pub const FEATURE_FORMAT_3: u64 = 1;

/// The bit of `Hello::features` of a node with `minority = refuse`. Nodes that differ in it refuse
/// each other.
pub const FEATURE_MAJORITY: u64 = 2;

/// Whether a node with these features may evict values that have no lifetime. Two bits tell its `eviction`.
#[must_use]
pub const fn evicts_all_keys(features: u64) -> bool {
    (features >> 3) & 3 == 1
}

/// The bit of `Hello::features` of a node that knows format 4 and its messages.
pub const FEATURE_FORMAT_4: u64 = 1 << 18;

/// The bit of a node that confirms its reads with a majority in format 4. It is only for reports.
pub const FEATURE_CONFIRMED_READS: u64 = 1 << 21;

/// The bit of a node that knows format 5, and of a client that takes values above 1 MiB.
pub const FEATURE_FORMAT_5: u64 = 1 << 22;

/// The bit with which a node tells a client that its ring has never had data of format 1.
pub const FEATURE_NO_FORMAT_1: u64 = 1 << 40;

/// The format level of its ring, as a node knows it. It only ever rises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum FormatLevel {
    /// The node is new, and has not met a ring yet.
    #[default]
    Joining,
    /// The node has founded a ring and has met no other node. It writes format 3, but gives way to
    /// an old node.
    Founding,
    /// The ring was founded with format 3, and refuses old nodes. Its hosts may be those of an older
    /// ring that have lost their data, so it gives way to that ring instead of upgrading it.
    New,
    /// The ring writes format 2, and admits old nodes.
    Compatible,
    /// An operator has upgraded the ring. It writes format 3, and refuses old nodes.
    Upgraded,
}

impl FormatLevel {
    /// The level of two nodes after they have met.
    #[must_use]
    pub fn meet(self, other: Self) -> Self {
        match self.max(other) {
            Self::Founding => Self::New,
            higher => higher,
        }
    }

    /// Whether new records may have format 3.
    #[inline]
    #[must_use]
    pub const fn writes_format_3(self) -> bool {
        matches!(self, Self::Founding) || self.refuses_old()
    }

    /// Whether messages may have names, because old nodes are refused.
    #[inline]
    #[must_use]
    pub const fn refuses_old(self) -> bool {
        matches!(self, Self::New | Self::Upgraded)
    }
}

/// A node tells its level. It is the request and the answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LevelReport {
    /// The sender's level.
    pub level: FormatLevel,
    /// In an answer: hosts that the sender could not reach when it last tried.
    pub lost: Vec<NodeName>,
}
