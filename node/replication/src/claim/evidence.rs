//! The answers to a claim, on which the rules decide whether the slot is known and which copy counts
//! (docs/design/replication.md#known-slots). An answer counts for the verdict only if the claimant can still have its
//! records.
//!
//! - A *respondent* is a host that the claim has asked.
//! - A *holding* is its answer. It has the host's hard state.
//! - The *group* is that of the newest membership in any answer, so it can change with each answer.
//! - A *keeper* is a host of the group whose membership has the group's origin, and which has not dropped its records.
//! - A *live* host has had all records, and has been sent every write since.
//! - A copy is *stale* if its host was off for longer than `tombstone_age`. A merge could bring deleted values back.

use std::collections::BTreeSet;

use proto::membership::Membership;
use proto::message::copies::CopyInfo;
use proto::message::group::Holding;
use proto::peer::NodeName;
use proto::rank::{Rank, RankState};

use crate::rules::known::{Criteria, Verdict, Votes};
use crate::rules::ranked::{self, Choice};

/// The answers to one claim, the claimant's own among them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Evidence {
    /// The hosts that were asked, in the order of their names.
    respondents: Vec<Respondent>,
    /// The newest membership in any answer, also in one that was removed.
    newest: Option<Membership>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Respondent {
    host: NodeName,
    /// The answer is removed if the host is lost before its last page is taken.
    answer: Option<Holding>,
    /// The last rank that it has reported, if the slot has ranks.
    rank: Option<Rank>,
    /// Whether it has a stale copy whose records the claimant has not taken.
    is_skipped: bool,
}

impl Evidence {
    /// Notes that a host is asked. If it was asked before, it counts as missing until it answers again.
    pub(crate) fn note_asked(&mut self, host: &NodeName) {
        if self.has_asked(host) {
            return self.discard_answer(host);
        }
        let respondent = Respondent {
            host: host.clone(),
            answer: None,
            rank: None,
            is_skipped: false,
        };
        let place = self.respondents.partition_point(|it| it.host < *host);
        self.respondents.insert(place, respondent);
    }

    pub(crate) fn add(&mut self, host: &NodeName, holding: Holding) {
        if holding.hard_state.membership > self.newest {
            self.newest.clone_from(&holding.hard_state.membership);
        }
        self.asked(host).answer = Some(holding);
    }

    pub(crate) fn set_rank(&mut self, host: &NodeName, rank: Option<Rank>) {
        if rank.is_some() {
            self.asked(host).rank = rank;
        }
    }

    pub(crate) fn skip(&mut self, host: &NodeName) {
        self.asked(host).is_skipped = true;
    }

    /// Takes back the answer of a host. The host still counts as asked, and as missing.
    pub(crate) fn discard_answer(&mut self, host: &NodeName) {
        if let Some(respondent) = self.respondents.iter_mut().find(|it| it.host == *host) {
            respondent.answer = None;
            respondent.is_skipped = false;
        }
    }

    pub(crate) fn has_asked(&self, host: &NodeName) -> bool {
        self.find(host).is_some()
    }

    pub(crate) fn has_answered(&self, host: &NodeName) -> bool {
        self.answer(host).is_some()
    }

    /// Whether a host's offer shows a copy that its answer has lacked, because its real data folder is back.
    pub(crate) fn lacks_copy(&self, host: &NodeName, offer: &CopyInfo) -> bool {
        let origin = |holding: &Holding, rank: Option<Rank>| {
            let is_whole = has_copy(holding) && rank.is_none_or(|it| it.state != RankState::Lost);
            Some(
                holding
                    .hard_state
                    .membership
                    .as_ref()
                    .filter(|_| is_whole)?
                    .origin,
            )
        };
        let offered = origin(&offer.holding, offer.rank);
        let answered = self.answer(host).and_then(|it| origin(it, self.rank(host)));
        offered.is_some() && offered != answered
    }

    pub(crate) fn is_skipped(&self, host: &NodeName) -> bool {
        self.find(host).is_some_and(|it| it.is_skipped)
    }

    pub(crate) fn has_ranks(&self) -> bool {
        self.respondents.iter().any(|it| it.rank.is_some())
    }

