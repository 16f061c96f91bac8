//! Writes `results/README.md`, which sums up all stored results: a table with one row for each
//! goal, missed goals first, and a plot of how far each goal is from its bound.
//!
//! The latest figure of each goal is compared with the bound that its scenario has today.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::report::goal_bars;
use crate::report::result::{GoalOutcome, ResultFile};
use crate::report::table::{Table, figure, shown};
use crate::run;
use crate::verdict::{Bound, Verdict};

/// A goal and its latest figure.
struct Tale {
    scenario: String,
    name: String,
    bound: Bound,
    latest: Told,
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
    let mut tales = read(results)?;
    ensure!(!tales.is_empty(), "no result in {}", results.display());
    tales.sort_by(|a, b| b.distance().total_cmp(&a.distance()));
    let bars = tales
        .iter()
        .map(|tale| (tale.name.as_str(), tale.distance()));
    fs::write(results.join(PLOT), goal_bars::draw(bars))?;
    fs::write(results.join("README.md"), page(&tales))?;
    Ok(())
}

/// The goals that scenarios have today, with their latest figures.
fn read(results: &Path) -> Result<Vec<Tale>> {
    let mut goals = BTreeMap::new();
    let mut scenarios = vec![(run::failover::NAME.to_owned(), run::failover::goals()?)];
    for name in run::stored()? {
        let goals = run::load_scenario(&name)?.0.goal;
        scenarios.push((name, goals));
    }
    for (name, of_scenario) in scenarios {
        for goal in of_scenario {
            if let Some(bound) = goal.bound() {
                let cell = String::from(goal.of.clone());
                goals.insert((name.clone(), goal.name, cell), (bound, None));
            }
        }
    }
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
    for (folder, result) in runs {
        let build = result.build.unwrap_or_else(|| "plain".into());
        for GoalOutcome {
            name,
            measure,
            of,
            value,
            unit,
            ..
        } in result.goals
        {
            let key = (result.name.clone(), name, String::from(of));
            if let (Some((_, latest)), Some(value)) = (goals.get_mut(&key), value) {
                *latest = Some(Told {
                    value: super::result::judged(measure, value),
                    unit,
                    folder: folder.clone(),
                    build: build.display().to_string(),
                });
            }
        }
    }
    let tales = goals
        .into_iter()
        .filter_map(|((scenario, name, _), (bound, latest))| {
            Some(Tale {
                scenario,
                name,
                bound,
                latest: latest?,
            })
        });
    Ok(tales.collect())
}

impl Tale {
    fn verdict(&self) -> Verdict {
        self.bound.judge(self.latest.value)
    }

    /// The latest figure relative to its bound. Above 1 the goal is missed.
    fn distance(&self) -> f64 {
        self.bound.distance(self.latest.value)
    }
}

fn page(tales: &[Tale]) -> String {
    let mut table = Table::new(&[
        "goal", "scenario", "wanted", "latest", "verdict", "build", "run",
    ]);
    for tale in tales {
        let latest = &tale.latest;
        table.row([
            tale.name.clone(),
            tale.scenario.clone(),
            tale.bound.to_string(),
            format!("{} {}", figure(latest.value), shown(&latest.unit)),
            tale.verdict().to_string(),
            latest.build.clone(),
            format!("[{0}]({0}/README.md)", latest.folder),
        ]);
    }
    let missed: Vec<_> = tales
        .iter()
        .filter(|it| it.verdict() != Verdict::Met)
        .collect();
    let worst = missed.first().map_or_else(
        || "Every goal is met.".to_owned(),
        |tale| {
            let (name, distance) = (&tale.name, figure(tale.distance()));
            format!("The largest miss is {distance} times its bound: {name}.")
        },
    );
    let (met, all) = (tales.len() - missed.len(), tales.len());
    format!(
        "# Results\n\n{table}\n![How far each goal is from its bound]({PLOT})\n\n\
         {met} of {all} goals are met. {worst}\n\n{GUIDE}",
    )
}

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
        }
    }

    #[test]
    fn the_page_names_the_largest_miss() {
        let missed = tale(Bound::AtMost(2.0), 3.0);
        assert!((missed.distance() - 1.5).abs() < 1e-9);
        let met = tale(Bound::AtLeast(3.0), 6.0);
        assert!((met.distance() - 0.5).abs() < 1e-9);
        let text = page(&[missed, met]);
        assert!(
            text.contains("1 of 2 goals are met. The largest miss is 1.50 times"),
            "{text}"
        );
        assert_eq!(tale(Bound::AtMost(0.0), 0.0).distance(), 0.0);
    }

    #[test]
    fn the_stored_page_tells_of_the_stored_results() {
        let results = workspace_dir().join("results");
        let mut tales = read(&results).unwrap();
        tales.sort_by(|a, b| b.distance().total_cmp(&a.distance()));
        let stored = fs::read_to_string(results.join("README.md")).unwrap();
        assert!(stored == page(&tales), "run `just report`");
    }
}
