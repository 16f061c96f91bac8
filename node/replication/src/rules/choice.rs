//! Chooses the copy from which a slot with ranks goes on.
//!
//! Each acknowledged write is on a majority of the group. So a whole copy has all of them if it
//! ranks at least as high as a majority.

use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::rank::{Rank, RankState};

/// The records with which a claimant begins its term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Choice<'a> {
    /// Exactly those of this host's copy, which has this rank.
    Mirror(&'a NodeName, Rank),
    /// The newest record of each key in all copies, because their ranks cannot decide.
    Merge,
    /// A host that has not answered may have an acknowledged write.
    Wait,
}

/// Chooses among the `answers`. Of equal copies, that of `me` needs no transfer.
pub(crate) fn choose<'a>(
    answers: &[(&'a NodeName, Rank)],
    group: &[NodeName],
    me: Option<&NodeName>,
) -> Choice<'a> {
    let members = answers
        .iter()
        .filter(|(host, _)| group.contains(host))
        .map(|(_, rank)| rank);
    let votes = Vec::from_iter(members.clone().filter(|it| it.state != RankState::Lost));
    let is_majority = |hosts: usize| hosts * 2 > group.len();
    let has_all = members.count() == group.len();

    // Hosts that had not heard of the upgrade may have served the slot after its first rank.
    let terms = answers.iter().filter_map(|(_, rank)| match rank.state {
        RankState::Whole | RankState::Partial => Some(rank.term),
        _ => None,
    });
    let unranked = votes
        .iter()
        .filter(|it| it.state == RankState::Unranked)
        .map(|it| it.term);
    if unranked.max() > terms.max() {
        return if is_majority(votes.len()) || has_all {
            Choice::Merge
        } else {
            Choice::Wait
        };
    }

    let whole = answers.iter().filter(|(_, rank)| rank.is_whole());
    let best = whole.max_by_key(|(host, rank)| (rank.order(), Some(*host) == me));
    let below = best.map_or(0, |(_, best)| {
        votes.iter().filter(|it| it.order() <= best.order()).count()
    });
    let lost = group.len() - votes.len();
    match best {
        Some(_) if is_majority(below) && planted::takes(Shortcut::MergesCopies) => Choice::Merge,
        Some((host, rank)) if is_majority(below) => Choice::Mirror(host, *rank),
        // Each majority has a host that has kept its disk, and none of these is above that copy.
        Some((host, rank)) if has_all && below == votes.len() && !is_majority(lost) => {
            Choice::Mirror(host, *rank)
        }
        // No further answer can come, and a merge keeps what is left of the lost disks.
        _ if has_all && is_majority(lost) => Choice::Merge,
        _ => Choice::Wait,
    }
}
