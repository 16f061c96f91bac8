//! The part of the view of a ring that the load uses: the nodes, which of them take requests, and whether an
//! answer names the owner of a key while they come and go.
//!
//! An answer is right if its node was the owner at some time since the lookup was due. While a node
//! starts or ends, both it and its successor count as the owner.
//!
//! The ring may learn of a change before the view does. So an answer that contradicts the state of a node is only
//! *disputed* by that node. The answer is wrong once the view has checked the node again, and found it unchanged.
//!
//! The ring's own answers tell of new nodes. Such a node counts as one that starts. If it never serves, these
//! answers were wrong after all.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use proto::id::Id;
use proto::peer::{NodeName, Peer, RingParams};
use reporting::Summary;

use super::Target;

#[derive(Debug)]
pub struct Owners {
    /// Of these, only the ring's name decides about the ids of its members.
    params: RingParams,
    ring: RwLock<Ring>,
}

#[derive(Debug, Default)]
struct Ring {
    /// The ids of all members with the numbers of their nodes, in the order of the ids.
    members: Vec<(Id, usize)>,
    /// New nodes are appended, so that a node keeps its number.
    nodes: Vec<Node>,
    numbers: BTreeMap<String, usize>,
    /// The nodes that have been seen to serve, in that order.
    targets: Vec<Target>,
    retries: Vec<(Retry, Instant)>,
    /// The number of wrong answers in each second of the measured part.
    wrong: BTreeMap<usize, u64>,
}

#[derive(Debug)]
struct Node {
    name: NodeName,
    /// The ids of the members that are known, by their indexes.
    ids: Vec<Id>,
    life: Life,
    reach: Reach,
    reach_since: Option<Instant>,
    /// The answers that contradict its `life` or `reach`.
    disputed: Vec<Claim>,
    /// Whether it is seen to take no requests.
    is_shunned: bool,
    /// The measured answers that have named it, for as long as only answers tell of it.
    unproven: Option<u64>,
}

/// The state of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Life {
    /// A member of the ring since then; `None` if it was one from the start.
    Up(Option<Instant>),
    /// It starts or ends.
    Changing,
    /// Gone since then.
    Gone(Instant),
}

/// The part of the ring that a node can find by its own lookups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reach {
    /// At least half of the nodes, so it owns its keys.
    Majority,
    /// A partition has left it with fewer, so the others own its keys.
    Minority,
    /// It has not told in time. Both it and its successor count as the owner.
    Unknown,
}

/// A measured answer to a lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    pub(crate) position: Id,
    /// The member that it names, and the number of that member's node.
    pub(crate) owner: Id,
    pub(crate) node: usize,
    pub(crate) asked: Instant,
    pub(crate) answered: Instant,
    /// The number of its second in the measured part.
    pub(crate) second: usize,
}

/// The reason why a request was sent again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// The node with this number has answered that it is no member.
    Refused(usize),
    Failed,
}

impl Owners {
    /// The `nodes` of the ring at the start, each with the number of its members that are known.
    pub fn new(ring: &str, nodes: &[(NodeName, u16)]) -> Self {
        let params = RingParams {
            ring: ring.into(),
            successors: 0,
            virtual_nodes_max: u16::MAX,
            value_max: 0,
        };
        let mut ring = Ring::default();
        for (name, members) in nodes {
            let node = ring.learn(&params, name, *members);
            ring.nodes[node].life = Life::Up(None);
            ring.nodes[node].unproven = None;
        }
        let ring = RwLock::new(ring);
        Self { params, ring }
    }

