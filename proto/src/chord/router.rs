//! The lookups of one shard: state, inputs and outputs.
//!
//! A lookup is a *search* at its origin (`search`, `iterative`) and a chain of *hops* (`forward`).
//! A node that takes a lookup over acknowledges it. If the acknowledgement does not arrive in time,
//! the sender tries another hop, often before the timeout (`hedges`).
//! Only the owner itself confirms that it owns a position.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::hedges::Hedges;
use crate::id::Id;
use crate::kademlia::{Converged, Kademlia, KademliaConfig};
use crate::message::{
    FailureCode, Found, LookupFailed, LookupFailure, LookupMode, Message, ReplyTo, RequestId,
    RequestIds, Route,
};
use crate::peer::{NodeName, Peer, RingParams};
use crate::time::Now;

use super::arcs::ArcCache;
use super::bounds::{ARCS_MAX, SEARCHES_MAX, SUSPECTS_MAX, SUSPICION};
use super::cachers::Cacher;
use super::forward::Hop;
use super::iterative::Walk;
use super::misbehaviour::Misbehaviour;
use super::overlay::{Overlay, Waiter};
use super::rtt::{RttBounds, RttTable};
use super::search::Search;
use super::view::StepRule;
use super::{LookupFound, LookupResult, RoutingView};

/// The settings of a router.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouterConfig {
    /// The parameters on which all members of the ring agree.
    pub params: RingParams,
    /// The node the router belongs to.
    pub name: NodeName,
    /// If a successor list names the presumed owner, ask it directly instead of its predecessor.
    /// This is one hop less than the papers count, so reproductions of their tables switch it off.
    pub direct: bool,
    /// Most arcs the arc cache keeps.
    pub arcs_max: usize,
    /// Repeat a lookup that failed or has no answer, until its deadline. The papers count single
    /// attempts, so reproductions of their tables switch it off.
    pub retry: bool,
}

impl RouterConfig {
    /// The default settings for the node `name`.
    #[must_use]
    pub const fn new(params: RingParams, name: NodeName) -> Self {
        Self {
            params,
            name,
            direct: true,
            arcs_max: ARCS_MAX,
            retry: true,
        }
    }
}

/// An action that a [`Router`] asks its caller to carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RouterOutput {
    /// Send a request; pass its answer to `handle_answer`.
    Ask {
        /// The receiver.
        to: NodeName,
        /// The request id to send it with.
        request: RequestId,
        /// The request.
        message: Message<'static>,
    },
    /// Send a message that is not answered.
    Tell {
        /// The receiver.
        to: NodeName,
        /// The message.
        message: Message<'static>,
    },
    /// Answer a received request.
    Answer {
        /// The request to answer.
        reply: ReplyTo,
        /// The answer.
        message: Message<'static>,
    },
    /// A lookup has ended.
    Done {
        /// The number that the caller of `lookup` chose.
        ticket: u64,
        /// Its result.
        result: LookupResult,
    },
}

/// The lookups of one shard. The caller drives it like a [`super::Chord`].
///
/// Every lookup ends by its deadline, with an owner or a failure, if `handle_timeout` is called
/// when due.
#[derive(Clone, Debug)]
pub struct Router {
    pub(super) config: RouterConfig,
    pub(super) origin: Peer,
    pub(super) view: Arc<RoutingView>,
    pub(super) hop_limit: u16,
    pub(super) overlay: Overlay,
    pub(super) ids: RequestIds,
    pub(super) arcs: ArcCache,
    pub(super) cachers: BTreeSet<Cacher>,
    pub(super) rtt: RttTable,
    pub(super) lateness: Duration,
    pub(super) hedges: Hedges,
    pub(super) has_proximity: bool,
    pub(super) suspects: BTreeMap<NodeName, Duration>,
    pub(super) searches: BTreeMap<RequestId, Search>,
    pub(super) hops: BTreeMap<RequestId, Hop>,
    pub(super) walks: BTreeMap<RequestId, Walk>,
    /// Open requests of `hops` and `walks`, by the node that has to answer.
    pub(super) owed: BTreeSet<(NodeName, RequestId)>,
    pub(super) timers: BTreeSet<(Duration, RequestId)>,
    outputs: VecDeque<RouterOutput>,
}

