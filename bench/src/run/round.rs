//! Starts the subjects of a scenario, and lets them take their turns round by round.
//!
//! In every round each load runs on one subject after the other, so that the two sides of a ratio
//! are measured seconds apart. Every second round goes through the subjects backwards, so that none
//! is always first.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::machine::Machine;
use reporting::{SUMMARY_FILE, Summary};

use super::benchmarked::Benchmarked;
use super::meter::Meter;
use super::steps::Steps;
use super::turn::{Findings, Given, Turns};
use super::{shard_time, volume_writes, wakes};
use crate::binaries::Binaries;
use crate::measure::{self, Figures, Measure};
use crate::report::costs::{Cost, Counts, Threads};
use crate::report::result::Rounds;
use crate::scenario::{Cell, FRAMES, Load, LoadKind, Protocol, Scenario, Subject, WRITTEN};
use crate::subjects::subject::{self, Running};

/// A scenario with all that the command line has decided.
pub(super) struct Plan {
    pub(super) scenario: Scenario,
    /// The names of the loads that `valkey-benchmark` sends.
    pub(super) benchmarked: BTreeSet<String>,
}

/// The state of a running scenario.
pub(super) struct Round<'a> {
    plan: &'a Plan,
    turns: Turns<'a>,
    work: &'a Path,
    files: &'a Path,
    running: BTreeMap<&'a str, Running>,
    starts: u32,
    taken: u64,
    rounds: Rounds,
}