    fn ring(&self) -> RwLockReadGuard<'_, Ring> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn ring_mut(&self) -> RwLockWriteGuard<'_, Ring> {
        self.ring.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn ring_name(&self) -> &str {
        &self.params.ring
    }

    /// Notes that a node has the member with this index, and returns the number of the node.
    pub fn learn(&self, name: &NodeName, index: u16) -> usize {
        let members = index.saturating_add(1);
        let known = self.ring().with_members(name, members);
        known.unwrap_or_else(|| self.ring_mut().learn(&self.params, name, members))
    }

    /// The number of nodes that are known, including those that have ended.
    pub fn node_count(&self) -> usize {
        self.ring().nodes.len()
    }

    pub fn name(&self, node: usize) -> NodeName {
        self.ring().nodes[node].name.clone()
    }

    /// The ids of the members of a node. There is at least one.
    pub fn ids(&self, node: usize) -> Vec<Id> {
        self.ring().nodes[node].ids.clone()
    }

    /// `is_shunned` sends new requests to other nodes.
    pub fn set(&self, node: usize, life: Life, is_shunned: bool) {
        let mut ring = self.ring_mut();
        ring.nodes[node].is_shunned = is_shunned;
        if std::mem::replace(&mut ring.nodes[node].life, life) != life {
            ring.reconsider(node);
        }
    }

    /// Notes that a node which is gone has still not answered a probe.
    pub fn note_absence(&self, node: usize, now: Instant) {
        self.ring_mut().uphold(node, now);
    }

    /// A member of each living node, if the view has to check how many of them this node finds.
    pub fn reach_to_check(&self, node: usize) -> Option<Vec<Id>> {
        let nodes = &self.ring().nodes;
        let own = &nodes[node];
        let is_in_doubt = !own.disputed.is_empty() || own.reach != Reach::Majority;
        let living = nodes.iter().filter(|it| it.is_up());
        (own.is_up() && is_in_doubt).then(|| living.map(|it| it.ids[0]).collect())
    }

    /// Takes the result of a check that began at `asked`.
    pub fn set_reach(&self, node: usize, reach: Reach, asked: Instant, now: Instant) {
        let mut ring = self.ring_mut();
        if std::mem::replace(&mut ring.nodes[node].reach, reach) == reach {
            return ring.uphold(node, asked);
        }
        ring.nodes[node].reach_since = Some(now);
        ring.reconsider(node);
    }

    /// Notes that a node serves at this address. It gets load if it has none yet.
    pub fn confirm(&self, node: usize, target: &Target) {
        let mut ring = self.ring_mut();
        ring.nodes[node].unproven = None;
        if !ring.targets.contains(target) {
            ring.targets.push(target.clone());
        }
    }

    /// The confirmed nodes, without the first `seen` ones.
    pub(crate) fn targets_after(&self, seen: usize) -> Vec<Target> {
        self.ring().targets[seen..].to_vec()
    }

    /// Adds the wrong answers to the result of a run. They include those that are still disputed, and those that
    /// have named a node which was never seen to serve.
    pub fn count_wrong(&self, summary: &mut Summary) {
        let ring = self.ring();
        let disputed = ring.nodes.iter().flat_map(|it| &it.disputed);
        let wrong = ring.wrong.iter().map(|(second, count)| (*second, *count));
        let last = summary.intervals.len().saturating_sub(1);
        for (second, count) in wrong.chain(disputed.map(|it| (it.second, 1))) {
            summary.counts.misdirected += count;
            if let Some(second) = summary.intervals.get_mut(second.min(last)) {
                second.misdirected += count;
            }
        }
        summary.counts.misdirected += ring.nodes.iter().filter_map(|it| it.unproven).sum::<u64>();
    }

    pub(crate) fn note_refusal(&self, name: &str) {
        let node = self.ring().numbers.get(name).copied();
        self.note_retry(node.map_or(Retry::Failed, Retry::Refused));
    }

    pub(crate) fn note_retry(&self, why: Retry) {
        let retries = &mut self.ring_mut().retries;
        if retries.len() < RETRIES_MAX {
            retries.push((why, Instant::now()));
        }
    }

    pub fn retries(&self) -> Vec<(Retry, Instant)> {
        self.ring().retries.clone()
    }

    pub(crate) fn is_shunned(&self, name: &str) -> bool {
        self.ring().node(name).is_some_and(|it| it.is_shunned)
    }

    /// Whether this node was seen to end, and is not ready again yet.
    pub(crate) fn is_away(&self, name: &str) -> bool {
        let life = self.ring().node(name).map(|it| it.life);
        matches!(life, Some(Life::Changing | Life::Gone(_)))
    }

    /// The names of the nodes that are members.
    pub fn living(&self) -> Vec<NodeName> {
        let nodes = &self.ring().nodes;
        let living = nodes.iter().filter(|it| it.is_up());
        living.map(|it| it.name.clone()).collect()
    }

    pub(crate) fn judge(&self, claim: Claim) {
        let is_plain = {
            let ring = self.ring();
            ring.disputant(&claim).is_none() && ring.nodes[claim.node].unproven.is_none()
        };
        if !is_plain {
            self.ring_mut().judge(claim);
        }
    }
}

impl Node {
    const fn is_up(&self) -> bool {
        matches!(self.life, Life::Up(_))
    }

