//! Rest (docs/design/ring.md): while nothing changes, most members skip most rounds of stabilisation.
//!
//! Hosts fail as a whole, so two rounds an interval are enough to watch a host: those of its *sentries*,
//! the members before its virtual nodes 0 and 1.
//!
//! A member that has seen a change is *alert*. It expects the
//! rounds of its predecessor again, and so checks one that rests. That check *prompts* the
//! predecessor's host to stabilise. A prompt makes no member alert, or the ring would never rest.

use std::ops::Range;
use std::time::Duration;

use crate::message::RequestId;
use crate::peer::{NodeName, Peer};

use super::Pace;
use super::member::Chord;

/// The last times in which a member was awake.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest {
    /// It skips no round.
    prompted: Awake,
    /// It also expects each round of its predecessor.
    alert: Awake,
}

#[derive(Clone, Debug, Default)]
struct Awake(Range<Duration>);

impl Chord {
    pub(super) fn prompt(&mut self, now: Duration) {
        let length = self.config.stabilize_interval * AWAKE_INTERVALS;
        self.rest.prompted.extend(now, length);
    }

    pub(super) fn alert(&mut self, now: Duration) {
        let length = self.config.stabilize_interval * AWAKE_INTERVALS;
        self.rest.alert.extend(now, length);
        self.prompt(now);
    }

    /// Whether a request for the neighbours tells of a change: it is from a member, and no round of
    /// the predecessor. A sentry is also checked whenever its round is a little late.
    pub(super) fn is_prompt(&self, from: &NodeName, request: RequestId) -> bool {
        let is_sender = |it: &Peer| it.name() == from && it.vnode() == request.instance();
        request.instance() < self.config.params.virtual_nodes_max
            && !self.predecessor.as_ref().is_some_and(is_sender)
            && self.may_rest()
    }

    /// The time of a round that is `due` unless this member rests.
    pub(super) fn round_after_rest(&self, due: Duration) -> Duration {
        if !self.may_rest() {
            return due;
        }
        self.rest.prompted.postpone(due, self.rest_of(&self.me))
    }

    /// The time of a check of the predecessor that is `due` unless that member rests.
    pub(super) fn watch_after_rest(&self, due: Duration, predecessor: &Peer) -> Duration {
        if !self.may_predecessor_rest() {
            return due;
        }
        let rest = self.rest_of(predecessor) + self.config.stabilize_interval;
        self.rest.alert.postpone(due, rest)
    }

    pub(super) fn is_resting(&self, now: Duration) -> bool {
        self.sibling.is_some() && self.has_rests() && now > self.rest.prompted.0.end
    }

    pub(super) fn may_predecessor_rest(&self) -> bool {
        self.has_rests() && self.me.vnode() >= SENTRIES
    }

    /// A watched virtual node may follow its siblings, which cannot watch their own host.
    fn may_rest(&self) -> bool {
        let list = self.successors.peers();
        let mut of_next_host = list.iter().take_while(|it| it.name() == list[0].name());
        self.has_rests() && !list.is_empty() && of_next_host.all(|it| it.vnode() >= SENTRIES)
    }

    /// Without a detector, each member has to find dead neighbours by itself.
    fn has_rests(&self) -> bool {
        self.asks.has_detector && self.config.pace == Pace::Adaptive
    }

    /// The rests differ, because all members of a ring begin them at about the same time.
    fn rest_of(&self, member: &Peer) -> Duration {
        let more = u32::from(member.vnode()) % (REST_INTERVALS.end - REST_INTERVALS.start);
        self.config.stabilize_interval * (REST_INTERVALS.start + more)
    }
}

impl Awake {
    fn extend(&mut self, now: Duration, length: Duration) {
        if now > self.0.end {
            self.0.start = now;
        }
        self.0.end = self.0.end.max(now + length);
    }

    /// Work that has waited during a rest is due as soon as the member wakes.
    fn postpone(&self, due: Duration, rest: Duration) -> Duration {
        match due <= self.0.end {
            true => due.max(self.0.start),
            false => due + rest,
        }
    }
}

/// So many virtual nodes of each host are watched in every interval.
const SENTRIES: u16 = 2;
/// A member stays awake for so many stabilise intervals.
const AWAKE_INTERVALS: u32 = 5;

/// A rest adds so many stabilise intervals to the pause between two rounds.
const REST_INTERVALS: Range<u32> = 9..24;
