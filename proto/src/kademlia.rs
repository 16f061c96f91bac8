//! Kademlia (Maymounkov and Mazières, 2002): finds the nodes closest to a position by XOR distance.
//!
//! A contact is a host, with the id of its virtual node 0. The machine only routes: the ring decides
//! who owns a position, and [`crate::chord::Router`] takes the last step there.
//!
//! A joining host finds its place in the ring by a forwarded lookup. It then looks up its own id by
//! XOR distance, and refreshes the buckets that have room. A shard learns the senders of its answers,
//! and shard 0 also those of `FindNode`.

mod lookup;
mod table;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub use self::lookup::{Converged, Goal, Query};
use self::lookup::{Lookup, State};
pub use self::table::{Table, bucket_of};
use crate::chord::dice::Dice;
use crate::chord::{RttBounds, RttTable};
use crate::id::Id;
use crate::message::{Message, RequestId, RequestIds};
use crate::peer::{NodeName, Peer};
use crate::proximity::{Proximity, ProximityOutput};

/// The greatest k.
pub const K_MAX: usize = 64;

/// The settings of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KademliaConfig {
    /// Most contacts in a bucket and in an answer.
    pub k: usize,
    /// The requests that a lookup has in flight.
    pub alpha: usize,
    /// A bucket is refreshed after this time without a lookup in its range.
    pub refresh: Duration,
}

impl Default for KademliaConfig {
    fn default() -> Self {
        Self {
            k: 20,
            alpha: 3,
            refresh: Duration::from_secs(600),
        }
    }
}

/// An action that a [`Kademlia`] asks its caller to carry out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KademliaOutput {
    /// Send a request; pass its answer to [`Kademlia::handle_answer`].
    Ask(NodeName, RequestId, Message<'static>),
    /// The lookup with this number has ended.
    Done(RequestId, Converged),
}

/// Counts since the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Lookups that have converged, without those for upkeep.
    pub lookups: u64,
    /// The sum of their rounds.
    pub rounds: u64,
    /// All requests, also for upkeep.
    pub requests: u64,
}

/// The buckets and lookups of one shard. Drive it like a [`crate::chord::Router`].
#[derive(Clone, Debug)]
pub struct Kademlia {
    config: KademliaConfig,
    me: Peer,
    table: Table,
    /// Neighbours in the ring. Through them the node joins, also after it has lost all contacts.
    seeds: Vec<Peer>,
    lookups: BTreeMap<RequestId, Lookup>,
    requests: BTreeMap<RequestId, Request>,
    timers: BTreeSet<(Duration, RequestId)>,
    /// The joins that are still to come, and the time of the next one.
    joins: (u8, Duration),
    /// The lookup for a join or a refresh. There is one at a time, which bounds the dials.
    upkeep: Option<RequestId>,
    /// All contacts count as one peer, because most are asked only once.
    rtt: RttTable,
    /// The surveys, by their buckets; `None` without proximity.
    proximity: Option<Box<Proximity<usize>>>,
    ids: RequestIds,
    dice: Dice,
    counts: Counts,
    outputs: VecDeque<KademliaOutput>,
}

#[derive(Clone, Debug)]
struct Request {
    to: Peer,
    /// `None` for a ping.
    lookup: Option<RequestId>,
    sent: Duration,
    due: Duration,
}

