//! The tables, plots and histograms of the comparison.

use anyhow::Result;
use loadgen::report::html::Document;
use loadgen::report::plot::{Axis, Plot, Series};

use super::Measured;
use crate::papers::chapter::{Chapter, Gate};
use crate::papers::table::{Cell, Table};

pub(super) fn chapter(kind: &str, nodes: u32, about: &str, ways: &[Measured]) -> Chapter {
    let mut chapter = Chapter::new(&format!("{nodes} {kind} nodes"));
    let columns = [
        ("way", ""),
        ("lookups", ""),
        ("right", "%"),
        ("mean hops", ""),
        ("median", "ms"),
        ("p99", "ms"),
        ("upkeep of a node", "B/s"),
    ];
    let mut table = Table::new(kind, about, &columns);
    let mut plot = Plot::new(
        kind,
        &format!("Lookups on {}, with delays and churn", chapter.title),
        Axis::linear("latency in ms"),
        Axis::linear("percent of the lookups, up to 99"),
    );
    for way in ways {
        let (ms, hops) = (
            |percent| way.latency_ns.value_at_percentile(percent) as f64 / 1e6,
            way.hops.rpcs_mean,
        );
        table.row([
            way.name.into(),
            way.hops.count().into(),
            Cell::Figure(way.right_percent, 2),
            Cell::Figure(hops, 2),
            Cell::Figure(ms(50.0), 0),
            Cell::Figure(ms(99.0), 0),
            Cell::Figure(way.upkeep, 0),
        ]);
        plot = plot.with(Series::line(
            &format!("{}: {hops:.1} hops", way.name),
            (0..=99).map(|percent| (ms(percent.into()), percent.into())),
        ));
        if let Some(replayed) = &way.replayed {
            let ratios = [
                ("mean hops", hops / replayed.hops()),
                ("median", ms(50.0) / replayed.took(0.5).as_millis() as f64),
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
    }
    chapter.note("Hops are the nodes that led to the owner: for Kademlia one for each round, then the last steps. Waiting for dead nodes shows only in the latency.");
    chapter.tables.push(table);
    chapter.plots.push(plot);
    chapter
}

/// `measured` has the ways of each chapter.
pub(super) fn html(chapters: &[Chapter], measured: &[&[Measured]]) -> Result<String> {
    let mut page = Document::new("Chord and Kademlia");
    let gates = Vec::from_iter(chapters.iter().flat_map(|it| &it.gates));
    let met = gates.iter().filter(|it| it.is_met()).count();
    page.verdict(
        met == gates.len(),
        &format!("{met} of {} goals are met.", gates.len()),
    );
    for (chapter, ways) in chapters.iter().zip(measured) {
        page.element("h2", &chapter.title);
        for table in &chapter.tables {
            page.table(&table.lines());
            page.element(
                "p",
                &format!("{} {}", table.title(), chapter.notes.join(" ")),
            );
        }
        for plot in &chapter.plots {
            page.drawing(&plot.svg()?);
        }
        for way in *ways {
            page.element("h3", way.name);
            page.histogram("latency", &way.latency_ns);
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
