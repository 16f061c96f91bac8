//! Leaving the ring on purpose. The leaver tells its predecessor and its successor, and waits a
//! short time for their answers. To all other members a departure looks like a crash, which
//! stabilisation repairs.

use std::time::Duration;

use crate::message::{Leave, Message};
use crate::peer::Peer;
use crate::time::Now;

use super::Phase;
use super::asks::Purpose;
use super::bounds::LEAVE_WAIT;
use super::member::Chord;

impl Chord {
    /// Leaves the ring. The phase becomes [`Phase::Left`] after two seconds at the latest.
    pub fn leave(&mut self, now: Now) {
        let was_member = self.phase == Phase::Member;
        if matches!(self.phase, Phase::Leaving | Phase::Left) {
            return;
        }
        self.asks.clear();
        self.drop_round();
        self.phase = Phase::Leaving;
        self.leave_by = now.mono + LEAVE_WAIT;
        self.changed();
        let head = self.successors.head().filter(|_| was_member).cloned();
        let before = self.predecessor.clone();
        if let Some(before) = before.filter(|before| was_member && head.as_ref() != Some(before)) {
            self.tell_leave(before, now.mono);
        }
        if let Some(head) = head {
            self.tell_leave(head, now.mono);
        }
        self.leave_answered();
    }

    pub(super) fn leave_timeout(&mut self, now: Duration) {
        if self.leave_by <= now {
            self.asks.clear();
            self.leave_answered();
        }
    }

    pub(super) fn leave_answered(&mut self) {
        if self.phase == Phase::Leaving && !self.asks.has(Purpose::Leave) {
            self.phase = Phase::Left;
            self.changed();
        }
    }

    /// Handles the `Leave` of a neighbour: adopts its successor list, as after an answer to a
    /// stabilisation, and then removes the neighbour like a dead one.
    pub(super) fn neighbour_left(&mut self, leave: &Leave, now: Duration) {
        if self.phase != Phase::Member {
            return;
        }
        let leaver = &leave.leaver;
        // A host leaves with all of its members.
        self.news.gone = Some(leaver.name().clone());
        // The new successor may still name the leaver as its predecessor. Asking the leaver would
        // cost time, in which the successor does not know that it owns the leaver's arc.
        self.mark_dead(leaver, now);
        let was_head = self.successors.head() == Some(leaver);
        if was_head
            && leave
                .successors
                .iter()
                .any(|peer| peer.id() != self.me.id())
        {
            self.successors.adopt(None, &leave.successors);
        }
        let was_listed = self.successors.remove_node(leaver.name());
        self.successors.refill(self.sibling.as_ref());
        if self.predecessor.as_ref() == Some(leaver) {
            self.check.gone = Some(leaver.id());
            if self.successors.head().is_none() {
                self.set_predecessor(None);
            }
        }
        if was_head || was_listed {
            self.changed();
            self.round_by(now);
            self.alert(now);
        }
        if self.fingers.distinct().any(|finger| finger == leaver) {
            self.drop_fingers(leaver.name(), now);
        }
    }

    fn tell_leave(&mut self, to: Peer, now: Duration) {
        let staying = self
            .successors
            .peers()
            .iter()
            .filter(|it| it.name() != self.me.name());
        let leave = Leave {
            vnode: to.vnode(),
            leaver: self.me.clone(),
            predecessor: self.predecessor.clone(),
            successors: staying.cloned().collect(),
        };
        self.ask(to, Purpose::Leave, Message::Leave(leave), now);
    }
}
