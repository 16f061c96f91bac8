//! The runs of one value. Their median stands for them, and their range is its error bar.

use latency::Time;

use super::Point;
use crate::stats::Spread;

/// There is at least one run.
pub(super) struct Rounds<'a>(pub(super) Vec<&'a Point>);

/// A figure of all rounds.
#[derive(Clone, Copy)]
pub(super) struct Figure {
    pub(super) spread: Spread,
    /// A higher figure in any round could raise the median.
    pub(super) is_lower_bound: bool,
}

/// The values keep the order of their first runs.
pub(super) fn by_value<'a>(points: impl IntoIterator<Item = &'a Point>) -> Vec<Rounds<'a>> {
    let mut all = Vec::<Rounds>::new();
    for point in points {
        match all.iter_mut().find(|it| it.first().value == point.value) {
            Some(rounds) => rounds.0.push(point),
            None => all.push(Rounds(vec![point])),
        }
    }
    all
}

impl<'a> Rounds<'a> {
    pub(super) fn first(&self) -> &'a Point {
        self.0[0]
    }

    /// The place on the axis.
    pub(super) fn at(&self) -> Option<Figure> {
        self.figure(|it| Some(it.at))
    }

    /// `None` if no round has the figure.
    pub(super) fn figure(&self, of: impl Fn(&Point) -> Option<f64>) -> Option<Figure> {
        let figures = Vec::from_iter(self.0.iter().filter_map(|it| of(it)));
        Some(Figure {
            spread: Spread::of(&figures)?,
            is_lower_bound: false,
        })
    }

    pub(super) fn median(&self, of: impl Fn(&Point) -> Option<f64>) -> Option<f64> {
        Some(self.figure(of)?.spread.median)
    }

    /// A latency in microseconds. It is never zero, for which a logarithmic axis has no place.
    pub(super) fn time(&self, of: impl Fn(&Point) -> Option<&Time>) -> Option<Figure> {
        let mut times = self.0.iter().filter_map(|it| of(it));
        Some(Figure {
            is_lower_bound: times.any(|it| it.is_lower_bound),
            ..self.figure(|it| Some(of(it)?.us.max(0.001)))?
        })
    }
}
