//! Logs the node's place in the ring: that it has joined, which neighbours it gains and loses, and
//! why it waits as long as it has not joined.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::cluster::peers::{PeerState, Peers};
use proto::chord::{Ring, RoutingView, Waiting};
use proto::peer::NodeName;

use crate::link::Links;

/// The state that was logged last.
#[derive(Default)]
pub(crate) struct RingLog {
    view: RefCell<Option<Arc<RoutingView>>>,
    is_member: Cell<bool>,
    /// The number of verdicts at the last look, and the peers that were down or relayed then.
    verdicts: Cell<u64>,
    troubled: RefCell<BTreeMap<NodeName, PeerState>>,
    neighbours: RefCell<BTreeSet<NodeName>>,
    /// When the next line about waiting is due, in monotonic time.
    wait_told_at: Cell<Option<Duration>>,
    reason: RefCell<Option<String>>,
}

impl RingLog {
    /// Logs what has changed since the last call.
    pub(crate) fn look(&self, ring: &Ring, links: &Links, now: Duration) {
        let view = ring.view();
        let is_seen = |last: &Arc<_>| Arc::ptr_eq(last, view);
        if !self.view.borrow().as_ref().is_some_and(is_seen) {
            self.view.replace(Some(Arc::clone(view)));
            self.tell_changes(view);
        }
        if !self.is_member.get() {
            self.tell_waiting(ring, now);
            self.tell_reason(ring, links);
        }
    }

    /// Logs the verdicts of the failure detector since the last call.
    pub(crate) fn look_at_peers(&self, peers: &Peers) {
        if self.verdicts.replace(peers.verdicts()) == peers.verdicts() {
            return;
        }
        let mut troubled = self.troubled.borrow_mut();
        let before = std::mem::take(&mut *troubled);
        for (name, state) in peers.states() {
            let was = before.get(name).copied();
            let state = match state {
                PeerState::Suspect => was.unwrap_or(PeerState::Alive),
                state => state,
            };
            match state {
                _ if was.unwrap_or(PeerState::Alive) == state => {}
                PeerState::Down => tracing::info!("{name} is down: no host reaches it"),
                PeerState::Relayed => tracing::warn!(
                    "{name} is reached only through a third host: check the network between the two"
                ),
                _ => tracing::info!("{name} answers again"),
            }
            if state != PeerState::Alive {
                troubled.insert(name.clone(), state);
            }
        }
    }

    fn tell_changes(&self, view: &RoutingView) {
        let now = neighbours(view);
        let is_member = !view.own.is_empty() && view.own.iter().all(|member| member.serving);
        if is_member && !self.is_member.replace(is_member) {
            tracing::info!(neighbours = now.len(), "member of the ring");
        }
        let before = self.neighbours.replace(now.clone());
        for name in now.difference(&before) {
            tracing::info!("a new neighbour in the ring: {name}");
        }
        for name in before.difference(&now) {
            tracing::info!("no longer a neighbour in the ring: {name}");
        }
    }

    fn tell_waiting(&self, ring: &Ring, now: Duration) {
        let due = self.wait_told_at.get().unwrap_or(now + FIRST_PAUSE);
        self.wait_told_at.set(Some(due));
        let Some(first) = ring.members().first().filter(|_| due <= now) else {
            return;
        };
        self.wait_told_at.set(Some(now + PAUSE));
        let asked: Vec<&str> = first.bootstrappers().iter().map(NodeName::as_str).collect();
        let asked = if asked.is_empty() {
            "the hosts of its last ring".into()
        } else {
            asked.join(", ")
        };
        tracing::info!("waiting for a ring to join; asking {asked}");
        self.reason.take();
    }

    fn tell_reason(&self, ring: &Ring, links: &Links) {
        let is_new = |reason: &String| self.reason.borrow().as_ref() != Some(reason);
        let (Some(reason), Some(first)) = (
            ring.explain_waiting().filter(is_new),
            ring.members().first(),
        ) else {
            return;
        };
        self.reason.replace(Some(reason.clone()));
        let name = first.me().name();
        if let Some(Waiting::Unreached(_) | Waiting::Refused(..)) = ring.waiting() {
            let links_accepted = links.counts.accepted.get();
            tracing::warn!(%name, links_accepted, "this node starts no ring: {reason}");
        } else {
            tracing::info!("this node starts no ring: {reason}");
        }
    }
}

/// The nodes directly before and after this one in the ring.
fn neighbours(view: &RoutingView) -> BTreeSet<NodeName> {
    let next_to = |member: &proto::chord::OwnMember| {
        let peers = member.predecessor.iter().chain(member.successors.first());
        peers.map(|peer| peer.name().clone()).collect::<Vec<_>>()
    };
    let own = view.own.first().map(|member| member.me.name());
    let all = view.own.iter().flat_map(next_to);
    all.filter(|name| Some(name) != own).collect()
}

/// Time before the first line about waiting, and between two of them.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(60);
