//! The two tables of a curve: one for the lookups, and a side table for reads, costs and consistency.

use std::collections::BTreeSet;

use latency::Time;

use super::rounds::{self, Rounds};
use super::{Curve, Point, Variable, percentile_name};
use crate::overview;
use crate::plot::axis::time;

/// The head of a column, and the text of one row if that has the figure.
type Cell = (String, Option<String>);

impl Curve {
    /// The table of these points as lines of text. The first one is the head.
    pub fn table<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Vec<String> {
        lines(&self.rows(&rounds::by_value(points)))
    }

    pub(super) fn side_table<'a>(
        &self,
        points: impl IntoIterator<Item = &'a Point>,
    ) -> Vec<String> {
        lines(&self.side_rows(&rounds::by_value(points)))
    }

    /// The head, and then a row for each value and mode.
    pub(super) fn rows(&self, values: &[Rounds]) -> Vec<Vec<String>> {
        let rows = values.iter().flat_map(|rounds| {
            // A round that has failed may lack modes, or have no figures at all.
            let fullest = rounds.0.iter().max_by_key(|it| it.lines.len());
            let lines = fullest.into_iter().flat_map(|it| &it.lines);
            let mut modes = Vec::from_iter(lines.map(|it| it.mode.as_deref()));
            modes.resize(modes.len().max(1), None);
            modes.into_iter().map(move |mode| self.row(rounds, mode))
        });
        grid(&Vec::from_iter(rows))
    }

    /// The head, and then a row for each value. There is no row if the runs have none of these figures.
    pub(super) fn side_rows(&self, values: &[Rounds]) -> Vec<Vec<String>> {
        let row = |rounds: &Rounds| {
            let mut row = vec![self.value(rounds)];
            row.extend(self.latencies(rounds, "read ", |it| Some(&it.reads)));
            let sent = rounds.median(|it| it.node_sent_bytes_per_s);
            let cpu = rounds.median(|it| it.node_cpu_ms_per_s);
            row.extend([
                cell("bytes/s/node", sent.map(overview::rate)),
                cell("CPU ms/s/node", cpu.map(|it| format!("{it:.1}"))),
                cell(
                    "inconsistent",
                    rounds.median(Point::inconsistent_share).map(percent),
                ),
            ]);
            row
        };
        let mut rows = grid(&Vec::from_iter(values.iter().map(row)));
        rows.retain(|it| it.len() > 1);
        rows
    }

    fn row(&self, rounds: &Rounds, mode: Option<&str>) -> Vec<Cell> {
        let sizes = BTreeSet::from_iter(self.points.iter().map(|it| it.nodes_at_start));
        let has_sizes = sizes.len() > 1 && self.variable != Variable::Nodes;
        let nodes = rounds.median(|it| it.nodes_at_start.filter(|_| has_sizes).map(f64::from));
        let ends = rounds.median(|it| Some(it.seen?.ends_per_minute));
        let mut row = vec![
            self.value(rounds),
            cell("nodes", nodes.map(|it| it.to_string())),
            cell("ends/min", ends.map(|it| format!("{it:.1}"))),
            cell(
                "answered/s",
                rounds
                    .median(|it| Some(it.answered_per_s))
                    .map(overview::rate),
            ),
            cell("mode", mode.map(str::to_owned)),
        ];
        row.extend(self.latencies(rounds, "", |it| Some(&it.line(mode)?.times)));
        let hops = rounds.median(|it| it.line(mode)?.hops_mean);
        let has_passed = rounds.0.iter().all(|it| it.verdict.faults.is_empty());
        let word = if has_passed { "PASSED" } else { "FAILED" };
        row.extend([
            cell("hops", hops.map(|it| format!("{it:.2}"))),
            cell(
                "failed",
                rounds.median(|it| Some(it.failed_share)).map(percent),
            ),
            cell(
                "bad lookups",
                rounds.median(|it| it.failed_lookups_share).map(percent),
            ),
            cell(
                "result",
                Some(rounds.first().remark.unwrap_or(word).to_owned()),
            ),
        ]);
        row
    }

    fn value(&self, rounds: &Rounds) -> Cell {
        cell(self.variable.name(), Some(rounds.first().value.clone()))
    }

    /// A cell for each percentile, whose head begins with `prefix`.
    fn latencies(
        &self,
        rounds: &Rounds,
        prefix: &str,
        of: impl Fn(&Point) -> Option<&[Time]>,
    ) -> Vec<Cell> {
        let latency = |(at, percentile): (usize, &f64)| {
            let median = rounds.time(|it| of(it)?.get(at)).map(|it| Time {
                us: it.spread.median,
                is_lower_bound: it.is_lower_bound,
            });
            let head = format!("{prefix}{}", percentile_name(*percentile));
            (head, median.map(|it| it.text(time)))
        };
        self.percentiles.iter().enumerate().map(latency).collect()
    }
}

fn cell(head: &str, text: Option<String>) -> Cell {
    (head.to_owned(), text)
}

fn percent(share: f64) -> String {
    format!("{:.2} %", share * 100.0)
}

/// The head and the rows, without the columns that no row has a figure for.
fn grid(rows: &[Vec<Cell>]) -> Vec<Vec<String>> {
    let used = |row: &[Cell], text: fn(&Cell) -> &str| {
        let cells = row.iter().enumerate();
        let cells = cells.filter(|(at, _)| rows.iter().any(|it| it[*at].1.is_some()));
        Vec::from_iter(cells.map(|(_, it)| text(it).to_owned()))
    };
    let head = rows.first().map(|row| used(row, |it| &it.0));
    let body = rows
        .iter()
        .map(|row| used(row, |it| it.1.as_deref().unwrap_or("-")));
    head.into_iter().chain(body).collect()
}

/// The widths do not depend on the figures, so that rows can be printed one by one.
fn lines(rows: &[Vec<String>]) -> Vec<String> {
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&rows[0]);
        String::from_iter(
            cells.map(|(cell, head)| format!(" {cell:>0$}", head.len().max(CELL_WIDTH))),
        )
    };
    rows.iter().map(line).collect()
}

const CELL_WIDTH: usize = 9;
