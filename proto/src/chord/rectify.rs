//! Rectification (Zave 2017): a notified member adopts a closer predecessor at once, and any other
//! one only after its old predecessor was found dead.

use std::time::Duration;

use crate::id::Id;
use crate::message::RequestId;
use crate::peer::{NodeName, Peer};
use crate::planted::{self, Bug};

use super::asks::Purpose;
use super::member::Chord;
use super::{Pace, Phase};

/// The check whether the present predecessor is alive.
#[derive(Clone, Debug, Default)]
pub(super) struct Check {
    /// The closest member that has sent a `Notify` during the check. It becomes the predecessor if
    /// the old one is dead.
    pub(super) next_predecessor: Option<Peer>,
    /// The predecessor, if it is known to be out of the ring: it has left, joins anew or is silent.
    pub(super) gone: Option<Id>,
    /// When the predecessor last showed that it is alive.
    heard: Duration,
}

impl Chord {
    pub(super) fn rectify(&mut self, candidate: &Peer, now: Duration) {
        if self.phase != Phase::Member || candidate.id() == self.me.id() {
            return;
        }
        self.cache.remember(candidate.name(), now);
        let Some(old) = self.predecessor.clone() else {
            return self.take_predecessor(candidate, now);
        };
        if old == *candidate {
            self.check.heard = now;
            self.check.gone = None;
            return;
        }
        let is_closer = candidate.id().is_between(&old.id(), &self.me.id());
        let is_gone = self.check.gone == Some(old.id());
        if is_closer && !is_gone && self.may_predecessor_rest() {
            // This prompts the old predecessor, which has a new successor.
            self.ask_neighbours(old.clone(), Purpose::Predecessor, now);
        }
        if is_closer || is_gone {
            return self.take_predecessor(candidate, now);
        }
        if planted::is(Bug::DeadPredecessor) {
            return;
        }
        let next_predecessor = self.check.next_predecessor.as_ref();
        if next_predecessor.is_none_or(|next_predecessor| {
            candidate
                .id()
                .is_between(&next_predecessor.id(), &self.me.id())
        }) {
            self.check.next_predecessor = Some(candidate.clone());
        }
        if !self.asks.has(Purpose::Predecessor) {
            self.ask_neighbours(old, Purpose::Predecessor, now);
        }
    }

    /// When to check the predecessor. A live one asks for this member's list in every round of its
    /// own stabilisation. If that request is late, this member asks the predecessor, so that a dead
    /// one is known before another member wants its place: an extra request now and then is cheaper
    /// than an arc without an owner.
    pub(super) fn watch_due(&self) -> Option<Duration> {
        let interval = self.config.stabilize_interval;
        let is_watched = self.config.pace == Pace::Adaptive && !interval.is_zero();
        let is_watched = is_watched && !planted::is(Bug::DeadPredecessor);
        let old = self.predecessor.as_ref()?;
        let waits = is_watched && self.check.gone.is_none() && !self.asks.has(Purpose::Predecessor);
        waits.then(|| self.watch_after_rest(self.check.heard + interval * 5 / 4, old))
    }

    pub(super) fn watch_timeout(&mut self, now: Duration) {
        let is_due = self.watch_due().is_some_and(|due| due <= now);
        if let Some(old) = self.predecessor.clone().filter(|_| is_due) {
            self.ask_neighbours(old, Purpose::Predecessor, now);
        }
    }

    /// The ring of `from` has asked for the neighbours. If the predecessor belongs to that node, it is alive.
    pub(super) fn hear(&mut self, from: &NodeName, request: RequestId, now: Duration) {
        self.news.is_prompted |= self.is_prompt(from, request);
        if self
            .predecessor
            .as_ref()
            .is_some_and(|old| old.name() == from)
        {
            self.check.heard = now;
            self.check.gone = None;
        }
    }

    /// `who` has shown that it is a member. If it is the predecessor, the check of it ends.
    pub(super) fn predecessor_alive(&mut self, who: &Peer, now: Duration) {
        if self.predecessor.as_ref() == Some(who) {
            self.check = Check::default();
            self.check.heard = now;
        }
    }

    pub(super) fn predecessor_dead(&mut self, who: &Peer, now: Duration) {
        if self.predecessor.as_ref() != Some(who) {
            return;
        }
        match self.check.next_predecessor.take() {
            Some(next_predecessor) => self.take_predecessor(&next_predecessor, now),
            None => self.check.gone = Some(who.id()),
        }
    }

    fn take_predecessor(&mut self, candidate: &Peer, now: Duration) {
        self.set_predecessor(Some(candidate.clone()));
        // This may be the only sign that another ring merges with this one. Until the siblings have
        // stabilised, the other ring copies lists that lack its own hosts.
        self.news.has_changed = true;
        self.check.heard = now;
        if self.successors.head().is_none() {
            self.hasten_round(now, Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chord::{ChordConfig, ChordOutput, Ring};
    use crate::message::{Message, Notify, ReplyTo};
    use crate::peer::RingParams;
    use crate::time::Now;

    /// Regression: a host that had been alone waited for its next regular round, and the copies of the
    /// other hosts followed the lists of the half-merged ring.
    #[test]
    fn a_host_stabilises_soon_after_a_stranger_has_notified_it() {
        let config = ChordConfig {
            params: RingParams {
                ring: "test".into(),
                successors: 4,
                virtual_nodes_max: 4,
                value_max: 1_024,
            },
            stabilize_interval: Duration::from_secs(1),
            finger_bits: 1,
            pace: Pace::Adaptive,
            bootstrap: Vec::new(),
            cluster_port: 0,
        };
        let [name, stranger] = ["a:1", "b:1"].map(|it| NodeName::parse(it).unwrap());
        let candidate = Peer::derive(&config.params, &stranger, 0).unwrap();
        let mut alone = Ring::new(&config, &name, 4, 0, 0, 1);
        alone.use_detector();
        alone.start(Now::at_ms(0));
        let members = alone.members().iter().map(Chord::me);
        let vnode = members
            .min_by_key(|it| candidate.id().distance_to(&it.id()))
            .unwrap()
            .vnode();
        let notify = Message::Notify(Notify { vnode, candidate });
        let reply = ReplyTo {
            shard: 0,
            link: 0,
            request: RequestId::default(),
        };
        for ms in (0..10_000).step_by(100) {
            alone.handle_timeout(Now::at_ms(ms));
            let mut ring = alone.clone();
            ring.handle_request(reply, &stranger, &notify, Now::at_ms(ms))
                .unwrap();
            ring.handle_timeout(Now::at_ms(ms + 125));
            let mut outputs = std::iter::from_fn(|| ring.poll_output());
            assert!(
                outputs.any(|it| matches!(it, ChordOutput::Ask { to, .. } if to == stranger)),
                "at {ms} ms"
            );
        }
    }
}
