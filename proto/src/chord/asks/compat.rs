//! The part of the released `Ring::excuse` that concerns the open requests.

use std::time::Duration;

use super::{ASK_TRIES_MAX, Asks, EXCUSE_MAX, Link};
use crate::peer::NodeName;

impl Asks {
    /// Gives another try to requests whose last one is over, if that says little about the receiver:
    /// it has answered other requests meanwhile, or this host is too busy to keep its own timers.
    pub(in crate::chord) fn excuse(
        &mut self,
        has_answered: impl Fn(&NodeName, Duration) -> bool,
        now: Duration,
    ) {
        for ask in self.open.values_mut() {
            let is_over = ask.tries == ASK_TRIES_MAX && ask.due <= now && ask.link == Link::Any;
            if is_over
                && now < ask.sent + EXCUSE_MAX
                && (now > ask.due + LATENESS_MAX || has_answered(ask.to.name(), ask.repeated))
            {
                ask.tries -= 1;
            }
        }
    }
}

/// A host whose timers are later than this is busy.
const LATENESS_MAX: Duration = Duration::from_millis(50);
