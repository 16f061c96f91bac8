//! Confirms reads, so that an owner that has been replaced does not answer with old values (docs/design/reads.md).
//!
//! A reply for which the owner has written nothing waits until a majority has answered a *round* that left after
//! the request arrived. Each *voter*, a shard of a peer, answers with the set of slots for which it still has this
//! shard's term, and the read's slot has to be in it. An answer also covers later reads: by a *lease*, or by a *vote*
//! which shows that the set still holds (`proofs`).
//!
//! `add` queues a read at its *quorum*, the voters that can confirm it, and `batches` a read batch. `send` probes enough
//! of them at the end of the turn, and `judge` turns their answers into `verdicts` and `voted`. A *ticket* is the caller's
//! number for a read or a read batch.

mod batches;
pub(crate) mod promises;
mod proofs;
mod quorum;
#[cfg(test)]
mod tests;
mod voters;
mod votes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use proto::membership::Term;
use proto::message::round::{Probes, RoundAnswer, RoundProbe};
use proto::planted::{self, Shortcut};
use proto::slot::Slot;

use self::promises::PROMISE_TIME;
use self::quorum::{Majorities, Need, Quorum, Wait};
use self::voters::{Probe, VoterId, Voters};
pub use self::votes::Votes;
use crate::stream::route::{PeerId, Peers, QuorumId};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Rounds {
    pub(crate) uses_leases: bool,
    /// No probe asks for a promise before this time.
    rests_until: Duration,
    /// The random number in all terms of this shard. A probe names it in place of a list of slots.
    pub(crate) tie: u64,
    /// The number of the next round.
    round: u64,
    /// A vote counts only for the set of this round or a later one. For an absence, it needs `absences_from` too.
    votes_from: u64,
    absences_from: u64,
    voters: Voters,
    quorums: Vec<Quorum>,
    ids: BTreeMap<Majorities, QuorumId>,
    /// The quorums that have reads.
    busy: Vec<QuorumId>,
    /// The quorums that need a round, for their reads or to renew a lease.
    needy: Vec<QuorumId>,
    /// The voters that get a probe in the next round.
    chosen: Vec<VoterId>,
    /// A time after the arrival of all reads that wait, and before the next round leaves.
    now: Duration,
    /// The slots whose reads belong to this quorum from now on, or to none because their term has ended.
    /// One pass moves them all, because a failover changes thousands of slots.
    moves: BTreeMap<Slot, Option<QuorumId>>,
    /// The slots that answers have lacked. A probe that names them fetches their terms.
    missed: BTreeMap<VoterId, BTreeSet<Slot>>,
    pub(crate) questions: VecDeque<(PeerId, Question)>,
    /// The tickets of the reads that wait no longer, each with whether it is confirmed.
    pub(crate) verdicts: VecDeque<(u32, bool)>,
    /// The tickets of the read batches that wait no longer, each with its votes. Those of a quorum keep their order.
    pub(crate) voted: VecDeque<(u32, Votes)>,
    /// When `handle_timeout` has to ask further voters.
    pub(crate) due: Option<Duration>,
}

/// A request to one shard of a peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Question {
    /// For [`crate::Replica::handle_round`] on the shard with this number.
    Round(u8, RoundProbe),
    /// For [`crate::Replica::handle_probes`] on the shard of the first slot.
    Slots(Probes),
}

impl Rounds {
    /// The rounds begin at a random number, so that an answer to an earlier process confirms nothing.
    pub(crate) fn begin(&mut self, tie: u64) {
        (self.tie, self.round) = (tie, self.round.max(tie >> 1) + 1);
    }

    #[inline]
    pub(crate) fn note_time(&mut self, now: Duration) {
        self.now = self.now.max(now);
    }

    /// The number of the quorum for a slot whose route has these majorities. It leaves out a group in which this host
    /// is a majority by itself.
    pub(crate) fn quorum(&mut self, slot: Slot, majorities: &[(Peers, usize)]) -> QuorumId {
        let mut voters = |peers: &Peers| peers.iter().map(|it| self.voters.of(*it, slot)).collect();
        let shared = majorities.iter().filter(|(_, needed)| *needed > 0);
        let mut majorities: Majorities = shared
            .map(|(peers, needed)| (voters(peers), *needed))
            .collect();
        // Groups of the same hosts share their quorum, and so their read batches, in whatever order they follow the owner.
        majorities.iter_mut().for_each(|it| it.0.sort_unstable());
        *self.ids.entry(majorities).or_insert_with_key(|majorities| {
            let quorum = Quorum::new(majorities.clone());
            quorum
                .voters()
                .for_each(|it| self.voters[it].quorums.0 += 1);
            self.quorums.push(quorum);
            QuorumId(self.quorums.len() - 1)
        })
    }

