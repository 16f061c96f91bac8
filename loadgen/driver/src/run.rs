//! Executes a plan: starts the threads, collects their figures every second and writes the files.

mod alarm;
pub mod audit;
mod bulk;
pub(crate) mod connection;
mod cpu;
pub mod digest;
mod dispatch;
pub mod expiry;
mod lane;
mod mode;
pub mod open_files;
pub mod outages;
mod progress;
pub mod recorder;
mod runtime;
mod signal;
mod slot_map;
mod slowest;
mod socket;
mod source;
pub mod survey;
pub mod timeline;
mod window;
mod worker;

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use hdrhistogram::Histogram;
use latency::hlog::HistogramLog;
use latency::{Latencies, hlog};
use reporting::folder::write_page;
use reporting::review::Review;
use reporting::slowest::SLOWEST_FILE;
use reporting::verdict::{FOREIGN_VALUES, STRICT};
use reporting::{HGRM_FILE, HLOG_FILE, HTML_FILE, RingMode, SUMMARY_FILE, Summary, hgrm};
use thiserror::Error;
use tokio::sync::oneshot;

use crate::plan::Plan;
use crate::protocol;
use crate::protocol::dialect::SetupError;
use crate::run::digest::Digest;
use crate::run::lane::Clock;
use crate::run::progress::Progress;
use crate::run::recorder::Interval;
use crate::run::slot_map::Tracker;
use crate::run::timeline::Timeline;
use crate::run::worker::{Finding, Report, Worker};
use crate::workload::dataset::Dataset;

#[derive(Clone, Debug)]
pub struct Outcome {
    pub summary: Summary,
    /// Latency of all requests in nanoseconds, three significant digits. The highest samples are
    /// lower bounds for the requests without an answer, if there are any.
    pub latency: Histogram<u64>,
}

