//! The parts of a report with churn that the released [`Summary`] has no fields for: the split into rest and
//! churn, and the deviations from the plan.

use std::io;

use latency::{Latencies, hlog};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;

use crate::html::events::Events;
use crate::{Hops, Summary};

#[derive(Default, Serialize, Deserialize)]
pub struct Review {
    /// It is computed from the histogram log, so reports of earlier builds get it too.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(crate) split: Option<Split>,
    /// The ways in which the nodes have not done what was planned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) deviations: Vec<String>,
}

#[derive(Default, Serialize)]
pub(crate) struct Split {
    /// The seconds in which the ring was whole, and nothing happened to it.
    pub(crate) at_rest: Part,
    pub(crate) under_churn: Part,
}

#[derive(Default, Serialize)]
pub(crate) struct Part {
    pub(crate) seconds: usize,
    /// All requests, lookups included.
    pub(crate) requests: Samples,
    pub(crate) lookups: Samples,
}

#[derive(Default)]
pub(crate) struct Samples {
    pub(crate) latencies: Latencies,
    /// The answers that have told their hops, and the sum of these hops.
    routed: u64,
    hops: u64,
}

impl Review {
    /// The review has no split if the histogram `log` is missing or damaged.
    #[must_use]
    pub fn new(summary: &Summary, log: &[u8], deviations: Vec<String>) -> Self {
        let has_split = summary.churn.is_some() && !log.is_empty();
        let split = has_split.then(|| Split::read(summary, log).ok()).flatten();
        Self { split, deviations }
    }
}

impl Split {
    fn read(summary: &Summary, log: &[u8]) -> io::Result<Self> {
        let (events, mut split, mut is_at_rest) = (Events::of(summary), Self::default(), true);
        for entry in hlog::entries(log) {
            let entry = entry?;
            // Each second begins with the line of all its requests.
            if entry.tag.is_none() {
                // A request that ends in this second may have been due while a node was away.
                let since_s = entry.start.as_secs_f64() - entry.latencies.at(1.0).us / 1e6;
                is_at_rest = events.is_at_rest(since_s, (entry.start + entry.length).as_secs_f64());
            }
            let part = if is_at_rest {
                &mut split.at_rest
            } else {
                &mut split.under_churn
            };
            part.add(entry.tag.as_deref(), &entry.latencies);
        }
        Ok(split)
    }

    pub(crate) const fn parts(&self) -> [(&'static str, &Part); 2] {
        [
            ("at rest", &self.at_rest),
            ("under churn", &self.under_churn),
        ]
    }
}

impl Part {
    fn add(&mut self, tag: Option<&str>, latencies: &Latencies) {
        match (tag, tag.and_then(Hops::parse_tag)) {
            (None, _) => {
                self.seconds += 1;
                self.requests.latencies.add(latencies);
            }
            (Some("lookup"), _) => self.lookups.latencies.add(latencies),
            (_, Some((way, hops))) => {
                self.requests.add_hops(hops, latencies.len());
                if way != "requests" {
                    self.lookups.add_hops(hops, latencies.len());
                }
            }
            _ => {}
        }
    }

    /// The lookups, or all requests if the run has no lookups.
    pub(crate) fn shown(&self, summary: &Summary) -> &Samples {
        summary
            .lookup_stats()
            .map_or(&self.requests, |_| &self.lookups)
    }
}

impl Samples {
    const fn add_hops(&mut self, hops: u64, answers: u64) {
        self.routed = self.routed.saturating_add(answers);
        self.hops = self.hops.saturating_add(hops.saturating_mul(answers));
    }

    pub(crate) fn hops_mean(&self) -> Option<f64> {
        (self.routed > 0).then(|| self.hops as f64 / self.routed as f64)
    }
}

impl Serialize for Samples {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let figures = self.latencies.figures();
        json!({
            "latency": figures.percentiles,
            "lower_bounds": figures.lower_bounds(),
            "unanswered": figures.unanswered,
            "hops_mean": self.hops_mean(),
        })
        .serialize(to)
    }
}