impl<'a> Round<'a> {
    pub(super) fn all(
        plan: &'a Plan,
        rounds: Rounds,
        binaries: &'a Binaries,
        work: &'a Path,
        files: &'a Path,
    ) -> Result<Rounds> {
        let scenario = &plan.scenario;
        let mut round = Self {
            plan,
            turns: Turns { binaries, scenario },
            work,
            files,
            running: BTreeMap::new(),
            starts: 0,
            taken: 0,
            rounds,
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
        let mut groups = Vec::new();
        for subject in &scenario.subject {
            let group = &subject.group;
            if !groups.contains(&group) {
                round.group(group, &steps)?;
                groups.push(group);
            }
        }
        Ok(round.rounds)
    }

    /// Starts the subjects of a group, lets them take all their rounds, and stops them.
    fn group(&mut self, group: &str, steps: &Steps) -> Result<()> {
        let scenario = self.turns.scenario;
        let mut subjects = Vec::from_iter(&scenario.subject);
        subjects.retain(|it| it.group == group);
        subjects.retain(|it| !self.rounds.is_skipped(&it.name));
        for subject in subjects.iter().filter(|subject| !subject.fresh) {
            steps.next(format!("start {}", subject.name));
            let running = self.start(subject)?;
            self.prepare(subject, &running)?;
            self.running.insert(&subject.name, running);
        }
        // A ring takes some seconds to come to rest after a load.
        let (calm, others): (Vec<_>, _) = scenario
            .load
            .iter()
            .partition(|it| it.kind == LoadKind::Idle && it.warmup > 0.0);
        for number in 1..=scenario.rounds {
            self.one(number, &others, &subjects, steps)?;
        }
        for load in calm {
            std::thread::sleep(Duration::try_from_secs_f64(load.warmup)?);
            for number in 1..=scenario.rounds {
                self.one(number, &[load], &subjects, steps)?;
            }
        }
        for (name, running) in std::mem::take(&mut self.running) {
            running.stop().with_context(|| format!("stop {name}"))?;
        }
        Ok(())
    }

    fn one(
        &mut self,
        number: u32,
        loads: &[&'a Load],
        group: &[&Subject],
        steps: &Steps,
    ) -> Result<()> {
        let scenario = self.turns.scenario;
        let mut found_before: BTreeMap<Cell, Figures> = BTreeMap::new();
        for load in loads {
            let mut subjects: Vec<&'a Subject> = scenario.subjects_of(load).collect();
            subjects.retain(|subject| group.contains(subject));
            if number.is_multiple_of(2) {
                subjects.reverse();
            }
            for subject in subjects {
                let cell = cell(subject, load);
                if self.rounds.leaves_out(&cell) {
                    continue;
                }
                steps.next(format!("round {number}: {} at {}", subject.name, load.name));
                let folder = self.files.join(cell.folder(number));
                self.taken += 1;
                let given = Given {
                    turn: self.taken,
                    rate: rate_of(&cell, load, &found_before)?,
                    batch: batch_of(load, &found_before)?,
                };
                let sized = load.sized(subject);
                let turn = self.turn(subject, &sized, given, &folder);
                let found = turn.with_context(|| format!("{} at {}", subject.name, load.name))?;
                self.rounds.add(&cell, &found.figures);
                self.add_summary(&cell, number, &folder)?;
                found_before.insert(cell.clone(), found.figures);
                for reason in found.limits {
                    self.rounds.note(&cell, number, reason);
                }
            }
        }
        Ok(())
    }

    /// If the turn has a report of the generator: withdraws the lower bounds among its figures, and
    /// adds the percentiles of those kinds of request that goals name.
    fn add_summary(&mut self, cell: &Cell, round: u32, folder: &Path) -> Result<()> {
        let file = folder.join(SUMMARY_FILE);
        if !file.exists() {
            return Ok(());
        }
        let summary = Summary::read(&file)?;
        self.rounds
            .withdraw(cell, round, &measure::lower_bounds(&summary));
        for (part, kind) in self.turns.scenario.kinds_of(cell) {
            if let Some(found) = summary.operations.iter().find(|it| it.kind == kind) {
                self.rounds.add(part, &measure::percentiles(&found.latency));
                let bounds = measure::lower_bounds_of(&summary.figures_of(found));
                self.rounds.withdraw(part, round, &bounds);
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
        if let Some(mut running) = self.running.remove(subject.name.as_str()) {
            let found = self.take(subject, &mut running, load, given, files);
            self.running.insert(&subject.name, running);
            return found;
        }
        let mut running = self.start(subject)?;
        if load.is_preloaded() {
            self.write_keys(subject, &running, load)?;
        }
        let mut found = self.take(subject, &mut running, load, given, files)?;
        match (running.stop(), load.flood) {
            // A node that the flood has broken may not stop gracefully either. Record this as a
            // finding.
            (Err(error), Some(_)) => found.limits.push(format!("{error:#}")),
            (stopped, _) => stopped?,
        }
        self.clear(subject)?;
        Ok(found)
    }

    /// Lets the client of the load send it, and counts the costs if the scenario asks for them.
    fn take(
        &mut self,
        subject: &Subject,
        running: &mut Running,
        load: &Load,
        given: Given,
        files: &Path,
    ) -> Result<Findings> {
        let counts = self
            .turns
            .scenario
            .wakes
            .then(|| wakes::read(running))
            .transpose()?;
        let busy = (self.turns.scenario.shard_time).then(|| shard_time::read(running));
        let busy = busy.transpose()?;
        let meter = self.meter(running, load)?;
        let written = volume_writes::read(running);
        let mut found = match self.benchmarked(running, load) {
            Some(turn) => turn.take(files)?,
            None => self.turns.take(running, load, given, files)?,
        };
        let written = volume_writes::since(&written, running);
        match meter.map(Meter::stop) {
            None => {}
            Some(Ok(metered)) => {
                if let Some(cpu) = metered.cpu_per_request_us {
                    found.figures.insert(Measure::CpuPerRequest, cpu);
                    found
                        .figures
                        .insert(Measure::RequestsPerCpuSecond, 1e6 / cpu);
                } else if let Some(frames) = metered.costs.get(&Cost::Frames) {
                    let part = part(subject, load, FRAMES);
                    let rate = frames / f64::from(subject.nodes);
                    self.rounds
                        .add(&part, &Figures::from([(Measure::Rate, rate)]));
                }
                let threads = self.threads(subject, running, load)?;
                self.rounds
                    .costs
                    .add(&cell(subject, load), threads, &metered.costs);
            }
            Some(Err(error)) => found.limits.push(format!("{error:#}")),
        }
        let mut costs = Counts::new();
        if let Some(rate) = found.figures.get(&Measure::Rate).copied() {
            let seconds = match self.benchmarked(running, load) {
                Some(turn) => turn.seconds().ceil(),
                None => self.plan.scenario.seconds + load.warmup,
            };
            costs = volume_writes::of_requests(&written, rate * seconds);
            if let Some(first) = busy {
                let figures = shard_time::since(first, running, rate * seconds)?;
                found.figures.extend(figures);
            }
            if let Some(first) = counts {
                costs.extend(wakes::since(&first, running, rate * seconds)?);
            }
        } else if load.kind == LoadKind::Restart
            && let Some(mib) = volume_writes::of_restart(&written)
        {
            costs.insert(Cost::RestartMib, mib);
            let figures = Figures::from([(Measure::Written, mib)]);
            self.rounds.add(&part(subject, load, WRITTEN), &figures);
        }
        if !costs.is_empty() {
            let threads = self.threads(subject, running, load)?;
            self.rounds.costs.add(&cell(subject, load), threads, &costs);
        }
        Ok(found)
    }

    fn meter(&self, running: &Running, load: &Load) -> Result<Option<Meter>> {
        let scenario = self.turns.scenario;
        let commands = load.commands.len().max(1);
        let length = Duration::from_secs_f64(scenario.seconds);
        match (running.ring().filter(|_| scenario.costs), load.kind) {
            (Some(ring), LoadKind::Idle) => Meter::of_idle(ring).map(Some),
            (Some(ring), LoadKind::Requests) if load.protocol == Protocol::Resp => {
                Meter::of_requests(ring, commands, length).map(Some)
            }
            _ => Ok(None),
        }
    }

    fn benchmarked<'b>(&'b self, running: &'b Running, load: &'b Load) -> Option<Benchmarked<'b>> {
        self.plan
            .benchmarked
            .contains(&load.name)
            .then_some(Benchmarked {
                scenario: &self.plan.scenario,
                running,
                load,
            })
    }

    fn threads(&self, subject: &Subject, running: &Running, load: &Load) -> Result<Threads> {
        let shards = running.threads()?;
        let (cores, clients) = match (self.core_of(subject), load.kind) {
            (Some(_), _) => (1, 0),
            (None, LoadKind::Idle) => (Machine::here().cores, 0),
            (None, _) => (Machine::here().cores, load.threads as usize),
        };
        let count = shards + clients;
        Ok(Threads { count, cores })
    }

    fn core_of(&self, subject: &Subject) -> Option<usize> {
        self.plan.scenario.server_core.filter(|_| !subject.unpinned)
    }

    fn start(&mut self, subject: &Subject) -> Result<Running> {
        self.starts += 1;
        let folder = self.folder_of(subject);
        let core = self.core_of(subject);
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
            // Each client has its own keys, and those of valkey-benchmark depend on its mode.
            let benchmarked = self.benchmarked(running, load);
            let mode = benchmarked.map(|it| (it.fill(), load.through, load.depth));
            let keys = (load.keys, load.value_bytes, mode);
            if !taken || !load.is_preloaded() || written.contains(&keys) {
                continue;
            }
            self.write_keys(subject, running, &load.sized(subject))?;
            written.push(keys);
        }
        Ok(())
    }

    fn write_keys(&self, subject: &Subject, running: &Running, load: &Load) -> Result<()> {
        if !subject.kind.has_store() {
            return Ok(());
        }
        let folder = format!("preload-{}-{}", subject.name, load.name);
        let folder = self.work.join(folder);
        let written = match self.benchmarked(running, load) {
            Some(turn) => turn.preload(&folder),
            None => self.turns.preload(running, load, &folder),
        };
        written.with_context(|| format!("preload of {}", subject.name))
    }
}

fn cell(subject: &Subject, load: &Load) -> Cell {
    Cell {
        subject: subject.name.clone(),
        load: load.name.clone(),
    }
}

/// The cell `subject/load:kind`.
fn part(subject: &Subject, load: &Load, kind: &str) -> Cell {
    Cell {
        subject: subject.name.clone(),
        load: format!("{}:{kind}", load.name),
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

#[cfg(test)]
mod tests {
    use super::*;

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
