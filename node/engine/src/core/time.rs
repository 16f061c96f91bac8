//! Connects the clock of the ring to the peers, the other shards and the owner.

use std::time::Duration;

use proto::message::health::ClockState;
use proto::message::{Message, RequestId};
use proto::time::Now;

use super::Core;
use super::mail::Mail;
use crate::cluster::clock::RingClock;
use crate::ids::TAG_HEALTH;

impl Core {
    /// Takes a reading of the host's clocks. `uptime` is monotonic, the same for all shards, and
    /// counts while the host is suspended. Call this before any other input, and whenever the wall
    /// clock is read; give all other inputs the time of `RingClock::corrected`. A shard that never
    /// gets a reading trusts the time of its inputs.
    pub fn handle_clock(&mut self, host: Now, uptime: Duration) {
        self.now = self.clock.corrected(host);
        self.steer_clock(|clock, _| clock.handle_reading(host, uptime));
    }

    /// The clock. Any input or output may change its correction.
    #[inline]
    #[must_use]
    pub const fn clock(&self) -> &RingClock {
        &self.clock
    }

    pub(super) fn steer_clock(&mut self, input: impl FnOnce(&mut RingClock, Duration)) {
        let (state, correction_ms, mono) = (
            self.clock.state(),
            self.clock.correction_ms(),
            self.now.mono,
        );
        input(&mut self.clock, mono);
        while let Some((peer, number)) = self.clock.poll_ask(mono) {
            let id = RequestId::of(self.config.thread, TAG_HEALTH, 0, number);
            self.outbox.send(&peer, id, &Message::GetClock);
        }
        if let Some(verdict) = self.clock.poll_verdict() {
            self.mail_threads(|| Mail::Clock(verdict));
        }
        self.now = self.now.shifted(self.clock.correction_ms() - correction_ms);
        if state == ClockState::Comparing && self.clock.state() != state {
            self.begin_with_time();
        }
    }

    /// The time is known: the owner may claim slots, and answer other hosts.
    #[cold]
    fn begin_with_time(&mut self) {
        if !self.view.own.is_empty() {
            self.owner.handle_view(&self.view, self.now);
            self.gateway.handle_view(self.now);
        }
        for (from, reply, ask) in self.hold.release(self.now.mono) {
            self.take_copy_request(&from, reply, ask);
        }
    }

    /// Lets the shard remove expired records as soon as the time can be trusted.
    pub(super) fn allow_expiry(&mut self) {
        let mut hold = std::mem::take(&mut self.hold);
        let awaits_hosts = || {
            !self.is_member() || self.copies_report().unserved + self.doubt_report().in_doubt > 0
        };
        if hold.poll_expiry(self.clock.state(), awaits_hosts, self.now.mono) {
            self.owner.keep_expired(false);
        }
        self.hold = hold;
    }
}