    pub(crate) fn answers(&self) -> impl Iterator<Item = (&NodeName, &Holding)> {
        self.respondents
            .iter()
            .filter_map(|it| Some((&it.host, it.answer.as_ref()?)))
    }

    /// The copy that the claimant `me` has to take, if the slot has ranks.
    pub(crate) fn choice(&self, me: &NodeName) -> Option<Choice<&NodeName>> {
        let me = self.answers().map(|(host, _)| host).find(|it| *it == me);
        self.choose(me, |host, _| !self.is_skipped(host))
    }

    /// Whether a host's copy does not stem from the founding that the group goes back to.
    pub(crate) fn is_foreign(&self, host: &NodeName) -> bool {
        self.is_foreign_to(self.origin(), host)
    }

    /// Whether a host has the records of another origin, and they are recent enough to be merged.
    pub(crate) fn has_foreign_records(&self, host: &NodeName) -> bool {
        let is_recent = |it: &Holding| has_copy(it) && !it.hard_state.is_stale;
        self.is_foreign(host) && self.answer(host).is_some_and(is_recent)
    }

    /// Whether a host's copy does not stem from this origin.
    pub(crate) fn is_foreign_to(&self, origin: Option<u64>, host: &NodeName) -> bool {
        let membership = self
            .answer(host)
            .and_then(|it| it.hard_state.membership.as_ref());
        membership.is_some_and(|it| Some(it.origin) != origin)
            || self
                .rank(host)
                .is_some_and(|it| it.state == RankState::Foreign)
    }

