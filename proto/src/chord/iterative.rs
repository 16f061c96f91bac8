//! Iterative lookups, for audits: the origin asks every hop itself. `search` decides when an
//! attempt starts and when it is given up.

use std::time::Duration;

use crate::id::Id;
use crate::message::{
    Answer, FailureCode, Found, LookupFailure, Message, NextHop, NextHopAnswer, ReplyTo, RequestId,
};
use crate::peer::{NodeName, Peer};
use crate::time::Now;

use super::bounds::CLOSER_MAX;
use super::misbehaviour::{Misbehaviour, answers_for, speaks_for, unexpected};
use super::router::{Router, RouterOutput};
use super::view::Step;

/// The path of an iterative lookup so far, and the members it can ask next.
#[derive(Clone, Debug, Default)]
pub(super) struct Trail {
    /// Members that answered, in order.
    path: Vec<Peer>,
    /// Members that did not answer or refused.
    dead: Vec<Peer>,
    /// Members still to be asked, the next one last.
    frontier: Vec<Peer>,
    /// Length of `dead` when `frontier` was last filled anew.
    dead_before: usize,
    /// Steps that have no answer yet: one, and its hedges.
    steps: Vec<RequestId>,
    /// Steps that have timed out. A new link may only be slow, so the answer of an owner still counts.
    overdue: Vec<RequestId>,
}

impl Trail {
    pub(super) fn is_waiting(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Lets the next attempt ask the dead members again. Returns the hops and timeouts of this one.
    fn end_attempt(&mut self) -> (usize, usize) {
        (self.path.len(), std::mem::take(&mut self.dead).len())
    }
}

/// A step that has no answer yet.
#[derive(Clone, Debug)]
pub(super) struct Walk {
    pub(super) to: Peer,
    lookup: RequestId,
    pub(super) sent: Duration,
    /// The time of its timer.
    due: Duration,
    /// Its timeout, while the timer is that of a hedge.
    timeout: Option<Duration>,
    /// The length of the trail's path when it was sent.
    depth: usize,
    is_overdue: bool,
}

impl Router {
    /// Answers one step of another node's iterative lookup.
    pub fn handle_next_hop(&mut self, reply: ReplyTo, from: &NodeName, ask: &NextHop, _now: Now) {
        if !self.view.is_serving() {
            return self.refuse(reply, FailureCode::NotMember, "is not a member of the ring");
        }
        let answer = match self.view.owner_of(&ask.target) {
            Some(own) => NextHopAnswer::Owner {
                owner: own.me.clone(),
                predecessor: own.predecessor.clone(),
            },
            None => NextHopAnswer::Closer(self.closer(&ask.target, &ask.avoid, true)),
        };
        if let NextHopAnswer::Owner { owner, .. } = &answer {
            self.note_cacher(owner, from, reply.request);
        }
        let message = Message::NextHopAnswer(answer);
        self.push(RouterOutput::Answer { reply, message });
    }

    pub(super) fn first_step(&mut self, lookup: RequestId, first: Option<Peer>, now: Duration) {
        let Some(search) = self.searches.get(&lookup) else {
            return;
        };
        let (target, dead) = (search.target, search.trail.dead.clone());
        let mut frontier = match &search.via {
            Some(via) => Peer::derive(&self.config.params, via, 0)
                .into_iter()
                .collect(),
            None => self.closer(&target, &dead, false),
        };
        frontier.reverse();
        frontier.extend(first);
        if let Some(search) = self.searches.get_mut(&lookup) {
            search.trail.path.clear();
            search.trail.frontier = frontier;
            search.trail.dead_before = dead.len();
        }
        self.next_step(lookup, now);
    }

    pub(super) fn step_answered(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Duration,
    ) -> Result<(), Misbehaviour> {
        let Some(walk) = self.walks.get(&request) else {
            return Ok(());
        };
        answers_for(from, walk.to.name())?;
        let Some(walk) = self.take_walk(request) else {
            return Ok(());
        };
        match message {
            Message::NextHopAnswer(answer) => {
                self.rtt.measured(from, now.saturating_sub(walk.sent), now);
                self.trust(from);
                self.step_done(walk, from, answer, now)
            }
            Message::Answer(Answer::Failed(_)) => {
                self.step_lost(&walk, now);
                Ok(())
            }
            _ => {
                self.step_lost(&walk, now);
                unexpected(from, "NextHopAnswer or Failed was expected")
            }
        }
    }