/// Why a run has no result.
#[derive(Debug, Error)]
pub enum RunError {
    /// The operator's mistake, such as missing identity files.
    #[error("{0}")]
    Setup(#[from] SetupError),
    /// The fault of the targets or of the network.
    #[error("no target can be reached: {0}")]
    Unreachable(String),
    /// The ring of a run with churn could not be started, or does not answer.
    #[error("the ring: {0}")]
    Ring(io::Error),
    /// The targets did not store the keys.
    #[error("the preload failed: {stored} of {keys} keys stored, {failures} writes failed")]
    Preload {
        /// Keys that this thread has stored.
        stored: u64,
        /// Keys that this thread had to store.
        keys: u64,
        failures: u64,
    },
    #[error("interrupted before anything was measured")]
    Interrupted,
    /// A thread or its event loop failed.
    #[error("the I/O runtime failed: {0}")]
    Runtime(io::Error),
    #[error("{}: {error}", path.display())]
    Output { path: PathBuf, error: io::Error },
}

/// The data of a run.
pub fn dataset(plan: &Plan) -> Arc<Dataset> {
    let mut data = match plan.is_incr {
        true => Dataset::with_counters(&plan.data),
        false if plan.has_churn => Dataset::watching(&plan.data, plan.data.keys),
        false if plan.mix.put_ratio > 0.0 => Dataset::watching(&plan.data, WATCHED_KEYS_MAX),
        false => Dataset::new(&plan.data),
    };
    data.prefix.clone_from(&plan.key_prefix);
    Arc::new(data)
}

/// Executes `plan`. If `interrupt` becomes true, the run ends early with the figures measured so
/// far. `begin` gets the time at which the measured part begins.
pub fn run(
    mut plan: Plan,
    data: &Arc<Dataset>,
    interrupt: &Arc<AtomicBool>,
    begin: impl FnOnce(SystemTime),
) -> Result<Outcome, RunError> {
    let setup = protocol::prepare(&plan, data)?;
    if plan.is_direct {
        plan = survey::spread(&plan, &*setup, interrupt)?;
    }
    plan.even_out_connections();
    let plan = &Arc::new(plan);
    open_files::reserve(plan)?;
    // Create the folder now: an error should come before the run, not after it.
    let out = plan
        .out
        .as_deref()
        .map(|dir| make_dir(dir).map(|()| dir))
        .transpose()?;
    let promises = mode::ask(plan, &setup)?;
    if let Some(until) = promises
        .kept_for
        .and_then(|it| Instant::now().checked_add(it))
    {
        data.kept_until.get_or_init(|| until);
    }
    let tracker = Tracker::start(plan, &setup).map_err(RunError::Runtime)?;
    let clock = Clock::start();
    let mut progress = Progress::new(plan);
    let (to_intervals, intervals) = mpsc::channel();
    let (to_reports, reports) = mpsc::channel();
    let mut starts = Vec::new();
    let mut threads = Vec::new();
    for thread in 0..plan.threads {
        let (start, started) = oneshot::channel();
        let worker = Worker {
            thread,
            plan: plan.clone(),
            data: data.clone(),
            setup: setup.clone(),
            clock,
            tracker: tracker.clone(),
            intervals: to_intervals.clone(),
            reports: to_reports.clone(),
            start: started,
            interrupt: interrupt.clone(),
        };
        starts.push(start);
        let thread = std::thread::Builder::new().name(format!("loadgen-{thread}"));
        threads.push(thread.spawn(|| worker.run()).map_err(RunError::Runtime)?);
    }
    drop((to_intervals, to_reports));
    let ready = await_ready(&reports, plan.threads, &mut progress);
    let started = SystemTime::now() + START_DELAY + plan.warmup;
    match ready {
        Ok(()) => {
            let start_ns = clock.now_ns() + START_DELAY.as_nanos() as u64;
            for start in starts {
                // A thread that has ended meanwhile has already reported why.
                let _ = start.send(start_ns);
            }
            begin(started);
        }
        Err(_) => drop(starts),
    }
    let timeline = follow(plan, &intervals, started, out, &mut progress);
    let findings: Vec<Option<Finding>> = threads.into_iter().map(join).collect();
    progress.finish();
    ready?;
    if let Ok(Report::Failed(error)) = reports.try_recv() {
        return Err(error);
    }
    let findings: Vec<Finding> = findings.into_iter().flatten().collect();
    let mut outcome = conclude((plan, promises.mode), timeline?, &findings, started, out)?;
    let (summary, excused) = (&mut outcome.summary, data.excused_absences());
    summary.set_metric(STRICT, "flag", plan.is_strict.into());
    summary.set_metric(FOREIGN_VALUES, "values", data.foreign_values());
    summary.count_absences(excused, excused > 0 && mode::deny_eviction(plan, &*setup));
    out.map(|dir| outcome.write(dir)).transpose()?;
    Ok(outcome)
}

fn join(thread: JoinHandle<Option<Finding>>) -> Option<Finding> {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Waits until every thread is ready or one has failed.
fn await_ready(
    reports: &Receiver<Report>,
    threads: u32,
    progress: &mut Progress,
) -> Result<(), RunError> {
    let mut ready = 0;
    while ready < threads {
        match reports.recv() {
            Ok(Report::Ready) => ready += 1,
            Ok(Report::Preloaded { thread, stored }) => progress.preloaded(thread, stored),
            Ok(Report::Failed(error)) => return Err(error),
            Err(mpsc::RecvError) => return Err(RunError::Interrupted),
        }
    }
    Ok(())
}

/// Collects intervals until all threads have ended.
fn follow(
    plan: &Plan,
    intervals: &Receiver<Box<Interval>>,
    started: SystemTime,
    out: Option<&Path>,
    progress: &mut Progress,
) -> Result<Timeline, RunError> {
    let log = out.map(|dir| begin_log(dir, started)).transpose()?;
    let mut timeline = Timeline::new(plan.threads, log);
    loop {
        match intervals.recv_timeout(LIVE_TICK) {
            Ok(interval) => {
                let merged = timeline
                    .add(interval)
                    .map_err(|error| output(out, HLOG_FILE, error));
                merged?.iter().for_each(|second| progress.second(second));
            }
            Err(RecvTimeoutError::Timeout) => progress.tick(),
            Err(RecvTimeoutError::Disconnected) => return Ok(timeline),
        }
    }
}

fn conclude(
    (plan, mode): (&Plan, Option<RingMode>),
    timeline: Timeline,
    findings: &[Finding],
    started: SystemTime,
    out: Option<&Path>,
) -> Result<Outcome, RunError> {
    let wall = findings
        .iter()
        .map(|finding| finding.wall)
        .max()
        .unwrap_or_default();
    let (totals, intervals) = timeline
        .finish(wall)
        .map_err(|error| output(out, HLOG_FILE, error))?;
    let latency = totals.latency_all().ranked();
    let digest = Digest {
        plan,
        totals: &totals,
        latency: &latency,
        intervals,
        findings,
        started,
    };
    let mut summary = digest.summary();
    summary
        .metrics
        .extend(mode.into_iter().flat_map(RingMode::metrics));
    Ok(Outcome { summary, latency })
}

impl Outcome {
    pub fn latencies(&self) -> Latencies {
        Latencies::split(&self.latency, self.summary.figures().unanswered)
    }

    /// Writes the summary, the slowest requests, the percentiles and the page for browsers, beside the finished log.
    pub fn write(&self, dir: &Path) -> Result<Review, RunError> {
        let out = Some(dir);
        let latencies = self.latencies();
        if latencies.unanswered() > 0 {
            let log = dir.join(HLOG_FILE);
            let ranked = fs::read(&log).and_then(|lines| fs::write(&log, hlog::rank(&lines)?));
            ranked.map_err(|error| output(out, HLOG_FILE, error))?;
        }
        // A run gets its other files even if its log cannot be read.
        let log = input::stored(&dir.join(HLOG_FILE)).unwrap_or_default();
        let review = Review::new(&self.summary, &log);
        let written = self.summary.write(&dir.join(SUMMARY_FILE), &review);
        written.map_err(|error| output(out, SUMMARY_FILE, error))?;
        let written = self.summary.write_slowest(dir);
        written.map_err(|error| output(out, SLOWEST_FILE, error))?;
        let text = hgrm::render(&latencies, HGRM_UNIT_NS);
        let written = fs::write(dir.join(HGRM_FILE), text);
        written.map_err(|error| output(out, HGRM_FILE, error))?;
        let written = write_page(dir, &self.summary, &self.latency, &log, &review);
        written.map_err(|error| output(out, HTML_FILE, error))?;
        Ok(review)
    }
}

pub fn begin_log(
    dir: &Path,
    started: SystemTime,
) -> Result<HistogramLog<Box<dyn Write>>, RunError> {
    let file = File::create(dir.join(HLOG_FILE));
    file.and_then(|file| {
        HistogramLog::begin(Box::new(BufWriter::new(file)) as Box<dyn Write>, started)
    })
    .map_err(|error| output(Some(dir), HLOG_FILE, error))
}

pub fn make_dir(dir: &Path) -> Result<(), RunError> {
    let made = fs::create_dir_all(dir);
    made.map_err(|error| RunError::Output {
        path: dir.to_owned(),
        error,
    })
}

pub fn output(dir: Option<&Path>, file: &str, error: io::Error) -> RunError {
    RunError::Output {
        path: dir.unwrap_or(Path::new("")).join(file),
        error,
    }
}

/// The check for old values costs the generator memory and cache misses for each key.
const WATCHED_KEYS_MAX: u64 = 16_384;

/// Time between the last thread's readiness and the start of the warm-up.
const START_DELAY: Duration = Duration::from_millis(20);

/// How often the progress is refreshed when no interval arrives.
const LIVE_TICK: Duration = Duration::from_millis(250);

/// The percentile file is in microseconds.
const HGRM_UNIT_NS: f64 = 1_000.0;
