//! The bytes of hashes, sets, sorted sets and lists. Each has the prefix of its [`Payload`], its
//! *sign*, and then one entry for each member.
//!
//! ```text
//! type        sign  entry, as bulk strings of RESP
//! hash              field, value
//! set         ~     member
//! sorted set  ,     member, score as a little-endian f64
//! list        *     position as a big-endian u64, element
//! ```
//!
//! In format 5, an entry that begins with `-` in place of `$` is *dead*. So a change overwrites or
//! appends a few bytes, and can be a delta. The owner rewrites a value when half of it is dead.

use std::borrow::Cow;
use std::collections::BTreeSet;

use proto::label::Kind;
use proto::payload::Payload;

use super::bulks;

/// The type of a value, as `TYPE` names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Type {
    /// Any bytes.
    String,
    /// Fields with values.
    Hash,
    /// Members.
    Set,
    /// Members with scores.
    SortedSet,
    /// Elements in a row. Only scripts have commands for it.
    List,
}

/// A member and its value, which is empty in a set.
pub type Pair<'a> = [&'a [u8]; 2];

impl Type {
    /// The type of a stored value.
    #[inline]
    #[must_use]
    pub fn of(kind: Kind, value: &[u8]) -> Self {
        match Payload::of(kind, value) {
            Payload::String => Self::String,
            Payload::Hash | Payload::SparseHash | Payload::Delta => Self::Hash,
            Payload::Set => Self::Set,
            Payload::SortedSet => Self::SortedSet,
            Payload::List => Self::List,
        }
    }

    pub const fn payload(self) -> Payload {
        match self {
            Self::String => Payload::String,
            Self::Hash => Payload::Hash,
            Self::Set => Payload::Set,
            Self::SortedSet => Payload::SortedSet,
            Self::List => Payload::List,
        }
    }

    /// The type with this name, in letters of any case.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        let all = [
            Self::String,
            Self::Hash,
            Self::Set,
            Self::SortedSet,
            Self::List,
        ];
        all.into_iter()
            .find(|it| name.eq_ignore_ascii_case(it.name().as_bytes()))
    }

    /// Its name in Redis.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
        }
    }

    /// The kind of its records.
    #[must_use]
    pub const fn kind(self) -> Kind {
        self.payload().kind()
    }

    /// The bytes before the first entry.
    #[must_use]
    pub const fn sign(self) -> &'static [u8] {
        self.payload().prefix()
    }

    /// Appends the entry of a member.
    pub fn append(self, out: &mut Vec<u8>, pair: Pair<'_>) {
        bulks::extend(out, pair.into_iter().take(self.width()));
    }

    /// The members of a value, in the order of their entries.
    pub fn pairs(self, value: &[u8]) -> impl Iterator<Item = Pair<'_>> {
        self.entries(value).map(|(_, entry)| entry.pair)
    }

    /// The live entries of a value, each with its offset. They end at a malformed one.
    pub(super) fn entries(self, value: &[u8]) -> impl Iterator<Item = (usize, Entry<'_>)> {
        let mut next = self.sign().len();
        let all = std::iter::from_fn(move || {
            let (at, entry) = (next, self.entry(value.get(next..)?)?);
            next += entry.bytes;
            Some((at, entry))
        });
        all.filter(|(at, _)| value[*at] != DEAD)
    }

    /// The entry at the start of `bytes`, dead or not.
    #[inline(always)]
    pub(super) fn entry(self, bytes: &[u8]) -> Option<Entry<'_>> {
        let (b'$' | &DEAD, rest) = bytes.split_first()? else {
            return None;
        };
        let (member, mut rest) = bulks::split(rest)?;
        let mut value = &[][..];
        if self.width() == 2 {
            (value, rest) = bulks::split(rest.strip_prefix(b"$")?)?;
        }
        Some(Entry {
            pair: [member, value],
            bytes: bytes.len() - rest.len(),
        })
    }

    const fn width(self) -> usize {
        if matches!(self, Self::Set) { 1 } else { 2 }
    }

    pub(super) fn pack<'a>(self, pairs: impl Iterator<Item = Pair<'a>>) -> Vec<u8> {
        let mut out = self.sign().to_vec();
        pairs.for_each(|pair| self.append(&mut out, pair));
        out
    }
}

#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) pair: Pair<'a>,
    pub(super) bytes: usize,
}

/// The first byte of a dead entry.
pub(super) const DEAD: u8 = b'-';

/// A value without its dead entries, which is the form for files and for other programs.
#[must_use]
pub fn compacted(kind: Kind, value: &[u8]) -> Cow<'_, [u8]> {
    let of = Type::of(kind, value);
    let live_bytes = || of.sign().len() + of.entries(value).map(|(_, it)| it.bytes).sum::<usize>();
    match of == Type::String || live_bytes() == value.len() {
        true => value.into(),
        false => of.pack(of.pairs(value)).into(),
    }
}

/// The score in the value of a sorted set's member.
#[inline]
#[must_use]
pub fn score(value: &[u8]) -> f64 {
    f64::from_bits(bulks::number(value))
}

/// Whether bytes from outside are a collection that is not empty and has no dead entry.
pub(super) fn is_valid(value: &[u8]) -> bool {
    let (of, mut members) = (Type::of(Kind::Hash, value), BTreeSet::new());
    let fits = |[member, value]: Pair<'_>| match of {
        Type::SortedSet => value.len() == 8 && !score(value).is_nan(),
        Type::List => member.len() == 8,
        _ => true,
    };
    of.pairs(value)
        .all(|pair| fits(pair) && members.insert(pair[0]))
        && !members.is_empty()
        && of.pack(of.pairs(value)) == value
}
