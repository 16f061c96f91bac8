//! Keeps a slot available while a broken link makes two hosts claim it. A *detour* names the next host on the way to
//! the slot's owner. It is the fallback for open rings, which have no tunnels.
//!
//! Say that B cannot reach the owner A. B drops A from its ring, so it gets requests for A's slots, and claims them.
//! The replica C still reaches A, and refuses these claims. After repeated refusals B notes a detour to C, and C has
//! noted one to A. So B passes its requests to C, which passes them to A.
//!
//! The arcs that B has taken over may also hide a third host, which serves a slot and which B reaches. If that host
//! answers B's offer of its copy, B's detour leads straight to it.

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

    /// Ends the detour of a slot if it leads through this host, which has now accepted a claim.
    pub(crate) fn end(&mut self, slot: Slot, host: &NodeName) {
        if self.0.get(&slot).is_some_and(|(it, _)| it == host) {
            self.0.remove(&slot);
        }
    }

    /// Ends all detours through a host that is out of reach.
    pub(crate) fn lose(&mut self, host: &NodeName) {
        self.0.retain(|_, (it, _)| it != host);
    }
}

/// Each refused claim renews a detour, so this is longer than the longest pause between two claims.
const LIFETIME: Duration = Duration::from_secs(2);
