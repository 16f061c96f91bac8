//! Judges whether a figure meets the bound of a goal and, if not, by how much it misses it.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// The figure must not be larger.
    AtMost(f64),
    /// The figure must not be smaller.
    AtLeast(f64),
}

impl Bound {
    /// Judges `figure`, the median of all rounds.
    #[must_use]
    pub(crate) fn judge(self, figure: f64) -> Verdict {
        let (missing, limit) = match self {
            Self::AtMost(limit) => (figure - limit, limit),
            Self::AtLeast(limit) => (limit - figure, limit),
        };
        if missing <= 0.0 {
            Verdict::Met
        } else {
            // A bound of zero has no percentages, so any miss counts as 100 %.
            let share = match limit {
                0.0 => 1.0,
                limit => missing / limit.abs(),
            };
            Verdict::Missed {
                by_percent: share * 100.0,
            }
        }
    }

    /// `figure` relative to the bound. Above 1 the goal is missed.
    #[must_use]
    pub(crate) fn distance(self, figure: f64) -> f64 {
        let distance = match self {
            Self::AtMost(limit) => figure / limit,
            Self::AtLeast(limit) => limit / figure,
        };
        match self.judge(figure) {
            Verdict::Met if !distance.is_finite() => 0.0,
            _ => distance,
        }
    }
}

/// Prints `≤ 1.15` or `≥ 2`.
impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(limit) => write!(f, "≤ {limit}"),
            Self::AtLeast(limit) => write!(f, "≥ {limit}"),
        }
    }
}

/// The outcome of a goal.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The median is within the bound.
    Met,
    /// The median is outside the bound.
    Missed {
        /// As a percentage of the bound.
        by_percent: f64,
    },
    /// A figure that the goal needs was not measured.
    Unmeasured,
    /// A figure that the goal needs cannot be measured on this machine.
    Skipped,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Met => f.write_str("met"),
            Self::Missed { by_percent } if *by_percent < 10.0 => {
                write!(f, "missed by {by_percent:.1} %")
            }
            Self::Missed { by_percent } => write!(f, "missed by {by_percent:.0} %"),
            Self::Unmeasured => f.write_str("not measured"),
            Self::Skipped => f.write_str("left out"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_itself_is_met() {
        assert_eq!(Bound::AtMost(1.15).judge(1.15), Verdict::Met);
        assert_eq!(Bound::AtLeast(2.0).judge(2.0), Verdict::Met);
    }

    #[test]
    fn a_miss_is_told_in_percent_of_the_bound() {
        assert_eq!(Bound::AtMost(2.0).judge(3.0).to_string(), "missed by 50 %");
        assert_eq!(Bound::AtLeast(4.0).judge(3.0).to_string(), "missed by 25 %");
        assert_eq!(Bound::AtMost(0.0).judge(0.1).to_string(), "missed by 100 %");
    }
}
