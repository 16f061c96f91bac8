//! Keeps the counts by which the shards of the node share its disk. `storage::wal::sharing` has the rules.

use std::cell::Cell;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use storage::wal::sharing::{ASK_PAUSE, BackgroundPlace, DiskShare, DiskUse};

/// The state that all shards share.
#[derive(Default)]
pub(crate) struct DiskQueue {
    batches: AtomicUsize,
    background: Mutex<BackgroundPlace>,
}

/// The entry of one shard.
pub(crate) struct QueueEntry {
    queue: Arc<DiskQueue>,
    shard: u8,
    /// Its part of the count.
    batches: Cell<usize>,
    has_background: Cell<bool>,
    /// While it wants the place for background writes: when it has asked for it last.
    asked_at: Cell<Option<Duration>>,
}

impl QueueEntry {
    pub(crate) fn new(queue: Arc<DiskQueue>, shard: u8) -> Self {
        Self {
            queue,
            shard,
            batches: Cell::default(),
            has_background: Cell::default(),
            asked_at: Cell::default(),
        }
    }

    /// The share of a log that is about to begin its next jobs.
    pub(crate) fn share(&self, usage: DiskUse, now: Duration) -> DiskShare {
        let wants = usage.wants_background;
        // A busy shard has far more turns than the lock should see.
        let is_due = |asked_at| !wants || now >= asked_at + ASK_PAUSE / 4;
        if self.asked_at.get().map_or(wants, is_due) {
            let mut place = (self.queue.background.lock()).unwrap_or_else(PoisonError::into_inner);
            self.has_background.set(place.ask(self.shard, wants, now));
            self.asked_at.set(wants.then_some(now));
        }
        DiskShare {
            other_batches: self.queue.batches.load(Relaxed) - self.batches.get(),
            has_background: self.has_background.get(),
        }
    }

    /// Counts the batches of a log that has begun its jobs.
    pub(crate) fn count(&self, usage: DiskUse) {
        let change = usage
            .batches
            .wrapping_sub(self.batches.replace(usage.batches));
        if change != 0 {
            self.queue.batches.fetch_add(change, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_sees_the_batches_of_the_others_and_gets_the_place_that_they_leave() {
        let queue = Arc::default();
        let [first, second] = [0, 1].map(|shard| QueueEntry::new(Arc::clone(&queue), shard));
        let usage = |batches, wants_background| DiskUse {
            batches,
            wants_background,
        };
        let share = |entry: &QueueEntry, wants, pauses| {
            let share = entry.share(usage(0, wants), ASK_PAUSE * pauses);
            (share.other_batches, share.has_background)
        };
        first.count(usage(3, false));
        second.count(usage(1, false));
        assert_eq!(
            [share(&first, true, 0), share(&second, true, 0)],
            [(1, true), (3, false)]
        );
        first.count(usage(0, false));
        assert_eq!(
            [share(&first, false, 0), share(&second, true, 1)],
            [(1, false), (0, true)]
        );
    }
}
