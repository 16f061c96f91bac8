//! Finds members for the commands that need no order but that of the entries. A short collection keeps no
//! index, and a few passes over its entries cost less than building one.

use std::borrow::Cow;

use super::collection::Collection;
use super::packed::{Pair, Type};

pub(super) enum Lookup<'a> {
    /// The bytes of a short collection, or none for an absent key.
    Packed(Type, Cow<'a, [u8]>),
    Indexed(&'a Collection<'a>),
}

impl Lookup<'_> {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Packed(of, bytes) => of.pairs(bytes).count(),
            Self::Indexed(it) => it.len(),
        }
    }

    pub(super) fn get(&self, member: &[u8]) -> Option<&[u8]> {
        match self {
            Self::Packed(of, bytes) => of.pairs(bytes).find(|it| it[0] == member).map(|it| it[1]),
            Self::Indexed(it) => it.get(member),
        }
    }

    /// Gives `take` the value of each of these members, up to its first error.
    pub(super) fn get_each<E>(
        &self,
        members: &[&[u8]],
        mut take: impl FnMut(Option<&[u8]>) -> Result<(), E>,
    ) -> Result<(), E> {
        match self {
            Self::Packed(..) => members.iter().try_for_each(|it| take(self.get(it))),
            Self::Indexed(it) => it
                .get_all(members, |it| it)
                .try_for_each(|found| take(found.map(|it| it.1))),
        }
    }

    /// Visits all members of a hash or a set, in the order of their entries.
    pub(super) fn for_each<'a>(&'a self, visit: impl FnMut(Pair<'a>)) {
        match self {
            Self::Packed(of, bytes) => of.pairs(bytes).for_each(visit),
            Self::Indexed(it) => it.iter().for_each(visit),
        }
    }
}

/// A program builds the index of a short collection if it needs more passes than this.
pub(super) const PASSES_MAX: usize = 8;
