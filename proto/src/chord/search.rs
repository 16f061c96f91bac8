//! Lookups at their origin: starts them, repeats them after silence or failure, and ends them by
//! their deadline.

use std::time::Duration;

use crate::id::Id;
use crate::kademlia::Converged;
use crate::message::{FindSuccessor, Found, LookupFailure, LookupMode, RequestId, Route};
use crate::peer::{NodeName, Peer};
use crate::time::Now;

use super::LookupFound;
use super::bounds::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN};
use super::forward::Way;
use super::iterative::Trail;
use super::overlay::{Waiter, last_step};
use super::router::{Router, RouterOutput};

#[derive(Clone, Debug)]
pub(super) struct Search {
    ticket: u64,
    pub(super) target: Id,
    mode: LookupMode,
    pub(super) via: Option<NodeName>,
    deadline: Duration,
    /// When the lookup is repeated or ended.
    due: Duration,
    /// When it began, or when the ring last changed.
    began: Duration,
    /// The hops and timeouts of the attempts that have failed.
    spent: Route,
    /// Whether the last attempt is on its way, so that the end of `patience` counts as a timeout.
    is_awaited: bool,
    /// The time for the result of the next attempt. It doubles with each one.
    patience: Duration,
    failure: Option<LookupFailure>,
    pub(super) trail: Trail,
    /// The lookup by XOR that it waits for.
    converging: Option<RequestId>,
    /// A node for each round of the last such lookup, and the number of nodes that did not answer.
    rounds: (Vec<Peer>, usize),
}

impl Search {
    pub(super) fn new(
        ticket: u64,
        target: Id,
        mode: LookupMode,
        via: Option<NodeName>,
        deadline: Duration,
        now: Duration,
    ) -> Self {
        Self {
            ticket,
            target,
            mode,
            via,
            deadline,
            due: now,
            began: now,
            spent: Route::default(),
            is_awaited: false,
            patience: FIRST_PATIENCE,
            failure: None,
            trail: Trail::default(),
            converging: None,
            rounds: Default::default(),
        }
    }
}

impl Router {
    pub(super) fn begin_search(&mut self, search: Search, now: Duration) {
        let lookup = self.ids.issue();
        let patience = if self.config.retry {
            now + FIRST_PATIENCE
        } else {
            search.deadline
        };
        self.searches.insert(lookup, search);
        self.set_search_timer(lookup, patience);
        self.attempt(lookup, now);
    }

    pub(super) fn search_found(&mut self, found: Found) {
        let Some(search) = self.end_search(found.lookup) else {
            return;
        };
        let is_foreign = *found.owner.name() != self.config.name;
        if search.via.is_none() && is_foreign {
            let after = found.predecessor.as_ref().unwrap_or(&found.owner).id();
            self.arcs.insert(after, found.owner.clone());
        }
        let (rounds, silent) = search.rounds;
        let mut route = search.spent;
        route.count(found.hops, found.timeouts);
        route.count(rounds.len(), silent);
        let result = Ok(LookupFound {
            owner: found.owner,
            predecessor: found.predecessor,
            route,
            path: found
                .path
                .map(|path| [rounds, path].concat())
                .unwrap_or_default(),
        });
        let ticket = search.ticket;
        self.push(RouterOutput::Done { ticket, result });
    }

