//! Renders one result, or two side by side, as Markdown that also lines up in a terminal, and
//! writes the files of a result.

pub(crate) mod costs;
mod goal_bars;
pub(crate) mod histograms;
pub(crate) mod html;
mod opening;
mod paper;
mod records;
pub mod result;
mod slowest;
pub mod story;
mod table;
pub mod terminal;
mod unit;

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::Result;
use reporting::HTML_FILE;
use reporting::html::figure_rows;
use reporting::table::Page;

use self::records::Records;
use self::unit::Unit;
use crate::measure::Measure;
use crate::report::histograms::Latency;
use crate::report::result::{GoalOutcome, Measurement, ResultFile};
use crate::report::table::{Table, figure, shown};

/// Writes the files of a result: the figures, the page in Markdown, and the page for browsers with its first pictures.
///
/// # Errors
/// If a file cannot be written, or a plot cannot be drawn.
pub fn write(result: &ResultFile, turns: &Path, folder: &Path) -> Result<()> {
    result.write(folder)?;
    let latencies = histograms::read(result, folder)?;
    let records = Records::read(folder)?;
    fs::write(
        folder.join("README.md"),
        page(result) + &bars(result, &latencies, &records),
    )?;
    fs::write(
        folder.join(HTML_FILE),
        html::page(result, &records, &latencies, turns)?,
    )?;
    // A page in Markdown can only link to a picture.
    for (file, picture) in opening::pictures(result, &records, &latencies) {
        fs::write(folder.join(file), picture.plot.svg()?)?;
    }
    Ok(())
}

/// Writes the page for browsers of a stored result, unless it has one. The page of the run itself
/// has more plots.
///
/// # Errors
/// If a file of the result is damaged, or the page cannot be written.
pub fn restore_page(result: &ResultFile, folder: &Path) -> Result<()> {
    let file = folder.join(HTML_FILE);
    if !file.exists() {
        fs::write(file, html::render(result, folder)?)?;
    }
    Ok(())
}

/// The [`page`] of the result in `folder`, followed by its histograms. They come last so that they
/// stay on the screen of a terminal.
///
/// # Errors
/// If a histogram log is damaged.
pub fn full_page(result: &ResultFile, folder: &Path) -> Result<String> {
    let (latencies, records) = (histograms::read(result, folder)?, Records::read(folder)?);
    Ok(page(result) + &bars(result, &latencies, &records))
}

/// The reasons why the generator has failed any turn of the result in `folder`.
pub fn faults(folder: &Path) -> Result<Vec<String>> {
    Ok(Records::read(folder)?.verdict().unwrap_or_default().faults)
}

/// The histograms of latency and hops as the load generator prints them, and their percentiles.
fn bars(result: &ResultFile, latencies: &[Latency], records: &Records) -> String {
    if latencies.is_empty() {
        return String::new();
    }
    let mut page = Page::default();
    for latency in latencies {
        let _ = writeln!(
            page.text,
            "{}: latency, share, cumulative share",
            latency.name()
        );
        page.latencies(&latency.latencies);
    }
    for it in &result.hops {
        let _ = writeln!(page.text, "{}", String::from(it.cell.clone()));
        if let Some(beside) = records.beside(result, it) {
            let _ = writeln!(page.text, "{beside}");
        }
        page.hops(&it.hops);
    }
    let rows = figure_rows(latencies.iter().map(Latency::figures));
    let outcomes = records.outcomes().map(|it| format!(" {it}."));
    format!(
        "\n## Histograms\n\nAll rounds merged.{}\n\n```text\n{}\n```\n\n{}",
        outcomes.unwrap_or_default(),
        page.text.trim_end(),
        Table { rows }
    )
}