    /// Forgets the quorums, unless any is in use. Call this only when all routes are void, because a route refers to
    /// its quorum by number.
    pub(crate) fn forget_quorums(&mut self) {
        if self.busy.is_empty() && self.needy.is_empty() {
            self.quorums.clear();
            self.ids.clear();
            self.voters.all.iter_mut().for_each(|it| it.quorums.0 = 0);
        }
    }

    /// Expects no answers to the probes so far. `host` is the digest of the peer's name, if it gives votes on this link.
    pub(crate) fn handle_new_link(&mut self, peer: PeerId, host: Option<u64>) {
        self.voters
            .handle_new_link(peer, host.filter(|_| !self.uses_leases));
    }

    pub(crate) fn gives_votes(&self, peer: PeerId) -> bool {
        self.voters.gives_votes(peer)
    }

    pub(crate) fn shards(&self, peer: PeerId) -> u8 {
        self.voters.shards(peer)
    }

    /// Forgets all probes and answers of a peer, which has so many shards from now on.
    pub(crate) fn reset(&mut self, peer: PeerId, shards: u8) {
        // The waiting reads may have counted on these probes and answers, so they need another round.
        self.voters.reset(peer, shards);
        // Unlike single reads, read batches do not move to the quorum that takes the place of theirs.
        self.end_batches(Some(peer));
        for at in 0..self.busy.len() {
            self.want(self.busy[at], Need::Majority, self.now);
        }
    }

    /// Gives up all leases for a while, so that the claims of the next owner wait for no promise.
    pub(crate) fn release_leases(&mut self, now: Duration) {
        // Each call extends the rest, but only the first one finds leases to give up.
        if !self.uses_leases || now < std::mem::replace(&mut self.rests_until, now + REST_TIME) {
            return;
        }
        self.note_time(now);
        for (id, voter) in (0..).map(VoterId).zip(&mut self.voters.all) {
            // The lease has to end before the probe leaves that frees the voter from its promise.
            if !planted::takes(Shortcut::ReleaseKeepsLease) {
                voter.end_lease();
            }
            // A promise counts from the probe's arrival, so it ends later than `PROMISE_TIME` after the probe left. A
            // wrong guess is safe: it costs a probe, or lets a claim wait for the promise.
            let may_bind = voter.is_awaited() || now < voter.asked.at + PROMISE_TIME * 2;
            if voter.asked.wants_promise && may_bind && !self.chosen.contains(&id) {
                self.chosen.push(id);
            }
        }
    }

    /// Lets a read wait for the next round. Returns false if this host is a majority by itself.
    #[inline]
    pub(crate) fn add(
        &mut self,
        id: QuorumId,
        slot: Slot,
        ticket: u32,
        may_use_lease: bool,
        now: Duration,
    ) -> bool {
        if self.quorums[id.0].majorities.is_empty() {
            self.verdicts.push_back((ticket, true));
            return false;
        }
        let wait = Wait {
            round: self.round,
            ticket,
            slot: Some(slot),
            may_use_lease,
        };
        self.enqueue(id, wait, Need::Majority, now);
        true
    }

    /// The reads of a slot need this quorum from now on. Without one they are refused, because their term
    /// has ended. Call [`Rounds::settle`] before reads are added, judged or asked for.
    pub(crate) fn move_reads(&mut self, slot: Slot, to: Option<QuorumId>) {
        self.moves.insert(slot, to);
    }

    #[inline]
    pub(crate) fn has_moves(&self) -> bool {
        !self.moves.is_empty()
    }

    /// Carries out the moves. `end` gets the slot of each read that is confirmed now.
    #[cold]
    pub(crate) fn settle(&mut self, mut end: impl FnMut(Slot)) {
        let (moves, now, mut moved) = (std::mem::take(&mut self.moves), self.now, Vec::new());
        for id in &self.busy {
            let quorum = &mut self.quorums[id.0];
            let first = quorum.waits.front().copied();
            quorum.waits.retain(|wait| {
                let to = wait.slot.and_then(|slot| moves.get_key_value(&slot));
                let to = to.filter(|(_, to)| **to != Some(*id));
                moved.extend(to.map(|(slot, to)| (*wait, *slot, *to)));
                to.is_none()
            });
            if quorum.waits.front().copied() != first {
                quorum.restart_timer(now);
            }
        }
        // The emptied quorums leave `busy` first, or `add` would list them twice.
        self.plan();
        for (
            Wait {
                ticket,
                may_use_lease,
                ..
            },
            slot,
            to,
        ) in moved
        {
            match to {
                None => self.verdicts.push_back((ticket, false)),
                // A later read could use the lease, and must not overtake this one.
                Some(to) if may_use_lease && self.covers(to, slot, &Votes::NONE, now) => {
                    self.verdicts.push_back((ticket, true));
                    end(slot);
                }
                Some(to) => {
                    if !self.add(to, slot, ticket, may_use_lease, now) {
                        end(slot);
                    }
                }
            }
        }
    }

