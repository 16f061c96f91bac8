//! The figures that one run gives to a curve.

use latency::{Latencies, Time};
use serde::{Serialize, Serializer};
use serde_json::json;

use super::{Curve, Variable};
use crate::consistency::Consistency;
use crate::html::{self, Reference};
use crate::outcomes::Outcomes;
use crate::review::Review;
use crate::seen::Seen;
use crate::verdict::Verdict;
use crate::{RingMode, Summary, chord_paper, overview};

#[derive(Serialize)]
pub struct Point {
    /// As on the command line.
    pub value: String,
    /// The folder of the run, within that of the curve.
    pub folder: String,
    seed: u64,
    /// The place on the axis. For a session, it is the number of ends a minute that were seen, and for a setting
    /// the number of its value, from 0.
    pub at: f64,
    pub nodes_at_start: Option<u32>,
    pub seen: Option<Seen>,
    pub(super) answered_per_s: f64,
    /// `lookups`, or `requests` if the run has no lookups or a limit is about all of them.
    pub measured: &'static str,
    /// There is one for each mode of lookups, if the run has several.
    pub lines: Vec<Line>,
    /// The latency of the reads, at the same percentiles.
    #[serde(serialize_with = "serialize_times")]
    pub(super) reads: Vec<Time>,
    pub(super) node_sent_bytes_per_s: Option<f64>,
    pub(super) node_cpu_ms_per_s: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) consistency: Option<Consistency>,
    /// The share of all requests that had no answer in time, from 0 to 1.
    pub failed_share: f64,
    /// The share of the lookups that had no answer, or named a wrong owner.
    pub(super) failed_lookups_share: Option<f64>,
    pub verdict: Verdict,
    pub cautions: Vec<String>,
    /// A word for the end of its row, in place of the verdict's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remark: Option<&'static str>,
    #[serde(skip)]
    pub(super) reference: Option<Reference>,
    /// The rows of the Chord paper's Table III that apply: ends a minute in this ring, and the share of failures.
    #[serde(skip)]
    pub(super) paper_failures: Vec<(f64, f64)>,
    #[serde(skip)]
    pub(super) ring_mode: Option<String>,
    #[serde(skip)]
    pub(super) subject: String,
}

#[derive(Serialize)]
pub struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// For each of [`Curve::percentiles`]; empty without any request.
    #[serde(serialize_with = "serialize_times")]
    pub times: Vec<Time>,
    pub hops_mean: Option<f64>,
}

impl Point {
    pub(super) fn line(&self, mode: Option<&str>) -> Option<&Line> {
        self.lines.iter().find(|it| it.mode.as_deref() == mode)
    }

    pub(super) fn inconsistent_share(&self) -> Option<f64> {
        self.consistency?.inconsistent_share()
    }
}

impl Curve {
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
            folder: self.variable.folder(value),
            seed: summary.workload.seed,
            at: match &self.variable {
                Variable::Rate => summary.workload.rate_per_s.unwrap_or_default(),
                Variable::Session => seen.map_or(0.0, |it| it.ends_per_minute),
                Variable::Nodes => summary.targets.len() as f64,
                Variable::Setting { values, .. } => {
                    values.iter().take_while(|it| *it != value).count() as f64
                }
            },
            nodes_at_start: summary.nodes_at_start,
            seen,
            answered_per_s: summary.achieved_per_s(),
            measured: if lookups > 0 { "lookups" } else { "requests" },
            lines: lines.collect(),
            reads: Vec::from_iter(
                review
                    .whole
                    .iter()
                    .flat_map(|it| self.times(&it.reads.latencies)),
            ),
            node_sent_bytes_per_s: summary.metric(NODE_SENT),
            node_cpu_ms_per_s: summary.metric(NODE_CPU),
            consistency: summary.consistency(),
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
}

fn serialize_times<S: Serializer>(times: &[Time], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(
        times
            .iter()
            .map(|it| json!({ "us": it.us, "is_lower_bound": it.is_lower_bound })),
    )
}

/// The metrics with the bytes that a node sends on its links in a second, and with its CPU time in that second.
/// Both are means over all nodes, for as long as each one runs.
pub const NODE_SENT: &str = "node_sent";
pub const NODE_CPU: &str = "node_cpu";
