//! The votes that came after some reads had arrived (docs/design/reads.md#votes). They name no shard and no slot, so any
//! shard may ask for them, and pass them to another one with the reads.

use proto::message::round::Generation;
use proto::peer::NodeName;

/// The proof of one attempt of some reads. A read that is held, repeated or passed on must not keep it.
#[derive(Clone, Copy, Eq, Debug)]
pub struct Votes {
    len: u8,
    has_waited: bool,
    all: [Vote; VOTES_MAX],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Vote {
    /// The [`NodeName::digest`] of the host on whose link the vote came.
    pub(super) host: u64,
    pub(super) generation: Generation,
}

impl Votes {
    /// No vote, so that only a lease can cover the reads.
    pub const NONE: Self = Self {
        len: 0,
        has_waited: false,
        all: [Vote {
            host: 0,
            generation: Generation(0),
        }; _],
    };

    /// The votes of a round.
    pub(super) fn of_round(votes: impl Iterator<Item = Vote>) -> Self {
        let has_waited = true;
        votes.fold(
            Self {
                has_waited,
                ..Self::NONE
            },
            Self::with,
        )
    }

    /// The vote that a gateway has sent with its requests, if it has sent one.
    #[inline]
    #[must_use]
    pub fn of_gateway(host: &NodeName, generation: Option<Generation>) -> Self {
        let host = host.digest();
        generation.map_or(Self::NONE, |generation| {
            Self::NONE.with(Vote { host, generation })
        })
    }

    /// These votes, and `others` for the same reads.
    #[must_use]
    pub fn and(self, others: &Self) -> Self {
        others.iter().copied().fold(self, Self::with)
    }

    #[inline]
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether the reads have waited for a round to get them.
    #[inline]
    #[must_use]
    pub const fn has_waited(&self) -> bool {
        self.has_waited
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Vote> {
        self.all.iter().take(self.len.into())
    }

    #[inline(always)]
    pub(super) fn has(&self, vote: Vote) -> bool {
        // Most reads have one vote.
        self.all[0] == vote && !self.is_empty() || self.len > 1 && self.iter().any(|it| *it == vote)
    }

    /// A vote that finds no place is dropped, which costs its reads at most a round.
    #[inline]
    fn with(mut self, vote: Vote) -> Self {
        if let Some(place) = self.all.get_mut(usize::from(self.len)) {
            *place = vote;
            self.len += 1;
        }
        self
    }
}

/// Most requests have no votes, and so compare none.
impl PartialEq for Votes {
    #[inline(always)]
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len
            && (self.is_empty() || (self.has_waited, self.all) == (other.has_waited, other.all))
    }
}

/// With the owner, so many hosts are a majority of nine copies.
const VOTES_MAX: usize = 4;
