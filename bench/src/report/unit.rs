//! The unit in which a page shows a figure. Results store even long waits in microseconds.

use reporting::stats::Spread;

use crate::report::table::{figure, shown};
use crate::verdict::Bound;

pub(super) struct Unit {
    pub(super) name: String,
    /// The number of stored units in this one.
    size: f64,
}

impl Unit {
    /// The unit for a row whose main figure is `value`, in the unit `stored`.
    pub(super) fn readable(stored: &str, value: f64) -> Self {
        let (name, size) = match stored {
            "µs" if value >= 1e3 => ("ms", 1e3),
            _ => (stored, 1.0),
        };
        Self {
            name: shown(name),
            size,
        }
    }

    pub(super) fn figure(&self, value: f64) -> String {
        figure(value / self.size)
    }

    /// The figure, followed by the name of the unit.
    pub(super) fn amount(&self, value: f64) -> String {
        format!("{} {}", self.figure(value), self.name)
    }

    pub(super) fn range(&self, value: Spread) -> String {
        format!("{} – {}", self.figure(value.low), self.figure(value.high))
    }

    /// A converted bound names its unit, because its scenario has another number.
    pub(super) fn bound(&self, bound: Bound) -> String {
        match bound {
            _ if self.size == 1.0 => bound.to_string(),
            Bound::AtMost(limit) => format!("{} {}", Bound::AtMost(limit / self.size), self.name),
            Bound::AtLeast(limit) => format!("{} {}", Bound::AtLeast(limit / self.size), self.name),
        }
    }
}
