//! All virtual nodes of one host as one state machine. It passes each message to the right virtual
//! node, delivers messages between them directly, and publishes one routing view for all.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::surveyor::Surveyor;
use crate::message::{Join, Message, Notify, ReplyTo, RequestId, RequestIds};
use crate::peer::{NodeName, Peer};
use crate::time::Now;

use super::founding::{Founding, FoundingRule, Joiners, Waiting};
use super::inbox::not_member;
use super::misbehaviour::{REQUEST_EXPECTED, unexpected};
use super::siblings;
use super::successors::first_of_hosts;
use super::{
    Chord, ChordConfig, ChordOutput, LookupResult, MemberSnapshot, Misbehaviour, OwnMember, Phase,
    RoutingView,
};

/// All virtual nodes of a host. The caller drives it like a [`Chord`]; in addition, `poll_view()`
/// returns the routing view whenever it has changed.
#[derive(Clone, Debug)]
pub struct Ring {
    name: NodeName,
    pub(super) members: Vec<Chord>,
    view: Arc<RoutingView>,
    shown: u64,
    /// When `view` was published, and the time of the last input.
    shown_at: Duration,
    now: Duration,
    /// Whether `view` lacks changes that move no keys.
    is_view_behind: bool,
    /// The number of members that know their siblings.
    introduced: usize,
    founding: Founding,
    /// `None` without proximity.
    surveyor: Option<Box<Surveyor>>,
    local: VecDeque<Local>,
    outputs: VecDeque<ChordOutput>,
}

