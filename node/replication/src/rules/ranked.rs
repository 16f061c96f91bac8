//! The five rules by which ranks keep the copies of a slot on one history
//! (docs/design/replication.md#ranks). They only decide, and their callers log and send.
//!
//! A *position* is the stamp of a write. A copy is *whole* if it has exactly the records of its rank, and *partial* if
//! a repair has changed it since. Each write, comparison and membership of the owner names the rank that it *expects*
//! of the copy. That rank is whole if the owner has declared the copy in sync, and so relies on it.

#[cfg(test)]
mod tests;

use proto::key::Key;
use proto::membership::{HardState, Term};
use proto::message::copies::Entry;
use proto::message::group::CopyState;
use proto::planted::{self, Shortcut};
use proto::rank::{Rank, RankState};
use storage::store::record::{Record, is_expired};
use storage::wal::names::Lsn;

/// The place of a replica's copy in the stream of its owner: the rank that it has once its records
/// are on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Tip {
    /// `None` unless the copy is in sync.
    term: Option<Term>,
    /// The last write that the copy has taken in sync. It stays when `term` is cleared, because the writes up to it may
    /// still be acknowledged.
    position: u64,
    /// The last lsn when the copy got in sync.
    since: Lsn,
    /// The position up to which the last comparison covers the slot. A claim covers all of it. Before either, the
    /// follower accepts no membership that declares the copy in sync, so the default is safe.
    compared_at: Option<u64>,
    /// `None` while the copy is in sync, and after it may have missed a record.
    range: Option<GaplessRange>,
}

/// The last writes that a copy under repair has taken without a gap between them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct GaplessRange {
    term: Term,
    /// The positions before the first write and after the last one.
    first: u64,
    last: u64,
}

/// The rank of a copy whose log has the rank `logged`, or none yet.
pub fn rank_of(
    hard_state: &HardState,
    logged: Option<Rank>,
    has_records: impl FnOnce() -> bool,
) -> Rank {
    let (term, state) = match (logged, &hard_state.membership) {
        // The host has dropped the records, so its copy is lost, whatever rank it has logged.
        _ if hard_state.is_void => return Rank::default(),
        (Some(rank), _) => return rank,
        (None, Some(membership)) => (membership.term, RankState::Unranked),
        // No membership ties these records to the slot's history. They are no sign of a lost disk, because an empty
        // copy logs its rank before it takes a record.
        (None, None) if has_records() => (Term::default(), RankState::Foreign),
        (None, None) => (Term::default(), RankState::Lost),
    };
    Rank {
        term,
        position: 0,
        state,
    }
}

// Rule 1: a write names the position that precedes it. A whole copy at that position advances.

impl Tip {
    /// Whether the copy has the rank that its owner expects.
    #[inline]
    pub(crate) fn is_at(&self, expected: Rank) -> bool {
        self.term == Some(expected.term)
            && (self.position == expected.position || planted::takes(Shortcut::NoGapCheck))
    }

    /// The copy has taken a write with this stamp.
    #[inline]
    pub(crate) const fn note_write(&mut self, stamp: u64) {
        if self.term.is_some() {
            self.position = stamp;
        } else if let Some(range) = &mut self.range {
            range.last = stamp;
        }
    }

    /// The copy is no longer in sync: its records have stopped following the owner's writes.
    pub(crate) const fn lose(&mut self) {
        self.term = None;
    }
}

// Rule 2: before any other change, a copy becomes partial and keeps its rank. A copy that the owner
// has declared in sync refuses the change instead.

/// Whether a copy of which the owner expects this rank may become partial.
pub(crate) const fn may_change(expected: Rank) -> bool {
    !expected.is_whole()
}

/// The rank to log before such a change. The copy has acknowledged no write above `position`, which
/// may still be on its way to the disk.
pub(crate) fn partial(mut rank: Rank, position: u64) -> Rank {
    if planted::takes(Shortcut::PartialHasNoRank) {
        return Rank::expected(Term::default(), 0, false);
    }
    if rank.is_whole() && !planted::takes(Shortcut::NoPartialBit) {
        rank.position = rank.position.max(position);
        rank.state = RankState::Partial;
    }
    rank
}

