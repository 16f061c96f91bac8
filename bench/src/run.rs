//! Runs a scenario: starts its subjects, lets them take turns and writes the result.

mod benchmarked;
mod clients;
pub(crate) mod etcd;
pub(crate) mod failover;
mod forecast;
pub(crate) mod log_watch;
mod meter;
pub mod overlays;
mod round;
mod shard_time;
pub mod smoke;
mod span;
mod stall;
mod steps;
mod turn;
mod volume_writes;
mod wakes;
mod watch;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use harness::binaries::workspace_dir;
use harness::machine::Machine;
use time::UtcDateTime;

pub use self::clients::Client;
use self::round::{Plan, Round};
use crate::binaries::Binaries;
use crate::process;
use crate::report;
use crate::report::result::{ResultFile, Rounds};
use crate::scenario::{Cell, Scenario, built_in};

/// Changes to a scenario from the command line.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RunOptions {
    /// Parent of the result's folder. The default is `results/` of the sources, or `target/bench`
    /// if they have uncommitted changes. An installed `bench` uses `bench-results`.
    pub out: Option<PathBuf>,
    /// Folder for the load generator's files of every turn; `None` discards them.
    pub raw: Option<PathBuf>,
    /// Replaces the scenario's number of rounds.
    pub rounds: Option<u32>,
    /// Replaces the scenario's length of a turn.
    pub seconds: Option<f64>,
    /// Folder of the `chordite` that rings run unless they name their own; `None`: this build.
    pub build: Option<PathBuf>,
    /// Folder of another build that every ring is compared with.
    pub beside: Option<PathBuf>,
    pub client: Client,
    /// Names of the loads and subjects that run; empty: all. The result of a part does not go to
    /// `results/` unless `out` says so.
    pub only: Vec<String>,
    /// The command line, copied into the result.
    pub command: String,
}

impl RunOptions {
    /// Whether the whole scenario runs, with its own clients.
    fn is_whole(&self) -> bool {
        self.client == Client::default() && self.only.is_empty()
    }

    fn parent(&self, binaries: &Binaries) -> PathBuf {
        match &self.out {
            Some(parent) => parent.clone(),
            None if binaries.revision().modified
                || binaries.target().is_none()
                || !self.only.is_empty() =>
            {
                binaries.results()
            }
            None => workspace_dir().join("results"),
        }
    }
}

/// Runs the scenario `name`, or the one in the file of that name. Returns the result and the folder
/// that holds it. Fails if a process fails or an answer is wrong.
pub fn scenario(name: &str, options: &RunOptions) -> Result<(ResultFile, PathBuf)> {
    ensure!(
        ![etcd::NAME, failover::NAME].contains(&name) || options.is_whole(),
        "{name} takes neither --client nor --only"
    );
    if name == etcd::NAME {
        return etcd::run(options);
    }
    if name == failover::NAME {
        return failover::run(options);
    }
    let mut rounds = Rounds::default();
    let plan = plan(name, options, &mut rounds)?;
    let scenario = &plan.scenario;
    let binaries = Binaries::ready()?;
    let revision = binaries.revision();
    let started = UtcDateTime::now();
    let parent = options.parent(&binaries);
    // The work folder holds private keys and logs, which do not belong in a result.
    let work = work_folder(&binaries, &parent, "run-")?;
    let files = work.path().join("runs");
    let rounds = match Round::all(&plan, rounds, &binaries, work.path(), &files) {
        Ok(rounds) => rounds,
        Err(error) => return Err(error.context(kept(work))),
    };
    let date = started.date().to_string();
    let folder = revision.new_folder(&parent, &date, &scenario.name)?;
    if let Some(raw) = options.raw.as_ref().filter(|_| files.exists()) {
        let folder = folder.file_name().unwrap_or_default();
        copy_folder(&files, &raw.join(folder))?;
    }
    let head = (&*scenario.name, &*scenario.about, &*scenario.goal);
    let mut result = ResultFile::new(head, options, started, revision, rounds)?;
    let turns = |cell: &Cell| {
        let folders = (1..=scenario.rounds).map(|round| files.join(cell.folder(round)));
        folders.collect()
    };
    report::histograms::keep(&mut result, turns, &folder)?;
    report::write(&result, &files, &folder)?;
    Ok((result, folder))
}

