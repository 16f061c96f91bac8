//! `loadgen compare`: compares the latencies of runs with those of the first one.

mod change;
mod page;
mod samples;
mod verdict;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::report::RingMode;
use crate::report::Summary;
use crate::report::conditions::differences;
use crate::report::folder::{Folder, FolderError};
use change::Change;
use samples::{Figure, MEASURES, Samples};
use verdict::Verdict;

/// Prints as tables and one sentence for each verdict.
#[derive(Debug)]
pub struct Comparison {
    builds: Vec<Build>,
    /// Differences between the loads, which the operator has accepted.
    differences: Vec<String>,
    kinds: Vec<Kind>,
}

/// The runs of one build.
#[derive(Debug)]
struct Build {
    folders: Vec<PathBuf>,
    /// The routing and mode of the runs.
    modes: BTreeSet<String>,
    /// Mean of the runs.
    rate_per_s: f64,
    /// Sum of the runs.
    errors: u64,
    /// The errors as a share of all requests.
    error_share: f64,
    /// Whether the generator has limited one of the runs.
    is_limited: bool,
}

/// The comparison of one kind of request.
#[derive(Debug)]
struct Kind {
    name: String,
    /// The [`MEASURES`] of each build in microseconds.
    us: Vec<[f64; MEASURES.len()]>,
    /// The changes from the first build to each other one.
    changes: Vec<[Change; MEASURES.len()]>,
    verdicts: Vec<Verdict>,
}

/// Why runs cannot be compared.
#[derive(Debug, Error)]
pub enum CompareError {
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
pub fn compare(builds: &[Vec<PathBuf>], anyway: bool) -> Result<Comparison, CompareError> {
    if builds.iter().any(|build| build.len() != builds[0].len()) {
        return Err(CompareError::Turns);
    }
    let read = |build: &Vec<PathBuf>| build.iter().map(|path| Run::read(path)).collect();
    let builds: Vec<Vec<Run>> = builds.iter().map(read).collect::<Result<_, _>>()?;
    let first = &builds[0][0];
    let differences: Vec<String> = builds
        .iter()
        .flatten()
        .flat_map(|run| {
            let found = differences(&first.summary, &run.summary);
            let name = |difference| format!("{}: {difference}", run.path.display());
            found.into_iter().map(name)
        })
        .collect();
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
    Ok(Comparison {
        kinds: kinds.collect(),
        differences,
        builds: builds.iter().map(|runs| Build::new(runs)).collect(),
    })
}

impl Comparison {
    /// Whether some build is worse than the first one: slower, or with more errors. `None` if the
    /// runs are too short to tell.
    #[must_use]
    pub fn is_worse(&self) -> Option<bool> {
        let verdicts = || self.kinds.iter().flat_map(|kind| &kind.verdicts);
        let is_slower = verdicts().any(|verdict| matches!(verdict, Verdict::Slower(_)));
        let is_worse = is_slower || self.builds.iter().any(|build| self.fails_more(build));
        let is_known = is_worse || !verdicts().any(|verdict| *verdict == Verdict::Unknown);
        is_known.then_some(is_worse)
    }

    /// Whether a build has clearly more errors than the first one.
    fn fails_more(&self, build: &Build) -> bool {
        build.error_share > self.builds[0].error_share + ERRORS_MORE
    }
}

impl Run {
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
        let kinds = kinds.into_iter();
        let kinds = kinds.filter_map(|(kind, samples)| Some((kind, samples?.figures())));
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
        let requests: u64 = runs.iter().map(|run| run.summary.counts.intended).sum();
        Self {
            folders: runs.iter().map(|run| run.path.clone()).collect(),
            modes: runs
                .iter()
                .filter_map(|run| RingMode::line(&run.summary))
                .collect(),
            rate_per_s: rates.sum::<f64>() / runs.len() as f64,
            errors,
            error_share: errors as f64 / requests.max(1) as f64,
            is_limited: runs.iter().any(|run| run.summary.bottleneck.limited),
        }
    }
}

impl Kind {
    /// Compares the figures that each build has in each of its runs. `judged` is the number of
    /// kinds in the comparison.
    fn new(name: &str, builds: &[Vec<[Figure; MEASURES.len()]>], judged: usize) -> Self {
        let column = |runs: &[[Figure; MEASURES.len()]], at: usize| -> Vec<Figure> {
            runs.iter().map(|figures| figures[at]).collect()
        };
        // The geometric mean of the runs, because the ratio is one of geometric means, too.
        let mean_us = |runs: &Vec<_>, at| {
            let logs = column(runs, at).into_iter().map(|figure| figure.log_ns);
            (logs.sum::<f64>() / runs.len() as f64).exp() / 1e3
        };
        let change =
            |runs: &Vec<_>, at| Change::between(&column(&builds[0], at), &column(runs, at));
        let others = builds[1..].iter();
        let changes: Vec<_> = others
            .map(|runs| std::array::from_fn(|at| change(runs, at)))
            .collect();
        Self {
            name: name.to_owned(),
            us: builds
                .iter()
                .map(|runs| std::array::from_fn(|at| mean_us(runs, at)))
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
