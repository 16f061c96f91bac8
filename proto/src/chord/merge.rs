//! Merging separate rings (docs/design/ring.md). A member looks itself up through nodes that it has
//! known. If the owner of its id is another member, that one is a candidate for its successor.
//!
//! Why this merges two rings: somewhere on the circle a member a of one ring is directly followed
//! by a member b of the other. The other ring names b as the owner of a's id, so a adopts b as its
//! successor and notifies it. Now a's ring is an appendage of b's. Other members that directly
//! precede one of the other ring do the same, until the predecessors have pulled in all members. A
//! ring that winds round the circle twice is repaired in the same way.

use std::time::Duration;

use crate::peer::NodeName;

use super::LookupResult;
use super::bounds::SELF_LOOKUP_INTERVALS;
use super::member::{Chord, Reason};

#[derive(Clone, Debug)]
pub(super) struct Merging {
    next: Duration,
    /// The next pause of a member without neighbours, in stabilise intervals.
    lonely: u32,
}

impl Default for Merging {
    fn default() -> Self {
        Self {
            next: Duration::MAX,
            lonely: 1,
        }
    }
}

impl Chord {
    pub(super) fn first_self_lookup(&mut self, now: Duration) {
        let interval = self.config.stabilize_interval;
        let pause = self.dice.around(interval * SELF_LOOKUP_INTERVALS / 2);
        self.merging.next = now + pause;
    }

    pub(super) fn merge_due(&self) -> Option<Duration> {
        let waits = self.merging.next != Duration::MAX && !self.cache.is_empty();
        waits.then_some(self.merging.next)
    }

    /// Looks itself up soon. The ring around this member has changed, so nodes that were out of
    /// reach may be reachable now.
    pub(super) fn hasten_self_lookup(&mut self, now: Duration) {
        self.merging.lonely = 1;
        let near = |name: &_| self.is_near(name);
        if self.cache.has_stranger(near) {
            let pause = self.dice.around(self.config.stabilize_interval);
            self.merging.next = self.merging.next.min(now + pause);
        }
    }

    pub(super) fn merge_timeout(&mut self, now: Duration) {
        if self.merge_due().is_none_or(|due| due > now) {
            return;
        }
        let pause = if self.neighbours().all(|peer| peer.name() == self.me.name()) {
            self.merging.lonely = (self.merging.lonely * 2).min(SELF_LOOKUP_INTERVALS);
            self.merging.lonely / 2
        } else {
            SELF_LOOKUP_INTERVALS
        };
        let pause = self.config.stabilize_interval * pause.max(1);
        // In a quiet ring, virtual node 0 looks on behalf of its siblings.
        self.merging.next = match self.sibling {
            Some(_) if self.me.vnode() != 0 => Duration::MAX,
            _ => now + self.dice.around(pause),
        };
        if self.is_looking(Reason::Merge, now) {
            return;
        }
        let near: Vec<NodeName> = self.neighbours().map(|peer| peer.name().clone()).collect();
        let via = self
            .cache
            .stranger(&mut self.dice, |name| near.contains(name));
        if via.is_some() {
            self.look_up(Reason::Merge, self.me.id(), via, now);
        }
    }

    pub(super) fn self_found(&mut self, result: LookupResult, now: Duration) {
        let Ok(found) = result else {
            return;
        };
        if found.owner.id() == self.me.id() {
            return;
        }
        if self.me.vnode() == 0 {
            self.news.stranger = Some(found.owner.name().clone());
        }
        if self.is_alone() {
            let before = found.predecessor.unwrap_or(found.owner);
            if before.id() != self.me.id() {
                self.ask_for_place(before, now);
            }
            return;
        }
        let me = self.me.id();
        match self.successors.head() {
            Some(head) if *head == found.owner => self.hasten_round(now, Duration::ZERO),
            Some(head) if !found.owner.id().is_between(&me, &head.id()) => {}
            _ => self.ask_candidate(found.owner, now),
        }
        // More members of the other ring may be close by, so look again soon.
        let pause = self.dice.around(2 * self.config.stabilize_interval);
        self.merging.next = self.merging.next.min(now + pause);
    }

    /// Whether this member has neither successor nor predecessor.
    pub(super) fn is_alone(&self) -> bool {
        self.successors.head().is_none() && self.predecessor.is_none()
    }

    fn is_near(&self, name: &NodeName) -> bool {
        self.neighbours().any(|peer| peer.name() == name)
    }
}
