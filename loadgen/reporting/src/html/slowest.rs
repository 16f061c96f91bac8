//! The slowest requests of a run beside its events: all as a plot over time, and the very slowest as a table.

use std::collections::BTreeMap;

use anyhow::Result;

use super::Document;
use super::events::Events;
use crate::Summary;
use crate::plot::axis::time;
use crate::plot::{Axis, Plot, Series};
use crate::slowest::{SLOWEST_FILE, SlowRequest};

pub(super) fn append(page: &mut Document, summary: &Summary) -> Result<()> {
    if summary.slowest.is_empty() {
        return Ok(());
    }
    page.element("h2", "The slowest requests");
    page.drawing(&plot(summary).svg()?);
    let rows = summary.slowest_with_events().take(ROWS_MAX).map(row);
    let head = HEAD.map(str::to_owned).to_vec();
    page.table(&Vec::from_iter([head].into_iter().chain(rows)));
    let count = summary.slowest.len();
    let text = format!("{SLOWEST_FILE} lists all {count} requests of the plot.");
    page.element("p", &text);
    Ok(())
}

fn plot(summary: &Summary) -> Plot {
    let mut kinds = BTreeMap::<&str, [Vec<_>; 2]>::new();
    for request in &summary.slowest {
        let [answers, waits] = kinds.entry(&request.kind).or_default();
        let points = if request.has_answer() { answers } else { waits };
        points.push((request.due_s, latency_us(request)));
    }
    let series = kinds
        .into_iter()
        .map(|(kind, [answers, waits])| Series::cloud(kind, answers).with_bounds(waits));
    let plot = Plot::new(
        "slowest",
        "Each request at its due time",
        Axis::seconds(),
        Axis::latency(),
    );
    Events::of(summary).mark(series.fold(plot, Plot::with))
}

fn row(request: SlowRequest) -> Vec<String> {
    let number = |it: Option<u8>| it.map(|it| it.to_string());
    let event = request.event.as_ref().zip(request.event_s);
    let again = if request.repeated { ", repeated" } else { "" };
    let mode = request.mode.iter().map(|it| format!("{it} "));
    let cells = [
        Some(format!("{:.3} s", request.due_s)),
        Some(time(latency_us(&request))),
        event.map(|(event, at_s)| format!("{at_s:.3} s: {event}")),
        Some(String::from_iter(mode) + &request.kind),
        Some(request.outcome + again),
        request.node,
        number(request.hops),
        number(request.timeouts),
        Some(request.key),
    ];
    cells.map(|it| it.unwrap_or("-".to_owned())).into()
}

/// The axis is logarithmic and has no place for a latency of zero.
fn latency_us(request: &SlowRequest) -> f64 {
    (request.latency_ms * 1e3).max(0.001)
}

const HEAD: [&str; 9] = [
    "due",
    "latency",
    "last event",
    "kind",
    "outcome",
    "node",
    "hops",
    "timeouts",
    "key",
];
const ROWS_MAX: usize = 10;
