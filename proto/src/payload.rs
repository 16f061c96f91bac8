//! The type of a record's value. A label knows only strings and hashes, so format 5 stores its other
//! types as [`Kind::Hash`] with a prefix. No other module knows these prefixes.

use crate::label::Kind;

/// The type of a value, as clients and logs know it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Payload {
    /// Any bytes.
    String,
    /// Fields with their values.
    Hash,
    /// A hash whose first entry is deleted. Malformed bytes count as one too.
    SparseHash,
    /// Members without an order.
    Set,
    /// Members with their scores.
    SortedSet,
    /// Elements in their order.
    List,
    /// A change of an earlier value. It occurs only in logs and streams.
    Delta,
}

impl Payload {
    /// Reads the type from the label and the first bytes of a value.
    #[inline]
    pub fn of(kind: Kind, value: &[u8]) -> Self {
        match (kind, value) {
            (Kind::String, _) => Self::String,
            (_, [b'$', ..]) => Self::Hash,
            (_, [b'~', ..]) => Self::Set,
            (_, [b',', ..]) => Self::SortedSet,
            (_, [b'*', ..]) => Self::List,
            _ if value.starts_with(Self::Delta.prefix()) => Self::Delta,
            _ => Self::SparseHash,
        }
    }

    /// The kind in the label of its records.
    pub const fn kind(self) -> Kind {
        match self {
            Self::String => Kind::String,
            _ => Kind::Hash,
        }
    }

    /// The bytes before its content. A hash begins with its first entry.
    pub const fn prefix(self) -> &'static [u8] {
        match self {
            Self::String | Self::Hash | Self::SparseHash => b"",
            Self::Set => b"~",
            Self::SortedSet => b",",
            Self::List => b"*",
            Self::Delta => b"^dl1",
        }
    }

    /// Whether only format 5 can store the type.
    pub const fn needs_format_5(self) -> bool {
        !matches!(self, Self::String | Self::Hash)
    }
}
