//! Decides whether the answers to earlier rounds still cover a read, so that it needs no round of its own. A voter's
//! answer holds for as long as its promise does, or if the read has a vote with the generation of that answer.

use std::time::Duration;

use proto::planted::{self, Shortcut};
use proto::slot::Slot;

use super::Rounds;
use super::quorum::Need;
use super::voters::Voter;
use super::votes::Votes;
use crate::stream::route::QuorumId;

impl Rounds {
    /// Whether a read with these votes, which has arrived by `now`, is covered. This may ask for the round that renews
    /// a lease, or that fetches the sets for which the votes count.
    #[inline(always)]
    pub(crate) fn covers(
        &mut self,
        id: QuorumId,
        slot: Slot,
        votes: &Votes,
        now: Duration,
    ) -> bool {
        let now = if planted::takes(Shortcut::LeaseByOldClock) {
            self.now
        } else {
            now
        };
        let is_covered = self.is_covered(id, slot, votes, now);
        if is_covered && self.needs_renewal(id, now) {
            self.want(id, Need::Renewal, now);
        } else if !is_covered && !votes.is_empty() {
            self.ask_for_sets(id, votes);
        }
        is_covered
    }

    /// Whether [`Rounds::covers`] would succeed, and ask for no round.
    #[inline]
    pub(crate) fn covers_quietly(
        &self,
        id: QuorumId,
        slot: Slot,
        votes: &Votes,
        now: Duration,
    ) -> bool {
        !self.needs_renewal(id, now) && self.is_covered(id, slot, votes, now)
    }

    /// Whether votes that cover a read also cover the absence of a record.
    pub(crate) fn covers_absence(&self, id: QuorumId, slot: Slot, votes: &Votes) -> bool {
        self.quorums[id.0].is_majority(&self.voters, |it| {
            it.answered >= self.absences_from && self.has_voted(it, votes) && it.has(slot)
        })
    }

    /// Values have expired and left the store. A later owner may have extended their lifetimes after it was voted for,
    /// so only a later round shows that they had ended in this term.
    pub(crate) const fn handle_expiry(&mut self) {
        self.absences_from = self.round;
    }

    /// Lets no vote count until a later round has confirmed its generation.
    pub(crate) fn void_votes(&mut self) {
        if !planted::takes(Shortcut::VoteServesSecondAttempt) {
            self.votes_from = self.round;
        }
    }

    #[inline(always)]
    fn is_covered(&self, id: QuorumId, slot: Slot, votes: &Votes, now: Duration) -> bool {
        let quorum = &self.quorums[id.0];
        // A leased read saves the instructions that prepare the search for a vote.
        if votes.is_empty() {
            return quorum.is_majority(&self.voters, |it| now < it.leased_until && it.has(slot));
        }
        quorum.is_majority(
            &self.voters,
            #[inline(always)]
            |it| (now < it.leased_until || self.has_voted(it, votes)) && it.has(slot),
        )
    }

    #[inline(always)]
    fn needs_renewal(&self, id: QuorumId, now: Duration) -> bool {
        self.uses_leases && self.quorums[id.0].renew_at <= now
    }

    /// Whether one of the votes shows that the set of a voter still holds.
    #[inline(always)]
    fn has_voted(&self, voter: &Voter, votes: &Votes) -> bool {
        let agrees = |it: &Voter| {
            it.answered >= self.votes_from && it.vote.is_some_and(|vote| votes.has(vote))
        };
        agrees(voter)
            || planted::takes(Shortcut::VoteMeetsOtherShard)
                && (self.voters.all.iter()).any(|it| it.peer == voter.peer && agrees(it))
    }

    /// Makes the hosts of these votes the voters of the next round, if their votes could spare a quorum the later ones.
    #[inline(never)]
    pub(crate) fn ask_for_sets(&mut self, id: QuorumId, votes: &Votes) {
        let has_vote = |it: &Voter| votes.iter().any(|vote| Some(vote.host) == it.host);
        let quorum = &self.quorums[id.0];
        if !quorum.is_majority(&self.voters, has_vote) {
            return;
        }
        for id in quorum.voters() {
            // A peer that does not answer must not be preferred again and again.
            let voter = &self.voters[id];
            if has_vote(voter) && !voter.is_awaited() && !self.chosen.contains(&id) {
                self.chosen.push(id);
            }
        }
    }
}
