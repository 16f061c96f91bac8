//! Splits the bytes of a segment into records, damage and the end. Bytes that are not a record are
//! damage if a valid record follows, and the end otherwise: only the log knows the salt, so a
//! record with a matching checksum was written here, and everything before it as well.
//!
//! The reader knows nothing of other segments: [`super::recovery`] decides which records count.

use super::entry::{HEAD_BYTES, KIND_GROUP, group_bytes, u64_at};
use proto::planted::{self, Bug};

use super::buffer::BLOCK_BYTES;
use super::entry::{
    ALIGN_BYTES, COMMIT_BYTES, Checksums, DROPPED_SLOT_BYTES, Entry, FLAGS_MAX,
    FORMAT_1_DELETE_BYTES, KIND_COMMIT, KIND_DROPPED_SLOT, KIND_RECORD, KIND_STANDING,
    LONG_COMMIT_BYTES, LONG_ENTRY_BYTES_MAX, Placed, RECORD_BYTES,
};
use super::names::Lsn;

/// Reads a segment from its first batch to its end. `bytes` is the whole file, including the block
/// of the header. The pieces follow each other without gaps, except for the padding of batches, and
/// the last piece is always a [`Piece::End`].
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    checksums: Checksums,
    at: usize,
    /// The end of the current batch; `None` between batches, and in a batch whose commit record is
    /// damaged.
    batch_end: Option<usize>,
    last: Lsn,
    /// The end of the last valid group. Its records are pieces, and the first includes its head.
    group_end: usize,
    /// Bytes that may still be hashed without finding a record.
    budget: usize,
    is_done: bool,
}

/// A part of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Piece<'a> {
    /// A valid record.
    Entry {
        /// Offset of its first byte in the file.
        offset: u64,
        /// The record.
        placed: Placed<'a>,
    },
    /// Damaged bytes.
    Damage(Damage),
    /// No valid record follows.
    End(End),
}

/// Bytes that are not a valid record, although a valid record follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damage {
    /// Offset of the first damaged byte in the file.
    pub from: u64,
    /// Offset of the record that follows.
    pub to: u64,
    /// Whether the damage begins in the last block of its batch. There it may concern only the
    /// padding after the last record; if so, the record that follows has the next lsn.
    pub is_in_last_block: bool,
}

/// The end of the records in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct End {
    /// First byte after the last complete batch, or after the last record of an incomplete one.
    pub offset: u64,
    /// First byte after the last batch according to its commit record; equal to [`End::offset`] if
    /// that batch is complete.
    pub announced: u64,
    /// First byte after the last byte that is not zero; at least [`End::offset`].
    pub filled: u64,
}

impl End {
    /// Whether all records are valid and nothing was ever written after them.
    #[must_use]
    pub const fn is_clean(&self) -> bool {
        self.announced == self.offset && self.filled == self.offset
    }
}

impl<'a> Reader<'a> {
    /// A reader of `bytes`, the whole file of a segment that was written with this salt.
    #[must_use]
    pub fn new(bytes: &'a [u8], salt: u64) -> Self {
        Self {
            bytes,
            checksums: Checksums::new(salt),
            at: BLOCK_BYTES.min(bytes.len()),
            batch_end: None,
            last: Lsn(0),
            group_end: 0,
            budget: bytes.len().saturating_mul(BUDGET_FACTOR),
            is_done: false,
        }
    }

