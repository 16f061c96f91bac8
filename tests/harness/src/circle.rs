//! The correct pointers of a ring, computed from the names of its nodes alone, and the comparison
//! with the pointers that the nodes report.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::{Id, IdArc};
use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::peer::{Peer, RingParams};
use serde_json::Value;

use crate::deadline::{self, secs};
use crate::http;

use crate::handle::Node;

/// All nodes of a ring, dead ones included.
#[derive(Clone, Default, Debug)]
pub struct Circle {
    /// Name of the ring.
    pub ring: String,
    pub nodes: Vec<Node>,
    /// The virtual nodes of each node.
    pub places: u16,
}

impl Circle {
    /// Waits until exactly the nodes `live` form one ideal ring: each of them reports its true
    /// predecessor and its true successors.
    pub fn wait_ideal(&self, live: &[usize], limit: Duration) {
        let mut why = String::new();
        let ideal = deadline::slowly(limit, || match self.flaw(live) {
            None => Some(()),
            Some(flaw) => {
                why = flaw;
                None
            }
        });
        assert!(ideal.is_some(), "no ideal ring within {limit:?}: {why}");
    }

    /// Waits until all copies are there: those that node `index` has, and those of its values on
    /// other nodes.
    pub fn wait_in_sync(&self, index: usize, limit: Duration) {
        self.nodes[index].wait_in_sync(limit);
    }

    /// Waits until the nodes `live` form an ideal ring in which all copies are complete.
    pub fn wait_whole(&self, live: &[usize]) {
        self.wait_ideal(live, secs(60));
        live.iter()
            .for_each(|node| self.wait_in_sync(*node, secs(30)));
    }

    /// The first difference between the nodes `live` and one ideal ring.
    #[must_use]
    pub(crate) fn flaw(&self, live: &[usize]) -> Option<String> {
        let members = self.members(live);
        live.iter().find_map(|index| {
            let flaw = self.node_flaw(&members, *index);
            flaw.map(|flaw| format!("node {index}: {flaw}"))
        })
    }

    fn node_flaw(&self, members: &[(Peer, usize)], index: usize) -> Option<String> {
        let reply = match http::get(self.nodes[index].admin, "/status", secs(5)) {
            Ok(reply) => reply,
            Err(error) => return Some(format!("/status: {error}")),
        };
        let status = reply.json();
        let Some(own) = find_members(&status).filter(|it| it.len() == usize::from(self.places))
        else {
            return Some(format!("not {} members in {}", self.places, reply.body));
        };
        let mut ranks = (0..members.len()).filter(|rank| members[*rank].1 == index);
        ranks
            .find_map(|rank| member_flaw(members, rank, &own[usize::from(members[rank].0.vnode())]))
    }

    /// The members of the nodes `live` in the order of their ids, each with its node.
    fn members(&self, live: &[usize]) -> Vec<(Peer, usize)> {
        let (params, mut members) = (params(&self.ring), Vec::new());
        for &index in live {
            let member =
                |vnode| Some((Peer::derive(&params, &self.nodes[index].p2p, vnode)?, index));
            members.extend((0..self.places).filter_map(member));
        }
        members.sort_by_key(|(peer, _)| peer.id());
        members
    }

