//! Whether a run has passed, by what its ring promises. The exit code, the terminal, the page and `bench`
//! all take it from here.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::outcomes::Outcomes;
use crate::seen::Seen;
use crate::{Churn, DROPPED_EVENTS, RingMode, Summary};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Verdict {
    /// The reasons why the run has failed. It has passed if there are none.
    pub faults: Vec<String>,
    /// The findings that break no promise.
    pub tolerated: Vec<String>,
    /// The reasons why a run that has passed shows less than it was meant to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<String>,
}

impl Verdict {
    /// The verdict under the flags that the run had.
    #[must_use]
    pub fn of(summary: &Summary) -> Self {
        // A stored report may have only its command line.
        let is_strict =
            summary.metric(STRICT) > Some(0.0) || summary.command.iter().any(|it| it == "--strict");
        let mut verdict = Self::of_counts(summary, is_strict);
        verdict.faults.splice(..0, summary.failure.clone());
        if let Some(seen) = Seen::of(summary) {
            if summary.churn.as_ref().is_some_and(Churn::is_planned) && !seen.has_churn() {
                verdict.reservations.push(NO_CHURN.to_owned());
            }
            if seen.without_contact_s > 0.0 {
                let text = format!(
                    "the generator lost contact for {:.1} s",
                    seen.without_contact_s
                );
                verdict.reservations.push(text);
            }
        }
        verdict
    }

    /// Takes over the verdict on one of several runs, with its name.
    pub fn add(&mut self, name: &str, run: &Self) {
        let named = |it: &String| format!("{it} ({name})");
        self.faults.extend(run.faults.iter().map(named));
        self.tolerated.extend(run.tolerated.iter().map(named));
        self.reservations.extend(run.reservations.iter().map(named));
        // The rounds of one load have the same name.
        self.reservations.dedup();
    }

    /// Whether churn was planned, but none was seen.
    #[must_use]
    pub fn lacks_churn(&self) -> bool {
        self.reservations.iter().any(|it| it == NO_CHURN)
    }

    /// Leaves out the failure of the run as a whole.
    pub(crate) fn of_counts(summary: &Summary, is_strict: bool) -> Self {
        let mut verdict = Self::default();
        for (count, weight, what) in findings(summary).into_iter().filter(|it| it.0 > 0) {
            match weight {
                Weight::Fault => verdict.faults.push(format!("{what}: {count}")),
                Weight::Strict if is_strict => verdict
                    .faults
                    .push(format!("{what}, with --strict: {count}")),
                Weight::Strict | Weight::Shown => {
                    verdict.tolerated.push(format!("{what}: {count}"));
                }
            }
        }
        verdict
    }

    /// Whether every request of a run has had the right answer in time.
    pub(crate) fn is_clean(&self, outcomes: &Outcomes) -> bool {
        *self == Self::default() && outcomes.answered > 0 && outcomes.unanswered() == 0
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.faults.is_empty() {
            return write!(f, "FAILED: {}", self.faults.join("; "));
        }
        f.write_str("PASSED")?;
        let parts = [("despite", &self.tolerated), ("but", &self.reservations)];
        let mut parts = parts.into_iter().filter(|it| !it.1.is_empty());
        parts.try_for_each(|(word, all)| write!(f, ", {word} {}", all.join("; ")))
    }
}

impl Summary {
    /// Whether the run as a whole has failed, and no answer has broken a promise.
    #[must_use]
    pub fn has_only_failed(&self) -> bool {
        self.failure.is_some() && self.findings(false).is_empty()
    }

    /// Counts reads that have missed values which the targets had a right to drop. These values `are_lost` if the
    /// targets have not used that right.
    pub fn count_absences(&mut self, reads: u64, are_lost: bool) {
        let lost = if are_lost { reads } else { 0 };
        self.counts.lost += lost;
        self.set_metric("lost", "values", self.counts.lost);
        self.set_metric(EXCUSED_ABSENCES, "values", reads - lost);
    }
}

/// Whether a finding fails a run always, only with `--strict`, or never.
#[derive(Clone, Copy)]
enum Weight {
    Fault,
    Strict,
    Shown,
}

