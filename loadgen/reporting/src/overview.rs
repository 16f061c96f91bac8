//! The answer of a run on one screen: latency and hops at rest and under churn, the rates, the failures
//! and the verdict.

use std::fmt::Write as _;

use latency::Figures;

use crate::html::events::is_partition;
use crate::outcomes::Outcomes;
use crate::plot::axis::time;
use crate::review::Review;
use crate::table::round;
use crate::verdict::{FOREIGN_VALUES, Verdict};
use crate::{Hops, Summary};

/// Some requests whose figures stand beside those of others.
pub struct Column {
    pub name: String,
    pub figures: Figures,
    pub hops_mean: Option<f64>,
}

/// A row has a name and a cell for each column.
pub type Row = (&'static str, Vec<String>);

/// The text has at most 20 lines.
pub(crate) fn render(summary: &Summary, review: &Review) -> String {
    let achieved = rate(summary.achieved_per_s());
    let mut lines = vec![
        match summary.workload.rate_per_s {
            Some(offered) => format!("rate: {} req/s offered, {achieved} achieved", rate(offered)),
            None => format!("rate: {achieved} req/s achieved in a closed loop"),
        },
        Outcomes::of(summary).to_string(),
    ];
    if let Some(churn) = &summary.churn {
        let ends = churn.events.iter().filter(|it| it.is_end()).count();
        let cuts = churn.events.iter().filter(|it| is_partition(it)).count();
        let counts = &summary.counts;
        lines.push(format!(
            "nodes seen to end: {ends} · partitions: {cuts} · wrong owners: {} · repeats: {}",
            counts.misdirected, counts.repeated
        ));
    }
    lines.extend(
        cautions(summary, review)
            .into_iter()
            .map(|it| format!("caution: {it}")),
    );
    if summary.bottleneck.limited {
        lines.push(
            "caution: the generator itself has limited this run; the details say why".to_owned(),
        );
    }
    lines.push(format!("verdict: {}", Verdict::of(summary)));
    format!("{}{}\n", table(&rows_of(summary, review)), lines.join("\n"))
}

/// The circumstances that limit what the figures and the verdict say.
pub(crate) fn cautions(summary: &Summary, review: &Review) -> Vec<String> {
    let mut cautions =
        Vec::from_iter(
            review
                .deviations
                .split_first()
                .map(|(first, rest)| match rest.len() {
                    0 => first.clone(),
                    more => format!("{first}; {more} more under NOT AS PLANNED"),
                }),
        );
    if summary.metric(FOREIGN_VALUES) > Some(0.0) {
        cautions.push(
            "another run writes these keys, and its values are not judged; use another --data-seed"
                .to_owned(),
        );
    }
    cautions
}

pub(crate) fn rows_of(summary: &Summary, review: &Review) -> Vec<Row> {
    let lookups = summary.lookup_stats();
    let title = lookups.map_or("requests", |_| "lookups");
    let Some(split) = &review.split else {
        let ways = summary
            .hops
            .iter()
            .filter(|it| lookups.is_none() || it.way != "requests");
        let whole = Column {
            name: "whole run".to_owned(),
            figures: lookups.map_or_else(|| summary.figures(), |it| summary.figures_of(it)),
            hops_mean: hops_mean(ways),
        };
        return rows(title, &[whole]);
    };
    let parts = split.parts();
    let columns = parts.map(|(name, part)| Column {
        name: format!("{name} ({} s)", part.seconds),
        figures: part.shown(summary).latencies.figures(),
        hops_mean: part.shown(summary).hops_mean(),
    });
    let mut rows = rows(title, &columns);
    if lookups.is_some() {
        // Reads and writes may wait for longer than lookups, because the new owner has to claim their slot.
        let all = parts.map(|(_, part)| latency(&part.requests.latencies.figures(), P99));
        rows.push(("p99 of all requests", all.into()));
    }
    rows
}

/// The mean hops of several ways together.
pub fn hops_mean<'a>(ways: impl Iterator<Item = &'a Hops>) -> Option<f64> {
    let (mut answers, mut hops) = (0.0, 0.0);
    for way in ways {
        answers += way.count() as f64;
        hops += way.count() as f64 * way.rpcs_mean;
    }
    (answers > 0.0).then(|| hops / answers)
}

#[must_use]
pub fn rows(title: &'static str, columns: &[Column]) -> Vec<Row> {
    let row = |name, cell: &dyn Fn(&Column) -> String| (name, columns.iter().map(cell).collect());
    let mut rows = vec![
        row(title, &|it| it.name.clone()),
        row("  count", &|it| round(it.figures.percentiles.count as f64)),
        row("  without an answer", &|it| {
            round(it.figures.unanswered as f64)
        }),
    ];
    for (name, index) in [("  p50", 0), ("  p90", 1), ("  p99", P99), ("  slowest", 5)] {
        rows.push(row(name, &|it| latency(&it.figures, index)));
    }
    if columns.iter().any(|it| it.hops_mean.is_some()) {
        rows.push(row("  mean hops", &|it| {
            it.hops_mean
                .map_or(NONE.to_owned(), |mean| format!("{mean:.2}"))
        }));
    }
    rows
}

#[must_use]
pub fn table(rows: &[Row]) -> String {
    let mut text = String::new();
    for (name, cells) in rows {
        let _ = write!(text, "{name:<20}");
        for cell in cells {
            let _ = write!(text, " {cell:>19}");
        }
        text.push('\n');
    }
    text
}

/// Requests a second, with at least two significant digits.
#[must_use]
pub fn rate(per_s: f64) -> String {
    match per_s > 0.0 && per_s < 10.0 {
        true => format!("{per_s:.*}", (1.0 - per_s.log10().floor()) as usize),
        false => round(per_s),
    }
}

fn latency(figures: &Figures, index: usize) -> String {
    match figures.percentiles.count {
        0 => NONE.to_owned(),
        _ => figures.times()[index].text(|us| time(us.max(0.001))),
    }
}

/// The index into [`Figures::times`].
const P99: usize = 2;
const NONE: &str = "-";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_rate_is_not_zero() {
        assert_eq!(
            [0.0, 0.004, 0.5, 7.72, 1_500.0].map(rate),
            ["0", "0.0040", "0.50", "7.7", "1 500"]
        );
    }
}
