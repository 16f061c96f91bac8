//! The judge names the rule that an answer breaks, and accepts all that one host may answer.

use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::Op::{Delete, Increment, Lock, Read, Unlock};
use super::Reply::{Absent, Done, Refused, Unchanged, Unknown, Value};
use super::{COUNTER_START, Call, FIRST_TOKEN, Harm, Judge, Op, Reply, Rule};

/// The finding of the last request. The others must have none.
fn last(mut judge: Judge, steps: &[(Op, Reply)]) -> Option<(Rule, Harm)> {
    let mut finding = None;
    for (op, reply) in steps {
        assert_eq!(finding, None, "{steps:?}");
        let call = judge.send(*op);
        finding = judge.hear(&call, *reply);
    }
    finding.map(|it| (it.rule, it.harm))
}

#[test]
fn a_wrong_counter_breaks_the_weakest_rule_that_forbids_it() {
    for (step, rule, harm) in [
        ((Read, Absent), Rule::Complete, Harm::Absent),
        ((Increment, Value(1)), Rule::Complete, Harm::WentBack),
        ((Increment, Value(1_001)), Rule::Writes, Harm::WentBack),
        ((Read, Value(1_000)), Rule::Reads, Harm::Old),
        ((Read, Value(1_002)), Rule::Written, Harm::Invented),
        ((Read, Reply::of_value(b"x")), Rule::Written, Harm::Invented),
    ] {
        let steps = [(Increment, Value(1_001)), (Increment, Refused), step];
        assert_eq!(last(Judge::counter(), &steps), Some((rule, harm)));
    }
}

#[test]
fn a_wrong_lock_breaks_the_weakest_rule_that_forbids_it() {
    for release in [Unlock(FIRST_TOKEN), Delete] {
        let first = last(Judge::lock(), &[(release, Refused), (Lock, Done)]);
        assert_eq!(first, Some((Rule::Complete, Harm::GrantedTwice)));
        for (step, rule, harm) in [
            ((Lock, Done), Rule::Writes, Harm::GrantedTwice),
            ((Delete, Absent), Rule::Reads, Harm::Absent),
            ((Read, Value(FIRST_TOKEN)), Rule::Reads, Harm::Returned),
            ((Read, Value(99)), Rule::Written, Harm::Invented),
        ] {
            let steps = [(release, Done), (Lock, Done), step];
            assert_eq!(last(Judge::lock(), &steps), Some((rule, harm)));
        }
    }
}

#[test]
fn overlapping_writes_do_not_get_the_same_result() {
    let mut free = Judge::lock();
    free.send(Unlock(FIRST_TOKEN));
    for (mut judge, op, reply) in [
        (free, Lock, Done),
        (Judge::counter(), Increment, Value(1_001)),
    ] {
        let calls = [judge.send(op), judge.send(op)];
        let rules = calls.map(|call| judge.hear(&call, reply).map(|it| it.rule));
        assert_eq!(rules, [None, Some(Rule::Writes)]);
    }
}

fn apply(call: &Call, value: &mut Option<u64>) -> Reply {
    let (new, reply) = match (call.op(), *value) {
        (Lock, None) => (Some(call.token()), Done),
        (_, None) => (None, Absent),
        (Read, Some(old)) => (Some(old), Value(old)),
        (Increment, Some(old)) => (Some(old + 1), Value(old + 1)),
        (Unlock(token), Some(old)) if token == old => (None, Done),
        (Delete, _) => (None, Done),
        (Lock | Unlock(_), old) => (old, Unchanged),
    };
    *value = new;
    reply
}

/// Requests overtake each other, are refused, or are applied after their clients have given up.
#[test]
fn one_host_is_never_blamed() {
    for seed in 0..400 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (mut judge, mut value, own) = match seed % 2 {
            0 => (Judge::counter(), Some(COUNTER_START), 0..2),
            _ => (Judge::lock(), Some(FIRST_TOKEN), 1..5),
        };
        let (mut sent, mut late, mut answers) = (Vec::new(), Vec::new(), Vec::new());
        let moves: Vec<u8> = (0..24).collect();
        for _ in 0..300 {
            let ops = [Increment, Read, Lock, Unlock(value.unwrap_or(0)), Delete];
            sent.shuffle(&mut rng);
            answers.shuffle(&mut rng);
            match moves.choose(&mut rng).unwrap() {
                0..7 => sent.push(judge.send(*ops[own.clone()].choose(&mut rng).unwrap())),
                7..13 => answers.extend(sent.pop().map(|call| (apply(&call, &mut value), call))),
                13 => answers.extend(sent.pop().map(|call| (Refused, call))),
                14 => answers.extend(sent.pop().map(|call| (Unknown, call))),
                15 => {
                    for call in late.drain(..) {
                        apply(&call, &mut value);
                    }
                }
                _ => {
                    if let Some((reply, call)) = answers.pop() {
                        assert_eq!(judge.hear(&call, reply), None, "seed {seed}");
                        late.extend((reply == Unknown).then_some(call));
                    }
                }
            }
        }
    }
}
