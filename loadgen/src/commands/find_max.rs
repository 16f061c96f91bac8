//! `loadgen find-max`: looks for the highest rate at which the latency stays below a limit. The
//! rate doubles until a run fails. Then the search closes in between the last good rate and the
//! first bad one.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use driver::console;
use driver::console::say;
use driver::plan::{Load, Plan};
use driver::run::expiry::expire_keys;
use driver::run::{Outcome, RunError, dataset, run_on};
use driver::workload::dataset::Dataset;
use latency::Time;
use reporting::RingMode;
use reporting::outcomes::Outcomes;
use reporting::plot::{Axis, Plot, Series};
use reporting::quantity::duration;

/// A limit of the latency, such as `p99<2ms`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Limit {
    percentile: f64,
    below: Duration,
}

/// The highest good rate and the lowest bad one so far.
#[derive(Debug, Default)]
struct Search {
    good: Option<f64>,
    bad: Option<f64>,
}

/// The figures of one run.
struct Step {
    /// Answers a second.
    answered: f64,
    latency: Time,
    /// The share of requests without an answer in time.
    failed: f64,
    is_good: bool,
}

impl Limit {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let wrong = || format!("`{text}` is not a limit such as p99<2ms or p99.9<10ms");
        let (percentile, below) = text.split_once('<').ok_or_else(wrong)?;
        let percentile = percentile.trim().strip_prefix('p').ok_or_else(wrong)?;
        let percentile: f64 = percentile.parse().map_err(|_| wrong())?;
        let below = duration(below.trim()).map_err(|_| wrong())?;
        if !(0.0..=100.0).contains(&percentile) || below.is_zero() {
            return Err(wrong());
        }
        Ok(Self { percentile, below })
    }

    /// Judges whether a run has kept the limit. A lower bound keeps none.
    fn judge(&self, outcome: &Outcome) -> Step {
        let latency = outcome.latencies().at(self.percentile / 100.0);
        let summary = &outcome.summary;
        let is_below = !latency.is_lower_bound && latency.us < self.below.as_secs_f64() * 1e6;
        Step {
            answered: summary.achieved_per_s(),
            latency,
            failed: Outcomes::of(summary).failed_share(),
            is_good: is_below && summary.failure.is_none(),
        }
    }
}

impl Search {
    /// Notes the result of a rate. Returns the next rate to try; `None` at the end of the search.
    fn next(&mut self, rate: f64, is_good: bool) -> Option<f64> {
        let end = if is_good {
            &mut self.good
        } else {
            &mut self.bad
        };
        *end = Some(rate);
        match (self.good, self.bad) {
            (Some(good), Some(bad)) => (bad > good * CLOSE).then(|| (good * bad).sqrt()),
            (Some(good), None) => Some(good * 2.0),
            (None, Some(bad)) => (bad > RATE_MIN).then_some(bad / 4.0),
            (None, None) => None,
        }
    }
}

/// The result of a search.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// The highest good rate; `None` if there is none.
    pub rate: Option<f64>,
    /// Why a higher rate may be possible.
    pub doubt: Option<&'static str>,
}

/// Runs `plan` at one rate after the other, and prints a line for each. A bad rate gets a second
/// chance, because other programs on the machine may have disturbed the first run.
pub fn find(plan: &Plan, limit: Limit, interrupt: &Arc<AtomicBool>) -> Result<Found, RunError> {
    // The keys get their lifetime only after the last run.
    let written = dataset(plan);
    let found = search(plan, limit, interrupt, &written);
    expire_keys(plan, &written);
    found
}

