//! The hops of recursive lookups. A node takes a lookup over, and either answers the origin as the
//! owner or forwards the lookup to the best live member.

use std::time::Duration;

use crate::id::Id;
use crate::message::{
    Answer, Failed, FailureCode, FindSuccessor, Found, LookupFailed, LookupFailure, Message,
    ReplyTo, RequestId,
};
use crate::peer::{NodeName, Peer};
use crate::planted::{self, Bug};
use crate::proximity::is_nearer;
use crate::time::Now;

use super::bounds::HOPS_MAX;
use super::misbehaviour::Misbehaviour;
use super::router::{Router, RouterOutput};
use super::view::Step;

/// A forwarded lookup that the next hop has not acknowledged yet.
#[derive(Clone, Debug)]
pub(super) struct Hop {
    /// The lookup as it was before it was forwarded.
    find: FindSuccessor,
    pub(super) to: NodeName,
    tried: Vec<NodeName>,
    /// Whether it has gone past its target, see `StepRule::arrived`.
    arrived: bool,
    /// The origin has named this hop, so no other one is tried.
    forced: bool,
    pub(super) sent: Duration,
    /// The time of its timer.
    due: Duration,
    /// Its timeout, while the timer is that of a hedge.
    timeout: Option<Duration>,
    twin: Twin,
}

/// The other hop of a late one and its hedge. The lookup takes a third way only if both fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Twin {
    None,
    Open(RequestId),
    /// It was acknowledged.
    Done,
}

impl Router {
    /// Handles a lookup that another node forwards to this one.
    pub fn handle_find(&mut self, reply: ReplyTo, from: &NodeName, find: FindSuccessor, now: Now) {
        if !self.view.is_serving() {
            return self.refuse(reply, FailureCode::NotMember, "is not a member of the ring");
        }
        if self.hops.len() >= HOPS_MAX {
            return self.refuse(reply, FailureCode::Overloaded, "has too many lookups");
        }
        let message = Message::HopAck;
        self.push(RouterOutput::Answer { reply, message });
        if let Some(own) = self.view.owner_of(&find.target) {
            let (owner, predecessor) = (own.me.clone(), own.predecessor.clone());
            self.send_found(find, owner, predecessor);
        } else if find.hops > self.hop_limit && !planted::is(Bug::HopLoop) {
            self.give_up(&find, LookupFailure::HopLimit, now.mono);
        } else {
            let arrived = self.may_walk_back(&find, from);
            self.forward(find, Vec::new(), arrived, now.mono);
        }
    }

    /// Whether the lookup may go back over predecessors: only if it has gone past its target. A
    /// node cannot always tell, because it may not know all members of the sender. After half of
    /// the hop limit a lookup therefore only goes forward, so that two nodes that judge differently
    /// do not send it back and forth.
    fn may_walk_back(&self, find: &FindSuccessor, from: &NodeName) -> bool {
        if planted::is(Bug::HopLoop) {
            return true;
        }
        let first = Peer::derive(&self.config.params, from, 0);
        find.hops <= self.hop_limit / 2 && self.view.came_past(&find.target, from, first.as_ref())
    }

    /// Sends a lookup of this router to `via` and ignores the view.
    pub(super) fn force(&mut self, find: FindSuccessor, via: &NodeName, now: Duration) {
        let member = Peer::derive(&self.config.params, via, 0);
        self.send_hop(find, via.clone(), member, Vec::new(), false, true, now);
    }

    /// Sends a lookup to the best hop that was not tried yet. Suspected nodes come last.
    pub(super) fn forward(
        &mut self,
        find: FindSuccessor,
        tried: Vec<NodeName>,
        arrived: bool,
        now: Duration,
    ) {
        match self.next_hop(&find, &tried, arrived, now) {
            Some(next) => {
                self.send_hop(
                    find,
                    next.name().clone(),
                    Some(next),
                    tried,
                    arrived,
                    false,
                    now,
                );
            }
            None => self.give_up(&find, LookupFailure::NoRoute, now),
        }
    }

