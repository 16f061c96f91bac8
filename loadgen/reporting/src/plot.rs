//! Plots of a few series as SVG: lines, points or bars, over linear or logarithmic axes, with
//! events marked below them. Fonts are named, not embedded.

pub(super) mod axis;
mod drawing;
pub(super) mod text;

use anyhow::{Result, anyhow};

pub use self::axis::Axis;
use crate::stats::Spread;

#[derive(Clone, PartialEq, Debug)]
pub struct Plot {
    name: String,
    title: String,
    across: Axis,
    up: Axis,
    series: Vec<Series>,
    marks: Vec<Mark>,
    shade: Option<Shade>,
    /// The horizontal axis reaches at least this figure.
    end: Option<f64>,
    is_small: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Series {
    label: String,
    points: Vec<(f64, f64)>,
    /// Points whose height is only a lower bound. They are dashed or hollow.
    bounds: Vec<(f64, f64)>,
    /// The two ends of each error bar.
    error_bars: Vec<[(f64, f64); 2]>,
    shape: Shape,
    /// No line joins two points that are farther apart on the horizontal axis.
    step_max: f64,
    /// Whether the series takes the colour of the one before it.
    is_companion: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shape {
    Line,
    Points,
    /// Many small markers.
    Cloud,
    Measured,
    Bars,
    /// A vertical line through the whole plot.
    Rule,
}

/// An event. The events of one kind share a labelled row below the plot, so that any number of
/// them fits.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Mark {
    pub(crate) kind: String,
    pub(crate) at: f64,
    /// The browser shows this text under the pointer.
    pub(crate) note: String,
    pub(crate) is_fault: bool,
}

/// Parts of the horizontal axis with a darker background.
#[derive(Clone, PartialEq, Debug)]
struct Shade {
    label: String,
    spans: Vec<(f64, f64)>,
}

impl Series {
    /// A line without markers, for a formula or a model.
    #[must_use]
    pub fn line(label: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self::new(Shape::Line, label, points)
    }

    /// Markers without a line, for published figures.
    #[must_use]
    pub fn points(label: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self::new(Shape::Points, label, points)
    }

    /// A line with markers, for measured figures.
    #[must_use]
    pub fn measured(label: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self::new(Shape::Measured, label, points)
    }

    /// Whether all points are at the height zero.
    #[must_use]
    pub(crate) fn is_zero(&self) -> bool {
        self.all().all(|(_, height)| height == 0.0)
    }

    /// Small markers without a line, for single requests.
    pub(crate) fn cloud(label: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self::new(Shape::Cloud, label, points)
    }

    /// Bars at whole numbers. Those of several series stand side by side.
    pub(crate) fn bars(label: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self::new(Shape::Bars, label, points)
    }

    /// A vertical line, for a figure to compare with.
    pub(crate) fn rule(label: &str, at: f64) -> Self {
        Self::new(Shape::Rule, label, [(at, 0.0)])
    }

    /// Adds points that fall among the requests without an answer.
    pub(crate) fn with_bounds(self, bounds: Vec<(f64, f64)>) -> Self {
        Self { bounds, ..self }
    }

    /// Adds a bar across and a bar up for each of these points, unless its range there is empty.
    pub(crate) fn with_error_bars(mut self, points: &[(Spread, Spread)]) -> Self {
        let bars = points.iter().flat_map(|(x, y)| {
            let across = [x.low, x.high].map(|it| (it, y.median));
            [across, [y.low, y.high].map(|it| (x.median, it))]
        });
        self.error_bars = bars.filter(|[from, to]| from != to).collect();
        self
    }

    /// Leaves a gap between points that are more than `step_max` apart.
    pub(crate) fn with_gaps(self, step_max: f64) -> Self {
        Self { step_max, ..self }
    }

    /// Takes the colour of the series before it.
    pub(crate) fn companion(mut self) -> Self {
        self.is_companion = true;
        self
    }

    fn new(shape: Shape, label: &str, points: impl IntoIterator<Item = (f64, f64)>) -> Self {
        Self {
            label: label.to_owned(),
            points: points.into_iter().collect(),
            bounds: Vec::new(),
            error_bars: Vec::new(),
            shape,
            step_max: f64::INFINITY,
            is_companion: false,
        }
    }

    fn all(&self) -> impl Iterator<Item = (f64, f64)> {
        self.points.iter().chain(&self.bounds).copied()
    }
}

impl Plot {
    /// An empty plot; `name` also names its file.
    #[must_use]
    pub fn new(name: &str, title: &str, across: Axis, up: Axis) -> Self {
        Self {
            name: name.to_owned(),
            title: title.to_owned(),
            across,
            up,
            series: Vec::new(),
            marks: Vec::new(),
            shade: None,
            end: None,
            is_small: false,
        }
    }

