//! A result as a page for browsers: one file that loads nothing else.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use reporting::html::{Document, Picture};
use reporting::{HLOG_FILE, SUMMARY_FILE, Summary, html};

use super::opening::{self, CURVES_MAX};
use super::records::Records;
use crate::report;
use crate::report::histograms::{self, Latency};
use crate::report::result::ResultFile;

/// Renders the verdict, the pictures of lookups, the goals, histograms, hops and all figures.
/// `turns` has the result's files and a folder with those of the load generator for each turn; the
/// page leaves out the parts whose files are missing.
///
/// # Errors
/// If a file is damaged, or a plot cannot be drawn.
pub(crate) fn render(result: &ResultFile, turns: &Path) -> Result<String> {
    page(
        result,
        &Records::read(turns)?,
        &histograms::read(result, turns)?,
        turns,
    )
}

pub(super) fn page(
    result: &ResultFile,
    records: &Records,
    latencies: &[Latency],
    turns: &Path,
) -> Result<String> {
    let mut page = Document::new(&format!("Scenario {}", result.name));
    verdict(&mut page, result, records);
    let pictures = opening::pictures(result, records, latencies).into_iter();
    page.pictures(&Vec::from_iter(pictures.map(|(_, picture)| picture)))?;
    page.element("p", &result.about);
    if !result.goals.is_empty() {
        page.table(&report::goals(&result.goals).rows);
    }
    for (title, table) in result.costs.tables(result) {
        page.element("h2", title);
        page.table(&table.rows);
    }
    if !latencies.is_empty() {
        page.element("h2", "Latency, all rounds merged");
        page.table(&html::figure_rows(latencies.iter().map(Latency::figures)));
        for latency in latencies {
            page.latencies(&latency.name(), &latency.latencies);
        }
        page.pictures(&curves(latencies))?;
    }
    if !result.hops.is_empty() {
        page.element("h2", "Hops, including the owner");
    }
    for it in &result.hops {
        let cell = String::from(it.cell.clone());
        if let Some(beside) = records.beside(result, it) {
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

fn verdict(page: &mut Document, result: &ResultFile, records: &Records) {
    let mut text = match (result.misses(), result.judged()) {
        (_, 0) => "No goal was judged.".to_owned(),
        (0, judged) => format!("{judged} of {judged} goals met."),
        (missed, judged) => format!("{missed} of {judged} goals missed."),
    };
    if let Some(outcomes) = records.outcomes() {
        text += &format!(" {outcomes}.");
    }
    if !result.notes.is_empty() {
        text += " See the notes on disturbed turns.";
    }
    if !result.skipped.is_empty() {
        text += &format!(" Skipped: {}.", result.skipped.join("; "));
    }
    let failed = records
        .verdict()
        .filter(|it| !it.faults.is_empty() || !it.reservations.is_empty());
    text.extend(failed.iter().map(|it| format!(" {it}.")));
    page.verdict(
        failed.is_none() && result.misses() == 0 && result.skipped.is_empty(),
        &text,
    );
}

/// Draws a few curves in one plot. More of them get a plot for each kind of request, or else for
/// each load.
fn curves(latencies: &[Latency]) -> Vec<Picture> {
    let of_kind = |kind| latencies.iter().filter(|it| it.kind == kind).count();
    let is_by_kind = latencies.iter().all(|it| of_kind(it.kind) <= CURVES_MAX);
    let title = |latency: &Latency| match latencies.len() {
        ..=CURVES_MAX => "Latency by percentile".to_owned(),
        _ if is_by_kind => format!("{} by percentile", latency.kind),
        _ => format!("{} by percentile", latency.cell.load),
    };
    let picture = |name: String| {
        let curves = latencies.iter().filter(|it| title(it) == name);
        let curves = Vec::from_iter(curves.map(|it| (it.name(), &it.latencies)));
        Picture::percentiles(&name, &curves, "")
    };
    let titles: BTreeSet<_> = latencies.iter().map(title).collect();
    titles.into_iter().filter_map(picture).collect()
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
        let turn = turns.join(cell.folder(1));
        let file = turn.join(SUMMARY_FILE);
        if !file.exists() {
            continue;
        }
        let summary = Summary::read(&file)?;
        if summary.intervals.len() < SECONDS_MIN {
            continue;
        }
        page.element("h2", &format!("{} at {}, round 1", cell.subject, cell.load));
        let log = input::stored(&turn.join(HLOG_FILE)).unwrap_or_default();
        for plot in html::second_plots(&summary, &log)? {
            page.drawing(&plot.svg()?);
        }
    }
    Ok(())
}

/// The fewest seconds that are worth a plot.
const SECONDS_MIN: usize = 5;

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
            "<td>1 hop</td><td>20 000</td>",
            "<td>p99</td>",
        ];
        assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());
        for unwanted in ["src=", "href=", "@import", "url(", "|--", "## "] {
            assert!(!page.contains(unwanted), "the page has {unwanted}");
        }
    }

    #[test]
    fn a_stored_result_with_lookups_opens_with_three_pictures() {
        let folder = tempfile::tempdir().unwrap();
        let result = histograms::tests::rest_and_churn(folder.path());
        report::restore_page(&result, folder.path()).unwrap();
        let page = std::fs::read_to_string(folder.path().join("report.html")).unwrap();
        let parts = [
            "800 requests due: 780 answered, 0 late, 20 failed",
            ">Lookups by percentile<",
            ">at rest, 4 nodes (calm/ask)<",
            ">under churn, 16 nodes (bad/ask)<",
            ">no answer: a lower bound<",
            ">Hops of lookups<",
            ">plain Chord would need ½·log2 N + 1 = 2.00<",
            ">plain Chord would need ½·log2 N + 1 = 2.95<",
            ">Lookups in each second<",
            ">kill<",
            "The first round of bad/ask.",
            "<table>",
            "<td>≥5</td>",
            "<td>no answer</td><td>20</td>",
            "<td>hops_mean</td>",
        ];
        let places = parts.map(|part| page.find(part).expect(part));
        assert!(places.is_sorted(), "{places:?}");
        let markdown = report::full_page(&result, folder.path()).unwrap();
        assert!(markdown.contains("≥5"), "{markdown}");
        for word in ["rpc", "forwards", "contacted"] {
            assert!(!page.contains(word) && !markdown.contains(word), "{word}");
        }
    }

    #[test]
    fn the_first_pictures_are_also_files() {
        let folder = tempfile::tempdir().unwrap();
        let result = histograms::tests::rest_and_churn(folder.path());
        report::write(&result, folder.path(), folder.path()).unwrap();
        let read = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();
        for name in [
            "lookups-by-percentile.svg",
            "hops-of-lookups.svg",
            "lookups-in-each-second.svg",
        ] {
            assert!(
                read(name).starts_with("<svg") && read("report.html").contains(&read(name)),
                "{name}"
            );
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
        let second = |start: u8| reporting::IntervalStats {
            start_s: start.into(),
            completed: 1,
            p50_us: 10.0,
            ..Default::default()
        };
        let summary = Summary {
            schema: reporting::SCHEMA,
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
