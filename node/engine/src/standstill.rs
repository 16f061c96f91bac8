//! Finds the shards of a node whose threads stand still.
//!
//! Other hosts detect failures of whole hosts, so no slot moves while any shard of the node answers
//! them. The running shards therefore wait for one that stands still, and the host looks paused.
//! The process does not exit: a shared disk that blocks a shard on each host would end them all.

use std::time::Duration;

use crate::core::Core;

/// One thread's view of the *pulses*: counters that each shard advances at least once in a
/// `reach_timeout`, also while it is idle or waits for another shard.
///
/// Call [`StandstillWatch::handle_pulses`] at least once in each [`StandstillWatch::interval`].
#[derive(Debug)]
pub struct StandstillWatch {
    reach_timeout: Duration,
    looked_at: Duration,
    shards: Vec<Seen>,
}

#[derive(Clone, Debug, Default)]
struct Seen {
    pulse: u64,
    unchanged_for: Duration,
}

impl StandstillWatch {
    /// Begins to watch. All shards must have read their logs, because that takes long turns.
    #[must_use]
    pub fn new(shards: usize, reach_timeout: Duration, now: Duration) -> Self {
        Self {
            reach_timeout,
            looked_at: now,
            shards: vec![Seen::default(); shards],
        }
    }

    /// Takes the pulses in the order of their shards. Other processors write them, so frequent calls
    /// leave them unread.
    pub fn handle_pulses(&mut self, pulses: impl IntoIterator<Item = u64>, now: Duration) {
        let elapsed = now.saturating_sub(self.looked_at);
        if elapsed < INTERVAL_MIN {
            return;
        }
        self.looked_at = now;
        // After a longer time the watcher has not run either, as in a pause of the whole process.
        let watched = elapsed.min(2 * self.reach_timeout);
        for (seen, pulse) in self.shards.iter_mut().zip(pulses) {
            if seen.pulse == pulse {
                seen.unchanged_for += watched;
            } else {
                *seen = Seen {
                    pulse,
                    unchanged_for: Duration::ZERO,
                };
            }
        }
    }

    /// The time until the next look. It is short in a standstill, so that the node resumes at once.
    #[must_use]
    pub fn interval(&self) -> Duration {
        self.still_shards()
            .next()
            .map_or(self.reach_timeout, |_| INTERVAL_MIN)
    }

    /// The shards that stand still.
    pub fn still_shards(&self) -> impl Iterator<Item = usize> {
        let limit = self.reach_timeout * REACH_TIMEOUTS;
        let shards = self.shards.iter().enumerate();
        shards.filter_map(move |(shard, seen)| (seen.unchanged_for >= limit).then_some(shard))
    }

    /// Whether the watcher's shard must get no input for now. Without partners it goes on, because no
    /// other host would serve its slots.
    #[must_use]
    pub fn must_wait(&self, core: &Core) -> bool {
        self.still_shards().next().is_some() && core.replica().has_partners()
    }
}

/// A shard stands still after so many times `reach_timeout`. That is far more than a long turn on a
/// busy host, and more than the wait for a disk that hangs, whose host still forwards requests.
const REACH_TIMEOUTS: u32 = 10;

/// The shortest time between two looks at the pulses.
pub const INTERVAL_MIN: Duration = Duration::from_millis(25);

#[cfg(test)]
mod tests {
    use super::*;

    const REACH: Duration = Duration::from_millis(500);

    fn look(watch: &mut StandstillWatch, pulses: [u32; 3], now: Duration) -> Vec<usize> {
        watch.handle_pulses(pulses.map(u64::from), now);
        watch.still_shards().collect()
    }

    #[test]
    fn a_shard_stands_still_after_ten_timeouts_and_until_it_moves() {
        let watch = &mut StandstillWatch::new(3, REACH, Duration::ZERO);
        for step in 1..10 {
            assert!(look(watch, [0, step, 0], step * REACH).is_empty());
        }
        assert_eq!(look(watch, [0, 10, 0], 10 * REACH), [0, 2]);
        assert_eq!(watch.interval(), INTERVAL_MIN);
        assert_eq!(look(watch, [1, 11, 0], 10 * REACH + INTERVAL_MIN), [2]);
        assert!(look(watch, [1, 12, 1], 11 * REACH).is_empty());
        assert_eq!(watch.interval(), REACH);
    }

    #[test]
    fn a_pause_of_the_whole_process_is_no_standstill() {
        let watch = &mut StandstillWatch::new(3, REACH, Duration::ZERO);
        assert!(look(watch, [1, 0, 0], 1_000 * REACH).is_empty());
    }

    #[test]
    fn frequent_looks_do_not_change_the_limit() {
        let watch = &mut StandstillWatch::new(3, REACH, Duration::ZERO);
        let is_found =
            |ms: &u32| look(watch, [*ms, 0, *ms], Duration::from_millis((*ms).into())) == [1];
        assert_eq!((0..10_000).find(is_found), Some(5_000));
    }
}
