//! Group commit on a shared CPU. Each write of the log passes the CPU to another thread, and the worker
//! returns with cold caches if others wait for that CPU too. So a worker that writes short batches lets
//! them run first, and adds the input that has arrived meanwhile to its batch.
//!
//! With a CPU of its own, the worker goes on at once.

use std::time::Duration;

/// Decides whether the worker yields its CPU before it ends a turn.
#[derive(Default)]
pub(super) struct Gather {
    /// A short write lets so many further turns yield.
    turns_left: u8,
    /// The yields in a row that have brought no input.
    misses: u8,
    paused_until: Duration,
}

impl Gather {
    pub(super) fn note_write(&mut self, bytes: usize) {
        self.turns_left = if bytes < SHORT_BYTES { TURNS } else { 0 };
    }

    /// Call this once for each turn.
    pub(super) fn is_due(&mut self, now: Duration) -> bool {
        let is_due = self.turns_left > 0 && now >= self.paused_until;
        self.turns_left = self.turns_left.saturating_sub(1);
        is_due
    }

    /// A yield has taken this `time`.
    pub(super) fn note_yield(&mut self, time: Duration, has_input: bool, now: Duration) {
        self.misses = if has_input {
            0
        } else {
            self.misses.saturating_add(1)
        };
        if time > SLOW_YIELD {
            self.paused_until = now + (time * SLOW_FACTOR).min(PAUSE_MAX);
        } else if self.misses >= MISSES_MAX {
            self.paused_until = now + MISS_PAUSE;
        }
    }
}

/// No other thread has run during a shorter yield.
pub(super) const YIELD_MIN: Duration = Duration::from_micros(10);

const SHORT_BYTES: usize = 64 * 1024;
const TURNS: u8 = 2;

/// A longer yield has met a thread that never sleeps. The pause after it is so many times as long.
const SLOW_YIELD: Duration = Duration::from_millis(3);
const SLOW_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(1);

const MISSES_MAX: u8 = 3;
const MISS_PAUSE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;

    fn is_due_after_write(gather: &mut Gather, now: Duration) -> bool {
        gather.note_write(1);
        gather.is_due(now)
    }

    #[test]
    fn only_the_turns_after_a_short_write_yield() {
        for (bytes, turns) in [(1, TURNS), (SHORT_BYTES, 0)] {
            let mut gather = Gather::default();
            gather.note_write(bytes);
            assert_eq!(
                (0..9).filter(|_| gather.is_due(NOW)).count(),
                usize::from(turns)
            );
        }
    }

    #[test]
    fn yields_pause_if_they_are_slow_or_bring_no_input() {
        let mut gather = Gather::default();
        for _ in 0..MISSES_MAX {
            assert!(is_due_after_write(&mut gather, NOW));
            gather.note_yield(YIELD_MIN, false, NOW);
        }
        assert!(!is_due_after_write(&mut gather, NOW));
        assert!(is_due_after_write(&mut gather, MISS_PAUSE));
        gather.note_yield(2 * SLOW_YIELD, true, NOW);
        assert!(!is_due_after_write(&mut gather, SLOW_FACTOR * SLOW_YIELD));
        assert!(is_due_after_write(&mut gather, PAUSE_MAX));
    }
}
