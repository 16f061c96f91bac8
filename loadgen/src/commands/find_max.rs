//! `loadgen find-max`: looks for the highest rate at which the latency stays below a limit. The
//! rate doubles until a run fails. Then the search closes in between the last good rate and the
//! first bad one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use driver::console::{self, say};
use driver::plan::{Load, Plan};
use driver::run::expiry::expire_keys;
use driver::run::survey::{self, Census};
use driver::run::{Outcome, RunError, dataset};
use driver::workload::dataset::Dataset;
use reporting::curve::{Curve, Variable};
use reporting::quantity::duration;
use reporting::review::Review;
use reporting::verdict::Verdict;

use super::run::measure;
use super::series::{Conclusion, Series};

/// A limit of the latency, such as `p99<2ms`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Limit {
    percentile: f64,
    below: Duration,
}

/// The highest good rate and the lowest bad one so far.
#[derive(Debug, Default)]
struct Search {
    good: Option<f64>,
    bad: Option<f64>,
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

    fn text(self) -> String {
        format!("p{}<{:?}", self.percentile, self.below)
    }

    /// Whether a run has kept the limit, and has passed. A lower bound keeps none.
    fn is_kept(self, outcome: &Outcome) -> bool {
        let latency = outcome.latencies().at(self.percentile / 100.0);
        let is_below = !latency.is_lower_bound && latency.us < self.below.as_secs_f64() * 1e6;
        is_below && Verdict::of(&outcome.summary).faults.is_empty()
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

/// Runs `plan` at one rate after the other, and prints a line for each. A bad rate gets a second
/// chance, because other programs on the machine may have disturbed the first run.
/// A wrong or lost value ends the search without a rate.
/// With a `census`, each run has a view of the ring.
pub(crate) fn find(
    plan: &Plan,
    census: Option<Census>,
    limit: Limit,
    interrupt: &Arc<AtomicBool>,
) -> Result<Conclusion, RunError> {
    let title = format!("Search for the highest rate with {}", limit.text());
    let mut curve = Curve::new(&title, plan.command.clone(), Variable::Rate);
    if !curve.percentiles.contains(&limit.percentile) {
        curve.percentiles.push(limit.percentile);
        curve.percentiles.sort_by(f64::total_cmp);
    }
    let mut runs = Runs {
        plan,
        census,
        interrupt,
        written: dataset(plan),
        search: Search::default(),
        doubt: None,
        series: Series::new(curve, plan.out.clone())?,
    };
    let error = runs.search(limit).err();
    // The keys get their lifetime only after the last run.
    expire_keys(plan, &runs.written);
    runs.conclude(limit, error)
}

struct Runs<'a> {
    plan: &'a Plan,
    census: Option<Census>,
    interrupt: &'a Arc<AtomicBool>,
    /// Has the keys of all runs.
    written: Arc<Dataset>,
    series: Series,
    search: Search,
    /// Why a higher rate may be possible.
    doubt: Option<&'static str>,
}

impl Runs<'_> {
    fn search(&mut self, limit: Limit) -> Result<(), RunError> {
        let Load::Open {
            rate_per_s: first, ..
        } = self.plan.load
        else {
            unreachable!("the command line sets a rate");
        };
        let (mut next, mut was_bad) = (Some(first), None);
        while let Some(rate) = next {
            let (outcome, review) = self.measure(rate)?;
            let (summary, value, curve) = (&outcome.summary, value(rate), &mut self.series.curve);
            // A rate that is too high may cause errors, but none may cause these findings.
            let findings = Verdict {
                faults: summary.findings(false),
                ..Verdict::default()
            };
            curve.verdict.add(&curve.variable.folder(&value), &findings);
            if self.interrupt.load(Ordering::Relaxed) {
                return Err(RunError::Interrupted);
            }
            let is_good = limit.is_kept(&outcome);
            let mut point = curve.point_of_requests(&value, summary, &review, &outcome.latencies());
            point.remark =
                findings
                    .faults
                    .is_empty()
                    .then_some(if is_good { "good" } else { "bad" });
            let rows = curve.table([&point]).into_iter();
            rows.skip(usize::from(!curve.points.is_empty()))
                .for_each(|it| print_line(&it));
            summary.failure.iter().for_each(say);
            self.series.add(point);
            self.series.save()?;
            if !findings.faults.is_empty() {
                break;
            }
            if !is_good && was_bad.replace(rate) != Some(rate) {
                continue;
            }
            if !is_good {
                self.doubt = summary
                    .bottleneck
                    .limited
                    .then_some("the generator was too slow for a higher rate");
            }
            next = self.search.next(rate, is_good);
        }
        Ok(())
    }