    /// Whether it has been in the ring for all the time since `asked`, or for none of it. `None` if neither is certain.
    fn was_in_ring(&self, asked: Instant) -> Option<bool> {
        match (self.life, self.reach) {
            (Life::Gone(since), _) => (since <= asked).then_some(false),
            (Life::Changing, _) | (_, Reach::Unknown) => None,
            (Life::Up(since), reach) => {
                (since.max(self.reach_since) <= Some(asked)).then_some(reach == Reach::Majority)
            }
        }
    }
}

impl Ring {
    fn node(&self, name: &str) -> Option<&Node> {
        Some(&self.nodes[*self.numbers.get(name)?])
    }

    /// The number of a node, if so many of its members are known.
    fn with_members(&self, name: &NodeName, members: u16) -> Option<usize> {
        let node = *self.numbers.get(name.as_str())?;
        (self.nodes[node].ids.len() >= members.into()).then_some(node)
    }

    /// The indexes of a node's members have no gaps, so each member tells of those before it.
    fn learn(&mut self, params: &RingParams, name: &NodeName, members: u16) -> usize {
        let next = self.nodes.len();
        let node = *self.numbers.entry(name.to_string()).or_insert(next);
        if node == next {
            self.nodes.push(Node {
                name: name.clone(),
                ids: Vec::new(),
                life: Life::Changing,
                reach: Reach::Majority,
                reach_since: None,
                disputed: Vec::new(),
                is_shunned: false,
                unproven: Some(0),
            });
        }
        let ids = &mut self.nodes[node].ids;
        let new = ids.len() as u16..members.max(1);
        for member in new.filter_map(|index| Peer::derive(params, name, index)) {
            ids.push(member.id());
            self.members.push((member.id(), node));
        }
        self.members.sort_unstable();
        node
    }

    /// The node whose state contradicts an answer: the named one if it was away, or else one that was passed over.
    fn disputant(&self, claim: &Claim) -> Option<usize> {
        let was_in_ring = |node: usize| self.nodes[node].was_in_ring(claim.asked);
        if was_in_ring(claim.node) == Some(false) {
            return Some(claim.node);
        }
        let first = self.members.partition_point(|(id, _)| *id < claim.position);
        let (before, after) = self.members.split_at(first);
        let passed = after.iter().chain(before);
        let passed = passed.take_while(|(id, _)| *id != claim.owner);
        passed
            .map(|(_, node)| *node)
            .find(|node| was_in_ring(*node) == Some(true))
    }

    fn judge(&mut self, claim: Claim) {
        match self.disputant(&claim) {
            Some(node) if self.nodes[node].disputed.len() < DISPUTED_MAX => {
                self.nodes[node].disputed.push(claim);
            }
            Some(_) => *self.wrong.entry(claim.second).or_default() += 1,
            None => self.nodes[claim.node]
                .unproven
                .iter_mut()
                .for_each(|it| *it += 1),
        }
    }

    /// Judges the answers again that a node has disputed before its state changed.
    fn reconsider(&mut self, node: usize) {
        for claim in std::mem::take(&mut self.nodes[node].disputed) {
            self.judge(claim);
        }
    }

    /// The state of a node has lasted until `checked`, so the earlier answers that it disputes are wrong.
    fn uphold(&mut self, node: usize, checked: Instant) {
        let disputed = &mut self.nodes[node].disputed;
        for claim in disputed.extract_if(.., |it| it.answered <= checked) {
            *self.wrong.entry(claim.second).or_default() += 1;
        }
    }
}

const RETRIES_MAX: usize = 100_000;
/// Further answers that a node disputes are wrong at once.
const DISPUTED_MAX: usize = 100_000;

#[cfg(test)]
mod tests;