    /// The record at `self.at`.
    #[inline]
    fn take(&mut self) -> Option<Piece<'a>> {
        let until = self.batch_end.unwrap_or(self.bytes.len());
        let rest = self.bytes.get(self.at..until)?;
        let placed = if self.at < self.group_end {
            Entry::decode_trusted(rest)
        } else {
            Entry::decode_with(rest, &mut self.checksums).or_else(|| self.enter_group(rest))
        }?;
        let next = self.at.checked_add(placed.bytes)?;
        if let Entry::Commit(commit) = placed.entry {
            if self.batch_end.is_some() {
                return None;
            }
            self.batch_end = Some(batch_end(self.at, commit.batch_bytes)?.min(self.bytes.len()));
        }
        let offset = self.at as u64;
        self.last = placed.lsn;
        self.at = next;
        if self.batch_end == Some(next) {
            self.batch_end = None;
        }
        Some(Piece::Entry { offset, placed })
    }

    #[inline(never)]
    fn enter_group(&mut self, rest: &'a [u8]) -> Option<Placed<'a>> {
        self.group_end = self
            .at
            .checked_add(group_bytes(rest, &mut self.checksums)?)?;
        let first = Entry::decode_trusted(rest.get(HEAD_BYTES..)?)?;
        Some(Placed {
            bytes: first.bytes.checked_add(HEAD_BYTES)?,
            ..first
        })
    }

    /// Skips the zeros after the last record of a batch. Returns whether there were any.
    fn skip_padding(&mut self) -> bool {
        let block_end = self.at.next_multiple_of(BLOCK_BYTES).min(self.bytes.len());
        let end = self.batch_end.unwrap_or(block_end);
        let is_last_block = self.at < end && end <= block_end;
        let padding = self.bytes.get(self.at..end);
        if !is_last_block || !padding.is_some_and(is_zero) {
            return false;
        }
        self.at = end;
        self.batch_end = None;
        true
    }

    /// Handles a place without a valid record: it is damage if another record follows, otherwise
    /// the end.
    #[cold]
    fn resume(&mut self) -> Piece<'a> {
        let from = self.at;
        self.budget = self.budget.saturating_sub(self.claimed(from));
        let next = if planted::is(Bug::CutAtFirstBad) {
            None
        } else {
            self.find(from.saturating_add(ALIGN_BYTES))
        };
        let Some(to) = next else {
            return self.end();
        };
        let is_commit =
            to.is_multiple_of(BLOCK_BYTES) && self.bytes.get(to..).is_some_and(claims_commit);
        let is_in_last_block = self
            .batch_end
            .is_some_and(|end| end.saturating_sub(from) < BLOCK_BYTES);
        self.at = to;
        if is_commit || self.batch_end.is_some_and(|end| to >= end) {
            self.batch_end = None;
        }
        Piece::Damage(Damage {
            from: from as u64,
            to: to as u64,
            is_in_last_block,
        })
    }

    fn end(&mut self) -> Piece<'a> {
        self.is_done = true;
        let rest = self.bytes.get(self.at..).unwrap_or(&[]);
        // Most of the rest is zeros, and whole blocks of them are skipped much faster than bytes.
        let zeros = rest.rchunks(BLOCK_BYTES).take_while(|block| is_zero(block));
        let zero_bytes: usize = zeros.map(<[u8]>::len).sum();
        let mut before = rest.iter().take(rest.len().saturating_sub(zero_bytes));
        let filled = before.rposition(|byte| *byte != 0);
        let filled = filled.map_or(0, |last| last.saturating_add(1));
        Piece::End(End {
            offset: self.at as u64,
            announced: self.batch_end.unwrap_or(self.at) as u64,
            filled: self.at.saturating_add(filled) as u64,
        })
    }

    /// The offset of the first valid record from `at` on.
    fn find(&mut self, mut at: usize) -> Option<usize> {
        while at.saturating_add(COMMIT_BYTES) <= self.bytes.len() {
            let rest = self.bytes.get(at..)?;
            let block = rest.get(..BLOCK_BYTES).unwrap_or(rest);
            if at.is_multiple_of(BLOCK_BYTES) && is_zero(block) {
                at = at.saturating_add(BLOCK_BYTES);
                continue;
            }
            if self.may_start(at, rest) {
                if self.is_record(at, rest) {
                    return Some(at);
                }
                self.budget = self.budget.saturating_sub(self.claimed(at));
            }
            at = if self.budget == 0 {
                at.saturating_add(1).next_multiple_of(BLOCK_BYTES)
            } else {
                at.saturating_add(ALIGN_BYTES)
            };
        }
        None
    }

    /// Whether a record may start here. This looks at everything but the checksum, which costs
    /// more.
    #[inline]
    fn may_start(&self, at: usize, rest: &[u8]) -> bool {
        let Some(head) = rest.first_chunk::<24>() else {
            return false;
        };
        let [_, word, lsn] = [0, 8, 16].map(|at| u64_at(head, at).unwrap_or(0));
        let length = usize::try_from(word & 0xffff_ffff).unwrap_or(usize::MAX);
        let [_, _, _, _, kind, flags, zeros @ ..] = word.to_le_bytes();
        let is_flagged = kind == KIND_RECORD && flags <= FLAGS_MAX || flags == 0;
        let fits = match kind {
            _ if zeros != [0; 2] || !is_flagged => false,
            KIND_COMMIT => {
                matches!(length, COMMIT_BYTES | LONG_COMMIT_BYTES) && at.is_multiple_of(BLOCK_BYTES)
            }
            KIND_RECORD | KIND_GROUP => (RECORD_BYTES..=LONG_ENTRY_BYTES_MAX).contains(&length),
            KIND_DROPPED_SLOT => matches!(length, DROPPED_SLOT_BYTES | FORMAT_1_DELETE_BYTES),
            KIND_STANDING => (COMMIT_BYTES..=LONG_ENTRY_BYTES_MAX).contains(&length),
            _ => false,
        };
        // Lsns only grow within a segment. This saves hashing most old records of a recycled file.
        fits && lsn > self.last.0
    }

    fn is_record(&mut self, at: usize, rest: &[u8]) -> bool {
        match Entry::decode_with(rest, &mut self.checksums).map(|placed| placed.entry) {
            Some(Entry::Commit(commit)) => batch_end(at, commit.batch_bytes).is_some(),
            Some(_) => true,
            None => group_bytes(rest, &mut self.checksums).is_some(),
        }
    }

    /// The length that the bytes at `at` claim to have, which is the cost of hashing them.
    fn claimed(&self, at: usize) -> usize {
        let head = self.bytes.get(at..).and_then(|rest| rest.first_chunk());
        let length = head.map_or(0, |head: &[u8; 24]| {
            u64_at(head, 8).unwrap_or(0) & 0xffff_ffff
        });
        LONG_ENTRY_BYTES_MAX.min(length as usize)
    }
}

