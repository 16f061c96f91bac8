//! Which of the other hosts answer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

use super::context::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Reach {
    /// Hosts that could not be reached. From time to time one slot tries again.
    away: BTreeSet<NodeName>,
    /// For those of them without a link: the slots that have asked them since the last attempt failed.
    askers: Unhashed<BTreeMap<NodeName, BTreeSet<Slot>>>,
    /// Grows with each change of `away`.
    epoch: Unhashed<u64>,
    /// Hosts that have refused records of a slot. They keep their other slots.
    refusing: BTreeSet<(Slot, NodeName)>,
    /// The last of these that was tried again, and whether any has refused since.
    retried: Option<(Slot, NodeName)>,
    has_refused: bool,
    /// Hosts that have not answered since their links ended, each with the time of its first request
    /// since then.
    undialled: BTreeMap<NodeName, Option<Duration>>,
    retry_at: Option<Duration>,
    /// Hosts that were silent at the last look.
    suspects: BTreeSet<NodeName>,
    /// When other hosts last answered any request.
    heard_at: Unhashed<BTreeMap<NodeName, Duration>>,
    /// When other hosts last answered one of this host's claims.
    answered_at: BTreeMap<NodeName, Duration>,
    /// When another host last claimed a slot that this one served.
    claimed_at: Option<Duration>,
}

impl Reach {
    /// Whether a host is out of reach, or stores no records of this slot.
    pub(super) fn is_away(&self, slot: Slot, host: &NodeName) -> bool {
        self.is_lost(host) || self.is_refusing(slot, host)
    }

    pub(super) fn is_refusing(&self, slot: Slot, host: &NodeName) -> bool {
        !self.refusing.is_empty() && self.refusing.contains(&(slot, host.clone()))
    }

    pub(super) fn is_lost(&self, host: &NodeName) -> bool {
        self.away.contains(host)
    }

    /// A host cannot be reached. Returns when to try again.
    pub(super) fn lose(&mut self, host: &NodeName, now: Duration) -> Duration {
        self.epoch.0 += u64::from(self.away.insert(host.clone()));
        self.heard_at.0.remove(host);

        *self.retry_at.get_or_insert(now + RETRY)
    }

    pub(super) fn note_ask(&mut self, host: &NodeName, slot: Slot) {
        if let Some(slots) = self.askers.0.get_mut(host) {
            slots.insert(slot);
        }
    }

    /// There is no link to a host. If that is no news, returns the slots that have asked it meanwhile.
    pub(super) fn take_askers(&mut self, host: &NodeName) -> Option<BTreeSet<Slot>> {
        self.askers.0.insert(host.clone(), BTreeSet::new())
    }

    /// A host is in reach and cannot store records. It counts as away until the next attempt.
    pub(super) fn refuse(&mut self, slot: Slot, host: &NodeName, now: Duration) {
        self.refusing.insert((slot, host.clone()));
        self.has_refused = true;
        self.retry_at.get_or_insert(now + RETRY);
    }

    /// A host has sent something. Returns whether it was away before.
    pub(super) fn hear(&mut self, host: &NodeName) -> bool {
        let was_away = self.away.remove(host);
        self.askers.0.remove(host);
        self.epoch.0 += u64::from(was_away);
        was_away
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.epoch.0
    }

    pub(super) fn note_link_ended(&mut self, host: &NodeName, now: Duration) {
        if self.undialled.len() >= UNDIALLED_MAX {
            self.undialled.clear();
        }
        self.undialled
            .entry(host.clone())
            .or_default()
            .take_if(|since| now >= *since + RETURN_TIME * 4);
    }

    pub(super) fn note_request(&mut self, host: &NodeName, now: Duration) {
        if let Some(since) = self.undialled.get_mut(host) {
            since.get_or_insert(now);
        }
    }

    pub(super) fn note_answer(&mut self, host: &NodeName, now: Duration) {
        self.undialled.remove(host);
        match self.heard_at.0.get_mut(host) {
            Some(at) => *at = now,
            None => drop(self.heard_at.0.insert(host.clone(), now)),
        }
    }

    /// Whether a host has answered any request after this time.
    pub(super) fn has_answered(&self, host: &NodeName, since: Duration) -> bool {
        self.heard_at.0.get(host).is_some_and(|at| *at > since)
    }

    /// Whether a host has just come back. The shell may not dial it yet, which must not pass for its
    /// death.
    pub(super) fn is_returning(&self, host: &NodeName, now: Duration) -> bool {
        self.undialled
            .get(host)
            .copied()
            .flatten()
            .is_some_and(|since| now < since + RETURN_TIME)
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

    /// The lost hosts to try again, and the slots whose refusals have ended, if it is time to do so.
    /// While hosts go on to refuse, only some slots take their turn: each attempt sends records.
    pub(super) fn take_retries(&mut self, now: Duration) -> (Vec<NodeName>, Vec<Slot>) {
        if self.retry_at.is_none_or(|at| at > now) {
            return Default::default();
        }
        let most = if std::mem::take(&mut self.has_refused) {
            RETRIED_SLOTS
        } else {
            usize::MAX
        };
        let (later, earlier): (Vec<_>, Vec<_>) = self
            .refusing
            .iter()
            .partition(|it| Some(*it) > self.retried.as_ref());
        let retried: Vec<_> = later
            .into_iter()
            .chain(earlier)
            .take(most)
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

    /// A host should have no copy, so that it does not matter whether it is away.
    pub(super) fn forget(&mut self, host: &NodeName) {
        self.hear(host);
    }
}

/// The time until a host reminds another one that has to serve now, and between two questions of a
/// leaving host whether another one has its records.
pub(super) const HAND_OVER_PAUSE: Duration = Duration::from_millis(100);

/// The time between attempts to reach a host, and between reminders.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The least time between two looks at all slots for what is due.
pub(super) const LOOK_PAUSE: Duration = Duration::from_millis(20);
const RETRIED_SLOTS: usize = 128;
/// The longest pause of the shell after a dial that found no listener.
const RETURN_TIME: Duration = Duration::from_secs(1);
const UNDIALLED_MAX: usize = 4_096;
