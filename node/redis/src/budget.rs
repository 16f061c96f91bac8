//! The work of a program, which is counted in steps of about two nanoseconds.
//!
//! Plain commands have a limit on their steps. These follow from the sizes of their values, so the
//! machine's load decides nothing. A program with a script has a limit on its time instead, and the
//! clock is read only after many steps.

use std::time::Duration;

use super::abort::Abort;

/// Reads the processor time of the calling thread.
pub type Stopwatch = fn() -> Duration;

/// Without a stopwatch, the steps alone give the time. The simulator needs that.
#[derive(Clone, Debug)]
pub struct Budget {
    stopwatch: Option<Stopwatch>,
    start: Duration,
    /// `None` for plain commands.
    limit: Option<Duration>,
    steps: u64,
    steps_max: u64,
    /// The number of steps at which the limit is checked next.
    due: u64,
    /// The time that does not count.
    excused: Duration,
}

impl Budget {
    pub fn new(stopwatch: Option<Stopwatch>, limit: Duration) -> Self {
        Self {
            stopwatch,
            start: stopwatch.map(|read| read()).unwrap_or_default(),
            limit: Some(limit),
            steps: 0,
            steps_max: STEPS_MAX,
            due: STEPS_PER_CHECK,
            excused: Duration::ZERO,
        }
    }

    /// A budget of so many steps, which reads no clock.
    pub(super) const fn of_steps(steps_max: usize) -> Self {
        Self {
            stopwatch: None,
            start: Duration::ZERO,
            limit: None,
            steps: 0,
            steps_max: steps_max as u64,
            due: steps_max as u64,
            excused: Duration::ZERO,
        }
    }

    pub(super) const fn steps(&self) -> usize {
        self.steps as usize
    }

    /// Raises the limit on steps to those that take about this time.
    pub fn allow(&mut self, time: Duration) {
        self.steps_max = self.steps_max.max(time.as_nanos() as u64 / STEP_NS);
    }

    pub(super) const fn lift_time_limit(&mut self) {
        self.limit = None;
    }

    pub fn used(&self) -> Duration {
        match self.stopwatch {
            Some(read) => read().saturating_sub(self.start),
            None => time_of(self.steps),
        }
    }

    /// Does work whose result is kept, so its time does not count.
    pub(super) fn excuse(&mut self, work: impl FnOnce()) {
        let before = self.limit.map(|_| self.used());
        work();
        self.excused += before.map_or(Duration::ZERO, |it| self.used().saturating_sub(it));
    }

    /// Counts work. Call this before the work, unless that is bounded by the size of one value.
    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Abort> {
        if self.steps + steps as u64 >= self.due {
            self.afford(steps)?;
            self.due = self.steps + steps as u64 + STEPS_PER_CHECK;
            if self.limit.is_none() {
                self.due = self.due.min(self.steps_max);
            }
        }
        self.steps += steps as u64;
        Ok(())
    }

    /// Takes back steps that were spent.
    pub(super) const fn refund(&mut self, steps: usize) {
        self.steps -= steps as u64;
    }

    /// Counts a pass over members that have so many bytes together.
    pub(super) fn visit(&mut self, members: usize, bytes: usize) -> Result<(), Abort> {
        self.spend(members * MEMBER_STEPS + bytes / BYTES_PER_STEP)
    }

    /// Checks that so many further steps are within the limit.
    #[cold]
    pub(super) fn afford(&self, steps: usize) -> Result<(), Abort> {
        let Some(limit) = self.limit else {
            let fits = self.steps + steps as u64 <= self.steps_max;
            return fits.then_some(()).ok_or_else(|| Abort::limit(TOO_MUCH));
        };
        let used = self.used().saturating_sub(self.excused);
        if used <= limit && used + time_of(steps as u64) <= time_of(self.steps_max).max(limit) {
            return Ok(());
        }
        Err(Abort::limit(format_args!(
            "a script may take {} ms (script_time_max), and this one has reached that time limit",
            limit.as_millis()
        )))
    }
}

const fn time_of(steps: u64) -> Duration {
    Duration::from_nanos(steps * STEP_NS)
}

/// To copy, hash or scan so many bytes is a step.
pub(super) const BYTES_PER_STEP: usize = 8;
/// The steps to find a member, or to put it into an order.
pub(super) const MEMBER_STEPS: usize = 25;
/// Enough for any command on the longest values, and well within the default `reach_timeout`.
pub(super) const STEPS_MAX: u64 = 150_000_000;
/// `STEPS_PER_HOOK` in `lua/meter.h` is the same.
const STEPS_PER_CHECK: u64 = 1 << 15;
const STEP_NS: u64 = 2;
const TOO_MUCH: &str = "these keys and values are too many or too large for one step: use fewer in each command or transaction";
