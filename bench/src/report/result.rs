//! A stored result: a folder with `result.json` and a README.
//!
//! The schema is numbered, and fields are only added to it, so stored results may lack those with
//! a default. A folder that exists is never overwritten: a second run on the same day gets a numbered
//! folder.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use harness::machine::{Machine, Revision};
use reporting::Hops;
use reporting::stats::Spread;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use time::UtcDateTime;
use time::format_description::well_known::Rfc3339;

use super::costs::Costs;
use crate::measure::{Figures, Measure};
use crate::ratio;
use crate::run::{RunOptions, failover};
use crate::scenario::{Cell, Goal, WRITTEN};
use crate::verdict::{Bound, Verdict};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ResultFile {
    /// [`SCHEMA`] of the program that wrote the file.
    pub(crate) schema: u32,
    /// Name of the scenario.
    pub name: String,
    /// The purpose of the scenario.
    pub about: String,
    /// The command line that produced the result.
    pub command: String,
    /// Start time in UTC.
    pub(crate) started: String,
    /// Revision of the sources.
    pub(crate) revision: Revision,
    /// Folder of the measured `chordite`; `None` for the plain build of that revision.
    #[serde(default)]
    pub build: Option<PathBuf>,
    pub(crate) machine: Machine,
    /// Every measure of every cell.
    pub(crate) measurements: Vec<Measurement>,
    pub goals: Vec<GoalOutcome>,
    /// Warnings about single turns.
    #[serde(default)]
    pub(crate) notes: Vec<Note>,
    /// One line for each subject: settings, fsync, and the file system of the data.
    #[serde(default)]
    pub subjects: Vec<String>,
    /// The subjects and loads that were left out on this machine, each with its reason.
    #[serde(default)]
    pub(crate) skipped: Vec<String>,
    #[serde(default)]
    pub hops: Vec<CellHops>,
    /// They have a file of their own.
    #[serde(skip)]
    pub(crate) costs: Costs,
}

/// The hops of one way of routing, summed over all rounds of a cell.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CellHops {
    pub cell: Cell,
    pub hops: Hops,
}

/// A reason not to trust the figures of one turn.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Note {
    pub cell: Cell,
    /// Number of the turn of this cell, from 1.
    pub round: u32,
    pub text: String,
}

/// One measure of one cell over all rounds.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub cell: Cell,
    pub name: Measure,
    pub unit: String,
    /// Median and range.
    pub value: Spread,
    /// Whether `value` has the percentile of the merged histogram in place of the median.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_merged: bool,
    /// One figure for each round.
    pub rounds: Vec<f64>,
}

/// A goal and its outcome.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct GoalOutcome {
    pub name: String,
    pub measure: Measure,
    /// Where the measure was taken.
    pub of: Cell,
    /// If given, the figures are divided by the same measure of this cell, round by round.
    pub over: Option<Cell>,
    pub unit: String,
    /// The figure or the ratio; `None` if it was not measured.
    pub value: Option<Spread>,
    /// `None` if the goal only shows its figure.
    pub bound: Option<Bound>,
    /// `None` without a bound.
    pub verdict: Option<Verdict>,
}

/// Collects the figures of all rounds by cell.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Rounds {
    cells: BTreeMap<Cell, BTreeMap<Measure, Vec<f64>>>,
    /// Measures that were only a lower bound in some round. They count as not measured.
    lower_bounds: BTreeSet<(Cell, Measure)>,
    pub(crate) costs: Costs,
    notes: Vec<Note>,
    subjects: Vec<String>,
    skipped: BTreeMap<String, String>,
    skipped_loads: BTreeMap<String, String>,
}

impl Rounds {
    pub(crate) fn add(&mut self, cell: &Cell, figures: &Figures) {
        let measures = self.cells.entry(cell.clone()).or_default();
        for (measure, figure) in figures {
            measures.entry(*measure).or_default().push(*figure);
        }
    }

