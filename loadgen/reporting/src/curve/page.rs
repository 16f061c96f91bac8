//! The files of a curve: its page, its three plots, and its figures for programs.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use latency::Time;
use serde::Serializer;
use serde_json::json;

use super::{Curve, Line, Point, Variable};
use crate::html::{Document, Picture};
use crate::plot::{Axis, Plot, Series};
use crate::review::label;
use crate::verdict::Verdict;
use crate::{HTML_FILE, SCHEMA, command_line};

impl Curve {
    /// Writes the files into `folder`, beside the folders of the runs.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let pictures = [self.latency(), self.hops(), self.failures()];
        let pictures = Vec::from_iter(
            pictures
                .into_iter()
                .filter(|it| it.plot.points().next().is_some()),
        );
        for Picture { plot, .. } in &pictures {
            let svg = plot.svg().map_err(io::Error::other)?;
            fs::write(folder.join(format!("{}.svg", plot.name())), svg)?;
        }
        let figures = json!({
            "schema": SCHEMA,
            "command": self.command,
            "variable": self.variable.name(),
            "percentiles": self.percentiles,
            "points": self.points,
            "verdict": self.verdict,
        });
        fs::write(folder.join(FIGURES_FILE), format!("{figures:#}\n"))?;
        let page = self.page(&pictures).map_err(io::Error::other)?;
        fs::write(folder.join(HTML_FILE), page)
    }

    fn page(&self, pictures: &[Picture]) -> anyhow::Result<String> {
        // Each size has a ring of its own.
        let first = self
            .points
            .first()
            .filter(|_| self.variable != Variable::Nodes);
        let subject = first.map(|it| format!(" on {}", it.subject));
        let mut page = Document::new(&format!("{}{}", self.title, subject.unwrap_or_default()));
        let answer = self.answer.iter().map(|it| format!(" {it}."));
        let text = format!("{}.{}", self.verdict, String::from_iter(answer));
        page.verdict(self.verdict == Verdict::default(), &text);
        page.pictures(pictures)?;
        for caution in self.cautions(&self.points) {
            page.element("p", &format!("Caution: {caution}"));
        }
        page.table(&self.rows(self.sorted()));
        page.element("code", &command_line(&self.command));
        if let Some(mode) = self.points.iter().find_map(|it| it.ring_mode.as_ref()) {
            page.element("p", mode);
        }
        page.element("h2", "The page of each run");
        let folders = self.sorted().map(|it| self.variable.folder(&it.value));
        page.links(folders.map(|it| (format!("{it}/{HTML_FILE}"), it)));
        Ok(page.finish())
    }

    fn latency(&self) -> Picture {
        let measured = self.points.first().map_or("requests", |it| it.measured);
        let mut plot = self.plot("curve", &format!("Latency of {measured}"), Axis::latency());
        for mode in self.modes() {
            for (at, percentile) in self.percentiles.iter().enumerate() {
                let part = |is_lower_bound: bool| {
                    let time = move |line: &Line| line.times.get(at).copied();
                    let time = move |line: &Line| {
                        time(line).filter(|it| it.is_lower_bound == is_lower_bound)
                    };
                    // The axis is logarithmic and has no place for a latency of zero.
                    self.series(mode, move |line| Some(time(line)?.us.max(0.001)))
                };
                let label = label(&format!("p{percentile}"), mode);
                plot = plot.with(Series::measured(&label, part(false)).with_bounds(part(true)));
            }
        }
        let caption = "Each point is one run, with its seconds at rest and under churn together.";
        Picture {
            plot,
            caption: caption.to_owned(),
        }
    }

    fn hops(&self) -> Picture {
        let mut plot = self.plot("hops", "Mean hops", Axis::linear("hops, mean"));
        for mode in self.modes() {
            let means = self.series(mode, |line| line.hops_mean);
            plot = plot.with(Series::measured(mode.unwrap_or("measured"), means));
        }
        let references = self.sorted().filter_map(|it| Some((it.at, it.reference?)));
        let references = Vec::from_iter(references);
        if let Some((_, first)) = references.first() {
            let expected = references.iter().map(|(at, it)| (*at, it.hops()));
            plot = plot.with(Series::measured(&first.formula(), expected));
        }
        let caption = crate::html::hops_caption(&Vec::from_iter(references.iter().map(|it| it.1)));
        Picture { plot, caption }
    }

    fn failures(&self) -> Picture {
        let shares = |label, of: fn(&Point) -> Option<f64>| {
            let percent = |it: &Point| Some((it.at, of(it)? * 100.0));
            let points = Vec::from_iter(self.sorted().filter_map(percent));
            (!points.is_empty()).then(|| Series::measured(label, points))
        };
        let first = self
            .points
            .first()
            .filter(|_| self.variable == Variable::Session);
        let paper = first.iter().flat_map(|it| &it.paper_failures);
        let paper = Vec::from_iter(paper.map(|(ends, share)| (*ends, share * 100.0)));
        let series = [
            shares("failed requests", |it| Some(it.failed_share)),
            shares("bad lookups", |it| it.failed_lookups_share),
            (!paper.is_empty()).then(|| Series::points("Table III of the Chord paper", paper)),
        ];
        let plot = self.plot("failures", "Failures", Axis::linear("%"));
        let caption = "A failed request had no answer in time. A bad lookup had no answer, or named a \
                       wrong owner.";
        Picture {
            plot: series.into_iter().flatten().fold(plot, Plot::with),
            caption: caption.to_owned(),
        }
    }

    fn plot(&self, name: &str, title: &str, up: Axis) -> Plot {
        let across = Axis::linear(match self.variable {
            Variable::Rate => "requests a second, offered",
            Variable::Session => "ends a minute, as seen",
            Variable::Nodes => "nodes",
        });
        Plot::new(name, title, across, up).small()
    }

    fn sorted(&self) -> impl Iterator<Item = &Point> {
        let mut points = Vec::from_iter(&self.points);
        points.sort_by(|a, b| a.at.total_cmp(&b.at));
        points.into_iter()
    }

    fn modes(&self) -> BTreeSet<Option<&str>> {
        let lines = self.points.iter().flat_map(|it| &it.lines);
        lines.map(|it| it.mode.as_deref()).collect()
    }

    /// A figure of one mode over the axis.
    fn series(&self, mode: Option<&str>, of: impl Fn(&Line) -> Option<f64>) -> Vec<(f64, f64)> {
        let figure = |point: &Point| {
            let line = point.lines.iter().find(|it| it.mode.as_deref() == mode)?;
            Some((point.at, of(line)?))
        };
        self.sorted().filter_map(figure).collect()
    }
}

pub(super) fn serialize_times<S: Serializer>(times: &[Time], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(
        times
            .iter()
            .map(|it| json!({ "us": it.us, "is_lower_bound": it.is_lower_bound })),
    )
}

pub const FIGURES_FILE: &str = "curve.json";
