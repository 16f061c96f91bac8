//! The knowledge that the virtual nodes of one host, the *siblings*, share. Without it each of them
//! would have to find out by itself that a host is dead, or that there is another ring.

use std::time::Duration;

use crate::peer::{NodeName, Peer};

use super::Phase;
use super::member::{Chord, Reason};

/// The findings of a member that its siblings have not got yet.
#[derive(Clone, Debug, Default)]
pub(super) struct News {
    /// A host that is dead or leaves.
    pub(super) gone: Option<NodeName>,
    /// A host of another ring.
    pub(super) stranger: Option<NodeName>,
    pub(super) has_changed: bool,
    /// A neighbour has seen a change.
    pub(super) is_prompted: bool,
}

/// Makes a ring of these members alone.
pub(super) fn found(members: &mut [Chord], now: Duration) {
    let mut circle: Vec<Peer> = members.iter().map(|member| member.me.clone()).collect();
    circle.sort_by_key(Peer::id);
    for member in members {
        let rank = circle.partition_point(|peer| peer.id() < member.me.id());
        let others = [&circle[rank + 1..], &circle[..rank]].concat();
        member.successors.adopt(None, &others);
        member.set_predecessor(others.last().cloned());
        member.found(now);
    }
}

/// Tells each member in the ring which sibling comes next on the circle.
pub(super) fn introduce(members: &mut [Chord], now: Duration) {
    let mut circle: Vec<_> = members
        .iter_mut()
        .filter(|it| it.phase == Phase::Member)
        .collect();
    circle.sort_by_key(|member| member.me.id());
    for rank in 0..circle.len() {
        let next = circle[(rank + 1) % circle.len()].me.clone();
        let member = &mut circle[rank];
        member.sibling = (next != member.me).then_some(next);
        if member.skipped_sibling().is_some() {
            member.hasten_round(now, SOON);
        }
    }
}

/// Passes the news of each member to all. Returns whether there were any.
pub(super) fn share(members: &mut [Chord], now: Duration) -> bool {
    let mut has_shared = false;
    for index in 0..members.len() {
        let news = std::mem::take(&mut members[index].news);
        if news.is_prompted {
            members.iter_mut().for_each(|it| it.prompt(now));
        }
        if members.len() > 1 && (news.has_changed || news.gone.is_some() || news.stranger.is_some())
        {
            has_shared = true;
            let (source, list) = (
                members[index].me.clone(),
                members[index].successors.for_neighbour(),
            );
            for member in members.iter_mut().filter(|it| it.phase == Phase::Member) {
                member.take_news(&news, now);
                if news.has_changed && member.successors.head() == Some(&source) {
                    member.adopt(&source, &list, now);
                }
            }
        }
    }
    has_shared
}

impl Chord {
    /// The next sibling, if it lies between this member and its first successor.
    pub(super) fn skipped_sibling(&self) -> Option<&Peer> {
        let head = self.successors.head()?;
        self.sibling
            .as_ref()
            .filter(|it| it.id().is_between(&self.me.id(), &head.id()))
    }

    pub(super) fn handle_down(&mut self, host: &NodeName, now: Duration) {
        self.cache.failed(host);
        if self.phase == Phase::Member {
            let changes = self.changes();
            self.drop_host(host, now);
            self.news.has_changed |= self.changes() != changes;
        } else {
            for ask in self.asks.give_up(host) {
                self.member_dead(&ask, now);
            }
        }
    }

    pub(super) fn handle_return(&mut self, host: &NodeName, now: Duration) {
        if self.phase == Phase::Member {
            self.unbury_host(host);
            self.hasten_round(now, SOON);
            if !self.is_looking(Reason::Merge, now) {
                self.look_up(Reason::Merge, self.me.id(), Some(host.clone()), now);
            }
        }
    }

    fn take_news(&mut self, news: &News, now: Duration) {
        if let Some(host) = news.gone.as_ref().filter(|host| *host != self.me.name()) {
            self.drop_host(host, now);
        }
        if news.stranger.is_some() && self.me.vnode() != 0 && !self.is_looking(Reason::Merge, now) {
            self.look_up(Reason::Merge, self.me.id(), news.stranger.clone(), now);
        }
        // A host that comes or goes changes the lists all round the circle.
        self.hasten_round(now, self.eager_pause());
    }

    fn drop_host(&mut self, host: &NodeName, now: Duration) {
        self.bury_host(host, now);
        if self
            .successors
            .head()
            .is_some_and(|head| head.name() == host)
        {
            self.hasten_round(now, SOON);
        }
        if self.successors.remove_node(host) {
            self.successors.refill(self.sibling.as_ref());
            self.changed();
        }
        self.drop_fingers(host, now);
        for ask in self.asks.give_up(host) {
            self.member_dead(&ask, now);
        }
        if let Some(before) = self.predecessor.clone().filter(|it| it.name() == host) {
            self.predecessor_dead(&before, now);
        }
    }
}

/// A delay until the next turn, in which the siblings act together, and with a new routing view.
pub(super) const SOON: Duration = Duration::from_millis(1);