    pub(super) fn step_dead(&mut self, request: RequestId, now: Duration) {
        if let Some(walk) = self.take_walk(request) {
            if let Some(search) = self.searches.get_mut(&walk.lookup) {
                search.trail.overdue.push(request);
                let mut overdue = walk.clone();
                overdue.is_overdue = true;
                self.walks.insert(request, overdue);
            }
            self.step_lost(&walk, now);
        }
    }

    /// Handles the timer of a step that is only late. Returns false if it is not such a timer.
    pub(super) fn hedge_step(&mut self, request: RequestId, now: Duration) -> bool {
        let Some(walk) = self.walks.get_mut(&request) else {
            return false;
        };
        let Some(timeout) = walk.timeout.take() else {
            return false;
        };
        walk.due = timeout;
        self.timers.insert((timeout, request));
        let (lookup, depth) = (walk.lookup, walk.depth);
        let is_last = self
            .searches
            .get(&lookup)
            .is_some_and(|it| it.trail.path.len() == depth);
        if is_last && self.next_member(lookup).is_some() && self.hedges.take() {
            self.next_step(lookup, now);
        }
        true
    }

    /// Forgets the steps of a lookup that has ended.
    pub(super) fn drop_steps(&mut self, trail: &Trail) {
        for request in trail.steps.iter().chain(&trail.overdue) {
            self.take_walk(*request);
        }
    }

    fn step_done(
        &mut self,
        walk: Walk,
        from: &NodeName,
        answer: &NextHopAnswer,
        now: Duration,
    ) -> Result<(), Misbehaviour> {
        match answer {
            NextHopAnswer::Owner { owner, predecessor } => {
                speaks_for(from, "NextHopAnswer", owner)?;
                self.owner_said(&walk, owner, predecessor.as_ref(), from, now)
            }
            NextHopAnswer::Closer(_) if walk.is_overdue || self.is_overtaken(&walk) => Ok(()),
            NextHopAnswer::Closer(closer) => {
                if let Some(search) = self.searches.get_mut(&walk.lookup) {
                    let trail = &mut search.trail;
                    trail.path.push(walk.to);
                    let known =
                        |peer: &Peer| trail.path.contains(peer) || trail.dead.contains(peer);
                    let fresh: Vec<_> = closer.iter().filter(|peer| !known(peer)).collect();
                    let next = fresh.into_iter().take(CLOSER_MAX).rev().cloned();
                    trail.frontier.extend(next);
                    // The answer to a hedge may name the member that is late.
                    let is_asked =
                        |it: &RequestId| Some(&self.walks[it].to) == trail.frontier.last();
                    if trail.steps.iter().any(is_asked) {
                        return Ok(());
                    }
                }
                self.next_step(walk.lookup, now);
                Ok(())
            }
        }
    }

    fn owner_said(
        &mut self,
        walk: &Walk,
        owner: &Peer,
        predecessor: Option<&Peer>,
        from: &NodeName,
        now: Duration,
    ) -> Result<(), Misbehaviour> {
        let Some(search) = self.searches.get_mut(&walk.lookup) else {
            return Ok(());
        };
        let mut path = std::mem::take(&mut search.trail.path);
        path.push(owner.clone());
        let count = |len: usize| u16::try_from(len).unwrap_or(u16::MAX);
        let found = Found {
            lookup: walk.lookup,
            owner: owner.clone(),
            predecessor: predecessor.cloned(),
            hops: count(path.len()),
            timeouts: count(search.trail.dead.len()),
            path: Some(path),
        };
        if !found.arc().contains(&search.target) {
            self.search_failed(walk.lookup, LookupFailure::NoRoute, (1, 0), now);
            return Err(Misbehaviour::WrongArc { from: from.clone() });
        }
        self.search_found(found);
        Ok(())
    }

