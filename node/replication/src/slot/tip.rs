//! The place of a holder's copy in the stream of its owner. It decides whether a write or a repair
//! leaves the copy whole, and whether the copy may be called in sync.

use proto::mark::Term;
use proto::message::copies::Copied;
use proto::message::group::CopyState;
use proto::planted::{self, Shortcut};
use proto::rank::Rank;
use storage::wal::names::Lsn;

use crate::host::context::Context;
use crate::repair::mirror;

/// The rank that a copy has when its records are on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Tip {
    /// `None` unless the copy is in sync.
    term: Option<Term>,
    /// It outlasts the term, because the writes up to it may still be acknowledged.
    position: u64,
    /// The last lsn when the copy got in sync.
    since: Lsn,
    /// The position up to which the last comparison covers the slot. A claim covers all of it.
    compared_at: Option<u64>,
    run: Option<Run>,
}

/// The last writes that a copy under repair has taken without a gap between them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Run {
    term: Term,
    /// The positions before the first of them and after the last one.
    first: u64,
    last: u64,
}

impl Tip {
    /// Whether the copy has the rank that its owner expects.
    #[inline]
    pub(crate) fn is_at(&self, expected: Rank) -> bool {
        self.term == Some(expected.term)
            && (self.position == expected.position || planted::takes(Shortcut::NoGapCheck))
    }

    /// Whether the copy has been in sync in this term ever since the log ended at `lsn`.
    pub(crate) fn has_lasted(&self, term: Term, lsn: Lsn) -> bool {
        self.term == Some(term) && self.since <= lsn
    }

    /// Whether the copy lacks a write that a mark with this rank and this state counts on.
    pub(crate) fn has_gap(&self, expected: Rank, copy: CopyState) -> bool {
        !self.is_at(expected)
            && (expected.is_whole() || copy == CopyState::InSync && !self.has_followed(expected))
    }

    /// The copy is in sync at this rank when the log has committed `appended`.
    pub(crate) fn set(&mut self, rank: Rank, appended: Lsn) {
        if !self.is_at(rank) {
            self.since = appended;
        }
        (self.term, self.position, self.run) = (Some(rank.term), rank.position, None);
    }

    /// The records do not follow the owner's writes any more.
    pub(crate) const fn lose(&mut self) {
        self.term = None;
    }

    /// The copy may have missed a record.
    pub(crate) const fn lapse(&mut self) {
        self.run = None;
    }

    /// The copy has taken a write with this stamp.
    #[inline]
    pub(crate) const fn note_write(&mut self, stamp: u64) {
        if self.term.is_some() {
            self.position = stamp;
        } else if let Some(run) = &mut self.run {
            run.last = stamp;
        }
    }

    /// A comparison begins that covers the slot up to this rank.
    pub(crate) fn note_comparison(&mut self, covered: Option<Rank>) {
        self.compared_at = covered.map(|it| it.position);
    }

    /// Whether the copy may take a write of an owner that expects this rank.
    pub(crate) fn admit_write(&mut self, expected: Rank, cx: &mut Context<'_>) -> bool {
        if self.is_at(expected) {
            return true;
        }
        let is_admitted = self.admit_repair(expected, cx);
        let (term, first) = expected.order();
        if is_admitted
            && self
                .run
                .is_none_or(|it| (it.term, it.last) != (term, first))
        {
            let last = first;
            self.run = Some(Run { term, first, last });
        }
        is_admitted
    }

    /// Takes records that an owner pushes to make this copy equal to its own. Returns false if it cannot.
    pub(crate) fn mirror(
        &mut self,
        records: &[Copied],
        expected: Rank,
        cx: &mut Context<'_>,
    ) -> bool {
        // Copies of one rank differ in the tombstones that they have dropped, and a list may be out of date.
        let is_level = self.is_at(expected);
        let is_new = |it: &&Copied| {
            !is_level
                || !cx.copies.is_writing(&it.entry.key)
                || planted::takes(Shortcut::ForgetsNewWrites)
        };
        let records = Vec::from_iter(records.iter().filter(is_new));
        let stays_whole = is_level && !records.iter().any(|it| mirror::changes_value(it, cx));
        (stays_whole || self.admit_repair(expected, cx))
            && mirror::replace(records, false, cx).is_ok()
    }

    /// Makes the copy partial, unless its owner relies on it: that one has to hear of it first.
    fn admit_repair(&mut self, expected: Rank, cx: &mut Context<'_>) -> bool {
        let is_admitted = !expected.is_whole() && mirror::begin_change(self.position, cx).is_ok();
        if let Some(term) = self.term.take_if(|_| is_admitted) {
            let (first, last) = (0, self.position);
            self.run = Some(Run { term, first, last });
        }
        is_admitted
    }

    /// Whether the stream has brought all writes up to this rank that the last comparison does not cover.
    fn has_followed(&self, expected: Rank) -> bool {
        self.compared_at.is_none_or(|covered| {
            let mut run = self.run.iter().filter(|it| it.term == expected.term);
            covered == expected.position
                || run.any(|it| it.first <= covered && it.last == expected.position)
                || planted::takes(Shortcut::NoGapCheckInRepair)
        })
    }
}