    /// Whether [`Rounds::send`] has anything to do.
    #[inline]
    pub(crate) fn is_wanted(&self) -> bool {
        !self.needy.is_empty() || !self.chosen.is_empty() || self.has_moves()
    }

    /// Makes the questions of the next round.
    pub(crate) fn send(
        &mut self,
        gets_frame: impl Fn(PeerId) -> bool,
        term: impl Fn(Slot) -> Term,
    ) {
        let now = self.now;
        // All quorums choose before any probe is made, so that a voter of several quorums gets only one.
        while let Some(id) = self.needy.pop() {
            self.quorums[id.0].choose(&self.voters, &mut self.chosen, &gets_frame, now);
        }
        let (round, wants_promise) = (self.round, self.uses_leases && self.rests_until <= now);
        while let Some(id) = self.chosen.pop() {
            let voter = &self.voters[id];
            let probe = RoundProbe {
                round,
                tie: self.tie,
                epoch: voter.epoch,
                wants_promise,
                wants_generation: voter.host.is_some(),
            };
            self.questions
                .push_back((voter.peer, Question::Round(voter.shard, probe)));
            self.voters[id].ask(Probe {
                round,
                at: now,
                wants_promise,
            });
        }
        while let Some((id, slots)) = self.missed.pop_first() {
            self.ask_by_slot(id, slots, &term);
        }
        // A read that arrives from now on needs the next round, because this one may have left before it.
        self.round += u64::from(!planted::takes(Shortcut::ProbeNumberReused));
    }

    /// Takes the answer to a round. `end` gets the slot of each read that is confirmed now.
    pub(crate) fn handle_answer(
        &mut self,
        peer: PeerId,
        answer: RoundAnswer,
        now: Duration,
        end: impl FnMut(Slot),
    ) {
        if let Some(id) = self.voters.find(peer, answer.shard)
            && answer.round <= self.voters[id].asked.round
            && self.voters[id].take_answer(answer, now)
        {
            self.judge(id, now, end);
        }
    }

    /// Asks all voters for the reads that are late, at growing intervals. Returns the peers that have
    /// not confirmed a read within `timeout`.
    pub(crate) fn handle_timeout(&mut self, timeout: Duration, now: Duration) -> Vec<PeerId> {
        assert!(
            !self.has_moves(),
            "reads move to their quorums before a voter is blamed"
        );
        let mut stalled = Vec::new();
        for at in 0..self.busy.len() {
            let quorum = &mut self.quorums[self.busy[at].0];
            if now < quorum.ask_at {
                continue;
            }
            let waited = now.saturating_sub(quorum.since);
            quorum.ask_at = quorum.since + timeout.min(waited * 2);
            if waited >= timeout {
                // A late timer may find voters that were never asked for this read, and must not blame them.
                let (voters, first) = (quorum.voters().map(|it| &self.voters[it]), quorum.waits[0]);
                stalled.extend(
                    voters
                        .filter(|it| {
                            it.asked.round >= first.round && !first.is_confirmed_by(it, now)
                        })
                        .map(|it| it.peer),
                );
                quorum.restart_timer(now);
            }
            self.want(self.busy[at], Need::All, now);
        }
        self.plan();
        stalled
    }

    /// The slots that have reads.
    pub(crate) fn slots(&self) -> BTreeSet<Slot> {
        self.busy()
            .flat_map(|it| &it.waits)
            .filter_map(|it| it.slot)
            .collect()
    }

    /// Whether no read waits. Read batches do not count, because they can still go to another owner.
    pub(crate) fn is_idle(&self) -> bool {
        let mut waits = self.busy().flat_map(|it| &it.waits);
        waits.all(|it| it.slot.is_none())
    }

