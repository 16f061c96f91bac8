//! The short form of a result for a terminal: the histograms, one table and the verdict.

use std::fmt::Write;
use std::path::Path;

use anyhow::Result;
use loadgen::report::Hops;
use loadgen::report::html::percentile_rows;
use loadgen::report::table::Page;

use super::histograms::{self, Latency};
use super::paper::Expected;
use super::result::ResultFile;
use super::table::{Table, figure};
use crate::verdict::Verdict;

/// Renders the result in `folder`. Hops appear only where the Chord paper has a figure for them.
///
/// # Errors
/// If a file of the result is damaged.
pub fn render(result: &ResultFile, folder: &Path) -> Result<String> {
    let (latencies, expected) = (histograms::read(result, folder)?, Expected::read(folder)?);
    let mut page = Page::default();
    for of_subject in latencies.chunk_by(|one, other| one.cell.subject == other.cell.subject) {
        let mut columns = Vec::from_iter(of_subject.iter().map(|it| (it.kind, &it.histogram)));
        columns.sort_by_key(|it| it.0);
        page.histograms(&of_subject[0].cell.subject, &columns);
    }
    for it in &result.hops {
        if let Some(beside) = expected.beside(it) {
            let _ = writeln!(page.text, "{}: {beside}", it.cell.subject);
            page.hops(&Hops {
                latency: Vec::new(),
                ..it.hops.clone()
            });
        }
    }
    let rows = percentile_rows(latencies.iter().map(Latency::percentiles));
    Ok(format!(
        "{}{}\n{}",
        page.text,
        Table { rows },
        verdict(result)
    ))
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
            let value = goal
                .value
                .map(|it| format!("{} {}, ", figure(it.median), goal.unit));
            let _ = writeln!(
                text,
                "  {}: {}wanted {bound}, {verdict}",
                goal.name,
                value.unwrap_or_default()
            );
        }
    }
    if !result.notes.is_empty() {
        text += "Some turns were disturbed: the page has the notes.\n";
    }
    text
}