fn findings(summary: &Summary) -> Vec<(u64, Weight, &'static str)> {
    use Weight::{Fault, Shown, Strict};
    let (counts, churn) = (&summary.counts, summary.churn.as_ref());
    let kept = churn.map(|it| it.kept).unwrap_or_default();
    let judged = churn.and_then(|it| it.judged.clone()).unwrap_or_default();
    let metric = |name| summary.metric(name).unwrap_or_default() as u64;
    let fault_if = |is_promised| if is_promised { Fault } else { Strict };
    // Other rings, and servers that tell no mode, may be allowed to return old values.
    let is_linearizable =
        RingMode::of(summary).is_some_and(|it| it.refuses_minority && it.confirms_reads);
    // While nodes are away, they may also lack a value. The check after the run tells whether it is lost.
    let was_whole = churn.is_none_or(|it| it.events.is_empty() || !it.is_planned());
    // Without a view of the ring, only a refusal causes a repeat.
    let refused = if churn.is_none() && summary.metric(UNEXPLAINED_REFUSALS).is_none() {
        counts.repeated
    } else {
        metric(UNEXPLAINED_REFUSALS)
    };
    vec![
        (
            counts.wrong,
            Fault,
            "answers with a value that was never written",
        ),
        (
            counts.lost,
            fault_if(is_linearizable || was_whole),
            "reads that missed a confirmed write",
        ),
        (
            counts.old,
            fault_if(is_linearizable),
            "reads of an old value",
        ),
        (kept.lost, Fault, "values lost after the run"),
        (kept.wrong, Fault, "values wrong after the run"),
        (kept.old, Fault, "values old after the run"),
        (
            kept.unread,
            Fault,
            "values that could not be read after the run",
        ),
        (judged.broken, Fault, "answers that broke the promise"),
        (
            judged.unanswered,
            Fault,
            "counters and locks without an answer at the end",
        ),
        (judged.slots_in_doubt, Fault, "slots in doubt at the end"),
        (summary.errors_total(), Strict, "errors"),
        (counts.unsent, Strict, "requests not sent"),
        (refused, Strict, "requests that had to go to another node"),
        (
            metric(UNEXPLAINED_REPEATS),
            Strict,
            "reads and lookups that failed at rest, and were repeated",
        ),
        (metric(DROPPED_EVENTS), Strict, "events dropped"),
        (metric(UNPLANNED_ENDS), Strict, "nodes that ended unplanned"),
        (
            metric(EXCUSED_ABSENCES),
            Shown,
            "reads of values that may have been evicted or have expired",
        ),
        // No ring promises the time in which its lookups learn of a change.
        (
            counts.misdirected,
            Shown,
            "lookups that named a wrong owner",
        ),
    ]
}

/// The metric with the number of nodes that have ended without an order.
pub const UNPLANNED_ENDS: &str = "unplanned_ends";
/// The metric with the number of reads that have found the value of a concurrent run.
pub const FOREIGN_VALUES: &str = "foreign_values";
/// The metric with the number of requests that nodes have refused while they were ready.
pub const UNEXPLAINED_REFUSALS: &str = "unexplained_refusals";
/// The metric with the number of reads and lookups that were repeated after a failure which no event explains.
pub const UNEXPLAINED_REPEATS: &str = "unexplained_repeats";
/// The metric with the number of reads that have missed a value which the targets had a right to drop.
pub const EXCUSED_ABSENCES: &str = "excused_absences";
/// The metric that is 1 with `--strict`.
pub const STRICT: &str = "strict";

const NO_CHURN: &str = "there was no churn";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Churn, ChurnEvent};

    #[test]
    fn only_a_ring_that_merges_may_miss_a_write_and_only_while_nodes_come_and_go() {
        for (features, events, flag, has_failed) in [
            (u64::MAX, 1, "", true),
            (0, 0, "", true),
            (0, 1, "--strict", true),
            (0, 1, "", false),
        ] {
            let events = vec![ChurnEvent::default(); events];
            let mut summary = Summary {
                command: vec![flag.to_owned()],
                metrics: RingMode::from_features(features).metrics().collect(),
                churn: Some(Churn {
                    events,
                    ..Churn::default()
                }),
                ..Summary::default()
            };
            summary.counts.lost = 46;
            let text = Verdict::of(&summary).to_string();
            assert!(
                text.contains("missed a confirmed write") && text.ends_with(": 46"),
                "{text}"
            );
            assert_eq!(text.starts_with("FAILED"), has_failed, "{text}");
        }
    }
}
