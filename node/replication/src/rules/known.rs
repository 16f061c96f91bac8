//! Decides whether the answers to a claim make a slot known (docs/design/replication.md#known-slots).

use std::time::Duration;

use proto::planted::{self, Bug};

use super::Rules;

/// The rule by which a slot is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// A live host, the whole group, or a majority has answered.
    Known,
    /// Half of the group has answered, and `doubt_wait` is over.
    Presumed,
    /// The loss of the other copies is accepted.
    GivenUp,
    InDoubt,
}

/// The answers from the group of the newest membership.
#[derive(Clone, Copy, Default)]
pub(crate) struct Votes {
    pub(crate) hosts: usize,
    pub(crate) answered: usize,
    /// The hosts that have answered with a membership, and whether one of them is live.
    pub(crate) with_membership: usize,
    pub(crate) has_live: bool,
}

/// The rules, and how long the slot has been in doubt.
#[derive(Clone, Copy)]
pub(crate) struct Criteria {
    pub(crate) rules: Rules,
    pub(crate) waited: Duration,
    pub(crate) waited_with_half: Duration,
    pub(crate) accepts_loss: bool,
}

impl Criteria {
    /// `has_choice` is false if the copies have ranks, and these allow no choice yet.
    pub(crate) fn verdict(&self, votes: Votes, has_choice: bool) -> Verdict {
        let (rules, hosts, with_membership) =
            (self.rules.doubt, votes.hosts, votes.with_membership);
        let is_over = |time: Option<Duration>, waited| time.is_some_and(|time| time <= waited);
        let (is_enough, is_half) = match rules.needs_majority {
            true => (with_membership * 2 > hosts, false),
            false => (
                votes.has_live,
                with_membership > 0 && with_membership * 2 >= hosts,
            ),
        };
        let is_known = is_enough || votes.answered == hosts && with_membership > 0;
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