    /// Handles a failed attempt with its hops and timeouts. A lookup that starts at a given node (`via`) ends with it. Any
    /// other is repeated until its deadline, to give the ring time to repair itself.
    pub(super) fn search_failed(
        &mut self,
        lookup: RequestId,
        reason: LookupFailure,
        (hops, timeouts): (usize, usize),
        now: Duration,
    ) {
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        let (rounds, silent) = std::mem::take(&mut search.rounds);
        search.spent.count(hops + rounds.len(), timeouts + silent);
        search.is_awaited = false;
        let is_outside = !self.view.is_serving() || !self.config.retry;
        if search.via.is_some() || is_outside || search.deadline <= now {
            return self.fail_search(lookup, reason);
        }
        search.failure = Some(reason);
        // The messages get through, so the next attempt needs no more time.
        search.patience = search.patience.min(FIRST_PATIENCE / 2);
        // No event tells the origin that a distant arc has an owner again, so the pause adds only a part to its wait.
        let pause = now.saturating_sub(search.began) / 4 + self.lateness;
        self.set_search_timer(lookup, now + pause.clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX));
    }

    /// Repeats the lookups that have failed, because the ring has changed since. If `paths_changed`,
    /// repeats all, because their messages may be lost.
    pub fn retry_lookups(&mut self, paths_changed: bool, now: Now) {
        let mut repeated = Vec::new();
        for (lookup, search) in &mut self.searches {
            if search.failure.is_some() || paths_changed && search.via.is_none() {
                (search.began, search.is_awaited) = (now.mono, false);
                // The owner answers on a path of its own, which may be replaced a little later.
                search.patience = match paths_changed {
                    true => NEW_PATH_PATIENCE / 2,
                    false => search.patience.min(FIRST_PATIENCE),
                };
                repeated.push(*lookup);
            }
        }
        for lookup in repeated {
            self.set_search_timer(lookup, now.mono);
        }
    }

    pub(super) fn search_timeout(&mut self, lookup: RequestId, now: Duration) {
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        if search.deadline <= now {
            let reason = search.failure.unwrap_or(LookupFailure::Deadline);
            return self.fail_search(lookup, reason);
        }
        let is_lost = std::mem::take(&mut search.is_awaited);
        search.spent.count(0_u8, is_lost);
        search.patience = (search.patience * 2).min(FIRST_PATIENCE * 16);
        let patience = search.patience;
        self.set_search_timer(lookup, now + patience);
        self.attempt(lookup, now);
    }

    fn attempt(&mut self, lookup: RequestId, now: Duration) {
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        // These have timeouts of their own, and a new attempt would lose their count of hops.
        if search.converging.is_some() || search.trail.is_waiting() {
            return;
        }
        if search.via.is_none()
            && self.view.is_serving()
            && self.view.owner_of(&search.target).is_none()
        {
            search.converging = self
                .overlay
                .converge(Waiter::Search(lookup), search.target, now);
        }
        match search.converging {
            Some(_) => self.drain_overlay(now),
            None => self.seek_owner(lookup, None, now),
        }
    }

    pub(super) fn search_converged(
        &mut self,
        lookup: RequestId,
        converged: Converged,
        now: Duration,
    ) {
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        let silent = converged
            .queries
            .iter()
            .filter(|it| it.has_answered == Some(false))
            .count();
        (search.converging, search.rounds) = (None, (converged.path.clone(), silent));
        let Search {
            ticket,
            target,
            mode,
            patience,
            ..
        } = *search;
        let usable = converged
            .closest
            .iter()
            .filter(|it| !self.is_suspect(it.name(), now));
        let first = last_step(&self.view, &target, usable)
            .filter(|it| **it != self.origin)
            .cloned();
        if let Some(reports) = self
            .overlay
            .reports()
            .filter(|_| mode == LookupMode::Traced)
        {
            reports.push_back((ticket, converged));
        }
        if self.config.retry {
            self.set_search_timer(lookup, now + patience);
        }
        self.seek_owner(lookup, first, now);
    }

    /// Follows the ring to the owner, beginning with `first` if that is known to be near.
    fn seek_owner(&mut self, lookup: RequestId, first: Option<Peer>, now: Duration) {
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        let is_traced = search.mode.is_traced();
        // The view may have changed since the last attempt, so that this node now owns the
        // position.
        if let Some(own) = self
            .view
            .owner_of(&search.target)
            .filter(|_| search.via.is_none())
        {
            let found = Found {
                lookup,
                owner: own.me.clone(),
                predecessor: own.predecessor.clone(),
                hops: 0,
                timeouts: 0,
                path: is_traced.then(|| vec![own.me.clone()]),
            };
            return self.search_found(found);
        }
        if search.mode == LookupMode::Iterative {
            return self.first_step(lookup, first, now);
        }
        search.is_awaited = true;
        let find = FindSuccessor {
            target: search.target,
            origin: self.origin.clone(),
            lookup,
            hops: 0,
            timeouts: 0,
            path: is_traced.then(Vec::new),
        };
        if let Some(via) = search.via.clone() {
            return self.force(find, &via, now);
        }
        if !self.view.is_serving() {
            return self.fail_search(lookup, LookupFailure::NotMember);
        }

        match first {
            Some(hop) => _ = self.send_hop(Way::new(find), hop, now),
            None => self.forward(Way::new(find), now),
        }
    }

    fn set_search_timer(&mut self, lookup: RequestId, at: Duration) {
        if let Some(search) = self.searches.get_mut(&lookup) {
            self.timers.remove(&(search.due, lookup));
            search.due = at.min(search.deadline);
            self.timers.insert((search.due, lookup));
        }
    }

    fn fail_search(&mut self, lookup: RequestId, reason: LookupFailure) {
        if let Some(search) = self.end_search(lookup) {
            let (ticket, result) = (search.ticket, Err(reason));
            self.push(RouterOutput::Done { ticket, result });
        }
    }

    fn end_search(&mut self, lookup: RequestId) -> Option<Search> {
        let search = self.searches.remove(&lookup)?;
        self.timers.remove(&(search.due, lookup));
        self.drop_steps(&search.trail);
        self.overlay.cancel(search.converging);
        Some(search)
    }
}

