//! The way of a read through its round, its lease or its vote, and the answers to the probes of other owners.
//!
//! Without one of these, an owner that has been replaced would answer with old values (docs/design/reads.md).
//!
//! A change of a slot's route or term only notes that its waiting reads have to move. So the methods call
//! `settle_reads` before they add or judge reads. Otherwise a former quorum could confirm a read, or a new read could
//! overtake one that waits.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::message::ReplyTo;
use proto::message::copies::Response;
use proto::message::round::{Confirmed, Probes, RoundAnswer, RoundProbe};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;

use super::Replica;
use crate::copies::Copies;
use crate::output::about_slot;
use crate::rounds::{Question, Votes};
use crate::stream::route::{PeerId, QuorumId};

impl Replica {
    /// Makes promises to the owners that ask for them, and reads from leases if it `uses_leases`. Call
    /// this before any input. The monotonic time of each input then has to count suspension, and to be
    /// read after the input was received.
    pub const fn trust_clock(&mut self, uses_leases: bool) {
        self.host.promises.is_allowed = true;
        self.host.rounds.uses_leases = uses_leases;
    }

    #[inline]
    pub const fn uses_leases(&self) -> bool {
        self.host.rounds.uses_leases
    }

    /// Whether only votes can cover a read: this shard uses no leases, and other hosts have copies.
    #[inline]
    pub fn needs_votes(&self) -> bool {
        let placement = &self.host.placement;
        !self.uses_leases() && placement.copies > 1 && placement.has_others()
    }

    /// Whether a lease or these votes cover a read of a slot, which then needs no round. This may make a round due.
    #[inline(always)]
    pub fn covers(&mut self, slot: Slot, votes: &Votes, now: Now) -> bool {
        self.may_cover(votes) && self.is_serving(slot) && {
            let quorum = self.read_quorum(slot);
            self.host.rounds.covers(quorum, slot, votes, now.mono)
        }
    }

    /// Whether [`Replica::covers`] would succeed, and change nothing. A visit from another shard needs this, because it
    /// cannot send a probe.
    #[inline]
    pub fn covers_quietly(&self, slot: Slot, votes: &Votes, now: Now) -> bool {
        let covers = |it| self.host.rounds.covers_quietly(it, slot, votes, now.mono);
        self.may_cover(votes) && self.settled_read_quorum(slot).is_some_and(covers)
    }

    /// Whether the votes that cover a read also prove that a key without a record is absent.
    pub fn covers_absence(&self, slot: Slot, votes: &Votes) -> bool {
        let covers = |it| self.host.rounds.covers_absence(it, slot, votes);
        self.settled_read_quorum(slot).is_some_and(covers)
    }

    /// Lets the next round of a slot that this host serves ask the hosts of these votes, which were too old for a read.
    /// Otherwise their later votes could be too.
    #[cold]
    pub fn prefer_voters(&mut self, slot: Slot, votes: &Votes) {
        let quorum = self.read_quorum(slot);
        self.host.rounds.ask_for_sets(quorum, votes);
    }

    /// Call this when expired values have left the store.
    pub fn handle_expiry(&mut self) {
        self.host.rounds.handle_expiry();
    }

    /// Call this when a request of this node's client has ended at another host, although this one serves its slot. The
    /// votes of the client's later reads may be older than the request's effect.
    pub fn void_votes(&mut self) {
        self.host.rounds.void_votes();
    }

    /// The quorum whose votes probably cover a read of a slot of any shard; `None` if there is none. The voters are
    /// the shards that have the slot `home`, which has to be the same in each call.
    #[inline(always)]
    pub fn batch_quorum(&mut self, slot: Slot, home: Slot) -> Option<QuorumId> {
        self.host.batch_quorum(slot, home)
    }

    /// Makes a read wait for the votes of a quorum that [`Replica::batch_quorum`] has just named. Returns the ticket of
    /// its read batch, which is either `new_ticket` or that of the quorum's last one. It ends in [`Replica::poll_votes`].
    #[inline]
    pub fn join_batch(&mut self, quorum: QuorumId, new_ticket: u32, now: Now) -> u32 {
        self.host.rounds.add_batch(quorum, new_ticket, now.mono)
    }

    /// Ends the waits of all read batches, which get no votes.
    pub fn end_batches(&mut self) {
        self.host.rounds.end_batches(None);
    }

