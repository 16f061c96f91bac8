//! Judges the calls on one object, and finds the few that conflict.
//!
//! Each cut below leaves a history that is linearizable if the whole one is. So the calls that remain
//! prove the conflict by themselves.

use history::{Call, Entry, State};
use porcupine_rs::CheckResult;

use crate::model::{Limit, Step, check};

/// The result for one object.
#[derive(PartialEq, Eq, Debug)]
pub enum Verdict<'a> {
    Linearizable,
    /// The calls that conflict, in the order in which they were sent.
    Illegal(Vec<&'a Entry>),
    /// The search has reached its limit. That is no pass.
    Undecided,
}

/// Judges all calls on one object. `limit` applies to each search.
#[must_use]
pub fn judge(entries: &[Entry], limit: Limit) -> Verdict<'_> {
    let mut steps = Vec::from_iter(entries.iter().filter_map(Step::of));
    steps.sort_by_key(|it| it.entry.sent_us);
    match check(&steps, limit) {
        CheckResult::Ok => return Verdict::Linearizable,
        CheckResult::Unknown => return Verdict::Undecided,
        CheckResult::Illegal => {}
    }
    let is_illegal = |steps: &[Step<'_>]| check(steps, limit) == CheckResult::Illegal;
    let mut ends = Vec::from_iter(steps.iter().map(Step::ended_us));
    ends.sort_unstable();
    let first = ends.partition_point(|end| !is_illegal(&until(&steps, *end)));
    let shorter = ends.get(first).map(|end| until(&steps, *end));
    steps = shorter.filter(|it| is_illegal(it)).unwrap_or(steps);

    let rests = (0..steps.len())
        .rev()
        .filter_map(|start| from(&steps, start));
    let rest = rests.take(STARTS_MAX).find(|it| is_illegal(it));
    steps = rest.unwrap_or(steps);

    for place in (0..steps.len()).rev().take(REMOVALS_MAX) {
        if steps[place].start.is_none() && !may_change(&steps[place]) {
            let removed = steps.remove(place);
            if !is_illegal(&steps) {
                steps.insert(place, removed);
            }
        }
    }
    Verdict::Illegal(steps.iter().map(|it| it.entry).collect())
}

/// Describes the calls of [`Verdict::Illegal`], one a line.
#[must_use]
pub fn describe(conflict: &[&Entry]) -> String {
    let line = |entry: &&Entry| {
        let [sent, ended] = [entry.sent_us, entry.ended_us].map(|it| it as f64 / 1e6);
        let (node, call, outcome) = (entry.node.escape_debug(), entry.call, &entry.outcome);
        let order = entry.order.map_or(String::new(), |it| {
            format!(", call {} of connection {}", it.number, it.connection)
        });
        format!("  {sent:9.4} to {ended:9.4} s  through {node}{order}  {call}: {outcome}\n")
    };
    let name = conflict.first().map_or("", |it| &it.object).escape_debug();
    let lines = String::from_iter(conflict.iter().map(line));
    format!("{name} is not linearizable. No order of these calls explains their answers:\n{lines}")
}

/// The history as it was at a time.
fn until<'a>(steps: &[Step<'a>], end_us: u64) -> Vec<Step<'a>> {
    let sent = steps.iter().filter(|it| it.entry.sent_us <= end_us);
    let kept = sent.filter(|it| it.ended_us() <= end_us || may_change(it));
    let at_end = |step: &Step<'a>| Step {
        answer: step.answer.filter(|_| step.ended_us() <= end_us),
        ..*step
    };
    kept.map(at_end).collect()
}

/// The history from a call on, if its answer shows the whole state and no answered write overlaps it.
/// Earlier writes without an answer stay, because they may still take effect.
fn from<'a>(steps: &[Step<'a>], place: usize) -> Option<Vec<Step<'a>>> {
    let start = Step {
        start: Some(state_after(steps, place)?),
        ..steps[place]
    };
    let mut rest = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        if at == place {
            rest.push(start);
        } else if step.answer.is_none() || step.entry.sent_us > start.ended_us() {
            rest.push(*step);
        } else if may_change(step) && step.ended_us() >= start.entry.sent_us {
            return None;
        }
    }
    Some(rest)
}

