//! The latency of all requests that were due, with or without an answer. Every report takes its
//! percentiles from here.
//!
//! A request that failed, timed out or was never sent ranks above every answer, so that a dead
//! node never improves a figure. Its time is the longer of its own wait and the slowest answer,
//! which is only a lower bound.
//!
//! The generator records each request in [`Latencies`], and writes each second to a [`hlog`] while
//! it measures. So this crate is optimised, unlike the reports that build on it.

pub mod hlog;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// The times of requests in nanoseconds.
#[derive(Clone, PartialEq, Debug)]
pub struct Latencies {
    answers: Histogram<u64>,
    /// How long each request without an answer has waited.
    waits: Histogram<u64>,
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            answers: histogram(),
            waits: histogram(),
        }
    }
}

impl Latencies {
    /// The inverse of [`Self::ranked`]: the `unanswered` highest samples had no answer.
    #[must_use]
    pub fn split(ranked: &Histogram<u64>, unanswered: u64) -> Self {
        let (mut split, mut left) = (Self::default(), ranked.len().saturating_sub(unanswered));
        for step in ranked.iter_recorded() {
            let (ns, count) = (step.value_iterated_to(), step.count_at_value());
            let answers = count.min(left);
            left -= answers;
            split.record_answers(ns, answers);
            split.record_waits(ns, count - answers);
        }
        split
    }

    pub fn record_answers(&mut self, ns: u64, count: u64) {
        record(&mut self.answers, ns, count);
    }

    /// Records requests that had no answer after `ns`, and will get none.
    pub fn record_waits(&mut self, ns: u64, count: u64) {
        record(&mut self.waits, ns, count);
    }

    pub fn add(&mut self, other: &Self) {
        let added = self.answers.add(&other.answers);
        added
            .and_then(|()| self.waits.add(&other.waits))
            .expect("all histograms have the same bounds");
    }

    /// The times of the answers alone, late ones included.
    #[must_use]
    pub const fn answers(&self) -> &Histogram<u64> {
        &self.answers
    }

    #[must_use]
    pub fn unanswered(&self) -> u64 {
        self.waits.len()
    }

    #[must_use]
    pub fn len(&self) -> u64 {
        self.answers.len() + self.waits.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One sample for each request. Those without an answer are the highest ones.
    #[must_use]
    pub fn ranked(&self) -> Histogram<u64> {
        let mut ranked = self.bounds();
        ranked
            .add(&self.answers)
            .expect("all histograms have the same bounds");
        ranked
    }

    /// The samples of [`Self::ranked`] that are lower bounds.
    fn bounds(&self) -> Histogram<u64> {
        raised(&self.waits, self.answers.max())
    }

    /// Ranks the requests without an answer above an answer that took `floor_ns`.
    fn raise(&mut self, floor_ns: u64) {
        self.waits = raised(&self.waits, floor_ns);
    }

    /// The time that this share of the requests did not exceed.
    #[must_use]
    pub fn at(&self, quantile: f64) -> Time {
        Time {
            us: us(self.ranked().value_at_quantile(quantile)),
            is_lower_bound: is_lower_bound(quantile, self.len(), self.unanswered()),
        }
    }

    #[must_use]
    pub fn figures(&self) -> Figures {
        Figures {
            percentiles: Percentiles::of(&self.ranked()),
            unanswered: self.unanswered(),
        }
    }
}

/// Percentiles, and how many of their samples had no answer.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Figures {
    pub percentiles: Percentiles,
    pub unanswered: u64,
}

/// The names and quantiles of [`Figures::times`].
pub const QUANTILES: [(&str, f64); 6] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("p99.99", 0.9999),
    ("max", 1.0),
];

impl Figures {
    /// In the order of [`QUANTILES`].
    #[must_use]
    pub fn times(&self) -> [Time; QUANTILES.len()] {
        let it = &self.percentiles;
        let us = [
            it.p50_us,
            it.p90_us,
            it.p99_us,
            it.p99_9_us,
            it.p99_99_us,
            it.max_us,
        ];
        std::array::from_fn(|at| Time {
            us: us[at],
            is_lower_bound: self.is_lower_bound(QUANTILES[at].1),
        })
    }

    #[must_use]
    pub const fn mean(&self) -> Time {
        Time {
            us: self.percentiles.mean_us,
            is_lower_bound: self.unanswered > 0,
        }
    }

    /// Whether this quantile falls among the requests without an answer.
    #[must_use]
    pub fn is_lower_bound(&self, quantile: f64) -> bool {
        is_lower_bound(quantile, self.percentiles.count, self.unanswered)
    }

    /// The names of the figures that are lower bounds.
    #[must_use]
    pub fn lower_bounds(&self) -> Vec<&'static str> {
        let mut names = Vec::from_iter(self.mean().is_lower_bound.then_some("mean"));
        let bounds = QUANTILES.iter().filter(|it| self.is_lower_bound(it.1));
        names.extend(bounds.map(|it| it.0));
        names
    }
}

/// The figures of times that all ended in an answer.
impl From<Percentiles> for Figures {
    fn from(percentiles: Percentiles) -> Self {
        Self {
            percentiles,
            unanswered: 0,
        }
    }
}

