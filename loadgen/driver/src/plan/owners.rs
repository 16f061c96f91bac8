//! Judges whether an answer names the owner of a key while nodes come and go.
//!
//! An answer is right if its node was the owner at some time since the lookup was due. While a node
//! starts or ends, both it and its successor count as the owner.

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use proto::id::Id;
use proto::peer::{NodeName, Peer, RingParams};

#[derive(Debug)]
pub struct Owners {
    /// The name of the ring.
    name: String,
    ring: RwLock<Ring>,
}

#[derive(Debug)]
struct Ring {
    /// The ids of all members with the indexes of their nodes, in the order of the ids.
    members: Vec<(Id, usize)>,
    lives: Vec<Life>,
    /// The nodes that are seen to take no requests.
    shunned: BTreeSet<usize>,
    /// The nodes that have refused requests as no members, with the times.
    refusals: Vec<(usize, Instant)>,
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

impl Owners {
    pub fn new(name: &str, members: &[(Id, usize)], nodes: usize) -> Self {
        let mut members = members.to_vec();
        members.sort_unstable();
        let lives = vec![Life::Up(None); nodes];
        Self {
            name: name.to_owned(),
            ring: RwLock::new(Ring {
                members,
                lives,
                shunned: BTreeSet::new(),
                refusals: Vec::new(),
            }),
        }
    }

    fn ring(&self) -> RwLockReadGuard<'_, Ring> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn ring_mut(&self) -> RwLockWriteGuard<'_, Ring> {
        self.ring.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, node: usize, life: Life) {
        self.ring_mut().lives[node] = life;
    }

    /// Sets whether new requests go to other nodes.
    pub fn set_shunned(&self, node: usize, is_shunned: bool) {
        match is_shunned {
            true => self.ring_mut().shunned.insert(node),
            false => self.ring_mut().shunned.remove(&node),
        };
    }

    pub(crate) fn note_refusal(&self, node: usize) {
        let refusals = &mut self.ring_mut().refusals;
        if refusals.len() < REFUSALS_MAX {
            refusals.push((node, Instant::now()));
        }
    }

    pub fn refusals(&self) -> Vec<(usize, Instant)> {
        self.ring().refusals.clone()
    }

    pub(crate) fn is_shunned(&self, node: usize) -> bool {
        self.ring().shunned.contains(&node)
    }

    /// Notes that a node is about to join the ring, and returns its index.
    pub fn join(&self, name: &NodeName) -> usize {
        let mut ring = self.ring_mut();
        let node = ring.lives.len();
        ring.lives.push(Life::Changing);
        drop(ring);
        self.member_of(node, name);
        node
    }

    /// The id of one member of a node. A node that the ring has not listed gets as many members as another one has.
    pub fn member_of(&self, node: usize, name: &NodeName) -> Id {
        let mut ring = self.ring_mut();
        let find = |ring: &Ring| ring.members.iter().find(|it| it.1 == node).map(|it| it.0);
        if let Some(id) = find(&ring) {
            return id;
        }
        let of_first = ring
            .members
            .iter()
            .filter(|it| it.1 == ring.members[0].1)
            .count()
            .max(1);
        let params = RingParams {
            ring: self.name.as_str().into(),
            successors: 0,
            virtual_nodes_max: u16::try_from(of_first).unwrap_or(u16::MAX),
            value_max: 0,
        };
        let members =
            (0..params.virtual_nodes_max).filter_map(|it| Peer::derive(&params, name, it));
        ring.members.extend(members.map(|peer| (peer.id(), node)));
        ring.members.sort_unstable();
        find(&ring).expect("it has got members")
    }

    /// The nodes that are members.
    pub fn living(&self) -> Vec<usize> {
        let ring = self.ring();
        let living = ring.lives.iter().enumerate();
        let living = living.filter(|(_, life)| matches!(life, Life::Up(_)));
        living.map(|(node, _)| node).collect()
    }

    /// Whether this node was seen to end, and is not ready again yet.
    pub(crate) fn is_away(&self, node: usize) -> bool {
        matches!(
            self.ring().lives.get(node),
            Some(Life::Changing | Life::Gone(_))
        )
    }

    /// Whether the member `named` owned the key at `position` at some time since `asked`.
    pub(crate) fn is_owner(&self, position: &Id, named: &Id, asked: Instant) -> bool {
        let Ring { members, lives, .. } = &*self.ring();
        let first = members.partition_point(|(id, _)| id < position);
        let (before, after) = members.split_at(first);
        for (id, node) in after.iter().chain(before) {
            let life = lives[*node];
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

const REFUSALS_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_owner_is_the_next_member_that_lives() {
        let ids = [10, 20, 30].map(Id::from_high);
        let members: Vec<_> = ids.into_iter().zip(0..).collect();
        let owners = Owners::new("ring", &members, 3);
        let begin = Instant::now();
        let named = |high: u64, after_ms: u64| -> Vec<usize> {
            let now = begin + Duration::from_millis(after_ms);
            let is_owner = |node: &usize| owners.is_owner(&Id::from_high(high), &ids[*node], now);
            (0..3).filter(is_owner).collect()
        };
        assert_eq!([named(15, 0), named(20, 0), named(31, 0)], [[1], [1], [0]]);
        owners.set(1, Life::Changing);
        assert_eq!(named(15, 0), [1, 2]);
        owners.set(1, Life::Gone(begin + SECOND));
        assert_eq!(named(15, 999), [1, 2]);
        assert_eq!(named(15, 1_000), [2]);
        owners.set(1, Life::Up(Some(begin + SECOND)));
        assert_eq!(named(15, 500), [1, 2]);
        assert_eq!(named(15, 1_000), [1]);
        assert_eq!(owners.living().len(), 3);
        assert!(!owners.is_owner(&Id::from_high(15), &Id::from_high(99), begin));
    }

    #[test]
    fn a_node_that_joins_may_own_keys_at_once_and_must_when_it_is_ready() {
        let owners = Owners::new("ring", &[(Id::from_high(10), 0)], 1);
        let name = NodeName::parse("127.0.0.1:7").unwrap();
        assert_eq!(owners.join(&name), 1);
        let params = RingParams {
            ring: "ring".into(),
            successors: 8,
            virtual_nodes_max: 1,
            value_max: 0,
        };
        let new = Peer::derive(&params, &name, 0).unwrap().id();
        let now = Instant::now();
        let may_own = |id: &Id, now| owners.is_owner(&new, id, now);
        assert!(may_own(&new, now) && may_own(&Id::from_high(10), now));
        owners.set(1, Life::Up(Some(now + SECOND)));
        assert!(may_own(&new, now + SECOND) && !may_own(&Id::from_high(10), now + SECOND));
    }
}
