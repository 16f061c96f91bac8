//! The claims that are checked in every state, and the failures that they allow. The main claim is
//! the invariant of docs/design/ring.md, judged by the production checker.
//!
//! Zave's proof needs s + 1 principals, which are members that no successor list skips. Smaller
//! rings are judged with two exceptions. Principals are not counted, because others skip a new
//! member that they do not know yet. And a member with an empty list may go on with its predecessor
//! or, if it has none, be a ring by itself until it is notified.

use proto::chord::invariant::{MemberState, Violation, check};
use proto::id::Id;

use super::cast::{Cast, Rank};
use super::cell::Cells;
use super::rules;
use super::state::RingState;

/// An assumption about what failures leave.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Assumption {
    /// The whole invariant: at least s + 1 principals, and a live successor for every member.
    Proof,
    /// A live successor for every member that had one.
    Successors,
    /// Nothing: a member that has lost all successors has to find the ring again.
    Nothing,
}

impl Assumption {
    /// All assumptions, the strongest first.
    pub const ALL: [Self; 3] = [Self::Proof, Self::Successors, Self::Nothing];

    /// The name on the command line and in the tables.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Proof => "proof",
            Self::Successors => "successors",
            Self::Nothing => "nothing",
        }
    }

    /// Whether this member may fail now. Successor lists in flight count as well: a list that was
    /// copied before a death may be adopted after it.
    #[must_use]
    pub fn allows(self, cells: &Cells, state: &RingState, victim: Rank) -> bool {
        let mut after = state.clone();
        after.fail(victim);
        let members = |rank: &Rank| after.member(*rank).is_some();
        let left = cells.cast().ranks().filter(members).count();
        match self {
            _ if left == 0 => false,
            Self::Nothing => true,
            Self::Successors => keeps_successors(cells, state, &after),
            Self::Proof => {
                left > cells.cast().successors()
                    && keeps_successors(cells, state, &after)
                    && every_outlook_holds(cells, &after)
            }
        }
    }

    /// The violations of the claims in a state.
    #[must_use]
    pub(crate) fn violations(self, cast: &Cast, state: &RingState) -> Vec<Violation> {
        let pointers = state.pointers(cast);
        match self {
            Self::Proof => check(&pointers, cast.successors()),
            Self::Successors => small_ring(pointers, cast.successors()),
            Self::Nothing => {
                let mut found = check(&pointers, cast.successors());
                found.retain(is_about_a_list);
                found
            }
        }
    }
}

/// Whether a successor list is out of order, names a member twice, contains its own member, or is
/// too long.
#[must_use]
pub(crate) const fn is_about_a_list(violation: &Violation) -> bool {
    matches!(
        violation,
        Violation::Unordered { .. }
            | Violation::Duplicate { .. }
            | Violation::ContainsSelf { .. }
            | Violation::TooLong { .. }
    )
}

fn small_ring(mut pointers: Vec<MemberState>, len_max: usize) -> Vec<Violation> {
    let mut by_itself: Vec<Id> = Vec::new();
    let live: Vec<Id> = pointers.iter().filter(|m| m.live).map(|m| m.id).collect();
    for member in &mut pointers {
        if member.successors.is_empty() {
            let before = member.predecessor.filter(|before| live.contains(before));
            let next = before.unwrap_or(member.id);
            member.successors.push(next);
            by_itself.extend((next == member.id).then_some(next));
        }
    }
    let mut found = check(&pointers, len_max);
    found.retain(|violation| match violation {
        Violation::TooFewPrincipals { .. } => false,
        Violation::ContainsSelf { member } => !by_itself.contains(member),
        _ => true,
    });
    found
}

fn keeps_successors(cells: &Cells, before: &RingState, after: &RingState) -> bool {
    cells.cast().ranks().all(|rank| {
        let lists = rules::lists(cells, after, rank);
        lists.iter().all(|list| {
            let has_live = |state: &RingState| list.iter().any(|r| state.member(*r).is_some());
            has_live(after) || !has_live(before)
        })
    })
}

/// Whether the invariant holds no matter which of the answers in flight arrive first.
fn every_outlook_holds(cells: &Cells, state: &RingState) -> bool {
    let cast = cells.cast();
    let mut outlooks = vec![state.pointers(cast)];
    for rank in cast.ranks() {
        let Some(member) = state.member(rank) else {
            continue;
        };
        let id = cast.peer(member.rank()).id();
        for list in rules::lists(cells, state, rank).into_iter().skip(1) {
            let list: Vec<Id> = list.iter().map(|rank| cast.peer(*rank).id()).collect();
            let adopted = outlooks.clone().into_iter().map(|mut pointers| {
                for member in pointers.iter_mut().filter(|member| member.id == id) {
                    member.successors.clone_from(&list);
                }
                pointers
            });
            let adopted: Vec<_> = adopted.collect();
            outlooks.extend(adopted);
        }
    }
    outlooks
        .iter()
        .all(|pointers| check(pointers, cast.successors()).is_empty())
}
