//! Divides the credit and the window for each peer among the shards of a host.
//!
//! The requests of all shards meet at the peer's disk. If each shard had a whole budget, 16 of them would queue so much
//! there that a handover, which waits for several commits in a row, would outlast the deadlines of clients.

/// The part of a budget that one shard gets. It is the whole by default.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Part {
    shards: usize,
}

impl Part {
    pub(crate) fn among(shards: u8) -> Self {
        Self {
            shards: usize::from(shards).clamp(WHOLE_PARTS, PARTS_MAX),
        }
    }

    pub(super) const fn of(self, budget: usize) -> usize {
        budget * WHOLE_PARTS / self.shards
    }
}

impl Default for Part {
    fn default() -> Self {
        Self::among(1)
    }
}

/// The shards of a host together get so many budgets, because they are seldom equally busy.
const WHOLE_PARTS: usize = 2;
/// Smaller parts would spend a frame and a write to the disk on a few slots.
const PARTS_MAX: usize = 16;
