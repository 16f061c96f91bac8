//! Joining the ring (docs/design/ring.md). The joiner looks up its own id through a bootstrapper
//! and asks its future predecessor for its place, which that member checks again when it answers.
//! After any failure the joiner starts over. A bootstrapper that finds no ring for a while starts
//! one.

use std::time::Duration;

use crate::message::{Join, JoinAnswer, Message, ReplyTo};
use crate::peer::{NodeName, Peer};

use super::asks::{Ask, Purpose};
use super::bounds::{JOIN_PAUSE_MAX, JOIN_PAUSE_MIN};
use super::inbox::not_member;
use super::member::{Chord, Reason};
use super::misbehaviour::{Misbehaviour, answers_as};
use super::siblings::SOON;
use super::{LookupResult, Phase};

#[derive(Clone, Debug, Default)]
pub(super) struct Joining {
    /// Join through this host, because another of its virtual nodes is in the ring.
    beside: bool,
    /// The host decides whether to start a ring, see `founding`.
    pub(super) is_led: bool,
    /// A host that is known to be a member, for the next attempt.
    entrance: Option<NodeName>,
    next: Option<Duration>,
    failures: u32,
    /// When a bootstrapper starts a ring, unless it finds one before. `None` for other nodes.
    found_at: Option<Duration>,
}

impl Chord {
    pub(super) fn begin_join(&mut self, now: Duration) {
        self.phase = Phase::Joining;
        self.joining.next = Some(now);
        self.put_off_founding(now);
        self.join_timeout(now);
    }

    /// Joins through this host, as soon as its router knows that a sibling is in the ring.
    pub(super) fn follow_sibling(&mut self, now: Duration) {
        self.phase = Phase::Joining;
        self.joining.beside = true;
        self.joining.next = Some(now + SOON);
    }

    /// Makes the next attempt through `host`, which is a member, and without a pause.
    pub(super) fn join_through(&mut self, host: &NodeName, now: Duration) {
        self.joining.entrance = Some(host.clone());
        if !self.is_looking(Reason::Join, now) && !self.asks.has(Purpose::Join) {
            self.joining.next = Some(now);
            self.join_timeout(now);
        }
    }

    /// Becomes a member of a new ring.
    pub(super) fn found(&mut self, now: Duration) {
        self.joining = Joining::default();
        self.become_member(now);
        // Another bootstrapper may have started a ring too. Look for it soon, so that the two merge.
        self.hasten_self_lookup(now);
    }

    fn put_off_founding(&mut self, now: Duration) {
        let pause = self
            .founding_pause()
            .filter(|_| !self.joining.beside && !self.joining.is_led);
        self.joining.found_at = pause.map(|pause| now + pause);
    }

    pub(super) fn join_due(&self) -> Option<Duration> {
        let parts = [self.joining.next, self.joining.found_at];
        parts.into_iter().flatten().min()
    }

    /// How long a bootstrapper looks for a ring before it starts one. The first name in the list
    /// waits the shortest time, so that the others find its ring and start none.
    pub(super) fn founding_pause(&self) -> Option<Duration> {
        let names = &mut self.config.bootstrap.iter();
        let place = names.position(|name| name == self.me.name())?;
        Some(FOUNDING_PAUSE * u32::try_from(place).ok()?.saturating_add(1))
    }

    pub(super) fn join_timeout(&mut self, now: Duration) {
        if self.joining.found_at.is_some_and(|at| at <= now) {
            self.found(now);
            return self.round_timeout(now);
        }
        if self.joining.next.is_none_or(|next| next > now) {
            return;
        }
        let via = if self.joining.beside {
            None
        } else {
            self.joining
                .entrance
                .take()
                .or_else(|| self.cache.entrance(&mut self.dice))
        };
        // If the lookup never ends, this starts the next attempt.
        self.joining.next = Some(now + ATTEMPT_PATIENCE);
        self.look_up(Reason::Join, self.me.id(), via, now);
    }

    pub(super) fn place_found(&mut self, result: LookupResult, now: Duration) {
        if self.phase != Phase::Joining {
            return;
        }
        let Ok(found) = result else {
            return self.join_failed(now);
        };
        // There is a ring, so do not start one yet.
        self.put_off_founding(now);
        let before = found.predecessor.unwrap_or(found.owner);
        if before.id() == self.me.id() {
            return self.join_failed(now);
        }
        self.ask_for_place(before, now);
    }

