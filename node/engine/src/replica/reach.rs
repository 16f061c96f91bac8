//! Which of the other hosts answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::peer::NodeName;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Reach {
    /// Hosts that could not be reached. From time to time one slot tries again.
    away: BTreeSet<NodeName>,
    /// Those of them that are in reach and cannot store records.
    refusing: BTreeSet<NodeName>,
    /// Those of them that have sent nothing since.
    lost: BTreeSet<NodeName>,
    retry_at: Option<Duration>,
    /// Hosts that were silent at the last look.
    suspects: BTreeSet<NodeName>,
    /// When other hosts last answered one of this host's claims.
    answered_at: BTreeMap<NodeName, Duration>,
    /// When another host last claimed a slot that this one served.
    claimed_at: Option<Duration>,
}

impl Reach {
    pub(super) fn is_away(&self, host: &NodeName) -> bool {
        self.away.contains(host)
    }

    /// Whether a host is away for another reason than that it refuses records.
    pub(super) fn is_lost(&self, host: &NodeName) -> bool {
        self.lost.contains(host)
    }

    /// A host cannot be reached. Returns when to try again.
    pub(super) fn lose(&mut self, host: &NodeName, now: Duration) -> Duration {
        self.away.insert(host.clone());
        self.lost.insert(host.clone());
        *self.retry_at.get_or_insert(now + RETRY)
    }

    /// A host is in reach and cannot store records. It counts as away until the next attempt.
    /// Returns whether that is news.
    pub(super) fn refuse(&mut self, host: &NodeName, now: Duration) -> bool {
        self.lose(host, now);
        self.lost.remove(host);
        self.refusing.insert(host.clone())
    }

    /// A host has sent something. Returns whether it was away before.
    pub(super) fn hear(&mut self, host: &NodeName) -> bool {
        self.lost.remove(host);
        !self.refusing.contains(host) && self.away.remove(host)
    }

    /// A host has answered a claim.
    pub(super) fn note_claim_answered(&mut self, host: &NodeName, now: Duration) {
        self.answered_at.insert(host.clone(), now);
    }

    /// When a host last answered a claim.
    pub(super) fn claim_answered_at(&self, host: &NodeName) -> Option<Duration> {
        self.answered_at.get(host).copied()
    }

    /// Another host has claimed a slot that this one served.
    pub(super) fn note_claim(&mut self, now: Duration) {
        self.claimed_at = Some(now);
    }

    /// Whether another host takes over slots of this one, and claims the next ones soon.
    pub(super) fn is_being_claimed(&self, now: Duration) -> bool {
        self.claimed_at.is_some_and(|at| now < at + HAND_OVER_PAUSE)
    }

    /// This host has claimed all its slots.
    pub(super) fn end_claims(&mut self) {
        self.answered_at.clear();
    }

    /// Which of these silent hosts were silent at the last look, too. The answers of the others may
    /// have arrived while this core was busy, so they get another look.
    pub(super) fn still_silent(&mut self, silent: BTreeSet<NodeName>) -> BTreeSet<NodeName> {
        let (still, new) = silent
            .into_iter()
            .partition(|host| self.suspects.contains(host));
        self.suspects = new;
        still
    }

    pub(super) const fn retry_at(&self) -> Option<Duration> {
        self.retry_at
    }

    /// The hosts to try again, if it is time to do so.
    pub(super) fn take_retries(&mut self, now: Duration) -> Vec<NodeName> {
        if self.retry_at.is_none_or(|at| at > now) {
            return Vec::new();
        }
        self.refusing.clear();
        self.retry_at = (!self.away.is_empty()).then_some(now + RETRY);
        self.away.iter().cloned().collect()
    }

    /// A host should have no copy, so that it does not matter whether it is away.
    pub(super) fn forget(&mut self, host: &NodeName) {
        self.away.remove(host);
        self.lost.remove(host);
    }
}

/// The time until a host reminds another one that has to serve now, and between two questions of a
/// leaving host whether another one has its records.
pub(super) const HAND_OVER_PAUSE: Duration = Duration::from_millis(100);

/// The time between attempts to reach a host, and between reminders.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The least time between two looks at all slots for what is due.
pub(super) const LOOK_PAUSE: Duration = Duration::from_millis(20);
