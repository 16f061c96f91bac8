//! The levels of a ring: whether its nodes may write the formats 3, 4 and 5.
//!
//! A format changes how all hosts keep their copies, and a data folder cannot go back. So the whole ring switches at
//! once, when it is founded or upgraded. Each format has a level of its own, with the same steps.

use crate::peer::NodeName;

/// A format that has a level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Format {
    /// Names of keys, memberships, and databases.
    #[default]
    Names = 3,
    /// Ranks, in a ring with an authority and `minority = refuse`.
    Ranks = 4,
    /// Deltas, sets, flush tombstones, and the databases from 16 on, in a ring with an authority.
    Deltas = 5,
}

impl Format {
    /// The order in which their levels are told.
    pub const ALL: [Self; 3] = [Self::Ranks, Self::Deltas, Self::Names];
}

/// The level of a format in its ring, as a node knows it. It only ever rises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum FormatLevel {
    /// The node is new, and has not met a ring yet.
    #[default]
    Joining,
    /// The node has founded a ring and has met no other node. It writes the format, but gives way to a ring without it.
    Founding,
    /// The ring was founded with the format. Its hosts may be those of a ring without it that have lost their data, so
    /// it gives way to that ring instead of upgrading it.
    New,
    /// The ring has data folders of an earlier format, and keeps that one.
    Compatible,
    /// An operator has upgraded the ring, or the format of a new ring has become final.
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

    /// Whether new records may have the format.
    #[inline]
    #[must_use]
    pub const fn writes_format(self) -> bool {
        matches!(self, Self::Founding) || self.is_agreed()
    }

    /// Whether the ring has agreed on the format, so that messages may have it.
    #[inline]
    #[must_use]
    pub const fn is_agreed(self) -> bool {
        matches!(self, Self::New | Self::Upgraded)
    }
}

/// A node tells its level. It is the request and the answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LevelReport {
    /// The format.
    pub format: Format,
    /// The sender's level.
    pub level: FormatLevel,
    /// In an answer about format 3: hosts that the sender could not reach when it last tried.
    pub lost: Vec<NodeName>,
}
