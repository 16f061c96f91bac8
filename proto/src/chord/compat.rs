//! Released items that the product no longer uses.

use std::time::Duration;

use super::{Chord, Phase, Ring, Router};
use crate::peer::NodeName;
use crate::time::Now;

impl Chord {
    /// Joins through another member of this host.
    pub fn start_beside(&mut self, now: Now) {
        assert!(self.phase == Phase::Idle, "a member is started once");
        self.joining.beside = true;
        self.begin_join(now.mono);
    }
}

impl Ring {
    /// Keeps busy hosts from passing for dead, which would make the ring busier still. Call this before
    /// [`Ring::handle_timeout`]. `has_answered` tells whether a host has answered anything after a time.
    pub fn excuse(&mut self, has_answered: impl Fn(&NodeName, Duration) -> bool, now: Now) {
        for member in &mut self.members {
            member.asks.excuse(&has_answered, now.mono);
        }
    }
}

impl Router {
    /// Number of owners' answers to unknown lookups: these have ended, or an earlier process of
    /// this node started them.
    #[must_use]
    pub const fn stray_answers(&self) -> u64 {
        self.stray_answers
    }
}
