//! Derives the route of a slot from its machines.
//!
//! The route names the hosts that get a write (the *targets*), and those whose answers commit it. The slot's stream
//! caches it, so that a write need not consult the machines. `find_route` has to agree with every cached route that is
//! still valid. No host may count as having all writes unless it is a target.

use std::sync::Arc;

use proto::peer::NodeName;
use proto::slot::Slot;

use super::SlotState;
use crate::host::Host;
use crate::stream::Stream;
use crate::stream::route::{Peers, Route, WriteQuorum};

impl SlotState {
    /// Computes the route anew and caches it in the stream. Hosts that are no targets any more stop counting as in
    /// sync first, because the route must not rely on them.
    #[cold]
    pub(super) fn renew_route<'a>(
        &mut self,
        slot: Slot,
        stream: &'a mut Stream,
        host: &mut Host,
    ) -> &'a Route {
        // The slot may not have taken a step since the ring changed, and a former replica misses the next write.
        let targets = self.targets(slot, host);
        self.repair.keep_targets(&targets);
        if let Some(group) = self.leadership.group_mut() {
            group.keep_targets(&targets);
        }
        let route = self.find_route(slot, host);
        // `priming` remembers which peers have got the base of a delta. A peer that misses the next write loses it.
        self.priming
            .0
            .take_if(|it| !it.retain(|peer| route.targets.contains(peer)));
        stream.route.0.insert(host.outbox.share_route(route))
    }

    /// Whether a majority of the copies stays whole, whatever write it gets. Otherwise these could turn
    /// partial at a position that the owner's disk lacks, and after its crash no copy could be chosen.
    pub(crate) fn may_pipeline(&self, me: &NodeName) -> bool {
        let group = self.leadership.group();
        !self.leadership.protocol.checks_gaps()
            || group.is_none_or(|it| it.is_majority(me, |host| it.relies_on(host)))
    }

    pub(super) fn find_route(&self, slot: Slot, host: &mut Host) -> Route {
        let (targets, replicas) = (self.targets(slot, host), host.placement.replicas(slot));
        let group = self.leadership.group();
        // The quorum follows the ring's present protocol at once. Gaps are checked only if the claim had ranks, because
        // only a claim gives the copies theirs.
        let needs_majority = host.protocol().writes_need_majority();
        let owner_term = self.leadership.owner_term(0, host);
        let Host {
            outbox,
            rounds,
            reach,
            placement,
            config,
            ..
        } = host;
        let mut ids = |hosts: &[NodeName], is_meant: &dyn Fn(&NodeName) -> bool| -> Peers {
            hosts
                .iter()
                .filter(|it| is_meant(it))
                .map(|it| outbox.senders.id(it))
                .collect()
        };
        let may_be_live = |other: &NodeName| {
            !needs_majority && group.is_some_and(|it| it.write_targets().any(|it| it == other))
        };
        let is_there = |it: &NodeName| !reach.is_away(slot, it);
        let mut majorities = Vec::new();
        if let Some(group) = group.filter(|_| needs_majority) {
            for hosts in group.groups() {
                // `needed` counts only other hosts. The owner's own copy completes the majority if this group names it.
                let needed = hosts.len() / 2 + usize::from(!hosts.contains(&placement.name));
                majorities.push((ids(hosts, &|it| group.counts(it)), needed));
            }
        }
        let checks_gaps = self.leadership.protocol.checks_gaps();
        let relied_on =
            checks_gaps.then(|| ids(&targets, &|host| group.is_some_and(|it| it.relies_on(host))));
        let mut reached = ids(&replicas, &is_there);
        let has_majority =
            !needs_majority || group.is_some_and(|it| it.is_majority(&placement.name, is_there));
        // A host that is *away*, which means out of reach or refusing records, still gets the write if a gap would
        // do harm. Its comparison may be in progress, which leaves new writes to the stream. Without majorities, it may
        // believe that it gets every write, and tell a claimant so. With ranks, it may still count as in sync.
        let targets = ids(&targets, &|it| {
            is_there(it)
                || self.repair.session(it).is_some()
                || may_be_live(it)
                || checks_gaps && self.repair.is_in_sync(it)
        });
        let mut streams = Vec::from_iter(
            targets
                .iter()
                .map(|it| (*it, slot.shard(outbox.senders.shards(*it)))),
        );
        streams.sort_unstable();
        reached.sort_unstable();
        let has_hosts = has_majority && 1 + reached.len() >= config.write_quorum_min;
        let read_quorum = rounds.quorum(slot, &majorities);
        let write_quorum = Arc::new(WriteQuorum {
            route_version: reach.route_version.0,
            targets: streams,
            needed: config.write_quorum.min(1 + reached.len()),
            replicas: reached,
            majorities,
            // The gate drains when another host may own the slot. A write then needs the whole `write_quorum`, however
            // few hosts are in reach.
            hosts_min: if self.gate.is_draining() {
                config.write_quorum
            } else {
                config.write_quorum_min
            },
        });
        let is_spare = |spare| {
            let hosts = write_quorum.count(|peer| peer != spare);
            hosts.is_some_and(|it| it >= write_quorum.hosts_min)
        };
        Route {
            has_spare_target: targets.iter().all(is_spare),
            vnode: placement.vnode_number(slot),
            owner_term: owner_term.map(|it| (it.term, it.origin)),
            targets,
            has_hosts,
            may_pipeline: self.may_pipeline(&placement.name),
            read_quorum,
            write_quorum,
            is_closed: self.gate.is_closed(),
            relied_on,
            is_single: self.is_private() && !needs_majority && replicas.is_empty(),
            is_repairing: !self.repair.sessions.is_empty(),
        }
    }
}
