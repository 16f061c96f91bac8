//! Comparisons of synthetic runs, many times with other random numbers: how often are equal builds
//! called the same, and how often is a slower one found?

use hdrhistogram::Histogram;
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand_distr::{Distribution as _, LogNormal, Normal};

use super::*;

/// Draws runs whose seconds differ by `noise`: requests of the same second are slow together.
struct Builds {
    rng: Xoshiro256PlusPlus,
    seconds: usize,
    noise: f64,
}

impl Builds {
    fn new(seconds: usize, noise: f64) -> Self {
        Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(7),
            seconds,
            noise,
        }
    }

    /// The figures of a run whose requests usually take `us`.
    fn run(&mut self, us: f64) -> [Figure; MEASURES.len()] {
        let mut samples = Samples::new(self.seconds);
        let second = Normal::new(us.ln(), self.noise).unwrap();
        for part in 0..self.seconds {
            let latency = LogNormal::new(second.sample(&mut self.rng), 0.3).unwrap();
            let mut histogram = Histogram::<u64>::new(3).unwrap();
            for _ in 0..500 {
                let ns = latency.sample(&mut self.rng) * 1e3;
                histogram.record(ns as u64).unwrap();
            }
            samples.add(part, &histogram);
        }
        samples.figures()
    }

    /// How many of [`TRIALS`] comparisons have a verdict that `is_right`, if requests of the other
    /// build take `ratio` times as long.
    fn judge(&mut self, ratio: f64, is_right: impl Fn(&Verdict) -> bool) -> usize {
        let trials = (0..TRIALS).filter(|_| {
            let builds = [vec![self.run(100.0)], vec![self.run(100.0 * ratio)]];
            is_right(&Kind::new("get", &builds, 1).verdicts[0])
        });
        trials.count()
    }
}

const TRIALS: usize = 200;

#[test]
fn a_build_that_takes_twice_as_long_is_slower_and_a_run_equals_itself() {
    let mut builds = Builds::new(5, 0.05);
    let [fast, slow] = [100.0, 200.0].map(|us| vec![builds.run(us)]);
    let compare = |runs: [&Vec<_>; 2]| Kind::new("get", &runs.map(Vec::clone), 1).verdicts;
    assert!(matches!(compare([&fast, &slow])[0], Verdict::Slower(_)));
    assert!(matches!(compare([&slow, &fast])[0], Verdict::Faster(_)));
    assert!(matches!(compare([&fast, &fast])[0], Verdict::Same { .. }));
}

#[test]
fn a_lower_bound_is_never_the_same_and_never_faster() {
    let whole = Builds::new(5, 0.05).run(100.0);
    let mut cut = Builds::new(5, 0.05).run(50.0);
    cut[2..].iter_mut().for_each(|it| it.is_lower_bound = true);
    let is_worse =
        |runs: [_; 2]| Kind::new("get", &runs.map(|it| vec![it]), 1).verdicts[0].is_worse();
    assert_eq!(is_worse([whole, cut]), Some(true));
    assert_eq!(is_worse([cut, cut]), None);
    assert_eq!(is_worse([cut, whole]), Some(true), "the median has doubled");
    cut[0] = whole[0];
    assert_eq!(is_worse([cut, whole]), Some(false));
}

#[test]
#[ignore = "long: hundreds of comparisons"]
fn equal_builds_are_the_same_in_nineteen_of_twenty_comparisons() {
    for (seconds, noise) in [(3, 0.1), (10, 0.2), (30, 0.05)] {
        let same = Builds::new(seconds, noise).judge(1.0, |it| matches!(it, Verdict::Same { .. }));
        println!("{seconds} s, noise {noise}: {same} of {TRIALS}");
        assert!(
            same * 100 >= TRIALS * 92,
            "{seconds} s, noise {noise}: {same}"
        );
    }
}

#[test]
#[ignore = "long: hundreds of comparisons"]
fn a_change_by_a_tenth_is_found_in_both_directions() {
    let slower = Builds::new(30, 0.05).judge(1.1, |it| matches!(it, Verdict::Slower(_)));
    let faster = Builds::new(30, 0.05).judge(1.0 / 1.1, |it| matches!(it, Verdict::Faster(_)));
    println!("slower {slower}, faster {faster} of {TRIALS}");
    assert!(slower * 10 >= TRIALS * 9, "{slower} of {TRIALS}");
    assert!(faster * 10 >= TRIALS * 9, "{faster} of {TRIALS}");
}
