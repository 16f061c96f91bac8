//! Decides when a log writes zeros and compacts without waiting for the host's place for such writes.

use std::time::Duration;

use super::Log;
use crate::wal::sharing::ASK_PAUSE;

impl Log {
    #[inline]
    pub(super) fn wants_background(&self) -> bool {
        (self.maker.is_zeroing() || self.compaction.is_stepping()) && self.may_compact()
    }

    /// A large pass of compaction moves no record until it has its spare segments.
    pub(super) fn may_write_zeros(&self) -> bool {
        self.share.has_background || self.needs_segment_soon() || self.compaction.is_large()
    }

    /// The compaction that appended records pay for never waits. It keeps the log within its bound, and its
    /// records share the batches of the callers.
    pub(super) fn may_compact_by_time(&self) -> bool {
        self.share.has_background || self.is_full()
    }

    /// The time of the next step of compaction, or of the next request for the place.
    #[inline]
    pub(super) fn background_timeout(&self) -> Option<Duration> {
        if self.share.has_background {
            return self.compaction.poll_timeout();
        }
        let step = self.compaction.poll_timeout().filter(|_| self.is_full());
        step.or_else(|| self.wants_background().then(|| self.now + ASK_PAUSE))
    }
}
