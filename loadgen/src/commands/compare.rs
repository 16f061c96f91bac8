//! `loadgen compare`: compares the latencies of runs with those of the first one.

mod change;
mod page;
mod samples;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use latency::Time;
use reporting::conditions::differences;
use reporting::folder::{Folder, FolderError};
use reporting::outcomes::Outcomes;
use reporting::seen::Seen;
use reporting::{Churn, RingMode, Summary};
use thiserror::Error;

use change::Change;
use samples::{Figure, MEASURES, Samples};
use verdict::Verdict;

/// Prints as tables and one sentence for each verdict.
#[derive(Debug)]
pub(crate) struct Comparison {
    builds: Vec<Build>,
    /// Differences between the loads, which the operator has accepted.
    differences: Vec<String>,
    kinds: Vec<Kind>,
    /// The verdicts that the runs themselves have.
    runs: reporting::verdict::Verdict,
}

/// The runs of one build.
#[derive(Debug)]
struct Build {
    folders: Vec<PathBuf>,
    /// The routing, the mode and the churn of the runs.
    modes: BTreeSet<String>,
    /// Mean of the runs.
    rate_per_s: f64,
    /// Sum of the runs.
    errors: u64,
    /// The share of all requests that had no answer in time.
    failed_share: f64,
    /// The share of the time in which a target gave no answers. The failed requests may not show
    /// it: other targets take them over, or a closed loop hardly sends any.
    idle_share: f64,
    /// The mean number of hops for each way of routing.
    hops: BTreeMap<String, f64>,
    /// Whether the generator has limited one of the runs.
    is_limited: bool,
}

/// The comparison of one kind of request.
#[derive(Debug)]
struct Kind {
    name: String,
    /// The [`MEASURES`] of each build.
    times: Vec<[Time; MEASURES.len()]>,
    /// The changes from the first build to each other one.
    changes: Vec<[Change; MEASURES.len()]>,
    verdicts: Vec<Verdict>,
}

/// Why runs cannot be compared.
#[derive(Debug, Error)]
pub(crate) enum CompareError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error("the builds have different numbers of runs, but each turn needs a run of every build")]
    Turns,
    #[error(
        "the runs had different loads:\n  {}\nRepeat them with the same load, or add --anyway",
        .0.join("\n  ")
    )]
    Loads(Vec<String>),
    #[error("the runs have no kind of request in common")]
    Kinds,
}

/// A run that was read from its folder.
struct Run {
    path: PathBuf,
    summary: Summary,
    kinds: BTreeMap<String, [Figure; MEASURES.len()]>,
}

/// Compares builds. Each one is given by the folders of its runs.
///
/// # Errors
/// If a folder is not readable, or if the loads differ and `anyway` is false.
pub(crate) fn compare(builds: &[Vec<PathBuf>], anyway: bool) -> Result<Comparison, CompareError> {
    if builds.iter().any(|build| build.len() != builds[0].len()) {
        return Err(CompareError::Turns);
    }
    let read = |build: &Vec<PathBuf>| build.iter().map(|path| Run::read(path)).collect();
    let builds: Vec<Vec<Run>> = builds.iter().map(read).collect::<Result<_, _>>()?;
    let first = &builds[0][0];
    // A build at rest is the baseline for those under churn, which all need the same course.
    let churn = builds.iter().flatten().find_map(Run::planned_churn);
    let of_build = |runs: &Vec<Run>| {
        let churn = runs[0].planned_churn().and(churn).cloned();
        let wanted = Summary {
            churn,
            ..first.summary.clone()
        };
        Vec::from_iter(runs.iter().flat_map(|run| {
            let name = |difference| format!("{}: {difference}", run.path.display());
            differences(&wanted, &run.summary).into_iter().map(name)
        }))
    };
    let differences = Vec::from_iter(builds.iter().flat_map(of_build));
    if !differences.is_empty() && !anyway {
        return Err(CompareError::Loads(differences));
    }
    let is_shared = |kind: &&String| {
        builds
            .iter()
            .flatten()
            .all(|it| it.kinds.contains_key(*kind))
    };
    let shared: Vec<&String> = first.kinds.keys().filter(is_shared).collect();
    if shared.is_empty() {
        return Err(CompareError::Kinds);
    }
    let figures = |kind: &String, runs: &[Run]| runs.iter().map(|run| run.kinds[kind]).collect();
    let kinds = shared.iter().map(|kind| {
        let builds: Vec<Vec<_>> = builds.iter().map(|runs| figures(kind, runs)).collect();
        Kind::new(kind, &builds, shared.len())
    });
    let mut runs = reporting::verdict::Verdict::default();
    for run in builds.iter().flatten() {
        runs.add(
            &run.path.display().to_string(),
            &reporting::verdict::Verdict::of(&run.summary),
        );
    }
    Ok(Comparison {
        runs,
        kinds: kinds.collect(),
        differences,
        builds: builds.iter().map(|runs| Build::new(runs)).collect(),
    })
}

