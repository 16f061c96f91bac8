//! Plots of the seconds of a run: latencies, hops, members of the ring, and everything that went
//! wrong. Each plot also shows when nodes ended.

use crate::report::plot::{Axis, Plot, Series};
use crate::report::{IntervalStats, Summary};

/// The plots that have points.
pub(super) fn plots(summary: &Summary) -> Vec<Plot> {
    let plots = [
        latencies(summary),
        members(summary),
        hops(summary),
        errors(summary),
        faults(summary),
    ];
    plots.into_iter().flatten().collect()
}

fn latencies(summary: &Summary) -> Option<Plot> {
    let seconds = summary.intervals.iter();
    let busy: Vec<_> = seconds.filter(|second| second.completed > 0).collect();
    // The axis is logarithmic and has no place for a latency of zero.
    let line = |label, of: fn(&IntervalStats) -> f64| {
        let points = busy.iter().map(|it| (it.start_s, of(it).max(0.001)));
        Series::measured(label, points)
    };
    let lowest = busy.iter().map(|it| it.p50_us.max(0.001));
    let lowest = lowest.reduce(f64::min)?;
    let plot = Plot::new(
        "latency",
        "Latency in each second",
        Axis::linear("seconds"),
        Axis::logarithmic("microseconds"),
    );
    let plot = plot
        .with(line("p50", |it| it.p50_us))
        .with(line("p99", |it| it.p99_us))
        .with(line("maximum", |it| it.max_us));
    Some(with_ends(plot, summary, lowest))
}

fn members(summary: &Summary) -> Option<Plot> {
    let living = |it: &IntervalStats| Some((it.start_s, f64::from(it.nodes?)));
    let living: Vec<_> = summary.intervals.iter().filter_map(living).collect();
    if living.is_empty() {
        return None;
    }
    let plot = counts("nodes", "Members of the ring, and errors");
    let plot = plot.with(Series::measured("nodes", living));
    let plot = plot.with(line(summary, "errors", |it| it.errors as f64));
    Some(with_ends(plot, summary, 0.0))
}

fn hops(summary: &Summary) -> Option<Plot> {
    let seconds = summary.intervals.iter().filter(|it| it.routed > 0);
    let means: Vec<_> = seconds.map(|it| (it.start_s, it.rpcs_mean)).collect();
    if means.is_empty() {
        return None;
    }
    let plot = Plot::new(
        "hops-by-second",
        "Hops in each second",
        Axis::linear("seconds"),
        Axis::linear("nodes contacted, mean"),
    );
    let plot = plot.with(Series::measured("all requests and lookups", means));
    Some(with_ends(plot, summary, 0.0))
}

/// A line for each kind of error that occurred.
fn errors(summary: &Summary) -> Option<Plot> {
    let count = |second: &IntervalStats, kind: &str| {
        let errors = second.error_kinds.iter().filter(|it| it.kind == kind);
        errors.map(|error| error.count).sum::<u64>() as f64
    };
    let kinds = summary.errors.iter().map(|error| error.kind.as_str());
    let lines = kinds.map(|kind| line(summary, kind, |second| count(second, kind)));
    with_occurred(counts("errors", "Errors by kind"), lines, summary)
}

/// A line for each other fault that occurred.
fn faults(summary: &Summary) -> Option<Plot> {
    let count = |label, of: fn(&IntervalStats) -> u64| line(summary, label, |it| of(it) as f64);
    let lines = [
        count("dead nodes met", |it| it.dead_met),
        count("lookups that named a wrong owner", |it| it.misdirected),
        count("lookups without an answer", |it| it.unanswered_lookups),
        count("values lost", |it| it.lost),
        count("old values", |it| it.old),
        count("wrong values", |it| it.wrong),
    ];
    let plot = counts("faults", "Dead nodes, wrong owners and missing values");
    with_occurred(plot, lines, summary)
}

/// Adds the lines that are not zero all the time. `None` if there are none.
fn with_occurred(
    plot: Plot,
    lines: impl IntoIterator<Item = Series>,
    summary: &Summary,
) -> Option<Plot> {
    let occurred = lines.into_iter().filter(|line| !line.is_zero());
    let occurred: Vec<_> = occurred.collect();
    if occurred.is_empty() {
        return None;
    }
    let plot = occurred.into_iter().fold(plot, Plot::with);
    Some(with_ends(plot, summary, 0.0))
}

fn line(summary: &Summary, label: &str, of: impl Fn(&IntervalStats) -> f64) -> Series {
    let seconds = summary.intervals.iter();
    Series::measured(label, seconds.map(|second| (second.start_s, of(second))))
}

fn counts(name: &str, title: &str) -> Plot {
    Plot::new(name, title, Axis::linear("seconds"), Axis::linear("count"))
}

/// Marks the times when nodes ended, at the given height.
fn with_ends(plot: Plot, summary: &Summary, height: f64) -> Plot {
    let events = summary.churn.iter().flat_map(|churn| &churn.events);
    let ends = events.filter(|event| event.is_end());
    let ends: Vec<_> = ends.map(|it| (it.at_s, height)).collect();
    if ends.is_empty() {
        return plot;
    }
    plot.with(Series::points("a node ends", ends))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Churn, ChurnEvent, ErrorCount};

    #[test]
    fn only_what_occurred_has_a_plot_and_a_line() {
        let timeout = ErrorCount {
            kind: "timeout".to_owned(),
            count: 3,
            example: None,
        };
        let calm = IntervalStats::default();
        let bad = IntervalStats {
            start_s: 1.0,
            errors: 3,
            error_kinds: vec![timeout.clone()],
            unanswered_lookups: 2,
            ..IntervalStats::default()
        };
        let mut summary = Summary {
            intervals: vec![calm.clone(), calm.clone()],
            ..Summary::default()
        };
        assert!(plots(&summary).is_empty());

        summary.errors.push(timeout);
        summary.intervals[1] = bad;
        let kill = ChurnEvent {
            at_s: 0.5,
            what: "kill".to_owned(),
            ..ChurnEvent::default()
        };
        summary.churn = Some(Churn {
            events: vec![kill],
            ..Churn::default()
        });
        let plots = plots(&summary);
        let [errors, faults] = &plots[..] else {
            panic!("{plots:?}");
        };
        let end = ("a node ends", (0.5, 0.0));
        let points: Vec<_> = errors.points().collect();
        assert_eq!(
            points,
            [("timeout", (0.0, 0.0)), ("timeout", (1.0, 3.0)), end]
        );
        let label = "lookups without an answer";
        let points: Vec<_> = faults.points().collect();
        assert_eq!(points, [(label, (0.0, 0.0)), (label, (1.0, 2.0)), end]);
    }
}