fn search(
    plan: &Plan,
    limit: Limit,
    interrupt: &Arc<AtomicBool>,
    written: &Dataset,
) -> Result<Found, RunError> {
    let Load::Open {
        rate_per_s: first,
        arrivals,
    } = plan.load
    else {
        unreachable!("the command line sets a rate");
    };
    let (mut search, mut points, mut next) = (Search::default(), Vec::new(), Some(first));
    let (mut doubt, mut was_bad, mut mode) = (None, None, None);
    print_row(["rate", "answered", "latency", "failed"], "");
    while let Some(rate) = next {
        let mut plan = plan.clone();
        plan.load = Load::Open {
            rate_per_s: rate,
            arrivals,
        };
        plan.preload &= points.is_empty();
        plan.quiet = true;
        plan.out = plan.out.map(|out| out.join(format!("rate-{rate:.0}")));
        let data = dataset(&plan);
        let outcome = run_on(plan, &data, interrupt, |_| {});
        data.written_keys().for_each(|key| written.mark_stored(key));
        let outcome = outcome?;
        if interrupt.load(Ordering::Relaxed) {
            doubt = Some("the search was interrupted");
            break;
        }
        mode = mode.or_else(|| RingMode::line(&outcome.summary));
        let step = limit.judge(&outcome);
        let (answered, latency, is_good) = (step.answered, step.latency, step.is_good);
        let (percent, verdict) = (step.failed * 100.0, if is_good { "good" } else { "bad" });
        let time = latency.text(|us| format!("{:.1?}", Duration::from_secs_f64(us / 1e6)));
        let cells = [
            format!("{rate:.0}"),
            format!("{answered:.0}"),
            time,
            format!("{percent:.1} %"),
        ];
        print_row(cells.each_ref().map(String::as_str), verdict);
        outcome.summary.failure.iter().for_each(say);
        if answered > 0.0 {
            points.push((answered, latency));
        }
        if !is_good && was_bad != Some(rate) {
            was_bad = Some(rate);
            continue;
        }
        if !is_good {
            let is_slow = outcome.summary.bottleneck.limited;
            doubt = is_slow.then_some("the generator was too slow for a higher rate");
        }
        next = search.next(rate, is_good);
    }
    if let Some(out) = plan.out.as_ref().filter(|_| !points.is_empty()) {
        let path = out.join(CURVE_FILE);
        write_curve(&path, limit, points).map_err(|error| RunError::Output { path, error })?;
    }
    if let Some(mode) = mode {
        print_line(&mode);
    }
    let rate = search.good;
    Ok(Found { rate, doubt })
}

fn print_row([rate, answered, latency, failed]: [&str; 4], verdict: &str) {
    print_line(
        format!("{rate:>10} {answered:>10} {latency:>10} {failed:>11}  {verdict}").trim_end(),
    );
}

/// The search goes on if its progress cannot be shown. Printing the result then fails too.
fn print_line(line: &str) {
    let _ = console::print(&format!("{line}\n"));
}

/// Draws the latency in microseconds over the rate that the targets have answered.
fn write_curve(path: &Path, limit: Limit, mut points: Vec<(f64, Time)>) -> std::io::Result<()> {
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    let latency = format!("p{} in microseconds", limit.percentile);
    let across = Axis::linear("answered requests a second");
    let plot = Plot::new(
        "curve",
        "Latency over rate",
        across,
        Axis::logarithmic(&latency),
    );
    let part = |is_lower_bound: bool| {
        let part = points
            .iter()
            .filter(move |it| it.1.is_lower_bound == is_lower_bound);
        part.map(|(rate, latency)| (*rate, latency.us))
    };
    let mut plot = plot.with(Series::measured("measured", part(false)));
    if part(true).next().is_some() {
        plot = plot.with(Series::points("lower bound", part(true)));
    }
    fs::write(path, plot.svg().map_err(std::io::Error::other)?)
}

/// The search ends when the bad rate is at most this many times the good one.
const CLOSE: f64 = 1.05;

/// The lowest rate that is tried.
const RATE_MIN: f64 = 4.0;

const CURVE_FILE: &str = "curve.svg";

#[cfg(test)]
mod tests {
    use latency::{Latencies, UNANSWERED};
    use reporting::{Metric, Summary};

    use super::*;

    #[test]
    fn a_limit_has_a_percentile_and_a_time() {
        let limit = Limit::parse("p99.9 < 2ms").unwrap();
        assert!((limit.percentile - 99.9).abs() < 1e-9);
        assert_eq!(limit.below, Duration::from_millis(2));
        for text in ["p99", "99<2ms", "p101<2ms", "p99<0s", "p99<fast", "max<2ms"] {
            assert!(Limit::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_lower_bound_keeps_no_limit() {
        let mut latencies = Latencies::default();
        latencies.record_answers(1_000, 98);
        latencies.record_waits(1_000, 2);
        let mut summary = Summary::default();
        summary
            .metrics
            .push(Metric::new(UNANSWERED, "requests", 2.0));
        let latency = latencies.ranked();
        let outcome = Outcome { summary, latency };
        let is_good = |limit| Limit::parse(limit).unwrap().judge(&outcome).is_good;
        assert_eq!(["p98<1s", "p99<1s"].map(is_good), [true, false]);
    }

    #[test]
    fn the_search_comes_close_to_the_highest_good_rate() {
        for max in [3.0, 70.0, 1_000.0, 123_456.0] {
            let (mut search, mut next, mut steps) = (Search::default(), Some(1_000.0), 0);
            while let Some(rate) = next {
                next = search.next(rate, rate <= max);
                steps += 1;
            }
            assert!(steps < 20, "{steps} steps to {max}");
            match search.good {
                Some(good) => assert!(good <= max && good * 1.06 > max, "{good} for {max}"),
                None => assert!(max < RATE_MIN, "nothing for {max}"),
            }
        }
    }
}