    /// Handles the timer of a hop that is only late. Returns false if it is not such a timer.
    pub(super) fn hedge_hop(&mut self, request: RequestId, now: Duration) -> bool {
        let Some(hop) = self.hops.get_mut(&request) else {
            return false;
        };
        let Some(timeout) = hop.timeout.take() else {
            return false;
        };
        hop.due = timeout;
        self.timers.insert((timeout, request));
        let (find, arrived, is_single) = (hop.find.clone(), hop.arrived, hop.twin == Twin::None);
        let tried = [&hop.tried[..], std::slice::from_ref(&hop.to)].concat();
        let has_ended = self.is_mine(&find) && !self.searches.contains_key(&find.lookup);
        if let Some(next) = self
            .next_hop(&find, &tried, arrived, now)
            .filter(|_| is_single && !has_ended)
            && self.hedges.take()
        {
            let hedge = self.send_hop(
                find,
                next.name().clone(),
                Some(next),
                tried,
                arrived,
                false,
                now,
            );
            self.hops
                .entry(request)
                .and_modify(|it| it.twin = Twin::Open(hedge));
            self.hops
                .entry(hedge)
                .and_modify(|it| it.twin = Twin::Open(request));
        }
        true
    }

    fn next_hop(
        &self,
        find: &FindSuccessor,
        tried: &[NodeName],
        arrived: bool,
        now: Duration,
    ) -> Option<Peer> {
        let rule = self.rule(arrived);
        let untried = |hop: &Peer| !tried.contains(hop.name());
        // If every node suspects a live owner, lookups for it circle. After half of the hop limit,
        // ignore suspicions.
        let is_lost = find.hops > self.hop_limit / 2 && !planted::is(Bug::HopLoop);
        let trusted = |hop: &Peer| untried(hop) && (is_lost || !self.is_suspect(hop.name(), now));
        let mut step = self
            .overlay
            .next_step(&self.view, &find.target, rule, trusted);
        if !matches!(step, Step::Hop(_)) && !self.suspects.is_empty() {
            step = self
                .overlay
                .next_step(&self.view, &find.target, rule, untried);
        }
        match step {
            Step::Hop(next) => Some(
                self.nearer_hop(&find.target, next, trusted)
                    .unwrap_or(next)
                    .clone(),
            ),
            Step::Unconfirmed | Step::Nobody => None,
        }
    }