/// One result: its origin, goals and figures.
#[must_use]
pub fn page(result: &ResultFile) -> String {
    let mut page = head(result);
    for line in &result.subjects {
        let _ = writeln!(page, "- {line}");
    }
    for line in &result.skipped {
        let _ = writeln!(page, "- left out: {line}");
    }
    if !result.goals.is_empty() {
        let _ = write!(page, "\n## Goals\n\n{}", goals(&result.goals));
    }
    for (title, table) in result.costs.tables(result) {
        let _ = write!(page, "\n## {title}\n\n{table}");
    }
    let _ = write!(
        page,
        "\n## Figures\n\n{}\n\n{}",
        method(result),
        figures(result)
    );
    if !result.notes.is_empty() {
        page.push_str("\n## Notes\n\n");
    }
    for note in &result.notes {
        let cell = String::from(note.cell.clone());
        let _ = writeln!(page, "- {cell}, round {}: {}", note.round, note.text);
    }
    page
}

#[must_use]
pub fn goals(goals: &[GoalOutcome]) -> Table {
    let mut table = Table::new(&["goal", "measured", "range", "wanted", "verdict"]);
    for goal in goals {
        let median = goal.value.map(|value| value.median);
        let unit = Unit::readable(&goal.unit, median.unwrap_or_default());
        table.row([
            goal.name.clone(),
            median.map(|median| unit.amount(median)).unwrap_or_default(),
            goal.value
                .map(|value| unit.range(value))
                .unwrap_or_default(),
            goal.bound
                .map(|bound| unit.bound(bound))
                .unwrap_or_default(),
            goal.verdict
                .map(|verdict| verdict.to_string())
                .unwrap_or_default(),
        ]);
    }
    table
}

/// Every figure that both results have, and the second divided by the first.
///
/// The two did not take turns, so the ratio also depends on the state of the machine. The page says
/// so.
#[must_use]
pub fn comparison(a: &ResultFile, b: &ResultFile) -> String {
    let mut table = Table::new(&["where", "what", "unit", "A", "B", "B / A"]);
    for one in &a.measurements {
        let same = |other: &&Measurement| other.cell == one.cell && other.name == one.name;
        let Some(other) = b.measurements.iter().find(same) else {
            continue;
        };
        let unit = Unit::readable(&one.unit, one.value.median);
        table.row([
            String::from(one.cell.clone()),
            shown(one.name.name()),
            unit.name.clone(),
            unit.figure(one.value.median),
            unit.figure(other.value.median),
            figure(other.value.median / one.value.median),
        ]);
    }
    let mut page = String::new();
    let _ = writeln!(page, "A: {}\nB: {}\n", source(a), source(b));
    if table.is_empty() {
        page.push_str("The two have no figure in common.\n");
        return page;
    }
    if a.machine != b.machine {
        page.push_str("The machines differ: these ratios say nothing about the programs.\n\n");
    }
    let _ = write!(
        page,
        "{table}\nA and B did not take turns: compare the ratios of goals first.\n\n{}",
        goal_comparison(a, b)
    );
    page
}

fn goal_comparison(a: &ResultFile, b: &ResultFile) -> Table {
    let mut table = Table::new(&["goal", "A", "B", "wanted", "verdict A", "verdict B"]);
    let median = |goal: &GoalOutcome| goal.value.map(|value| figure(value.median));
    let verdict = |goal: &GoalOutcome| goal.verdict.map(|verdict| verdict.to_string());
    for one in &a.goals {
        if let Some(other) = b.goals.iter().find(|other| other.name == one.name) {
            table.row([
                one.name.clone(),
                median(one).unwrap_or_default(),
                median(other).unwrap_or_default(),
                one.bound.map(|bound| bound.to_string()).unwrap_or_default(),
                verdict(one).unwrap_or_default(),
                verdict(other).unwrap_or_default(),
            ]);
        }
    }
    table
}

fn head(result: &ResultFile) -> String {
    format!(
        "# {}\n\n{}\n\n- command: `{}`\n- started: {}\n- revision: {}\n- machine: {}\n",
        result.name,
        result.about,
        result.command,
        result.started,
        result.revision.line(),
        result.machine.line(),
    )
}

fn source(result: &ResultFile) -> String {
    format!(
        "{}, {}, {}",
        result.name,
        result.started,
        result.revision.line()
    )
}

