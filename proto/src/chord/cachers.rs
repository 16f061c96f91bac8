//! Tells the routers that have cached an arc when a new member splits it.
//!
//! The former owner would answer `NotOwner`, but only while it runs. If it stalls first, a write to it ends as unknown,
//! although the present owner is healthy. A router sees only the joins near its own members, so the owner of an arc
//! remembers the routers that have looked it up. It tells each of them once, with a `Found` that belongs to no lookup.

use crate::message::{Found, Message, RequestId};
use crate::peer::{NodeName, Peer};

use super::bounds::CACHERS_MAX;
use super::router::{Router, RouterOutput};
use super::{OwnMember, RoutingView};

/// An own member by its index, and the node and shard of a router that may have cached its arc.
pub(super) type Cacher = (u16, NodeName, u8);

impl Router {
    /// The router that has sent the request `id` learns the arc of `owner`.
    pub(super) fn note_cacher(&mut self, owner: &Peer, node: &NodeName, id: RequestId) {
        let may_cache = self.config.arcs_max > 0 && *node != self.config.name;
        if may_cache && self.cachers.len() < CACHERS_MAX {
            self.cachers
                .insert((owner.vnode(), node.clone(), id.shard()));
        }
    }

    /// Tells the cachers of the arcs that may be shorter in `view` than in the present one.
    pub(super) fn tell_cachers(&mut self, view: &RoutingView) {
        for own in &view.own {
            let before = self.view.own.iter().find(|it| it.me == own.me);
            let arc = before.and_then(OwnMember::arc);
            let splits = |it: &Peer| arc.is_none_or(|arc| arc.contains(&it.id()));
            if !own.predecessor.as_ref().is_some_and(splits) {
                continue;
            }
            let all = std::mem::take(&mut self.cachers).into_iter();
            let (told, kept) = all.partition(|it| it.0 == own.me.vnode());
            self.cachers = kept;
            for (_, to, shard) in told {
                let message = Message::Found(Found {
                    lookup: RequestId::of(shard, 0, 0, 0),
                    owner: own.me.clone(),
                    predecessor: own.predecessor.clone(),
                    hops: 0,
                    timeouts: 0,
                    path: None,
                });
                self.push(RouterOutput::Tell { to, message });
            }
        }
    }
}
