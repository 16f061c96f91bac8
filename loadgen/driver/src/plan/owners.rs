//! The part of the view of a ring that the load uses: the nodes, which of them take requests, and whether an
//! answer names the owner of a key while they come and go.
//!
//! An answer is right if its node was the owner at some time since the lookup was due. While a node
//! starts or ends, both it and its successor count as the owner.
//!
//! The ring's own answers tell of new nodes. Such a node counts as one that starts, so that its first lookups are
//! not repeated. If it never serves, these answers were wrong after all.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use proto::id::Id;
use proto::peer::{NodeName, Peer, RingParams};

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
}

#[derive(Debug)]
struct Node {
    name: NodeName,
    /// The ids of the members that are known, by their indexes.
    ids: Vec<Id>,
    life: Life,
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
        let node = &mut self.ring_mut().nodes[node];
        (node.life, node.is_shunned) = (life, is_shunned);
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

    /// The number of answers that have named a node which was never seen to serve.
    pub fn unproven_answers(&self) -> u64 {
        self.ring().nodes.iter().filter_map(|it| it.unproven).sum()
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
        let living = nodes.iter().filter(|it| matches!(it.life, Life::Up(_)));
        living.map(|it| it.name.clone()).collect()
    }

    /// Whether the member `named` owned the key at `position` at some time since `asked`.
    pub(crate) fn judge(
        &self,
        position: &Id,
        named: &Peer,
        asked: Instant,
        is_measured: bool,
    ) -> bool {
        let node = self.learn(named.name(), named.vnode());
        let (is_right, is_proven) = {
            let ring = self.ring();
            let is_right = ring.is_owner(position, &named.id(), asked);
            (is_right, ring.nodes[node].unproven.is_none())
        };
        if is_right
            && !is_proven
            && let Some(answers) = &mut self.ring_mut().nodes[node].unproven
        {
            *answers += u64::from(is_measured);
        }
        is_right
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

    fn is_owner(&self, position: &Id, named: &Id, asked: Instant) -> bool {
        let first = self.members.partition_point(|(id, _)| id < position);
        let (before, after) = self.members.split_at(first);
        for (id, node) in after.iter().chain(before) {
            let life = self.nodes[*node].life;
            if id == named {
                return !matches!(life, Life::Gone(since) if since <= asked);
            }
            let was_there = match life {
                Life::Up(since) => since.is_none_or(|since| since <= asked),
                Life::Changing | Life::Gone(_) => false,
            };
            if was_there {
                return false;
            }
        }
        false
    }
}

const RETRIES_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The first members of four nodes in the order of their ids, and a ring of those at these places.
    fn ring(known: &[usize]) -> (Vec<Peer>, Owners) {
        let params = Owners::new("ring", &[]).params;
        let names = (1..=4).map(|port| NodeName::parse(&format!("127.0.0.1:{port}")).unwrap());
        let mut peers = Vec::from_iter(names.map(|it| Peer::derive(&params, &it, 0).unwrap()));
        peers.sort_by_key(Peer::id);
        let nodes = Vec::from_iter(known.iter().map(|it| (peers[*it].name().clone(), 1)));
        (peers, Owners::new("ring", &nodes))
    }

    #[test]
    fn the_owner_is_the_next_member_that_lives() {
        let ((peers, owners), begin) = (ring(&[0, 1, 2, 3]), Instant::now());
        let named = |place: usize, after_ms: u64| -> Vec<usize> {
            let now = begin + Duration::from_millis(after_ms);
            let is_owner =
                |node: &usize| owners.judge(&peers[place].id(), &peers[*node], now, true);
            (0..4).filter(is_owner).collect()
        };
        assert_eq!([named(1, 0), named(3, 0)], [[1], [3]]);
        owners.set(1, Life::Changing, false);
        owners.set(3, Life::Gone(begin), false);
        assert_eq!((named(1, 0), named(3, 0)), (vec![1, 2], vec![0]));
        owners.set(1, Life::Gone(begin + SECOND), false);
        assert_eq!(named(1, 999), [1, 2]);
        assert_eq!(named(1, 1_000), [2]);
        owners.set(1, Life::Up(Some(begin + SECOND)), false);
        assert_eq!(named(1, 500), [1, 2]);
        assert_eq!(named(1, 1_000), [1]);
        assert_eq!((owners.living().len(), owners.unproven_answers()), (3, 0));
    }

    #[test]
    fn a_node_that_joins_may_own_its_keys_at_once_and_must_when_it_is_ready() {
        let ((peers, owners), now) = (ring(&[0, 2, 3]), Instant::now());
        let may_own = |place: usize, named: usize, now| {
            owners.judge(&peers[place].id(), &peers[named], now, true)
        };
        assert!(may_own(1, 1, now) && may_own(1, 2, now));
        assert!(!may_own(1, 3, now) && !may_own(0, 1, now) && !may_own(2, 1, now));
        assert_eq!((owners.node_count(), owners.unproven_answers()), (4, 1));
        let target = Target::parse(peers[1].name().as_str(), true).unwrap();
        owners.confirm(3, &target);
        owners.set(3, Life::Up(Some(now + SECOND)), false);
        assert!(may_own(1, 1, now + SECOND) && !may_own(1, 2, now + SECOND));
        assert_eq!(owners.unproven_answers(), 0);
        assert_eq!(owners.targets_after(0), [target]);
    }

    #[test]
    fn a_member_tells_of_those_with_lower_indexes() {
        let (peers, owners) = ring(&[0]);
        assert_eq!(owners.learn(peers[0].name(), 40), 0);
        assert_eq!(owners.ids(0).len(), 41);
    }
}
