//! Leads requests past the hosts that are on probation, straight to their deputies.
//!
//! Such a host tells its peers itself, because in a large ring few of them notice a short stall. Outdated news
//! only delays requests, because only a claim lets a host serve a slot.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::message::peers::{Finding, Rumour};
use proto::peer::NodeName;
use replication::PROBATION;

use super::Core;
use super::mail::Mail;

impl Core {
    /// The hosts that leave their slots to deputies after repeated stalls. This one may be among them.
    #[must_use]
    pub fn hosts_on_probation(&self) -> BTreeSet<NodeName> {
        let own = self.replica().probation_end().map(|_| &self.config.name);
        self.probations.keys().chain(own).cloned().collect()
    }

    /// Tells the linked peers for which `is_meant` returns true if this host is on probation.
    pub(super) fn announce_probation(&mut self, is_meant: impl Fn(&NodeName) -> bool) {
        if let Some(end) = self.replica().probation_end() {
            self.peers
                .announce_probation(end.saturating_sub(self.now.mono), is_meant);
        }
    }

    /// A peer is on probation for the time that is `left`, which may be zero.
    pub(super) fn take_probation(&mut self, host: NodeName, left: Duration) {
        self.probations
            .insert(host, self.now.mono + left.min(PROBATION));
        self.follow_probations();
    }

    /// A peer has dialled, so it may be a new process. If it is still on probation, it says so on that link.
    pub(super) fn forget_probation(&mut self, host: &NodeName) {
        if self.probations.contains_key(host) {
            let finding = Finding::OnProbation(Duration::ZERO);
            self.mail_threads(|| {
                Mail::Rumour(Rumour {
                    host: host.clone(),
                    finding,
                })
            });
            self.take_probation(host.clone(), Duration::ZERO);
        }
    }

    /// Forgets the probations that have ended, and lets the requests pass the other hosts. That needs no timer
    /// of its own, because a shard that sends requests has timeouts several times a second.
    #[cold]
    pub(super) fn follow_probations(&mut self) {
        self.probations.retain(|_, end| *end > self.now.mono);
        if self.probations.keys().ne(&self.owner.on_probation) {
            let hosts = BTreeSet::from_iter(self.probations.keys().cloned());
            self.gateway.bypass(&hosts, self.now);
            self.owner.deputise_for(hosts);
        }
    }
}