    #[must_use]
    pub fn with(mut self, series: Series) -> Self {
        self.series.push(series);
        self
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// All points with the labels of their series.
    pub(crate) fn points(&self) -> impl Iterator<Item = (&str, (f64, f64))> {
        self.series.iter().flat_map(|series| {
            let label = series.label.as_str();
            series.all().map(move |point| (label, point))
        })
    }

    /// Draws the plot. Its markers show their figures under the pointer.
    ///
    /// # Errors
    /// If there is no point, or a point that the axes cannot show.
    pub fn svg(&self) -> Result<String> {
        let ends = || self.series.iter().flat_map(|it| it.error_bars.concat());
        let points = || self.points().map(|(_, point)| point).chain(ends());
        let across = self.across.over(points().map(|it| it.0).chain(self.end));
        let up = self.up.over(points().map(|it| it.1));
        let named = |error| anyhow!("{}: {error}", self.name);
        let (across, up) = (across.map_err(named)?, up.map_err(named)?);
        Ok(drawing::draw(self, across, up))
    }

    /// Makes the plot so small that three fit side by side, and one fits on a phone.
    pub(crate) fn small(mut self) -> Self {
        self.is_small = true;
        self
    }

    /// Lets the horizontal axis reach `end`, even if the points stop before it.
    pub(crate) fn until(mut self, end: f64) -> Self {
        self.end = Some(end);
        self
    }

    pub(crate) fn marked(mut self, marks: impl IntoIterator<Item = Mark>) -> Self {
        self.marks.extend(marks);
        self
    }

    pub(crate) fn shaded(mut self, label: &str, spans: Vec<(f64, f64)>) -> Self {
        let label = label.to_owned();
        self.shade = (!spans.is_empty()).then_some(Shade { label, spans });
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drawing_has_its_words_and_points() {
        let plot = Plot::new(
            "p",
            "Hops",
            Axis::logarithmic("nodes"),
            Axis::linear("hops"),
        )
        .with(Series::measured("here", [(128.0, 3.4), (1024.0, 4.9)]))
        .with(Series::points("paper", [(128.0, 3.39)]))
        .with(Series::line("formula", [(128.0, 3.37), (1024.0, 4.87)]));
        let svg = plot.svg().unwrap();
        for word in [
            "<svg",
            "Hops",
            "nodes",
            "paper",
            "formula",
            "<circle",
            "<polyline",
        ] {
            assert!(svg.contains(word), "{word} in\n{svg}");
        }
    }

    #[test]
    fn a_short_logarithmic_axis_has_numbers() {
        let plot = Plot::new("p", "", Axis::linear("x"), Axis::logarithmic("y"));
        let plot = plot.with(Series::line("a", [(1.0, 310.0), (2.0, 380.0)]));
        let svg = plot.svg().unwrap();
        assert!(svg.contains(">100<") && svg.contains(">1,000<"), "{svg}");
    }

    #[test]
    fn nothing_and_zero_on_a_logarithmic_axis_are_refused() {
        let plot = || Plot::new("p", "", Axis::linear("x"), Axis::logarithmic("y"));
        assert!(plot().svg().is_err());
        assert!(plot().with(Series::line("a", [(1.0, 0.0)])).svg().is_err());
        assert!(plot().with(Series::line("a", [(1.0, 1.0)])).svg().is_ok());
    }

    #[test]
    fn no_line_crosses_a_gap() {
        let points = [0.0, 1.0, 3.0, 4.0].map(|at| (at, 1.0));
        let plot = Plot::new("p", "", Axis::linear("x"), Axis::linear("y"));
        let plot = plot.with(Series::measured("a", points).with_gaps(1.5));
        assert_eq!(plot.svg().unwrap().matches("<polyline").count(), 2);
    }

    #[test]
    fn every_text_is_escaped() {
        let mark = Mark {
            kind: "<b>".to_owned(),
            at: 1.0,
            note: "<b>".to_owned(),
            is_fault: true,
        };
        let plot = Plot::new("<b>", "<b>", Axis::linear("<b>"), Axis::linear("<b>"));
        let plot = plot.with(Series::measured("<b>", [(1.0, 1.0)]));
        let plot = plot.marked([mark]).shaded("<b>", vec![(0.0, 1.0)]);
        let svg = plot.svg().unwrap();
        assert!(!svg.contains("<b>") && svg.contains("&lt;b&gt;"), "{svg}");
    }
}