/// How long an origin waits for the result before it sends the lookup again; doubled with each
/// attempt.
const FIRST_PATIENCE: Duration = Duration::from_millis(1000);
/// The same after the path to a peer has changed.
const NEW_PATH_PATIENCE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::chord::sample::{params, sorted_peers};
    use crate::chord::{OwnMember, RouterConfig, RoutingView};
    use crate::message::{Message, RequestIds};

    /// The view of the first member in a ring of these members.
    fn view(peers: &[Peer]) -> Arc<RoutingView> {
        let others = peers[1..].to_vec();
        let own = OwnMember {
            me: peers[0].clone(),
            predecessor: others.last().cloned(),
            successors: others.clone(),
            serving: true,
        };
        Arc::new(RoutingView::new(1, vec![own], others))
    }

    fn router(peers: &[Peer]) -> Router {
        let config = RouterConfig::new(params(3), peers[0].name().clone());
        let mut router = Router::new(config, RequestIds::new(0, 2, 0), 1);
        router.set_view(view(peers));
        router
    }

    /// Regression: a write went to the former owner, and ended as unknown because that host had stalled.
    #[test]
    fn a_new_neighbour_ends_the_cached_arc_that_it_splits() {
        let peers = sorted_peers(&params(3), 4);
        let mut router = router(&[0, 2, 3].map(|it| peers[it].clone()));
        router.arcs.insert(peers[0].id(), peers[2].clone());
        router.arcs.insert(peers[2].id(), peers[3].clone());
        assert_eq!(router.cached(&peers[1].id()), Some(&peers[2]));
        router.set_view(view(&peers));
        assert_eq!(router.cached(&peers[1].id()), None);
        assert_eq!(router.cached(&peers[3].id()), Some(&peers[3]));
    }

    /// Regression: an iterative lookup never asks its own node, and ran until its deadline.
    #[test]
    fn a_lookup_ends_when_its_origin_has_become_the_owner() {
        for mode in [LookupMode::Recursive, LookupMode::Iterative] {
            let peers = sorted_peers(&params(3), 2);
            let (mut router, now) = (router(&peers), Now::default());
            router.lookup(1, peers[1].id(), mode, None, Duration::from_secs(5), now);
            router.handle_unreachable(peers[1].name(), now);
            router.set_view(view(&peers[..1]));
            router.retry_lookups(true, now);
            router.handle_timeout(now);
            let owner = std::iter::from_fn(|| router.poll_output()).find_map(|it| match it {
                RouterOutput::Done { result, .. } => Some(result.unwrap().owner),
                _ => None,
            });
            assert_eq!(owner.as_ref(), Some(&peers[0]), "{mode:?}");
        }
    }

    /// The milliseconds at which a lookup is sent within its first 1.5 s, if no result comes.
    fn attempts(paths_changed: bool) -> Vec<u128> {
        let peers = sorted_peers(&params(3), 2);
        let mut router = router(&peers);
        let (mut now, mut sent) = (Now::default(), Vec::new());
        let deadline = Duration::from_secs(5);
        router.lookup(1, peers[1].id(), LookupMode::Recursive, None, deadline, now);
        router.retry_lookups(paths_changed, now);
        while now.mono <= Duration::from_millis(1_500) {
            router.handle_timeout(now);
            while let Some(RouterOutput::Ask { to, request, .. }) = router.poll_output() {
                sent.push(now.mono.as_millis());
                router
                    .handle_answer(request, &to, &Message::HopAck, now)
                    .unwrap();
            }
            now.mono = router.poll_timeout().unwrap();
        }
        sent
    }

    /// Regression: the owner's answer was lost on its old path, and the next attempt came after 2 s.
    #[test]
    fn a_lookup_is_repeated_sooner_after_a_change_of_paths() {
        assert_eq!(attempts(false), [0, 1_000]);
        assert_eq!(attempts(true), [0, 0, 100, 300, 700, 1_500]);
    }
}