    /// Chooses by rank among the answers for which `counts` returns true. Returns `None` if the slot has no ranks.
    fn choose<'a>(
        &'a self,
        me: Option<&'a NodeName>,
        counts: impl Fn(&NodeName, &Holding) -> bool,
    ) -> Option<Choice<&'a NodeName>> {
        let answers = self.answers().filter(|(host, it)| counts(host, it));
        let ranks = answers.map(|(host, holding)| (host, self.comparable_rank(host, holding)));
        self.has_ranks()
            .then(|| ranked::choose(&Vec::from_iter(ranks), &Vec::from_iter(self.group()), me))
    }

    /// Ranks compare only within one origin, so a copy without such a membership has none.
    fn comparable_rank(&self, host: &NodeName, holding: &Holding) -> Rank {
        let state = match has_copy(holding) {
            true if self.has_membership(holding) => return self.rank(host).unwrap_or_default(),
            true => RankState::Foreign,
            false => RankState::Lost,
        };
        Rank {
            state,
            ..Rank::default()
        }
    }

    fn find(&self, host: &NodeName) -> Option<&Respondent> {
        self.respondents.iter().find(|it| it.host == *host)
    }

    fn answer(&self, host: &NodeName) -> Option<&Holding> {
        self.find(host)?.answer.as_ref()
    }

    fn rank(&self, host: &NodeName) -> Option<Rank> {
        self.find(host)?.rank
    }

    fn asked(&mut self, host: &NodeName) -> &mut Respondent {
        let respondent = self.respondents.iter_mut().find(|it| it.host == *host);
        respondent.expect("a claim takes answers only in the sessions that it has begun")
    }

    /// The hosts that were asked and have not answered.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &NodeName> {
        let silent = self.respondents.iter().filter(|it| it.answer.is_none());
        silent.map(|it| &it.host)
    }

    /// The hosts of the group that a doubt waits for: the silent ones, or else those that lack their data.
    pub(crate) fn awaited(&self) -> Vec<NodeName> {
        let silent = Vec::from_iter(self.missing().filter(|it| self.is_in_group(it)).cloned());
        if !silent.is_empty() {
            return silent;
        }
        let is_distrusted = |host| {
            self.rank(host)
                .is_some_and(|it| it.state == RankState::Lost)
        };
        let lost = self
            .group()
            .filter(|it| !self.is_keeper(it) || is_distrusted(it));
        lost.cloned().collect()
    }

    /// The hosts that the answers name, and that were not asked yet. After a partition, live hosts of
    /// another group than the newest have records as well.
    pub(crate) fn unasked(&self) -> BTreeSet<NodeName> {
        let live = self.answers().map(|(_, it)| it).filter(|it| it.is_live);
        let others = live
            .flat_map(|it| &it.hard_state.membership)
            .flat_map(|membership| membership.group.iter());
        let named = self.group().chain(others);
        named
            .filter(|host| !self.has_asked(host))
            .cloned()
            .collect()
    }

    pub(crate) const fn newest(&self) -> Option<&Membership> {
        self.newest.as_ref()
    }

    pub(crate) fn origin(&self) -> Option<u64> {
        self.newest.as_ref().map(|membership| membership.origin)
    }

    /// The group of the newest membership.
    pub(crate) fn group(&self) -> impl Iterator<Item = &NodeName> {
        self.newest
            .iter()
            .flat_map(|membership| membership.group.iter())
    }

    fn is_in_group(&self, host: &NodeName) -> bool {
        self.group().any(|it| it == host)
    }

    /// Whether a host of the group has answered with a copy that was complete once.
    pub(crate) fn is_keeper(&self, host: &NodeName) -> bool {
        self.answer(host).is_some_and(|it| self.has_membership(it)) && self.is_in_group(host)
    }

    /// Whether the claim need not ask further successors: the whole group has answered, one of its keepers is live, and
    /// the ranks allow a choice.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.group().all(|it| self.has_answered(it))
            && self
                .answers()
                .any(|(host, it)| it.is_live && self.is_keeper(host))
            && self.choose(None, |_, _| true) != Some(Choice::Wait)
    }

    /// Whether at least half of the group are keepers, which starts `doubt_wait`.
    pub(crate) fn has_half(&self) -> bool {
        let keepers = self.group().filter(|it| self.is_keeper(it)).count();
        keepers > 0 && keepers * 2 >= self.group().count()
    }

    /// Whether an answer has a membership of the group's origin, and its host has not dropped the records.
    fn has_membership(&self, holding: &Holding) -> bool {
        let origin = holding
            .hard_state
            .membership
            .as_ref()
            .map(|membership| membership.origin);
        origin.is_some() && origin == self.origin() && !holding.hard_state.is_void
    }

    /// The verdict on the copies that the claimant has taken.
    pub(crate) fn verdict(&self, criteria: Criteria) -> Verdict {
        self.judge(criteria, |host, _| !self.is_skipped(host))
    }

    /// The hosts with stale copies that the claimant must not take: the slot is known without them,
    /// or is in doubt even with them. A copy of another origin may be the only one of its values.
    pub(crate) fn unwanted(&self, criteria: Criteria) -> Vec<NodeName> {
        let stale = self
            .answers()
            .filter(|(host, it)| it.hard_state.is_stale && !self.is_skipped(host));
        let unwanted = stale.filter(|(host, holding)| {
            let mut memberships = holding.hard_state.membership.iter();
            let is_related = memberships.all(|membership| Some(membership.origin) == self.origin());
            let without = self.judge(criteria, |_, it| !it.hard_state.is_stale);
            match self.verdict(criteria) {
                // A later claim may reach enough hosts to do without the copy, but no merge can be undone.
                Verdict::InDoubt => true,
                // The missing copies are given up, so this one may be the best that is left.
                Verdict::GivenUp => false,
                Verdict::Known | Verdict::Presumed => {
                    is_related && (without == Verdict::Known || !self.is_in_group(host))
                }
            }
        });
        unwanted.map(|(host, _)| host.clone()).collect()
    }

    /// The verdict if only the answers for which `counts` returns true had come.
    fn judge(&self, criteria: Criteria, counts: impl Fn(&NodeName, &Holding) -> bool) -> Verdict {
        let mut votes = Votes::default();
        for host in self.group() {
            votes.hosts += 1;
            if let Some(holding) = self.answer(host).filter(|it| counts(host, it)) {
                votes.answered += 1;
                votes.with_membership += usize::from(self.has_membership(holding));
                votes.lost += usize::from(!has_copy(holding));
                votes.has_live |= holding.is_live && self.has_membership(holding);
            }
        }
        criteria.verdict(votes, self.choose(None, counts) != Some(Choice::Wait))
    }
}

/// Whether the host has once had all records of some origin, and has not dropped them.
const fn has_copy(holding: &Holding) -> bool {
    holding.hard_state.membership.is_some() && !holding.hard_state.is_void
}
