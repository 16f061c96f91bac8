//! Plots of latency by percentile.

use hdrhistogram::Histogram;
use latency::Latencies;

use crate::plot::{Axis, Plot, Series};

/// An empty plot of latency percentiles. Its points are `(n, µs)`: one request in `n` takes longer.
#[must_use]
pub(crate) fn percentile_plot(title: &str) -> Plot {
    Plot::new("percentiles", title, Axis::percentiles(), Axis::latency())
}

/// The points of a histogram of nanoseconds for a [`percentile_plot`], up to its slowest request.
fn percentile_curve(latency: &Histogram<u64>) -> impl Iterator<Item = (f64, f64)> {
    let steps = latency.iter_quantiles(TICKS_PER_HALF_DISTANCE);
    steps.map(|step| {
        let rarity = 1.0 / (1.0 - step.quantile_iterated_to());
        (
            rarity.min(latency.len() as f64),
            us(step.value_iterated_to()),
        )
    })
}

/// The curve of all requests that were due. It is dashed from the slowest answer on.
#[must_use]
pub(crate) fn percentile_series(label: &str, latencies: &Latencies) -> Series {
    let mut points = Vec::from_iter(percentile_curve(&latencies.ranked()));
    if latencies.unanswered() == 0 {
        return Series::line(label, points);
    }
    let edge = latencies.len() as f64 / latencies.unanswered() as f64;
    let mut bounds = points.split_off(points.partition_point(|it| it.0 < edge));
    if !latencies.answers().is_empty() {
        let slowest = (edge, us(latencies.answers().max()));
        points.push(slowest);
        bounds.insert(0, slowest);
    }
    Series::line(label, points).with_bounds(bounds)
}

/// The axis is logarithmic and has no place for a latency of zero.
fn us(ns: u64) -> f64 {
    ns.max(1) as f64 / 1e3
}

const TICKS_PER_HALF_DISTANCE: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_curve_is_dashed_only_among_the_requests_without_an_answer() {
        for (answers, waits, lines, is_dashed) in [
            (100, 0, 1, false),
            (100, 1, 2, true),
            (90, 10, 2, true),
            (0, 10, 1, true),
        ] {
            let mut latencies = Latencies::default();
            latencies.record_answers(1_000, answers);
            latencies.record_waits(5_000_000_000, waits);
            let plot = percentile_plot("").with(percentile_series("all", &latencies));
            let svg = plot.svg().unwrap();
            assert_eq!(svg.matches("<polyline").count(), lines, "{svg}");
            for part in ["dasharray", "no answer: a lower bound", "≥5 s"] {
                assert_eq!(svg.contains(part), is_dashed, "{part} in {svg}");
            }
        }
    }
}
