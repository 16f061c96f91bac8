//! An object as Porcupine sees it.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use history::{Call, Entry, KEYS, Outcome, State};
use porcupine_rs::{CheckResult, Model, Operation};

use crate::order::{self, Place, Progress, Turn};

/// The bound of one search.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    Time(Duration),
    /// The number of calls that the search may try. The verdict is then the same on every machine.
    Steps(u64),
}

/// A call that may have had an effect, or has seen one.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) entry: &'a Entry,
    /// Without an answer, the call may take effect at any time after it was sent.
    pub(crate) answer: Option<&'a [Option<i64>]>,
    /// The state after it, if the calls before it are left out.
    pub(crate) start: Option<State>,
}

impl<'a> Step<'a> {
    pub(crate) fn of(entry: &'a Entry) -> Option<Self> {
        let answer = match &entry.outcome {
            Outcome::Answer(values) => Some(&values[..]),
            // No call has so long an answer, so no order explains it.
            Outcome::Garbled(_) => Some(&[None; KEYS + 1][..]),
            Outcome::Refused(_) => return None,
            Outcome::Unknown(_) => None,
        };
        let start = None;
        (answer.is_some() || entry.call.is_write()).then_some(Self {
            entry,
            answer,
            start,
        })
    }

    pub(crate) const fn ended_us(&self) -> u64 {
        if self.answer.is_some() {
            self.entry.ended_us
        } else {
            NEVER
        }
    }
}

/// Whether some order of the steps agrees with their times, their connections and their answers.
pub(crate) fn check(steps: &[Step<'_>], limit: Limit) -> CheckResult {
    let budget = Budget {
        used: AtomicU64::new(0),
        max: match limit {
            Limit::Time(_) => u64::MAX,
            Limit::Steps(max) => max,
        },
    };
    let operation = |(step, place): (&Step<'_>, _)| Operation::<Object<'_>> {
        client_id: None,
        call_time: step.entry.sent_us.cast_signed(),
        return_time: step.ended_us().cast_signed(),
        op: (
            &budget,
            place,
            match (step.start, step.answer) {
                (Some(state), _) => Op::Start(state),
                (None, answer) => Op::Call(step.entry.call, answer.map(<[_]>::to_vec)),
            },
        ),
        metadata: None,
    };
    let calls = Vec::from_iter(steps.iter().map(|it| (it.entry, it.answer.is_some())));
    let operations = Vec::from_iter(steps.iter().zip(order::places(&calls)).map(operation));
    match limit {
        Limit::Time(time) => porcupine_rs::check_operations_timeout(&operations, time),
        Limit::Steps(_) if porcupine_rs::check_operations(&operations) => CheckResult::Ok,
        Limit::Steps(max) if budget.used.load(Ordering::Relaxed) > max => CheckResult::Unknown,
        Limit::Steps(_) => CheckResult::Illegal,
    }
}

#[derive(Clone)]
struct Object<'a>(PhantomData<&'a Budget>);

/// Porcupine counts no steps, so the model does. It rejects all steps beyond `max`, which ends the
/// search.
#[derive(Debug)]
struct Budget {
    used: AtomicU64,
    max: u64,
}

#[derive(Clone, Debug)]
enum Op {
    Start(State),
    Call(Call, Option<Vec<Option<i64>>>),
}

impl<'a> Model for Object<'a> {
    type State = (State, Progress);
    type Op = (&'a Budget, Option<Place>, Op);
    type Metadata = ();

    fn init() -> Self::State {
        Self::State::default()
    }

    fn step(before: &Self::State, (budget, place, op): &Self::Op) -> (bool, Self::State) {
        let (mut state, mut progress) = before.clone();
        let has_budget = budget.used.fetch_add(1, Ordering::Relaxed) < budget.max;
        let is_legal = match (place.map_or(Turn::Due, |it| progress.advance(it)), op) {
            (Turn::Early, _) => false,
            (Turn::Missed, _) => true,
            (Turn::Due, Op::Start(start)) => {
                state = *start;
                true
            }
            (Turn::Due, Op::Call(call, answer)) => {
                let expected = call.apply(&mut state);
                answer.is_none() || *answer == expected
            }
        };
        (has_budget && is_legal, (state, progress))
    }
}

/// The end of a call without an answer. In the last place of the order it has no effect.
pub const NEVER: u64 = 1 << 62;