/// Reads a scenario and applies the command line. Tells `rounds` the clients of the loads.
fn plan(name: &str, options: &RunOptions, rounds: &mut Rounds) -> Result<Plan> {
    let mut scenario = load_scenario(name)?;
    if !options.only.is_empty() {
        scenario.keep_only(&options.only).context("--only")?;
        ensure!(
            !scenario.load.is_empty(),
            "--only: none of these subjects takes one of these loads"
        );
    }
    scenario.rounds = options.rounds.unwrap_or(scenario.rounds);
    scenario.seconds = options.seconds.unwrap_or(scenario.seconds);
    scenario.fit_to_cores(Machine::here().cores);
    if let Some(build) = &options.beside {
        scenario.put_beside(build);
    }
    for Cell { subject, .. } in scenario.absent_twins() {
        rounds.skip(subject, format!("{subject} needs --beside"));
    }
    for subject in &mut scenario.subject {
        subject.build = subject.build.take().or_else(|| options.build.clone());
    }
    Ok(Plan {
        benchmarked: clients::benchmarked_loads(&scenario, options.client, rounds)?,
        scenario,
    })
}

/// Creates a folder for private keys, data and logs of processes; dropping it removes it. It lies
/// in the build's target folder, because that is on a disk and a temporary folder often is not.
/// An installed `bench` has no target folder and uses `results`, the parent of its result.
fn work_folder(binaries: &Binaries, results: &Path, prefix: &str) -> Result<tempfile::TempDir> {
    let parent = match binaries.target() {
        Some(target) => target.join("bench-work"),
        None => std::path::absolute(results)?,
    };
    let folder = fs::create_dir_all(&parent)
        .and_then(|()| tempfile::Builder::new().prefix(prefix).tempdir_in(&parent))
        .with_context(|| format!("cannot write to {}", parent.display()))?;
    process::clean_up_after(&binaries.bench, folder.path())?;
    Ok(folder)
}

pub(crate) fn load_scenario(name: &str) -> Result<Scenario> {
    let text = match built_in::text(name) {
        Some(text) => text.to_owned(),
        None => input::text(&scenario_file(name)).with_context(|| {
            let names = built_in::names().join(", ");
            format!("cannot read scenario {name} (available: {names}, etcd, failover, overlays)")
        })?,
    };
    Scenario::parse(&text).with_context(|| name.to_owned())
}

/// A plain name that is not built in may still be a new file of a checkout.
fn scenario_file(name: &str) -> PathBuf {
    let is_toml = name.to_ascii_lowercase().ends_with(".toml");
    match is_toml || name.contains('/') {
        true => PathBuf::from(name),
        false => workspace_dir().join(format!("bench/scenarios/{name}.toml")),
    }
}

/// Copies the subfolders of `from` with their files.
fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    for run in fs::read_dir(from)? {
        let run = run?;
        let target = to.join(run.file_name());
        fs::create_dir_all(&target)?;
        for file in fs::read_dir(run.path())? {
            let file = file?;
            fs::copy(file.path(), target.join(file.file_name()))?;
        }
    }
    Ok(())
}

/// Keeps the work folder after a failure, because its logs may explain the failure. Returns a note
/// that says where they are.
pub(crate) fn kept(work: tempfile::TempDir) -> String {
    // The cleaner process keeps a folder with this file. If the file cannot be written, only the
    // logs are lost.
    let _ = fs::write(work.path().join(process::KEEP_FILE), "");
    format!("logs of all processes are in {}", work.keep().display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_a_file_whatever_its_ending() {
        for path in ["a.toml", "A.TOML", "./a.txt", "/dev/stdin"] {
            assert_eq!(scenario_file(path), Path::new(path));
        }
    }
}
