//! Stabilisation (docs/design/ring.md; Zave 2017, section 5). Step 1 asks the first successor, the
//! *head* of the list, for its pointers and adopts its whole successor list. If the head's
//! predecessor is a closer successor, it is a *candidate*: step 2 does the same with it.

use std::time::Duration;

use crate::id::Id;
use crate::message::{Message, Neighbours, Notify};
use crate::peer::{NodeName, Peer};

use super::asks::Purpose;
use super::bounds::{CHASES_MAX, EAGERNESS};
use super::member::Chord;
use super::siblings::SOON;
use super::{Pace, Phase};

/// The timers of stabilisation, and the round in progress.
#[derive(Clone, Debug)]
pub(super) struct Stabilising {
    next: Duration,
    pause: Duration,
    quiet: u8,
    /// Whether the head named this member as its predecessor in the last round.
    is_agreed: bool,
    current: Option<Stabilisation>,
    /// Members recently found dead, with the time until which they are not asked again. A head may
    /// name a dead predecessor until it finds out by itself.
    dead_members: Vec<(Id, Duration)>,
    /// The same for hosts that this member or a sibling has found dead.
    dead_hosts: Vec<(NodeName, Duration)>,
}

#[derive(Clone, Debug, Default)]
struct Stabilisation {
    changed: bool,
    chases: u8,
}

impl Default for Stabilising {
    fn default() -> Self {
        Self {
            next: Duration::MAX,
            pause: Duration::ZERO,
            quiet: 0,
            is_agreed: false,
            current: None,
            dead_members: Vec::new(),
            dead_hosts: Vec::new(),
        }
    }
}

impl Chord {
    pub(super) fn round_due(&self) -> Option<Duration> {
        let idle = self.stabilising.current.is_none();
        (idle && self.stabilising.next != Duration::MAX)
            .then(|| self.round_after_rest(self.stabilising.next))
    }

    pub(super) fn round_timeout(&mut self, now: Duration) {
        if self.round_due().is_some_and(|due| due <= now) {
            self.begin_round(now);
        }
    }

    fn begin_round(&mut self, now: Duration) {
        self.stabilising.next = Duration::MAX;
        self.stabilising.current = Some(Stabilisation::default());
        self.stabilising
            .dead_members
            .retain(|(_, until)| *until > now);
        self.stabilising
            .dead_hosts
            .retain(|(_, until)| *until > now);
        self.ask_head(now);
    }

    /// Starts the next round at this time at the latest, with every pace. The first round of a new
    /// member, and the one after a neighbour has left, start at once in this way.
    pub(super) fn round_by(&mut self, at: Duration) {
        self.stabilising.next = self.stabilising.next.min(at);
        self.stabilising.pause = self.eager_pause();
        self.stabilising.quiet = 0;
    }

    /// Starts the next round after `pause` at the latest, unless the pace ignores changes.
    pub(super) fn hasten_round(&mut self, now: Duration, pause: Duration) {
        if self.config.pace == Pace::Adaptive {
            self.round_by(now + pause);
            self.alert(now);
        }
    }

    /// Begins the next round now if half of its pause is over. Siblings that stabilise together
    /// share their packets and wake their hosts less often.
    pub(super) fn advance_round(&mut self, now: Duration) {
        let is_near = |due| due <= now + self.stabilising.pause / 2;
        let may_begin = self.phase == Phase::Member && self.config.pace == Pace::Adaptive;
        if may_begin && self.round_due().is_some_and(is_near) {
            self.begin_round(now);
        }
    }

    /// Whether a round has ended since the last change.
    pub(super) fn is_quiet(&self) -> bool {
        self.stabilising.quiet > 0 || self.config.pace == Pace::Papers
    }

    /// Begins with the longest pause between rounds, as in a ring where nothing changes.
    pub(super) fn calm_down(&mut self, now: Duration) {
        let interval = self.config.stabilize_interval;
        self.stabilising.pause = interval;
        let share = u32::try_from(self.dice.below(1024)).unwrap_or(0);
        self.stabilising.next = now + interval * share / 1024;
    }