    /// The peers that owe answers. Some come twice.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = PeerId> {
        self.voters
            .all
            .iter()
            .filter(|it| it.is_awaited())
            .map(|it| it.peer)
    }

    fn busy(&self) -> impl Iterator<Item = &Quorum> {
        self.busy.iter().map(|it| &self.quorums[it.0])
    }

    #[inline(always)]
    fn enqueue(&mut self, id: QuorumId, wait: Wait, need: Need, now: Duration) {
        let quorum = &mut self.quorums[id.0];
        if quorum.waits.is_empty() {
            quorum.restart_timer(now);
            self.due = Some(self.due.map_or(quorum.ask_at, |it| it.min(quorum.ask_at)));
            self.busy.push(id);
        }
        quorum.waits.push_back(wait);
        self.want(id, need, now);
    }

    fn want(&mut self, id: QuorumId, need: Need, now: Duration) {
        let quorum = &mut self.quorums[id.0];
        if quorum.need == Need::Nothing {
            self.needy.push(id);
        }
        quorum.need = quorum.need.max(need);
        self.note_time(now);
    }

    /// Ends the waits that the new answer of a voter completes.
    fn judge(&mut self, id: VoterId, now: Duration, mut end: impl FnMut(Slot)) {
        for at in 0..self.busy.len() {
            let (quorum, voter) = (&mut self.quorums[self.busy[at].0], &self.voters[id]);
            if !quorum.voters().any(|it| it == id) {
                continue;
            }
            // The answer covers the reads up to its round, which are at the front. With a lease it may cover later
            // ones.
            let covers_all = now < voter.leased_until || planted::takes(Shortcut::OldProbeConfirms);
            // The first `kept` reads go on waiting. They are skipped, so that a missing slot blocks no other slot.
            let (mut kept, mut has_advanced, mut has_missed) = (0, false, false);
            while let Some(&wait) = quorum.waits.get(kept)
                && (wait.round <= voter.answered || covers_all)
            {
                if wait.is_confirmed_by(voter, now)
                    && (quorum.needs_one
                        || quorum.is_majority(&self.voters, |it| wait.is_confirmed_by(it, now)))
                {
                    match kept {
                        0 => quorum.waits.pop_front(),
                        _ => quorum.waits.remove(kept),
                    };
                    has_advanced |= kept == 0;
                    if let Some(slot) = wait.slot {
                        self.verdicts.push_back((wait.ticket, true));
                        end(slot);
                    } else {
                        let voters = quorum.voters().map(|it| &self.voters[it]);
                        let later = voters.filter(|it| wait.is_confirmed_by(it, now));
                        let votes = Votes::of_round(later.filter_map(|it| it.vote));
                        self.voted.push_back((wait.ticket, votes));
                    }
                    continue;
                }
                // The voter may have a later term for the slot, or no membership. The next round asks it for the term,
                // and asks the other voters, which may still confirm the read.
                if wait.round <= voter.answered && wait.is_lacking_in(voter) {
                    has_missed = true;
                    self.missed.entry(id).or_default().extend(wait.slot);
                }
                kept += 1;
            }
            if has_advanced && !quorum.waits.is_empty() {
                quorum.restart_timer(now);
            }
            if has_missed {
                self.want(self.busy[at], Need::Others, now);
            } else if quorum.waits.back().is_some_and(|it| it.slot.is_none()) {
                // This read batch may have waited for the end of the probe.
                self.want(self.busy[at], Need::Votes, now);
            }
        }
        self.plan();
    }

    /// Removes the quorums without reads from `busy`, and sets the timer for the others.
    fn plan(&mut self) {
        self.busy.retain(|it| !self.quorums[it.0].waits.is_empty());
        self.due = self.busy().map(|it| it.ask_at).min();
    }

    fn ask_by_slot(&mut self, id: VoterId, slots: BTreeSet<Slot>, term: impl Fn(Slot) -> Term) {
        let (voter, round) = (&self.voters[id], self.round);
        let slots = Vec::from_iter(slots.into_iter().map(|it| (it, term(it))));
        // If the number of the peer's shards is not known, each slot needs a frame of its own.
        for slots in slots.chunks(if self.voters.shards(voter.peer) == 0 {
            1
        } else {
            usize::MAX
        }) {
            self.questions.push_back((
                voter.peer,
                Question::Slots(Probes {
                    round,
                    slots: slots.to_vec(),
                }),
            ));
        }
    }
}

/// The simulator recognises states by their hashes. The quorums and voters that no read has used make no difference.
impl Hash for Rounds {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.round, self.rests_until).hash(hasher);
        self.busy().for_each(|it| it.hash(hasher));
        let asked = self.voters.all.iter().filter(|it| it.asked.round > 0);
        asked.for_each(|it| it.hash(hasher));
    }
}

/// A shard asks for no promise for so long after it has stopped serving a slot. The slots of a hand-over follow each
/// other within this time.
const REST_TIME: Duration = Duration::from_millis(200);
