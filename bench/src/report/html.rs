//! A result as a page for browsers: one file that loads nothing else.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use loadgen::report::html::{self, Document};
use loadgen::report::plot::Series;
use loadgen::report::{SUMMARY_FILE, Summary};

use super::paper::Expected;
use crate::report;
use crate::report::costs::Costs;
use crate::report::histograms::{self, Latency};
use crate::report::result::ResultFile;

/// Renders the verdict, histograms, percentile curves, hops and all figures. `turns` has the
/// result's `histograms` and a folder with the files of the load generator for each turn; the page
/// leaves out the parts whose files are missing.
///
/// # Errors
/// If a file is damaged, or a plot cannot be drawn.
pub fn render(result: &ResultFile, turns: &Path) -> Result<String> {
    page(
        result,
        (&Costs::read(turns)?, &Expected::read(turns)?),
        &histograms::read(result, turns)?,
        turns,
    )
}

pub(super) fn page(
    result: &ResultFile,
    (costs, expected): (&Costs, &Expected),
    latencies: &[Latency],
    turns: &Path,
) -> Result<String> {
    let mut page = Document::new(&format!("Scenario {}", result.name));
    verdict(&mut page, result);
    for (title, table) in costs.tables(result) {
        page.element("h2", title);
        page.table(&table.rows);
    }
    if !latencies.is_empty() {
        page.element("h2", "Latency, all rounds merged");
        page.table(&html::percentile_rows(
            latencies.iter().map(Latency::percentiles),
        ));
        for latency in latencies {
            page.histogram(&latency.name(), &latency.histogram);
        }
        curves(&mut page, latencies)?;
    }
    if !result.hops.is_empty() {
        page.element("h2", "Hops: nodes contacted, including the owner");
    }
    for it in &result.hops {
        let cell = String::from(it.cell.clone());
        if let Some(beside) = expected.beside(it) {
            page.element("p", &format!("{cell}: {beside}."));
        }
        page.hops(&format!("{cell}, {}", it.hops.way), &it.hops);
    }
    page.element("h2", "Figures");
    page.element("p", report::method(result));
    page.table(&report::figures(result).rows);
    conditions(&mut page, result);
    first_round(&mut page, result, turns)?;
    Ok(page.finish())
}

fn verdict(page: &mut Document, result: &ResultFile) {
    let mut text = match (result.misses(), result.judged()) {
        (_, 0) => "No goal was judged.".to_owned(),
        (0, judged) => format!("{judged} of {judged} goals met."),
        (missed, judged) => format!("{missed} of {judged} goals missed."),
    };
    if !result.notes.is_empty() {
        text += " Some turns were disturbed: see the notes below.";
    }
    if !result.skipped.is_empty() {
        text += &format!(" Skipped: {}.", result.skipped.join("; "));
    }
    page.verdict(result.misses() == 0 && result.skipped.is_empty(), &text);
    page.element("p", &result.about);
    if !result.goals.is_empty() {
        page.table(&report::goals(&result.goals).rows);
    }
}

/// Draws a few curves in one plot, and more of them in a plot for each load.
fn curves(page: &mut Document, latencies: &[Latency]) -> Result<()> {
    let title = |latency: &Latency| match latencies.len() {
        ..=CURVES_MAX => "Latency by percentile".to_owned(),
        _ => format!("{}: latency by percentile", latency.cell.load),
    };
    for name in latencies.iter().map(title).collect::<BTreeSet<_>>() {
        let mut plot = html::percentile_plot(&name);
        for latency in latencies.iter().filter(|it| title(it) == name) {
            let points = html::percentile_curve(&latency.histogram);
            plot = plot.with(Series::line(&latency.name(), points));
        }
        page.drawing(&plot.svg()?);
    }
    Ok(())
}

fn conditions(page: &mut Document, result: &ResultFile) {
    page.element("h2", "Conditions and notes");
    page.element("code", &result.command);
    page.element("p", &report::source(result));
    page.element("p", &result.machine.line());
    for line in result.subjects.iter().chain(&result.skipped) {
        page.element("p", line);
    }
    for note in &result.notes {
        let cell = String::from(note.cell.clone());
        page.element("p", &format!("{cell}, round {}: {}", note.round, note.text));
    }
}

/// Draws the seconds of the first round. Turns of a few seconds are left out.
fn first_round(page: &mut Document, result: &ResultFile, turns: &Path) -> Result<()> {
    let cells: BTreeSet<_> = result.measurements.iter().map(|it| &it.cell).collect();
    for cell in cells {
        let file = turns.join(cell.folder(1)).join(SUMMARY_FILE);
        if !file.exists() {
            continue;
        }
        let summary = Summary::read(&file)?;
        if summary.intervals.len() < SECONDS_MIN {
            continue;
        }
        page.element("h2", &format!("{} at {}, round 1", cell.subject, cell.load));
        for plot in html::second_plots(&summary) {
            page.drawing(&html::drawing(&plot)?);
        }
    }
    Ok(())
}

/// The fewest seconds that are worth a plot.
const SECONDS_MIN: usize = 5;

/// A plot has this many colours.
const CURVES_MAX: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_comes_first_then_histograms_curves_hops_and_tables() {
        let folder = tempfile::tempdir().unwrap();
        let result = histograms::tests::two_rounds(folder.path());
        let page = render(&result, folder.path()).unwrap();
        let parts = [
            "1 of 1 goals missed",
            "<td>1 µs – 2 µs</td><td>15 000</td>",
            "<svg",
            "<td>1 node</td><td>20 000</td>",
            "<td>p99</td>",
        ];
        assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
        for unwanted in ["src=", "href=", "@import", "url(", "|--", "## "] {
            assert!(!page.contains(unwanted), "the page has {unwanted}");
        }
    }

    #[test]
    fn the_verdict_names_a_missing_peer() {
        let mut result = report::tests::result(3.0);
        result.goals.clear();
        result.notes.clear();
        result.skipped = vec!["valkey-server is not installed".to_owned()];
        let page = render(&result, tempfile::tempdir().unwrap().path()).unwrap();
        assert!(page.contains("No goal was judged. Skipped: valkey-server is not installed."));
    }

    #[test]
    fn a_long_turn_has_a_plot_of_its_seconds() {
        let result = report::tests::result(3.0);
        let turns = tempfile::tempdir().unwrap();
        let folder = turns.path().join("node-get-1");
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
        assert!(page.contains("node at get, round 1") && page.contains("Latency in each second"));
    }
}
