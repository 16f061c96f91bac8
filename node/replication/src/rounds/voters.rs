//! The shards of peers that can confirm reads, each with its newest answer and its open probes.
//!
//! A voter's answer confirms only the slots in its set, because another host may have claimed the others
//! (docs/design/reads.md#rounds).

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};
use std::time::Duration;

use proto::message::round::RoundAnswer;
use proto::planted::{self, Shortcut};
use proto::slot::{Slot, SlotSet};

use super::promises::PROMISE_TIME;
use super::votes::Vote;
use crate::stream::route::PeerId;
use crate::unhashed::Unhashed;

/// The owner uses a promise for so long from its probe.
pub(super) const LEASE_TIME: Duration = Duration::from_millis(40);

// The owner's clock may be slow by a twelfth while that of the peer is fast by a twelfth.
const _: () = assert!(LEASE_TIME.as_micros() * 13 < PROMISE_TIME.as_micros() * 11);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Voters {
    pub(super) all: Vec<Voter>,
    ids: BTreeMap<(PeerId, u8), VoterId>,
    shards: BTreeMap<PeerId, u8>,
    /// The [`Vote::host`] of each peer that gives votes.
    hosts: BTreeMap<PeerId, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct VoterId(pub(super) usize);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Voter {
    pub(super) peer: PeerId,
    pub(super) shard: u8,
    /// The round of the newest answer.
    pub(super) answered: u64,
    /// The version of `slots`. Each probe names it, so that the peer sends the set only after a change.
    pub(super) epoch: Option<u64>,
    /// The slots for which the peer has confirmed this shard's terms.
    slots: SlotSet,
    /// The generation of the peer in which `slots` holds. It is a vote for the reads that arrived before the probe left,
    /// and an equal vote for later reads is as good as a new answer.
    pub(super) vote: Option<Vote>,
    /// The peer's entry in [`Voters::hosts`], which spares each probe and each answer a search.
    pub(super) host: Option<u64>,
    /// The number of quorums that it belongs to.
    pub(super) quorums: Unhashed<usize>,
    pub(super) leased_until: Duration,
    /// The last probe, and those without an answer.
    pub(super) asked: Probe,
    open: VecDeque<Probe>,
    /// The estimate falls at once, and rises slowly.
    pub(super) round_trip: Duration,
    pub(super) shortest_trip: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Probe {
    pub(super) round: u64,
    /// The probe has not left before this time. A lease counts from here and not from the answer, because a slow answer
    /// would let the lease outlast the peer's promise.
    pub(super) at: Duration,
    pub(super) wants_promise: bool,
}

impl Voters {
    /// The shard of a peer that has a slot.
    pub(super) fn of(&mut self, peer: PeerId, slot: Slot) -> VoterId {
        let shard = slot.shard(self.shards(peer));
        *self.ids.entry((peer, shard)).or_insert_with(|| {
            self.all.push(Voter {
                peer,
                shard,
                host: self.hosts.get(&peer).copied(),
                ..Voter::default()
            });
            VoterId(self.all.len() - 1)
        })
    }

    pub(super) fn find(&self, peer: PeerId, shard: u8) -> Option<VoterId> {
        self.ids.get(&(peer, shard)).copied()
    }

    fn of_peer(&mut self, peer: PeerId) -> impl Iterator<Item = &mut Voter> {
        self.all.iter_mut().filter(move |it| it.peer == peer)
    }

    /// The number of a peer's shards, or 0 if that is not known.
    pub(super) fn shards(&self, peer: PeerId) -> u8 {
        self.shards.get(&peer).copied().unwrap_or_default()
    }

    pub(super) fn gives_votes(&self, peer: PeerId) -> bool {
        self.hosts.contains_key(&peer)
    }

    /// A new link carries none of the open probes, and may lead to another process while the former one still votes.
    /// `host` is the [`Vote::host`] of the peer, if it gives votes on this link.
    pub(super) fn handle_new_link(&mut self, peer: PeerId, host: Option<u64>) {
        match host {
            Some(host) => self.hosts.insert(peer, host),
            None => self.hosts.remove(&peer),
        };
        for voter in self.of_peer(peer) {
            voter.open.clear();
            (voter.vote, voter.host) = (None, host);
        }
    }

    /// Forgets all probes and answers of a peer, which has so many shards from now on.
    pub(super) fn reset(&mut self, peer: PeerId, shards: u8) {
        self.shards.insert(peer, shards);
        for voter in self.of_peer(peer) {
            *voter = Voter {
                peer,
                shard: voter.shard,
                host: voter.host,
                quorums: voter.quorums,
                ..Voter::default()
            };
        }
    }
}

impl Index<VoterId> for Voters {
    type Output = Voter;

    #[inline]
    fn index(&self, id: VoterId) -> &Voter {
        &self.all[id.0]
    }
}

impl IndexMut<VoterId> for Voters {
    #[inline]
    fn index_mut(&mut self, id: VoterId) -> &mut Voter {
        &mut self.all[id.0]
    }
}

impl Voter {
    /// Whether its newest answer has this slot.
    #[inline]
    pub(super) fn has(&self, slot: Slot) -> bool {
        self.slots.contains(slot) || planted::takes(Shortcut::AnyAnswerConfirms)
    }

    pub(super) fn is_awaited(&self) -> bool {
        !self.open.is_empty()
    }

    /// The time that its next answer will probably take.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        let waited = self.open.front().map(|it| now.saturating_sub(it.at));
        self.round_trip.max(waited.unwrap_or_default())
    }

    pub(super) fn ask(&mut self, probe: Probe) {
        if self.open.len() == OPEN_PROBES_MAX {
            self.open.pop_back();
        }
        self.open.push_back(probe);
        self.asked = probe;
    }

    /// Returns false if a later answer has overtaken this one, or its set is not known.
    pub(super) fn take_answer(&mut self, answer: RoundAnswer, now: Duration) -> bool {
        // An older set could bring back a slot that another host has claimed since.
        let is_late =
            answer.round < self.answered && !planted::takes(Shortcut::LateAnswerReplacesSet);
        if is_late || answer.slots.is_none() && answer.epoch != self.epoch {
            return false;
        }
        self.answered = self.answered.max(answer.round);
        self.epoch = answer.epoch;
        let vote = self.host.zip(answer.generation);
        self.vote = vote.map(|(host, generation)| Vote { host, generation });
        if let Some(slots) = answer.slots {
            self.slots = slots;
        }
        let probe = self.end_probes(answer.round, now);
        self.leased_until = match probe.filter(|it| it.wants_promise && answer.has_promised) {
            Some(_) if planted::takes(Shortcut::LeaseFromAnswer) => now + LEASE_TIME,
            Some(probe) => probe.at + LEASE_TIME,
            None => Duration::ZERO,
        };
        true
    }

    /// Expects no answers up to this round. Returns the probe of that round, if it was open.
    fn end_probes(&mut self, round: u64, now: Duration) -> Option<Probe> {
        let ended = self.open.partition_point(|it| it.round <= round);
        let probe = self
            .open
            .drain(..ended)
            .next_back()
            .filter(|it| it.round == round)?;
        let sample = now.saturating_sub(probe.at);
        (self.round_trip, self.shortest_trip) = match self.round_trip {
            Duration::ZERO => (sample, sample),
            usual => (
                sample.min((usual * 3 + sample) / 4),
                sample.min(self.shortest_trip),
            ),
        };
        Some(probe)
    }

    /// Ends the lease, and those that the open probes would bring. The next probe frees the peer from its promises, so
    /// an answer that is still on its way must not begin a lease.
    pub(super) fn end_lease(&mut self) {
        self.leased_until = Duration::ZERO;
        self.open.iter_mut().for_each(|it| it.wants_promise = false);
    }
}

/// Beyond this, each probe replaces the newest one. The answer to a replaced probe still confirms reads, but brings no lease.
const OPEN_PROBES_MAX: usize = 256;
