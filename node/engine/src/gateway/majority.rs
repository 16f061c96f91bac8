//! Decides whether this node may tell a client the owner of a position. Each side of a partition closes its own ring,
//! and the smaller one would name itself for the keys that the other one serves.
//!
//! A host is *outnumbered* while some of its slots have no owner, and its groups miss at least as many hosts as its
//! ring has. Its lookups then wait and fail like the reads of those slots. Churn does not outnumber a host, even if
//! it leaves single slots in doubt.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::message::{Failed, FailureCode};
use proto::peer::{NodeName, Peer};

use crate::owner::Owner;

#[derive(Default)]
pub(crate) struct Majority {
    /// In an open ring, strangers decide how many hosts there are.
    pub(crate) is_open: bool,
    /// The hosts of this shard's groups, and until when that list will do. It costs a pass over all slots.
    group_hosts: (Vec<NodeName>, Duration),
}

impl Majority {
    pub(crate) fn is_outnumbered(&mut self, own: &NodeName, owner: &Owner, now: Duration) -> bool {
        let replica = owner.replica();
        let is_settled = replica.serves_all_slots() && !replica.has_doubts();
        if is_settled || self.is_open || !replica.protocol().writes_need_majority() {
            return false;
        }
        if self.group_hosts.1 <= now {
            self.group_hosts = (owner.group_hosts(), now + LIST_AGE_MAX);
        }
        let present = BTreeSet::from_iter(owner.view.hops.iter().map(Peer::name).chain([own]));
        let missing = self.group_hosts.0.iter().filter(|it| !present.contains(it));
        // A slot in doubt misses a host, even if this one is in none of its groups.
        missing.count().max(replica.has_doubts().into()) >= present.len()
    }
}

/// The answer to the lookups of an outnumbered host.
pub(crate) fn refusal() -> Failed {
    Failed {
        code: FailureCode::TooFewHosts,
        reason: "this node reaches no majority of its ring, so owners are in doubt: use another node, or see `chordite ring`".into(),
    }
}

const LIST_AGE_MAX: Duration = Duration::from_secs(1);