impl Tip {
    pub(crate) const fn position(&self) -> u64 {
        self.position
    }

    /// The copy has become partial. It still has all writes up to its position.
    pub(crate) fn begin_repair(&mut self) {
        if let Some(term) = self.term.take() {
            assert!(self.range.is_none(), "a copy in sync is not under repair");
            let (first, last) = (0, self.position);
            self.range = Some(GaplessRange { term, first, last });
        }
    }

    /// The partial copy takes the write that follows the rank `before`.
    pub(crate) fn note_partial_write(&mut self, before: Rank) {
        assert!(
            self.term.is_none(),
            "a copy becomes partial before a write after a gap"
        );
        // After a gap, the range begins anew with this write. `note_write` extends it once the write is stored.
        let (term, first) = before.order();
        if self
            .range
            .is_none_or(|it| (it.term, it.last) != (term, first))
        {
            let last = first;
            self.range = Some(GaplessRange { term, first, last });
        }
    }
}

// Rule 3: a claimant chooses the highest whole copy that ranks at least as high as a majority. Each
// acknowledged write is on a majority, so that copy has all of them.

/// The records with which a claimant begins its term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice<H> {
    /// Exactly those of this host's copy, which has this rank.
    Mirror(H, Rank),
    /// The newest record of each key in all copies, because their ranks cannot decide.
    Merge,
    /// None yet: a host that has not answered, or a folder that is missing, may have an acknowledged write.
    Wait,
}

/// Chooses among the `answers`, of which each host has one. Of equal copies, that of `me` wins, because
/// it needs no transfer.
pub fn choose<H: Copy + PartialEq>(answers: &[(H, Rank)], group: &[H], me: Option<H>) -> Choice<H> {
    let members = answers
        .iter()
        .filter(|(host, _)| group.contains(host))
        .map(|(_, rank)| rank);
    let answered = members.clone().count();
    assert!(answered <= group.len(), "a host answers once");
    // Only the hosts of the group vote, although a copy outside it may be chosen. A lost copy has no vote, because its
    // host may have acknowledged writes that it no longer has. Neither has a copy with another history.
    let foreign = members
        .clone()
        .filter(|it| it.state == RankState::Foreign)
        .count();
    let votes = members.filter(|it| !matches!(it.state, RankState::Lost | RankState::Foreign));
    let votes = Vec::from_iter(votes);
    let (has_all, lost) = (answered == group.len(), group.len() - votes.len());
    let is_majority = |hosts: usize| hosts * 2 > group.len();

    // Hosts that had not heard of the upgrade may have served the slot after its first rank. No rank covers their
    // writes, so only a merge keeps them.
    let terms = answers.iter().filter_map(|(_, rank)| match rank.state {
        RankState::Whole | RankState::Partial => Some(rank.term),
        _ => None,
    });
    let unranked = votes.iter().filter(|it| it.state == RankState::Unranked);
    if unranked.map(|it| it.term).max() > terms.max() {
        return match is_majority(votes.len()) || has_all && !is_majority(lost) {
            true => Choice::Merge,
            false => Choice::Wait,
        };
    }

    let whole = answers.iter().filter(|(_, rank)| rank.is_whole());
    let best = whole.max_by_key(|(host, rank)| (rank.order(), Some(*host) == me));
    // The votes that rank no higher than the best whole copy. A partial copy can vote, but cannot be chosen.
    let below = best.map_or(0, |(_, best)| {
        votes.iter().filter(|it| it.order() <= best.order()).count()
    });
    match best {
        Some(_) if is_majority(below) && planted::takes(Shortcut::MergesCopies) => Choice::Merge,
        Some(&(host, rank)) if is_majority(below) => Choice::Mirror(host, rank),
        // Each majority has a host that has kept its disk, and none of these is above that copy.
        Some(&(host, rank)) if has_all && below == votes.len() && !is_majority(lost) => {
            Choice::Mirror(host, rank)
        }
        // Most hosts have gone on after an accepted loss, and a folder from before it is back. A merge keeps both histories.
        _ if has_all && is_majority(foreign) => Choice::Merge,
        _ if has_all && is_majority(lost) && planted::takes(Shortcut::MergesLostMajority) => {
            Choice::Merge
        }
        // Even if all hosts have answered, a lost majority waits: its folders may only be unmounted.
        _ => Choice::Wait,
    }
}

