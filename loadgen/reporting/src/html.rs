//! The result of a run as a page for browsers: one file that loads nothing else. The benchmark
//! harness makes its pages of the same parts.

mod document;
pub(crate) mod events;
mod hops;
mod opening;
mod percentiles;
mod seconds;
mod slowest;
mod timeline;

use anyhow::Result;
use hdrhistogram::Histogram;
use latency::Latencies;

pub use self::document::{Document, figure_rows};
pub(crate) use self::hops::caption as hops_caption;
pub use self::hops::{Reference, hop_picture};
use self::opening::Opening;
pub use self::opening::Picture;
use self::percentiles::{percentile_plot, percentile_series};
pub use self::timeline::{Tagged, Timeline};
use crate::outcomes::Outcomes;
use crate::plot::text::escape;
use crate::plot::{Plot, Series};
use crate::review::Review;
use crate::seen::{Seen, counted};
use crate::verdict::Verdict;
use crate::{Churn, Percentiles, Summary, command_line, overview, table};

/// Renders the figures and plots of a run. `latency` is the histogram behind the summary, in
/// nanoseconds. Without the histogram `log`, the page cannot show lookups on their own.
pub(crate) fn render(
    summary: &Summary,
    latency: &Histogram<u64>,
    log: &[u8],
    review: &Review,
) -> Result<String> {
    let total = Latencies::split(latency, summary.figures().unanswered);
    let [all, lookups] = Tagged::read(summary, log, [None, Some("lookup")])?;
    let has_lookups = !lookups.timeline.is_empty();
    let opening = match has_lookups {
        true => Opening::of(summary, review, "Lookups", &lookups, &total),
        false => Opening::of(summary, review, "Requests", &all, &total),
    };
    let mut page = Document::new(&title(summary));
    let (verdict, outcomes) = (Verdict::of(summary), Outcomes::of(summary));
    page.verdict(
        verdict.is_clean(&outcomes),
        &format!("{outcomes}. {verdict}."),
    );
    page.pictures(&opening.pictures)?;
    if let Some(seen) = Seen::of(summary) {
        page.element("p", &format!("This is {seen}."));
    }
    if let Some(consistency) = summary.consistency() {
        page.element("p", &format!("{consistency}."));
    }
    for reason in overview::cautions(summary)
        .iter()
        .chain(&summary.bottleneck.reasons)
    {
        page.element("p", &format!("Caution: {reason}"));
    }
    if total.unanswered() == 0 && outcomes.unanswered() > 0 {
        page.element("p", ONLY_ANSWERS);
    }
    let kinds = summary.operations.iter();
    let kinds = kinds.map(|it| (it.kind.clone(), summary.figures_of(it)));
    if !total.is_empty() {
        let row = |(name, cells): overview::Row| [vec![name.trim().to_owned()], cells].concat();
        page.table(&Vec::from_iter(
            overview::rows_of(summary, review).into_iter().map(row),
        ));
        page.table(&figure_rows(opening.rows.into_iter().chain(kinds)));
    }
    page.element("code", &command_line(&summary.command));
    if let Some(mode) = super::RingMode::line(summary) {
        page.element("p", &mode);
    }
    slowest::append(&mut page, summary)?;
    let mut plots = seconds::plots(summary, &all.timeline);
    if !has_lookups && !all.timeline.is_empty() {
        // The opening has this plot already.
        plots.retain(|plot| plot.name() != "latency");
    }
    if !plots.is_empty() {
        page.element("h2", "Each second");
    }
    for plot in plots {
        page.drawing(&plot.svg()?);
    }
    distributions(&mut page, summary, review, &total)?;
    page.element("h2", "Figures");
    page.element("pre", &table::render(summary, latency, review));
    Ok(page.finish())
}

fn title(summary: &Summary) -> String {
    let is_churn = summary.churn.as_ref().is_some_and(Churn::is_planned);
    format!(
        "{} on {}",
        if is_churn { "Churn" } else { "Load" },
        subject(summary)
    )
}

/// Names the ring, or the targets if the run knows no ring.
pub(crate) fn subject(summary: &Summary) -> String {
    let settings = summary.churn.as_ref().and_then(|it| it.ring.as_ref());
    let name = summary.ring_name.as_ref().or(settings.map(|it| &it.name));
    match name.zip(summary.targets.first()) {
        Some((name, first)) => {
            let nodes = counted(summary.targets.len(), "node");
            format!("the ring {name} ({nodes}, the first at {first})")
        }
        None => format!(
            "{} over {}",
            table::targets(&summary.targets),
            summary.protocol
        ),
    }
}

/// The latency of the lookups, of all requests and of their phases, and the hops of each way.
fn distributions(
    page: &mut Document,
    summary: &Summary,
    review: &Review,
    total: &Latencies,
) -> Result<()> {
    if !total.is_empty() {
        page.element("h2", "Histograms");
        let lookups =
            opening::samples(summary, review).filter(|_| summary.lookup_stats().is_some());
        for (name, samples) in lookups.filter(|it| !it.1.latencies.is_empty()) {
            page.latencies(&format!("Latency of lookups: {name}"), &samples.latencies);
        }
        page.latencies("Latency of all requests", total);
    }
    // The opening has the hops of the parts in place of these, and the simulator's are for the whole run.
    if let Some(whole) = opening::split_hops(summary, review).and_then(|_| opening::hops(summary)) {
        page.drawing(&whole.plot.svg()?);
    }
    if let Some(plot) = phases(summary) {
        page.drawing(&plot.svg()?);
    }
    for hops in &summary.hops {
        page.element("h2", &format!("Hops, {}", hops.way));
        page.hops("Hops", hops);
    }
    Ok(())
}

/// The plots of each second of a run, with the latency from its histogram `log`.
///
/// # Errors
/// If the log is damaged.
pub fn second_plots(summary: &Summary, log: &[u8]) -> Result<Vec<Plot>> {
    let [all] = Tagged::read(summary, log, [None])?;
    Ok(seconds::plots(summary, &all.timeline))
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
            .small()
            .with(line("from due to sent", &summary.send_lag))
            .with(line("from sent to answered", &summary.service))
    })
}

const ONLY_ANSWERS: &str = "Caution: an earlier version measured this run, and its times leave out \
                            the requests without an answer.";

#[cfg(test)]
mod tests;
