//! Splits the bytes of a segment into records, damage and the end. Bytes that are not a record are
//! damage if a valid record follows, and the end otherwise: only the log knows the salt, so a
//! record with a matching checksum was written here, and everything before it as well.
//!
//! The reader knows nothing of other segments: [`super::recovery`] decides which records count. A recovery
//! shows it one window of the file after the other, and gets the same pieces as from the whole file.

use super::entry::{HEAD_BYTES, KIND_GROUP, group_bytes, u64_at};
use proto::planted::{self, Bug};

use super::buffer::BLOCK_BYTES;
use super::entry::{
    ALIGN_BYTES, COMMIT_BYTES, Checksums, DROPPED_SLOT_BYTES, Entry, FLAGS_MAX,
    FORMAT_1_DELETE_BYTES, KIND_COMMIT, KIND_DROPPED_SLOT, KIND_HARD_STATE, KIND_RECORD,
    LONG_COMMIT_BYTES, LONG_ENTRY_BYTES_MAX, Placed, RECORD_BYTES,
};
use super::names::Lsn;

/// Reads a segment from its first batch to its end. The pieces follow each other without gaps, except
/// for the padding of batches, and the last piece is always a [`Piece::End`].
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    /// The window: the bytes of the file from `start` on. It ends with a block, or with the file.
    bytes: &'a [u8],
    start: usize,
    file_bytes: usize,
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
    search: Option<Search>,
    is_done: bool,
}

