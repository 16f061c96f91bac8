//! Detours: the way to an owner that the named host cannot reach. They are a fallback for open rings
//! and old peers, which have no tunnels.
//!
//! A host takes over the arcs of another one that it cannot reach, if these lie between two of its
//! own. Replicas that still reach the owner refuse its claims. So the claimant passes its
//! requests to such a replica, which passes them to the owner. The same arcs may hide a third
//! host, which the claimant reaches itself.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

/// For slots with refused claims: the next host on the way, and until when that holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Detours(BTreeMap<Slot, (NodeName, Duration)>);

impl Detours {
    pub(crate) fn get(&self, slot: Slot, now: Duration) -> Option<&NodeName> {
        let (host, until) = self.0.get(&slot)?;
        (now < *until).then_some(host)
    }

    pub(crate) fn set(&mut self, slot: Slot, host: &NodeName, now: Duration) {
        self.0.insert(slot, (host.clone(), now + LIFETIME));
    }

    /// The way of a slot does not lead through this host any more.
    pub(crate) fn end(&mut self, slot: Slot, host: &NodeName) {
        if self.0.get(&slot).is_some_and(|(it, _)| it == host) {
            self.0.remove(&slot);
        }
    }

    pub(crate) fn lose(&mut self, host: &NodeName) {
        self.0.retain(|_, (it, _)| it != host);
    }
}

/// Longer than the pause between two claims.
const LIFETIME: Duration = Duration::from_secs(2);
