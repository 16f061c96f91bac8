//! The short form of a result for a terminal: the histograms, one table, and at the end an overview with the verdict.

use std::fmt::Write;
use std::path::Path;

use anyhow::Result;
use reporting::Hops;
use reporting::html::figure_rows;
use reporting::overview::{self, Column};
use reporting::table::Page;

use super::histograms::{self, Latency};
use super::opening;
use super::records::{Records, ring_size};
use super::result::ResultFile;
use super::table::Table;
use super::unit::Unit;
use crate::verdict::Verdict;

/// Renders the result in `folder`. Hops appear only for rings that route as in the Chord paper.
///
/// # Errors
/// If a file of the result is damaged.
pub fn render(result: &ResultFile, folder: &Path) -> Result<String> {
    let (latencies, records) = (histograms::read(result, folder)?, Records::read(folder)?);
    let mut page = Page::default();
    for of_subject in latencies.chunk_by(|one, other| one.cell.subject == other.cell.subject) {
        let mut columns = Vec::from_iter(of_subject.iter().map(|it| (it.kind, &it.latencies)));
        columns.sort_by_key(|it| it.0);
        page.latency_columns(&of_subject[0].cell.subject, &columns);
    }
    for it in &result.hops {
        let reference = records.reference(result, &it.cell);
        let is_plain = reference.is_some_and(|it| it.is_plain);
        if let Some(beside) = records.beside(result, it).filter(|_| is_plain) {
            let _ = writeln!(page.text, "{}: {beside}", it.cell.subject);
            page.hops(&Hops {
                latency: Vec::new(),
                ..it.hops.clone()
            });
        }
    }
    let rows = figure_rows(latencies.iter().map(Latency::figures));
    let outcomes = records.outcomes().map(|it| format!("{it}\n"));
    Ok(format!(
        "{}{}\n{}{}{}{}",
        page.text,
        Table { rows },
        lookups(result, &latencies, &records),
        outcomes.unwrap_or_default(),
        records
            .verdict()
            .map(|it| format!("verdict: {it}\n"))
            .unwrap_or_default(),
        verdict(result)
    ))
}

/// The lookups at rest beside those under churn, as the generator shows them.
fn lookups(result: &ResultFile, latencies: &[Latency], records: &Records) -> String {
    let mut lookups = Vec::from_iter(latencies.iter().filter(|it| it.kind == "lookup"));
    if lookups.is_empty() {
        return String::new();
    }
    lookups.sort_by_key(|it| {
        (
            ring_size(result, &it.cell),
            opening::state(result, records, &it.cell),
        )
    });
    let column = |it: &&Latency| {
        let ways = result
            .hops
            .iter()
            .filter(|way| way.cell == it.cell && way.hops.way != "requests");
        Column {
            name: opening::state(result, records, &it.cell)
                .unwrap_or(&it.cell.load)
                .to_owned(),
            figures: it.latencies.figures(),
            hops_mean: overview::hops_mean(ways.map(|way| &way.hops)),
        }
    };
    let mut rows = overview::rows("lookups", &Vec::from_iter(lookups.iter().map(column)));
    let sizes = lookups
        .iter()
        .map(|it| ring_size(result, &it.cell).map(|nodes| nodes.to_string()));
    rows.insert(
        1,
        ("  nodes", sizes.map(Option::unwrap_or_default).collect()),
    );
    for (at, name) in ["req/s offered", "req/s achieved"].into_iter().enumerate() {
        let rates = lookups.iter().map(|it| {
            records
                .rates(&it.cell)
                .map(|rates| overview::rate(rates[at]))
        });
        rows.push((name, rates.map(Option::unwrap_or_default).collect()));
    }
    overview::table(&rows)
}

fn verdict(result: &ResultFile) -> String {
    let (missed, judged) = (result.misses(), result.judged());
    let mut text = format!("{} of {judged} goals met\n", judged - missed);
    for goal in &result.goals {
        if let Some((bound, verdict)) = goal
            .bound
            .zip(goal.verdict)
            .filter(|it| it.1 != Verdict::Met)
        {
            let median = goal.value.map(|value| value.median);
            let unit = Unit::readable(&goal.unit, median.unwrap_or_default());
            let value = median.map(|median| format!("{}, ", unit.amount(median)));
            let _ = writeln!(
                text,
                "  {}: {}wanted {}, {verdict}",
                goal.name,
                value.unwrap_or_default(),
                unit.bound(bound)
            );
        }
    }
    if !result.notes.is_empty() {
        text += "Some turns were disturbed: the page has the notes.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_ends_with_rest_beside_churn_and_the_verdict_of_each_turn() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, file) = (folder.path(), folder.path().join("records.json"));
        let result = histograms::tests::rest_and_churn(folder);
        let text = render(&result, folder).unwrap();
        let end = text.rsplit("\n\n").next().unwrap();
        let parts = [
            "at rest",
            "under churn",
            "≥5 µs",
            "mean hops",
            "achieved",
            "20 failed",
            "verdict: PASSED",
        ];
        assert!(
            parts.map(|it| end.find(it).expect(end)).is_sorted() && end.lines().count() <= 20,
            "{end}"
        );
        let stored = std::fs::read_to_string(&file).unwrap();
        let calm = r#""reservations":["there was no churn"],"faults""#;
        std::fs::write(&file, stored.replace(r#""faults""#, calm)).unwrap();
        let text = render(&result, folder).unwrap();
        assert!(
            text.contains("but there was no churn (bad/ask)") && !text.contains("under churn"),
            "{text}"
        );
        let failed = std::fs::read_to_string(&file).unwrap().replacen(
            r#""faults":[]"#,
            r#""faults":["lost"]"#,
            1,
        );
        std::fs::write(&file, failed).unwrap();
        assert_eq!(crate::report::faults(folder).unwrap(), ["lost (bad/ask)"]);
    }
}