fn method(result: &ResultFile) -> &'static str {
    if result.measurements.iter().any(|it| it.is_merged) {
        "Median and range of all rounds. The load generator's percentiles are not medians: they \
         come from the merged histogram. Goals judge the median of the rounds, or for \
         faults and the slowest answer the worst one."
    } else {
        "Median and range of all rounds."
    }
}

fn figures(result: &ResultFile) -> Table {
    let mut table = Table::new(&["where", "what", "value", "range", "unit", "note"]);
    for measurement in &result.measurements {
        // The inverse of the processor time adds nothing to a page. The plots of `report.html` show
        // the other percentiles.
        if matches!(
            measurement.name,
            Measure::RequestsPerCpuSecond | Measure::P90 | Measure::P99_9 | Measure::P99_99
        ) {
            continue;
        }
        let has_note = result
            .notes
            .iter()
            .any(|note| note.cell == measurement.cell);
        let note = if has_note { "see notes" } else { "" };
        let unit = Unit::readable(&measurement.unit, measurement.value.median);
        table.row([
            String::from(measurement.cell.clone()),
            shown(measurement.name.name()),
            unit.figure(measurement.value.median),
            unit.range(measurement.value),
            unit.name,
            note.to_owned(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use harness::machine::{Machine, Revision};

    use super::*;
    use crate::measure::Figures;
    use crate::report::result::{Note, Rounds, SCHEMA};
    use crate::scenario::{Cell, Goal};

    pub(super) fn result(p50: f64) -> ResultFile {
        let mut rounds = Rounds::default();
        let cell = Cell::try_from("node/get".to_owned()).unwrap();
        rounds.add(&cell, &Figures::from([(Measure::P50, p50)]));
        let goal = "name = \"fast\"\nmeasure = \"p50\"\nof = \"node/get\"\nat_most = 2.0";
        let goal: Goal = toml::from_str(goal).unwrap();
        ResultFile {
            schema: SCHEMA,
            name: "x".to_owned(),
            about: "About x.".to_owned(),
            command: "bench run x".to_owned(),
            started: "2026-01-02T00:00:00Z".to_owned(),
            revision: Revision {
                commit: "0123456789".to_owned(),
                modified: true,
            },
            build: None,
            machine: Machine::here(),
            measurements: rounds.measurements(),
            goals: vec![rounds.judge(&goal)],
            notes: vec![Note {
                cell,
                round: 2,
                text: "the generator was late".to_owned(),
            }],
            subjects: vec!["node: fsync = always, data on ext4 (/dev/vda)".to_owned()],
            skipped: vec!["redis: redis-server is not installed".to_owned()],
            hops: Vec::new(),
            costs: costs::Costs::default(),
        }
    }

    #[test]
    fn a_page_tells_source_goals_and_figures() {
        let page = page(&result(3.0));
        for part in [
            "revision: 0123456 with uncommitted changes",
            "| fast | 3.00 µs  |",
            "missed by 50 %",
            "| node/get | p50  |",
            "see notes",
            "- node/get, round 2: the generator was late",
            "- node: fsync = always, data on ext4 (/dev/vda)\n- left out: redis: redis-server is",
        ] {
            assert!(page.contains(part), "{part} in\n{page}");
        }
    }

    #[test]
    fn a_page_shows_long_waits_in_milliseconds() {
        let page = page(&result(899_755.0));
        for part in [
            "| 900 ms   | 900 – 900 | ≤ 0.002 ms |",
            "| 900   | 900 – 900 | ms ",
        ] {
            assert!(page.contains(part), "{part} in\n{page}");
        }
    }

    #[test]
    fn a_comparison_divides_the_second_by_the_first() {
        let text = comparison(&result(2.0), &result(3.0));
        assert!(text.contains("| 2.00 | 3.00 | 1.50  |"), "{text}");
        let mut empty = result(1.0);
        empty.measurements.clear();
        assert!(comparison(&empty, &result(1.0)).contains("no figure in common"));
    }
}
