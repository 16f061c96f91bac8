//! Streams of writes: a serving host sends all records of a turn to a holder in one frame, and the
//! holder acknowledges all records of a commit in one.

use super::copies::Entry;
use super::group::OwnerTerm;
use crate::label::Kind;
use crate::slot::Slot;

/// Consecutive records of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Span {
    /// The stream. A new link has new ones.
    pub stream: u64,
    /// The position of the first record. Positions are no lsns, which a full disk gives again.
    pub first: u64,
    /// The number of records.
    pub count: u32,
}

/// The outcome of some records. It says nothing about the records before them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Ack {
    /// The records.
    pub span: Span,
    /// Whether they are on the disk. Otherwise they were refused.
    pub is_stored: bool,
}

/// A shard of a holder asks the serving host to evict values of which it has copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Evict {
    /// The memory that it wants.
    pub bytes: u32,
    /// The number of the holder's shards.
    pub shards: u8,
    /// Whether further writes have to wait.
    pub is_urgent: bool,
}

/// A record in a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Streamed<'a> {
    /// The slot of its key.
    pub slot: Slot,
    /// The sender's virtual node that is nearest to the slot.
    pub vnode: u16,
    /// The owner's term, if the ring keeps memberships.
    pub owner_term: Option<OwnerTerm>,
    /// Its key, version and end.
    pub entry: Entry,
    /// Time of expiry in milliseconds since 1970; 0 means never.
    pub expiry_ms: u64,
    /// `None` in a tombstone.
    pub value: Option<&'a [u8]>,
    /// The name of a hashed key.
    pub name: Option<&'a [u8]>,
    /// The type of the value.
    pub kind: Kind,
    /// Whether the next record belongs to the same transaction.
    pub is_continued: bool,
}

impl Span {
    /// The position after the last record.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.first.saturating_add(self.count as u64)
    }
}

impl Ack {
    /// Includes `next`, if that follows without a gap and has the same outcome. Returns whether it
    /// does.
    pub fn join(&mut self, next: &Self) -> bool {
        let follows = (self.span.stream, self.span.end(), self.is_stored)
            == (next.span.stream, next.span.first, next.is_stored);
        let count = self
            .span
            .count
            .checked_add(next.span.count)
            .filter(|_| follows);
        count.inspect(|count| self.span.count = *count).is_some()
    }
}