    /// Asks `before` for the place right behind it.
    pub(super) fn ask_for_place(&mut self, before: Peer, now: Duration) {
        let join = Join {
            vnode: before.vnode(),
            joiner: self.me.clone(),
        };
        self.ask(before, Purpose::Join, Message::Join(join), now);
    }

    pub(super) fn join_answered(
        &mut self,
        ask: &Ask,
        said: &JoinAnswer,
        now: Duration,
    ) -> Result<(), Misbehaviour> {
        let JoinAnswer::Accepted {
            predecessor,
            successors,
        } = said
        else {
            if self.phase == Phase::Joining {
                self.joining.next = Some(now + self.dice.around(MOVED_PAUSE));
            }
            return Ok(());
        };
        answers_as(predecessor, &ask.to)?;
        if self.is_alone() && matches!(self.phase, Phase::Joining | Phase::Member) {
            self.take_place(predecessor, successors, now);
        }
        Ok(())
    }

    pub(super) fn join_failed(&mut self, now: Duration) {
        if self.phase != Phase::Joining {
            return;
        }
        let pause = JOIN_PAUSE_MIN * (1 << self.joining.failures.min(5));
        self.joining.failures += 1;
        self.joining.next = Some(now + self.dice.around(pause.min(JOIN_PAUSE_MAX)));
    }

    /// Answers a joiner that asks for the place right behind this member. This member adopts the
    /// joiner only later, when it stabilises.
    pub(super) fn answer_join(&mut self, reply: ReplyTo, joiner: &Peer, now: Duration) {
        if self.phase != Phase::Member {
            return self.answer(reply, not_member(&self.me));
        }
        if joiner.id() == self.me.id() {
            return self.answer(reply, Message::JoinAnswer(JoinAnswer::Moved));
        }
        self.forget_incarnation(joiner);
        let fits = match (self.successors.head(), &self.predecessor) {
            (Some(head), _) => joiner.id().is_between(&self.me.id(), &head.id()),
            // Another node has joined behind this member, but is not its successor yet. That has to
            // happen first.
            (None, Some(_)) => false,
            (None, None) => true,
        };
        let answer = if fits {
            self.cache.remember(joiner.name(), now);
            JoinAnswer::Accepted {
                predecessor: self.me.clone(),
                successors: self.successors.peers().to_vec(),
            }
        } else {
            JoinAnswer::Moved
        };
        self.answer(reply, Message::JoinAnswer(answer));
        // Stabilise again soon: by then the joiner has notified its successor, and this member can
        // adopt it.
        self.hasten_round(now, JOIN_SETTLES);
    }

    fn take_place(&mut self, before: &Peer, successors: &[Peer], now: Duration) {
        self.successors.adopt(None, successors);
        if self.successors.head().is_none() {
            self.successors.adopt(None, std::slice::from_ref(before));
        }
        for peer in self.successors.peers() {
            self.cache.remember(peer.name(), now);
        }
        self.cache.remember(before.name(), now);
        self.set_predecessor(Some(before.clone()));
        self.predecessor_alive(before, now);
        self.joining = Joining::default();
        self.become_member(now);
        // This member and its successor both claim the new arc until the successor hears of this
        // member, so notify it before anything else.
        if let Some(head) = self.successors.head().cloned() {
            self.notify(&head);
        }
        self.round_timeout(now);
    }

    /// Drops what this member knows of a joiner. A joiner is not in the ring yet, so this knowledge
    /// is outdated.
    fn forget_incarnation(&mut self, joiner: &Peer) {
        self.unbury(joiner);
        if self.successors.remove(&joiner.id()) {
            self.changed();
        }
        if self.predecessor.as_ref() == Some(joiner) {
            self.check.gone = Some(joiner.id());
        }
    }
}

/// Time after which an attempt is given up: longer than a lookup and a Join with all their
/// timeouts.
const ATTEMPT_PATIENCE: Duration = Duration::from_secs(20);

/// Pause of the first bootstrapper before it starts a ring: long enough to join an existing one.
/// The second waits twice as long, and so on.
pub(super) const FOUNDING_PAUSE: Duration = Duration::from_secs(2);

/// Rough time from an accepted Join until the joiner has notified its successor.
const JOIN_SETTLES: Duration = Duration::from_millis(20);

/// Pause of a joiner before it tries again, if its place has changed while it asked.
const MOVED_PAUSE: Duration = Duration::from_millis(40);
