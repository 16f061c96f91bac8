//! The rules by which the logs of a host share its disk (docs/design/log.md#one-disk-for-all-shards).
//!
//! A write that waits in the queue of a device can take no more records, and delays the writes behind it. So the
//! logs keep that queue short. In each turn the shell reads a log's [`DiskUse`], and tells it its [`DiskShare`].

use std::time::Duration;

/// The demands of one log on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskUse {
    /// Its batches in flight.
    pub batches: usize,
    /// Whether it has zeros to write, or records to compact.
    pub wants_background: bool,
}

/// The part of the disk that the other logs leave to one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskShare {
    /// Their batches in flight.
    pub other_batches: usize,
    /// Whether this log has the [`BackgroundPlace`].
    pub has_background: bool,
}

impl DiskShare {
    /// The share of a host's only log.
    pub(crate) const WHOLE: Self = Self {
        other_batches: 0,
        has_background: true,
    };
}

/// The host's one place for writes that no client waits for.
#[derive(Debug, Default)]
pub struct BackgroundPlace {
    /// The shard that has it, and since when.
    holder: Option<(u8, Duration)>,
}

impl BackgroundPlace {
    /// Returns whether a shard has the place from now on. After `TURN` any other shard takes it, so
    /// neither a long compaction nor a shard that stands still keeps the others waiting.
    pub fn ask(&mut self, shard: u8, wants: bool, now: Duration) -> bool {
        self.holder
            .take_if(|(holder, since)| match *holder == shard {
                true => !wants,
                false => wants && now >= *since + TURN,
            });
        wants && self.holder.get_or_insert((shard, now)).0 == shard
    }
}

/// A log that waits for the place has a turn after this time. No shard wakes another one for it.
pub const ASK_PAUSE: Duration = Duration::from_millis(20);

/// Much longer than a write of zeros, so that those of two shards seldom overlap.
const TURN: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_shard_at_a_time_has_the_place() {
        let (mut place, now) = (BackgroundPlace::default(), Duration::ZERO);
        assert!(place.ask(3, true, now));
        assert!(!place.ask(4, true, now) && !place.ask(4, false, now));
        assert!(place.ask(3, true, now));
        assert!(!place.ask(3, false, now));
        assert!(place.ask(4, true, now));
    }

    #[test]
    fn another_shard_takes_the_place_after_a_turn_however_often_the_holder_asks() {
        let mut place = BackgroundPlace::default();
        assert!(place.ask(0, true, Duration::ZERO) && place.ask(0, true, TURN));
        assert!(!place.ask(2, false, TURN) && place.ask(0, true, TURN));
        assert!(place.ask(1, true, TURN));
        assert!(!place.ask(0, true, TURN + ASK_PAUSE));
    }
}