    fn step_lost(&mut self, walk: &Walk, now: Duration) {
        if let Some(search) = self
            .searches
            .get_mut(&walk.lookup)
            .filter(|_| !walk.is_overdue)
        {
            search.trail.dead.push(walk.to.clone());
            if !search.trail.is_waiting() {
                self.next_step(walk.lookup, now);
            }
        }
    }

    /// Whether the lookup has gone on with the answer to another step since this one was sent.
    fn is_overtaken(&self, walk: &Walk) -> bool {
        let trail = self.searches.get(&walk.lookup).map(|it| &it.trail);
        trail.is_some_and(|it| it.is_waiting() && it.path.len() > walk.depth)
    }

    /// The next member to ask, which is the last one in the frontier from now on.
    fn next_member(&mut self, lookup: RequestId) -> Option<Peer> {
        let trail = &mut self.searches.get_mut(&lookup)?.trail;
        while let Some(peer) = trail.frontier.last() {
            let is_asked = trail.steps.iter().any(|it| self.walks[it].to == *peer);
            let is_used = is_asked || trail.path.contains(peer) || trail.dead.contains(peer);
            if !is_used && *peer.name() != self.config.name {
                return Some(peer.clone());
            }
            trail.frontier.pop();
        }
        None
    }

    fn next_step(&mut self, lookup: RequestId, now: Duration) {
        let (limit, next) = (usize::from(self.hop_limit), self.next_member(lookup));
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        let trail = &mut search.trail;
        if trail.path.len() > limit && limit > 0 {
            // The owner may only have been slow.
            let spent = trail.end_attempt();
            return self.search_failed(lookup, LookupFailure::HopLimit, spent, now);
        }
        let Some(to) = next else {
            if !trail.is_waiting() {
                self.look_back(lookup, now);
            }
            return;
        };
        trail.frontier.pop();
        let avoid: Vec<_> = trail.dead.iter().rev().take(AVOIDED_MAX).cloned().collect();
        let ask = NextHop {
            target: search.target,
            avoid,
        };
        self.send_step(lookup, to, ask, now);
    }

    /// Continues when no member is left to ask. An answer names only a few members. If some of
    /// these were dead, the member nearest to the position, or this node's own view, may know
    /// others behind them.
    fn look_back(&mut self, lookup: RequestId, now: Duration) {
        let Some(search) = self.searches.get_mut(&lookup) else {
            return;
        };
        let (target, has_via) = (search.target, search.via.is_some());
        let trail = &mut search.trail;
        let is_fruitless = trail.dead.len() == trail.dead_before;
        if is_fruitless || trail.path.is_empty() && has_via {
            let spent = trail.end_attempt();
            return self.search_failed(lookup, LookupFailure::NoRoute, spent, now);
        }
        trail.dead_before = trail.dead.len();
        let asked = trail.path.iter().enumerate();
        let nearest = asked.min_by_key(|(_, peer)| peer.id().distance_to(&target));
        if let Some((at, _)) = nearest {
            let again = trail.path.remove(at);
            trail.frontier.push(again);
        } else {
            let dead = trail.dead.clone();
            let mut frontier = self.closer(&target, &dead, false);
            frontier.reverse();
            if let Some(search) = self.searches.get_mut(&lookup) {
                search.trail.frontier = frontier;
            }
        }
        self.next_step(lookup, now);
    }

    fn send_step(&mut self, lookup: RequestId, to: Peer, ask: NextHop, now: Duration) {
        let request = self.ids.issue();
        let timeout = now + self.hop_timeout(to.name());
        let late_at = self
            .hedges
            .late_at(self.rtt.expected(to.name()), timeout, now);
        let (due, mut depth) = (late_at.unwrap_or(timeout), 0);
        self.timers.insert((due, request));
        self.push(RouterOutput::Ask {
            to: to.name().clone(),
            request,
            message: Message::NextHop(ask),
        });
        self.owed.insert((to.name().clone(), request));
        if let Some(search) = self.searches.get_mut(&lookup) {
            search.trail.steps.push(request);
            depth = search.trail.path.len();
        }
        let walk = Walk {
            to,
            lookup,
            sent: now,
            due,
            timeout: late_at.and(Some(timeout)),
            depth,
            is_overdue: false,
        };
        self.walks.insert(request, walk);
    }

