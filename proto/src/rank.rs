//! Ranks: how far a copy has followed the history of its slot. With `minority = refuse`, a claimant
//! chooses one copy by its rank instead of merging all (docs/design/replication.md#ranks).

use crate::membership::Term;

/// The place of a copy in the history of its slot.
///
/// In a request, it is the rank that the sender expects of the receiver's copy. The sender relies on
/// that if the state is [`RankState::Whole`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Rank {
    /// The term in which the copy was last in sync.
    pub term: Term,
    /// The version stamp of its last write without a gap before it.
    pub position: u64,
    /// Whether the records are those of that place.
    pub state: RankState,
}

/// The relation between a copy's records and its rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum RankState {
    /// The records are exactly those that the slot had at this rank.
    Whole,
    /// The copy has acknowledged no write above this rank, and a repair has changed it since.
    Partial,
    /// The copy stems from a time without ranks. The term is that of its last membership then.
    Unranked,
    /// The copy is new, dropped, salvaged or restored. It counts for no majority.
    #[default]
    Lost,
    /// The records stem from another founding, and may be the only copy of their values.
    Foreign,
}

impl Rank {
    /// The rank of a whole copy.
    #[must_use]
    pub const fn whole(term: Term, position: u64) -> Self {
        Self {
            term,
            position,
            state: RankState::Whole,
        }
    }

    /// The rank that an owner expects of a copy. It `relies` on a copy that it has called in sync.
    #[must_use]
    pub const fn expected(term: Term, position: u64, relies: bool) -> Self {
        let state = if relies {
            RankState::Whole
        } else {
            RankState::Partial
        };
        Self {
            term,
            position,
            state,
        }
    }

    /// The key by which ranks are compared. The greater one is later in the history.
    #[must_use]
    pub const fn order(&self) -> (Term, u64) {
        (self.term, self.position)
    }

    /// Whether the state is [`RankState::Whole`].
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        matches!(self.state, RankState::Whole)
    }

    /// The form in messages and in the log: the term's counter and tie and the position in 8 bytes
    /// each, little-endian, and the state in one byte, from 0 in the order of [`RankState`].
    #[must_use]
    pub fn to_bytes(self) -> [u8; RANK_BYTES] {
        let mut bytes = [self.state as u8; RANK_BYTES];
        let numbers = [self.term.counter, self.term.tie, self.position];
        for (field, number) in bytes.as_chunks_mut().0.iter_mut().zip(numbers) {
            *field = number.to_le_bytes();
        }
        bytes
    }

    /// Reads the result of [`Rank::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8; RANK_BYTES]) -> Option<Self> {
        use RankState::{Foreign, Lost, Partial, Unranked, Whole};
        let (&[counter, tie, position], &[state]) = bytes.as_chunks() else {
            return None;
        };
        let [counter, tie, position] = [counter, tie, position].map(u64::from_le_bytes);
        Some(Self {
            term: Term { counter, tie },
            position,
            state: *[Whole, Partial, Unranked, Lost, Foreign].get(usize::from(state))?,
        })
    }
}

/// Bytes of an encoded rank.
pub(crate) const RANK_BYTES: usize = 25;

/// The end of a tombstone that makes a host forget the record of its key, and hides no other one.
/// No real record ends in 1970.
pub const FORGET_END_MS: u64 = 2;