/// A message from one virtual node of this host to another.
#[derive(Clone, Debug)]
enum Local {
    Request(Option<RequestId>, Message<'static>),
    Answer(RequestId, Message<'static>),
}

impl Ring {
    /// Creates `vnodes` virtual nodes of the node `name`, which are not started yet. `shard` and
    /// `tag` become part of their request ids.
    ///
    /// # Panics
    /// If the ring's parameters do not allow that many virtual nodes.
    #[must_use]
    pub fn new(
        config: &ChordConfig,
        name: &NodeName,
        vnodes: u16,
        shard: u8,
        tag: u8,
        seed: u64,
    ) -> Self {
        let member = |vnode: u16| {
            let me = Peer::derive(&config.params, name, vnode);
            let me = me.expect("configuration keeps virtual nodes below the ring's cap");
            let ids = RequestIds::new(shard, tag, vnode);
            let seed = seed ^ me.id().high();
            Chord::new(config.clone(), ids, me, seed)
        };
        Self::of((0..vnodes.max(1)).map(member).collect())
    }

    /// This host's port for clients of Redis Cluster.
    #[must_use]
    pub fn cluster_port(&self) -> u16 {
        self.members[0].config.cluster_port
    }

    /// A host with existing members, in the order of their indices. For simulations.
    ///
    /// # Panics
    /// If `members` is empty.
    #[must_use]
    pub fn of(members: Vec<Chord>) -> Self {
        let first = members.first().expect("a host has at least one member");
        Self {
            name: first.me().name().clone(),
            founding: Founding::new(first.me().name().clone(), first.asks.next_id()),
            members,
            surveyor: None,
            is_view_behind: false,
            introduced: 0,
            view: Arc::default(),
            shown: 0,
            shown_at: Duration::ZERO,
            now: Duration::ZERO,
            local: VecDeque::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Declares that this host has been in a ring, so that it needs no meeting of bootstrappers.
    pub const fn skip_founding(&mut self) {
        self.founding.rule = None;
    }

    /// Sets when this host founds a ring. Returns false, and changes nothing, if it has been in one.
    pub fn set_founding_rule(&mut self, rule: FoundingRule) -> bool {
        let is_blank = self.founding.rule.is_some()
            && matches!(self.members[0].phase(), Phase::Idle | Phase::Joining);
        if is_blank && self.founding.rule.replace(rule) != Some(rule) && self.is_outside() {
            self.founding.renew(self.founding_pause(), self.now);
        }
        is_blank
    }

    /// Lets a host that has been in a ring start it again, after the bootstrappers have had their
    /// turn. They may all have left. Call this before [`Ring::start`].
    pub const fn allow_restart(&mut self) {
        self.founding.may_restart = true;
    }

    /// The number that [`Ring::want_hosts`] sets.
    #[must_use]
    pub fn hosts_wanted(&self) -> usize {
        self.members[0].successors.hosts_wanted
    }

    /// Sets how many other hosts [`OwnMember::successors`] names if the ring has them. The default
    /// and the maximum is the length of a successor list.
    pub fn want_hosts(&mut self, count: usize) {
        for member in &mut self.members {
            member.successors.hosts_wanted = count.min(member.config.params.successors.into());
        }
    }

    /// Keeps no fingers, because the routers have buckets. Call this before any input.
    pub fn drop_fingers(&mut self) {
        for member in &mut self.members {
            member.fingers = super::FingerTable::off();
        }
    }

    /// Chooses each finger by its round trip, among up to 16 members in its interval.
    pub fn use_proximity(&mut self) {
        self.surveyor = Some(Box::new(Surveyor::new(
            self.members[0].asks.next_id(),
            self.members.len(),
        )));
        for member in &mut self.members {
            member.fingers.use_proximity();
        }
    }

    /// The number of hosts whose round trips were measured for the fingers, with repetitions.
    #[must_use]
    pub fn probes(&self) -> u64 {
        self.surveyor.as_ref().map_or(0, |it| it.proximity.probes())
    }

    /// The next round trip that was measured to a finger, for [`super::Router::note_round_trip`].
    pub fn poll_round_trip(&mut self) -> Option<(NodeName, Duration)> {
        self.surveyor.as_mut()?.round_trips.pop_back()
    }

    /// Notes the hosts of the ring that this one was in. It joins them if one is a member. Call this
    /// before [`Ring::start`].
    pub fn remember_hosts(&mut self, hosts: &[NodeName], now: Now) {
        for host in hosts {
            self.founding.remember(host);
            self.members[0].cache.remember(host, now.mono);
        }
    }

    /// Stops looking for another ring through a host that is gone for good, unless it is a bootstrapper.
    pub fn forget_host(&mut self, host: &NodeName) {
        for member in &mut self.members {
            member.cache.forget(host);
        }
    }

    /// Joins a ring with virtual node 0, and then with the others. A host that knows no other one
    /// starts a ring at once. A bootstrapper, or a host without any, does if it finds none. A blank
    /// host also obeys its [`FoundingRule`].
    pub fn start(&mut self, now: Now) {
        let pause = self.founding_pause();
        let first = &mut self.members[0];
        assert!(first.phase() == Phase::Idle, "a host is started once");
        if first.cache.is_empty() && self.founding.is_immediate() {
            siblings::found(&mut self.members, now.mono);
        } else {
            self.founding.start(pause, now.mono);
            first.joining.is_led = true;
            first.begin_join(now.mono);
        }
        self.settle(now);
    }

    /// Why this host is in no ring, if more is known than that no member answers.
    #[must_use]
    pub fn waiting(&self) -> Option<&Waiting> {
        self.founding.waiting().filter(|_| self.is_outside())
    }

    /// The same in words for an operator, with the reasons that follow from the [`FoundingRule`].
    #[must_use]
    pub fn explain_waiting(&self) -> Option<String> {
        let bootstrappers = self.members[0].bootstrappers();
        self.is_outside()
            .then(|| self.founding.explain(bootstrappers))?
    }

    /// `node` runs, but its settings or certificates allow no link. Call this before
    /// [`Ring::handle_unreachable`].
    pub fn handle_refusal(&mut self, node: &NodeName, reason: String, now: Now) {
        if self.is_outside() {
            let why = Waiting::Refused(node.clone(), reason);
            self.founding.note_obstacle(node, why, now.mono);
        }
    }

    /// Leaves the ring with all virtual nodes.
    pub fn leave(&mut self, now: Now) {
        for member in &mut self.members {
            member.leave(now);
        }
        self.settle(now);
    }

    /// Handles a `GetNeighbours`, `Notify`, `Join` or `Leave`. `reply` is not used for `Notify`,
    /// which has no answer.
    pub fn handle_request(
        &mut self,
        reply: ReplyTo,
        from: &NodeName,
        message: &Message<'_>,
        now: Now,
    ) -> Result<(), Misbehaviour> {
        let Some(vnode) = addressee(message) else {
            return unexpected(from, REQUEST_EXPECTED);
        };
        if self.is_outside()
            && !is_one_way(message)
            && let Some(message) = self.founding.handle_request(reply.request, from, now.mono)
        {
            self.outputs
                .push_back(ChordOutput::Answer { reply, message });
            return Ok(());
        }
        if let Message::Join(Join { joiner: who, .. })
        | Message::Notify(Notify { candidate: who, .. }) = message
            && who.name() == from
        {
            for member in &mut self.members {
                member.unbury_with_host(who);
            }
        }
        let Some(member) = self.members.get_mut(usize::from(vnode)) else {
            self.refuse(reply, message);
            return Ok(());
        };
        let verdict = match message {
            // The sender of a poll is no member, so this is no sign of life of a predecessor.
            Message::GetNeighbours(_) if Founding::is_poll(reply.request) => {
                member.answer_neighbours(reply, Vec::new());
                Ok(())
            }
            _ => member.handle_request(reply, from, message, now),
        };
        self.settle(now);
        verdict
    }

    /// Whether a member takes or keeps its place with this request. Crawls and the polls of a host that
    /// looks for a ring only ask.
    #[must_use]
    pub fn is_upkeep(&self, request: RequestId, message: &Message<'_>) -> bool {
        is_one_way(message) || self.is_of_ring(request) && !Founding::is_poll(request)
    }

    /// Whether a request comes from the ring of its host, and not from a crawl.
    fn is_of_ring(&self, request: RequestId) -> bool {
        request.tag() == self.members[0].asks.next_id().tag()
    }

    /// Answers a request as if it were for no member of the ring.
    pub fn refuse(&mut self, reply: ReplyTo, message: &Message<'_>) {
        if !is_one_way(message) {
            let message = not_member(self.members[0].me());
            self.outputs
                .push_back(ChordOutput::Answer { reply, message });
        }
    }

    /// Handles the answer to a request of a virtual node.
    pub fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Now,
    ) -> Result<(), Misbehaviour> {
        if Founding::is_poll(request) && self.is_outside() {
            self.founding
                .handle_answer(request, from, message, now.mono);
            if matches!(message, Message::Neighbours(_)) {
                self.members[0].join_through(from, now.mono);
            }
            self.settle(now);
        }
        let Some(member) = self.members.get_mut(usize::from(request.instance())) else {
            if let Some(surveyor) = &mut self.surveyor {
                surveyor.handle_answer(&self.members, (request, from), message, now.mono);
                self.settle(now);
            }
            return Ok(());
        };
        let verdict = member.handle_answer(request, from, message, now);
        self.settle(now);
        verdict
    }

    /// `node` could not be dialled, or the link to it broke.
    pub fn handle_unreachable(&mut self, node: &NodeName, now: Now) {
        self.lose(node, now.mono);
        for member in &mut self.members {
            member.handle_unreachable(node, now);
        }
        self.settle(now);
    }

    /// `node` is down, as the caller has found out. All members drop it at once.
    pub fn handle_down(&mut self, node: &NodeName, now: Now) {
        self.lose(node, now.mono);
        for member in &mut self.members {
            member.handle_down(node, now.mono);
        }
        self.settle(now);
    }

    /// `node` answers again after it was down, or it had given up this host. It may have formed
    /// another ring meanwhile, so all members look for their places there.
    pub fn handle_return(&mut self, node: &NodeName, now: Now) {
        for member in &mut self.members {
            member.handle_return(node, now.mono);
        }
        self.settle(now);
    }

    /// Handles the result of a lookup.
    pub fn handle_lookup(&mut self, ticket: u64, result: LookupResult, now: Now) {
        if self.is_outside() {
            self.founding.handle_lookup(&result, now.mono);
        }
        let vnode = usize::try_from(ticket >> TICKET_BITS).unwrap_or(usize::MAX);
        if let Some(member) = self.members.get_mut(vnode) {
            member.handle_lookup(ticket & TICKET_MASK, result, now);
        }
        self.settle(now);
    }

    /// Leaves the verdicts on hosts to the caller, who tells them with [`Ring::handle_down`]. Requests are
    /// then repeated for 10 s, and a virtual node that stays silent for so long is dropped without its host.
    pub fn use_detector(&mut self) {
        for member in &mut self.members {
            member.asks.has_detector = true;
        }
    }

    /// Handles all timers that are due. To be called at the time of `poll_timeout()`.
    pub fn handle_timeout(&mut self, now: Now) {
        if self.poll_timeout().is_none_or(|due| due > now.mono) {
            return;
        }
        if let Some(surveyor) = &mut self.surveyor {
            surveyor.proximity.handle_timeout(now.mono);
        }
        self.settle(now);
        let mut rounds = self.members.iter().filter_map(Chord::round_due);
        let is_round_due = rounds.any(|due| due <= now.mono);
        for member in &mut self.members {
            if is_round_due {
                member.advance_round(now.mono);
            }
            if member.poll_timeout().is_some_and(|due| due <= now.mono) {
                member.handle_timeout(now);
            }
        }
        self.settle(now);
    }

    /// The monotonic time at which `handle_timeout` is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        let poll = self.founding.due().filter(|_| self.is_outside());
        self.members
            .iter()
            .filter_map(Chord::poll_timeout)
            .chain(poll)
            .chain(
                self.surveyor
                    .as_ref()
                    .and_then(|it| it.proximity.poll_timeout()),
            )
            .min()
    }

    /// The next action for the caller; call it until it returns `None`.
    pub fn poll_output(&mut self) -> Option<ChordOutput> {
        self.outputs.pop_front()
    }

    /// The routing view, when it has changed since the last call. With several virtual nodes, changes
    /// that move no keys wait until the lists are quiet, because a view costs a pass over all
    /// slots. Those that move copies wait for about half a stabilise interval at most.
    pub fn poll_view(&mut self) -> Option<Arc<RoutingView>> {
        let changes = 1 + self.members.iter().map(Chord::changes).sum::<u64>();
        let may_wait = self.members.len() > 1 && !self.members.iter().any(Chord::is_quiet);
        if changes == self.shown && (may_wait || !self.is_view_behind) {
            return None;
        }
        self.shown = changes;
        // The members leave the view together, so that its last version names all neighbours.
        let has_left = self.has_left();
        let in_ring =
            |it: &&Chord| !has_left && !matches!(it.phase(), Phase::Idle | Phase::Joining);
        let own = self.members.iter().filter(in_ring);
        let hops = own.clone().flat_map(Chord::hops);
        let hops = hops.filter(|hop| *hop.name() != self.name).cloned();
        // A member without neighbours would claim every position. If another virtual node of this
        // host has neighbours, there is a ring and the lonely member is not in it.
        let has_company = own.clone().any(|member| !member.is_alone());
        let own = own.clone().map(|member| {
            let mut own = member.own_member();
            own.serving &= !(has_company && member.is_alone());
            own
        });
        let mut own: Vec<_> = own.collect();
        own.sort_by_key(|member| member.me.id());
        self.is_view_behind = may_wait && self.has_same_places(&own);
        if self.is_view_behind {
            return None;
        }
        self.shown_at = self.now;
        self.view = Arc::new(RoutingView::new(changes, own, hops.collect()));
        Some(Arc::clone(&self.view))
    }

    /// The hosts that are about to join, if this one has just become a member. Call this after `poll_view`.
    pub fn take_joiners(&mut self) -> Option<Joiners> {
        self.view
            .is_serving()
            .then(|| self.founding.take_joiners())?
    }

    /// Whether this host has founded a ring with the votes of others.
    #[must_use]
    pub const fn was_voted(&self) -> bool {
        self.founding.was_voted
    }

    /// The routing view as `poll_view` last gave it.
    #[must_use]
    pub const fn view(&self) -> &Arc<RoutingView> {
        &self.view
    }

    /// The pointers of every virtual node.
    pub fn snapshots(&self) -> impl Iterator<Item = MemberSnapshot> {
        self.members.iter().map(Chord::snapshot)
    }

    /// The virtual nodes.
    #[must_use]
    pub fn members(&self) -> &[Chord] {
        &self.members
    }

    /// Replaces the nodes through which members join and look for other rings.
    pub fn set_bootstrappers(&mut self, names: &[NodeName]) {
        let before = self.founding_pause();
        for member in &mut self.members {
            member.set_bootstrappers(names);
        }
        let pause = self.founding_pause();
        if self.is_outside() && pause != before {
            self.founding.renew(pause, self.now);
        }
    }

    /// Whether every virtual node and its neighbours agree, see [`Chord::is_settled`].
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.members.iter().all(Chord::is_settled)
    }

    /// Whether every virtual node is a member.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.count_in(Phase::Member) == self.members.len()
    }