    /// Withdraws those `measures` that the last round of `cell` has, because they are only lower
    /// bounds. A note keeps their figures. They meet no goal, not even as the divisor of a ratio.
    pub(crate) fn withdraw(&mut self, cell: &Cell, round: u32, measures: &[Measure]) {
        let mut bounds = Vec::new();
        for &measure in measures {
            if let Some(figure) = self.cells.get(cell).and_then(|it| it.get(&measure)?.last()) {
                bounds.push(format!(
                    "{} ≥ {figure:.0} {}",
                    measure.name(),
                    measure.unit()
                ));
                self.lower_bounds.insert((cell.clone(), measure));
            }
        }
        if !bounds.is_empty() {
            let text = "requests had no answer, so these are only lower bounds";
            self.note(cell, round, format!("{text}: {}", bounds.join(", ")));
        }
    }

    pub(crate) fn note(&mut self, cell: &Cell, round: u32, text: String) {
        let cell = cell.clone();
        self.notes.push(Note { cell, round, text });
    }

    /// Adds the line that describes a subject, unless it is there already.
    pub(crate) fn describe(&mut self, line: &str) {
        if !self.subjects.iter().any(|known| known == line) {
            self.subjects.push(line.to_owned());
        }
    }

    /// Records why the subject `name` is left out.
    pub(crate) fn skip(&mut self, name: &str, reason: String) {
        self.skipped.insert(name.to_owned(), reason);
    }

    #[must_use]
    pub(crate) fn is_skipped(&self, name: &str) -> bool {
        self.skipped.contains_key(name)
    }

    /// Records why the load `name` is left out.
    pub(crate) fn skip_load(&mut self, name: &str, reason: String) {
        self.skipped_loads.insert(name.to_owned(), reason);
    }

    /// Whether the subject or the load of `cell` is left out.
    pub(crate) fn leaves_out(&self, cell: &Cell) -> bool {
        self.is_skipped(&cell.subject) || self.skipped_loads.contains_key(&cell.load)
    }

    /// The reasons for all subjects and loads that are left out.
    #[must_use]
    pub(crate) fn skipped(&self) -> Vec<String> {
        let reasons = self.skipped.values().chain(self.skipped_loads.values());
        reasons.cloned().collect()
    }

    /// All figures of one measure of one cell, in the order of the rounds.
    #[must_use]
    pub(crate) fn of(&self, cell: &Cell, measure: Measure) -> &[f64] {
        let measures = self.cells.get(cell);
        let figures = measures.and_then(|measures| measures.get(&measure));
        let is_exact = !self.lower_bounds.contains(&(cell.clone(), measure));
        figures.filter(|_| is_exact).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub(crate) fn measurements(&self) -> Vec<Measurement> {
        let mut measurements = Vec::new();
        for (cell, measures) in &self.cells {
            for (name, rounds) in measures {
                if let Some(value) = Spread::of(self.of(cell, *name)) {
                    measurements.push(Measurement {
                        cell: cell.clone(),
                        name: *name,
                        unit: name.unit().to_owned(),
                        value,
                        is_merged: false,
                        rounds: rounds.clone(),
                    });
                }
            }
        }
        measurements
    }

    /// Compares the figures with the bound of `goal`.
    #[must_use]
    pub(crate) fn judge(&self, goal: &Goal) -> GoalOutcome {
        let figures = self.of(&goal.of, goal.measure);
        let (value, unit) = match &goal.over {
            None => (Spread::of(figures), goal.measure.unit()),
            Some(over) => (ratio::of_rounds(figures, self.of(over, goal.measure)), "×"),
        };
        let bound = goal.bound();
        let mut cells = std::iter::once(&goal.of).chain(&goal.over);
        let without = match cells.any(|cell| self.leaves_out(cell)) {
            true => Verdict::Skipped,
            false => Verdict::Unmeasured,
        };
        let verdict = bound
            .map(|bound| value.map_or(without, |value| bound.judge(judged(goal.measure, value))));
        GoalOutcome {
            name: goal.name.clone(),
            measure: goal.measure,
            of: goal.of.clone(),
            over: goal.over.clone(),
            unit: unit.to_owned(),
            value,
            bound,
            verdict,
        }
    }
}

/// The figure that a goal judges. A median would hide a stall or a wrong value in one round.
pub(super) const fn judged(measure: Measure, rounds: Spread) -> f64 {
    match measure {
        Measure::Slowest | Measure::Faults => rounds.high,
        _ => rounds.median,
    }
}

impl ResultFile {
    /// The result of the scenario `name`, whose `rounds` have just ended.
    pub(crate) fn new(
        (name, about, goals): (&str, &str, &[Goal]),
        options: &RunOptions,
        started: UtcDateTime,
        revision: Revision,
        rounds: Rounds,
    ) -> Result<Self> {
        Ok(Self {
            schema: SCHEMA,
            name: name.to_owned(),
            about: about.to_owned(),
            command: options.command.clone(),
            started: started.truncate_to_second().format(&Rfc3339)?,
            revision,
            build: options.build.clone(),
            machine: Machine::here(),
            measurements: rounds.measurements(),
            goals: goals.iter().map(|goal| rounds.judge(goal)).collect(),
            skipped: rounds.skipped(),
            notes: rounds.notes,
            subjects: rounds.subjects,
            hops: Vec::new(),
            costs: rounds.costs,
        })
    }

