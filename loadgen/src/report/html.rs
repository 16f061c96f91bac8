//! The result of a run as a page for browsers: one file that loads nothing else. The benchmark
//! harness makes its pages of the same parts.

mod document;
mod seconds;

use std::fmt::Write as _;

use anyhow::Result;
use hdrhistogram::Histogram;

use crate::report::chord_paper;
use crate::report::plot::{Axis, Plot, Series};
use crate::report::table;
use crate::report::{Hops, Percentiles, Summary};

pub use document::{Document, percentile_rows};

/// Renders the figures and plots of a run. `latency` is the histogram behind the summary, in
/// nanoseconds.
///
/// # Errors
/// If a plot cannot be drawn.
pub fn render(summary: &Summary, latency: &Histogram<u64>) -> Result<String> {
    let mut page = Document::new(&summary.protocol_and_targets());
    let (is_good, verdict) = verdict(summary);
    page.verdict(is_good, &verdict);
    for reason in &summary.bottleneck.reasons {
        page.element("p", &format!("Caution: {reason}"));
    }
    page.element("code", &summary.command.join(" "));
    if let Some(mode) = super::RingMode::line(summary) {
        page.element("p", &mode);
    }
    if !latency.is_empty() {
        page.element("h2", "Histograms");
        let kinds = summary
            .operations
            .iter()
            .map(|it| (it.kind.clone(), it.latency));
        page.table(&percentile_rows(kinds));
        page.histogram("Latency of all requests", latency);
    }
    for hops in &summary.hops {
        page.element("h2", &format!("Hops, {}", hops.way));
        page.hops("Nodes contacted", hops);
    }
    for plot in plots(summary, latency) {
        page.drawing(&drawing(&plot)?);
    }
    page.element("h2", "Figures");
    page.element("pre", &table::render(summary, latency));
    Ok(page.finish())
}

/// Whether the run had answers and no faults, and the counts that show it.
fn verdict(summary: &Summary) -> (bool, String) {
    if let Some(failure) = &summary.failure {
        return (false, format!("The run failed: {failure}"));
    }
    let (counts, errors) = (&summary.counts, summary.errors_total());
    let missing = summary.churn.as_ref().map_or(0, super::Churn::faults);
    let faults = counts.wrong + counts.lost + counts.old + counts.misdirected + missing;
    let text = format!(
        "{} of {} requests answered; {errors} errors; {faults} results wrong, old or lost.",
        table::round(counts.completed as f64),
        table::round(counts.intended as f64)
    );
    (
        counts.completed > 0 && errors + faults + counts.unsent == 0,
        text,
    )
}

/// A page with `drawings`, which are SVG, above a text with all figures. `command` has made the
/// result.
#[must_use]
pub fn page(title: &str, command: &str, drawings: &[String], text: &str) -> String {
    let mut page = Document::new(title);
    page.element("code", command);
    for drawing in drawings {
        page.drawing(drawing);
    }
    page.element("h2", "Figures");
    page.element("pre", text);
    page.finish()
}

/// Draws a plot as SVG. Its points show their figures under the pointer.
///
/// # Errors
/// If the plot cannot be drawn.
pub fn drawing(plot: &Plot) -> Result<String> {
    Ok(with_figures(&plot.svg()?, plot))
}

/// An empty plot of latency percentiles. Its points are `(n, µs)`: one request in `n` takes longer.
#[must_use]
pub fn percentile_plot(title: &str) -> Plot {
    let across = Axis::logarithmic("one request in so many (100 is p99, 1,000 is p99.9)");
    let up = Axis::logarithmic("microseconds");
    Plot::new("percentiles", title, across, up)
}

/// The points of a histogram of nanoseconds for a [`percentile_plot`], up to its slowest request.
pub fn percentile_curve(latency: &Histogram<u64>) -> impl Iterator<Item = (f64, f64)> {
    let steps = latency.iter_quantiles(TICKS_PER_HALF_DISTANCE);
    steps.map(|step| {
        let rarity = 1.0 / (1.0 - step.quantile_iterated_to());
        // The axis is logarithmic and has no place for a latency of zero.
        let us = step.value_iterated_to().max(1) as f64 / 1e3;
        (rarity.min(latency.len() as f64), us)
    })
}

/// The plots of each second of a run. The first one shows the latency.
#[must_use]
pub fn second_plots(summary: &Summary) -> Vec<Plot> {
    seconds::plots(summary)
}

