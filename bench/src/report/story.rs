//! Writes `results/README.md`, which sums up all stored results: the comparison with Valkey, a table
//! with one row for each other bound, missed ones first, and a plot of how far each is from its figure.
//!
//! The latest figure of each goal is compared with the bound that its scenario has today.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::report::goal_bars;
use crate::report::result::{GoalOutcome, ResultFile};
use crate::report::table::{Table, figure};
use crate::report::unit::Unit;
use crate::run;
use crate::scenario::{Goal, built_in};
use crate::verdict::{Bound, Verdict};

/// A goal and its latest figure.
struct Tale {
    scenario: String,
    name: String,
    bound: Bound,
    latest: Told,
    /// Whether the comparison with Valkey already shows the figure.
    is_beside_valkey: bool,
}

struct Told {
    value: f64,
    unit: String,
    /// The folder of the run that measured it.
    folder: String,
    build: String,
}

/// Writes the page and its plot into `results`, the folder of all results.
pub fn write(results: &Path) -> Result<()> {
    let runs = read(results)?;
    let tales = tales(&runs)?;
    ensure!(!tales.is_empty(), "no result in {}", results.display());
    let bars = tales
        .iter()
        .map(|tale| (tale.name.as_str(), tale.distance()));
    fs::write(results.join(PLOT), goal_bars::draw(bars))?;
    fs::write(
        results.join("README.md"),
        page(&beside_valkey(&runs)?, &tales),
    )?;
    Ok(())
}

/// The stored runs with the names of their folders, oldest first.
fn read(results: &Path) -> Result<Vec<(String, ResultFile)>> {
    let mut folders: Vec<_> = fs::read_dir(results)
        .with_context(|| results.display().to_string())?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    folders.sort();
    // Skip the results of simulations: they have another schema and none of these goals.
    let runs = folders.iter().filter_map(|folder| {
        let name = folder.file_name()?.to_string_lossy().into_owned();
        Some((name, ResultFile::read(folder).ok()?))
    });
    let mut runs: Vec<_> = runs.collect();
    runs.sort_by(|(_, a), (_, b)| a.started.cmp(&b.started));
    Ok(runs)
}

/// The goals that have bounds today, with their latest figures. The largest miss comes first.
fn tales(runs: &[(String, ResultFile)]) -> Result<Vec<Tale>> {
    let mut scenarios = vec![
        (run::failover::NAME.to_owned(), run::failover::goals()?),
        (run::etcd::NAME.to_owned(), run::etcd::goals()?),
    ];
    for name in built_in::names() {
        let goals = run::load_scenario(&name)?.goal;
        scenarios.push((name, goals));
    }
    let mut tales = Vec::new();
    for (scenario, goals) in scenarios {
        tales.extend(goals.into_iter().filter_map(|goal| {
            Some(Tale {
                scenario: scenario.clone(),
                bound: goal.bound()?,
                latest: latest(runs, &scenario, &goal)?,
                is_beside_valkey: is_beside_valkey(&scenario, &goal),
                name: goal.name,
            })
        }));
    }
    tales.sort_by(|a, b| b.distance().total_cmp(&a.distance()));
    Ok(tales)
}

fn latest(runs: &[(String, ResultFile)], scenario: &str, goal: &Goal) -> Option<Told> {
    let is_same =
        |it: &&GoalOutcome| (it.measure, &it.of, &it.over) == (goal.measure, &goal.of, &goal.over);
    let mut runs = runs.iter().rev().filter(|(_, it)| it.name == scenario);
    runs.find_map(|(folder, result)| {
        let outcome = result.goals.iter().find(is_same)?;
        let build = result.build.as_deref().unwrap_or(Path::new("plain"));
        Some(Told {
            value: super::result::judged(goal.measure, outcome.value?),
            unit: outcome.unit.clone(),
            folder: folder.clone(),
            build: build.display().to_string(),
        })
    })
}

/// The section with the deployed ring's ratios to Valkey and their bounds, in the order of their scenario.
fn beside_valkey(runs: &[(String, ResultFile)]) -> Result<String> {
    let scenario = run::load_scenario(DEPLOYED)?;
    let mut table = Table::new(&[
        "load",
        "Chordite over Valkey",
        "bound",
        "verdict",
        "build",
        "run",
    ]);
    for goal in scenario.goal {
        if is_beside_valkey(DEPLOYED, &goal)
            && let Some(told) = latest(runs, DEPLOYED, &goal)
        {
            let (bound, unit) = (goal.bound(), Unit::readable(&told.unit, told.value));
            table.row([
                goal.name,
                figure(told.value),
                bound.map(|it| unit.bound(it)).unwrap_or_default(),
                bound
                    .map(|it| it.judge(told.value).to_string())
                    .unwrap_or_default(),
                told.build.clone(),
                told.link(),
            ]);
        }
    }
    Ok(match table.is_empty() {
        true => String::new(),
        false => format!(
            "## Beside Valkey\n\n{}\n\nEach verdict is on the [bound](#bounds), not on the aim.\n\n{table}\n",
            scenario.about
        ),
    })
}