impl Router {
    /// Creates a router with an empty view. `ids` issues the ids of its lookups and requests. Their
    /// shard and tag bring answers, `Found` and `LookupFailed` back to this router.
    ///
    /// # Panics
    /// If the ring's parameters allow no virtual node at all.
    #[must_use]
    pub fn new(config: RouterConfig, ids: RequestIds, seed: u64) -> Self {
        let origin = Peer::derive(&config.params, &config.name, 0);
        Self {
            origin: origin.expect("a ring allows at least one virtual node"),
            view: Arc::default(),
            hop_limit: 0,
            overlay: Overlay::default(),
            ids,
            arcs: ArcCache::new(config.arcs_max, seed),
            cachers: BTreeSet::new(),
            rtt: RttTable::new(RTT_BOUNDS),
            lateness: Duration::ZERO,
            hedges: Hedges::new(config.direct && config.retry),
            has_proximity: false,
            suspects: BTreeMap::new(),
            searches: BTreeMap::new(),
            hops: BTreeMap::new(),
            walks: BTreeMap::new(),
            owed: BTreeSet::new(),
            timers: BTreeSet::new(),
            outputs: VecDeque::new(),
            config,
        }
    }

    /// Lets lookups converge by XOR. Call this before any input, and [`super::Ring::drop_fingers`].
    pub fn use_kademlia(&mut self, config: KademliaConfig, seed: u64) {
        let own = self.ids.issue();
        let ids = RequestIds::new(own.shard(), own.tag(), own.instance() + 1);
        self.overlay = Overlay::of(Kademlia::new(config, self.origin.clone(), ids, seed));
    }

    /// Lets lookups prefer near hops, and buckets near contacts. Call this after [`Router::use_kademlia`].
    pub fn use_proximity(&mut self) {
        self.has_proximity = true;
        if let Some(kademlia) = self.overlay.kademlia_mut() {
            kademlia.use_proximity();
        }
    }

    /// Sets whether a lookup with a late hop also takes the next best way. By default it does, unless
    /// `direct` or `retry` is off, as in the papers.
    pub const fn set_hedging(&mut self, is_on: bool) {
        self.hedges.is_on = is_on;
    }

    /// The number of extra hops that this router has sent because another one was late.
    #[must_use]
    pub const fn hedges(&self) -> u64 {
        self.hedges.taken
    }

    /// Takes a round trip that the caller has measured.
    pub fn note_round_trip(&mut self, node: &NodeName, round_trip: Duration, now: Now) {
        self.rtt.measured(node, round_trip, now.mono);
    }

    /// Stretches the timeouts of hops, because this shard is short of processor time. A hop that times out
    /// may still arrive, so false timeouts would double the lookups at each hop of an overloaded ring.
    pub const fn set_lateness(&mut self, lateness: Duration) {
        self.lateness = lateness;
    }

    pub(super) fn hop_timeout(&self, to: &NodeName) -> Duration {
        self.rtt.timeout(to) + self.lateness
    }

    /// The buckets, unless the routing is Chord's.
    #[must_use]
    pub fn kademlia(&self) -> Option<&Kademlia> {
        self.overlay.kademlia()
    }

    /// Looks up the k closest nodes, for [`Router::poll_converged`]. Returns false with Chord, and
    /// outside of a ring.
    pub fn find_closest(&mut self, ticket: u64, target: Id, now: Now) -> bool {
        let has_begun = self.view.is_serving()
            && self
                .overlay
                .converge(Waiter::Ticket(ticket), target, now.mono)
                .is_some();
        self.drain_overlay(now.mono);
        has_begun
    }

    /// The next result of [`Router::find_closest`], or the rounds of a traced lookup, with its ticket.
    /// Call this before [`Router::poll_output`], until it returns `None`.
    pub fn poll_converged(&mut self) -> Option<(u64, Converged)> {
        self.overlay.reports()?.pop_front()
    }