    fn measure(&mut self, rate: f64) -> Result<(Outcome, Review), RunError> {
        let (mut plan, is_first) = (self.plan.clone(), self.series.curve.points.is_empty());
        if let Load::Open { rate_per_s, .. } = &mut plan.load {
            *rate_per_s = rate;
        }
        (plan.quiet, plan.out) = (true, self.series.folder(&value(rate)));
        plan.preload &= is_first;
        if let Some(census) = self.census.as_mut().filter(|_| !is_first) {
            *census = survey::census(&plan)?;
        }
        let data = dataset(&plan);
        let measured = measure(plan, self.census.as_ref(), &data, self.interrupt);
        data.written_keys()
            .for_each(|key| self.written.mark_stored(key));
        measured
    }

    fn conclude(mut self, limit: Limit, error: Option<RunError>) -> Result<Conclusion, RunError> {
        let (curve, limit) = (&mut self.series.curve, limit.text());
        let has_findings = !curve.verdict.faults.is_empty();
        let is_unfinished = error.is_some();
        let error = match error {
            Some(error) if curve.points.is_empty() && !has_findings => return Err(error),
            error => error,
        };
        if is_unfinished {
            self.doubt = Some("the search was interrupted");
        }
        let found = self.search.good.filter(|_| !has_findings);
        curve.answer = Some(match (found, self.doubt) {
            (Some(rate), None) => format!("{rate:.0} requests a second are possible with {limit}"),
            (Some(rate), Some(doubt)) => format!(
                "{rate:.0} requests a second are possible with {limit}, perhaps more: {doubt}"
            ),
            (None, _) if has_findings => "no rate is possible, because a run has failed".to_owned(),
            (None, _) if is_unfinished => {
                format!("the search ended before it had found a rate with {limit}")
            }
            (None, _) => format!("no rate is possible with the limit {limit}, which --slo sets"),
        });
        let point = |rate: Option<f64>| {
            curve
                .points
                .iter()
                .position(|it| Some(&it.value) == rate.map(value).as_ref())
        };
        let deciding = match found {
            Some(_) => [point(self.search.good), point(self.search.bad)],
            // The last run tells why there is none.
            None => [curve.points.len().checked_sub(1), None],
        };
        if let Some(point) = deciding[0]
            .filter(|_| !has_findings)
            .map(|at| &curve.points[at])
        {
            curve.verdict.add(&point.folder, &point.verdict);
        }
        if found.is_none() && !has_findings {
            curve
                .verdict
                .faults
                .insert(0, format!("no run has kept {limit}"));
        }
        let (error, curve) = (self.series.finish(error), &self.series.curve);
        let conclusion = Conclusion {
            closing: curve.closing(deciding.into_iter().flatten().map(|at| &curve.points[at])),
            has_only_failures: error.is_some() && !has_findings,
            error,
        };
        print_line("");
        Ok(conclusion)
    }
}

/// A rate as it stands in the table and in the name of its folder.
fn value(rate: f64) -> String {
    format!("{rate:.0}")
}

/// The search goes on if its progress cannot be shown. Printing the result then fails too.
fn print_line(line: &str) {
    let _ = console::print(&format!("{line}\n"));
}

/// The search ends when the bad rate is at most this many times the good one.
const CLOSE: f64 = 1.05;

/// The lowest rate that is tried.
const RATE_MIN: f64 = 4.0;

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
        let is_good = |limit| Limit::parse(limit).unwrap().is_kept(&outcome);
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
