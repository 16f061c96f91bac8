//! The ratio of a figure between two builds, and how certain it is.

use std::ops::RangeInclusive;

use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand_distr::{Distribution as _, StudentT};
use reporting::stats::quantile;

use super::samples::{Figure, StandardError};

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Change {
    log_ratio: f64,
    /// Independent errors, whose sum is the error of `log_ratio`; `None` if they are not known.
    errors: Option<Vec<StandardError>>,
    /// Whether the first and the other build have only a lower bound. The ratio then says nothing.
    pub(super) lower_bounds: [bool; 2],
}

impl Change {
    /// The change from `first` to `other`, with a figure for each run.
    ///
    /// If each side has one run, the errors are those of the two runs. If they have several, the
    /// builds took turns. On a shared machine, only runs of the same round vary together. So each
    /// ratio is computed within a round, and the errors are those of their mean.
    pub(super) fn between(first: &[Figure], other: &[Figure]) -> Self {
        assert_eq!(
            first.len(),
            other.len(),
            "each round has a run of each side"
        );
        let rounds = first.iter().zip(other);
        let ratios: Vec<f64> = rounds.map(|(a, b)| b.log_ns - a.log_ns).collect();
        let count = ratios.len() as f64;
        let log_ratio = ratios.iter().sum::<f64>() / count;
        let errors = if let ([first], [other]) = (first, other) {
            first.error.zip(other.error).map(|(a, b)| vec![a, b])
        } else {
            let squares = ratios.iter().map(|ratio| (ratio - log_ratio).powi(2));
            let freedom = count - 1.0;
            let size = (squares.sum::<f64>() / freedom / count).sqrt();
            Some(vec![StandardError { size, freedom }])
        };
        let lower_bounds = [first, other].map(|runs| runs.iter().any(|it| it.is_lower_bound));
        let errors = errors.filter(|_| lower_bounds == [false; 2]);
        Self {
            log_ratio,
            errors,
            lower_bounds,
        }
    }

    pub(super) fn ratio(&self) -> f64 {
        self.log_ratio.exp()
    }

    /// The ratios that are possible with this `confidence`, which is a share.
    ///
    /// With few samples, the standard error is itself uncertain. Student's t distribution accounts
    /// for that. There is no formula for the sum of two such errors, so it is drawn many times.
    pub(super) fn interval(&self, confidence: f64) -> Option<RangeInclusive<f64>> {
        let errors = self.errors.as_ref()?;
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(0);
        let mut sums = vec![0.0_f64; DRAWS];
        for error in errors {
            let student = StudentT::new(error.freedom).ok()?;
            for sum in &mut sums {
                *sum += error.size * student.sample(&mut rng);
            }
        }
        sums.iter_mut().for_each(|sum| *sum = sum.abs());
        sums.sort_by(f64::total_cmp);
        let reach = quantile(&sums, confidence);
        Some((self.log_ratio - reach).exp()..=(self.log_ratio + reach).exp())
    }
}

const DRAWS: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(ns: f64, error: Option<StandardError>) -> Figure {
        Figure {
            log_ns: ns.ln(),
            error,
            is_lower_bound: false,
        }
    }

    #[test]
    fn the_interval_is_that_of_the_t_distribution() {
        let error = |size| Some(StandardError { size, freedom: 9.0 });
        let change = Change::between(&[figure(1.0, error(0.1))], &[figure(2.0, error(0.0))]);
        let interval = change.interval(0.95).unwrap();
        assert!((change.ratio() - 2.0).abs() < 1e-9);
        // 2.262 is the value for 9 degrees of freedom in printed tables.
        assert!((interval.end().ln() - 2.0_f64.ln() - 0.2262).abs() < 0.005);
        let unknown = Change::between(&[figure(1.0, None)], &[figure(2.0, error(0.1))]);
        assert_eq!(unknown.interval(0.95), None);
    }

    #[test]
    fn a_machine_that_slows_down_for_both_sides_leaves_the_ratio_alone() {
        let first = [1.0, 2.0, 5.0].map(|ns| figure(ns, None));
        let other = [1.1, 2.2, 5.5].map(|ns| figure(ns, None));
        let interval = Change::between(&first, &other).interval(0.95).unwrap();
        assert!(*interval.start() > 1.099 && *interval.end() < 1.101);
    }
}
