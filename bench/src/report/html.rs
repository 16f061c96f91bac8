//! A result as a page for browsers: one file that loads nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use loadgen::report::html;
use loadgen::report::plot::Series;
use loadgen::report::{SUMMARY_FILE, Summary};

use crate::measure::Measure;
use crate::report;
use crate::report::goal_bars;
use crate::report::result::ResultFile;

/// Renders the verdicts, a plot of latencies for each load, and all figures. `turns` has a
/// folder with the files of the load generator for each turn.
///
/// # Errors
/// If a plot cannot be drawn.
pub fn render(result: &ResultFile, turns: &Path) -> Result<String> {
    let goals = result.goals.iter().filter_map(|goal| {
        let distance = goal.bound?.distance(goal.value?.median);
        Some((goal.name.as_str(), distance))
    });
    let goals: Vec<_> = goals.collect();
    let mut drawings = Vec::new();
    if !goals.is_empty() {
        drawings.push(goal_bars::draw(goals));
    }
    for (load, subjects) in latencies(result) {
        let mut plot = html::percentile_plot(&format!("{load}: one request in … takes longer"));
        for (subject, points) in subjects {
            plot = plot.with(Series::measured(subject, points));
        }
        drawings.push(html::drawing(&plot)?);
    }
    drawings.extend(first_round(result, turns)?);
    let text = report::page(result);
    Ok(html::page(&result.name, &result.command, &drawings, &text))
}

/// Draws the seconds and the hops of the first round. Turns of a few seconds are left out, unless
/// they have hops.
fn first_round(result: &ResultFile, turns: &Path) -> Result<Vec<String>> {
    let cells: BTreeSet<_> = result.measurements.iter().map(|it| &it.cell).collect();
    let mut drawings = Vec::new();
    for cell in cells {
        let file = turns.join(cell.folder(1)).join(SUMMARY_FILE);
        if !file.exists() {
            continue;
        }
        let summary = Summary::read(&file)?;
        if summary.intervals.len() < SECONDS_MIN && summary.hops.is_empty() {
            continue;
        }
        let name = html::escape(&format!("{} at {}, round 1", cell.subject, cell.load));
        for plot in html::seconds_and_hops(&summary) {
            drawings.push(format!(
                "<figcaption>{name}</figcaption>{}",
                html::drawing(&plot)?
            ));
        }
    }
    Ok(drawings)
}

/// The fewest seconds that are worth a plot.
const SECONDS_MIN: usize = 5;

/// A load and the percentiles of each subject. One request in so many takes longer than the
/// microseconds beside it.
type Latencies<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Vec<(f64, f64)>>>;

fn latencies(result: &ResultFile) -> Latencies<'_> {
    let mut loads = Latencies::new();
    for measurement in &result.measurements {
        let one_in = match measurement.name {
            Measure::P50 => 2.0,
            Measure::P90 => 10.0,
            Measure::P99 => 100.0,
            Measure::P99_9 => 1_000.0,
            Measure::P99_99 => 10_000.0,
            _ => continue,
        };
        // The axis is logarithmic and has no place for a latency of zero.
        if measurement.value.median > 0.0 {
            let subjects = loads.entry(&measurement.cell.load).or_default();
            let points = subjects.entry(&measurement.cell.subject).or_default();
            points.push((one_in, measurement.value.median));
        }
    }
    loads
}

#[cfg(test)]
mod tests {
    use harness::binaries::workspace_dir;

    use super::*;

    #[test]
    fn a_stored_result_has_its_verdicts_and_a_plot_for_each_load() {
        let stored = workspace_dir().join("results/2026-11-22-floor-6e62751");
        let mut result = ResultFile::read(&stored).unwrap();
        let page = render(&result, &stored).unwrap();
        let loads = latencies(&result);
        assert_eq!((loads.len(), loads["get-d1"].len()), (6, 2));
        assert_eq!(page.matches("<figure>").count(), 1 + loads.len());
        for part in ["GET over the floor, depth 1", "| met", "<title>echo: 100, "] {
            assert!(page.contains(part), "{part} is not in the page");
        }
        for elsewhere in ["src=", "href=", "@import", "url("] {
            assert!(!page.contains(elsewhere), "the page loads {elsewhere}");
        }
        // The repository keeps these pages.
        assert!(page.len() < 150_000, "{} bytes", page.len());

        result.measurements.clear();
        result.goals.clear();
        assert!(!render(&result, &stored).unwrap().contains("<figure>"));
    }

    #[test]
    fn a_long_turn_has_a_plot_of_its_seconds() {
        let stored = workspace_dir().join("results/2026-11-22-floor-6e62751");
        let result = ResultFile::read(&stored).unwrap();
        let turns = tempfile::tempdir().unwrap();
        let folder = turns.path().join("echo-get-d1-1");
        let second = |start: u8| loadgen::report::IntervalStats {
            start_s: start.into(),
            completed: 1,
            p50_us: 10.0,
            ..Default::default()
        };
        let summary = Summary {
            schema: loadgen::report::SCHEMA,
            intervals: (0..5).map(second).collect(),
            ..Summary::default()
        };
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(
            folder.join(SUMMARY_FILE),
            serde_json::to_vec(&summary).unwrap(),
        )
        .unwrap();
        let page = render(&result, turns.path()).unwrap();
        assert!(
            page.contains("echo at get-d1, round 1") && page.contains("Latency in each second")
        );
    }
}