    /// Answers a `FindNode`.
    pub fn handle_find_node(&mut self, reply: ReplyTo, from: &NodeName, target: &Id, now: Now) {
        let sender = Peer::derive(&self.config.params, from, 0).filter(|_| self.view.is_serving());
        let Some((kademlia, sender)) = self.overlay.kademlia_mut().zip(sender) else {
            return self.refuse(
                reply,
                FailureCode::NotMember,
                "is not a member with buckets",
            );
        };
        let message = Message::Nodes(kademlia.handle_find(sender, target, now.mono));
        self.push(RouterOutput::Answer { reply, message });
        self.drain_overlay(now.mono);
    }

    pub(super) fn drain_overlay(&mut self, now: Duration) {
        while let Some((lookup, converged)) = self.overlay.poll(&mut self.outputs) {
            self.search_converged(lookup, converged, now);
        }
    }

    /// Replaces the routing view.
    pub fn set_view(&mut self, view: Arc<RoutingView>) {
        self.hop_limit = self.overlay.set_view(&view, &self.config);
        // A node that is new in the view may have restarted, so stop suspecting it. If it is dead,
        // it will soon be suspected again.
        let names = |view: &RoutingView, node: &NodeName| {
            let mut hops = view.hops.iter();
            hops.any(|hop| hop.name() == node)
        };
        let old = &self.view;
        self.suspects
            .retain(|node, _| names(old, node) || !names(&view, node));
        if self.view.own != view.own {
            self.arcs.epoch += 1;
            self.tell_cachers(&view);
            // The former owner of a split arc cannot tell this router if it has stalled before the join.
            for own in &view.own {
                for neighbour in own.predecessor.iter().chain(&own.successors) {
                    self.arcs.forget_split_by(neighbour);
                }
            }
        }
        self.view = view;
    }

    /// Whether a member of this node owns `target`.
    #[must_use]
    pub fn owns(&self, target: &Id) -> bool {
        self.view.owner_of(target).is_some()
    }

    /// The owner of `target` in the arc cache. It may have changed; the member then answers
    /// `NotOwner`.
    #[must_use]
    pub fn cached(&self, target: &Id) -> Option<&Peer> {
        self.arcs.find(target)
    }

