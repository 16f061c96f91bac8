//! Confirms reads: an answer for which the owner has written nothing waits until a majority has said,
//! after the request arrived, that no other host serves the slot. This needs no clock and no disk.

use std::time::Duration;

use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use smallvec::SmallVec;

use super::outbox::Outbox;
use super::route::{PeerId, Route};

/// The requests of one slot that wait for a majority.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Reads {
    /// The ticket of each, and the first round of probes after it, in their order.
    waiting: SmallVec<[(u32, u64); 1]>,
    /// The last round that was sent, and the last one that each peer has confirmed.
    probed: u64,
    confirmed: SmallVec<[(PeerId, u64); 2]>,
    /// When the first of them began to wait, or when the one before it was confirmed.
    since: Duration,
}

impl Reads {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Asks the hosts that count, unless the slot is among the probes of this turn.
    #[inline]
    pub(crate) fn add(
        &mut self,
        ticket: u32,
        slot: Slot,
        route: &Route,
        outbox: &mut Outbox,
        now: Duration,
    ) {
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
    pub(crate) fn probe(&mut self, slot: Slot, route: &Route, outbox: &mut Outbox) {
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
    pub(crate) fn confirm(&mut self, peer: PeerId, round: u64) {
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
    pub(crate) fn answer(&mut self, route: &Route, outbox: &mut Outbox) -> bool {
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

    /// This host stops serving, so no wait can be confirmed.
    pub(crate) fn close(self, outbox: &mut Outbox) {
        let ended = self.waiting.into_iter().map(|(ticket, _)| (ticket, false));
        outbox.prober.verdicts.extend(ended);
    }

    pub(crate) fn waiting_since(&self) -> Option<Duration> {
        (!self.is_empty()).then_some(self.since)
    }

    /// Whether a peer has not confirmed a request that has waited since `since` or longer.
    pub(crate) fn is_silent(&self, peer: Option<PeerId>, since: Duration) -> bool {
        let first = self.waiting.first().filter(|_| self.since <= since);
        first.is_some_and(|(_, round)| peer.is_none_or(|it| !self.has_confirmed(it, *round)))
    }

    /// Gives the requests their full time again.
    pub(crate) const fn extend_wait(&mut self, now: Duration) {
        self.since = now;
    }
}