    /// The nodes `live` in the order of their first virtual nodes.
    #[must_use]
    pub fn order(&self, live: &[usize]) -> Vec<usize> {
        let ids = live.iter().map(|index| (self.id(*index), *index));
        ids.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The id of the first virtual node of node `index`, computed from its name.
    #[must_use]
    pub fn id(&self, index: usize) -> Id {
        let peer = Peer::derive(&params(&self.ring), &self.nodes[index].p2p, 0);
        peer.expect("index 0 always exists").id()
    }

    /// The node of `live` that owns `key`: the first at or after its position.
    #[must_use]
    pub fn owner(&self, live: &[usize], key: &[u8; 32]) -> usize {
        self.owning_member(live, key).1
    }

    /// The member that owns `key`, and its node.
    #[must_use]
    pub fn owning_member(&self, live: &[usize], key: &[u8; 32]) -> (Peer, usize) {
        let (position, members) = (Key::from_bytes(*key).position(), self.members(live));
        members[members.partition_point(|(peer, _)| peer.id() < position) % members.len()].clone()
    }

    /// The arcs, each with the first `copies` nodes from its owner on, while all nodes live.
    #[must_use]
    pub fn arcs(&self, copies: usize) -> Vec<(IdArc, Vec<usize>)> {
        let members = self.members(&self.all());
        let at = |rank: usize| &members[rank % members.len()];
        let arc = |rank| {
            let mut seen = BTreeSet::new();
            let nodes = (1..=members.len())
                .map(|step| at(rank + step).1)
                .filter(|node| seen.insert(*node));
            (
                IdArc::new(at(rank).0.id(), at(rank + 1).0.id()),
                nodes.take(copies).collect(),
            )
        };
        (0..members.len()).map(arc).collect()
    }

    /// Asks node `via` for the owner of `key`. Returns the owner's name, or the error. The lookup
    /// does not use the arc cache, so the owner itself has to confirm.
    pub fn lookup(&self, via: usize, key: &[u8; 32], limit: Duration) -> Result<String, String> {
        let path = format!("/lookup/{}?hex=1&mode=recursive", Key::from_bytes(*key));
        let reply = http::get(self.nodes[via].admin, &path, limit).map_err(|e| e.to_string())?;
        let owner = reply.json()["owner"]["node"].as_str().map(str::to_owned);
        match owner {
            Some(owner) if reply.status == 200 => Ok(owner),
            _ => Err(format!("{}: {}", reply.status, reply.body)),
        }
    }

    #[must_use]
    pub fn all(&self) -> Vec<usize> {
        (0..self.nodes.len()).collect()
    }

    #[must_use]
    pub fn all_but(&self, gone: &[usize]) -> Vec<usize> {
        self.all()
            .into_iter()
            .filter(|index| !gone.contains(index))
            .collect()
    }
}

/// The first difference between the pointers that a member has `reported` and its true ones.
fn member_flaw(members: &[(Peer, usize)], rank: usize, reported: &Value) -> Option<String> {
    let name = |step: usize| {
        let (peer, _) = &members[(rank + step) % members.len()];
        Some((peer.name().as_str(), u64::from(peer.vnode())))
    };
    let others = members.len() - 1;
    let want: Vec<_> = (1..=others.min(SUCCESSORS)).map(name).collect();
    let got: Vec<_> = reported["successors"]
        .as_array()
        .into_iter()
        .flatten()
        .map(member_name)
        .collect();
    if got != want {
        return Some(format!("successors {got:?} instead of {want:?}"));
    }
    let (got, want) = (member_name(&reported["predecessor"]), name(others));
    // A single member may report itself as its predecessor, or none.
    (others > 0 && got != want).then(|| format!("predecessor {got:?} instead of {want:?}"))
}

fn member_name(peer: &Value) -> Option<(&str, u64)> {
    peer["node"].as_str().zip(peer["vnode"].as_u64())
}

/// The virtual nodes of a new node with these settings, each `key = value`.
pub(crate) fn places(settings: &[&str]) -> u16 {
    let value = |line: &&str| {
        let (key, value) = line.split_once('=')?;
        value
            .trim()
            .parse()
            .ok()
            .filter(|_| key.trim() == "virtual_nodes")
    };
    settings.iter().rev().find_map(value).unwrap_or(PLACES)
}

/// The default parameters of a ring called `ring`.
#[must_use]
pub fn params(ring: &str) -> RingParams {
    RingParams {
        ring: ring.into(),
        successors: 16,
        virtual_nodes_max: 64,
        value_max: VALUE_BYTES_MAX as u32,
    }
}

/// The first array called `members` in `status`, at the top or one level below.
fn find_members(status: &Value) -> Option<&Vec<Value>> {
    let nested = || {
        status
            .as_object()?
            .values()
            .find_map(|part| part["members"].as_array())
    };
    status["members"].as_array().or_else(nested)
}

/// The virtual nodes of a new node by default.
pub const PLACES: u16 = 32;

const SUCCESSORS: usize = 16;