    /// Reads the result in `folder`. Any schema other than `SCHEMA` is an error.
    pub fn read(folder: &Path) -> Result<Self> {
        let path = folder.join(RESULT_FILE);
        let mut result: Self = read_json(&path)?;
        let schema = result.schema;
        ensure!(
            schema == SCHEMA,
            "{}: schema {schema}, expected {SCHEMA}",
            path.display()
        );
        result.costs = Costs::read(folder)?;
        // Results of 0.4.0 store two measures under the names of others.
        for goal in &mut result.goals {
            goal.measure = match (goal.measure, goal.of.split_kind()) {
                (Measure::MovedRecords, _) if result.name == failover::NAME => Measure::Frames,
                (Measure::FloodMemory, Some((_, WRITTEN))) => Measure::Written,
                (measure, _) => measure,
            };
        }
        Ok(result)
    }

    pub(crate) fn write(&self, folder: &Path) -> Result<()> {
        let mut text = serde_json::to_vec_pretty(self)?;
        text.push(b'\n');
        fs::write(folder.join(RESULT_FILE), text)?;
        self.costs.write(folder)
    }

    /// Number of goals that have a bound and were not left out on this machine.
    #[must_use]
    pub fn judged(&self) -> usize {
        self.verdicts().count()
    }

    /// Number of those goals that were missed or not measured.
    #[must_use]
    pub fn misses(&self) -> usize {
        self.verdicts()
            .filter(|verdict| *verdict != Verdict::Met)
            .count()
    }

    /// Replaces the medians of `cell` by the figures of its merged histogram.
    pub(crate) fn replace_medians(&mut self, cell: &Cell, merged: &Figures) {
        for measurement in self.measurements.iter_mut().filter(|it| it.cell == *cell) {
            if let Some(figure) = merged.get(&measurement.name) {
                measurement.value.median = *figure;
                measurement.is_merged = true;
            }
        }
    }

