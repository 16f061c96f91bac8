//! The time of a program. Its work is counted in steps of a few nanoseconds, and the clock is read
//! only after many of them.

use std::time::Duration;

use super::abort::Abort;

/// Reads the processor time of the calling thread.
pub type Stopwatch = fn() -> Duration;

/// Without a stopwatch, the steps alone give the time. The simulator needs that.
#[derive(Debug)]
pub struct Budget {
    stopwatch: Option<Stopwatch>,
    start: Duration,
    limit: Duration,
    steps: u64,
    /// The number of steps at which the time is checked next.
    due: u64,
    /// The time that does not count.
    excused: Duration,
}

impl Budget {
    #[doc(hidden)]
    pub fn new(stopwatch: Option<Stopwatch>, limit: Duration) -> Self {
        Self {
            stopwatch,
            start: stopwatch.map(|read| read()).unwrap_or_default(),
            limit,
            steps: 0,
            due: STEPS_PER_CHECK,
            excused: Duration::ZERO,
        }
    }

    pub fn used(&self) -> Duration {
        match self.stopwatch {
            Some(read) => read().saturating_sub(self.start),
            None => Duration::from_nanos(self.steps * STEP_NS),
        }
    }

    /// Does work whose result is kept. Up to the limit, its time does not count, or a command on a
    /// long collection could never end.
    pub(super) fn excuse<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let (before, result) = (self.used(), work());
        self.excused = self
            .limit
            .min(self.excused + self.used().saturating_sub(before));
        result
    }

    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Abort> {
        self.steps += steps as u64;
        if self.steps < self.due {
            return Ok(());
        }
        self.check()
    }

    #[cold]
    fn check(&mut self) -> Result<(), Abort> {
        if self.used() <= self.limit + self.excused {
            self.due = self.steps + STEPS_PER_CHECK;
            return Ok(());
        }
        Err(Abort::limit(format_args!(
            "a script or transaction may take {} ms, and this one has reached that time limit",
            self.limit.as_millis()
        )))
    }
}

/// To copy, hash or scan so many bytes is a step.
pub(super) const BYTES_PER_STEP: usize = 8;
/// `STEPS_PER_HOOK` in `lua/meter.h` is the same.
const STEPS_PER_CHECK: u64 = 1 << 15;
const STEP_NS: u64 = 2;
