//! The other hosts, as the copies know them. The copies go on without those that have no path, make
//! no progress or refuse records.
//!
//! A host is *lost* for all slots if it is in the field `lost`, and *refusing* only for single slots. [`Reach::is_away`]
//! covers both. The slots route their writes by it, so that a write does not wait for a host that will not store it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

use super::refusals::Refusals;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Reach {
    /// Hosts that could not be reached. From time to time one slot tries again.
    lost: BTreeSet<NodeName>,
    /// For each such host without a link: the slots that have asked them since the last attempt failed.
    askers: Unhashed<BTreeMap<NodeName, BTreeSet<Slot>>>,
    /// Grows with each change of `lost`.
    /// A new value voids the cached routes of all slots, so `Host::void_routes` raises it too.
    pub(crate) route_version: Unhashed<u64>,
    /// Hosts that have refused records of a slot. They keep their other slots.
    refusing: BTreeMap<NodeName, Refusals>,
    pub(crate) retry_at: Option<Duration>,
    /// When other hosts last answered any request.
    heard_at: Unhashed<BTreeMap<NodeName, Duration>>,
}

impl Reach {
    /// Whether a host is out of reach, or stores no records of this slot.
    pub(crate) fn is_away(&self, slot: Slot, host: &NodeName) -> bool {
        self.is_lost(host) || self.is_refusing(slot, host)
    }

    pub(crate) fn is_refusing(&self, slot: Slot, host: &NodeName) -> bool {
        self.refusing.get(host).is_some_and(|it| it.contains(slot))
    }

    pub(crate) fn is_lost(&self, host: &NodeName) -> bool {
        self.lost.contains(host)
    }

    /// A host cannot be reached. Returns when to try again.
    pub(crate) fn lose(&mut self, host: &NodeName, now: Duration) -> Duration {
        self.route_version.0 += u64::from(self.lost.insert(host.clone()));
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
        self.refusing.entry(host.clone()).or_default().insert(slot);
        self.retry_at.get_or_insert(now + RETRY);
    }

    /// A host has answered a new claim of a slot, so its earlier refusal no longer counts.
    pub(crate) fn end_refusal(&mut self, slot: Slot, host: &NodeName) {
        if let Some(refusals) = self.refusing.get_mut(host) {
            refusals.remove(slot);
            if refusals.is_empty() {
                self.refusing.remove(host);
            }
        }
    }

    /// A host has sent something. Returns whether it was lost before.
    pub(crate) fn hear(&mut self, host: &NodeName) -> bool {
        self.askers.0.remove(host);
        self.forget(host)
    }

    /// Stops trying a host, and returns whether it was lost. Its askers are still noted, or the next failed
    /// send to it would cost a pass over all slots.
    pub(crate) fn forget(&mut self, host: &NodeName) -> bool {
        if self.askers.0.len() > ASKED_HOSTS_MAX {
            self.askers.0.remove(host);
        }
        let was_lost = self.lost.remove(host);
        self.route_version.0 += u64::from(was_lost);
        was_lost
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

    /// The lost hosts to try again, and the slots whose refusals have ended, if it is time to do so.
    /// Each host has its own pace, because one may have recovered while another still refuses.
    pub(crate) fn take_retries(&mut self, now: Duration) -> (Vec<NodeName>, Vec<Slot>) {
        if self.retry_at.is_none_or(|at| at > now) {
            return Default::default();
        }
        let retried = self
            .refusing
            .values_mut()
            .flat_map(Refusals::take_wave)
            .collect();
        self.refusing.retain(|_, refusals| !refusals.is_empty());
        self.retry_at = (!self.lost.is_empty() || !self.refusing.is_empty()).then_some(now + RETRY);
        (self.lost.iter().cloned().collect(), retried)
    }
}

/// The askers of hosts that never return are kept for at most so many hosts.
const ASKED_HOSTS_MAX: usize = 1_024;

/// The time until a host reminds another one that has to serve now, or looks again whether its claim is
/// still to come. It is also that between two questions of a leaving host whether another one has its records.
pub(crate) const HAND_OVER_PAUSE: Duration = Duration::from_millis(100);

/// The time between attempts to reach a host, and between reminders.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// The time between two questions whether a missing host is back, or whether a host has room.
pub(crate) const RECHECK_PAUSE: Duration = Duration::from_millis(400);
/// The least time between two runs of the timers.
pub(crate) const TIMER_PAUSE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    /// Two hosts have refused so many slots. `refuses` tells for a second, a host and a slot whether the
    /// host refuses it then. Returns the attempts at each host in each of six seconds.
    fn attempts(slots: usize, refuses: fn(u32, usize, u16) -> bool) -> [[usize; 6]; 2] {
        let hosts = ["a:1", "b:1"].map(|name| NodeName::parse(name).unwrap());
        let (mut reach, mut attempts) = (Reach::default(), [[0; 6]; 2]);
        for second in 0..6 {
            for (index, host) in hosts.iter().enumerate() {
                for slot in Slot::all().take(slots) {
                    if second == 0 || refuses(second, index, slot.number()) {
                        reach.refuse(slot, host, RETRY * second);
                    }
                }
            }
            let before = reach.clone();
            let retried = BTreeSet::from_iter(reach.take_retries(RETRY * (second + 1)).1);
            for (host, attempts) in hosts.iter().zip(&mut attempts) {
                let has_tried = |slot: &&Slot| {
                    before.is_refusing(**slot, host) && !reach.is_refusing(**slot, host)
                };
                attempts[second as usize] = retried.iter().filter(has_tried).count();
            }
        }
        attempts
    }

    /// Regression: all hosts shared one pace, so a hanging disk kept a recovered host out of the majority.
    #[test]
    fn a_host_that_still_refuses_does_not_slow_the_retries_at_another() {
        let (slow, fast) = ([32; 6], [32, 32, 32, 768, 15_584, 0]);
        assert_eq!(
            attempts(16_384, |second, host, _| second < 3 || host == 0),
            [slow, fast]
        );
        assert_eq!(
            attempts(16_384, |second, host, _| second < 3 || host == 1),
            [fast, slow]
        );
    }

    #[test]
    fn a_relapse_slows_the_retries_again() {
        let both = attempts(2_000, |second, _, _| second > 1);
        assert_eq!(both, [[32, 768, 32, 32, 32, 32]; 2]);
    }

    #[test]
    fn slots_that_are_always_refused_do_not_hold_up_the_others() {
        let both = attempts(2_000, |_, _, slot| slot % 10 == 0);
        assert_eq!(both, [[32, 768, 1_280, 32, 32, 32]; 2]);
    }
}