    /// A member that is clearly nearer than `next`, if both probably know the owner of `target`.
    fn nearer_hop<'a>(
        &'a self,
        target: &'a Id,
        next: &Peer,
        usable: impl Fn(&Peer) -> bool,
    ) -> Option<&'a Peer> {
        let approaching = self
            .view
            .approaching(target, self.config.params.successors.into());
        if !self.has_proximity || !self.config.direct || !approaching.clone().any(|it| it == next) {
            return None;
        }
        let usual = self.rtt.expected(next.name())?;
        let measured = approaching
            .filter(|it| usable(it))
            .filter_map(|it| Some((self.rtt.expected(it.name())?, it)));
        let (round_trip, nearest) = measured.min_by_key(|it| it.0)?;
        is_nearer(round_trip, usual).then_some(nearest)
    }

    pub(super) fn hop_answered(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Duration,
    ) -> Result<(), Misbehaviour> {
        let Some(hop) = self.hops.get(&request) else {
            return Ok(());
        };
        if hop.to != *from {
            return Err(Misbehaviour::WrongNode {
                from: from.clone(),
                asked: hop.to.clone(),
            });
        }
        match message {
            Message::HopAck => {
                if let Some(hop) = self.take_hop(request) {
                    let sample = now.saturating_sub(hop.sent);
                    self.rtt.measured(from, sample, now);
                    self.trust(from);
                    if let Twin::Open(twin) = hop.twin {
                        self.hops.entry(twin).and_modify(|it| it.twin = Twin::Done);
                    }
                }
                Ok(())
            }
            Message::Answer(Answer::Failed(_)) => {
                self.suspect(from, now);
                self.hop_refused(request, now);
                Ok(())
            }
            _ => {
                self.hop_dead(request, now);
                Err(Misbehaviour::Unexpected {
                    from: from.clone(),
                    what: "HopAck or Failed was expected",
                })
            }
        }
    }

    /// The next hop is dead: the same lookup goes on over another one.
    pub(super) fn hop_dead(&mut self, request: RequestId, now: Duration) {
        let Some(hop) = self.take_failed_hop(request) else {
            return;
        };
        if hop.forced {
            return self.give_up(&hop.find, LookupFailure::NoRoute, now);
        }
        let mut find = hop.find;
        find.timeouts = find.timeouts.saturating_add(1);
        self.go_round(find, hop.tried, hop.to, hop.arrived, now);
    }

    /// The next hop is alive but refuses the lookup: it is not in the ring, or overloaded.
    fn hop_refused(&mut self, request: RequestId, now: Duration) {
        let Some(hop) = self.take_failed_hop(request) else {
            return;
        };
        if hop.forced {
            return self.give_up(&hop.find, LookupFailure::NotMember, now);
        }
        self.go_round(hop.find, hop.tried, hop.to, hop.arrived, now);
    }

    fn go_round(
        &mut self,
        find: FindSuccessor,
        mut tried: Vec<NodeName>,
        dead: NodeName,
        arrived: bool,
        now: Duration,
    ) {
        if self.is_mine(&find) && !self.searches.contains_key(&find.lookup) {
            return;
        }
        if tried.len() >= TRIED_MAX {
            return self.give_up(&find, LookupFailure::NoRoute, now);
        }
        tried.push(dead);
        self.forward(find, tried, arrived, now);
    }

    /// Removes a hop that has failed. Returns it unless its twin carries the lookup.
    fn take_failed_hop(&mut self, request: RequestId) -> Option<Hop> {
        let hop = self.take_hop(request)?;
        if let Twin::Open(twin) = hop.twin
            && let Some(twin) = self.hops.get_mut(&twin)
        {
            twin.twin = Twin::None;
            if !twin.tried.contains(&hop.to) {
                twin.tried.push(hop.to.clone());
            }
        }
        Some(hop).filter(|it| it.twin == Twin::None)
    }

    fn take_hop(&mut self, request: RequestId) -> Option<Hop> {
        let hop = self.hops.remove(&request)?;
        self.timers.remove(&(hop.due, request));
        self.owed.remove(&(hop.to.clone(), request));
        Some(hop)
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "the parts of one hop, named once"
    )]
    pub(super) fn send_hop(
        &mut self,
        find: FindSuccessor,
        to: NodeName,
        member: Option<Peer>,
        tried: Vec<NodeName>,
        arrived: bool,
        forced: bool,
        now: Duration,
    ) -> RequestId {
        let request = self.ids.issue();
        let mut sent = find.clone();
        sent.hops = sent.hops.saturating_add(1);
        if let Some(path) = &mut sent.path {
            path.extend(member);
        }
        let timeout = now + self.rtt.timeout(&to);
        let late_at = self.hedges.late_at(self.rtt.expected(&to), timeout, now);
        let late_at = late_at.filter(|_| !forced);
        let due = late_at.unwrap_or(timeout);
        self.timers.insert((due, request));
        self.owed.insert((to.clone(), request));
        let message = Message::FindSuccessor(sent);
        self.push(RouterOutput::Ask {
            to: to.clone(),
            request,
            message,
        });
        let hop = Hop {
            find,
            to,
            tried,
            arrived,
            forced,
            sent: now,
            due,
            timeout: late_at.and(Some(timeout)),
            twin: Twin::None,
        };
        self.hops.insert(request, hop);
        request
    }

    fn send_found(&mut self, find: FindSuccessor, owner: Peer, predecessor: Option<Peer>) {
        let is_mine = self.is_mine(&find);
        let path = find.path.map(|mut path| {
            // The sender has recorded the member that it meant. Another member of this node may be
            // the owner.
            if path.last().is_some_and(|last| last.name() == owner.name()) {
                path.pop();
            }
            path.push(owner.clone());
            path
        });
        let found = Found {
            lookup: find.lookup,
            owner,
            predecessor,
            hops: find.hops,
            timeouts: find.timeouts,
            path,
        };
        if is_mine {
            return self.search_found(found);
        }
        let to = find.origin.name().clone();
        let message = Message::Found(found);
        self.push(RouterOutput::Tell { to, message });
    }

    fn give_up(&mut self, find: &FindSuccessor, reason: LookupFailure, now: Duration) {
        if self.is_mine(find) {
            return self.search_failed(find.lookup, reason, now);
        }
        let (to, lookup) = (find.origin.name().clone(), find.lookup);
        let message = Message::LookupFailed(LookupFailed { lookup, reason });
        self.push(RouterOutput::Tell { to, message });
    }

    /// Whether this router started the lookup. If another core of this node did, the result is sent
    /// as to any other node, and the core in the lookup's id brings it to the right router.
    fn is_mine(&self, find: &FindSuccessor) -> bool {
        find.origin.name() == &self.config.name && find.lookup.core() == self.ids.core()
    }

    pub(super) fn refuse(&mut self, reply: ReplyTo, code: FailureCode, why: &str) {
        let reason = format!("{} {why}", self.config.name);
        let message = Message::Answer(Answer::Failed(Failed { code, reason }));
        self.push(RouterOutput::Answer { reply, message });
    }
}

/// Number of failed hops after which a node gives up a lookup.
const TRIED_MAX: usize = 32;
