//! The probes of all slots on their way to other hosts. Those of a turn share one frame for each core
//! of each replica.

use std::collections::VecDeque;

use proto::mark::Term;
use proto::message::probe::Probes;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;

use super::route::PeerId;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Prober {
    /// The number of the probes that have not left yet. Only an answer with this number or a later one
    /// can confirm a request that arrives now.
    round: u64,
    /// These probes, each list with its peer and that peer's core.
    unsent: Vec<(PeerId, u16, Probes)>,
    /// Whether some of them have left, so that the next one belongs to a new round.
    has_sent: bool,
    /// The peers that owe answers, each with the last round that it was sent.
    awaited: Vec<(PeerId, u64)>,
    /// The tickets of the requests that wait no longer, each with whether it is confirmed.
    pub(crate) verdicts: VecDeque<(u32, bool)>,
}

impl Prober {
    /// Begins at a random number, so that an answer to an earlier process confirms nothing.
    pub(crate) fn seed(&mut self, random: u64) {
        self.round = self.round.max(random >> 1);
    }

    /// The round of a probe that is added now.
    #[inline]
    pub(crate) fn round(&mut self) -> u64 {
        self.round += u64::from(
            std::mem::take(&mut self.has_sent) && !planted::takes(Shortcut::ProbeNumberReused),
        );
        self.round
    }

    /// Adds a probe for a peer with so many cores. If their number is not known, the slot gets a frame
    /// of its own.
    #[inline]
    pub(crate) fn push(&mut self, peer: PeerId, cores: u8, slot: Slot, term: Term) {
        let core = if cores == 0 {
            slot.number()
        } else {
            slot.core(cores).into()
        };
        match self
            .unsent
            .iter_mut()
            .find(|it| (it.0, it.1) == (peer, core))
        {
            Some((.., probes)) => probes.slots.push((slot, term)),
            None => {
                let (round, slots) = (self.round, vec![(slot, term)]);
                self.unsent.push((peer, core, Probes { round, slots }));
            }
        }
    }

    /// The next frame. Take all of them before the next [`Prober::push`].
    pub(crate) fn pop(&mut self) -> Option<(PeerId, Probes)> {
        let (peer, _, probes) = self.unsent.pop()?;
        self.give_up(peer);
        self.awaited.push((peer, self.round));
        self.has_sent = true;
        Some((peer, probes))
    }

    /// Notes an answer. Returns whether probes with its number can have been sent.
    pub(crate) fn note_answer(&mut self, peer: PeerId, round: u64) -> bool {
        self.awaited.retain(|it| *it != (peer, round));
        round < self.round + u64::from(self.has_sent)
    }

    /// Expects no answers of a peer to the probes so far.
    pub(crate) fn give_up(&mut self, peer: PeerId) {
        self.awaited.retain(|it| it.0 != peer);
    }

    pub(crate) fn awaited(&self) -> impl Iterator<Item = PeerId> {
        self.awaited.iter().map(|it| it.0)
    }
}