// Rule 4: the owner's record replaces the replica's, whatever their versions, and the replica forgets
// the keys that the owner lacks. A removed value that no later write has replaced is set aside.

/// The keys whose records differ between two sorted lists, in ascending order.
pub(crate) fn differing(one: &[Entry], other: &[Entry]) -> Vec<Key> {
    let lacks = |list: &[Entry], entry: &Entry| {
        let found = list.binary_search_by_key(&entry.key, |it| it.key);
        found.map_or(true, |at| list[at] != *entry)
    };
    let only_one = one.iter().filter(|it| lacks(other, it));
    let only_other = other.iter().filter(|it| lacks(one, it));
    let mut keys = Vec::from_iter(only_one.chain(only_other).map(|it| it.key));
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Whether the operator gets the record `own` when `replacement` takes its place. Such a newer value was usually never
/// acknowledged. But it looks the same if it was, and the disk of another host has been rolled back since.
pub(crate) fn is_set_aside(own: &Record<'_>, replacement: &Record<'_>, wall_ms: u64) -> bool {
    own.value.is_some() && !is_expired(own.expiry_ms, wall_ms) && own.version > replacement.version
}

// Rule 5: the membership that declares a copy in sync gives it the owner's rank and makes it whole, provided
// that the stream has had no gap since the comparison began.

impl Tip {
    /// A comparison begins that covers the slot up to this rank. A claim, which has none, covers all.
    pub(crate) fn note_comparison(&mut self, covered: Option<Rank>) {
        self.compared_at = covered.map(|it| it.position);
    }

    /// The copy may have missed a record, so its writes so far no longer bridge the time since the comparison.
    pub(crate) const fn lapse(&mut self) {
        self.range = None;
    }

    /// Whether the copy lacks a write that a membership with this rank and this state counts on. If the owner relies on
    /// the copy already, it has to be at that rank. If the membership only now declares it in sync, the last comparison
    /// and the stream together have to cover that rank.
    pub(crate) fn has_gap(&self, expected: Rank, copy: CopyState) -> bool {
        !self.is_at(expected)
            && (expected.is_whole() || copy == CopyState::InSync && !self.has_followed(expected))
    }

    /// Whether the stream has brought all writes up to this rank that the last comparison does not
    /// cover.
    fn has_followed(&self, expected: Rank) -> bool {
        self.compared_at.is_none_or(|covered| {
            let mut range = self.range.iter().filter(|it| it.term == expected.term);
            covered == expected.position
                || range.any(|it| it.first <= covered && it.last == expected.position)
                || planted::takes(Shortcut::NoGapCheckInRepair)
        })
    }

    /// The copy is in sync at this rank once the log has committed `appended`.
    pub(crate) fn make_whole(&mut self, rank: Rank, appended: Lsn) {
        assert!(rank.is_whole(), "a copy in sync is whole");
        // A further membership for a copy in sync must not make `has_lasted` false for an earlier one.
        if !self.is_at(rank) {
            self.since = appended;
        }
        self.term = Some(rank.term);
        self.position = rank.position;
        self.range = None;
    }

    /// Whether the copy has been in sync in this term ever since the log ended at `lsn`.
    pub(crate) fn has_lasted(&self, term: Term, lsn: Lsn) -> bool {
        self.term == Some(term) && self.since <= lsn
    }
}
