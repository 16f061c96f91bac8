//! Holds the slots of a founder back until each of them has a second host.
//!
//! A founder logs a membership for all slots, with itself as their only host, and is then a majority alone. That is right for a
//! lone host. But if other hosts have voted for it, users count on their disks. The memberships cannot tell these cases
//! apart, and a ring may also shrink to one host later. So the manifest has the state of this wait.

use std::time::Duration;

use proto::chord::Seconding;
use proto::message::level::FormatLevel;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use proto::time::Now;

use super::Core;
use super::effect::Effect;
use super::mail::Mail;

/// One shard's part of the wait.
#[derive(Debug, Default)]
pub(super) struct Wait {
    state: Seconding,
    /// When the shard looks at its memberships next, as long as it waits.
    check_at: Option<Duration>,
    /// On shard 0: the number of shards that wait no longer.
    shards_done: u8,
}

impl Wait {
    pub(super) const fn poll_timeout(&self) -> Option<Duration> {
        self.check_at
    }
}

impl Core {
    /// The state to store with each [`Effect::Level`], unless a later one is stored.
    #[must_use]
    pub const fn seconding(&self) -> Seconding {
        self.seconding.state
    }

    /// Whether this shard serves only the slots that have a second host.
    #[must_use]
    pub const fn lacks_second_host(&self) -> bool {
        self.seconding.check_at.is_some()
    }

    /// Ends this shard's wait, if it has one. An operator may order that for a host that is to run alone.
    pub fn end_seconding(&mut self, now: Now) {
        if self.seconding.check_at.take().is_none() {
            return;
        }
        self.owner
            .steer_copies(|it, shard| it.end_seconding(shard, now));
        match self.config.thread {
            0 => self.count_seconded(),
            _ => self.outbox.mail(0, Mail::Seconded),
        }
    }

    /// Call this before the founding, whose level is then stored together with the wait.
    pub(super) fn begin_seconding_if_voted(&mut self) {
        let was_voted = self.ring.as_ref().is_some_and(|it| it.was_voted());
        if was_voted
            && self.formats.doubt_rules.needs_majority
            && self.name_level() == FormatLevel::Joining
            && !planted::takes(Shortcut::FounderServesAlone)
        {
            self.mail_shards(|| Mail::Voted);
            self.begin_seconding();
        }
    }

    pub(super) fn begin_seconding(&mut self) {
        self.seconding.state = Seconding::Awaited;
        self.seconding.check_at = Some(self.now.mono + CHECK_PAUSE);
        self.owner.replica.begin_seconding();
    }

    pub(super) fn check_seconding(&mut self) {
        if self.seconding.check_at.is_none_or(|at| at > self.now.mono) {
            return;
        }
        match self.is_seconded() || self.needs_no_second_host() {
            true => self.end_seconding(self.now),
            false => self.seconding.check_at = Some(self.now.mono + CHECK_PAUSE),
        }
    }

    /// Another shard, or this one, waits no longer.
    pub(super) fn count_seconded(&mut self) {
        self.seconding.shards_done += 1;
        if self.seconding.shards_done == self.config.shards {
            self.seconding.state = Seconding::Over;
            self.outbox.push(Effect::Level(self.name_level()));
        }
    }

    /// Whether a restart would find no slot of this shard whose only host is this one.
    fn is_seconded(&self) -> bool {
        let shard = self.shard();
        let is_lone = |slot| {
            let hard_state = shard.hard_state(slot);
            hard_state.is_member()
                && hard_state
                    .membership
                    .as_ref()
                    .is_some_and(|it| it.group.len() == 1)
        };
        shard.is_serving()
            && shard.has_memberships()
            && shard.hard_states_synced() >= self.replica().ticket()
            && !Slot::all().any(is_lone)
    }

    /// Whether the ring keeps no copies, has no majorities, or has accepted the loss of the other hosts.
    fn needs_no_second_host(&self) -> bool {
        let replica = self.replica();
        replica.replication() < 2
            || self.name_level() == FormatLevel::Compatible
            || !self.formats.doubt_rules.needs_majority
            || !replica.lacks_second_host()
    }
}

const CHECK_PAUSE: Duration = Duration::from_millis(250);
