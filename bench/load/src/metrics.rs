//! The text of `/metrics`. A floor writes it, and `bench` reads it ten times a second during a turn.

use crate::floors::floor_log::Totals;

/// Sum of the samples of metric `name` over all labels, in the text of `/metrics`.
#[must_use]
pub fn metric(text: &str, name: &str) -> Option<f64> {
    let samples = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        if !rest.starts_with(['{', ' ']) {
            return None;
        }
        rest.rsplit_once(' ')?.1.parse::<f64>().ok()
    });
    samples.fold(None, |sum, sample| Some(sum.unwrap_or(0.0) + sample))
}

/// The metrics of a floor's log. A reader would skip a log without segments.
pub(crate) fn of_log(Totals { batches, records }: Totals) -> String {
    let line = |(name, figure)| format!("{LOG_PREFIX}{name} {figure}\n");
    let figures = [
        ("segments", 1),
        ("batches_total", batches),
        ("records_total", records),
    ];
    figures.map(line).concat()
}

pub const LOG_PREFIX: &str = "chordite_wal_";
