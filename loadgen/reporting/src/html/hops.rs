//! The plot of hops, beside the number that the Chord paper expects.

use std::fmt;

use super::Picture;
use crate::plot::{Axis, Plot, Series};
use crate::{Hops, Summary, chord_paper};

/// The mean hops of plain Chord on a ring of known size.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Reference {
    pub nodes: f64,
    /// Whether the ring itself routes as in the paper.
    pub is_plain: bool,
}

impl Reference {
    /// `None` if the run does not know the size of its ring.
    #[must_use]
    pub fn of(summary: &Summary) -> Option<Self> {
        let (nodes, churn) = (chord_paper::nodes_mean(summary), summary.churn.as_ref());
        let is_plain = churn.is_some_and(|it| chord_paper::path(summary, it).is_some());
        (nodes > 0.0).then_some(Self { nodes, is_plain })
    }

    /// The paper's path ends before the owner.
    pub(crate) fn hops(self) -> f64 {
        chord_paper::path_expected(self.nodes) + 1.0
    }

    pub(crate) fn formula(self) -> String {
        let who = match self.is_plain {
            true => "the paper expects",
            false => "plain Chord would need",
        };
        format!("{who} ½·log2 N + 1")
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {:.2}", self.formula(), self.hops())
    }
}

/// The share of answers for each number of hops, with a label and a reference for each row. `None`
/// without rows.
#[must_use]
pub fn hop_picture(title: &str, rows: &[(String, &Hops, Option<Reference>)]) -> Option<Picture> {
    let share = format!("% of the answers, if at least {PERCENT_MIN}");
    let (across, up) = (Axis::whole("hops"), Axis::linear(&share));
    let mut plot = Plot::new("hops", title, across, up).small().until(2.0);
    let rule = |it: Reference| Series::rule(&it.to_string(), it.hops());
    let first = rows.first()?.2;
    let shared = first.filter(|_| rows.iter().all(|row| row.2 == first));
    for (label, hops, reference) in rows {
        let mean = |label: &str, it: &Hops| format!("{label}: mean {:.2}", it.rpcs_mean);
        plot = plot.with(Series::bars(&mean(label, hops), shares(hops)));
        if let Some(simulated) = &hops.simulated {
            let label = mean(&format!("{label}, simulated"), simulated);
            plot = plot.with(Series::points(&label, shares(simulated)).companion());
        }
        if let Some(reference) = reference.filter(|_| shared.is_none()) {
            plot = plot.with(rule(reference).companion());
        }
    }
    let plot = shared.map(rule).into_iter().fold(plot, Plot::with);
    let caption = caption(&Vec::from_iter(rows.iter().filter_map(|row| row.2)));
    plot.points().next()?;
    Some(Picture { plot, caption })
}

pub(crate) fn caption(references: &[Reference]) -> String {
    let mut text = "A hop is one node on the way to a key, including its owner. ".to_owned();
    if references.is_empty() {
        return text + "The size N of the ring is unknown, so ½·log2 N + 1 is not shown.";
    }
    let mut sizes = Vec::from_iter(references.iter().map(|it| format!("{:.1}", it.nodes)));
    sizes.dedup();
    text += &format!("N is the mean number of nodes up: {}.", sizes.join(", "));
    if references.iter().any(|it| !it.is_plain) {
        text += " Plain Chord has no caches, wider fingers or virtual nodes.";
    }
    text
}

fn shares(hops: &Hops) -> impl Iterator<Item = (f64, f64)> {
    let bars = hops.rpcs.iter();
    let shares = bars.map(|bar| (bar.hops as f64, hops.percent(bar.hops)));
    shares.filter(|(_, percent)| *percent >= PERCENT_MIN)
}

/// A smaller share is too low to be seen, and would only stretch the axis.
const PERCENT_MIN: f64 = 0.1;