    pub(super) fn head_answered(&mut self, head: &Peer, said: &Neighbours, now: Duration) {
        if self.successors.head() != Some(head) {
            // The head left or was replaced while it answered.
            return self.ask_head(now);
        }
        self.adopt(head, &said.successors, now);
        self.consider(head, said.predecessor.as_ref(), now);
    }

    pub(super) fn head_absent(&mut self, head: &Peer, now: Duration) {
        self.successors.remove(&head.id());
        self.note_change();
        self.ask_head(now);
    }

    pub(super) fn candidate_answered(&mut self, who: &Peer, said: &Neighbours, now: Duration) {
        let head = self.successors.head();
        if head.is_some_and(|head| !who.id().is_between(&self.me.id(), &head.id())) {
            return self.end_round(now);
        }
        self.adopt(who, &said.successors, now);
        self.consider(who, said.predecessor.as_ref(), now);
    }

    pub(super) fn candidate_absent(&mut self, who: &Peer, now: Duration) {
        match self.successors.head().cloned() {
            Some(head) => self.notify(&head),
            None if self.predecessor.as_ref() == Some(who) => {
                // No other member is left: this is a ring of one.
                self.set_predecessor(None);
                self.note_change();
            }
            None => {}
        }
        self.end_round(now);
    }

    /// Asks a candidate outside of a regular round, as step 2 does with the head's predecessor.
    pub(super) fn ask_candidate(&mut self, candidate: Peer, now: Duration) {
        if self.stabilising.current.is_none() {
            self.stabilising.current = Some(Stabilisation::default());
            self.ask_neighbours(candidate, Purpose::Candidate, now);
        }
    }

    /// Ends stabilisation, because this member leaves.
    pub(super) fn drop_round(&mut self) {
        self.stabilising = Stabilising::default();
    }

    pub(super) const fn is_stabilising(&self) -> bool {
        self.stabilising.current.is_some()
    }

    /// The members recently found dead, sorted by id.
    pub(super) fn buried(&self) -> Vec<Id> {
        let dead_members = self.stabilising.dead_members.iter();
        let mut buried: Vec<_> = dead_members.map(|(id, _)| *id).collect();
        buried.sort_unstable();
        buried.dedup();
        buried
    }

    fn ask_head(&mut self, now: Duration) {
        if self.successors.refill(self.sibling.as_ref()) {
            self.note_change();
        }
        if let Some(head) = self.successors.head().cloned() {
            return self.ask_neighbours(head, Purpose::Head, now);
        }
        // A member with an empty list is its own successor, so its predecessor is the candidate of
        // step 2.
        match self.predecessor.clone() {
            Some(candidate) => self.ask_neighbours(candidate, Purpose::Candidate, now),
            None => {
                self.stabilising.is_agreed = true;
                self.end_round(now);
            }
        }
    }

    /// Adopts the whole successor list of `head`, which has just answered.
    pub(super) fn adopt(&mut self, head: &Peer, list: &[Peer], now: Duration) {
        if self.successors.adopt(Some(head), list) {
            self.note_change();
            for peer in self.successors.with_further() {
                self.cache.remember(peer.name(), now);
            }
        }
    }

    /// Decides how the round continues after `head` has named its predecessor. A closer successor
    /// is asked next. Otherwise, if the predecessor is not this member, `head` is notified of this
    /// member.
    fn consider(&mut self, head: &Peer, predecessor: Option<&Peer>, now: Duration) {
        // A candidate that refuses ends the round, and this member must not rest then.
        self.stabilising.is_agreed = predecessor == Some(&self.me);
        let closer = predecessor.filter(|p| p.id().is_between(&self.me.id(), &head.id()));
        // Lookups never show that siblings are in different rings: a host answers for all of them.
        if let Some(candidate) = self.skipped_sibling().or(closer).cloned()
            && self.may_chase(&candidate)
        {
            return self.ask_neighbours(candidate, Purpose::Candidate, now);
        }
        if !self.stabilising.is_agreed {
            self.notify(head);
        }
        self.end_round(now);
    }