    /// The ticket of the next read batch that waits no longer, and its votes.
    #[inline]
    pub fn poll_votes(&mut self) -> Option<(u32, Votes)> {
        self.host.rounds.voted.pop_front()
    }

    /// This spares most reads without a proof the look at their slot.
    #[inline(always)]
    fn may_cover(&self, votes: &Votes) -> bool {
        !votes.is_empty() || !self.needs_votes()
    }

    #[inline(always)]
    fn read_quorum(&mut self, slot: Slot) -> QuorumId {
        self.settle_reads();
        self.slots.routed(slot, &mut self.host).route().read_quorum
    }

    /// The [`Replica::read_quorum`] of a slot that this host serves, if that call would change nothing.
    #[inline(always)]
    fn settled_read_quorum(&self, slot: Slot) -> Option<QuorumId> {
        let route = self
            .slots
            .stream(slot)?
            .route_in(self.host.reach.route_version.0)?;
        (self.is_serving(slot) && !self.host.rounds.has_moves()).then_some(route.read_quorum)
    }

    /// Makes a request on a slot that this host serves wait for a majority, or for a lease if it
    /// `may_use_lease`. It ends with the same `ticket` in [`Replica::poll_verdict`].
    #[inline]
    pub fn join_round(&mut self, slot: Slot, ticket: u32, may_use_lease: bool, now: Now) {
        let quorum = self.read_quorum(slot);
        if (self.host.rounds).add(quorum, slot, ticket, may_use_lease, now.mono) {
            self.slots.routed(slot, &mut self.host).reads += 1;
        }
    }

    /// Call this after [`Replica::join_round`]. If too few hosts count for a majority, their
    /// comparisons must not wait for the pace or for credit.
    #[inline]
    pub fn hurry_read(&mut self, slot: Slot, copies: &mut impl Copies, now: Now) {
        if self.host.scheduler.is_waiting(slot)
            && !self
                .slots
                .routed(slot, &mut self.host)
                .route()
                .write_quorum
                .is_majority(|_| true)
        {
            self.step_hurried(slot, copies, now);
        }
    }

    /// The ticket of the next request that waits no longer, and whether it is confirmed.
    #[inline]
    pub fn poll_verdict(&mut self) -> Option<(u32, bool)> {
        self.settle_reads();
        self.host.rounds.verdicts.pop_front()
    }

    /// Whether the turn has to end with [`Replica::begin_round`].
    #[inline]
    pub fn wants_round(&self) -> bool {
        self.host.rounds.is_wanted()
    }

    /// Asks enough hosts for all reads so far, and prefers those that get a frame anyway. Call
    /// [`Replica::poll_question`] afterwards until it returns `None`.  A drained replica stays drained.
    pub fn begin_round(&mut self, gets_frame: impl Fn(&NodeName) -> bool) {
        self.settle_reads();
        let gets_frame = |peer| gets_frame(self.host.outbox.senders.name(peer));
        let term = |slot| {
            self.slots
                .get(slot)
                .expect("the shard has the slot")
                .leadership
                .term
        };
        self.host.rounds.send(gets_frame, term);
    }

    pub fn poll_question(&mut self) -> Option<(&NodeName, Question)> {
        let (peer, question) = self.host.rounds.questions.pop_front()?;
        Some((self.host.outbox.senders.name(peer), question))
    }

    /// Answers the probe of an owner on this one of so many shards. There are outputs or a new timeout
    /// only if [`Replica::delays_claims`].
    pub fn handle_round(
        &mut self,
        probe: &RoundProbe,
        (shard, shards): (u8, u8),
        copies: &mut impl Copies,
        now: Now,
    ) -> RoundAnswer {
        // A probe that asks for no promise ends the earlier ones, so claims that have waited for them may go on.
        let has_promised = self.host.promises.handle_probe(probe, now.mono);
        self.resume_claims(copies, now);
        // The epoch is the version of the set of slots, and the owner keeps its old set while the epoch is the same. So
        // no epoch of an earlier process or of another shard may recur, and the epochs begin at a random number.
        // The simulator's ties differ only in their low bytes, so the swap moves them far apart.
        let first = match planted::takes(Shortcut::EpochRestartsAtZero) {
            true => Some(0),
            false => self.host.rules.term(0).map(|it| it.tie.swap_bytes()),
        };
        let mut epoch = first.map(|it| it.wrapping_add(copies.epoch(probe.tie)));
        if planted::takes(Shortcut::OwnClaimKeepsEpoch) && !self.slots.serving.is_empty() {
            epoch = probe.epoch;
        }
        let is_news = epoch.is_none() || epoch != probe.epoch;
        let slots = is_news.then(|| copies.tied_slots(probe.tie, &self.slots.places.slots));
        RoundAnswer {
            round: probe.round,
            tie: probe.tie,
            shard,
            shards,
            epoch,
            slots,
            has_promised,
            generation: probe
                .wants_generation
                .then(|| copies.generation())
                .flatten(),
        }
    }

