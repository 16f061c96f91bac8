//! Decides which missed bounds fail a run. On a machine that is shared with other jobs, absolute
//! times and rates say little. Ratios and counts hold everywhere.

use std::env;
use std::fmt::Display;

use crate::measure::Measure;
use crate::report::result::GoalOutcome;
use crate::verdict::Verdict;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Runner {
    Idle,
    Shared,
}

impl Runner {
    #[must_use]
    pub fn from_environment() -> Self {
        match env::var_os("CHORDITE_SHARED_RUNNER") {
            Some(value) if value == "1" => Self::Shared,
            _ => Self::Idle,
        }
    }

    /// Whether a missed bound on an absolute time or rate is only reported. If so, reports it.
    #[must_use]
    pub fn excuses(self, miss: impl Display) -> bool {
        if self == Self::Shared {
            println!("missed, but not judged on a shared runner: {miss}");
        }
        self == Self::Shared
    }

    /// The number of goals that fail the run. A goal without a figure always does.
    #[must_use]
    pub fn failures(self, goals: &[GoalOutcome]) -> usize {
        let fails = |goal: &&GoalOutcome| match goal.verdict {
            None | Some(Verdict::Met | Verdict::Skipped) => false,
            Some(Verdict::Missed { .. }) if is_absolute(goal) => !self.excuses(&goal.name),
            Some(Verdict::Missed { .. } | Verdict::Unmeasured) => true,
        };
        goals.iter().filter(fails).count()
    }
}

/// Whether a ratio of CPU times has missed its bound by less than runs differ, and has met it in one of
/// its rounds. Such a miss says nothing about the program.
#[must_use]
pub fn is_within_noise(goal: &GoalOutcome) -> bool {
    let (Some(Verdict::Missed { by_percent }), Some(bound), Some(rounds)) =
        (goal.verdict, goal.bound, goal.value)
    else {
        return false;
    };
    let is_cpu_ratio = goal.over.is_some() && goal.measure == Measure::RequestsPerCpuSecond;
    is_cpu_ratio && by_percent < NOISE_PERCENT && bound.judge(rounds.high) == Verdict::Met
}

fn is_absolute(goal: &GoalOutcome) -> bool {
    let units = ["µs", "s", "1/s", "MB/s", "% of a core"];
    goal.over.is_none() && units.contains(&goal.measure.unit())
}

/// Runs of the same build differ by this much.
const NOISE_PERCENT: f64 = 10.0;

#[cfg(test)]
mod tests {
    use reporting::stats::Spread;

    use super::*;
    use crate::scenario::Cell;
    use crate::verdict::Bound;

    #[test]
    fn only_a_small_miss_of_a_cpu_ratio_that_a_round_has_met_is_noise() {
        for (measure, rounds, wanted) in [
            (Measure::RequestsPerCpuSecond, [0.8, 0.95, 1.0], true),
            (Measure::RequestsPerCpuSecond, [0.9, 0.95, 0.99], false),
            (Measure::RequestsPerCpuSecond, [0.8, 0.85, 1.2], false),
            (Measure::Rate, [0.8, 0.95, 1.0], false),
        ] {
            let cell = Cell::try_from("ring/gets".to_owned()).unwrap();
            let (value, bound) = (Spread::of(&rounds).unwrap(), Bound::AtLeast(1.0));
            let goal = GoalOutcome {
                name: measure.name().to_owned(),
                measure,
                over: Some(cell.clone()),
                of: cell,
                unit: String::new(),
                value: Some(value),
                bound: Some(bound),
                verdict: Some(bound.judge(value.median)),
            };
            assert_eq!(is_within_noise(&goal), wanted, "{goal:?}");
        }
    }

    #[test]
    fn a_shared_runner_excuses_only_misses_of_absolute_times_and_rates() {
        let missed = Verdict::Missed { by_percent: 5.0 };
        for (measure, is_ratio, verdict, wanted) in [
            (Measure::Slowest, false, missed, [1, 0]),
            (Measure::SettleSeconds, false, missed, [1, 0]),
            (Measure::Rate, false, missed, [1, 0]),
            (Measure::Slowest, true, missed, [1, 1]),
            (Measure::P99OverP50, false, missed, [1, 1]),
            (Measure::Faults, false, missed, [1, 1]),
            (Measure::ResidentOverhead, false, missed, [1, 1]),
            (Measure::Slowest, false, Verdict::Unmeasured, [1, 1]),
            (Measure::Faults, false, Verdict::Met, [0, 0]),
        ] {
            let (subject, load) = ("ring".to_owned(), "gets".to_owned());
            let of = Cell { subject, load };
            let goals = [GoalOutcome {
                name: measure.name().to_owned(),
                measure,
                over: is_ratio.then(|| of.clone()),
                of,
                unit: String::new(),
                value: None,
                bound: None,
                verdict: Some(verdict),
            }];
            let failures = [Runner::Idle, Runner::Shared].map(|it| it.failures(&goals));
            assert_eq!(failures, wanted, "{goals:?}");
        }
    }
}
