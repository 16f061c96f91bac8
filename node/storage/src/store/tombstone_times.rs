//! Bounds on the times of a store's tombstones. They tell whether it has dropped only old ones, without a further
//! field in each record.

use super::record::Record;

/// The times are in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TombstoneTimes {
    /// The earliest end among the tombstones that have come since the last [`super::Store::mark_tombstones`].
    pub new_end_ms: u64,
    /// The latest end among those that were dropped early. While it is below `new_end_ms`, no new one is among them.
    pub dropped_end_ms: u64,
    /// The latest time in their versions. A version may be much older than its write.
    pub dropped_version_ms: u64,
}

impl TombstoneTimes {
    /// No tombstone has come or gone.
    pub const NONE: Self = Self {
        new_end_ms: u64::MAX,
        dropped_end_ms: 0,
        dropped_version_ms: 0,
    };

    /// The bounds of two stores together.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self {
            new_end_ms: self.new_end_ms.min(other.new_end_ms),
            dropped_end_ms: self.dropped_end_ms.max(other.dropped_end_ms),
            dropped_version_ms: self.dropped_version_ms.max(other.dropped_version_ms),
        }
    }

    pub(super) fn note_new(&mut self, end_ms: u64) {
        self.new_end_ms = self.new_end_ms.min(end_ms);
    }

    pub(super) fn note_dropped(&mut self, tombstone: &Record<'_>) {
        self.dropped_end_ms = self.dropped_end_ms.max(tombstone.end_ms);
        self.dropped_version_ms = self.dropped_version_ms.max(tombstone.version.wall_ms());
    }
}

impl Default for TombstoneTimes {
    fn default() -> Self {
        Self::NONE
    }
}
