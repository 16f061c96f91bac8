//! Plots of the seconds of a run: latencies, hops, members of the ring, and everything that went
//! wrong. Each plot also shows the events of the run.

use super::events::Events;
use super::timeline::{STEP_S_MAX, Timeline, middle_s};
use crate::plot::{Axis, Plot, Series};
use crate::{IntervalStats, Summary};

/// The plots that have points. If the timeline of `all` requests is empty, the latency comes from
/// the summary.
pub(super) fn plots(summary: &Summary, all: &Timeline) -> Vec<Plot> {
    let title = "Latency in each second";
    let latency = all.plot(title);
    let latency = latency.or_else(|| Timeline::of_summary(summary).plot(title));
    let others = [
        members(summary),
        hops(summary),
        errors(summary),
        faults(summary),
    ];
    let events = Events::of(summary);
    let others = others
        .into_iter()
        .flatten()
        .map(|plot| events.mark(plot.small()));
    latency.into_iter().chain(others).collect()
}

fn members(summary: &Summary) -> Option<Plot> {
    let living = |it: &IntervalStats| Some((middle(it), f64::from(it.nodes?)));
    let living: Vec<_> = summary.intervals.iter().filter_map(living).collect();
    if living.is_empty() {
        return None;
    }
    let plot = counts("nodes", "Members of the ring");
    Some(plot.with(Series::measured("at the end of the second", living)))
}

fn hops(summary: &Summary) -> Option<Plot> {
    let seconds = summary.intervals.iter().filter(|it| it.routed > 0);
    let means: Vec<_> = seconds.map(|it| (middle(it), it.rpcs_mean)).collect();
    if means.is_empty() {
        return None;
    }
    let (across, up) = (Axis::seconds(), Axis::linear("hops, mean"));
    let plot = Plot::new("hops-by-second", "Hops in each second", across, up);
    Some(plot.with(Series::measured("all requests and lookups", means).with_gaps(STEP_S_MAX)))
}

/// A line for each kind of error that occurred.
fn errors(summary: &Summary) -> Option<Plot> {
    let count = |second: &IntervalStats, kind: &str| {
        let errors = second.error_kinds.iter().filter(|it| it.kind == kind);
        errors.map(|error| error.count).sum::<u64>() as f64
    };
    let kinds = summary.errors.iter().map(|error| error.kind.as_str());
    let lines = kinds.map(|kind| line(summary, kind, |second| count(second, kind)));
    with_occurred(counts("errors", "Errors by kind"), lines)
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
    let plot = counts("faults", "Dead nodes, wrong owners, bad values");
    with_occurred(plot, lines)
}

/// Adds the lines that are not zero all the time. `None` if there are none.
fn with_occurred(plot: Plot, lines: impl IntoIterator<Item = Series>) -> Option<Plot> {
    let occurred = lines.into_iter().filter(|line| !line.is_zero());
    let occurred: Vec<_> = occurred.collect();
    if occurred.is_empty() {
        return None;
    }
    Some(occurred.into_iter().fold(plot, Plot::with))
}

fn line(summary: &Summary, label: &str, of: impl Fn(&IntervalStats) -> f64) -> Series {
    let seconds = summary.intervals.iter();
    Series::measured(label, seconds.map(|second| (middle(second), of(second))))
}

fn counts(name: &str, title: &str) -> Plot {
    Plot::new(name, title, Axis::seconds(), Axis::linear("count"))
}

fn middle(second: &IntervalStats) -> f64 {
    middle_s(second.start_s, second.length_s)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::html::second_plots;
    use crate::{Churn, ChurnEvent, ErrorCount};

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
        assert!(second_plots(&summary, &[]).unwrap().is_empty());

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
        let plots = second_plots(&summary, &[]).unwrap();
        let [errors, faults] = &plots[..] else {
            panic!("{plots:?}");
        };
        for plot in &plots {
            assert!(plot.svg().unwrap().contains("<title>0.50 s: kill"));
        }
        let points: Vec<_> = errors.points().collect();
        assert_eq!(points, [("timeout", (0.0, 0.0)), ("timeout", (1.0, 3.0))]);
        let label = "lookups without an answer";
        let points: Vec<_> = faults.points().collect();
        assert_eq!(points, [(label, (0.0, 0.0)), (label, (1.0, 2.0))]);
    }
}
