//! The plots of a curve: latencies, hops, failures and costs over its variable, and the latency over the cost.

use std::collections::BTreeSet;

use latency::Time;

use super::rounds::{Figure, Rounds};
use super::{Curve, Point, Variable, percentile_name};
use crate::html::{Picture, hops_caption};
use crate::plot::{Axis, Plot, Series};
use crate::stats::Spread;

pub(super) struct Plots<'a> {
    pub(super) curve: &'a Curve,
    /// In the order of the axis.
    pub(super) values: &'a [Rounds<'a>],
}

impl Plots<'_> {
    /// The pictures that have points.
    pub(super) fn pictures(&self) -> Vec<Picture> {
        let modes = self.modes().into_iter().enumerate();
        let mut pictures =
            Vec::from_iter(modes.map(|(place, mode)| self.mode_latency(place, mode)));
        pictures.extend([
            self.latency("reads", "reads", |it| Some(&it.reads)),
            self.hops(),
            self.failures(),
            self.cost("bytes", "Bytes of a node", BYTES, |it| {
                it.node_sent_bytes_per_s
            }),
            self.cost("cpu", "CPU time of a node", "ms a second", |it| {
                it.node_cpu_ms_per_s
            }),
        ]);
        pictures.extend(
            [50.0, 99.0]
                .into_iter()
                .filter_map(|it| self.latency_over_bytes(it)),
        );
        pictures.retain(|it| it.plot.points().next().is_some());
        pictures
    }

    /// Each mode has its own plot, because the percentiles of several would hide each other.
    fn mode_latency(&self, place: usize, mode: Option<&str>) -> Picture {
        let name = match mode.filter(|_| place > 0) {
            Some(mode) => format!("curve-{mode}"),
            None => "curve".to_owned(),
        };
        self.latency(&name, &self.measured(mode), |it| {
            Some(&it.line(mode)?.times)
        })
    }

    fn latency(&self, name: &str, what: &str, of: impl Fn(&Point) -> Option<&[Time]>) -> Picture {
        let mut plot = self.plot(name, &format!("Latency of {what}"), Axis::latency());
        for (at, percentile) in self.curve.percentiles.iter().enumerate() {
            let time = |rounds: &Rounds| rounds.time(|it| of(it)?.get(at));
            plot = plot.with(self.series(&percentile_name(*percentile), time));
        }
        let caption = "The seconds at rest and those under churn count together.".to_owned();
        Picture { plot, caption }
    }

    fn hops(&self) -> Picture {
        let mut plot = self.plot("hops", "Mean hops", Axis::linear("hops, mean"));
        for mode in self.modes() {
            let mean = |rounds: &Rounds| rounds.figure(|it| it.line(mode)?.hops_mean);
            plot = plot.with(self.series(mode.unwrap_or("measured"), mean));
        }
        let references = Vec::from_iter(self.values.iter().filter_map(|it| it.first().reference));
        if let Some(first) = references.first() {
            let expected = |rounds: &Rounds| rounds.figure(|it| Some(it.reference?.hops()));
            plot = plot.with(self.series(&first.formula(), expected));
        }
        let caption = hops_caption(&references);
        Picture { plot, caption }
    }

    fn failures(&self) -> Picture {
        let shares = |label, of: fn(&Point) -> Option<f64>| {
            let percent = |rounds: &Rounds| rounds.figure(|it| Some(of(it)? * 100.0));
            let has_any = self.values.iter().any(|it| percent(it).is_some());
            has_any.then(|| self.series(label, percent))
        };
        let first = self.curve.points.first();
        let first = first.filter(|_| self.curve.variable == Variable::Session);
        let paper = first.iter().flat_map(|it| &it.paper_failures);
        let paper = Vec::from_iter(paper.map(|(ends, share)| (*ends, share * 100.0)));
        let inconsistent = shares("inconsistent lookups", Point::inconsistent_share);
        let mut caption =
            "A failed request had no answer in time. A bad lookup had no answer, or named a wrong owner."
                .to_owned();
        if inconsistent.is_some() {
            caption +=
                " An inconsistent one was in no majority of the simultaneous lookups of its key.";
        }
        let series = [
            shares("failed requests", |it| Some(it.failed_share)),
            shares("bad lookups", |it| it.failed_lookups_share),
            inconsistent,
            (!paper.is_empty()).then(|| Series::points("Table III of the Chord paper", paper)),
        ];
        let plot = self.plot("failures", "Failures", Axis::linear("%"));
        let plot = series.into_iter().flatten().fold(plot, Plot::with);
        Picture { plot, caption }
    }

    fn cost(&self, name: &str, title: &str, unit: &str, of: fn(&Point) -> Option<f64>) -> Picture {
        let series = self.series("mean of the running nodes", |rounds| rounds.figure(of));
        Picture {
            plot: self.plot(name, title, Axis::linear(unit)).with(series),
            caption: "It includes the work for the generator's requests and probes.".to_owned(),
        }
    }

    /// A line for each mode, and on these lines a marker of its own colour for each value.
    fn latency_over_bytes(&self, percentile: f64) -> Option<Picture> {
        let at = self
            .curve
            .percentiles
            .iter()
            .position(|it| *it == percentile)?;
        let place = |rounds: &Rounds, mode: Option<&str>| {
            let Figure {
                spread: us,
                is_lower_bound,
            } = rounds.time(|it| it.line(mode)?.times.get(at))?;
            let [median, low, high] = [us.median, us.low, us.high].map(|it| it / 1e3);
            let ms = Figure {
                spread: Spread { median, low, high },
                is_lower_bound,
            };
            Some((rounds.figure(|it| it.node_sent_bytes_per_s)?, ms))
        };
        let (name, variable) = (percentile_name(percentile), self.curve.variable.name());
        let title = format!("Latency of {} over bytes", self.measured(None));
        let (across, up) = (Axis::linear(BYTES), Axis::linear(&format!("{name} in ms")));
        let mut plot = Plot::new(&format!("cost-{name}"), &title, across, up).small();
        for mode in self.modes() {
            let places = self.values.iter().filter_map(|it| place(it, mode));
            let medians = places.map(|(x, y)| (x.spread.median, y.spread.median));
            plot = plot.with(Series::line(mode.unwrap_or(variable), medians));
        }
        for rounds in self.values {
            let places = self
                .modes()
                .into_iter()
                .filter_map(|mode| place(rounds, mode));
            plot = plot.with(with_bars(
                |it| Series::points(&rounds.first().value, it),
                places,
            ));
        }
        let caption =
            format!("Each marker is one value of {variable}. Lower and farther left is better.");
        Some(Picture { plot, caption })
    }

    fn plot(&self, name: &str, title: &str, up: Axis) -> Plot {
        let across = match &self.curve.variable {
            Variable::Rate => Axis::linear("requests a second, offered"),
            Variable::Session => Axis::linear("ends a minute, as seen"),
            Variable::Nodes => Axis::linear("nodes"),
            Variable::Setting { key, values } => Axis::named(key, values),
        };
        Plot::new(name, title, across, up).small()
    }

    /// A figure over the variable.
    fn series(&self, label: &str, of: impl Fn(&Rounds) -> Option<Figure>) -> Series {
        let places = self.values.iter().filter_map(|it| it.at().zip(of(it)));
        with_bars(|it| Series::measured(label, it), places)
    }

    fn modes(&self) -> BTreeSet<Option<&str>> {
        let lines = self.curve.points.iter().flat_map(|it| &it.lines);
        lines.map(|it| it.mode.as_deref()).collect()
    }

    /// The name of the requests whose latency is shown.
    fn measured(&self, mode: Option<&str>) -> String {
        let what = self
            .curve
            .points
            .first()
            .map_or("requests", |it| it.measured);
        mode.map_or(what.to_owned(), |mode| format!("{mode} {what}"))
    }
}

/// The series that `shape` makes of the medians, with the lower bounds and the error bars.
fn with_bars(
    shape: impl FnOnce(Vec<(f64, f64)>) -> Series,
    places: impl Iterator<Item = (Figure, Figure)>,
) -> Series {
    let (mut points, mut bounds, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
    for (x, y) in places {
        let medians = if y.is_lower_bound {
            &mut bounds
        } else {
            &mut points
        };
        medians.push((x.spread.median, y.spread.median));
        ranges.push((x.spread, y.spread));
    }
    shape(points).with_bounds(bounds).with_error_bars(&ranges)
}

const BYTES: &str = "bytes that a node sends in a second";