fn state_after(steps: &[Step<'_>], place: usize) -> Option<State> {
    let first = match (steps[place].entry.call, steps[place].answer?) {
        (Call::GetAll, values) => return values.try_into().ok(),
        (Call::Get | Call::Increment, [value]) => *value,
        (Call::Set(value), [])
        | (Call::SetIfAbsent(value) | Call::SetIfEqual { new: value, .. }, [Some(1)]) => {
            Some(value)
        }
        (Call::Delete, [_]) | (Call::DeleteIfEqual(_), [Some(1)]) => None,
        _ => return None,
    };
    let is_transfer = |it: &Step<'_>| {
        matches!(
            it.entry.call,
            Call::Transfer { .. } | Call::TransferIf { .. }
        )
    };
    (!steps.iter().any(is_transfer)).then_some([first, None, None])
}

fn may_change(step: &Step<'_>) -> bool {
    match step.entry.call {
        Call::SetIfAbsent(_) | Call::SetIfEqual { .. } | Call::Delete | Call::DeleteIfEqual(_) => {
            step.answer != Some(&[Some(0)])
        }
        call => call.is_write(),
    }
}

/// The most searches for a later start, and for calls that the conflict does not need.
const STARTS_MAX: usize = 50;
const REMOVALS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use history::{Order, Outcome};

    use super::*;

    const LIMIT: Limit = Limit::Steps(1_000_000);

    fn answer(values: &[i64]) -> Outcome {
        Outcome::Answer(values.iter().copied().map(Some).collect())
    }

    fn nil() -> Outcome {
        Outcome::Answer(vec![None])
    }

    fn timeout() -> Outcome {
        Outcome::Unknown("TIMEOUT".into())
    }

    /// Calls that follow each other.
    fn history(calls: impl IntoIterator<Item = (Call, Outcome)>) -> Vec<Entry> {
        let entry = |((call, outcome), at): (_, u64)| {
            Entry::new("a", "b", [at * 10, at * 10 + 5], call, outcome)
        };
        calls.into_iter().zip(0..).map(entry).collect()
    }

    /// The places of the calls that conflict.
    fn conflict(entries: &[Entry]) -> Option<Vec<u64>> {
        match judge(entries, LIMIT) {
            Verdict::Illegal(calls) => Some(calls.iter().map(|it| it.sent_us / 10).collect()),
            Verdict::Linearizable => None,
            Verdict::Undecided => panic!("the search has not ended"),
        }
    }

    #[test]
    fn a_torn_transfer_is_found() {
        let transfer = |from, amount| Call::Transfer { from, amount };
        let calls = |last| {
            history([
                (transfer(0, 10), timeout()),
                (transfer(1, 1), answer(&[-1, 1])),
                (Call::GetAll, last),
            ])
        };
        assert_eq!(conflict(&calls(answer(&[-10, -1, 1]))), Some(vec![0, 1, 2]));
        assert_eq!(conflict(&calls(answer(&[-10, 9, 1]))), None);
    }

    #[test]
    fn an_unknown_write_takes_effect_once_or_never_and_a_refused_one_never() {
        let calls = |outcome, reads: &[i64]| {
            let read = |value: &i64| {
                (
                    Call::Get,
                    if *value == 0 {
                        nil()
                    } else {
                        answer(&[*value])
                    },
                )
            };
            let rounds = reads
                .iter()
                .flat_map(|it| [read(it), (Call::Delete, answer(&[*it]))]);
            history([(Call::Set(1), outcome)].into_iter().chain(rounds))
        };
        assert_eq!(conflict(&calls(timeout(), &[0, 0])), None);
        assert_eq!(conflict(&calls(timeout(), &[0, 1])), None);
        assert!(conflict(&calls(timeout(), &[1, 1])).is_some());
        assert!(conflict(&calls(Outcome::Refused("NOREPLICAS".into()), &[1])).is_some());
    }

    #[test]
    fn only_the_calls_around_an_old_read_are_shown() {
        let round = |value| {
            let read = if value == 100 { 99 } else { value };
            [
                (Call::Increment, answer(&[value])),
                (Call::Get, answer(&[read])),
            ]
        };
        let calls = history((1..=200).flat_map(round));
        assert_eq!(conflict(&calls), Some(vec![198, 199]));
    }

    #[test]
    fn a_garbled_value_is_illegal() {
        let calls = history([
            (Call::Get, Outcome::Garbled("x".into())),
            (Call::Set(1), answer(&[])),
        ]);
        assert_eq!(conflict(&calls), Some(vec![0]));
    }

    #[test]
    fn calls_that_overlap_may_take_effect_in_any_order() {
        let mut calls = history([(Call::Set(1), answer(&[])), (Call::Get, nil())]);
        assert_eq!(conflict(&calls), Some(vec![0, 1]));
        calls[0].ended_us = 11;
        assert_eq!(conflict(&calls), None);
    }

    /// Puts the calls on one connection. They overlap, as in a pipeline.
    fn pipeline(calls: &mut [Entry], connection: u64) {
        let ended_us = calls[calls.len() - 1].ended_us;
        for (entry, number) in calls.iter_mut().zip(0..) {
            entry.ended_us = ended_us;
            entry.order = Some(Order { connection, number });
        }
    }

    #[test]
    fn the_reads_of_a_connection_never_go_back() {
        let mut calls = history([
            (Call::Increment, timeout()),
            (Call::Get, answer(&[1])),
            (Call::Exists, answer(&[0])),
        ]);
        pipeline(&mut calls[1..], 1);
        assert_eq!(conflict(&calls), Some(vec![0, 1, 2]));
        pipeline(&mut calls[2..], 2);
        assert_eq!(conflict(&calls), None);
    }

    #[test]
    fn the_calls_of_a_pipeline_take_effect_in_the_order_sent() {
        let set = |value| (Call::Set(value), answer(&[]));
        let get = |value| (Call::Get, answer(&[value]));
        for (calls, is_legal) in [
            ([set(1), set(2), get(2)], true),
            ([set(1), set(2), get(1)], false),
            ([set(1), get(2), set(2)], false),
            ([set(1), get(2), (Call::Set(2), timeout())], false),
        ] {
            let mut calls = history(calls);
            pipeline(&mut calls, 1);
            assert_eq!(conflict(&calls).is_none(), is_legal, "{calls:?}");
        }
    }

    #[test]
    fn only_a_later_write_of_its_connection_ends_an_unknown_write() {
        let refused = Outcome::Refused("NOREPLICAS".into());
        for (next, seen, is_legal) in [
            ((Call::Set(2), answer(&[])), 1, false),
            ((Call::Set(2), answer(&[])), 2, true),
            ((Call::Increment, answer(&[2])), 2, true),
            ((Call::Increment, answer(&[1])), 1, true),
            ((Call::Set(2), refused), 1, true),
            ((Call::Set(2), timeout()), 1, true),
            ((Call::Get, nil()), 1, true),
        ] {
            let mut calls = history([
                (Call::Set(1), timeout()),
                next,
                (Call::Get, answer(&[seen])),
            ]);
            assert_eq!(conflict(&calls), None, "{calls:?}");
            pipeline(&mut calls[..2], 1);
            assert_eq!(conflict(&calls).is_none(), is_legal, "{calls:?}");
        }
    }

    #[test]
    fn a_search_that_reaches_its_limit_is_no_pass() {
        let writes = (1..=60).map(|value| (Call::Set(value), timeout()));
        let calls = history(writes.chain([(Call::Get, answer(&[0]))]));
        for limit in [Limit::Time(Duration::from_millis(10)), Limit::Steps(1_000)] {
            assert_eq!(judge(&calls, limit), Verdict::Undecided);
        }
    }
}