    /// Whether this member and its successor name each other, and the last round of stabilisation
    /// has changed nothing. A ring is ideal when this holds for all of its members.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let is_quiet = self.stabilising.is_agreed && self.stabilising.quiet > 0;
        let is_alone = self.successors.head().is_none();
        self.phase == Phase::Member && is_quiet && self.predecessor.is_none() == is_alone
    }

    fn may_chase(&mut self, candidate: &Peer) -> bool {
        let buried = self
            .stabilising
            .dead_members
            .iter()
            .any(|(id, _)| *id == candidate.id());
        let mut hosts = self.stabilising.dead_hosts.iter();
        let buried = buried || hosts.any(|(host, _)| host == candidate.name());
        let Some(current) = &mut self.stabilising.current else {
            return false;
        };
        current.chases += 1;
        !buried && current.chases <= CHASES_MAX
    }

    pub(super) fn notify(&mut self, head: &Peer) {
        let notify = Notify {
            vnode: head.vnode(),
            candidate: self.me.clone(),
        };
        self.tell(head.name(), Message::Notify(notify));
    }

    pub(super) fn mark_dead(&mut self, who: &Peer, now: Duration) {
        if self.stabilising.dead_members.len() < DEAD_MAX {
            let until = now + 2 * self.config.stabilize_interval;
            self.stabilising.dead_members.push((who.id(), until));
        }
    }

    /// Forgets that a member was dead or had left, because it joins again.
    pub(super) fn unbury(&mut self, who: &Peer) {
        self.stabilising
            .dead_members
            .retain(|(id, _)| *id != who.id());
    }

    pub(super) fn bury_host(&mut self, host: &NodeName, now: Duration) {
        self.stabilising.dead_hosts.retain(|(it, _)| it != host);
        if self.stabilising.dead_hosts.len() < DEAD_MAX {
            let until = now + 2 * self.config.stabilize_interval;
            self.stabilising.dead_hosts.push((host.clone(), until));
        }
    }

    /// Forgets the deaths so far, because a host is back. The entries of dead members do not name their hosts.
    pub(super) fn unbury_host(&mut self, host: &NodeName) {
        self.stabilising.dead_members.clear();
        self.stabilising.dead_hosts.retain(|(it, _)| it != host);
    }

    /// Forgets that a member and its host were dead, because the member has spoken.
    pub(super) fn unbury_with_host(&mut self, who: &Peer) {
        self.unbury(who);
        self.stabilising
            .dead_hosts
            .retain(|(host, _)| host != who.name());
    }

    fn note_change(&mut self) {
        self.news.has_changed = true;
        self.changed();
        if let Some(current) = &mut self.stabilising.current {
            current.changed = true;
        }
    }

    fn end_round(&mut self, now: Duration) {
        let Some(current) = self.stabilising.current.take() else {
            return;
        };
        if self.phase != Phase::Member {
            return;
        }
        let interval = self.config.stabilize_interval;
        if self.config.pace == Pace::Papers {
            self.stabilising.next = now + self.dice.papers_pause(interval);
            return;
        }
        if current.changed || !self.stabilising.is_agreed {
            self.alert(now);
        }
        if current.changed {
            self.stabilising.quiet = 0;
            self.stabilising.pause = self.eager_pause();
            self.hasten_self_lookup(now);
        } else {
            self.stabilising.quiet = self.stabilising.quiet.saturating_add(1);
            if self.stabilising.quiet > QUIET_ROUNDS {
                self.stabilising.pause = (self.stabilising.pause * 2).min(interval);
            }
        }
        let pause = self.dice.around(self.stabilising.pause);
        self.stabilising.next = self.stabilising.next.min(now + pause);
        if self.sibling.is_some() {
            // A round among siblings ends at once, and the next one may be overdue by then.
            self.stabilising.next = self.stabilising.next.max(now + SOON);
        }
    }

    pub(super) fn eager_pause(&self) -> Duration {
        self.config.stabilize_interval / EAGERNESS
    }
}

const DEAD_MAX: usize = 16;

/// Rounds without a change before the pace slows down. A change further along the ring takes a few
/// rounds to arrive.
const QUIET_ROUNDS: u8 = 4;