/// One figure of a distribution.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Time {
    pub us: f64,
    pub is_lower_bound: bool,
}

impl Time {
    /// The microseconds as `number` prints them, after `≥` for a lower bound.
    #[must_use]
    pub fn text(self, number: impl Fn(f64) -> String) -> String {
        let sign = if self.is_lower_bound { "≥" } else { "" };
        format!("{sign}{}", number(self.us))
    }
}

/// A distribution of times in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Percentiles {
    /// Number of samples.
    pub count: u64,
    pub min_us: f64,
    pub mean_us: f64,
    pub stddev_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p99_9_us: f64,
    pub p99_99_us: f64,
    pub max_us: f64,
}

impl Percentiles {
    /// Computes the figures of a histogram of nanoseconds.
    #[must_use]
    pub fn of(histogram: &Histogram<u64>) -> Self {
        if histogram.is_empty() {
            return Self::default();
        }
        let at = |quantile| us(histogram.value_at_quantile(quantile));
        Self {
            count: histogram.len(),
            min_us: us(histogram.min()),
            mean_us: histogram.mean() / NS_PER_US,
            stddev_us: histogram.stdev() / NS_PER_US,
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p99_9_us: at(0.999),
            p99_99_us: at(0.9999),
            max_us: us(histogram.max()),
        }
    }
}

/// A histogram finds the rank of a quantile in the same way.
fn is_lower_bound(quantile: f64, requests: u64, unanswered: u64) -> bool {
    let rank = ((quantile * requests as f64).ceil() as u64).max(1);
    unanswered > 0 && rank > requests.saturating_sub(unanswered)
}

fn raised(waits: &Histogram<u64>, floor_ns: u64) -> Histogram<u64> {
    let mut raised = histogram();
    for step in waits.iter_recorded() {
        let ns = step.value_iterated_to().max(floor_ns);
        record(&mut raised, ns, step.count_at_value());
    }
    raised
}

/// A count of zero would still move the histogram's minimum and maximum.
fn record(histogram: &mut Histogram<u64>, ns: u64, count: u64) {
    if count > 0 {
        histogram.saturating_record_n(ns, count);
    }
}

/// Covers up to a day in nanoseconds, with three significant digits. All histograms of times
/// have these bounds, so that they can be merged.
#[must_use]
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, VALUE_NS_MAX, 3).expect("the bounds are valid")
}

const VALUE_NS_MAX: u64 = 86_400 * 1_000_000_000;

fn us(ns: u64) -> f64 {
    ns as f64 / NS_PER_US
}

const NS_PER_US: f64 = 1_000.0;

/// The metric with the number of requests without an answer. Followed by `_KIND`, it counts those
/// of one kind.
pub const UNANSWERED: &str = "unanswered";

#[cfg(test)]
mod tests {
    use super::*;

    fn latencies(answers: &[(u64, u64)], waits: &[(u64, u64)]) -> Latencies {
        let mut all = Latencies::default();
        for &(ns, count) in answers {
            all.record_answers(ns, count);
        }
        for &(ns, count) in waits {
            all.record_waits(ns, count);
        }
        all
    }

    fn texts(latencies: &Latencies) -> [String; 6] {
        let times = latencies.figures().times();
        times.map(|time| time.text(|us| format!("{us:.1}")))
    }

    #[test]
    fn percentiles_are_in_microseconds() {
        let mut histogram = Histogram::new(3).unwrap();
        for ns in [1_000u64, 2_000, 3_000] {
            histogram.record(ns).unwrap();
        }
        let percentiles = Percentiles::of(&histogram);
        assert_eq!(percentiles.count, 3);
        assert!((percentiles.p50_us - 2.0).abs() < 0.01);
        assert_eq!(
            Percentiles::of(&Histogram::new(3).unwrap()),
            Percentiles::default()
        );
    }

    #[test]
    fn a_quick_refusal_ranks_above_the_slowest_answer() {
        let all = latencies(&[(500, 80), (900, 10)], &[(100, 9), (2_000, 1)]);
        assert_eq!(texts(&all), ["0.5", "0.9", "≥0.9", "≥2.0", "≥2.0", "≥2.0"]);
        assert!(!all.at(0.9).is_lower_bound && all.at(0.901).is_lower_bound);
    }

    #[test]
    fn a_sum_ranks_its_refusals_above_the_answers_of_all_parts() {
        let refused = latencies(&[(200, 1)], &[(100, 1)]);
        let mut sum = Latencies::split(&refused.ranked(), 1);
        sum.add(&latencies(&[(700, 1), (900, 1)], &[]));
        assert_eq!(texts(&sum)[..2], ["0.7", "≥0.9"]);
        assert_eq!((sum.answers().len(), sum.unanswered()), (3, 1));
    }

    #[test]
    fn without_any_answer_every_figure_is_a_lower_bound() {
        let figures = latencies(&[], &[(100, 3)]).figures();
        assert_eq!(figures.lower_bounds().len(), 7);
        assert!(figures.is_lower_bound(0.0));
        assert!(Latencies::default().figures().lower_bounds().is_empty());
    }
}
