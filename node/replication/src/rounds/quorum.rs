//! The reads that wait for the same majorities, and the choice of the voters that are asked for them.
//!
//! A *voter* is the shard of a peer that has a slot's copy. A *quorum* has the voters of one group, or of two groups
//! during a change, and all slots with these voters share it. `is_majority` and `Wait::is_confirmed_by` guard
//! against stale reads. The choice of voters only affects how long a read waits, and how many probes it costs.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use smallvec::SmallVec;

use super::voters::{LEASE_TIME, Voter, VoterId, Voters};
use crate::stream::route::PeerId;

/// For each group whose majority has to confirm a read: the voters that count, and how many it takes besides this
/// host. That number is never 0.
pub(super) type Majorities = Vec<(Vec<VoterId>, usize)>;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Quorum {
    pub(super) majorities: Majorities,
    /// Whether any one voter is enough, as in a group of three.
    pub(super) needs_one: bool,
    /// In the order of their rounds.
    pub(super) waits: VecDeque<Wait>,
    pub(super) need: Need,
    /// A read from a lease renews it from this time on.
    pub(super) renew_at: Duration,
    /// When the first read in `waits` became the first.
    pub(super) since: Duration,
    /// When all voters are asked, unless that read is confirmed before.
    pub(super) ask_at: Duration,
    /// The longest round trip among the voters that were chosen last.
    round_trip: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Wait {
    /// The first round that leaves after the read has arrived.
    pub(super) round: u64,
    pub(super) ticket: u32,
    /// A read batch has no slot, because it waits only for the votes in the answers.
    pub(super) slot: Option<Slot>,
    pub(super) may_use_lease: bool,
}

/// The voters that the next round has to ask. Of two needs, the later variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(super) enum Need {
    #[default]
    Nothing,
    /// A majority, to renew a lease. A voter that was asked within half a lease, perhaps for another quorum, counts
    /// without a new probe.
    Renewal,
    /// A majority, for a read batch. A near voter gets one probe at a time, so that the next one serves more reads.
    Votes,
    Majority,
    /// All that have got no probe since the last read arrived, because an answer has lacked a slot.
    Others,
    /// Even those that were asked already, because a read is late.
    All,
}

/// A voter that could be asked. The least ones are, so the fields are in the order of their weight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    is_far: bool,
    /// A voter that is asked anyway costs no probe.
    costs_probe: bool,
    /// A voter that gets a frame anyway costs no packet.
    costs_packet: bool,
    /// A voter of many quorums probably serves the next read batches too.
    quorums: Reverse<usize>,
    delay: Duration,
    id: VoterId,
}

impl Quorum {
    pub(super) fn new(majorities: Majorities) -> Self {
        Self {
            needs_one: matches!(majorities[..], [(_, 1)]),
            majorities,
            ..Self::default()
        }
    }

    /// The voters of all groups. A voter of two groups comes twice.
    pub(super) fn voters(&self) -> impl Iterator<Item = VoterId> {
        self.majorities.iter().flat_map(|(ids, _)| ids).copied()
    }