/// The search for a valid record after a place without one. It may take several windows.
#[derive(Clone, Copy, Debug)]
struct Search {
    /// The next offset to try.
    at: usize,
    /// First byte after the last byte so far that is not zero.
    filled: usize,
    /// The lsn that the bytes at that place claim to have.
    claimed_lsn: Option<Lsn>,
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
    pub(crate) is_in_last_block: bool,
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
        Reader::of_file(bytes.len(), salt).with_window(0, bytes)
    }

    /// A reader that has no window yet. It returns `None` whenever it needs the next one.
    pub(super) fn of_file(file_bytes: usize, salt: u64) -> Self {
        Self {
            bytes: &[],
            start: 0,
            file_bytes,
            checksums: Checksums::new(salt),
            at: BLOCK_BYTES.min(file_bytes),
            batch_end: None,
            last: Lsn(0),
            group_end: 0,
            budget: file_bytes.saturating_mul(BUDGET_FACTOR),
            search: None,
            is_done: false,
        }
    }

    /// Goes on with the `bytes` of the file from offset `start`.
    pub(super) fn with_window(self, start: usize, bytes: &[u8]) -> Reader<'_> {
        assert!(start <= self.needed_from(), "a window leaves no gap");
        Reader {
            bytes,
            start,
            file_bytes: self.file_bytes,
            checksums: self.checksums,
            at: self.at,
            batch_end: self.batch_end,
            last: self.last,
            group_end: self.group_end,
            budget: self.budget,
            search: self.search,
            is_done: self.is_done,
        }
    }

    /// The offset of the first byte that the next window has to include.
    pub(super) fn needed_from(&self) -> usize {
        match self.search {
            _ if self.is_done => self.file_bytes,
            Some(search) => search.at,
            None => self.at,
        }
    }

    /// Ignores the rest of the file.
    pub(super) const fn stop(&mut self) {
        self.is_done = true;
    }

    /// The lsn that the bytes at [`End::offset`] claim to have.
    pub(super) fn claimed_lsn(&self) -> Option<Lsn> {
        self.search?.claimed_lsn
    }

    /// The bytes of the window from offset `at` of the file on.
    #[inline]
    fn rest(&self, at: usize) -> &'a [u8] {
        self.bytes.get(at - self.start..).unwrap_or_default()
    }

    /// Whether the file may have a record at `at` that the window does not hold completely.
    fn is_cut(&self, at: usize) -> bool {
        let rest = self.rest(at);
        // Other bytes claim any length, and must not make the window grow.
        let has_kind = matches!(
            rest.get(12..16),
            Some([
                KIND_COMMIT | KIND_RECORD | KIND_GROUP | KIND_DROPPED_SLOT | KIND_HARD_STATE,
                _,
                0,
                0
            ])
        );
        !self.has_last_window()
            && (rest.len() < COMMIT_BYTES || has_kind && rest.len() < self.claimed(at))
    }

    const fn has_last_window(&self) -> bool {
        self.start + self.bytes.len() == self.file_bytes
    }

    /// The record at `self.at`.
    #[inline]
    fn take(&mut self) -> Option<Piece<'a>> {
        let in_batch = self
            .batch_end
            .unwrap_or(self.file_bytes)
            .checked_sub(self.at)?;
        let rest = self.rest(self.at);
        let rest = rest.get(..in_batch).unwrap_or(rest);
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
            self.batch_end = Some(batch_end(self.at, commit.batch_bytes)?.min(self.file_bytes));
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
        let block_end = self.at.next_multiple_of(BLOCK_BYTES).min(self.file_bytes);
        let end = self.batch_end.unwrap_or(block_end);
        let is_last_block = self.at < end && end <= block_end;
        let padding = self.rest(self.at).get(..end.saturating_sub(self.at));
        if !is_last_block || !padding.is_some_and(is_zero) {
            return false;
        }
        self.at = end;
        self.batch_end = None;
        true
    }

    /// Handles a place without a valid record: it is damage if another record follows, otherwise
    /// the end. Returns `None` if only a later window can tell.
    #[cold]
    fn resume(&mut self) -> Option<Piece<'a>> {
        let from = self.at;
        let mut search = self.search.take().unwrap_or_else(|| {
            self.budget = self.budget.saturating_sub(self.claimed(from));
            Search {
                at: from.saturating_add(ALIGN_BYTES),
                filled: from,
                claimed_lsn: u64_at(self.rest(from), 16).map(Lsn),
            }
        });
        if planted::is(Bug::CutAtFirstBad) || !self.find(&mut search.at) {
            search.filled = self.filled().unwrap_or(search.filled);
            self.search = Some(search);
            self.is_done = self.has_last_window();
            return self.is_done.then(|| {
                Piece::End(End {
                    offset: from as u64,
                    announced: self.batch_end.unwrap_or(from) as u64,
                    filled: search.filled as u64,
                })
            });
        }
        let to = search.at;
        let is_commit = to.is_multiple_of(BLOCK_BYTES) && claims_commit(self.rest(to));
        let is_in_last_block = self
            .batch_end
            .is_some_and(|end| end.saturating_sub(from) < BLOCK_BYTES);
        self.at = to;
        if is_commit || self.batch_end.is_some_and(|end| to >= end) {
            self.batch_end = None;
        }
        Some(Piece::Damage(Damage {
            from: from as u64,
            to: to as u64,
            is_in_last_block,
        }))
    }

    /// First byte after the last one of this window that is not zero, and lies behind the records.
    fn filled(&self) -> Option<usize> {
        let from = self.at.max(self.start);
        let rest = self.rest(from);
        // Most of the rest is zeros, and whole blocks of them are skipped much faster than bytes.
        let zeros = rest.rchunks(BLOCK_BYTES).take_while(|block| is_zero(block));
        let zero_bytes: usize = zeros.map(<[u8]>::len).sum();
        let mut before = rest.iter().take(rest.len().saturating_sub(zero_bytes));
        Some(from + before.rposition(|byte| *byte != 0)? + 1)
    }

    /// Moves `at` to the next valid record. Returns false if it reaches the end of the window first.
    fn find(&mut self, at: &mut usize) -> bool {
        loop {
            let rest = self.rest(*at);
            if rest.len() < COMMIT_BYTES {
                return false;
            }
            let block = rest.get(..BLOCK_BYTES).unwrap_or(rest);
            if at.is_multiple_of(BLOCK_BYTES) && is_zero(block) {
                *at += BLOCK_BYTES;
                continue;
            }
            if self.may_start(*at, rest) {
                if self.is_cut(*at) {
                    return false;
                }
                if self.is_record(*at, rest) {
                    return true;
                }
                self.budget = self.budget.saturating_sub(self.claimed(*at));
            }
            *at = if self.budget == 0 {
                (*at + 1).next_multiple_of(BLOCK_BYTES)
            } else {
                *at + ALIGN_BYTES
            };
        }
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
            KIND_HARD_STATE => (COMMIT_BYTES..=LONG_ENTRY_BYTES_MAX).contains(&length),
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
        let head = self.rest(at).first_chunk();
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
        while self.search.is_none() {
            if let Some(piece) = self.take() {
                return Some(piece);
            }
            if self.is_cut(self.at) {
                return None;
            }
            if !self.skip_padding() {
                break;
            }
        }
        self.resume()
    }
}

/// The end of a batch that starts at `at`; `None` if no batch can have this place and length.
pub(super) fn batch_end(at: usize, batch_bytes: u32) -> Option<usize> {
    let bytes = usize::try_from(batch_bytes).ok()?;
    let has_full_blocks = bytes > 0 && bytes.is_multiple_of(BLOCK_BYTES);
    let is_placed = at.is_multiple_of(BLOCK_BYTES);
    (has_full_blocks && is_placed)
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
