//! Judges whether requests have become slower or faster.

use std::fmt;

use super::change::Change;
use super::samples::MEASURES;

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Verdict {
    Same {
        /// The largest relative change of p50 that is possible.
        within: f64,
    },
    /// The measures that changed, with their ratios. At least one of them is slower.
    Slower(Vec<(&'static str, f64)>),
    Faster(Vec<(&'static str, f64)>),
    /// This measure is only a lower bound for the first build, for the other one, or for both.
    Unanswered(&'static str, [bool; 2]),
    /// The runs have too few seconds or requests.
    Unknown,
}

impl Verdict {
    /// Judges the changes of all [`MEASURES`]. p50 stands for usual requests, p99 for slow ones.
    ///
    /// `judged` is the number of kinds of request in the comparison. The more figures are judged,
    /// the more often one of them is outside its interval by chance. So each interval is so wide
    /// that all of them together have the usual confidence.
    pub(super) fn of(changes: &[Change; MEASURES.len()], judged: usize) -> Self {
        let bounds = JUDGED
            .into_iter()
            .map(|at| (MEASURES[at].0, changes[at].lower_bounds));
        let bounds = bounds.filter(|(_, sides)| sides.contains(&true));
        // The worst case for the other build decides.
        let worst = bounds.max_by_key(|(_, [first, other])| (*other, !first));
        match (Self::of_times(changes, judged), worst) {
            (verdict @ Self::Slower(_), None | Some((_, [true, _]))) | (verdict, None) => verdict,
            (_, Some((measure, sides))) => Self::Unanswered(measure, sides),
        }
    }

    /// Whether the other build is worse; `None` if the runs cannot tell.
    pub(super) const fn is_worse(&self) -> Option<bool> {
        match self {
            Self::Slower(_) | Self::Unanswered(_, [false, _]) => Some(true),
            Self::Same { .. } | Self::Faster(_) | Self::Unanswered(_, [true, false]) => Some(false),
            Self::Unknown | Self::Unanswered(_, [true, true]) => None,
        }
    }

    fn of_times(changes: &[Change; MEASURES.len()], judged: usize) -> Self {
        let confidence = 1.0 - (1.0 - CONFIDENCE) / (judged * JUDGED.len()) as f64;
        let [usual, slow] = JUDGED.map(|at| changes[at].interval(confidence));
        let Some(usual) = usual else {
            return Self::Unknown;
        };
        let within = (usual.end() - 1.0).max(1.0 - usual.start());
        let intervals = JUDGED.into_iter().zip([Some(usual), slow]);
        let certain = intervals.filter_map(|(at, interval)| {
            let ratio = changes[at].ratio();
            let is_certain = !interval?.contains(&1.0) && (ratio - 1.0).abs() >= CHANGE_MIN;
            is_certain.then_some((MEASURES[at].0, ratio))
        });
        let certain: Vec<_> = certain.collect();
        if certain.is_empty() {
            Self::Same { within }
        } else if certain.iter().any(|(_, ratio)| *ratio > 1.0) {
            Self::Slower(certain)
        } else {
            Self::Faster(certain)
        }
    }

    /// The verdict as a sentence about the builds `first` and `other`.
    pub(super) fn sentence(&self, first: char, other: char) -> String {
        match self {
            Self::Same { within } if *within > WITHIN_MAX => {
                let within = Percent(*within);
                format!(
                    "no difference between {first} and {other} was found, but p50 may differ by up \
                     to {within}: measure longer, or repeat the runs"
                )
            }
            Self::Same { within } => {
                let within = Percent(*within);
                format!("{other} is the same as {first} (p50 within {within})")
            }
            Self::Slower(changes) => format!("{other} is slower than {first}: {}", list(changes)),
            Self::Faster(changes) => format!("{other} is faster than {first}: {}", list(changes)),
            Self::Unanswered(measure, sides) => {
                let (verdict, whose) = match sides {
                    [false, _] => (format!("{other} is worse than {first}"), other.to_string()),
                    [true, false] => (format!("{other} is better than {first}"), first.to_string()),
                    [true, true] => ("no verdict is possible".to_owned(), "both".to_owned()),
                };
                format!("{verdict}: {measure} of {whose} falls among requests without an answer")
            }
            Self::Unknown => format!("{first} and {other} are too short for a verdict"),
        }
    }
}

fn list(changes: &[(&str, f64)]) -> String {
    let texts = changes.iter().map(|(name, ratio)| {
        let sign = if *ratio > 1.0 { '+' } else { '-' };
        format!("{name} {sign}{}", Percent((ratio - 1.0).abs()))
    });
    texts.collect::<Vec<_>>().join(", ")
}

/// Prints a share in percent, small ones with a decimal.
struct Percent(f64);

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = self.0 * 100.0;
        let decimals = usize::from(percent < 10.0);
        write!(f, "{percent:.decimals$} %")
    }
}

/// Confidence of the intervals in the table, and of all verdicts about a build together.
pub(super) const CONFIDENCE: f64 = 0.95;

/// Smaller changes do not count, however certain they are.
const CHANGE_MIN: f64 = 0.01;

/// If p50 may have changed by more than this share, "the same" says little.
const WITHIN_MAX: f64 = 0.25;

/// p50 and p99 as indices of [`MEASURES`].
const JUDGED: [usize; 2] = [0, 2];
