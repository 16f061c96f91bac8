//! Several runs that differ in one value, as a table and as a page: those of `sweep` and of `find-max`.

mod page;
mod plots;
mod point;
mod rounds;
mod table;

use std::collections::BTreeMap;

pub use self::page::{FIGURES_FILE, earlier_result};
pub use self::point::{NODE_CPU, NODE_SENT, Point};
use crate::closing::Closing;
use crate::verdict::Verdict;

pub struct Curve {
    pub title: String,
    pub command: Vec<String>,
    pub variable: Variable,
    /// The percentiles of the latency that are shown, each from 0 to 100.
    pub percentiles: Vec<f64>,
    pub points: Vec<Point>,
    /// The verdict on all runs, including those that are no points.
    pub verdict: Verdict,
    /// The sentence that a search ends with.
    pub answer: Option<String>,
}

/// The setting in which the runs differ.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Variable {
    Rate,
    Session,
    Nodes,
    /// A configuration key of the nodes. Its values need not be numbers, so the axis has them in their order.
    Setting {
        key: String,
        values: Vec<String>,
    },
}

impl Variable {
    /// The name of its flag or its key.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Rate => "rate",
            Self::Session => "session",
            Self::Nodes => "dev",
            Self::Setting { key, .. } => key,
        }
    }

    /// The folder of the run with this value. A setting may be a path, so only letters that are safe in the name of
    /// a file and in a link stay.
    #[must_use]
    pub fn folder(&self, value: &str) -> String {
        let is_unsafe = |it: char| !it.is_alphanumeric() && !matches!(it, '.' | '-' | '_');
        format!("{}-{value}", self.name()).replace(is_unsafe, "_")
    }
}

impl Curve {
    #[must_use]
    pub fn new(title: &str, command: Vec<String>, variable: Variable) -> Self {
        Self {
            title: title.to_owned(),
            command,
            variable,
            percentiles: vec![50.0, 99.0, 99.9, 100.0],
            points: Vec::new(),
            verdict: Verdict::default(),
            answer: None,
        }
    }

    /// The last screen, with the rows of these points.
    pub fn closing<'a>(&self, points: impl IntoIterator<Item = &'a Point>) -> Closing {
        let points = Vec::from_iter(points);
        let mut figures = self.table(points.iter().copied());
        figures.extend(self.side_table(points.iter().copied()));
        if let Some(first) = self.points.first() {
            let medians = if self.has_rounds() {
                "; all figures are medians of the rounds"
            } else {
                ""
            };
            figures.push(format!(
                "latencies and hops are those of the {}{medians}",
                first.measured
            ));
            figures.extend(self.ring_mode().map(str::to_owned));
        }
        Closing {
            figures,
            cautions: cautions(points),
            verdict: self.verdict.clone(),
            answer: self.answer.clone(),
        }
    }

    /// Whether a value has several runs.
    fn has_rounds(&self) -> bool {
        rounds::by_value(&self.points).len() < self.points.len()
    }

    /// The mode of the ring, unless a setting has changed it between the runs.
    fn ring_mode(&self) -> Option<&str> {
        let mut modes = self.points.iter().filter_map(|it| it.ring_mode.as_deref());
        let first = modes.next()?;
        modes.all(|it| it == first).then_some(first)
    }
}

/// Each caution of these points once, with the runs that have it.
fn cautions<'a>(points: impl IntoIterator<Item = &'a Point>) -> Vec<String> {
    let mut runs = BTreeMap::<_, Vec<_>>::new();
    for point in points {
        for caution in &point.cautions {
            runs.entry(caution).or_default().push(&*point.folder);
        }
    }
    runs.into_iter()
        .map(|(caution, runs)| format!("{}: {caution}", runs.join(", ")))
        .collect()
}

fn percentile_name(percentile: f64) -> String {
    match percentile < 100.0 {
        true => format!("p{percentile}"),
        false => "max".to_owned(),
    }
}

#[cfg(test)]
mod tests;