fn is_beside_valkey(scenario: &str, goal: &Goal) -> bool {
    let over = goal.over.as_ref();
    scenario == DEPLOYED && over.is_some_and(|it| it.subject.contains(VALKEY))
}

impl Told {
    fn link(&self) -> String {
        format!("[{0}]({0}/README.md)", self.folder)
    }
}

impl Tale {
    fn verdict(&self) -> Verdict {
        self.bound.judge(self.latest.value)
    }

    /// The latest figure relative to its bound. Above 1 the goal is missed.
    fn distance(&self) -> f64 {
        self.bound.distance(self.latest.value)
    }

    fn wanted_and_latest(&self) -> (String, String) {
        let unit = Unit::readable(&self.latest.unit, self.latest.value);
        (unit.bound(self.bound), unit.amount(self.latest.value))
    }
}

fn page(opening: &str, tales: &[Tale]) -> String {
    let mut table = Table::new(&[
        "figure", "scenario", "bound", "latest", "verdict", "build", "run",
    ]);
    for tale in tales.iter().filter(|it| !it.is_beside_valkey) {
        let (wanted, latest) = tale.wanted_and_latest();
        table.row([
            tale.name.clone(),
            tale.scenario.clone(),
            wanted,
            latest,
            tale.verdict().to_string(),
            tale.latest.build.clone(),
            tale.latest.link(),
        ]);
    }
    let missed: Vec<_> = tales
        .iter()
        .filter(|it| it.verdict() != Verdict::Met)
        .collect();
    let worst = missed.first().map_or_else(String::new, |tale| {
        let (name, distance) = (&tale.name, figure(tale.distance()));
        format!(" The largest miss is {distance} times its bound: {name}.")
    });
    let (met, all) = (tales.len() - missed.len(), tales.len());
    format!(
        "# Results\n\n{opening}## Bounds\n\n\
         A bound guards against a regression. It is not an aim: a figure can meet its bound and miss the aim in its name.\n\
         {met} of {all} bounds are met, counting those [beside Valkey](#beside-valkey).{worst}\n\n\
         {table}\n![How far each figure is from its bound]({PLOT})\n\n{GUIDE}",
    )
}

const DEPLOYED: &str = "deployed";
const VALKEY: &str = "valkey";
const PLOT: &str = "goals.svg";

/// The end of the page, which does not depend on the results.
const GUIDE: &str = include_str!("story.md");

#[cfg(test)]
mod tests {
    use harness::binaries::workspace_dir;

    use super::*;

    fn tale(bound: Bound, value: f64) -> Tale {
        let latest = Told {
            value,
            unit: "×".into(),
            folder: "run".into(),
            build: "plain".into(),
        };
        Tale {
            scenario: "floor".into(),
            name: "GET".into(),
            bound,
            latest,
            is_beside_valkey: false,
        }
    }

    #[test]
    fn the_page_names_the_largest_miss() {
        let missed = tale(Bound::AtMost(2.0), 3.0);
        assert!((missed.distance() - 1.5).abs() < 1e-9);
        let met = tale(Bound::AtLeast(3.0), 6.0);
        assert!((met.distance() - 0.5).abs() < 1e-9);
        let text = page("", &[missed, met]);
        assert!(
            text.contains("1 of 2 bounds are met")
                && text.contains("The largest miss is 1.50 times"),
            "{text}"
        );
        assert_eq!(tale(Bound::AtMost(0.0), 0.0).distance(), 0.0);
    }

    #[test]
    fn a_ratio_to_valkey_counts_but_gets_no_second_row() {
        let mut ratio = tale(Bound::AtLeast(1.0), 2.0);
        ratio.is_beside_valkey = true;
        let text = page("", &[ratio]);
        assert!(
            text.contains("1 of 1 bounds") && !text.contains("GET"),
            "{text}"
        );
    }

    #[test]
    fn long_waits_are_shown_in_milliseconds() {
        let mut wait = tale(Bound::AtMost(1_050_000.0), 899_755.0);
        wait.latest.unit = "µs".into();
        let (wanted, latest) = wait.wanted_and_latest();
        assert_eq!([wanted, latest], ["≤ 1050 ms", "900 ms"]);
        wait.latest.value = 45.0;
        assert_eq!(wait.wanted_and_latest().1, "45.0 µs");
    }

    #[test]
    fn the_stored_page_tells_of_the_stored_results() {
        let results = workspace_dir().join("results");
        let runs = read(&results).unwrap();
        let (opening, tales) = (beside_valkey(&runs).unwrap(), tales(&runs).unwrap());
        let stored = fs::read_to_string(results.join("README.md")).unwrap();
        assert!(stored == page(&opening, &tales), "run `just report`");
    }
}