impl Comparison {
    /// Whether some build is worse than the first one: slower, or with more failures. `None` if the
    /// runs are too short to tell, or if both have only lower bounds.
    #[must_use]
    pub(crate) fn is_worse(&self) -> Option<bool> {
        let verdicts = || self.kinds.iter().flat_map(|kind| &kind.verdicts);
        let is_slower = verdicts().any(|verdict| verdict.is_worse() == Some(true));
        let is_worse = is_slower
            || self
                .builds
                .iter()
                .any(|build| !self.failures(build).is_empty());
        let is_known = is_worse || verdicts().all(|verdict| verdict.is_worse().is_some());
        is_known.then_some(is_worse)
    }

    /// The ways in which a build has failed clearly more than the first one.
    fn failures(&self, build: &Build) -> Vec<String> {
        let first = &self.builds[0];
        let shares = [
            (
                build.failed_share,
                first.failed_share,
                "of its requests failed",
            ),
            (
                build.idle_share,
                first.idle_share,
                "of its targets' time had no answers",
            ),
        ];
        let more = shares
            .into_iter()
            .filter(|(own, first, _)| *own > first + ERRORS_MORE);
        more.map(|(own, first, what)| {
            format!("{:.1} % {what} (A: {:.1} %)", own * 100.0, first * 100.0)
        })
        .collect()
    }
}

impl Run {
    fn planned_churn(&self) -> Option<&Churn> {
        self.summary.churn.as_ref().filter(|it| it.is_planned())
    }

    fn read(path: &Path) -> Result<Self, FolderError> {
        let folder = Folder::with_kinds(path)?;
        let seconds = folder.summary.intervals.len().max(1);
        let part_s = seconds.div_ceil(PARTS_MAX);
        let parts = seconds.div_ceil(part_s);
        let operations = folder.summary.operations.iter();
        let mut kinds: BTreeMap<String, Option<Samples>> =
            operations.map(|it| (it.kind.clone(), None)).collect();
        for logged in folder.histograms() {
            let logged = logged?;
            if let Some(samples) = logged.tag.and_then(|tag| kinds.get_mut(&tag)) {
                let part = logged.start.as_secs() as usize / part_s;
                let samples = samples.get_or_insert_with(|| Samples::new(parts));
                samples.add(part.min(parts - 1), &logged.histogram);
            }
        }
        let kinds = folder.summary.operations.iter().filter_map(|operation| {
            let mut figures = kinds.remove(&operation.kind)??.figures();
            let latency = folder.summary.figures_of(operation);
            for (figure, (_, quantile)) in figures.iter_mut().zip(MEASURES) {
                figure.is_lower_bound = latency.is_lower_bound(quantile);
            }
            Some((operation.kind.clone(), figures))
        });
        Ok(Self {
            kinds: kinds.collect(),
            path: folder.path,
            summary: folder.summary,
        })
    }
}

