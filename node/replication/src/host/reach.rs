//! The other hosts, as the copies know them. The copies go on without those that have no path, make
//! no progress or refuse records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

use crate::fallback::Detours;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Reach {
    /// Hosts that could not be reached. From time to time one slot tries again.
    away: BTreeSet<NodeName>,
    /// For each such host without a link: the slots that have asked them since the last attempt failed.
    askers: Unhashed<BTreeMap<NodeName, BTreeSet<Slot>>>,
    /// Grows with each change of `away`.
    pub(crate) epoch: Unhashed<u64>,
    /// Hosts that have refused records of a slot. They keep their other slots.
    refusing: BTreeSet<(Slot, NodeName)>,
    /// The last refusal that was retried, and whether any host has refused since.
    retried: Option<(Slot, NodeName)>,
    has_refused: bool,
    /// The number of refusals that were retried last time.
    retried_count: usize,
    pub(crate) retry_at: Option<Duration>,
    /// When other hosts last answered any request.
    heard_at: Unhashed<BTreeMap<NodeName, Duration>>,
    /// The hosts that have lately claimed slots which this one served, and when they last did.
    claimed_at: BTreeMap<NodeName, Duration>,
    /// The deadlines of progress count on this time beyond `reach_timeout`.
    pub(crate) slack: Unhashed<Duration>,
    pub(crate) detours: Unhashed<Detours>,
    /// Hosts that have left the ring and may still hand over records.
    pub(crate) left: BTreeSet<NodeName>,
    /// Hosts that serve slots of this one. They may not be among the hosts after this one.
    pub(crate) reminding: BTreeSet<NodeName>,
}

impl Reach {
    /// Whether a host is out of reach, or stores no records of this slot.
    pub(crate) fn is_away(&self, slot: Slot, host: &NodeName) -> bool {
        self.is_lost(host) || self.is_refusing(slot, host)
    }

    pub(crate) fn is_refusing(&self, slot: Slot, host: &NodeName) -> bool {
        !self.refusing.is_empty() && self.refusing.contains(&(slot, host.clone()))
    }

    pub(crate) fn is_lost(&self, host: &NodeName) -> bool {
        self.away.contains(host)
    }

    /// A host cannot be reached. Returns when to try again.
    pub(crate) fn lose(&mut self, host: &NodeName, now: Duration) -> Duration {
        self.epoch.0 += u64::from(self.away.insert(host.clone()));
        self.heard_at.0.remove(host);

        *self.retry_at.get_or_insert(now + RETRY)
    }

    pub(crate) fn note_ask(&mut self, host: &NodeName, slot: Slot) {
        if let Some(slots) = self.askers.0.get_mut(host) {
            slots.insert(slot);
        }
    }

    /// There is no link to a host. If that is no news, returns the slots that have asked it meanwhile.
    pub(crate) fn take_askers(&mut self, host: &NodeName) -> Option<BTreeSet<Slot>> {
        self.askers.0.insert(host.clone(), BTreeSet::new())
    }

    /// A host is in reach and cannot store records. It counts as away until the next attempt.
    pub(crate) fn refuse(&mut self, slot: Slot, host: &NodeName, now: Duration) {
        self.refusing.insert((slot, host.clone()));
        self.has_refused = true;
        self.retry_at.get_or_insert(now + RETRY);
    }

    /// A host has answered a new claim of a slot, so its earlier refusal no longer counts.
    pub(crate) fn end_refusal(&mut self, slot: Slot, host: &NodeName) {
        if !self.refusing.is_empty() {
            self.refusing.remove(&(slot, host.clone()));
        }
    }

    /// A host has sent something. Returns whether it was away before.
    pub(crate) fn hear(&mut self, host: &NodeName) -> bool {
        let was_away = self.away.remove(host);
        self.askers.0.remove(host);
        self.epoch.0 += u64::from(was_away);
        was_away
    }

    pub(crate) fn note_answer(&mut self, host: &NodeName, now: Duration) {
        match self.heard_at.0.get_mut(host) {
            Some(at) => *at = now,
            None => drop(self.heard_at.0.insert(host.clone(), now)),
        }
    }

    /// Whether a host has answered any request after this time.
    pub(crate) fn has_answered(&self, host: &NodeName, since: Duration) -> bool {
        self.heard_at.0.get(host).is_some_and(|at| *at > since)
    }

    /// Another host has claimed a slot that this one served.
    pub(crate) fn note_claim(&mut self, by: &NodeName, now: Duration) {
        self.claimed_at.retain(|_, at| now < *at + RETRY);
        self.claimed_at.insert(by.clone(), now);
    }

    /// Whether another host takes over slots of this one, and claims the next ones soon.
    pub(crate) fn is_being_claimed(&self, now: Duration) -> bool {
        self.claimed_at.values().any(|at| now < *at + RETRY)
    }

    /// Whether this host has lately claimed a slot that the local one served.
    pub(crate) fn is_claiming(&self, host: &NodeName, now: Duration) -> bool {
        self.claimed_at
            .get(host)
            .is_some_and(|at| now < *at + RETRY)
    }

    /// The lost hosts to try again, and the slots whose refusals have ended, if it is time to do so.
    /// Each attempt sends records, so few slots take their turn, and more only if none is refused.
    pub(crate) fn take_retries(&mut self, now: Duration) -> (Vec<NodeName>, Vec<Slot>) {
        if self.retry_at.is_none_or(|at| at > now) {
            return Default::default();
        }
        self.retried_count = match std::mem::take(&mut self.has_refused) {
            true => RETRIED_SLOTS,
            false => (self.retried_count * RETRIED_GROWTH).clamp(RETRIED_SLOTS, u16::MAX.into()),
        };
        let (later, earlier): (Vec<_>, Vec<_>) = self
            .refusing
            .iter()
            .partition(|it| Some(*it) > self.retried.as_ref());
        let retried: Vec<_> = later
            .into_iter()
            .chain(earlier)
            .take(self.retried_count)
            .cloned()
            .collect();
        for refusal in &retried {
            self.refusing.remove(refusal);
        }
        self.retried = retried.last().cloned();
        self.retry_at = (!self.away.is_empty() || !self.refusing.is_empty()).then_some(now + RETRY);
        (
            self.away.iter().cloned().collect(),
            retried.into_iter().map(|(slot, _)| slot).collect(),
        )
    }
}

/// The time until a host reminds another one that has to serve now, and between two questions of a
/// leaving host whether another one has its records.
pub(crate) const HAND_OVER_PAUSE: Duration = Duration::from_millis(100);

/// The time between attempts to reach a host, and between reminders.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// The time between two questions whether a missing host is back, or whether a host has room.
pub(crate) const RECHECK_PAUSE: Duration = Duration::from_millis(400);
/// The least time between two runs of the timers.
pub(crate) const TIMER_PAUSE: Duration = Duration::from_millis(20);
const RETRIED_SLOTS: usize = 32;
const RETRIED_GROWTH: usize = 24;
