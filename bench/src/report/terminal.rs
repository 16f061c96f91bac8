//! The short form of a result for a terminal: the histograms, one table and the verdict.

use std::fmt::Write;
use std::path::Path;

use anyhow::Result;
use reporting::Hops;
use reporting::html::figure_rows;
use reporting::table::Page;

use super::histograms::{self, Latency};
use super::records::Records;
use super::result::ResultFile;
use super::table::{Table, figure, shown};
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
        "{}{}\n{}{}",
        page.text,
        Table { rows },
        outcomes.unwrap_or_default(),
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
                .map(|it| format!("{} {}, ", figure(it.median), shown(&goal.unit)));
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