impl Build {
    fn new(runs: &[Run]) -> Self {
        let rates = runs
            .iter()
            .filter_map(|run| run.summary.metric("throughput"));
        let errors: u64 = runs.iter().map(|run| run.summary.errors_total()).sum();
        let mean = |of: fn(&Summary) -> f64| {
            runs.iter().map(|run| of(&run.summary)).sum::<f64>() / runs.len() as f64
        };
        let mut hops = BTreeMap::<String, (f64, f64)>::new();
        for way in runs.iter().flat_map(|run| &run.summary.hops) {
            let (sum, count) = hops.entry(way.way.clone()).or_default();
            *sum += way.rpcs_mean * way.count() as f64;
            *count += way.count() as f64;
        }
        Self {
            folders: runs.iter().map(|run| run.path.clone()).collect(),
            modes: runs
                .iter()
                .filter_map(|run| RingMode::line(&run.summary))
                .chain(
                    runs.iter()
                        .filter_map(|run| Some(format!("churn: {}", run.planned_churn()?.course))),
                )
                .chain(
                    runs.iter()
                        .filter_map(|run| Some(Seen::of(&run.summary)?.to_string())),
                )
                .collect(),
            rate_per_s: rates.sum::<f64>() / runs.len() as f64,
            errors,
            failed_share: mean(|summary| Outcomes::of(summary).failed_share()),
            idle_share: mean(idle_share),
            hops: hops
                .into_iter()
                .map(|(way, (sum, count))| (way, sum / count))
                .collect(),
            is_limited: runs.iter().any(|run| run.summary.bottleneck.limited),
        }
    }
}

/// The share of the time in which a target was out of reach, as a mean over the targets. In a closed
/// loop, it is at least the share of the seconds without any answer.
fn idle_share(summary: &Summary) -> f64 {
    let outages_s = summary
        .outages
        .iter()
        .fold(0.0, |sum, it| sum + it.length_s);
    let is_closed = summary.workload.rate_per_s.is_none();
    let silent = summary
        .intervals
        .iter()
        .filter(|it| is_closed && it.completed == 0);
    // The wait for the last answers may add seconds after the end.
    let measured = silent.map(|it| it.length_s.min(summary.wall_s - it.start_s).max(0.0));
    let silent_s = measured.fold(0.0, |sum, length_s| sum + length_s);
    (outages_s / summary.targets.len().max(1) as f64).max(silent_s) / summary.wall_s
}

impl Kind {
    /// Compares the figures that each build has in each of its runs. `judged` is the number of
    /// kinds in the comparison.
    fn new(name: &str, builds: &[Vec<[Figure; MEASURES.len()]>], judged: usize) -> Self {
        let column = |runs: &[[Figure; MEASURES.len()]], at: usize| -> Vec<Figure> {
            runs.iter().map(|figures| figures[at]).collect()
        };
        // The geometric mean of the runs, because the ratio is one of geometric means, too.
        let mean = |runs: &Vec<_>, at| {
            let figures = column(runs, at);
            let logs = figures.iter().map(|figure| figure.log_ns);
            Time {
                us: (logs.sum::<f64>() / runs.len() as f64).exp() / 1e3,
                is_lower_bound: figures.iter().any(|figure| figure.is_lower_bound),
            }
        };
        let change =
            |runs: &Vec<_>, at| Change::between(&column(&builds[0], at), &column(runs, at));
        let others = builds[1..].iter();
        let changes: Vec<_> = others
            .map(|runs| std::array::from_fn(|at| change(runs, at)))
            .collect();
        Self {
            name: name.to_owned(),
            times: builds
                .iter()
                .map(|runs| std::array::from_fn(|at| mean(runs, at)))
                .collect(),
            verdicts: changes.iter().map(|it| Verdict::of(it, judged)).collect(),
            changes,
        }
    }
}

/// Longer runs are cut into parts of several seconds, which bounds the time of the bootstrap.
const PARTS_MAX: usize = 60;

/// A build is worse if so many more of its requests have failed, as a share.
const ERRORS_MORE: f64 = 0.01;

#[cfg(test)]
mod tests;
