//! Reads from the nodes' metrics how their logs behave in a turn: batches, bytes, compaction, and
//! size.
//!
//! Counters are read before and after the measured part of a turn. The size is watched during the
//! turn, because the goals limit its largest value.

use std::io;
use std::net::SocketAddr;

use http_client::metrics;

use crate::measure::{Figures, Measure};
use crate::run::watch::Watch;
use crate::subjects::admin;

/// The counters of all logs at one moment.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct LogCounters {
    batches: f64,
    records: f64,
    batch_bytes: f64,
    moved_bytes: f64,
}

impl LogCounters {
    /// The sums over the nodes at `admins`; `None` if no node keeps a log.
    pub(crate) fn read(admins: &[SocketAddr]) -> io::Result<Option<Self>> {
        let mut sums = None;
        for admin in admins {
            let text = admin::fetch(*admin, "/metrics")?;
            // Even an empty log has a segment, so this node keeps no log.
            if log_metric(&text, "segments").unwrap_or(0.0) == 0.0 {
                continue;
            }
            let of = |name| log_metric(&text, name).unwrap_or(0.0);
            let sums: &mut Self = sums.get_or_insert_default();
            sums.batches += of("batches_total");
            sums.records += of("records_total");
            sums.batch_bytes += of("batch_bytes_total");
            sums.moved_bytes += of("moved_bytes_total");
        }
        Ok(sums)
    }

    #[cfg(test)]
    pub(super) fn of_batches(batches: f64) -> Self {
        Self {
            batches,
            ..Self::default()
        }
    }

    /// The figures of a turn that began at `before` and lasted `seconds`.
    #[must_use]
    pub(crate) fn figures_since(&self, before: &Self, seconds: f64) -> Figures {
        let batches = self.batches - before.batches;
        let bytes = self.batch_bytes - before.batch_bytes;
        let moved = self.moved_bytes - before.moved_bytes;
        let mut figures = Figures::from([
            (Measure::Commits, batches / seconds),
            (
                Measure::RecordsPerBatch,
                (self.records - before.records) / batches,
            ),
            (Measure::WriteAmplification, bytes / (bytes - moved)),
        ]);
        figures.retain(|_, figure| figure.is_finite());
        figures
    }
}

/// Watches the largest ratio of a log, less two segments, to its live records.
#[must_use]
pub(crate) fn watch_space(admins: Vec<SocketAddr>) -> Watch<Option<f64>> {
    Watch::start(admins, |largest, _, metrics| {
        *largest = ratio(metrics).into_iter().chain(*largest).reduce(f64::max);
    })
}

/// The ratio for one node. All its segments have the same size.
fn ratio(text: &str) -> Option<f64> {
    let (bytes, segments) = (
        log_metric(text, "used_bytes")?,
        log_metric(text, "segments")?,
    );
    let two_segments = 2.0 * bytes / segments;
    let ratio = (bytes - two_segments) / log_metric(text, "live_bytes")?;
    ratio.is_finite().then_some(ratio)
}

fn log_metric(text: &str, name: &str) -> Option<f64> {
    metrics::sum(text, &format!("chordite_wal_{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_compared_with_what_lives_in_it() {
        let text = "chordite_wal_used_bytes 100\nchordite_wal_segments 5\n";
        assert_eq!(
            ratio(&format!("{text}chordite_wal_live_bytes 30\n")),
            Some(2.0)
        );
        assert_eq!(ratio(text), None);
    }

    #[test]
    fn figures_are_those_of_the_turn() {
        let before = LogCounters {
            batches: 10.0,
            records: 100.0,
            batch_bytes: 1_000.0,
            moved_bytes: 900.0,
        };
        let after = LogCounters {
            batches: 30.0,
            records: 180.0,
            batch_bytes: 4_000.0,
            moved_bytes: 1_900.0,
        };
        let figures = after.figures_since(&before, 2.0);
        assert_eq!(figures[&Measure::Commits], 10.0);
        assert_eq!(figures[&Measure::RecordsPerBatch], 4.0);
        assert_eq!(figures[&Measure::WriteAmplification], 1.5);
        // Nothing was written, so there is no mean.
        assert_eq!(before.figures_since(&before, 2.0).len(), 1);
    }
}