    /// Whether claims wait for the end of a promise.
    pub const fn delays_claims(&self) -> bool {
        self.host.promises.due.is_some()
    }

    /// Handles the result of [`Replica::handle_round`] on another host.
    pub fn handle_round_answer(
        &mut self,
        from: &NodeName,
        answer: RoundAnswer,
        copies: &mut impl Copies,
        now: Now,
    ) {
        // The answer concerns the terms of another shard, or of an earlier process.
        if answer.tie != self.host.rounds.tie {
            return;
        }
        self.host.reach.note_answer(from, now.mono);
        let peer = self.host.outbox.senders.id(from);
        // The witness of a tunnel may have named the shards of an earlier process.
        self.set_shards(peer, answer.shards);
        self.settle_reads();
        self.host
            .rounds
            .handle_answer(peer, answer, now.mono, |slot| self.slots.end_read(slot));
        self.after_answers(copies, now);
    }

    /// Tells an owner each of its slots that has a later term here. The owner passes the result to
    /// [`Replica::handle_confirmed`].
    pub fn handle_probes(
        &mut self,
        to: ReplyTo,
        probes: &Probes,
        copies: &impl Copies,
    ) -> Confirmed {
        for &(slot, term) in &probes.slots {
            let own = copies.hard_state(slot).term;
            if own > term {
                self.host
                    .outbox
                    .reply(about_slot(to, slot), Response::Outdated(own));
            }
        }
        let round = probes.round;
        Confirmed { round }
    }

    /// Notes that a replica has answered probes.
    pub fn handle_confirmed(&mut self, from: &NodeName, copies: &mut impl Copies, now: Now) {
        self.host.reach.note_answer(from, now.mono);
        self.settle_reads();
        self.after_answers(copies, now);
    }

    /// Returns the hosts that have missed the deadline for a read.
    pub(super) fn run_read_timers(
        &mut self,
        copies: &mut dyn Copies,
        now: Now,
    ) -> BTreeSet<NodeName> {
        self.resume_claims(copies, now);
        self.settle_reads();
        let stalled = self
            .host
            .rounds
            .handle_timeout(self.host.urgent_timeout(), now.mono);
        stalled
            .into_iter()
            .map(|it| self.host.outbox.senders.name(it).clone())
            .collect()
    }

    /// Other shards of a peer may have to confirm the reads from now on.
    #[inline]
    pub(super) fn set_shards(&mut self, peer: PeerId, shards: u8) {
        if self.host.rounds.shards(peer) != shards {
            self.reset_voters(peer, shards);
        }
    }

    #[cold]
    fn reset_voters(&mut self, peer: PeerId, shards: u8) {
        self.settle_reads();
        self.host.rounds.reset(peer, shards);
        self.host.void_routes();
        for slot in self.host.rounds.slots() {
            let stream = self.slots.routed(slot, &mut self.host);
            self.host
                .rounds
                .move_reads(slot, Some(stream.route().read_quorum));
        }
    }

    /// Moves the waiting reads to the present quorums of their slots, and refuses those whose terms have ended.
    #[inline]
    pub(super) fn settle_reads(&mut self) {
        if self.host.rounds.has_moves() {
            self.host.rounds.settle(|slot| self.slots.end_read(slot));
            // A hand-over or the departure may have waited for these reads.
            if !self.slots.drained.is_empty() || self.leaves_by.is_some() {
                self.timer_at = Some(Duration::ZERO);
            }
        }
    }

    fn resume_claims(&mut self, copies: &mut dyn Copies, now: Now) {
        if let Some(slots) = self.host.promises.take_due(now.mono) {
            self.step_each(slots, copies, now, |_, _| {});
        }
    }
}