    /// A number that grows whenever [`Router::owns`] or [`Router::cached`] may give other results.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.arcs.epoch
    }

    /// Drops the cached owner of `target`, which has turned out to be wrong.
    pub fn forget(&mut self, target: &Id) {
        self.arcs.forget(target);
    }

    /// Drops all cached arcs of a node that has left the ring.
    pub fn forget_node(&mut self, node: &NodeName) {
        self.arcs.forget_node(node);
    }

    /// `node` is down, so it has no arcs and needs no news of the own ones.
    pub fn handle_down(&mut self, node: &NodeName) {
        self.forget_node(node);
        self.cachers.retain(|it| it.1 != *node);
    }

    /// Lookups try `node` last, or as usual again, because the caller has news of it.
    pub fn set_suspect(&mut self, node: &NodeName, is_suspect: bool, now: Now) {
        match is_suspect {
            true => self.suspect(node, now.mono),
            false => self.trust(node),
        }
    }

    /// Looks up the owner of `target`. Ends in a [`RouterOutput::Done`] with `ticket`, possibly at
    /// once. With `via` the lookup starts at that node, and the routing view and the arc cache are
    /// ignored.
    pub fn lookup(
        &mut self,
        ticket: u64,
        target: Id,
        mode: LookupMode,
        via: Option<NodeName>,
        deadline: Duration,
        now: Now,
    ) {
        let via = via.filter(|via| *via != self.config.name);
        if via.is_none()
            && let Some(result) = self.known(&target, mode)
        {
            return self.push(RouterOutput::Done { ticket, result });
        }
        if self.searches.len() >= SEARCHES_MAX {
            let result = Err(LookupFailure::NoRoute);
            return self.push(RouterOutput::Done { ticket, result });
        }
        let search = Search::new(ticket, target, mode, via, deadline, now.mono);
        self.begin_search(search, now.mono);
    }

    /// Handles an owner's answer to a lookup of this router.
    pub fn handle_found(
        &mut self,
        from: &NodeName,
        found: Found,
        _now: Now,
    ) -> Result<(), Misbehaviour> {
        super::misbehaviour::speaks_for(from, "Found", &found.owner)?;
        let Some(search) = self.searches.get(&found.lookup) else {
            // The arc has shrunk, the lookup has ended, or an earlier process of this node has started it.
            self.arcs.forget_unless(found.arc().after, found.owner.id());
            return Ok(());
        };
        if !found.arc().contains(&search.target) {
            return Err(Misbehaviour::WrongArc { from: from.clone() });
        }
        self.trust(from);
        self.search_found(found);
        Ok(())
    }

    /// Handles the message of a hop that has given up a lookup of this router.
    pub fn handle_lookup_failed(&mut self, failed: &LookupFailed, now: Now) {
        let spent = (failed.hops.into(), failed.timeouts.into());
        self.search_failed(failed.lookup, failed.reason, spent, now.mono);
    }

    /// Handles the answer to one of this router's requests.
    pub fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Now,
    ) -> Result<(), Misbehaviour> {
        if self.hops.contains_key(&request) {
            self.hop_answered(request, from, message, now.mono)
        } else if self.walks.contains_key(&request) {
            self.step_answered(request, from, message, now.mono)
        } else {
            // A late answer still shows that the node is alive.
            self.trust(from);
            if self
                .overlay
                .kademlia_mut()
                .is_some_and(|it| it.handle_answer(request, from, message, now.mono))
            {
                self.drain_overlay(now.mono);
            }
            Ok(())
        }
    }

    /// A node that may reach the owner of `target` if this node cannot: the closest preceding one
    /// that is not known to be silent. `silent` is the owner that did not answer.
    #[must_use]
    pub fn detour(&self, target: &Id, silent: Option<&NodeName>, now: Now) -> Option<&NodeName> {
        let usable = |hop: &Peer| {
            let node = hop.name();
            Some(node) != silent && !self.is_suspect(node, now.mono) && !self.owes(node, now.mono)
        };
        self.view.closest_preceding(target, usable).map(Peer::name)
    }

    /// `node` could not be dialled, or the link to it broke: all lookups that wait for it try
    /// another node.
    pub fn handle_unreachable(&mut self, node: &NodeName, now: Now) {
        if !self.is_suspect(node, now.mono) {
            self.arcs.forget_node(node);
        }
        self.suspect(node, now.mono);
        if let Some(kademlia) = self.overlay.kademlia_mut()
            && let Some(contact) = Peer::derive(&self.config.params, node, 0)
        {
            kademlia.handle_unreachable(&contact, now.mono);
            self.drain_overlay(now.mono);
        }
        for request in self.owed_by(node).collect::<Vec<_>>() {
            self.hop_dead(request, now.mono);
            self.step_dead(request, now.mono);
        }
    }

    /// Handles all timers that are due. To be called at the time of `poll_timeout()`.
    pub fn handle_timeout(&mut self, now: Now) {
        if let Some(kademlia) = self.overlay.kademlia_mut() {
            kademlia.handle_timeout(now.mono);
            self.drain_overlay(now.mono);
        }
        while let Some((due, request)) = self.timers.first().copied() {
            if due > now.mono {
                return;
            }
            self.timers.pop_first();
            if self.hedge_hop(request, now.mono) || self.hedge_step(request, now.mono) {
                continue;
            }
            if let Some(hop) = self.hops.get(&request) {
                let to = hop.to.clone();
                self.missed(&to, now.mono);
                self.hop_dead(request, now.mono);
            } else if let Some(walk) = self.walks.get(&request) {
                let to = walk.to.name().clone();
                self.missed(&to, now.mono);
                self.step_dead(request, now.mono);
            } else {
                self.search_timeout(request, now.mono);
            }
        }
    }

    /// The monotonic time at which `handle_timeout` is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        let own = self.timers.first().map(|(due, _)| *due);
        own.into_iter()
            .chain(self.kademlia().and_then(Kademlia::poll_timeout))
            .min()
    }

    /// Whether [`Router::poll_output`] or [`Router::poll_converged`] may return anything.
    #[inline]
    pub fn has_output(&self) -> bool {
        !self.outputs.is_empty() || self.kademlia().is_some()
    }

    /// The next action for the caller; call it until it returns `None`.
    pub fn poll_output(&mut self) -> Option<RouterOutput> {
        self.outputs.pop_front()
    }

    /// The round-trip times of hops this router has measured.
    #[must_use]
    pub const fn rtt(&self) -> &RttTable {
        &self.rtt
    }

    /// The arc cache.
    #[must_use]
    pub const fn arcs(&self) -> &ArcCache {
        &self.arcs
    }

    /// The owner of `target`, if the routing view or the arc cache knows it.
    pub(super) fn known(&self, target: &Id, mode: LookupMode) -> Option<LookupResult> {
        if let Some(own) = self.view.owner_of(target) {
            return Some(Ok(LookupFound {
                owner: own.me.clone(),
                predecessor: own.predecessor.clone(),
                route: Route::default(),
                path: if mode.is_traced() {
                    vec![own.me.clone()]
                } else {
                    Vec::new()
                },
            }));
        }
        if mode != LookupMode::Cached {
            return None;
        }
        let owner = self.arcs.find(target)?;
        Some(Ok(LookupFound {
            owner: owner.clone(),
            predecessor: None,
            route: Route {
                rpcs: 1,
                timeouts: 0,
                cached: true,
            },
            path: Vec::new(),
        }))
    }

    pub(super) fn push(&mut self, output: RouterOutput) {
        self.outputs.push_back(output);
    }

    pub(super) fn rule(&self, arrived: bool) -> StepRule {
        StepRule {
            len_max: usize::from(self.config.params.successors),
            direct: self.config.direct,
            arrived,
        }
    }

    pub(super) fn is_suspect(&self, node: &NodeName, now: Duration) -> bool {
        self.suspects.get(node).is_some_and(|until| *until > now)
    }

    pub(super) fn suspect(&mut self, node: &NodeName, now: Duration) {
        if self.suspects.len() >= SUSPECTS_MAX {
            self.suspects.retain(|_, until| *until > now);
        }
        if self.suspects.len() < SUSPECTS_MAX {
            self.suspects.insert(node.clone(), now + SUSPICION);
        }
    }

    /// The requests that `node` has not answered yet, oldest first.
    fn owed_by(&self, node: &NodeName) -> impl Iterator<Item = RequestId> {
        let first = (node.clone(), RequestId::default());
        let owed = self.owed.range(first..);
        owed.take_while(move |(name, _)| name == node)
            .map(|(_, request)| *request)
    }

    /// Whether `node` has not answered a request for at least `SILENCE`.
    fn owes(&self, node: &NodeName, now: Duration) -> bool {
        let Some(request) = self.owed_by(node).next() else {
            return false;
        };
        let hop = self.hops.get(&request).map(|hop| hop.sent);
        let sent = hop.or_else(|| self.walks.get(&request).map(|walk| walk.sent));
        sent.is_some_and(|sent| sent + SILENCE <= now)
    }

    /// `node` has just shown that it is alive.
    pub(super) fn trust(&mut self, node: &NodeName) {
        if !self.suspects.is_empty() {
            self.suspects.remove(node);
        }
    }

    /// `node` did not answer in time.
    fn missed(&mut self, node: &NodeName, now: Duration) {
        self.rtt.timed_out(node);
        self.suspect(node, now);
    }
}

/// A node that has been silent for this long is not used as a detour.
const SILENCE: Duration = Duration::from_millis(250);

/// Short timeouts: giving up a hop too early costs only a second copy of its lookup.
const RTT_BOUNDS: RttBounds = RttBounds {
    initial: Duration::from_millis(500),
    min: Duration::from_millis(50),
    max: Duration::from_secs(2),
};
