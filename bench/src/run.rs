//! Runs a scenario: starts its subjects, lets them take turns and writes the result.
//!
//! In every round each load runs on one subject after the other, so that the two sides of a ratio
//! are measured seconds apart. Every second round goes through the subjects backwards, so that none
//! is always first.

pub(crate) mod etcd;
pub mod failover;
pub mod forecast;
pub mod log_watch;
pub mod overlays;
pub mod smoke;
pub mod stall;
pub mod steps;
pub mod turn;
pub mod watch;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use harness::binaries::workspace_dir;
use harness::machine::Machine;
use loadgen::report::{SUMMARY_FILE, Summary};
use time::UtcDateTime;
use time::format_description::well_known::Rfc3339;

use crate::binaries::Binaries;
use crate::measure::{self, Figures, Measure};
use crate::process;
use crate::report;
use crate::report::result::{ResultFile, Rounds, SCHEMA};
use crate::run::steps::Steps;
use crate::run::turn::{Findings, Given, Turns};
use crate::scenario::{Cell, Load, Scenario, Subject, built_in};
use crate::subjects::subject::{self, Running};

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
    /// The command line, copied into the result.
    pub command: String,
}

impl RunOptions {
    fn parent(&self, binaries: &Binaries) -> PathBuf {
        match &self.out {
            Some(parent) => parent.clone(),
            None if binaries.revision().modified || binaries.target().is_none() => {
                binaries.results()
            }
            None => workspace_dir().join("results"),
        }
    }
}

/// Runs the scenario `name`, or the one in the file of that name. Returns the result and the folder
/// that holds it. Fails if a process fails or an answer is wrong.
pub fn scenario(name: &str, options: &RunOptions) -> Result<(ResultFile, PathBuf)> {
    if name == etcd::NAME {
        return etcd::run(options);
    }
    if name == failover::NAME {
        return failover::run(options);
    }
    let mut scenario = load_scenario(name)?;
    scenario.rounds = options.rounds.unwrap_or(scenario.rounds);
    scenario.seconds = options.seconds.unwrap_or(scenario.seconds);
    if let Some(build) = &options.beside {
        scenario.put_beside(build);
    }
    for subject in &mut scenario.subject {
        subject.build = subject.build.take().or_else(|| options.build.clone());
    }
    let binaries = Binaries::ready()?;
    let revision = binaries.revision();
    let started = UtcDateTime::now().truncate_to_second();
    let parent = options.parent(&binaries);
    // The work folder holds private keys and logs, which do not belong in a result.
    let work = work_folder(&binaries, &parent, "run-")?;
    let files = work.path().join("runs");
    let rounds = Round::all(&scenario, &binaries, work.path(), &files);
    let rounds = match rounds {
        Ok(rounds) => rounds,
        Err(error) => return Err(error.context(kept(work))),
    };
    let date = started.date().to_string();
    let folder = revision.new_folder(&parent, &date, &scenario.name)?;
    if let Some(raw) = options.raw.as_ref().filter(|_| files.exists()) {
        let folder = folder.file_name().unwrap_or_default();
        copy_folder(&files, &raw.join(folder))?;
    }
    let mut result = ResultFile {
        schema: SCHEMA,
        name: scenario.name.clone(),
        about: scenario.about.clone(),
        command: options.command.clone(),
        started: started.format(&Rfc3339)?,
        revision,
        build: options.build.clone(),
        machine: Machine::here(),
        measurements: rounds.measurements(),
        goals: rounds.outcomes(&scenario),
        notes: rounds.notes().to_vec(),
        subjects: rounds.subjects().to_vec(),
        skipped: rounds.skipped(),
        hops: Vec::new(),
    };
    let turns = |cell: &Cell| {
        let folders = (1..=scenario.rounds).map(|round| files.join(cell.folder(round)));
        folders.collect()
    };
    report::histograms::keep(&mut result, turns, &folder)?;
    report::write(&result, &files, &folder)?;
    Ok((result, folder))
}

/// Names of the built-in scenarios.
pub fn stored() -> Result<Vec<String>> {
    Ok(built_in::names())
}

/// The state of a running scenario.
struct Round<'a> {
    turns: Turns<'a>,
    work: &'a Path,
    files: &'a Path,
    running: BTreeMap<&'a str, Running>,
    starts: u32,
    taken: u64,
    rounds: Rounds,
}

