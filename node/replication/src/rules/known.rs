//! Decides whether the answers to a claim make a slot known (docs/design/replication.md#known-slots).
//!
//! A claimant that serves without these answers could lack acknowledged writes. The answers count within the group of
//! the newest membership. A host with a membership has once had all records. It is *live* if it has also been sent
//! every write since, without a restart, a pause or a refused record.

use std::time::Duration;

use proto::planted::{self, Bug, Shortcut};

use super::Rules;

/// The rule by which a slot is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The whole group has answered, with at least one membership, and with `minority = refuse` without a lost majority.
    /// Otherwise `minority = refuse` needs a majority with memberships, and `minority = serve` one live host. The ranks
    /// have to allow a choice in any case.
    Known,
    /// Half of the group has answered with memberships, and `doubt_wait` is over. The latest writes may be lost. Only a
    /// ring with `minority = serve` presumes.
    Presumed,
    /// The loss of the other copies is accepted, by `chordite accept-loss` or after `give_up_after`.
    GivenUp,
    InDoubt,
}

/// The answers from the group of the newest membership.
#[derive(Clone, Copy, Default)]
pub(crate) struct Votes {
    /// The size of the group.
    pub(crate) hosts: usize,
    pub(crate) answered: usize,
    /// The hosts that have answered with a membership of the newest one's origin and have not dropped their records,
    /// and whether one of them is live.
    pub(crate) with_membership: usize,
    pub(crate) has_live: bool,
    /// The hosts that have answered without a membership of any origin, or have dropped their records.
    pub(crate) lost: usize,
}

/// The rules, and how long the slot has been in doubt.
#[derive(Clone, Copy)]
pub(crate) struct Criteria {
    pub(crate) rules: Rules,
    pub(crate) waited: Duration,
    /// How long half of the group has been answering with memberships.
    pub(crate) waited_with_half: Duration,
    pub(crate) accepts_loss: bool,
}

impl Criteria {
    /// `has_choice` is false if the copies have ranks, and these allow no choice yet.
    pub(crate) fn verdict(&self, votes: Votes, has_choice: bool) -> Verdict {
        let (rules, hosts, with_membership) =
            (self.rules.doubt, votes.hosts, votes.with_membership);
        let is_over = |time: Option<Duration>, waited| time.is_some_and(|time| time <= waited);
        // With `minority = refuse` each acknowledged write is on a majority, which overlaps with any other majority but
        // not with any half. Otherwise a write goes to all live hosts, so one of them is enough.
        let (is_enough, is_half) = match rules.needs_majority {
            true => (with_membership * 2 > hosts, false),
            false => (
                votes.has_live,
                with_membership > 0 && with_membership * 2 >= hosts,
            ),
        };
        // If the whole group has answered, waiting would bring no further host. But a lost majority may have acknowledged
        // writes by itself, and its folders may come back.
        let may_lack_writes = rules.needs_majority
            && votes.lost * 2 > hosts
            && !planted::takes(Shortcut::MergesLostMajority);
        let is_known =
            is_enough || votes.answered == hosts && with_membership > 0 && !may_lack_writes;
        // The verdicts are tried in the order of their risk, so an accepted loss counts only if nothing better holds.
        if is_known && has_choice || is_half && planted::is(Bug::HalfAtOnce) {
            Verdict::Known
        } else if is_half
            && is_over(rules.doubt_wait, self.waited_with_half)
            && !planted::is(Bug::HalfNever)
        {
            Verdict::Presumed
        } else if self.accepts_loss || is_over(rules.give_up_after, self.waited) {
            Verdict::GivenUp
        } else {
            Verdict::InDoubt
        }
    }
}

impl Rules {
    /// The times at which fewer answers suffice, for a doubt that began at `since`.
    pub(crate) fn doubt_deadlines(
        &self,
        since: Duration,
        half_since: Option<Duration>,
    ) -> impl Iterator<Item = Duration> {
        let waits = [
            half_since.zip(self.doubt.doubt_wait),
            Some(since).zip(self.doubt.give_up_after),
        ];
        waits
            .into_iter()
            .flatten()
            .map(|(since, time)| since.saturating_add(time))
    }
}
