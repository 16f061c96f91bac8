//! Confirms reads, so that an owner that has been replaced does not answer with old values (docs/design/reads.md).
//!
//! A reply for which the owner has written nothing waits until a majority has answered a *round* that left after
//! the request arrived. Each *voter*, a shard of a peer, answers with the set of slots for which it still has this
//! shard's term, and the read's slot has to be in it. One round serves all reads of a turn. With a *lease* from an
//! earlier round, a read need not wait, and neither does one with its gateway's *vote*.
//!
//! `add` queues a read at its *quorum*, the voters that can confirm it. `send` probes enough of them at the end of the
//! turn, and `judge` turns their answers into `verdicts`. A *ticket* is the caller's number for a read.

pub(crate) mod promises;
mod quorum;
#[cfg(test)]
mod tests;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use proto::membership::Term;
use proto::message::round::{Generation, Probes, RoundAnswer, RoundProbe};
use proto::planted::{self, Shortcut};
use proto::slot::Slot;

use self::promises::PROMISE_TIME;
use self::quorum::{Majorities, Need, Quorum, Wait};
use self::voters::{Probe, Voter, VoterId, Voters};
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

/// The generation that a peer had after some reads had arrived there.
#[derive(Clone, Copy, Debug)]
pub struct Vote {
    pub(crate) peer: PeerId,
    pub(crate) generation: Generation,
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
        let majorities = shared
            .map(|(peers, needed)| (voters(peers), *needed))
            .collect();
        *self.ids.entry(majorities).or_insert_with_key(|majorities| {
            self.quorums.push(Quorum::new(majorities.clone()));
            QuorumId(self.quorums.len() - 1)
        })
    }

    /// Forgets the quorums, unless any is in use. Call this only when all routes are void, because a route refers to
    /// its quorum by number.
    pub(crate) fn forget_quorums(&mut self) {
        if self.busy.is_empty() && self.needy.is_empty() {
            self.quorums.clear();
            self.ids.clear();
        }
    }

    /// Expects no answers to the probes so far, because a new link carries none of them.
    pub(crate) fn handle_new_link(&mut self, peer: PeerId) {
        self.voters.of_peer(peer).for_each(Voter::handle_new_link);
    }

    pub(crate) fn shards(&self, peer: PeerId) -> u8 {
        self.voters.shards(peer)
    }

    /// Forgets all probes and answers of a peer, which has so many shards from now on.
    pub(crate) fn reset(&mut self, peer: PeerId, shards: u8) {
        // The waiting reads may have counted on these probes and answers, so they need another round.
        self.voters.reset(peer, shards);
        for at in 0..self.busy.len() {
            self.want(self.busy[at], Need::Majority, self.now);
        }
    }

    /// Whether a lease covers a read that has arrived by `now`. The read may renew it.
    #[inline(always)]
    pub(crate) fn use_lease(&mut self, id: QuorumId, slot: Slot, now: Duration) -> bool {
        let now = if planted::takes(Shortcut::LeaseByOldClock) {
            self.now
        } else {
            now
        };
        let is_leased = self.is_leased(id, slot, now);
        if is_leased && self.quorums[id.0].renew_at <= now {
            self.want(id, Need::Renewal, now);
        }
        is_leased
    }

    /// Whether a lease covers a read, and is too young to be renewed.
    #[inline]
    pub(crate) fn has_fresh_lease(&self, id: QuorumId, slot: Slot, now: Duration) -> bool {
        now < self.quorums[id.0].renew_at && self.is_leased(id, slot, now)
    }

    #[inline(always)]
    fn is_leased(&self, id: QuorumId, slot: Slot, now: Duration) -> bool {
        self.quorums[id.0].is_majority(&self.voters, |it| now < it.leased_until && it.has(slot))
    }

    /// Whether a vote confirms a read. If only a newer set is missing for that, the next round fetches it.
    #[inline]
    pub(crate) fn use_vote(&mut self, id: QuorumId, slot: Slot, vote: Vote) -> bool {
        let is_voted = self.is_voted(id, slot, vote);
        if !is_voted {
            self.ask_for_set(id, vote.peer);
        }
        is_voted
    }

    /// Whether this host and the sender of a vote are a majority, and the set of the sender's shard still has the slot.
    #[inline]
    pub(crate) fn is_voted(&self, id: QuorumId, slot: Slot, vote: Vote) -> bool {
        self.quorums[id.0].is_majority(&self.voters, |it| {
            it.peer == vote.peer && it.generation == Some(vote.generation) && it.has(slot)
        })
    }

    /// Makes a peer the preferred voter of the next round, if its votes could spare a quorum the later ones.
    #[cold]
    fn ask_for_set(&mut self, id: QuorumId, peer: PeerId) {
        let quorum = &self.quorums[id.0];
        if quorum.is_majority(&self.voters, |it| it.peer == peer)
            && let Some(id) = quorum.voters().find(|it| self.voters[*it].peer == peer)
        {
            let voter = &mut self.voters[id];
            voter.gives_votes = true;
            // A peer that does not answer must not be preferred again and again.
            if !voter.is_awaited() && !self.chosen.contains(&id) {
                self.chosen.push(id);
            }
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
        self.note_time(now);
        let quorum = &mut self.quorums[id.0];
        if quorum.waits.is_empty() {
            if quorum.majorities.is_empty() {
                self.verdicts.push_back((ticket, true));
                return false;
            }
            quorum.restart_timer(now);
            self.due = Some(self.due.map_or(quorum.ask_at, |it| it.min(quorum.ask_at)));
            self.busy.push(id);
        }
        quorum.waits.push_back(Wait {
            round: self.round,
            ticket,
            slot,
            may_use_lease,
        });
        if quorum.need < Need::Majority {
            self.want(id, Need::Majority, now);
        }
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
                let to = moves.get(&wait.slot).filter(|it| **it != Some(*id));
                moved.extend(to.map(|to| (*wait, *to)));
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
                slot,
                ticket,
                may_use_lease,
                ..
            },
            to,
        ) in moved
        {
            match to {
                None => self.verdicts.push_back((ticket, false)),
                // A later read could use the lease, and must not overtake this one.
                Some(to) if may_use_lease && self.use_lease(to, slot, now) => {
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
                wants_generation: voter.gives_votes,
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
            .map(|it| it.slot)
            .collect()
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.busy.is_empty()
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
                    self.verdicts.push_back((wait.ticket, true));
                    end(wait.slot);
                    continue;
                }
                // The voter may have a later term for the slot, or no membership. The next round asks it for the term,
                // and asks the other voters, which may still confirm the read.
                if wait.round <= voter.answered && !voter.has(wait.slot) {
                    has_missed = true;
                    self.missed.entry(id).or_default().insert(wait.slot);
                }
                kept += 1;
            }
            if has_advanced && !quorum.waits.is_empty() {
                quorum.restart_timer(now);
            }
            if has_missed {
                self.want(self.busy[at], Need::Others, now);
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
