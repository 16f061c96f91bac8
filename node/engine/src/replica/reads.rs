//! Confirms reads: an answer for which the owner has written nothing waits until a majority has said,
//! after the request arrived, that no other host serves the slot. This needs no clock and no disk.

use std::time::Duration;

use proto::message::copies::Reply;
use proto::message::group::GroupReply;
use proto::message::probe::{Confirmed, Probes};
use proto::message::{ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;
use smallvec::SmallVec;

use super::message::NO_ROUND;
use super::outbox::Outbox;
use super::route::Route;
use super::senders::PeerId;
use super::{Copies, Replica};

/// The requests of one slot that wait for a majority.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Reads {
    /// The ticket of each, and the first round of probes after it, in their order.
    waiting: SmallVec<[(u32, u64); 1]>,
    /// The last round that was sent, and the last one that each peer has confirmed.
    probed: u64,
    confirmed: SmallVec<[(PeerId, u64); 2]>,
    /// When the first of them began to wait, or when the one before it was confirmed.
    since: Duration,
}

impl Reads {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Asks the hosts that count, unless the slot is among the probes of this turn.
    #[inline]
    fn add(&mut self, ticket: u32, slot: Slot, route: &Route, outbox: &mut Outbox, now: Duration) {
        let round = outbox.prober.round();
        if self.is_empty() {
            self.since = now;
        }
        self.waiting.push((ticket, round));
        if self.probed != round || self.waiting.len() == 1 {
            self.probe(slot, route, outbox);
        }
    }

    /// Asks the hosts that count, if any request waits. A later probe confirms all earlier requests.
    #[inline]
    pub(super) fn probe(&mut self, slot: Slot, route: &Route, outbox: &mut Outbox) {
        let Some((term, _)) = route.mandate.filter(|_| !self.is_empty()) else {
            return;
        };
        self.probed = outbox.prober.round();
        for peer in route.majorities.iter().flat_map(|(peers, _)| peers) {
            outbox
                .prober
                .push(*peer, outbox.senders.cores(*peer), slot, term);
        }
    }

    #[inline]
    fn confirm(&mut self, peer: PeerId, round: u64) {
        match self.confirmed.iter_mut().find(|it| it.0 == peer) {
            Some((_, last)) => *last = round.max(*last),
            None => self.confirmed.push((peer, round)),
        }
    }

    fn has_confirmed(&self, peer: PeerId, round: u64) -> bool {
        self.confirmed
            .iter()
            .any(|it| it.0 == peer && (it.1 >= round || planted::takes(Shortcut::OldProbeConfirms)))
    }

    /// Ends the waits that a majority has confirmed. Returns whether there were any.
    #[inline]
    pub(super) fn answer(&mut self, route: &Route, outbox: &mut Outbox) -> bool {
        let is_confirmed = |round| route.is_majority(|it| self.has_confirmed(*it, round));
        let count = self
            .waiting
            .iter()
            .take_while(|it| is_confirmed(it.1))
            .count();
        let ended = self
            .waiting
            .drain(..count)
            .map(|(ticket, _)| (ticket, true));
        outbox.prober.verdicts.extend(ended);
        if self.is_empty() {
            *self = Self::default();
        }
        count > 0
    }

    /// This host stops to serve, so no wait can be confirmed.
    pub(super) fn close(self, outbox: &mut Outbox) {
        let ended = self.waiting.into_iter().map(|(ticket, _)| (ticket, false));
        outbox.prober.verdicts.extend(ended);
    }

    pub(super) fn waiting_since(&self) -> Option<Duration> {
        (!self.is_empty()).then_some(self.since)
    }

    /// Whether a peer has not confirmed a request that has waited since `since` or longer.
    pub(super) fn is_silent(&self, peer: Option<PeerId>, since: Duration) -> bool {
        let first = self.waiting.first().filter(|_| self.since <= since);
        first.is_some_and(|(_, round)| peer.is_none_or(|it| !self.has_confirmed(it, *round)))
    }

    /// Gives the requests their full time again.
    pub(super) const fn extend_wait(&mut self, now: Duration) {
        self.since = now;
    }
}

impl Replica {
    /// Whether the answers of a slot that this host serves have to be confirmed.
    #[inline]
    #[must_use]
    pub const fn confirms(&self) -> bool {
        self.host.keeps_ranks()
    }

    /// Lets a request on a slot that this host serves wait for a majority. It ends with the same
    /// `ticket` in [`Replica::poll_verdict`].
    #[inline]
    pub fn confirm_read(&mut self, slot: Slot, ticket: u32, copies: &impl Copies, now: Now) {
        let state = self.slots.get_mut(slot);
        state.route(slot, &mut self.host);
        let (reads, route) = state.stream.reads();
        reads.add(ticket, slot, route, &mut self.host.outbox, now.mono);
        self.answer_writes(slot, copies.committed());
        self.expect(Some(now.mono + self.host.urgent_patience()));
    }

    /// The ticket of the next request that waits no longer, and whether it is confirmed.
    #[inline]
    pub fn poll_verdict(&mut self) -> Option<(u32, bool)> {
        self.host.outbox.prober.verdicts.pop_front()
    }

    /// The next probes, for the core of a host that has their first slot. That core passes them to
    /// [`Replica::handle_probes`]. Call this until it returns `None`.
    pub fn poll_probes(&mut self) -> Option<(&NodeName, Probes)> {
        let outbox = &mut self.host.outbox;
        let (peer, probes) = outbox.prober.pop()?;
        Some((outbox.senders.name(peer), probes))
    }

    /// Answers the probes of an owner, which passes the result to [`Replica::handle_confirmed`]. Its
    /// slots that have a later term here get that as their answer.
    pub fn handle_probes(
        &mut self,
        to: ReplyTo,
        probes: &Probes,
        copies: &impl Copies,
    ) -> Confirmed {
        let mut slots = Vec::with_capacity(probes.slots.len());
        for &(slot, term) in &probes.slots {
            let own = copies.standing(slot).term;
            if own == term {
                slots.push(slot);
            } else if own > term {
                let request =
                    RequestId::of(to.request.core(), to.request.tag(), slot.number(), NO_ROUND);
                let refusal = Reply::Group(GroupReply::Outdated(own));
                self.host.outbox.reply(ReplyTo { request, ..to }, refusal);
            }
        }
        let round = probes.round;
        Confirmed { round, slots }
    }

    /// Handles a holder's answer to probes.
    pub fn handle_confirmed(
        &mut self,
        from: &NodeName,
        confirmed: &Confirmed,
        copies: &mut impl Copies,
        now: Now,
    ) {
        self.host.reach.note_answer(from, now.mono);
        let peer = self.host.outbox.senders.id(from);
        if !self.host.outbox.prober.note_answer(peer, confirmed.round) {
            return;
        }
        for &slot in &confirmed.slots {
            if self.slots.writing.contains(slot) {
                let state = self.slots.get_mut(slot);
                state.route(slot, &mut self.host);
                let (reads, route) = state.stream.reads();
                reads.confirm(peer, confirmed.round);
                if reads.answer(route, &mut self.host.outbox) {
                    reads.extend_wait(now.mono);
                    self.answer_writes(slot, copies.committed());
                }
            }
        }
        self.after_answers(copies, now);
    }
}