    /// Whether this host and the voters for which `has` returns true are a majority of each group.
    #[inline(always)]
    pub(super) fn is_majority(&self, voters: &Voters, has: impl Fn(&Voter) -> bool) -> bool {
        // Each read comes here, and the compiler does not inline `all` with such a closure.
        'groups: for (ids, needed) in &self.majorities {
            let mut lacking = *needed;
            for id in ids {
                lacking -= usize::from(has(&voters[*id]));
                if lacking == 0 {
                    continue 'groups;
                }
            }
            if !(planted::takes(Shortcut::RemovedPeerCounts) && voters.all.iter().any(&has)) {
                return false;
            }
        }
        true
    }

    /// Call this when another read has become the first one, so that it gets the full time to wait.
    pub(super) fn restart_timer(&mut self, now: Duration) {
        self.since = now;
        self.ask_at =
            now + (self.round_trip * PATIENCE_ROUND_TRIPS).clamp(PATIENCE_MIN, PATIENCE_MAX);
    }

    /// Adds the voters that this quorum needs to those that are `chosen` for the next round.
    pub(super) fn choose(
        &mut self,
        voters: &Voters,
        chosen: &mut Vec<VoterId>,
        gets_frame: impl Fn(PeerId) -> bool,
        now: Duration,
    ) {
        let need = std::mem::take(&mut self.need);
        let last = self.waits.back().map_or(0, |it| it.round);
        if self.waits.is_empty() && need != Need::Renewal {
            return;
        }
        let mut renewed_at = now;
        self.round_trip = Duration::ZERO;
        for (ids, needed) in &self.majorities {
            let nearest = ids.iter().map(|it| voters[*it].delay(now)).min();
            let near = nearest.unwrap_or_default() * 2 + NEAR_TIME;
            let needs_no_probe = |it: &Voter| match need {
                Need::Renewal => now < it.asked.at + LEASE_TIME / 2,
                Need::Votes => {
                    it.asked.round >= last || it.is_awaited() && it.shortest_trip < NEAR_TIME
                }
                _ => false,
            };
            let mut ranked = SmallVec::<[_; 4]>::from_iter(ids.iter().map(|&id| {
                let (voter, delay) = (&voters[id], voters[id].delay(now));
                Candidate {
                    is_far: delay > near,
                    costs_probe: !chosen.contains(&id) && !needs_no_probe(voter),
                    costs_packet: !gets_frame(voter.peer),
                    quorums: Reverse(voter.quorums.0 * usize::from(need == Need::Votes)),
                    delay,
                    id,
                }
            }));
            ranked.sort_unstable();
            for (place, &Candidate { id, .. }) in ranked.iter().enumerate() {
                let (voter, is_needed) = (&voters[id], place < *needed);
                if is_needed {
                    self.round_trip = self.round_trip.max(voter.round_trip);
                }
                let is_due = match need {
                    Need::All => true,
                    Need::Others => voter.asked.round < last,
                    _ if is_needed && needs_no_probe(voter) => {
                        renewed_at = renewed_at.min(voter.asked.at);
                        false
                    }
                    // Only a probe corrects the estimate of a round trip. So a near voter that was slow for a moment is
                    // tried again from time to time, or it would never get its place back.
                    _ => {
                        is_needed
                            || voter.shortest_trip * 2 + NEAR_TIME < self.round_trip
                                && voter.asked.at + RETRIAL_PAUSE <= now
                    }
                };
                if is_due && !chosen.contains(&id) {
                    chosen.push(id);
                }
            }
        }
        // The lease ends with the oldest probe on which it rests, so the next renewal counts from that one.
        self.renew_at = renewed_at + LEASE_TIME / 2;
    }
}

impl Wait {
    /// Whether a voter had helped no later owner of the slot when the read arrived. The proof is its answer to a probe
    /// that left after the read, or a promise that still binds it.
    #[inline]
    pub(super) fn is_confirmed_by(&self, voter: &Voter, now: Duration) -> bool {
        let is_recent =
            voter.answered >= self.round || self.may_use_lease && now < voter.leased_until;
        (is_recent || planted::takes(Shortcut::OldProbeConfirms)) && !self.is_lacking_in(voter)
    }

    #[inline]
    pub(super) fn is_lacking_in(&self, voter: &Voter) -> bool {
        self.slot.is_some_and(|slot| !voter.has(slot))
    }
}

/// All voters are asked when a read has waited for so many round trips, within these bounds. A
/// shorter timer would wake a shard more often than its reads do.
const PATIENCE_ROUND_TRIPS: u32 = 4;
const PATIENCE_MIN: Duration = Duration::from_millis(10);
const PATIENCE_MAX: Duration = Duration::from_millis(200);

/// A voter is near if its delay exceeds twice that of the nearest one by at most this time.
const NEAR_TIME: Duration = Duration::from_millis(1);
/// The least time between two probes that only measure the round trip of a voter again.
const RETRIAL_PAUSE: Duration = Duration::from_secs(1);