    /// Whether every virtual node has left.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.members.iter().all(|it| it.phase() == Phase::Left)
    }

    fn count_in(&self, phase: Phase) -> usize {
        self.members.iter().filter(|it| it.phase() == phase).count()
    }

    /// Collects the outputs of all members, delivers messages between them, and starts the others
    /// once virtual node 0 is a member.
    fn settle(&mut self, now: Now) {
        self.now = now.mono;
        if self.is_outside() {
            self.seek_ring(now.mono);
        }
        loop {
            self.mind_siblings(now.mono);
            if let Some(surveyor) = &mut self.surveyor {
                surveyor.settle(&mut self.members, &mut self.outputs, now.mono);
            }
            for vnode in 0..self.members.len() {
                while let Some(output) = self.members[vnode].poll_output() {
                    self.sort_output(vnode, output);
                }
            }
            if self.local.is_empty() {
                return;
            }
            while let Some(local) = self.local.pop_front() {
                self.deliver(&local, now);
            }
        }
    }

    /// The requests of the founding and of the surveys get no answers from `node`.
    fn lose(&mut self, node: &NodeName, now: Duration) {
        self.founding.handle_unreachable(node);
        if let Some(surveyor) = &mut self.surveyor {
            surveyor.proximity.handle_unreachable(node, now);
        }
    }

    /// Whether this host has started, and is in no ring yet.
    fn is_outside(&self) -> bool {
        self.members[0].phase() == Phase::Joining
    }

    fn founding_pause(&self) -> Option<Duration> {
        let first = &self.members[0];
        self.founding
            .pause(first.bootstrappers(), first.founding_pause())
    }

    fn seek_ring(&mut self, now: Duration) {
        if self.founding.decide(self.members[0].bootstrappers(), now) {
            return siblings::found(&mut self.members, now);
        }
        let asks = self.founding.ask(self.members[0].bootstrappers(), now);
        self.outputs.extend(asks);
    }

    fn mind_siblings(&mut self, now: Duration) {
        let in_ring = self.count_in(Phase::Member);
        if std::mem::replace(&mut self.introduced, in_ring) != in_ring {
            siblings::introduce(&mut self.members, now);
            for member in self
                .members
                .iter_mut()
                .filter(|it| it.phase() == Phase::Idle)
            {
                member.follow_sibling(now);
            }
        }
        while siblings::share(&mut self.members, now) {}
    }

    /// Whether `own` has the arcs of the published view, and the same hosts after each. While
    /// that view is fresh, as many hosts are enough.
    fn has_same_places(&self, own: &[OwnMember]) -> bool {
        let wanted = self.members[0].successors.hosts_wanted;
        let is_fresh = self.now < self.shown_at + self.members[0].config.stabilize_interval / 2;
        let is_same = |(new, old): (&OwnMember, &OwnMember)| {
            let [new_hosts, old_hosts] = [new, old].map(|it| {
                first_of_hosts(it.successors.iter(), &self.name)
                    .into_iter()
                    .take(wanted)
            });
            new.serving == old.serving
                && new.arc() == old.arc()
                && new_hosts.len() == old_hosts.len()
                && (is_fresh || new_hosts.eq(old_hosts))
        };
        own.len() == self.view.own.len() && own.iter().zip(&self.view.own).all(is_same)
    }

    fn sort_output(&mut self, vnode: usize, mut output: ChordOutput) {
        if let ChordOutput::Lookup { ticket, .. } = &mut output {
            *ticket = (vnode as u64) << TICKET_BITS | *ticket & TICKET_MASK;
        }
        match output {
            ChordOutput::Ask {
                to,
                request,
                message,
            } if to == self.name => {
                self.local.push_back(Local::Request(Some(request), message));
            }
            ChordOutput::Tell { to, message } if to == self.name => {
                self.local.push_back(Local::Request(None, message));
            }
            ChordOutput::Answer { reply, message } if reply.link == LOCAL_LINK => {
                self.local.push_back(Local::Answer(reply.request, message));
            }
            other => self.outputs.push_back(other),
        }
    }

    fn deliver(&mut self, local: &Local, now: Now) {
        let name = &self.name;
        let verdict = match local {
            Local::Request(request, message) => {
                let reply = ReplyTo {
                    shard: 0,
                    link: LOCAL_LINK,
                    request: request.unwrap_or_default(),
                };
                let vnode = addressee(message).unwrap_or(u16::MAX);
                match self.members.get_mut(usize::from(vnode)) {
                    Some(member) => member.handle_request(reply, name, message, now),
                    None => {
                        let absent = not_member(self.members[0].me());
                        let answer = Local::Answer(reply.request, absent);
                        self.local.extend(request.map(|_| answer));
                        Ok(())
                    }
                }
            }
            Local::Answer(request, message) => {
                match self.members.get_mut(usize::from(request.instance())) {
                    Some(member) => member.handle_answer(*request, name, message, now),
                    None => Ok(()),
                }
            }
        };
        assert!(
            verdict.is_ok(),
            "a virtual node of this host broke the rules: {verdict:?}"
        );
    }
}

/// The index of the virtual node that a request of the ring is for.
const fn addressee(message: &Message<'_>) -> Option<u16> {
    match message {
        Message::GetNeighbours(ask) => Some(ask.vnode),
        Message::Notify(notify) => Some(notify.vnode),
        Message::Join(join) => Some(join.vnode),
        Message::Leave(leave) => Some(leave.vnode),
        _ => None,
    }
}

const fn is_one_way(message: &Message<'_>) -> bool {
    matches!(message, Message::Notify(_))
}

/// Stands for a message between virtual nodes of this host. No real link has this number.
const LOCAL_LINK: u64 = u64::MAX;

/// The low bits of a ticket are the member's own number. The bits above are the index of the
/// virtual node.
const TICKET_BITS: u32 = 48;
const TICKET_MASK: u64 = (1 << TICKET_BITS) - 1;
