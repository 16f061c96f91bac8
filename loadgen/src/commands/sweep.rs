//! `loadgen sweep`: runs for each rate, session, size or setting of the ring, and a curve through them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use driver::console::say;
use driver::protocol::dialect::SetupError;
use driver::run::digest::NOTHING_SENT;
use driver::run::{Outcome, RunError, survey};
use reporting::Summary;
use reporting::curve::{Curve, Variable};
use reporting::review::Review;
use reporting::verdict::Verdict;
use tempfile::TempDir;

use super::churn;
use super::cli::sweep::{Step, SweepArgs, flag};
use super::cli::{ChurnArgs, Nodes};
use super::fleet::dev_ring::{DevPlan, DevRing};
use super::fleet::{BACK_MAX, Fleet, Stopped};
use super::run;
use super::series::{Conclusion, Series};

/// Meanwhile `stopped` has the nodes that would stay down if the process ended.
pub(crate) fn sweep(
    arguments: &SweepArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
    stopped: &Stopped,
) -> Result<Conclusion, RunError> {
    // The figures of a point are read from the files of its run.
    let out = arguments.out();
    let scratch = run::scratch_folder(out.as_deref())?;
    let folder = out.as_deref().or(scratch.as_ref().map(TempDir::path));
    let (variable, steps) = arguments.steps(folder.expect("one of them exists"))?;
    check(&variable, &steps)?;
    let title = match &variable {
        Variable::Rate => "Sweep over the rate".to_owned(),
        Variable::Session => "Sweep over churn".to_owned(),
        Variable::Nodes => "Sweep over the size of a local ring".to_owned(),
        Variable::Setting { key, .. } => format!("Sweep over {key}"),
    };
    let mut sweep = Sweep {
        series: Series::new(Curve::new(&title, command, variable), out)?,
        interrupt,
        stopped,
        dev: None,
        has_findings: false,
    };
    let planned = steps.len();
    let error = sweep.measure_all(steps).err();
    sweep.conclude(planned, error)
}

/// Finds a wrong value before the first run, which may be hours before its own.
fn check(variable: &Variable, steps: &[Step]) -> Result<(), SetupError> {
    let mut values = BTreeSet::new();
    for Step {
        value, arguments, ..
    } in steps.iter().filter(|it| values.insert(&it.value))
    {
        let wrong = |why: String| SetupError(format!("with {}: {why}", flag(variable, value)));
        churn::check(arguments).map_err(|it| wrong(it.0))?;
        if let Nodes::Dev(ring) = arguments.nodes() {
            ring.check().map_err(|it| wrong(it.to_string()))?;
        }
    }
    Ok(())
}

struct Sweep<'a> {
    series: Series,
    interrupt: &'a Arc<AtomicBool>,
    stopped: &'a Stopped,
    /// The local ring. It serves the next point too, if that would get the same one.
    dev: Option<DevRing>,
    /// Whether a run has found a fault, rather than failed as a whole.
    has_findings: bool,
}

impl Sweep<'_> {
    fn measure_all(&mut self, steps: Vec<Step>) -> Result<(), RunError> {
        let (count, mut targets) = (steps.len(), Vec::new());
        for (
            place,
            Step {
                value,
                name,
                arguments,
            },
        ) in steps.into_iter().enumerate()
        {
            if self.interrupt.load(Ordering::Relaxed) {
                break;
            }
            let (is_quiet, length) = (arguments.load.quiet, arguments.load.length());
            if !is_quiet {
                let flag = flag(&self.series.curve.variable, &value);
                say(format!("point {} of {count}: {flag}", place + 1));
            }
            self.await_whole(&arguments, &targets)?;
            let (Outcome { mut summary, .. }, review) = self.measure(arguments)?;
            let is_complete = length.is_some_and(|it| summary.wall_s >= it.as_secs_f64());
            let is_cut_off = !is_complete && self.interrupt.load(Ordering::Relaxed);
            // The signal may have come before the first request was due.
            summary
                .failure
                .take_if(|it| is_cut_off && it == NOTHING_SENT);
            self.judge(&name, &summary);
            if !is_cut_off {
                let mut point = self.series.curve.point(&value, &summary, &review);
                point.folder = name;
                let caution = self.dev.as_ref().and_then(DevRing::caution);
                point.cautions.extend(caution.map(str::to_owned));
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
            // A node may also have joined after the measured part.
            let mut events = summary.churn.iter().flat_map(|it| &it.events);
            if events.any(|it| it.what == "join") {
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
        if let Nodes::Dev(plan) = arguments.nodes()
            && self.dev.as_ref().is_none_or(|it| it.plan != plan)
        {
            // The new ring gets the folder of the old one.
            self.dev = None;
            self.dev = Some(start_ring(plan, arguments.timeout())?);
        }
        let dev = self.dev.as_ref();
        churn::run_at(&arguments, dev, command, self.interrupt, self.stopped, keep)
    }

    /// A run counts for the verdict even if it was too short for a point.
    fn judge(&mut self, name: &str, summary: &Summary) {
        let verdict = Verdict::of(summary);
        self.series.curve.verdict.add(name, &verdict);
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

/// Waits until the new ring has all its copies, because that work would count as a cost of its first point.
fn start_ring(plan: DevPlan, limit: Option<Duration>) -> Result<DevRing, RunError> {
    let ring = DevRing::start(plan, limit).map_err(RunError::Ring)?;
    let settle = async {
        let fleet = Fleet::find(ring.page, Stopped::default()).await?;
        Arc::new(fleet).bring_back(limit).await
    };
    run::runtime()?.block_on(settle).map_err(RunError::Ring)?;
    Ok(ring)
}

const CENSUS_PAUSE: Duration = Duration::from_secs(1);
