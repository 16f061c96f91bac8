//! The answer of a run on one screen: latency and hops at rest and under churn, the rates, the failures
//! and the verdict.

use std::fmt::Write as _;

use latency::Figures;

use crate::closing::Closing;
use crate::outcomes::Outcomes;
use crate::plot::axis::time;
use crate::review::{Part, Review};
use crate::seen::Seen;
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

#[must_use]
pub fn closing(summary: &Summary, review: &Review) -> Closing {
    let mut figures = Vec::from_iter(table(&rows_of(summary, review)).lines().map(str::to_owned));
    let achieved = rate(summary.achieved_per_s());
    figures.push(match summary.workload.rate_per_s {
        Some(offered) => format!("rate: {} req/s offered, {achieved} achieved", rate(offered)),
        None => format!("rate: {achieved} req/s achieved in a closed loop"),
    });
    figures.push(Outcomes::of(summary).to_string());
    if let Some(seen) = Seen::of(summary) {
        let counts = &summary.counts;
        figures.push(seen.to_string());
        figures.push(format!(
            "wrong owners: {} · repeats: {}",
            counts.misdirected, counts.repeated
        ));
    }
    figures.extend(summary.consistency().map(|it| it.to_string()));
    let mut cautions = cautions(summary);
    if summary.bottleneck.limited {
        cautions.push("the generator itself has limited this run; the details say why".to_owned());
    }
    Closing {
        figures,
        cautions,
        verdict: Verdict::of(summary),
        answer: None,
    }
}

/// The circumstances that limit what the figures and the verdict say.
pub(crate) fn cautions(summary: &Summary) -> Vec<String> {
    let deviations = summary.deviations.split_first();
    let mut cautions = Vec::from_iter(deviations.map(|(first, rest)| match rest.len() {
        0 => first.clone(),
        more => format!("{first}; {more} more under NOT AS PLANNED"),
    }));
    if summary.metric(FOREIGN_VALUES) > Some(0.0) {
        cautions.push(
            "another run writes these keys, and its values are not judged; use another --data-seed"
                .to_owned(),
        );
    }
    cautions
}

pub(crate) fn rows_of<'a>(summary: &Summary, review: &'a Review) -> Vec<Row> {
    let lookups = summary.lookup_stats();
    let title = lookups.map_or("requests", |_| "lookups");
    let parts = match (&review.split, &review.whole) {
        (Some(split), _) => {
            let named =
                |(name, part): (&str, &'a Part)| (format!("{name} ({} s)", part.seconds), part);
            Vec::from_iter(split.parts().into_iter().map(named))
        }
        (None, Some(whole)) if whole.shown(summary).len() > 1 => vec![(WHOLE.to_owned(), whole)],
        (None, _) => return rows(title, &[whole_run(summary)]),
    };
    let (mut columns, mut modes, mut all) = (Vec::new(), Vec::new(), Vec::new());
    for (name, part) in parts {
        for (mode, samples) in part.shown(summary) {
            columns.push(Column {
                name: name.clone(),
                figures: samples.latencies.figures(),
                hops_mean: samples.hops_mean(),
            });
            modes.push(mode);
            all.push(latency(&part.requests.latencies.figures(), P99));
        }
    }
    let mut rows = rows(title, &columns);
    if modes.iter().any(Option::is_some) {
        rows.insert(
            1,
            (
                "  mode",
                modes
                    .iter()
                    .map(|it| it.unwrap_or(NONE).to_owned())
                    .collect(),
            ),
        );
    }
    if lookups.is_some() {
        // Reads and writes may wait for longer than lookups, because the new owner has to claim their slot.
        rows.push(("p99 of all requests", all));
    }
    rows
}

/// The lookups of a run, or all its requests if it has no lookups.
fn whole_run(summary: &Summary) -> Column {
    let lookups = summary.lookup_stats();
    let ways = summary.hops.iter();
    Column {
        name: WHOLE.to_owned(),
        figures: lookups.map_or_else(|| summary.figures(), |it| summary.figures_of(it)),
        hops_mean: hops_mean(ways.filter(|it| lookups.is_none() || it.way != "requests")),
    }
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
    let width = |at: usize| {
        let cells = rows.iter().filter_map(|row| row.1.get(at));
        cells
            .map(|it| it.chars().count() + 1)
            .fold(CELL_WIDTH_MIN, usize::max)
    };
    let mut text = String::new();
    for (name, cells) in rows {
        let _ = write!(text, "{name:<20}");
        for (at, cell) in cells.iter().enumerate() {
            let _ = write!(text, " {cell:>0$}", width(at));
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
const WHOLE: &str = "whole run";
const CELL_WIDTH_MIN: usize = 12;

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