impl<'a> Round<'a> {
    fn all(
        scenario: &'a Scenario,
        binaries: &'a Binaries,
        work: &'a Path,
        files: &'a Path,
    ) -> Result<Rounds> {
        let mut round = Self {
            turns: Turns { binaries, scenario },
            work,
            files,
            running: BTreeMap::new(),
            starts: 0,
            taken: 0,
            rounds: Rounds::default(),
        };
        let per_round = scenario
            .load
            .iter()
            .map(|load| scenario.subjects_of(load).count());
        let turns = per_round.sum::<usize>() as u64 * u64::from(scenario.rounds);
        let steps = Steps::new(turns + scenario.subject.len() as u64);
        for subject in &scenario.subject {
            if let Some(reason) = subject::absence(subject) {
                steps.next(format!("left out: {reason}"));
                round.rounds.skip(&subject.name, reason);
            }
        }
        for subject in scenario.subject.iter().filter(|subject| !subject.fresh) {
            if round.rounds.is_skipped(&subject.name) {
                continue;
            }
            steps.next(format!("start {}", subject.name));
            let running = round.start(subject)?;
            round.prepare(subject, &running)?;
            round.running.insert(&subject.name, running);
        }
        for number in 1..=scenario.rounds {
            round.one(number, &steps)?;
        }
        for (name, running) in std::mem::take(&mut round.running) {
            running.stop().with_context(|| format!("stop {name}"))?;
        }
        Ok(round.rounds)
    }

    fn one(&mut self, number: u32, steps: &Steps) -> Result<()> {
        let scenario = self.turns.scenario;
        let mut found_before: BTreeMap<Cell, Figures> = BTreeMap::new();
        for load in &scenario.load {
            let mut subjects: Vec<&'a Subject> = scenario.subjects_of(load).collect();
            subjects.retain(|subject| !self.rounds.is_skipped(&subject.name));
            if number.is_multiple_of(2) {
                subjects.reverse();
            }
            for subject in subjects {
                let cell = Cell {
                    subject: subject.name.clone(),
                    load: load.name.clone(),
                };
                steps.next(format!("round {number}: {} at {}", subject.name, load.name));
                let folder = self.files.join(cell.folder(number));
                self.taken += 1;
                let given = Given {
                    turn: self.taken,
                    rate: rate_of(&cell, load, &found_before)?,
                    batch: batch_of(load, &found_before)?,
                };
                let turn = self.turn(subject, load, given, &folder);
                let found = turn.with_context(|| format!("{} at {}", subject.name, load.name))?;
                self.rounds.add(&cell, &found.figures);
                self.add_kinds(&cell, &folder)?;
                found_before.insert(cell.clone(), found.figures);
                for reason in found.limits {
                    self.rounds.note(&cell, number, reason);
                }
            }
        }
        Ok(())
    }

    /// Adds the percentiles of those kinds of request that goals name.
    fn add_kinds(&mut self, cell: &Cell, folder: &Path) -> Result<()> {
        for (part, kind) in self.turns.scenario.kinds_of(cell) {
            let summary = Summary::read(&folder.join(SUMMARY_FILE))?;
            if let Some(found) = summary.operations.iter().find(|it| it.kind == kind) {
                self.rounds.add(part, &measure::percentiles(&found.latency));
            }
        }
        Ok(())
    }

    fn turn(
        &mut self,
        subject: &'a Subject,
        load: &Load,
        given: Given,
        files: &Path,
    ) -> Result<Findings> {
        if let Some(running) = self.running.get_mut(subject.name.as_str()) {
            return self.turns.take(running, load, given, files);
        }
        let mut running = self.start(subject)?;
        if load.is_preloaded() {
            self.write_keys(subject, &running, load)?;
        }
        let mut found = self.turns.take(&mut running, load, given, files)?;
        match (running.stop(), load.flood) {
            // A node that the flood has broken may not stop gracefully either. Record this as a
            // finding.
            (Err(error), Some(_)) => found.limits.push(format!("{error:#}")),
            (stopped, _) => stopped?,
        }
        self.clear(subject)?;
        Ok(found)
    }

    fn start(&mut self, subject: &Subject) -> Result<Running> {
        self.starts += 1;
        let folder = self.folder_of(subject);
        let core = self.turns.scenario.server_core;
        let running = Running::start(self.turns.binaries, &folder, subject, core)
            .with_context(|| format!("start {}", subject.name))?;
        self.rounds.describe(running.about());
        Ok(running)
    }

    /// The folder of the subject's last start.
    fn folder_of(&self, subject: &Subject) -> PathBuf {
        self.work.join(format!("{}-{}", subject.name, self.starts))
    }

