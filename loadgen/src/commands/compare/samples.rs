//! Percentiles of one kind of request in one run, with their errors.
//!
//! Requests of the same second share the state of the machine, so they are not independent, but
//! seconds nearly are. So the errors come from a bootstrap over the seconds: each draw takes as
//! many seconds as the run has, some of them repeatedly, and the percentiles vary between draws.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};

/// The figures of a comparison and their quantiles.
pub(super) const MEASURES: [(&str, f64); 5] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("p99.9", 0.999),
    ("max", 1.0),
];

/// A run is cut into parts of the same number of seconds.
pub(super) struct Samples {
    /// How often each latency in nanoseconds occurred in each part.
    counts: BTreeMap<u64, Vec<u64>>,
    /// Number of requests in each part.
    totals: Vec<u64>,
}

/// One of the [`MEASURES`] of one run.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Figure {
    /// Natural logarithm of the nanoseconds, because runs are compared by ratios.
    pub(super) log_ns: f64,
    /// `None` if the run has too few seconds or requests.
    pub(super) error: Option<StandardError>,
    /// Whether the figure falls among the requests without an answer.
    pub(super) is_lower_bound: bool,
}

/// The standard error of a mean or a percentile.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct StandardError {
    pub(super) size: f64,
    /// Degrees of freedom: the number of independent samples, less one.
    pub(super) freedom: f64,
}

impl Samples {
    pub(super) fn new(parts: usize) -> Self {
        Self {
            counts: BTreeMap::new(),
            totals: vec![0; parts],
        }
    }

    /// Adds a histogram of nanoseconds to a part.
    pub(super) fn add(&mut self, part: usize, latency: &Histogram<u64>) {
        let parts = self.totals.len();
        for step in latency.iter_recorded() {
            let value = step.value_iterated_to();
            let counts = self.counts.entry(value).or_insert_with(|| vec![0; parts]);
            counts[part] += step.count_since_last_iteration();
        }
        self.totals[part] += latency.len();
    }

    pub(super) fn figures(self) -> [Figure; MEASURES.len()] {
        let parts = self.totals.len();
        let ranked = Ranked::new(self);
        let log_ns = ranked.percentiles(&vec![1; parts]);
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
        let mut squares = [0.0; MEASURES.len()];
        for _ in 0..DRAWS {
            let mut times = vec![0; parts];
            for _ in 0..parts {
                times[rng.random_range(0..parts)] += 1;
            }
            let drawn = ranked.percentiles(&times).into_iter().zip(log_ns);
            for (sum, (drawn, log_ns)) in squares.iter_mut().zip(drawn) {
                *sum += (drawn - log_ns).powi(2);
            }
        }
        let requests: u64 = ranked.totals.iter().sum();
        let freedom = parts as f64 - 1.0;
        // Draws from few parts vary less than the run itself would, by this factor.
        let missing = parts as f64 / freedom;
        std::array::from_fn(|at| {
            let slower = requests as f64 * (1.0 - MEASURES[at].1);
            let is_known = parts > 1 && slower >= SLOWER_MIN;
            Figure {
                log_ns: log_ns[at],
                is_lower_bound: false,
                error: is_known.then(|| StandardError {
                    size: (squares[at] / DRAWS as f64 * missing).sqrt(),
                    freedom,
                }),
            }
        })
    }
}

/// Finds percentiles by binary search.
struct Ranked {
    /// For each latency in nanoseconds, how many requests of each part were not slower.
    up_to: Vec<(u64, Vec<u64>)>,
    totals: Vec<u64>,
}

impl Ranked {
    fn new(samples: Samples) -> Self {
        let mut below = vec![0; samples.totals.len()];
        let counts = samples.counts.into_iter();
        let up_to = counts.map(|(ns, counts)| {
            below
                .iter_mut()
                .zip(counts)
                .for_each(|(sum, count)| *sum += count);
            (ns, below.clone())
        });
        Self {
            up_to: up_to.collect(),
            totals: samples.totals,
        }
    }

    /// The logarithms of the [`MEASURES`] if each part had happened so many `times`.
    fn percentiles(&self, times: &[u64]) -> [f64; MEASURES.len()] {
        let sum = |counts: &[u64]| -> u64 { counts.iter().zip(times).map(|(a, b)| a * b).sum() };
        let requests = sum(&self.totals) as f64;
        MEASURES.map(|(_, quantile)| {
            let rank = (requests * quantile).ceil() as u64;
            let at = self.up_to.partition_point(|(_, up_to)| sum(up_to) < rank);
            let ns = self.up_to.get(at).map_or(1, |(ns, _)| *ns);
            (ns.max(1) as f64).ln()
        })
    }
}

const DRAWS: usize = 1_000;

/// An error is known only if so many requests were slower than the percentile. Otherwise single
/// requests decide it, and no number of draws shows how it varies.
const SLOWER_MIN: f64 = 10.0;
