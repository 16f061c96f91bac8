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
use super::misbehaviour::{Misbehaviour, answers_for, unexpected};
use super::router::{Router, RouterOutput};
use super::view::Step;

/// A lookup that this node forwards, with the hops that have failed.
#[derive(Clone, Debug)]
pub(super) struct Way {
    /// The lookup as it was before it was forwarded.
    find: FindSuccessor,
    tried: Vec<NodeName>,
    /// Whether it has gone past its target, see `StepRule::arrived`.
    arrived: bool,
    /// The origin has named its hop, so no other one is tried.
    forced: bool,
}

impl Way {
    pub(super) const fn new(find: FindSuccessor) -> Self {
        Self {
            find,
            tried: Vec::new(),
            arrived: false,
            forced: false,
        }
    }
}

/// A forwarded lookup that the next hop has not acknowledged yet.
#[derive(Clone, Debug)]
pub(super) struct Hop {
    way: Way,
    pub(super) to: NodeName,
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
            let mut way = Way::new(find);
            way.arrived = self.may_walk_back(&way.find, from);
            self.forward(way, now.mono);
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
        let member = member.expect("a ring allows at least one virtual node");
        let mut way = Way::new(find);
        way.forced = true;
        self.send_hop(way, member, now);
    }

    /// Sends a lookup to the best hop that was not tried yet. Suspected nodes come last.
    pub(super) fn forward(&mut self, way: Way, now: Duration) {
        match self.next_hop(&way, now) {
            Some(next) => _ = self.send_hop(way, next, now),
            None => self.give_up(&way.find, LookupFailure::NoRoute, now),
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
        let (mut way, is_single) = (hop.way.clone(), hop.twin == Twin::None);
        way.tried.push(hop.to.clone());
        if let Some(next) = self.next_hop(&way, now)
            && is_single
            && !self.has_ended(&way.find)
            && self.hedges.take()
        {
            let hedge = self.send_hop(way, next, now);
            self.hops
                .entry(request)
                .and_modify(|it| it.twin = Twin::Open(hedge));
            self.hops
                .entry(hedge)
                .and_modify(|it| it.twin = Twin::Open(request));
        }
        true
    }

    fn next_hop(&self, way: &Way, now: Duration) -> Option<Peer> {
        let (find, rule) = (&way.find, self.rule(way.arrived));
        let untried = |hop: &Peer| !way.tried.contains(hop.name());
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
        answers_for(from, &hop.to)?;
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
                // The hop is alive, but it is not in the ring, or overloaded.
                self.hop_failed(request, LookupFailure::NotMember, 0, now);
                Ok(())
            }
            _ => {
                self.hop_dead(request, now);
                unexpected(from, "HopAck or Failed was expected")
            }
        }
    }

    /// The next hop is dead: the same lookup goes on over another one.
    pub(super) fn hop_dead(&mut self, request: RequestId, now: Duration) {
        self.hop_failed(request, LookupFailure::NoRoute, 1, now);
    }

    /// Tries another hop, and counts so many `timeouts`. A forced lookup ends for this `reason` instead.
    fn hop_failed(
        &mut self,
        request: RequestId,
        reason: LookupFailure,
        timeouts: u16,
        now: Duration,
    ) {
        let Some(Hop { mut way, to, .. }) = self.take_failed_hop(request) else {
            return;
        };
        way.find.timeouts = way.find.timeouts.saturating_add(timeouts);
        if way.forced {
            return self.give_up(&way.find, reason, now);
        }
        if self.has_ended(&way.find) {
            return;
        }
        if way.tried.len() >= TRIED_MAX {
            return self.give_up(&way.find, LookupFailure::NoRoute, now);
        }
        way.tried.push(to);
        self.forward(way, now);
    }

    fn has_ended(&self, find: &FindSuccessor) -> bool {
        self.is_mine(find) && !self.searches.contains_key(&find.lookup)
    }

    /// Removes a hop that has failed. Returns it unless its twin carries the lookup.
    fn take_failed_hop(&mut self, request: RequestId) -> Option<Hop> {
        let hop = self.take_hop(request)?;
        if let Twin::Open(twin) = hop.twin
            && let Some(twin) = self.hops.get_mut(&twin)
        {
            twin.twin = Twin::None;
            if !twin.way.tried.contains(&hop.to) {
                twin.way.tried.push(hop.to.clone());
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

    pub(super) fn send_hop(&mut self, way: Way, member: Peer, now: Duration) -> RequestId {
        let (request, to) = (self.ids.issue(), member.name().clone());
        let mut sent = way.find.clone();
        sent.hops = sent.hops.saturating_add(1);
        if let Some(path) = &mut sent.path {
            path.push(member);
        }
        let timeout = now + self.hop_timeout(&to);
        let late_at = self.hedges.late_at(self.rtt.expected(&to), timeout, now);
        let late_at = late_at.filter(|_| !way.forced);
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
            way,
            to,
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
        self.note_cacher(&found.owner, &to, found.lookup);
        let message = Message::Found(found);
        self.push(RouterOutput::Tell { to, message });
    }

    fn give_up(&mut self, find: &FindSuccessor, reason: LookupFailure, now: Duration) {
        if self.is_mine(find) {
            let spent = (find.hops.into(), find.timeouts.into());
            return self.search_failed(find.lookup, reason, spent, now);
        }
        let (to, lookup) = (find.origin.name().clone(), find.lookup);
        let [hops, timeouts] =
            [find.hops, find.timeouts].map(|it| it.try_into().unwrap_or(u8::MAX));
        let message = Message::LookupFailed(LookupFailed {
            lookup,
            reason,
            hops,
            timeouts,
        });
        self.push(RouterOutput::Tell { to, message });
    }

    /// Whether this router started the lookup. If another shard of this node did, the result is sent
    /// as to any other node, and the shard in the lookup's id brings it to the right router.
    fn is_mine(&self, find: &FindSuccessor) -> bool {
        find.origin.name() == &self.config.name && find.lookup.shard() == self.ids.shard()
    }

    pub(super) fn refuse(&mut self, reply: ReplyTo, code: FailureCode, why: &str) {
        let reason = format!("{} {why}", self.config.name);
        let message = Message::Answer(Answer::Failed(Failed { code, reason }));
        self.push(RouterOutput::Answer { reply, message });
    }
}

/// Number of failed hops after which a node gives up a lookup.
const TRIED_MAX: usize = 32;