impl Kademlia {
    /// A node without contacts.
    #[must_use]
    pub fn new(config: KademliaConfig, me: Peer, ids: RequestIds, seed: u64) -> Self {
        Self {
            config,
            table: Table::new(me.id(), config.k),
            me,
            seeds: Vec::new(),
            lookups: BTreeMap::new(),
            requests: BTreeMap::new(),
            timers: BTreeSet::new(),
            joins: (JOINS, Duration::ZERO),
            upkeep: None,
            rtt: RttTable::new(RTT_BOUNDS),
            proximity: None,
            ids,
            dice: Dice::new(seed),
            counts: Counts::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Lets full buckets replace their furthest contacts by nearer nodes.
    pub fn use_proximity(&mut self) {
        let own = self.ids.issue();
        let ids = RequestIds::new(own.shard(), own.tag(), own.instance() + 1);
        self.proximity = Some(Box::new(Proximity::new(ids, 1)));
    }

    /// The number of nodes whose round trips were measured for the buckets, with repetitions.
    #[must_use]
    pub fn probes(&self) -> u64 {
        self.proximity.as_ref().map_or(0, |it| it.probes())
    }

    /// Sets the nodes to join through. Without any, the node does no upkeep.
    pub(crate) fn set_seeds(&mut self, seeds: Vec<Peer>) {
        if self.seeds.is_empty() {
            self.joins = (JOINS, Duration::ZERO);
        }
        seeds.iter().for_each(|seed| self.table.offer(seed));
        self.seeds = seeds;
    }

    /// Begins a lookup, and returns the number that its [`KademliaOutput::Done`] will have.
    pub fn find(&mut self, target: Id, goal: Goal, now: Duration) -> RequestId {
        let number = self.ids.issue();
        self.begin(number, target, goal, now);
        number
    }

    /// Ends a lookup without an output.
    pub fn cancel(&mut self, number: RequestId) {
        self.lookups.remove(&number);
    }

    /// Answers a `FindNode`, and learns its sender.
    pub fn handle_find(&mut self, from: Peer, target: &Id, now: Duration) -> Vec<Peer> {
        let closest = self
            .table
            .closest(target)
            .filter(|it| **it != from)
            .take(self.config.k)
            .cloned()
            .collect();
        self.hear(from, now);
        closest
    }

    /// Handles an answer. Returns false unless this machine has sent that request to `from`.
    pub fn handle_answer(
        &mut self,
        id: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Duration,
    ) -> bool {
        if self
            .requests
            .get(&id)
            .is_none_or(|request| request.to.name() != from)
        {
            return self.steer_probes(|it| it.handle_answer(id, from, now)) == Some(true);
        }
        let named = match message {
            Message::Nodes(nodes) => Some(&nodes[..]),
            Message::Pong => Some(&[][..]),
            _ => None,
        };
        self.end_request(id, named, now);
        true
    }

    /// A node could not be dialled, or the link to it broke.
    pub fn handle_unreachable(&mut self, node: &Peer, now: Duration) {
        self.table.fail(node);
        self.steer_probes(|it| it.handle_unreachable(node.name(), now));
        let open = self
            .requests
            .iter()
            .filter(|(_, it)| it.to == *node)
            .map(|(id, _)| *id);
        for id in open.collect::<Vec<_>>() {
            self.end_request(id, None, now);
        }
    }

    /// Call this at the time of [`Kademlia::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Duration) {
        self.steer_probes(|it| it.handle_timeout(now));
        while let Some(&(due, id)) = self.timers.first()
            && due <= now
        {
            self.timers.pop_first();
            match self.requests.get_mut(&id) {
                Some(request) if now < request.sent + PATIENCE => {
                    request.due = request.sent + PATIENCE;
                    self.timers.insert((request.due, id));
                    let request = request.clone();
                    self.tell_lookup(&request, State::Slow, &[], now);
                }
                _ => self.end_request(id, None, now),
            }
        }
        while let Some((due, bucket)) = self.next_upkeep()
            && due <= now
        {
            let target = match bucket {
                Some(bucket) => self.table.position_in(bucket, self.dice.roll()),
                None => {
                    self.joins = (self.joins.0 - 1, now + self.dice.around(JOIN_PAUSE));
                    self.me.id()
                }
            };
            let number = *self.upkeep.insert(self.ids.issue());
            self.begin(number, target, Goal::Closest, now);
        }
    }

    /// When [`Kademlia::handle_timeout`] is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Duration> {
        self.timers
            .first()
            .map(|it| it.0)
            .into_iter()
            .chain(self.next_upkeep().map(|it| it.0))
            .chain(self.proximity.as_ref().and_then(|it| it.poll_timeout()))
            .min()
    }

    /// The next action for the caller.
    pub fn poll_output(&mut self) -> Option<KademliaOutput> {
        self.outputs.pop_front()
    }

    /// The buckets.
    #[must_use]
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// The counts.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// The time of the next join, or of the refresh of a bucket.
    fn next_upkeep(&self) -> Option<(Duration, Option<usize>)> {
        if self.upkeep.is_some() || self.seeds.is_empty() {
            return None;
        }
        let join = (self.joins.0 > 0).then_some((self.joins.1, None));
        join.into_iter()
            .chain(
                self.table
                    .next_refresh()
                    .map(|(due, bucket)| (due, Some(bucket))),
            )
            .min()
    }

    fn begin(&mut self, number: RequestId, target: Id, goal: Goal, now: Duration) {
        let mut lookup = Lookup::new(self.config, target, goal, self.me.clone());
        lookup.add(
            self.table.closest(&target).take(2 * self.config.k),
            &self.me,
        );
        let is_cut_off = self.table.fresh().next().is_none();
        if goal == Goal::Closest || is_cut_off {
            lookup.add(&self.seeds, &self.me);
        }
        // Stale contacts become fresh again if they answer. Other lookups would only wait for them.
        if self.upkeep == Some(number) || is_cut_off {
            lookup.add(self.table.stale(), &self.me);
        }
        self.table
            .put_off_refresh(&target, now + self.dice.around(self.config.refresh));
        self.lookups.insert(number, lookup);
        self.advance(number, now);
    }

