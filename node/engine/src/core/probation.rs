//! Leads requests past the hosts that are on probation, straight to their deputies.
//!
//! No message tells of a probation, so each core counts the stalls of its peers as they do themselves. A wrong
//! guess costs a hop and no more, because only a claim lets a host serve a slot.
//!
//! The slot map still names such a host. A cluster client flushes and scans the hosts in its map, and each of
//! them covers only the slots that the ring names it for.

use proto::peer::NodeName;
use replication::Probation;

use super::Core;

impl Core {
    /// A host that was given up as silent answers again.
    pub(super) fn note_stall(&mut self, host: &NodeName) {
        // A host that was cut off has given up all others, which have not stalled.
        if !self.replica().protocol().delegates_when_full() || self.view.hops.is_empty() {
            return;
        }
        let probation = self.probations.entry(host.clone()).or_default();
        probation.note_return(self.now.mono);
        if probation.until().is_some() {
            self.gateway.bypass(host);
            self.follow_bypasses();
        }
    }

    /// The process of a host has ended, and the next one begins without stalls.
    pub(super) fn forget_stalls(&mut self, host: &NodeName) {
        self.probations.remove(host);
        self.gateway.bypassed.remove(host);
        self.follow_bypasses();
    }

    /// This needs no timer of its own: the gateway ends a bypass as soon as the host serves a request itself.
    #[cold]
    pub(super) fn expire_probations(&mut self) {
        self.probations.retain(|host, probation| {
            if probation.expire(self.now.mono) {
                self.gateway.bypassed.remove(host);
            }
            *probation != Probation::default()
        });
        self.follow_bypasses();
    }

    fn follow_bypasses(&mut self) {
        if self.gateway.bypassed != self.owner.on_probation {
            // The own slots change, so new requests have to look for earlier ones in the gateway.
            self.gateway.handle_view(self.now);
            self.owner.deputise_for(self.gateway.bypassed.clone());
        }
    }
}
