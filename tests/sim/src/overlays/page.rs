//! The tables, plots and histograms of the comparison.

use anyhow::Result;
use reporting::html::Document;
use reporting::plot::{Axis, Plot, Series};

use super::Measured;
use crate::papers::chapter::{Chapter, Gate};
use crate::papers::table::{Cell, Table};

/// A table of the ways, and a plot of their latencies.
pub(super) fn chapter(kind: &str, title: &str, about: &str, ways: &[Measured]) -> Chapter {
    let mut chapter = Chapter::new(title);
    let mut plot = Plot::new(
        kind,
        &format!("Lookups on {title}, with delays and churn"),
        Axis::linear("latency in ms"),
        Axis::linear("percent of the lookups, up to 99"),
    );
    for way in ways {
        let answered = (0..=99)
            .map(f64::from)
            .filter(|it| !way.is_lower_bound(*it));
        let points = answered.map(|percent| (way.ms(percent), percent));
        plot = plot.with(Series::line(
            &format!("{}: {:.0} ms", way.name, way.ms(50.0)),
            points,
        ));
    }
    chapter.tables.push(table(kind, about, ways));
    chapter.plots.push(plot);
    chapter
}

/// The chapter of the live nodes, whose gates compare them with the simulator.
pub(super) fn live(nodes: u16, about: &str, ways: &[Measured]) -> Chapter {
    let mut chapter = chapter("live", &format!("{nodes} live nodes"), about, ways);
    for (way, replayed) in ways
        .iter()
        .filter_map(|it| Some((it, it.replayed.as_ref()?)))
    {
        let ratios = [
            ("mean hops", way.hops.rpcs_mean / replayed.hops()),
            (
                "median",
                way.ms(50.0) / replayed.took(0.5).as_millis() as f64,
            ),
        ];
        chapter.gates.extend(ratios.map(|(what, ratio)| {
            Gate::within(
                format!("{}: {what}, live over simulated", way.name),
                ratio,
                1.0,
                0.2,
            )
        }));
    }
    chapter.note(
        "Hops are the nodes that led to the owner: for Kademlia one for each round, then the last steps. Waiting for dead \
         nodes shows only in the latency. Stretch is the median latency over the median round trip between two nodes. \
         Chord's lookups are recursive and uncached, unless their name says otherwise. The messages of a simulated lookup \
         include acknowledgements, and all that its hedges cause.",
    );
    chapter
}

pub(super) fn table(name: &str, about: &str, ways: &[Measured]) -> Table {
    let mut columns = vec![
        ("way", ""),
        ("lookups", ""),
        ("right", "%"),
        ("mean hops", ""),
        ("median", "ms"),
        ("p99", "ms"),
        ("stretch", ""),
        ("upkeep of a node", "B/s"),
    ];
    if ways.iter().any(|it| it.messages.is_some()) {
        columns.extend([("messages", ""), ("hedges", "% of hops")]);
    }
    let mut table = Table::new(name, about, &columns);
    for way in ways {
        let time = |percent: f64| match way.is_lower_bound(percent) {
            true => format!("≥{:.0}", way.ms(percent)).into(),
            false => Cell::Figure(way.ms(percent), 0),
        };
        let cells = [
            way.name.as_str().into(),
            way.hops.count().into(),
            Cell::Figure(way.right_percent, 2),
            Cell::Figure(way.hops.rpcs_mean, 2),
            time(50.0),
            time(99.0),
            Cell::Figure(way.stretch(), 2),
            Cell::Figure(way.upkeep, 0),
        ];
        table.row(
            cells.into_iter().chain(
                way.messages
                    .into_iter()
                    .flatten()
                    .map(|it| Cell::Figure(it, 2)),
            ),
        );
    }
    table
}

/// Latency against upkeep. `ways` has the same ways for each median session in `minutes`.
pub(super) fn sessions(nodes: u32, minutes: &[f64], about: &str, ways: &[Measured]) -> Chapter {
    let mut chapter = Chapter::new(&format!(
        "{nodes} simulated nodes with short and long sessions"
    ));
    let count = ways.len() / minutes.len();
    for (minutes, ways) in minutes.iter().zip(ways.chunks(count)) {
        let about = format!("Sessions of {minutes} minutes.");
        chapter
            .tables
            .push(table(&format!("sessions-{minutes}"), &about, ways));
    }
    let lengths = Vec::from_iter(minutes.iter().map(f64::to_string)).join(", ");
    let mut plot = Plot::new(
        "sessions",
        &format!("Latency against upkeep, for sessions of {lengths} minutes"),
        Axis::linear("upkeep of a node in bytes a second"),
        Axis::linear("median latency in ms"),
    );
    for (at, way) in ways.iter().enumerate().take(count) {
        let points = ways[at..]
            .iter()
            .step_by(count)
            .map(|it| (it.upkeep, it.ms(50.0)));
        plot = plot.with(Series::measured(&way.name, points));
    }
    chapter.note(about);
    chapter.plots.push(plot);
    chapter
}

/// `measured` has the ways of each chapter.
pub(super) fn html(chapters: &[Chapter], measured: &[Vec<Measured>]) -> Result<String> {
    let mut page = Document::new("Chord and Kademlia");
    let gates = Vec::from_iter(chapters.iter().flat_map(|it| &it.gates));
    let met = gates.iter().filter(|it| it.is_met()).count();
    page.verdict(
        met == gates.len(),
        &format!("{met} of {} bounds are met.", gates.len()),
    );
    for (chapter, ways) in chapters.iter().zip(measured) {
        page.element("h2", &chapter.title);
        for table in &chapter.tables {
            page.table(&table.lines());
            page.element("p", table.title());
        }
        for note in &chapter.notes {
            page.element("p", note);
        }
        for plot in &chapter.plots {
            page.drawing(&plot.svg()?);
        }
        for way in ways {
            page.element("h3", &way.name);
            page.histogram("latency", way.latencies.answers());
            page.hops("hops", &way.hops);
        }
    }
    page.element("h2", "Goals");
    page.element(
        "pre",
        &Vec::from_iter(gates.iter().map(ToString::to_string)).join("\n"),
    );
    Ok(page.finish())
}
