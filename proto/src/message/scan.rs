//! The messages with which a node lists or counts the keys that a shard of another node serves.

use crate::id::Id;
use crate::key::{ALL_DATABASES, Key};
use crate::label::Kind;
use crate::payload::Payload;
use crate::slot::{SLOTS, Slot};

/// A position in the order of a scan: the slot, then a hash of the key. It is the same on all hosts
/// and after a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Rank(pub u64);

impl Rank {
    /// The position after all keys.
    pub const END: Self = Self((SLOTS as u64) << HASH_BITS);

    /// The first positions of a slot have no keys. A scan waits there while a large slot is sorted.
    pub const RESERVED: u64 = 256;

    /// The first position of a slot.
    #[must_use]
    pub const fn first(slot: Slot) -> Self {
        Self((slot.number() as u64) << HASH_BITS)
    }

    /// The position of a key of this slot. Several keys may have the same one.
    #[must_use]
    pub fn of(slot: Slot, key: &Key) -> Self {
        let hash = Id::digest(&[key.as_bytes()]).high();
        Self(Self::first(slot).0 | (hash >> (u64::BITS - HASH_BITS)).max(Self::RESERVED))
    }

    /// The slot of a position before [`Rank::END`].
    #[must_use]
    pub const fn slot(self) -> Slot {
        Slot::new((self.0 >> HASH_BITS) as u16)
    }
}

/// Asks the shard with the slot of `from` for its keys in `from..until`. The instance in the request
/// id is that slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scan {
    /// The first position.
    pub from: Rank,
    /// The position after the last one.
    pub until: Rank,
    /// About how many names are wanted. With 0, the keys are only counted.
    pub count: u32,
    /// The pattern that names have to match.
    pub pattern: Vec<u8>,
    /// The database in the lowest 5 bits. The others choose among the types of [`Kind::Hash`]: 0 a hash,
    /// 1 a set, 2 a sorted set, 3 a list.
    pub database: u8,
    /// Only values of this type are listed.
    pub kind: Option<Kind>,
}

/// The values that a scan lists. Its bytes are the fields `database` and `kind` of a [`Scan`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanFilter {
    /// The only database that is listed.
    pub database: u8,
    /// The only type that is listed: its kind, and its number among the types of that kind.
    only: Option<(Kind, u8)>,
}

impl ScanFilter {
    /// Admits the values of a database, of one type or of all.
    pub fn new(database: u8, only: Option<Payload>) -> Self {
        let only = only.map(Self::number);
        Self { database, only }
    }

    /// Reads the two fields of a scan.
    pub fn decode(database: u8, kind: Option<Kind>) -> Self {
        Self {
            database: database % ALL_DATABASES,
            only: kind.map(|kind| (kind, database / ALL_DATABASES)),
        }
    }

    /// The two fields of a scan.
    pub fn encode(self) -> (u8, Option<Kind>) {
        let (kind, number) = self.only.unzip();
        (self.database + number.unwrap_or(0) * ALL_DATABASES, kind)
    }

    /// Whether values of this type are listed.
    pub fn admits(self, payload: Payload) -> bool {
        self.only.is_none_or(|it| it == Self::number(payload))
    }

    const fn number(payload: Payload) -> (Kind, u8) {
        let number = match payload {
            Payload::String | Payload::Hash | Payload::SparseHash | Payload::Delta => 0,
            Payload::Set => 1,
            Payload::SortedSet => 2,
            Payload::List => 3,
        };
        (payload.kind(), number)
    }
}

/// The answer to a [`Scan`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// The shard has looked at all its keys before this position. If that is `from`, it still sorts
    /// the slot, and has to be asked again.
    pub until: Rank,
    /// The slots that it serves in that range. Empty if it does not serve the first one.
    pub slots: Vec<(Slot, Tally)>,
    /// The names that match, and all keys whose names are unknown.
    pub names: Vec<(Rank, Listed)>,
}

/// A key in a [`Page`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Listed {
    /// Its name.
    Name(Vec<u8>),
    /// The key has only a hash of its name.
    Unnamed(Key),
}

impl Listed {
    /// The bytes of the name, or else of the key.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Name(name) => name,
            Self::Unnamed(key) => key.as_bytes(),
        }
    }
}

/// The number of values in a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// All values.
    pub values: u32,
    /// Those with an expiry.
    pub expiring: u32,
}

impl std::iter::Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, it| Self {
            values: sum.values + it.values,
            expiring: sum.expiring + it.expiring,
        })
    }
}

const HASH_BITS: u32 = 28;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_keeps_its_released_bytes_and_admits_only_its_type() {
        use Payload::{Hash, List, Set, SortedSet, String};
        let bytes = [
            (String, 31),
            (Hash, 31),
            (Set, 63),
            (SortedSet, 95),
            (List, 127),
        ];
        for (payload, byte) in bytes {
            let (filter, kind) = (ScanFilter::new(31, Some(payload)), Some(payload.kind()));
            assert_eq!(filter.encode(), (byte, kind));
            assert_eq!(ScanFilter::decode(byte, kind), filter);
            assert!(
                bytes
                    .iter()
                    .all(|(it, _)| filter.admits(*it) == (*it == payload))
            );
            assert_eq!(filter.admits(Payload::SparseHash), payload == Hash);
        }
    }
}
