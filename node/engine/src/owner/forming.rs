//! The time in which a ring forms: this host is a member, and knows of others that are about to join.
//! The copies do no background work meanwhile, because the ring names this host for too many slots.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::chord::RoutingView;
use proto::peer::NodeName;

use super::settling::{FORMING_MAX, VIEW_PAUSE, WAIT_MAX};

#[derive(Debug)]
pub(super) struct Forming {
    /// The hosts that no view has named yet. In a large ring some stay here, although they have joined.
    absent: BTreeSet<NodeName>,
    since: Duration,
    /// When the neighbours or the expected hosts last changed.
    changed_at: Duration,
}

impl Forming {
    pub(super) const fn new(now: Duration) -> Self {
        Self {
            absent: BTreeSet::new(),
            since: now,
            changed_at: now,
        }
    }

    pub(super) fn expect(&mut self, hosts: &BTreeSet<NodeName>, now: Duration) {
        self.changed_at = now;
        self.absent.extend(hosts.iter().cloned());
    }

    /// Notes a view with other neighbours than the one before.
    pub(super) fn handle_view(&mut self, view: &RoutingView, now: Duration) {
        self.changed_at = now;
        self.absent
            .retain(|host| view.hops.iter().all(|hop| hop.name() != host));
    }

    pub(super) fn ends_at(&self) -> Duration {
        // The longer the ring has been changing, the likelier is another change.
        let pause = match self.absent.is_empty() {
            true => (self.changed_at.saturating_sub(self.since) / 2).clamp(VIEW_PAUSE, WAIT_MAX),
            false => WAIT_MAX,
        };
        (self.changed_at + pause).min(self.since + FORMING_MAX)
    }
}

#[cfg(test)]
mod tests {
    use proto::peer::{Peer, RingParams};

    use super::*;

    #[test]
    fn a_ring_has_formed_when_all_hosts_have_joined_or_none_comes_any_more() {
        let params = RingParams {
            ring: "forming".into(),
            successors: 4,
            virtual_nodes_max: 1,
            value_max: 1,
        };
        let hosts = ["a:1", "b:1"].map(|it| NodeName::parse(it).unwrap());
        let (mut forming, ms) = (Forming::new(Duration::ZERO), Duration::from_millis);
        forming.expect(&hosts.clone().into(), Duration::ZERO);
        assert_eq!(forming.ends_at(), WAIT_MAX);
        let mut ends_after = |host: usize, at| {
            let hops = Vec::from_iter(Peer::derive(&params, &hosts[host], 0));
            forming.handle_view(&RoutingView::new(1, Vec::new(), hops), at);
            forming.ends_at()
        };
        assert_eq!(ends_after(0, ms(100)), ms(100) + WAIT_MAX);
        assert_eq!(ends_after(1, ms(200)), ms(200) + VIEW_PAUSE);
        assert_eq!(ends_after(1, ms(14_000)), FORMING_MAX);
    }
}
