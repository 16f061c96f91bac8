//! Reads the servers' counters where the measured part of a run begins, so that a figure for each
//! request has its numerator and its denominator from the same span.
//!
//! A node takes time to show its metrics, which must delay no measured request. So the reading is
//! taken a moment before the warm-up ends, and that moment's share of the load is taken off.

use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, SystemTime};
use std::{panic, thread};

use anyhow::Result;
use reporting::{HLOG_FILE, Summary};

use crate::generator::{Outcome, Run};

/// The part of a run's load that follows a reading of the counters.
pub(super) struct Span<T> {
    /// The reading.
    pub(super) first: T,
    /// The seconds of load before the measured part. They are negative if the reading was late.
    ahead_s: f64,
    measured_s: f64,
}

impl<T: Send> Span<T> {
    /// Runs the generator, and calls `read` at the end of its warm-up.
    pub(super) fn of(
        run: &Run,
        loadgen: &Path,
        folder: &Path,
        read: impl Fn() -> Result<T> + Sync,
    ) -> Result<(Outcome, Self)> {
        let read = || anyhow::Ok((read()?, SystemTime::UNIX_EPOCH.elapsed()?));
        let (before, before_at) = read()?;
        let (stop, stopped) = mpsc::channel::<()>();
        let has_passed = move |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        let read_later = || {
            let has_warmed_up = !run.warmup.is_zero() && await_warmup(run, folder, has_passed);
            has_warmed_up.then(read).transpose()
        };
        let (outcome, later) = thread::scope(|scope| {
            let later = scope.spawn(read_later);
            let outcome = run.carry_out(loadgen, folder);
            drop(stop);
            (outcome, later.join())
        });
        let outcome = outcome?;
        let later = later.unwrap_or_else(|it| panic::resume_unwind(it))?;
        let since = |(first, at)| Self::since(first, at, &outcome.summary);
        // A reading in the second half leaves too little of the load to judge it by.
        let later = later.map(since).filter(|it| it.share() < 2.0);
        let span = later.unwrap_or_else(|| since((before, before_at)));
        Ok((outcome, span))
    }

    /// The span after a reading at this time since 1970.
    pub(super) fn since(first: T, at: Duration, summary: &Summary) -> Self {
        let ahead_s = summary.started_unix_ms as f64 / 1e3 - at.as_secs_f64();
        Self {
            first,
            ahead_s: ahead_s.min(summary.workload.warmup_s).max(-summary.wall_s),
            measured_s: summary.wall_s,
        }
    }

    /// The seconds of load after the reading.
    pub(super) fn seconds(&self) -> f64 {
        self.ahead_s + self.measured_s
    }

    /// The share of a counter's growth that belongs to the measured part.
    pub(super) fn share(&self) -> f64 {
        self.measured_s / self.seconds()
    }

    /// A warning if the reading was far from the end of the warm-up.
    pub(super) fn note(&self) -> Option<String> {
        let away_s = self.ahead_s.abs();
        (away_s > AWAY_MAX.as_secs_f64()).then(|| {
            format!("costs are scaled from a reading {away_s:.1} s off the end of the warm-up")
        })
    }
}

/// Waits until the warm-up is nearly over. Returns false if the generator ends first.
fn await_warmup(run: &Run, folder: &Path, has_passed: impl Fn(Duration) -> bool) -> bool {
    // The generator creates its histogram log when it has connected and preloaded.
    while !folder.join(HLOG_FILE).exists() {
        if !has_passed(POLL) {
            return false;
        }
    }
    has_passed(run.warmup.saturating_sub(LEAD))
}

const POLL: Duration = Duration::from_millis(5);

/// Time for the nodes to show their metrics.
const LEAD: Duration = Duration::from_millis(20);

const AWAY_MAX: Duration = Duration::from_millis(150);