    fn take_walk(&mut self, request: RequestId) -> Option<Walk> {
        let walk = self.walks.remove(&request)?;
        self.timers.remove(&(walk.due, request));
        self.owed.remove(&(walk.to.name().clone(), request));
        if let Some(search) = self.searches.get_mut(&walk.lookup) {
            search.trail.steps.retain(|step| *step != request);
        }
        Some(walk)
    }

    /// The members to ask next, best first. If the lookup may have gone past `target` (`arrived`),
    /// the first half of them may lead back over predecessors.
    fn closer(&self, target: &Id, avoid: &[Peer], arrived: bool) -> Vec<Peer> {
        let mut closer: Vec<Peer> = Vec::new();
        for (arrived, len_max) in [(arrived, CLOSER_MAX / 2), (false, CLOSER_MAX)] {
            let rule = self.rule(arrived);
            while closer.len() < len_max {
                let usable = |hop: &Peer| !avoid.contains(hop) && !closer.contains(hop);
                let Step::Hop(next) = self.overlay.next_step(&self.view, target, rule, usable)
                else {
                    break;
                };
                closer.push(next.clone());
            }
        }
        closer
    }
}

/// Most dead members named in one step.
const AVOIDED_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::chord::sample::{params, sorted_peers};
    use crate::chord::{OwnMember, RouterConfig, RoutingView};
    use crate::message::{LookupMode, RequestIds};

    /// The router of the first of eight peers.
    fn router(peers: &[Peer]) -> Router {
        let config = RouterConfig::new(params(4), peers[0].name().clone());
        let mut router = Router::new(config, RequestIds::new(0, 2, 0), 1);
        let own = OwnMember {
            me: peers[0].clone(),
            predecessor: Some(peers[7].clone()),
            successors: peers[1..5].to_vec(),
            serving: true,
        };
        let view = RoutingView::new(1, vec![own], peers[1..].to_vec());
        router.set_view(Arc::new(view));
        router
    }

    fn asked(router: &mut Router) -> Vec<(NodeName, RequestId)> {
        let outputs = std::iter::from_fn(|| router.poll_output());
        let asks = outputs.filter_map(|output| match output {
            RouterOutput::Ask { to, request, .. } => Some((to, request)),
            _ => None,
        });
        asks.collect()
    }

    #[test]
    fn a_lookup_that_ends_takes_its_own_steps_along_and_no_others() {
        let peers = sorted_peers(&params(4), 8);
        let mut router = router(&peers);
        let target = peers[3].id();
        let deadline = Duration::from_secs(5);
        for ticket in 0..100 {
            let mode = [LookupMode::Iterative, LookupMode::Recursive][ticket as usize % 2];
            router.lookup(ticket, target, mode, None, deadline, Now::at_ms(0));
        }
        let steps = asked(&mut router);
        assert_eq!((steps.len(), router.owed.len()), (100, 100));
        let (first, request) = &steps[0];
        let answer = Message::NextHopAnswer(NextHopAnswer::Owner {
            owner: peers[3].clone(),
            predecessor: Some(peers[2].clone()),
        });
        let said = router.handle_answer(*request, first, &answer, Now::at_ms(1));
        assert!(said.is_ok() && *first == *peers[3].name(), "{said:?}");
        assert_eq!((router.owed.len(), router.walks.len()), (99, 49));

        router.handle_unreachable(first, Now::at_ms(2));
        let next = asked(&mut router);
        assert_eq!((next.len(), router.owed.len()), (99, 99));
        assert!(next.iter().all(|(to, _)| to != first));

        while let Some(due) = router.poll_timeout() {
            router.handle_timeout(Now::at_ms(due.as_millis() as u64 + 1));
        }
        let left = (router.searches.len(), router.walks.len(), router.hops.len());
        assert_eq!(left, (0, 0, 0));
        assert!(router.owed.is_empty(), "{:?}", router.owed);
    }
}