/// The plots that have points.
fn plots(summary: &Summary, latency: &Histogram<u64>) -> Vec<Plot> {
    let mut plots = Vec::new();
    if !latency.is_empty() {
        let points = percentile_curve(latency);
        let plot = percentile_plot("Latency: one request in … takes longer");
        plots.push(plot.with(Series::measured("latency", points)));
    }
    plots.extend(phases(summary));
    // The bars show the hops already. With churn, a plot compares them with the simulator's.
    plots.extend(match summary.churn {
        Some(_) => seconds_and_hops(summary),
        None => second_plots(summary),
    });
    plots
}

/// The two phases of a request in an open loop: it waits in the generator, and then for the server.
fn phases(summary: &Summary) -> Option<Plot> {
    let line = |label, it: &Percentiles| {
        let points = [
            (2.0, it.p50_us),
            (10.0, it.p90_us),
            (100.0, it.p99_us),
            (1e3, it.p99_9_us),
        ];
        // The axis is logarithmic and has no place for a latency of zero.
        Series::measured(label, points.map(|(rarity, us)| (rarity, us.max(0.001))))
    };
    (summary.send_lag.count > 0).then(|| {
        percentile_plot("Phases of a request")
            .with(line("from due to sent", &summary.send_lag))
            .with(line("from sent to answered", &summary.service))
    })
}

/// The plots of each second of a run, and that of its hops.
#[must_use]
pub fn seconds_and_hops(summary: &Summary) -> Vec<Plot> {
    let mut plots = seconds::plots(summary);
    if !summary.hops.is_empty() {
        let (across, up) = (Axis::linear("nodes contacted"), Axis::linear("percent"));
        let mut plot = Plot::new("hops", "Hops to the owner of a key", across, up);
        for hops in &summary.hops {
            plot = plot.with(Series::measured(&hops.way, shares(hops)));
            if let Some(simulated) = &hops.simulated {
                let label = format!("{}, simulated", hops.way);
                plot = plot.with(Series::line(&label, shares(simulated)));
            }
        }
        let churn = summary.churn.as_ref();
        if let Some(forwards) = churn.and_then(|churn| chord_paper::path(summary, churn)) {
            let label = "½·log2 N, and the owner";
            plot = plot.with(Series::points(label, [(forwards + 1.0, 0.0)]));
        }
        plots.push(plot);
    }
    plots
}

/// The share of answers for each number of contacted nodes.
fn shares(hops: &Hops) -> impl Iterator<Item = (f64, f64)> {
    let bars = hops.rpcs.iter();
    bars.map(|bar| (bar.hops as f64, hops.percent(bar.hops)))
}

/// Adds the figures of each point, which the browser shows under the pointer. The drawing has one
/// circle for each point, in the order of the series.
fn with_figures(svg: &str, plot: &Plot) -> String {
    let mut parts = svg.split("<circle ");
    let mut out = parts.next().unwrap_or_default().to_owned();
    for (part, (label, (x, y))) in parts.zip(plot.points()) {
        let (circle, rest) = part.split_once("/>").unwrap_or((part, ""));
        let title = format!("{}: {x:.0}, {y:.1}", escape(label));
        let _ = write!(
            out,
            "<circle {circle}><title>{title}</title></circle>{rest}"
        );
    }
    out
}

/// Makes a text safe for HTML.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

const TICKS_PER_HALF_DISTANCE: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{HopCount, IntervalStats};

    #[test]
    fn the_page_has_a_plot_for_what_was_measured() {
        let mut latency = Histogram::new(3).unwrap();
        for value in 1..2_000 {
            latency.record(value * 1_000).unwrap();
        }
        let second = IntervalStats {
            completed: 1_999,
            p50_us: 1_000.0,
            p99_us: 1_980.0,
            max_us: 1_999.0,
            nodes: Some(16),
            ..IntervalStats::default()
        };
        let rpcs = vec![HopCount { hops: 1, count: 3 }];
        let hops = Hops {
            way: "cached".into(),
            rpcs,
            ..Hops::default()
        };
        let summary = Summary {
            command: vec!["loadgen".into(), "<run>".into()],
            intervals: vec![second],
            hops: vec![hops],
            ..Summary::default()
        };
        let page = render(&summary, &latency).unwrap();
        assert_eq!(page.matches("<figure>").count(), 3);
        assert!(
            page.contains("<td>1 node</td><td>3</td><td>100.00 %</td>"),
            "{page}"
        );
        assert!(page.contains("loadgen &lt;run&gt;"));
        assert!(page.contains("<title>latency: 1999, "), "{page}");
        let idle = render(&Summary::default(), &Histogram::new(3).unwrap()).unwrap();
        assert!(idle.contains("</h1>\n<p class=\"bad\">0 of 0 requests"));
        assert_eq!(idle.matches("<figure>").count(), 0);
    }
}
