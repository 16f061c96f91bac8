//! Several runs that differ in one value, as a table and as a page: those of `sweep` and of `find-max`.

mod page;

use std::collections::{BTreeMap, BTreeSet};

use latency::{Latencies, Time};
use serde::Serialize;

pub use self::page::FIGURES_FILE;
use crate::chord_paper;
use crate::closing::Closing;
use crate::html::{self, Reference};
use crate::outcomes::Outcomes;
use crate::overview;
use crate::plot::axis::time;
use crate::review::Review;
use crate::seen::Seen;
use crate::verdict::Verdict;
use crate::{RingMode, Summary};

pub struct Curve {
    pub title: String,
    pub command: Vec<String>,
    pub variable: Variable,
    /// The percentiles of the latency that are shown, each from 0 to 100.
    pub percentiles: Vec<f64>,
    pub points: Vec<Point>,
    /// The verdict on all runs, including those that are no points.
    pub verdict: Verdict,
    /// The sentence that a search ends with.
    pub answer: Option<String>,
}

/// The setting in which the runs differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Variable {
    Rate,
    Session,
    Nodes,
}

/// The figures of one run.
#[derive(Serialize)]
pub struct Point {
    /// As on the command line.
    pub value: String,
    /// The place on the axis. For a session, it is the number of ends a minute that were seen.
    pub at: f64,
    pub nodes_at_start: Option<u32>,
    pub seen: Option<Seen>,
    answered_per_s: f64,
    /// `lookups`, or `requests` if the run has no lookups or a limit is about all of them.
    pub measured: &'static str,
    /// There is one for each mode of lookups, if the run has several.
    pub lines: Vec<Line>,
    /// The share of all requests that had no answer in time, from 0 to 1.
    pub failed_share: f64,
    /// The share of the lookups that had no answer, or named a wrong owner.
    failed_lookups_share: Option<f64>,
    pub verdict: Verdict,
    pub cautions: Vec<String>,
    /// A word for the end of its row, in place of the verdict's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remark: Option<&'static str>,
    #[serde(skip)]
    reference: Option<Reference>,
    /// The rows of the Chord paper's Table III that apply: ends a minute in this ring, and the share of failures.
    #[serde(skip)]
    paper_failures: Vec<(f64, f64)>,
    #[serde(skip)]
    ring_mode: Option<String>,
    #[serde(skip)]
    subject: String,
}

#[derive(Serialize)]
pub struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// For each of [`Curve::percentiles`]; empty without any request.
    #[serde(serialize_with = "page::serialize_times")]
    pub times: Vec<Time>,
    pub hops_mean: Option<f64>,
}

impl Variable {
    /// The name of its flag.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rate => "rate",
            Self::Session => "session",
            Self::Nodes => "dev",
        }
    }

    /// The folder of the run with this value.
    #[must_use]
    pub fn folder(self, value: &str) -> String {
        format!("{}-{value}", self.name())
    }
}

impl Curve {
    #[must_use]
    pub fn new(title: &str, command: Vec<String>, variable: Variable) -> Self {
        Self {
            title: title.to_owned(),
            command,
            variable,
            percentiles: vec![50.0, 99.0],
            points: Vec::new(),
            verdict: Verdict::default(),
            answer: None,
        }
    }

    /// The point of a run: its lookups in the seconds with contact, or all its requests if it has no lookups.
    #[must_use]
    pub fn point(&self, value: &str, summary: &Summary, review: &Review) -> Point {
        let samples = review.whole.iter().flat_map(|it| it.shown(summary));
        let lines = samples.map(|(mode, it)| Line {
            mode: mode.map(str::to_owned),
            times: self.times(&it.latencies),
            hops_mean: it.hops_mean(),
        });
        let (seen, counts) = (Seen::of(summary), &summary.counts);
        let lookups = summary.lookups() + counts.unanswered_lookups;
        let missed = counts.misdirected + counts.unanswered_lookups;
        Point {
            value: value.to_owned(),
            at: match self.variable {
                Variable::Rate => summary.workload.rate_per_s.unwrap_or_default(),
                Variable::Session => seen.map_or(0.0, |it| it.ends_per_minute),
                Variable::Nodes => summary.targets.len() as f64,
            },
            nodes_at_start: summary.nodes_at_start,
            seen,
            answered_per_s: summary.achieved_per_s(),
            measured: if lookups > 0 { "lookups" } else { "requests" },
            lines: lines.collect(),
            failed_share: Outcomes::of(summary).failed_share(),
            failed_lookups_share: (lookups > 0).then(|| missed as f64 / lookups as f64),
            verdict: Verdict::of(summary),
            cautions: overview::closing(summary, review).cautions,
            remark: None,
            reference: Reference::of(summary),
            paper_failures: chord_paper::failures_over_churn(summary),
            ring_mode: RingMode::line(summary),
            subject: html::subject(summary),
        }
    }

