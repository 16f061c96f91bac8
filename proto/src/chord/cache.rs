//! The member cache: nodes known from the past, so that the parts of a split ring find each other.
//!
//! Bootstrappers always stay. When the cache is full, the node that failed most often is evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::peer::NodeName;

use super::bounds::CACHED_NODES_MAX;
use super::dice::Dice;

/// The nodes that one member remembers, without its own.
#[derive(Clone, Debug)]
pub(super) struct MemberCache {
    me: NodeName,
    bootstrap: Vec<NodeName>,
    nodes: BTreeMap<NodeName, Seen>,
    turn: usize,
    /// Nodes that self-lookups have gone through. The others are next.
    asked: BTreeSet<NodeName>,
}

#[derive(Clone, Debug)]
struct Seen {
    at: Duration,
    failures: u32,
}

impl MemberCache {
    pub(super) fn new(me: NodeName, bootstrap: &[NodeName]) -> Self {
        let mut cache = Self {
            me,
            bootstrap: Vec::new(),
            nodes: BTreeMap::new(),
            turn: 0,
            asked: BTreeSet::new(),
        };
        cache.set_bootstrappers(bootstrap);
        cache
    }

    pub(super) fn set_bootstrappers(&mut self, names: &[NodeName]) {
        let others = names.iter().filter(|name| **name != self.me);
        self.bootstrap = others.cloned().collect();
    }

    pub(super) fn bootstrappers(&self) -> &[NodeName] {
        &self.bootstrap
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bootstrap.is_empty() && self.nodes.is_empty()
    }

    /// `node` is known to have been a member at `now`.
    pub(super) fn remember(&mut self, node: &NodeName, now: Duration) {
        if *node == self.me {
            return;
        }
        if self.nodes.len() >= CACHED_NODES_MAX && !self.nodes.contains_key(node) {
            let worst =
                |(_, seen): &(&NodeName, &Seen)| (seen.failures, std::cmp::Reverse(seen.at));
            let worst = self.nodes.iter().max_by_key(worst);
            if let Some(name) = worst.map(|(name, _)| name.clone()) {
                self.nodes.remove(&name);
            }
        }
        let (at, failures) = (now, 0);
        self.nodes.insert(node.clone(), Seen { at, failures });
    }

    pub(super) fn forget(&mut self, node: &NodeName) {
        self.nodes.remove(node);
    }

    /// A lookup through `node` failed, or `node` is dead.
    pub(super) fn failed(&mut self, node: &NodeName) {
        if let Some(seen) = self.nodes.get_mut(node) {
            seen.failures = seen.failures.saturating_add(1);
        }
    }

    /// The next node to join through: the bootstrappers in turn, then one remembered node at
    /// random.
    pub(super) fn entrance(&mut self, dice: &mut Dice) -> Option<NodeName> {
        let turn = self.turn;
        self.turn = self.turn.wrapping_add(1);
        let rounds = self.bootstrap.len() + usize::from(!self.nodes.is_empty());
        let index = turn.checked_rem(rounds)?;
        match self.bootstrap.get(index) {
            Some(name) => Some(name.clone()),
            None => self.nodes.keys().nth(dice.below(self.nodes.len())).cloned(),
        }
    }

    /// A node for a self-lookup. Nodes that are not neighbours (`is_near`) are preferred, because
    /// they are the most likely to be in another ring. If there are none, a neighbour still helps
    /// against a ring that winds round the circle twice. Each node has its turn before any comes
    /// again: otherwise chance might choose only dead nodes for a long time.
    pub(super) fn stranger(
        &mut self,
        dice: &mut Dice,
        is_near: impl Fn(&NodeName) -> bool,
    ) -> Option<NodeName> {
        let known = self.bootstrap.iter();
        let known = known.chain(
            self.nodes
                .keys()
                .filter(|name| !self.bootstrap.contains(name)),
        );
        let (near, far): (Vec<_>, Vec<_>) = known.partition(|name| is_near(name));
        let mut from = if far.is_empty() { near } else { far };
        if self.asked.len() >= CACHED_NODES_MAX || from.iter().all(|it| self.asked.contains(*it)) {
            self.asked.clear();
        }
        from.retain(|name| !self.asked.contains(*name));
        let chosen = from.get(dice.below(from.len())).map(|name| (*name).clone());
        self.asked.extend(chosen.clone());
        chosen
    }

    /// Whether there is a remembered node that is not a neighbour (`is_near`).
    pub(super) fn has_stranger(&self, is_near: impl Fn(&NodeName) -> bool) -> bool {
        self.bootstrap
            .iter()
            .chain(self.nodes.keys())
            .any(|name| !is_near(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(port: usize) -> NodeName {
        NodeName::parse(&format!("127.0.0.1:{port}")).unwrap()
    }

    #[test]
    fn entrances_rotate_and_never_lead_home() {
        let mut dice = Dice::new(1);
        let mut cache = MemberCache::new(name(1), &[name(1), name(2), name(3)]);
        cache.remember(&name(1), Duration::ZERO);
        let turns: Vec<_> = (0..4).filter_map(|_| cache.entrance(&mut dice)).collect();
        assert_eq!(turns, [name(2), name(3), name(2), name(3)]);
    }

    #[test]
    fn strangers_come_first() {
        let mut dice = Dice::new(1);
        let mut cache = MemberCache::new(name(1), &[]);
        assert!(cache.is_empty() && cache.stranger(&mut dice, |_| true).is_none());
        cache.remember(&name(2), Duration::ZERO);
        cache.remember(&name(3), Duration::ZERO);
        let near = |other: &NodeName| *other == name(2);
        assert_eq!(cache.stranger(&mut dice, near), Some(name(3)));
        assert!(cache.has_stranger(near) && !cache.has_stranger(|_| true));
        assert!(cache.stranger(&mut dice, |_| true).is_some());
    }

    /// Regression, found by seed 425731: the members that could have merged two rings asked only
    /// dead nodes for 80 seconds.
    #[test]
    fn each_stranger_has_its_turn() {
        let mut dice = Dice::new(1);
        let mut cache = MemberCache::new(name(1), &[name(2)]);
        (3..8).for_each(|port| cache.remember(&name(port), Duration::ZERO));
        for _ in 0..9 {
            let turns = (2..8).filter_map(|_| cache.stranger(&mut dice, |_| false));
            assert_eq!(turns.collect::<BTreeSet<_>>().len(), 6);
        }
    }

    #[test]
    fn full_cache_drops_who_failed() {
        let mut cache = MemberCache::new(name(1), &[]);
        for port in 2..CACHED_NODES_MAX + 2 {
            cache.remember(&name(port), Duration::from_secs(port as u64));
        }
        cache.failed(&name(9));
        cache.remember(&name(9999), Duration::from_secs(9999));
        assert_eq!(cache.nodes.len(), CACHED_NODES_MAX);
        assert!(!cache.nodes.contains_key(&name(9)));
    }
}
