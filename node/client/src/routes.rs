//! A client's knowledge of the ring: the nodes, the arcs that they own, and idle connections.

use std::collections::{BTreeMap, BTreeSet};

use proto::id::Id;
use proto::message::LookupAnswer;
use proto::peer::NodeName;

use crate::connection::Connection;

#[derive(Debug)]
pub(crate) struct Routes {
    /// Never empty. A node that fails moves to the end.
    nodes: Vec<NodeName>,
    /// For the last position of each arc, the position before its first one, and its owner.
    arcs: BTreeMap<Id, (Id, NodeName)>,
    idle: BTreeMap<NodeName, Vec<Connection>>,
    /// The nodes whose last handshake ended in a rejection, such as that of a certificate.
    rejecting: BTreeSet<NodeName>,
}

impl Routes {
    pub(crate) fn new(nodes: Vec<NodeName>) -> Option<Self> {
        (!nodes.is_empty()).then(|| Self {
            nodes,
            arcs: BTreeMap::new(),
            idle: BTreeMap::new(),
            rejecting: BTreeSet::new(),
        })
    }

    /// The node for requests whose owner is not known. Every node forwards them.
    pub(crate) fn gateway(&self) -> NodeName {
        self.nodes[0].clone()
    }

    pub(crate) fn owner(&self, position: &Id) -> Option<NodeName> {
        let next = self.arcs.range(position..).next();
        let (last, (after, owner)) = next.or(self.arcs.first_key_value())?;
        (position == last || position.is_between(after, last)).then(|| owner.clone())
    }

    pub(crate) fn learn(&mut self, found: &LookupAnswer) {
        let (last, owner) = (found.owner.id(), found.owner.name());
        let after = found
            .predecessor
            .as_ref()
            .map_or(last, proto::peer::Peer::id);
        self.arcs.insert(last, (after, owner.clone()));
        for member in found
            .path
            .iter()
            .chain(&found.predecessor)
            .chain([&found.owner])
        {
            if !self.nodes.contains(member.name()) {
                self.nodes.push(member.name().clone());
            }
        }
    }

    /// A node has forwarded a request, so its arcs have changed.
    pub(crate) fn forget_arcs(&mut self, node: &NodeName) {
        self.arcs.retain(|_, (_, owner)| owner != node);
    }

    /// A connection to a node has failed, so the idle ones are probably dead too.
    pub(crate) fn avoid(&mut self, node: &NodeName) {
        self.forget_arcs(node);
        self.idle.remove(node);
        self.ask_last(node);
    }

    pub(crate) fn ask_last(&mut self, node: &NodeName) {
        self.nodes.sort_by_key(|it| it == node);
    }

    pub(crate) fn note_handshake(&mut self, node: &NodeName, is_rejected: bool) {
        match is_rejected {
            true => self.rejecting.insert(node.clone()),
            false => self.rejecting.remove(node),
        };
    }

    /// Whether further attempts are pointless until an operator acts.
    pub(crate) fn is_rejected_by_all(&self) -> bool {
        self.nodes.iter().all(|it| self.rejecting.contains(it))
    }

    pub(crate) fn take_idle(&mut self, node: &NodeName) -> Option<Connection> {
        let idle = self.idle.get_mut(node)?;
        std::iter::from_fn(|| idle.pop()).find(Connection::is_open)
    }

    pub(crate) fn keep_idle(&mut self, node: &NodeName, connection: Connection) {
        let idle = self.idle.entry(node.clone()).or_default();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }
}

/// The most idle connections to one node.
const IDLE_MAX: usize = 64;
