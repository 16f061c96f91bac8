//! A ring in which nothing changes: production members with ideal pointers, and production routers.
//! Lookups run by delivering at once every message that a router sends.
//!
//! Routers and their views are built when a lookup first reaches a host, so that a ring of a
//! million members costs little more than their names and ids. A dead host refuses connections.
//! Virtual time advances between lookups by more than a suspicion lasts, so that no lookup learns
//! from the one before. Successor lists and fingers still name the dead hosts.

mod forecast;
pub mod histogram;
mod place;
mod traffic;
mod walk;

use std::collections::HashMap;
use std::time::Duration;

use proto::chord::{ARCS_MAX, Router};
use proto::id::Id;
use proto::peer::{NodeName, Peer, RingParams};

pub use forecast::Forecast;
pub use traffic::Traffic;
pub use walk::Walked;

use harness::random::Dice;

/// The settings of a ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setup {
    /// Name of the ring. Another name gives all members other positions.
    pub ring: String,
    /// Virtual nodes per host.
    pub virtual_nodes: u16,
    /// Length of successor lists.
    pub successors: u8,
    /// Bits of a finger digit.
    pub finger_bits: u8,
    /// Ask an owner that a successor list names directly, as live nodes do. The papers ask its
    /// predecessor first, which is one hop more.
    pub direct: bool,
    /// Most arcs an arc cache keeps.
    pub(crate) arcs_max: usize,
    /// Count messages and bytes. This takes the time to encode every message.
    pub(crate) weighs: bool,
}

impl Setup {
    /// The ring of the papers: no arc cache, and every lookup passes the predecessor of its
    /// position.
    #[must_use]
    pub(crate) fn of_papers(ring: &str, finger_bits: u8, successors: u8) -> Self {
        Self {
            ring: ring.to_owned(),
            virtual_nodes: 1,
            successors,
            finger_bits,
            direct: false,
            arcs_max: 0,
            weighs: false,
        }
    }

    /// The ring of production nodes.
    #[must_use]
    pub fn of_nodes(ring: &str, finger_bits: u8, successors: u8) -> Self {
        Self {
            direct: true,
            arcs_max: ARCS_MAX,
            ..Self::of_papers(ring, finger_bits, successors)
        }
    }

    fn params(&self) -> RingParams {
        RingParams {
            ring: self.ring.as_str().into(),
            successors: self.successors,
            virtual_nodes_max: self.virtual_nodes,
            value_max: 1,
        }
    }
}

#[derive(Debug)]
pub struct StillRing {
    setup: Setup,
    params: RingParams,
    hosts: Vec<NodeName>,
    numbers: HashMap<NodeName, usize>,
    members: Vec<Peer>,
    is_dead: Vec<bool>,
    is_noticed: bool,
    routers: Vec<Option<Box<Router>>>,
    built: usize,
    routers_max: usize,
    clock: Duration,
}

impl StillRing {
    /// A ring of `hosts`.
    ///
    /// # Panics
    /// If there is no host, or two have the same name.
    #[must_use]
    pub fn new(setup: Setup, hosts: Vec<NodeName>) -> Self {
        assert!(!hosts.is_empty(), "a ring has members");
        let params = setup.params();
        let numbers = hosts.iter().cloned().zip(0..);
        let numbers: HashMap<NodeName, usize> = numbers.collect();
        assert_eq!(numbers.len(), hosts.len(), "names are distinct");
        let members_of = |host: &NodeName| {
            let host = host.clone();
            let params = &params;
            (0..setup.virtual_nodes.max(1)).map(move |vnode| derive(params, &host, vnode))
        };
        let mut members: Vec<Peer> = hosts.iter().flat_map(members_of).collect();
        members.sort_unstable_by_key(Peer::id);
        Self {
            is_dead: vec![false; hosts.len()],
            is_noticed: true,
            routers: hosts.iter().map(|_| None).collect(),
            built: 0,
            routers_max: ROUTERS_MAX,
            clock: Duration::ZERO,
            setup,
            params,
            hosts,
            numbers,
            members,
        }
    }

    /// A ring of `count` hosts with generated names.
    #[must_use]
    pub(crate) fn of_size(setup: Setup, count: usize) -> Self {
        Self::new(setup, names(count))
    }

    /// Number of hosts.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.hosts.len()
    }

    /// Whether the ring has no host; it always has one.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    /// All members, sorted by id.
    #[must_use]
    pub fn members(&self) -> &[Peer] {
        &self.members
    }

    /// Kills each host with probability `share`, all at the same time. Successor lists and fingers
    /// still name the dead. With `is_noticed`, all members have replaced dead predecessors, so that
    /// owners know what they own. Without it, the positions of dead members have no owner yet.
    pub fn kill(&mut self, share: f64, is_noticed: bool, dice: &mut Dice) {
        self.is_noticed = is_noticed;
        for host in 0..self.hosts.len() {
            self.is_dead[host] = dice.share() < share;
        }
        // At least one host has to live, so that lookups can start.
        if self.is_dead.iter().all(|dead| *dead) {
            self.is_dead[0] = false;
        }
        self.drop_routers();
    }

    /// How many hosts live.
    #[must_use]
    #[cfg(test)]
    fn living(&self) -> usize {
        self.is_dead.iter().filter(|dead| !**dead).count()
    }

    /// A random live host.
    pub(crate) fn any_host(&self, dice: &mut Dice) -> usize {
        loop {
            let host = dice.index(self.hosts.len());
            if !self.is_dead[host] {
                return host;
            }
        }
    }

    /// The member that owns `target`: the first live one at or after it.
    #[must_use]
    pub fn owner(&self, target: &Id) -> &Peer {
        let at = self.members.partition_point(|member| member.id() < *target);
        let (below, above) = self.members.split_at(at);
        let mut around = above.iter().chain(below);
        let living = around.find(|member| !self.is_dead[self.number(member.name())]);
        living.expect("a host lives")
    }

    fn number(&self, name: &NodeName) -> usize {
        self.numbers[name]
    }
}

/// `count` names of hosts that do not exist.
#[must_use]
pub fn names(count: usize) -> Vec<NodeName> {
    let name = |number| NodeName::parse(&format!("n{number}:1"));
    let names = (0..count).map(name);
    names.map(|name| name.expect("a host and a port")).collect()
}

/// A random position on the circle.
pub(crate) fn any_id(dice: &mut Dice) -> Id {
    let mut bytes = [0; 32];
    dice.fill(&mut bytes);
    Id::from_bytes(bytes)
}

fn derive(params: &RingParams, host: &NodeName, vnode: u16) -> Peer {
    let peer = Peer::derive(params, host, vnode);
    peer.expect("the ring allows as many virtual nodes as its hosts have")
}

/// Most routers in memory when a lookup begins; one with its view takes a few kilobytes. If there
/// are more, all are dropped and built again when needed. That costs time and changes only lookups
/// that use the arc cache.
const ROUTERS_MAX: usize = 250_000;

#[cfg(test)]
mod tests;
