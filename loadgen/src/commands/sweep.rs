//! `loadgen sweep`: one run for each rate, session or size of the ring, and a curve through them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use driver::console::say;
use driver::run::digest::NOTHING_SENT;
use driver::run::{Outcome, RunError, survey};
use reporting::Summary;
use reporting::curve::{Curve, Variable};
use reporting::review::Review;
use reporting::seen::Seen;
use reporting::verdict::Verdict;

use super::churn;
use super::cli::sweep::SweepArgs;
use super::cli::{ChurnArgs, Nodes};
use super::fleet::dev_ring::DevRing;
use super::fleet::{BACK_MAX, Stopped};
use super::run;
use super::series::{Conclusion, Series};

/// Meanwhile `stopped` has the nodes that would stay down if the process ended.
pub(crate) fn sweep(
    arguments: &SweepArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
    stopped: &Stopped,
) -> Result<Conclusion, RunError> {
    let (variable, values) = arguments.list()?;
    let title = match variable {
        Variable::Rate => "Sweep over the rate",
        Variable::Session => "Sweep over churn",
        Variable::Nodes => "Sweep over the size of a local ring",
    };
    let mut sweep = Sweep {
        series: Series {
            curve: Curve::new(title, command, variable),
            out: arguments.out(),
        },
        interrupt,
        stopped,
        dev: None,
        has_findings: false,
    };
    // The figures of a point are read from the files of its run.
    let scratch = super::run::scratch_folder(sweep.series.out.as_deref())?;
    let point = |(place, value): (usize, &String)| {
        let scratch = || scratch.as_ref().map(|it| it.path().to_owned());
        arguments.point(variable, place, sweep.series.folder(value).or_else(scratch))
    };
    let points: Vec<_> = values
        .iter()
        .enumerate()
        .map(point)
        .collect::<Result<_, _>>()?;
    let error = sweep.measure_all(values.iter().zip(points).collect()).err();
    sweep.conclude(values.len(), error)
}

struct Sweep<'a> {
    series: Series,
    interrupt: &'a Arc<AtomicBool>,
    stopped: &'a Stopped,
    /// The local ring and its size. It serves all points that have that size.
    dev: Option<(u16, DevRing)>,
    /// Whether a run has found a fault, rather than failed as a whole.
    has_findings: bool,
}

impl Sweep<'_> {
    fn measure_all(&mut self, points: Vec<(&String, ChurnArgs)>) -> Result<(), RunError> {
        let (count, flag) = (points.len(), self.series.curve.variable.name());
        let mut targets = Vec::new();
        for (place, (value, arguments)) in points.into_iter().enumerate() {
            if self.interrupt.load(Ordering::Relaxed) {
                break;
            }
            let (is_quiet, length) = (arguments.load.quiet, arguments.load.length());
            if !is_quiet {
                say(format!("point {} of {count}: --{flag} {value}", place + 1));
            }
            self.await_whole(&arguments, &targets)?;
            let (Outcome { mut summary, .. }, review) = self.measure(arguments)?;
            let is_complete = length.is_some_and(|it| summary.wall_s >= it.as_secs_f64());
            let is_cut_off = !is_complete && self.interrupt.load(Ordering::Relaxed);
            // The signal may have come before the first request was due.
            summary
                .failure
                .take_if(|it| is_cut_off && it == NOTHING_SENT);
            self.judge(value, &summary);
            if !is_cut_off {
                let point = self.series.curve.point(value, &summary, &review);
                // The answer follows on standard output.
                let rows = self.series.curve.table([&point]).into_iter();
                rows.filter(|_| !is_quiet && place + 1 < count)
                    .for_each(say);
                self.series.add(point);
            }
            self.series.save()?;
            // The next point needs a ring that is whole again.
            if summary.failure.is_some() {
                break;
            }
            if Seen::of(&summary).is_some_and(|it| it.joins > 0) {
                self.dev = None;
            }
            targets = summary.targets;
        }
        Ok(())
    }

    fn measure(&mut self, arguments: ChurnArgs) -> Result<(Outcome, Review), RunError> {
        let (command, keep) = (self.series.curve.command.clone(), |outcome, review| {
            (outcome, review)
        });
        let arguments = match arguments.into_run() {
            Ok(mut arguments) => return run::run(&mut arguments, command, self.interrupt, keep),
            Err(arguments) => arguments,
        };
        if let Nodes::Dev(count, flags) = arguments.nodes()
            && self.dev.as_ref().is_none_or(|it| it.0 != count)
        {
            // The new ring gets the folder of the old one.
            self.dev = None;
            let ring = DevRing::start(count, &flags, arguments.timeout());
            self.dev = Some((count, ring.map_err(RunError::Ring)?));
        }
        let dev = self.dev.as_ref().map(|it| &it.1);
        churn::run_at(&arguments, dev, command, self.interrupt, self.stopped, keep)
    }

    /// A run counts for the verdict even if it was too short for a point.
    fn judge(&mut self, value: &str, summary: &Summary) {
        let (curve, verdict) = (&mut self.series.curve, Verdict::of(summary));
        let name = curve.variable.folder(value);
        curve.verdict.add(&name, &verdict);
        self.has_findings |= !verdict.faults.is_empty() && !summary.has_only_failed();
    }

    /// Waits until a deployed ring has as many nodes as before the first point. The generator has brought back
    /// its own ones, but others may have died by themselves.
    fn await_whole(&self, arguments: &ChurnArgs, targets: &[String]) -> Result<(), RunError> {
        let wanted = self
            .series
            .curve
            .points
            .first()
            .and_then(|it| it.nodes_at_start);
        let (Some(wanted), Nodes::Elsewhere(ring)) = (wanted, arguments.nodes()) else {
            return Ok(());
        };
        let plan = arguments.plan(targets, &ring.identity, Vec::new())?;
        let (limit, began) = (arguments.timeout().unwrap_or(BACK_MAX), Instant::now());
        for attempt in 0_u32.. {
            let nodes = survey::census(&plan).map_or(0, |it| it.nodes.len());
            let lack = format!("only {nodes} of {wanted} nodes are up");
            if nodes >= wanted as usize {
                break;
            } else if self.interrupt.load(Ordering::Relaxed) {
                return Err(RunError::Interrupted);
            } else if began.elapsed() > limit {
                return Err(RunError::Ring(io::Error::other(format!(
                    "{lack} after {limit:?} (see --timeout)"
                ))));
            } else if attempt == 0 {
                say(format!("waiting, because {lack}"));
            }
            thread::sleep(CENSUS_PAUSE);
        }
        Ok(())
    }

    fn conclude(mut self, planned: usize, error: Option<RunError>) -> Result<Conclusion, RunError> {
        let curve = &mut self.series.curve;
        let measured = curve.points.len();
        if measured == 0 && curve.verdict.faults.is_empty() {
            return Err(error.unwrap_or(RunError::Interrupted));
        }
        if measured < planned {
            let text = format!("only {measured} of {planned} points were measured");
            curve.verdict.reservations.insert(0, text);
        }
        let error = self.series.finish(error);
        Ok(Conclusion {
            closing: self.series.curve.closing(&self.series.curve.points),
            has_only_failures: !self.has_findings,
            error,
        })
    }
}

const CENSUS_PAUSE: Duration = Duration::from_secs(1);