    /// The point of a run with `latencies` of all its requests, which a limit is about.
    #[must_use]
    pub fn point_of_requests(
        &self,
        value: &str,
        summary: &Summary,
        review: &Review,
        latencies: &Latencies,
    ) -> Point {
        let line = Line {
            mode: None,
            times: self.times(latencies),
            hops_mean: overview::hops_mean(summary.hops.iter()),
        };
        Point {
            measured: "requests",
            lines: vec![line],
            ..self.point(value, summary, review)
        }
    }

    /// The latencies at the curve's percentiles.
    fn times(&self, latencies: &Latencies) -> Vec<Time> {
        let percentiles = self.percentiles.iter().filter(|_| !latencies.is_empty());
        percentiles.map(|it| latencies.at(it / 100.0)).collect()
    }

    /// The head, and then the rows of these points. Columns that no run has a figure for are left out.
    fn rows<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Vec<Vec<String>> {
        let percent = |share: f64| format!("{:.2} %", share * 100.0);
        let sizes = BTreeSet::from_iter(self.points.iter().map(|it| it.nodes_at_start));
        let has_sizes = sizes.len() > 1 && self.variable != Variable::Nodes;
        let mut rows = vec![Vec::new()];
        for (point, line) in points
            .into_iter()
            .flat_map(|it| it.lines.iter().map(move |line| (it, line)))
        {
            let latency = |at: usize| {
                line.times
                    .get(at)
                    .map(|it| it.text(|us| time(us.max(0.001))))
            };
            let times = self.percentiles.iter().enumerate();
            let word = if point.verdict.faults.is_empty() {
                "PASSED"
            } else {
                "FAILED"
            };
            let cells = [
                (self.variable.name().to_owned(), Some(point.value.clone())),
                (
                    "nodes".to_owned(),
                    point
                        .nodes_at_start
                        .filter(|_| has_sizes)
                        .map(|it| it.to_string()),
                ),
                (
                    "ends/min".to_owned(),
                    point.seen.map(|it| format!("{:.1}", it.ends_per_minute)),
                ),
                (
                    "answered/s".to_owned(),
                    Some(overview::rate(point.answered_per_s)),
                ),
                ("mode".to_owned(), line.mode.clone()),
            ]
            .into_iter()
            .chain(times.map(|(at, percentile)| (format!("p{percentile}"), latency(at))))
            .chain([
                (
                    "hops".to_owned(),
                    line.hops_mean.map(|it| format!("{it:.2}")),
                ),
                ("failed".to_owned(), Some(percent(point.failed_share))),
                (
                    "bad lookups".to_owned(),
                    point.failed_lookups_share.map(percent),
                ),
                (
                    "result".to_owned(),
                    Some(point.remark.unwrap_or(word).to_owned()),
                ),
            ]);
            let (head, cells): (Vec<_>, Vec<_>) = cells.map(|(name, it)| (Some(name), it)).unzip();
            rows[0] = head;
            rows.push(cells);
        }
        let is_used = |at: usize| rows[1..].iter().any(|row| row[at].is_some());
        let used = |row: &Vec<Option<String>>| {
            let cells = row.iter().enumerate().filter(|it| is_used(it.0));
            cells
                .map(|(_, it)| it.clone().unwrap_or("-".to_owned()))
                .collect()
        };
        rows.iter().map(used).collect()
    }

    /// The table of these points as lines of text. The first one is the head.
    pub fn table<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Vec<String> {
        let rows = self.rows(points);
        // The widths do not depend on the figures, so that rows can be printed one by one.
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&rows[0]);
            String::from_iter(
                cells.map(|(cell, head)| format!(" {cell:>0$}", head.len().max(CELL_WIDTH))),
            )
        };
        rows.iter().filter(|it| !it.is_empty()).map(line).collect()
    }

    /// Each caution of these points once, with the runs that have it.
    fn cautions<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Vec<String> {
        let mut runs = BTreeMap::<_, Vec<_>>::new();
        for point in points {
            for caution in &point.cautions {
                runs.entry(caution)
                    .or_default()
                    .push(self.variable.folder(&point.value));
            }
        }
        runs.into_iter()
            .map(|(caution, runs)| format!("{}: {caution}", runs.join(", ")))
            .collect()
    }

    /// The last screen, with the rows of these points.
    pub fn closing<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Closing {
        let points = Vec::from_iter(points);
        let mut figures = self.table(points.iter().copied());
        if let Some(first) = self.points.first() {
            figures.push(format!(
                "latencies and hops are those of the {}",
                first.measured
            ));
            figures.extend(first.ring_mode.clone());
        }
        Closing {
            figures,
            cautions: self.cautions(points),
            verdict: self.verdict.clone(),
            answer: self.answer.clone(),
        }
    }
}

const CELL_WIDTH: usize = 9;