    fn advance(&mut self, number: RequestId, now: Duration) {
        let Some(mut lookup) = self.lookups.remove(&number) else {
            return;
        };
        if !lookup.has_converged() {
            while let Some(to) = lookup.next_to_ask() {
                self.ask(to, Some(number), Message::FindNode(lookup.target), now);
            }
            self.lookups.insert(number, lookup);
        } else if self.upkeep.take_if(|it| *it == number).is_none() {
            let converged = lookup.finish();
            self.counts.lookups += 1;
            self.counts.rounds += converged.rounds as u64;
            self.outputs
                .push_back(KademliaOutput::Done(number, converged));
        } else if lookup.target == self.me.id() {
            self.table.refresh_unfilled(now, || {
                now + self.config.refresh / 1024 * self.dice.below(1024) as u32
            });
        }
    }

    fn ask(
        &mut self,
        to: Peer,
        lookup: Option<RequestId>,
        message: Message<'static>,
        now: Duration,
    ) {
        let (id, due) = (self.ids.issue(), now + self.rtt.timeout(self.me.name()));
        self.counts.requests += 1;
        self.outputs
            .push_back(KademliaOutput::Ask(to.name().clone(), id, message));
        self.timers.insert((due, id));
        self.requests.insert(
            id,
            Request {
                to,
                lookup,
                sent: now,
                due,
            },
        );
    }

    /// `named` has the nodes in the answer, if there was one.
    fn end_request(&mut self, id: RequestId, named: Option<&[Peer]>, now: Duration) {
        let Some(request) = self.requests.remove(&id) else {
            return;
        };
        self.timers.remove(&(request.due, id));
        if let Some(named) = named {
            self.rtt
                .measured(self.me.name(), now.saturating_sub(request.sent), now);
            self.hear(request.to.clone(), now);
            self.tell_lookup(&request, State::Answered, named, now);
        } else {
            self.table.fail(&request.to);
            self.tell_lookup(&request, State::Failed, &[], now);
        }
    }

    fn tell_lookup(&mut self, request: &Request, state: State, named: &[Peer], now: Duration) {
        if let Some(number) = request.lookup
            && let Some(lookup) = self.lookups.get_mut(&number)
        {
            lookup.set_state(&request.to, state);
            lookup.add(named.iter().filter(|it| it.vnode() == 0), &request.to);
            self.advance(number, now);
        }
    }

    fn hear(&mut self, peer: Peer, now: Duration) {
        let bucket = bucket_of(&self.me.id(), &peer.id());
        if let Some(oldest) = self.table.hear(peer, now) {
            self.ask(oldest, None, Message::Ping, now);
        }
        if self.proximity.as_ref().is_some_and(|it| !it.is_flat(now))
            && let Some(nodes) = self.table.begin_survey(bucket, self.config.refresh, now)
        {
            self.steer_probes(|it| it.survey(bucket, nodes, now));
        }
    }

    /// Passes an input to the surveys, and passes on their outputs.
    fn steer_probes<T>(&mut self, input: impl FnOnce(&mut Proximity<usize>) -> T) -> Option<T> {
        let proximity = self.proximity.as_mut()?;
        let result = input(proximity);
        while let Some(output) = proximity.poll_output() {
            match output {
                ProximityOutput::Ping(to, id) => {
                    self.counts.requests += 1;
                    self.outputs
                        .push_back(KademliaOutput::Ask(to, id, Message::Ping));
                }
                ProximityOutput::Done(bucket, results) => self.table.end_survey(bucket, results),
            }
        }
        Some(result)
    }
}

/// Nodes that start together miss each other at first, so each joins once more after a pause.
const JOINS: u8 = 2;
const JOIN_PAUSE: Duration = Duration::from_secs(10);
/// A contact that is silent for so long has failed. A new link takes four round trips.
const PATIENCE: Duration = Duration::from_secs(2);
/// After this timeout a contact is slow, and the lookup asks another one as well.
const RTT_BOUNDS: RttBounds = RttBounds {
    initial: Duration::from_millis(500),
    min: Duration::from_millis(50),
    max: Duration::from_secs(1),
};

#[cfg(test)]
mod tests;
