//! The three pictures that open the page of a run: latency by percentile, hops, and latency over
//! time. They show the lookups, or all requests if the run has no lookups.

use latency::{Figures, Latencies};

use super::hops::{Reference, hop_picture};
use super::timeline::Tagged;
use super::{percentile_plot, percentile_series};
use crate::Summary;
use crate::plot::Plot;
use crate::review::{Review, Split};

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
        let is_split = review.split.is_some();
        let (curves, caption) = if let Some(split) = &review.split {
            let curves = split
                .parts()
                .map(|(name, it)| (name.to_owned(), &it.shown(summary).latencies));
            (curves.to_vec(), split_caption(split))
        } else {
            let all = if tagged.sum.is_empty() {
                total
            } else {
                &tagged.sum
            };
            let caption = "All that were due in the measured part.".to_owned();
            (vec![("whole run".to_owned(), all)], caption)
        };
        let timeline = &tagged.timeline;
        let pictures = [
            Picture::percentiles(&format!("{what} by percentile"), &curves, &caption),
            hops(summary),
            timeline.picture(&format!("{what} in each second"), ""),
        ];
        let rows = curves.iter().filter(|it| is_split && !it.1.is_empty());
        let row = |it: &(String, &Latencies)| {
            (format!("{} {}", what.to_lowercase(), it.0), it.1.figures())
        };
        Self {
            pictures: pictures.into_iter().flatten().collect(),
            rows: rows.map(row).collect(),
        }
    }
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
    match (split.at_rest.seconds, split.under_churn.seconds) {
        (0, _) => format!("There are no samples at rest, which needs a second in which {rest}."),
        (_, 0) => format!("There are no samples under churn: in each second {rest}."),
        (calm, other) => {
            format!(
                "At rest ({calm} s): the seconds in which {rest}. \
                 Under churn ({other} s): the others."
            )
        }
    }
}
