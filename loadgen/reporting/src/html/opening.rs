//! The three pictures that open the page of a run: latency by percentile, hops, and latency over
//! time. They show the lookups, or all requests if the run has no lookups.

use latency::{Figures, Latencies};

use super::hops::{Reference, hop_picture};
use super::timeline::Tagged;
use super::{percentile_plot, percentile_series};
use crate::Summary;
use crate::plot::Plot;
use crate::review::{Review, Samples, Split, label};

/// A plot, and the sentences below it.
#[derive(Debug)]
pub struct Picture {
    pub plot: Plot,
    pub caption: String,
}

impl Picture {
    /// A curve for each of these latencies that has samples. `None` if none has any.
    #[must_use]
    pub fn percentiles(title: &str, curves: &[(String, &Latencies)], text: &str) -> Option<Self> {
        let curves = curves.iter().filter(|it| !it.1.is_empty());
        let series = curves.map(|(label, latencies)| percentile_series(label, latencies));
        let plot = series.fold(percentile_plot(title).small(), Plot::with);
        plot.points().next()?;
        let caption = text.to_owned();
        Some(Self { plot, caption })
    }
}

pub(super) struct Opening {
    pub(super) pictures: Vec<Picture>,
    /// The figures of the curves at rest and under churn.
    pub(super) rows: Vec<(String, Figures)>,
}

impl Opening {
    /// `what` names the requests of `tagged`. `total` stands in for them if the log is missing.
    pub(super) fn of(
        summary: &Summary,
        review: &Review,
        what: &str,
        tagged: &Tagged,
        total: &Latencies,
    ) -> Self {
        let mut curves =
            Vec::from_iter(samples(summary, review).map(|(name, it)| (name, &it.latencies)));
        if curves.is_empty() {
            let all = Some(&tagged.sum).filter(|it| !it.is_empty());
            curves.push((WHOLE.to_owned(), all.unwrap_or(total)));
        }
        let caption = review.split.as_ref().map(split_caption);
        let caption = caption.unwrap_or("All that were due in the measured part.".to_owned());
        let timeline = &tagged.timeline;
        let pictures = [
            Picture::percentiles(&format!("{what} by percentile"), &curves, &caption),
            split_hops(summary, review).or_else(|| hops(summary)),
            timeline.picture(&format!("{what} in each second"), ""),
        ];
        let rows = curves.iter().filter(|it| it.0 != WHOLE && !it.1.is_empty());
        let row = |it: &(String, &Latencies)| {
            (format!("{} {}", what.to_lowercase(), it.0), it.1.figures())
        };
        Self {
            pictures: pictures.into_iter().flatten().collect(),
            rows: rows.map(row).collect(),
        }
    }
}

/// The lookups of each part and mode with their names, or else all requests. There are none without a log.
pub(super) fn samples<'a>(
    summary: &'a Summary,
    review: &'a Review,
) -> impl Iterator<Item = (String, &'a Samples)> {
    let whole = || Vec::from_iter(review.whole.iter().map(|it| (WHOLE, it)));
    let parts = review.split.as_ref().map_or_else(whole, Split::parts);
    parts.into_iter().flat_map(|(name, part)| {
        let shown = part.shown(summary).into_iter();
        shown.map(move |(mode, it)| (label(name, mode), it))
    })
}

/// The hops at rest beside those under churn, if the run has seconds under churn.
pub(super) fn split_hops(summary: &Summary, review: &Review) -> Option<Picture> {
    review
        .split
        .as_ref()
        .filter(|it| !it.under_churn.is_empty())?;
    let all =
        Vec::from_iter(samples(summary, review).filter_map(|(name, it)| Some((name, it.hops()?))));
    let rows = all
        .iter()
        .map(|(name, it)| (name.clone(), it, Reference::of(summary)));
    let what = summary.lookup_stats().map_or("requests", |_| "lookups");
    hop_picture(&format!("Hops of {what}"), &Vec::from_iter(rows))
}

/// The hops of each way of looking up, or else those of reads and writes.
pub(super) fn hops(summary: &Summary) -> Option<Picture> {
    let has_lookups = summary.hops.iter().any(|it| it.way != "requests");
    let ways = summary.hops.iter();
    let ways = ways.filter(|it| it.way != "requests" || !has_lookups);
    let rows = Vec::from_iter(ways.map(|it| (it.way.clone(), it, Reference::of(summary))));
    let what = if has_lookups { "lookups" } else { "requests" };
    hop_picture(&format!("Hops of {what}"), &rows)
}

fn split_caption(split: &Split) -> String {
    let rest = "no ended node was still away, and no partition was under way";
    let gaps = match split.without_contact.seconds {
        0 => String::new(),
        seconds => format!(" Apart from these, the generator had lost contact in {seconds} s."),
    };
    let caption = match (split.at_rest.seconds, split.under_churn.seconds) {
        (0, _) => format!("There are no samples at rest, which needs a second in which {rest}."),
        (_, 0) => format!("There are no samples under churn: in each second {rest}."),
        (calm, other) => {
            format!(
                "At rest ({calm} s): the seconds in which {rest}. \
                 Under churn ({other} s): the others."
            )
        }
    };
    caption + &gaps
}

const WHOLE: &str = "whole run";