    /// Removes the files of a stopped subject, because the logs of many turns would fill the disk.
    fn clear(&self, subject: &Subject) -> Result<()> {
        Ok(fs::remove_dir_all(self.folder_of(subject))?)
    }

    /// Writes the keys that the loads of `subject` read, each set of keys once.
    fn prepare(&self, subject: &Subject, running: &Running) -> Result<()> {
        let scenario = self.turns.scenario;
        let mut written = Vec::new();
        for load in &scenario.load {
            let taken = scenario
                .subjects_of(load)
                .any(|other| other.name == subject.name);
            let keys = (load.keys, load.value_bytes);
            if !taken || !load.is_preloaded() || written.contains(&keys) {
                continue;
            }
            self.write_keys(subject, running, load)?;
            written.push(keys);
        }
        Ok(())
    }

    fn write_keys(&self, subject: &Subject, running: &Running, load: &Load) -> Result<()> {
        if !subject.kind.has_store() {
            return Ok(());
        }
        let folder = format!("preload-{}-{}", subject.name, load.name);
        self.turns
            .preload(running, load, &self.work.join(folder))
            .with_context(|| format!("preload of {}", subject.name))
    }
}

/// The rate of an open loop: fixed, or from the rate that another load reached in this round.
fn rate_of(cell: &Cell, load: &Load, found: &BTreeMap<Cell, Figures>) -> Result<Option<f64>> {
    let Some((other, times)) = load.relative_rate() else {
        return Ok(load.rate);
    };
    let other_cell = Cell {
        subject: cell.subject.clone(),
        load: other.clone(),
    };
    let figures = found.get(&other_cell);
    let reached = figures.and_then(|figures| figures.get(&Measure::Rate));
    ensure!(
        reached.is_some(),
        "load {other} must come before {}",
        load.name
    );
    Ok(reached.map(|rate| rate * times))
}

/// Records in a batch of a disk load: fixed, or the mean of another cell in this round.
fn batch_of(load: &Load, found: &BTreeMap<Cell, Figures>) -> Result<Option<u32>> {
    let Some(other) = &load.batch_of else {
        return Ok(load.batch);
    };
    let figures = found.get(other);
    let mean = figures.and_then(|figures| figures.get(&Measure::RecordsPerBatch));
    let Some(mean) = mean else {
        bail!(
            "{} reported no batch size before {}",
            String::from(other.clone()),
            load.name
        );
    };
    Ok(Some(mean.round().max(1.0) as u32))
}

/// Creates a folder for private keys, data and logs of processes; dropping it removes it. It lies
/// in the build's target folder, because that is on a disk and a temporary folder often is not.
/// An installed `bench` has no target folder and uses `results`, the parent of its result.
pub(crate) fn work_folder(
    binaries: &Binaries,
    results: &Path,
    prefix: &str,
) -> Result<tempfile::TempDir> {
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

    #[test]
    fn half_of_is_rate_of_times_a_half() {
        let load: Load = toml::from_str("name = 'tail'\nhalf_of = 'max'").unwrap();
        assert_eq!(load.relative_rate(), Some((&"max".to_owned(), 0.5)));
    }

    #[test]
    fn rate_of_needs_the_other_load_first() {
        let load = "name = \"tail\"\nrate_of = \"max\"\nrate_times = 0.5";
        let load: Load = toml::from_str(load).unwrap();
        let cell = |name: &str| Cell::try_from(name.to_owned()).unwrap();
        assert!(rate_of(&cell("node/tail"), &load, &BTreeMap::new()).is_err());
        let at = |rate| Figures::from([(Measure::Rate, rate)]);
        let found = BTreeMap::from([(cell("node/max"), at(9_000.0)), (cell("echo/max"), at(1.0))]);
        let rate = rate_of(&cell("node/tail"), &load, &found).unwrap();
        assert_eq!(rate, Some(4_500.0));
    }

    #[test]
    fn batches_are_as_large_as_those_before_on_average() {
        let load: Load = toml::from_str("name = \"raw\"\nbatch_of = \"node/put\"").unwrap();
        assert!(batch_of(&load, &BTreeMap::new()).is_err());
        let cell = Cell::try_from("node/put".to_owned()).unwrap();
        let of = |mean| {
            let figures = Figures::from([(Measure::RecordsPerBatch, mean)]);
            batch_of(&load, &BTreeMap::from([(cell.clone(), figures)])).unwrap()
        };
        assert_eq!((of(0.2), of(36.6)), (Some(1), Some(37)));
    }
}