impl<'a> Iterator for Reader<'a> {
    type Item = Piece<'a>;

    #[inline]
    fn next(&mut self) -> Option<Piece<'a>> {
        if self.is_done {
            return None;
        }
        if let Some(piece) = self.take() {
            return Some(piece);
        }
        if self.skip_padding()
            && let Some(piece) = self.take()
        {
            return Some(piece);
        }
        Some(self.resume())
    }
}

/// The end of a batch that starts at `at`; `None` if no batch can have this place and length.
pub(super) fn batch_end(at: usize, batch_bytes: u32) -> Option<usize> {
    let bytes = usize::try_from(batch_bytes).ok()?;
    let is_whole = bytes > 0 && bytes.is_multiple_of(BLOCK_BYTES);
    let is_placed = at.is_multiple_of(BLOCK_BYTES);
    (is_whole && is_placed)
        .then(|| at.checked_add(bytes))
        .flatten()
}

fn claims_commit(bytes: &[u8]) -> bool {
    bytes.get(12..16) == Some(&[KIND_COMMIT, 0, 0, 0])
}

/// Whether all bytes are zero. A comparison of slices uses vector instructions in every profile.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; _];
    bytes.chunks(ZEROS.len()).all(|it| *it == ZEROS[..it.len()])
}

/// Limit for hashing without finding a record, in lengths of the segment. After that, the reader
/// only tries the starts of blocks: bytes that claim to be a long record at every step would
/// otherwise cost hours.
const BUDGET_FACTOR: usize = 16;
