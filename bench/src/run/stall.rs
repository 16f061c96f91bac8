//! Notices when the whole machine stands still.
//!
//! The host of a virtual machine may stop all its processors for some milliseconds, for instance
//! when they have used up their share. Every program then looks slower than it is, and its slowest
//! answers most of all.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// Threads that run for a moment every millisecond. If none of them could run for a while, the
/// machine stood still. They end when this is dropped.
#[derive(Debug)]
pub(crate) struct StallWatch(Arc<Beats>);

#[derive(Debug)]
struct Beats {
    start: Instant,
    /// When a thread ran last, in microseconds since the start.
    last_us: AtomicU64,
    stalled_us: AtomicU64,
}

impl StallWatch {
    #[must_use]
    pub(crate) fn start() -> Self {
        let beats = Arc::new(Beats {
            start: Instant::now(),
            last_us: AtomicU64::new(0),
            stalled_us: AtomicU64::new(0),
        });
        for _ in 0..THREADS {
            let beats = Arc::downgrade(&beats);
            thread::spawn(move || beat(&beats));
        }
        Self(beats)
    }

    /// The share of the time since the start in which the machine stood still.
    #[must_use]
    pub(crate) fn share(&self) -> f64 {
        let stalled = Duration::from_micros(self.0.stalled_us.load(Ordering::Relaxed));
        stalled.as_secs_f64() / self.0.start.elapsed().as_secs_f64()
    }
}

fn beat(beats: &Weak<Beats>) {
    while let Some(beats) = beats.upgrade() {
        beats.note(beats.start.elapsed());
        drop(beats);
        thread::sleep(PAUSE);
    }
}

impl Beats {
    /// A thread runs at `now`, counted from the start.
    fn note(&self, now: Duration) {
        let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let gap_us = now_us.saturating_sub(self.last_us.fetch_max(now_us, Ordering::Relaxed));
        if Duration::from_micros(gap_us) >= STALL_MIN {
            self.stalled_us.fetch_add(gap_us, Ordering::Relaxed);
        }
    }
}

/// With two threads, one of them can run while a busy program keeps the other one waiting.
const THREADS: usize = 2;

const PAUSE: Duration = Duration::from_millis(1);

/// Shorter gaps may come from the scheduler.
const STALL_MIN: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_gaps_count() {
        let beats = Beats {
            start: Instant::now(),
            last_us: AtomicU64::new(0),
            stalled_us: AtomicU64::new(0),
        };
        for at_ms in [1, 5, 17, 17, 18] {
            beats.note(Duration::from_millis(at_ms));
        }
        assert_eq!(beats.stalled_us.into_inner(), 12_000);
    }
}
