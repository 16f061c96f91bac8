//! The axes of a plot: their ranges, the places of figures, and ticks whose labels stay apart.

use anyhow::{Result, ensure};

use super::text;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Axis {
    pub(super) label: String,
    scale: Scale,
    /// The labels of the whole numbers from 0, if these stand for something else.
    names: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scale {
    Linear,
    Whole,
    Seconds,
    Logarithmic,
    Microseconds,
    Percentiles,
}

impl Axis {
    /// An axis on which equal distances are equal differences.
    #[must_use]
    pub fn linear(label: &str) -> Self {
        Self::new(label, Scale::Linear)
    }

    /// An axis on which equal distances are equal factors. All its figures must be positive.
    #[must_use]
    pub fn logarithmic(label: &str) -> Self {
        Self::new(label, Scale::Logarithmic)
    }

    /// A linear axis of whole numbers, with room for a bar at each of them.
    pub(crate) fn whole(label: &str) -> Self {
        Self::new(label, Scale::Whole)
    }

    /// An axis with these names at equal distances. The figure of a name is its place among them.
    pub(crate) fn named(label: &str, names: &[String]) -> Self {
        Self {
            names: names
                .iter()
                .map(|it| text::shortened(it, NAME_WIDTH_MAX))
                .collect(),
            ..Self::whole(label)
        }
    }

    /// The time of a run in seconds.
    pub(crate) fn seconds() -> Self {
        Self::new("time since the measurement began", Scale::Seconds)
    }

    /// A logarithmic axis of microseconds, labelled in µs, ms and s.
    pub(crate) fn latency() -> Self {
        Self::new("latency", Scale::Microseconds)
    }

    /// The figure `n` is the percentile that one request in `n` exceeds: 100 reads `99 %`.
    pub(crate) fn percentiles() -> Self {
        Self::new("percentile", Scale::Percentiles)
    }

    /// The range that shows all `figures`.
    pub(super) fn over(&self, figures: impl Iterator<Item = f64>) -> Result<Range<'_>> {
        let none = (f64::INFINITY, f64::NEG_INFINITY);
        let (low, high) = figures.fold(none, |(low, high), it| (low.min(it), high.max(it)));
        ensure!(low.is_finite() && high.is_finite(), "no points");
        let scale = self.scale;
        ensure!(
            low > 0.0 || !scale.is_logarithmic(),
            "{low} on a logarithmic axis"
        );
        let (low, high) = match scale {
            Scale::Linear => padded(low.min(0.0), high),
            Scale::Whole => (low.min(0.0) - 0.5, high.ceil() + 0.5),
            Scale::Seconds => (low.min(0.0), high.max(1.0)),
            Scale::Logarithmic | Scale::Microseconds => decades(low, high),
            Scale::Percentiles => (low.min(1.0), high.max(10.0) * 1.2),
        };
        Ok(Range {
            scale,
            low,
            high,
            names: &self.names,
        })
    }

    fn new(label: &str, scale: Scale) -> Self {
        let label = label.to_owned();
        Self {
            label,
            scale,
            names: Vec::new(),
        }
    }
}

impl Scale {
    const fn is_logarithmic(self) -> bool {
        matches!(
            self,
            Self::Logarithmic | Self::Microseconds | Self::Percentiles
        )
    }
}

/// The figures that an axis shows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range<'a> {
    scale: Scale,
    low: f64,
    high: f64,
    names: &'a [String],
}

impl Range<'_> {
    /// The place of a figure, from 0 at the start of the axis to 1 at its end.
    pub(super) fn place(&self, figure: f64) -> f64 {
        match self.scale.is_logarithmic() {
            true => (figure / self.low).ln() / (self.high / self.low).ln(),
            false => (figure - self.low) / (self.high - self.low),
        }
    }

    /// The figures that get a label. `room` gives the share of the axis that a label takes.
    pub(super) fn ticks(&self, room: impl Fn(&str) -> f64) -> Vec<f64> {
        let apart = |ticks: &[f64]| {
            let (mut kept, mut free_from) = (Vec::new(), f64::NEG_INFINITY);
            for &tick in ticks {
                let (place, half) = (self.place(tick), room(&self.label(tick)) / 2.0);
                if place - half >= free_from {
                    kept.push(tick);
                    free_from = place + half;
                }
            }
            kept
        };
        let choices = self.choices();
        let fitting = choices.iter().find(|it| apart(it).len() == it.len());
        apart(fitting.or(choices.last()).map_or(&[], Vec::as_slice))
    }

    pub(super) fn label(&self, figure: f64) -> String {
        if let Some(name) = self.names.get(figure as usize) {
            return name.clone();
        }
        match self.scale {
            Scale::Linear | Scale::Whole | Scale::Logarithmic => number(figure),
            Scale::Seconds => format!("{} s", number(figure)),
            Scale::Microseconds => time(figure),
            Scale::Percentiles => format!("{} %", number(100.0 - 100.0 / figure)),
        }
    }

    /// Sets of round figures, the densest first.
    fn choices(&self) -> Vec<Vec<f64>> {
        let mut choices = match self.scale {
            Scale::Linear | Scale::Seconds => self.multiples(0.0),
            Scale::Whole => self.multiples(1.0),
            Scale::Logarithmic | Scale::Microseconds => {
                let sparse = (1..=4).map(|stride| self.powers(stride).collect());
                let dense = self.powers(1).flat_map(|it| ROUND.map(|step| step * it));
                std::iter::once(dense.collect()).chain(sparse).collect()
            }
            Scale::Percentiles => {
                let nines = self.powers(1).filter(|it| *it > 1.0);
                vec![std::iter::once(2.0).chain(nines).collect()]
            }
        };
        for choice in &mut choices {
            choice.retain(|tick| (self.low..=self.high).contains(tick));
        }
        choices
    }

    fn multiples(&self, step_min: f64) -> Vec<Vec<f64>> {
        let step_min = ((self.high - self.low) / f64::from(TICKS_MAX)).max(step_min);
        let power = 10f64.powf(step_min.log10().floor());
        let steps = [power, power * 10.0].map(|it| ROUND.map(|step| step * it));
        let steps = steps.into_iter().flatten().filter(|step| *step >= step_min);
        let ticks = |step: f64| {
            let first = (self.low / step).ceil();
            Vec::from_iter((0..=TICKS_MAX).map(|count| (first + f64::from(count)) * step))
        };
        steps.map(ticks).collect()
    }

    fn powers(&self, stride: i32) -> impl Iterator<Item = f64> {
        let exponent = |figure: f64| figure.log10().clamp(-300.0, 300.0).floor() as i32;
        let exponents = exponent(self.low)..=exponent(self.high);
        let exponents = exponents.filter(move |it| it % stride == 0);
        exponents.map(|it| 10f64.powi(it))
    }
}

