//! A client's knowledge of the ring: the nodes, the arcs that they own, and the connections to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proto::id::Id;
use proto::message::LookupAnswer;
use proto::peer::NodeName;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::Error;
use crate::shards::Shards;

/// One attempt to connect, whose result all waiting requests share.
pub(crate) type Dial = Arc<OnceCell<Result<Shards, Error>>>;

#[derive(Debug)]
pub(crate) struct Routes {
    /// Never empty. A node that fails moves to the end.
    nodes: Vec<NodeName>,
    /// For the last position of each arc, the position before its first one, and its owner.
    arcs: BTreeMap<Id, (Id, NodeName)>,
    dials: BTreeMap<NodeName, Dial>,
    /// The nodes that have failed, each with the time until which other nodes get the requests for its keys.
    avoided: BTreeMap<NodeName, Instant>,
    /// The nodes whose last handshake ended in a rejection, such as that of a certificate.
    rejecting: BTreeSet<NodeName>,
}

impl Routes {
    pub(crate) fn new(nodes: Vec<NodeName>) -> Option<Self> {
        (!nodes.is_empty()).then(|| Self {
            nodes,
            arcs: BTreeMap::new(),
            dials: BTreeMap::new(),
            avoided: BTreeMap::new(),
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
        // The ring may name a silent host for a moment longer.
        self.avoided.retain(|_, until| *until > Instant::now());
        if !self.avoided.contains_key(owner) {
            self.arcs.insert(last, (after, owner.clone()));
        }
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

    /// A request on this connection has got no answer.
    pub(crate) fn note_failure(&mut self, node: &NodeName, dial: &Dial) {
        self.forget_arcs(node);
        self.ask_last(node);
        if has_ended(dial) {
            self.dials.retain(|_, it| !has_ended(it));
            self.avoided
                .insert(node.clone(), Instant::now() + AVOIDANCE);
        }
    }

    pub(crate) const fn has_several(&self) -> bool {
        self.nodes.len() > 1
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

    pub(crate) fn dial(&mut self, node: &NodeName) -> Dial {
        let dial = self.dials.entry(node.clone()).or_default();
        if has_ended(dial) {
            *dial = Dial::default();
        }
        Arc::clone(dial)
    }
}

fn has_ended(dial: &Dial) -> bool {
    dial.get()
        .is_some_and(|it| it.as_ref().map_or(true, Shards::has_ended))
}

const AVOIDANCE: Duration = Duration::from_secs(5);
