//! The latency of one kind of request in each second of a run, with the events of that run.

use std::io;

use latency::hlog::Entry;
use latency::{Figures, Latencies, hlog};
use serde::{Deserialize, Serialize};

use super::Picture;
use super::events::Events;
use crate::plot::{Axis, Mark, Plot, Series};
use crate::{IntervalStats, Percentiles, Summary};

/// The benchmark harness stores this in its results.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Timeline {
    seconds: Vec<Second>,
    events: Events,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Second {
    middle_s: f64,
    due: u64,
    unanswered: u64,
    /// In the order of [`CURVES`].
    us: [f64; 3],
}

/// The lines of one tag in the histogram log of a run.
pub struct Tagged {
    pub timeline: Timeline,
    pub(super) sum: Latencies,
}

impl Tagged {
    /// Reads the lines of each of `tags` in one pass. `None` stands for all requests.
    ///
    /// # Errors
    /// If the log is damaged.
    pub fn read<const N: usize>(
        summary: &Summary,
        log: &[u8],
        tags: [Option<&str>; N],
    ) -> io::Result<[Self; N]> {
        let mut all = tags.map(|_| Self::empty(summary));
        for entry in hlog::entries(log) {
            let entry = entry?;
            if let Some(at) = tags.iter().position(|tag| *tag == entry.tag.as_deref()) {
                all[at].add(&entry);
            }
        }
        Ok(all)
    }

    fn empty(summary: &Summary) -> Self {
        let timeline = Timeline {
            seconds: Vec::new(),
            events: Events::of(summary),
        };
        Self {
            timeline,
            sum: Latencies::default(),
        }
    }

    fn add(&mut self, entry: &Entry) {
        if entry.latencies.is_empty() {
            return;
        }
        let (start_s, length_s) = (entry.start.as_secs_f64(), entry.length.as_secs_f64());
        let Figures {
            percentiles: it,
            unanswered,
        } = entry.latencies.figures();
        self.sum.add(&entry.latencies);
        self.timeline.seconds.push(Second {
            middle_s: middle_s(start_s, length_s),
            due: it.count,
            unanswered,
            us: [it.p50_us, it.p99_us, it.max_us],
        });
    }
}

impl Timeline {
    /// The seconds of all requests without a log. Each error counts as a request without an answer.
    /// The requests that were never sent, or were given up at the end, count for the last second.
    pub(super) fn of_summary(summary: &Summary) -> Self {
        let second = |it: &IntervalStats| {
            let is_last = summary.intervals.last() == Some(it);
            let at_end = if is_last {
                summary.figures().unanswered
            } else {
                0
            };
            let unanswered = it.errors.max(at_end);
            Second {
                middle_s: middle_s(it.start_s, it.length_s),
                due: it.completed + unanswered,
                unanswered,
                us: [it.p50_us, it.p99_us, it.max_us],
            }
        };
        let busy = summary
            .intervals
            .iter()
            .filter(|it| it.completed > 0 || it.max_us > 0.0);
        Self {
            seconds: busy.map(second).collect(),
            events: Events::of(summary),
        }
    }

    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.seconds.is_empty()
    }

    /// The picture, with `source` at the start of its caption. `None` without any request.
    #[must_use]
    pub fn picture(&self, title: &str, source: &str) -> Option<Picture> {
        let caption = format!(
            "{source} {} A request counts in the second of its end, and a second in which none \
             ended is a gap.",
            self.events.caption()
        );
        let (plot, caption) = (self.plot(title)?, caption.trim_start().to_owned());
        Some(Picture { plot, caption })
    }

    pub(super) fn plot(&self, title: &str) -> Option<Plot> {
        if self.is_empty() {
            return None;
        }
        let plot = Plot::new("latency", title, Axis::seconds(), Axis::latency()).small();
        let curves = (0..CURVES.len()).map(|index| self.curve(index));
        let plot = self.events.mark(curves.fold(plot, Plot::with));
        let unanswered = self.seconds.iter().filter(|it| it.unanswered > 0);
        Some(plot.marked(unanswered.map(|it| Mark {
            kind: "no answer".to_owned(),
            at: it.middle_s,
            note: format!("{} of {} without an answer", it.unanswered, it.due),
            is_fault: true,
        })))
    }

    fn curve(&self, index: usize) -> Series {
        let (label, quantile) = CURVES[index];
        let (mut points, mut bounds) = (Vec::new(), Vec::new());
        for second in &self.seconds {
            // The axis is logarithmic and has no place for a latency of zero.
            let point = (second.middle_s, second.us[index].max(0.001));
            match second.is_lower_bound(quantile) {
                true => bounds.push(point),
                false => points.push(point),
            }
        }
        let series = Series::measured(label, points).with_gaps(STEP_S_MAX);
        series.with_bounds(bounds)
    }
}

impl Second {
    fn is_lower_bound(&self, quantile: f64) -> bool {
        let percentiles = Percentiles {
            count: self.due,
            ..Percentiles::default()
        };
        let figures = Figures {
            percentiles,
            unanswered: self.unanswered,
        };
        figures.is_lower_bound(quantile)
    }
}

/// The place of a second on the axis of time. The last one of a run has another length.
pub(super) fn middle_s(start_s: f64, length_s: f64) -> f64 {
    start_s + length_s.min(1.0) / 2.0
}

/// A second is missing between two points that are farther apart.
pub(super) const STEP_S_MAX: f64 = 1.25;

const CURVES: [(&str, f64); 3] = [("p50", 0.5), ("p99", 0.99), ("maximum", 1.0)];