    fn verdicts(&self) -> impl Iterator<Item = Verdict> {
        let verdicts = self.goals.iter().filter_map(|goal| goal.verdict);
        verdicts.filter(|verdict| *verdict != Verdict::Skipped)
    }
}

/// Reads a JSON file that only some results have.
pub(super) fn read_optional<T: DeserializeOwned + Default>(path: &Path) -> Result<T> {
    match path.exists() {
        true => read_json(path),
        false => Ok(T::default()),
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let read = || anyhow::Ok(serde_json::from_slice(&input::stored(path)?)?);
    read().with_context(|| path.display().to_string())
}

/// Version of the schema that this build writes.
pub(crate) const SCHEMA: u32 = 1;

/// File name of the figures in the folder of a result.
const RESULT_FILE: &str = "result.json";

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(name: &str) -> Cell {
        Cell::try_from(name.to_owned()).unwrap()
    }

    fn rounds() -> Rounds {
        let mut rounds = Rounds::default();
        for (node, echo) in [(2.0, 1.0), (9.0, 3.0), (4.0, 2.0)] {
            rounds.add(&cell("node/get"), &Figures::from([(Measure::P50, node)]));
            rounds.add(&cell("echo/get"), &Figures::from([(Measure::P50, echo)]));
        }
        rounds
    }

    fn goal(text: &str) -> Goal {
        let head = "name = \"g\"\nmeasure = \"p50\"\nof = \"node/get\"\n";
        toml::from_str(&format!("{head}{text}")).unwrap()
    }

    #[test]
    fn goals_judge_the_median_of_ratios_of_rounds() {
        let outcome = rounds().judge(&goal("over = \"echo/get\"\nat_most = 1.0"));
        assert_eq!(outcome.value.unwrap().median, 2.0);
        assert_eq!(outcome.verdict.unwrap().to_string(), "missed by 100 %");
        let alone = rounds().judge(&goal("at_most = 4.0"));
        assert_eq!(alone.verdict, Some(Verdict::Met));
        assert_eq!(alone.unit, "µs");
    }

    #[test]
    fn what_was_not_measured_is_not_met() {
        let outcome = Rounds::default().judge(&goal("at_least = 1.0"));
        assert_eq!(outcome.verdict, Some(Verdict::Unmeasured));
    }

    #[test]
    fn a_lower_bound_meets_no_goal_and_is_shown_as_one() {
        for (withdrawn, over) in [("node/get", ""), ("echo/get", "over = \"echo/get\"\n")] {
            let (mut rounds, goal) = (rounds(), goal(&format!("{over}at_most = 100.0")));
            assert_eq!(rounds.judge(&goal).verdict, Some(Verdict::Met));
            rounds.withdraw(&cell(withdrawn), 3, &[Measure::P50, Measure::P99]);
            assert_eq!(rounds.judge(&goal).verdict, Some(Verdict::Unmeasured));
            assert!(rounds.notes[0].text.contains(": p50 ≥ "));
            assert_eq!(rounds.measurements().len(), 1);
        }
    }

    #[test]
    fn a_goal_of_what_was_left_out_is_skipped() {
        let mut rounds = rounds();
        rounds.skip("redis", "redis is not installed".to_owned());
        let outcome = rounds.judge(&goal("over = \"redis/get\"\nat_least = 1.0"));
        assert_eq!(outcome.verdict, Some(Verdict::Skipped));
        rounds.skip_load("multi", "no client".to_owned());
        let outcome = rounds.judge(&goal("over = \"echo/multi\"\nat_least = 1.0"));
        assert_eq!(outcome.verdict, Some(Verdict::Skipped));
        assert_eq!(rounds.skipped(), ["redis is not installed", "no client"]);
    }

    #[test]
    fn a_result_survives_its_file_and_folders_are_never_reused() {
        let parent = tempfile::tempdir().unwrap();
        let revision = Revision {
            commit: "0123456789".to_owned(),
            modified: false,
        };
        let make = || {
            revision
                .new_folder(parent.path(), "2026-01-02", "floor")
                .unwrap()
        };
        let (first, second) = (make(), make());
        assert!(first.ends_with("2026-01-02-floor-0123456"));
        assert!(second.ends_with("2026-01-02-floor-0123456-2"));
        let goals = ["at_most = 4.0", "at_most = 1.0", ""].map(goal);
        let (options, now) = (RunOptions::default(), UtcDateTime::now());
        let mut result =
            ResultFile::new(("floor", "x", &goals), &options, now, revision, rounds()).unwrap();
        assert_eq!((result.misses(), result.judged()), (1, 2));
        result.write(&first).unwrap();
        assert_eq!(ResultFile::read(&first).unwrap(), result);
        result.schema += 1;
        result.write(&second).unwrap();
        assert!(ResultFile::read(&second).is_err());
    }

    #[test]
    fn every_stored_result_opens_with_the_true_names_of_its_measures() {
        for entry in fs::read_dir(harness::binaries::workspace_dir().join("results")).unwrap() {
            let folder = entry.unwrap().path();
            let stored: serde_json::Value = read_optional(&folder.join(RESULT_FILE)).unwrap();
            // The results of `sim` and of `loadgen sweep` have other schemas.
            if stored.get("measurements").is_none() {
                continue;
            }
            let result = ResultFile::read(&folder).unwrap();
            crate::report::full_page(&result, &folder).unwrap();
            assert_eq!(
                result.costs != Costs::default(),
                folder.join("costs.json").exists()
            );
            for (goal, stored) in result.goals.iter().zip(stored["goals"].as_array().unwrap()) {
                let name = match &*goal.of.load {
                    "empty-join" => "frames",
                    "restart-idle:written" => "mib",
                    _ => stored["measure"].as_str().unwrap(),
                };
                assert_eq!(goal.measure.name(), name, "{}", goal.name);
                assert_eq!(
                    goal.value.map(|it| it.median),
                    stored["value"]["median"].as_f64()
                );
            }
        }
    }
}
