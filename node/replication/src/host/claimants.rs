//! The other hosts that are taking over slots of this one, or are about to. They need no reminder meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;

use super::reach::RETRY;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Claimants {
    /// The hosts that have lately claimed slots which this one served, and when they last did.
    claimed_at: BTreeMap<NodeName, Duration>,
    /// After the ring has formed: until when the other hosts need no reminder to claim their slots.
    patient_until: Duration,
}

impl Claimants {
    /// Another host has claimed a slot that this one served.
    pub(crate) fn note_claim(&mut self, by: &NodeName, now: Duration) {
        self.claimed_at.retain(|_, at| now < *at + RETRY);
        self.claimed_at.insert(by.clone(), now);
        if self.expects_claims(now) {
            self.expect_claims(now);
        }
    }

    /// The ring has formed, and the other hosts notice that at about the same time.
    pub(crate) fn expect_claims(&mut self, now: Duration) {
        self.patient_until = now + RETRY * 2;
    }

    /// Whether the claims that follow the forming of the ring are still coming.
    pub(crate) fn expects_claims(&self, now: Duration) -> bool {
        now < self.patient_until
    }

    /// Whether another host takes over slots of this one, and claims the next ones soon.
    pub(crate) fn is_being_claimed(&self, now: Duration) -> bool {
        self.claimed_at.values().any(|at| now < *at + RETRY)
    }

    /// Whether another host has lately claimed a slot that this one served.
    pub(crate) fn is_claiming(&self, host: &NodeName, now: Duration) -> bool {
        self.claimed_at
            .get(host)
            .is_some_and(|at| now < *at + RETRY)
    }
}