fn padded(low: f64, high: f64) -> (f64, f64) {
    let room = if high > low { (high - low) * 0.08 } else { 1.0 };
    (if low < 0.0 { low - room } else { low }, high + room)
}

/// Only powers of ten are sure to get a label, so the axis spans at least two of them.
fn decades(low: f64, high: f64) -> (f64, f64) {
    let (from, to) = (low.log10(), high.log10());
    if to.floor() - from.ceil() >= 1.0 {
        return (low / 1.2, high * 1.2);
    }
    let to = to.ceil().max(from.floor() + 1.0);
    (10f64.powf(from.floor()) / 1.2, 10f64.powf(to) * 1.2)
}

/// Microseconds with three digits, in the unit that suits them.
pub(crate) fn time(us: f64) -> String {
    let (figure, unit) = match us {
        ..1e3 => (us, "µs"),
        ..1e6 => (us / 1e3, "ms"),
        _ => (us / 1e6, "s"),
    };
    let factor = 10f64.powf(2.0 - figure.log10().floor());
    format!("{} {unit}", number((figure * factor).round() / factor))
}

/// A figure such as `0.25` or `1,000,000`.
fn number(figure: f64) -> String {
    // Adding zero turns a negative zero into a positive one.
    let text = format!("{}", (figure * 1e6).round() / 1e6 + 0.0);
    let (whole, rest) = text.split_once('.').unwrap_or((&text, ""));
    let mut grouped = String::new();
    for (at, digit) in whole.chars().enumerate() {
        let left = whole.len() - at;
        if at > 0 && left.is_multiple_of(3) && !grouped.ends_with('-') {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    match rest {
        "" => grouped,
        rest => format!("{grouped}.{rest}"),
    }
}

const ROUND: [f64; 3] = [1.0, 2.0, 5.0];
const TICKS_MAX: u8 = 10;
/// In units of the font size.
const NAME_WIDTH_MAX: f64 = 7.0;

#[cfg(test)]
mod tests {
    use super::*;

    /// The labels of an axis that is `letters` long.
    fn labels(axis: &Axis, figures: [f64; 2], letters: f64) -> String {
        let range = axis.over(figures.into_iter()).unwrap();
        let ticks = range.ticks(|label| (label.chars().count() + 1) as f64 / letters);
        Vec::from_iter(ticks.iter().map(|tick| range.label(*tick))).join(" | ")
    }

    #[test]
    fn labels_are_percentiles_times_and_round_numbers() {
        let percentiles = labels(&Axis::percentiles(), [1.0, 2e4], 50.0);
        assert_eq!(percentiles, "50 % | 90 % | 99 % | 99.9 % | 99.99 %");
        let times = labels(&Axis::latency(), [90.0, 2e6], 50.0);
        assert_eq!(times, "100 µs | 1 ms | 10 ms | 100 ms | 1 s");
        assert_eq!(labels(&Axis::whole(""), [1.0, 2.0], 50.0), "0 | 1 | 2");
        let numbers = [0.25, 1e6, 12_345.5, -200.0, 0.0].map(number);
        assert_eq!(numbers, ["0.25", "1,000,000", "12,345.5", "-200", "0"]);
    }

    #[test]
    fn a_short_axis_has_fewer_labels() {
        let seconds = labels(&Axis::seconds(), [0.0, 3_600.0], 20.0);
        assert_eq!(seconds, "0 s | 2,000 s");
        let percentiles = labels(&Axis::percentiles(), [1.0, 1e7], 50.0);
        assert_eq!(percentiles, "50 % | 99 % | 99.9 % | 99.999 % | 99.99999 %");
    }
}
