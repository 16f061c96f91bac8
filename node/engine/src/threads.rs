//! The threads of a node. The first ones have a shard each. A *spare* thread starts when connections need it, and its
//! engine has a gateway but no slots. Other hosts know only the number of shards.

use std::time::Duration;

use crate::config::CoreConfig;

/// The threads that run. They start in the order of their numbers, and never end before the node does.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Running(u8);

/// The past of the ring that the clients of a new thread have to know of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingHistory {
    pub(crate) changed_at: Duration,
    pub(crate) slots_lost_at: Duration,
}

impl Running {
    pub(crate) fn at_start_of(config: &CoreConfig) -> Self {
        Self(config.shards.max(config.thread + 1))
    }

    pub(crate) const fn and_next(self) -> Self {
        Self(self.0 + 1)
    }

    pub(crate) const fn count(self) -> u8 {
        self.0
    }

    pub(crate) const fn contains(self, thread: u8) -> bool {
        thread < self.0
    }
}
