//! The three pictures that open the page of a result with lookups: their latency by percentile,
//! their hops, and their latency over time while nodes come and go.

use reporting::html::{Picture, hop_picture};

use super::histograms::Latency;
use super::records::{Records, ring_size};
use super::result::ResultFile;
use crate::measure::Measure;
use crate::scenario::Cell;

/// The pictures that the stored files allow, each with the name of its own file. There are none without
/// lookups, or if these have more cells than one plot can show.
pub(super) fn pictures(
    result: &ResultFile,
    records: &Records,
    latencies: &[Latency],
) -> Vec<(&'static str, Picture)> {
    let mut lookups = Vec::from_iter(latencies.iter().filter(|it| it.kind == "lookup"));
    if lookups.len() > CURVES_MAX {
        return Vec::new();
    }
    // The lines of the subjects are in the order of their starts.
    lookups.sort_by_key(|it| {
        let start = format!("{}: ", it.cell.subject);
        result.subjects.iter().position(|it| it.starts_with(&start))
    });
    let cells = Vec::from_iter(lookups.iter().map(|it| &it.cell));
    let pictures = [
        (
            "lookups-by-percentile.svg",
            percentiles(result, records, &lookups),
        ),
        ("hops-of-lookups.svg", hops(result, records, &cells)),
        (
            "lookups-in-each-second.svg",
            cells.iter().find_map(|cell| timeline(records, cell)),
        ),
    ];
    pictures
        .into_iter()
        .filter_map(|(file, picture)| Some((file, picture?)))
        .collect()
}

fn percentiles(result: &ResultFile, records: &Records, lookups: &[&Latency]) -> Option<Picture> {
    let curves = lookups.iter().map(|it| {
        let size = ring_size(result, &it.cell).map(|nodes| format!("{nodes} nodes"));
        let state = state(result, records, &it.cell).map(str::to_owned);
        let facts = Vec::from_iter(state.into_iter().chain(size)).join(", ");
        let label = match String::from(it.cell.clone()) {
            name if facts.is_empty() => name,
            name => format!("{facts} ({name})"),
        };
        (label, &it.latencies)
    });
    let mut caption = "All lookups that were due, with all rounds merged.".to_owned();
    if lookups
        .iter()
        .any(|it| has_churn(result, records, &it.cell))
    {
        caption += " Under churn: every second of the turns in which nodes end and return.";
    }
    Picture::percentiles("Lookups by percentile", &Vec::from_iter(curves), &caption)
}

fn hops(result: &ResultFile, records: &Records, cells: &[&Cell]) -> Option<Picture> {
    let mut rows = Vec::new();
    for &cell in cells {
        let ways = result.hops.iter().filter(|it| it.cell == *cell);
        let ways = Vec::from_iter(ways.map(|it| &it.hops).filter(|it| it.way != "requests"));
        for &hops in &ways {
            let label = match String::from(cell.clone()) {
                name if ways.len() == 1 => name,
                name => format!("{name}, {}", hops.way),
            };
            rows.push((label, hops, records.reference(result, cell)));
        }
    }
    hop_picture("Hops of lookups", &rows)
}

fn timeline(records: &Records, cell: &Cell) -> Option<Picture> {
    let source = format!("The first round of {}.", String::from(cell.clone()));
    let timeline = records.timeline(cell)?;
    timeline.picture("Lookups in each second", &source)
}

/// A ring under a flood or in repair is neither at rest nor under churn.
pub(super) fn state(result: &ResultFile, records: &Records, cell: &Cell) -> Option<&'static str> {
    let disturbances = [Measure::Faults, Measure::RepairSeconds];
    if disturbances.iter().any(|it| has(result, cell, *it)) {
        return None;
    }
    Some(match has_churn(result, records, cell) {
        true => "under churn",
        false => "at rest",
    })
}

/// A short turn with long sessions may have seen no event.
fn has_churn(result: &ResultFile, records: &Records, cell: &Cell) -> bool {
    has(result, cell, Measure::WrongReads) && !records.lacks_churn(cell)
}

fn has(result: &ResultFile, cell: &Cell, measure: Measure) -> bool {
    let mut measurements = result.measurements.iter();
    measurements.any(|it| it.cell == *cell && it.name == measure)
}

/// A reader can tell this many curves of one plot apart.
pub(super) const CURVES_MAX: usize = 6;
