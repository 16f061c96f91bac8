//! Long values that change by deltas, and flushes, while one host at a time fails.

use engine::store::record::Record;
use proto::key::ALL_DATABASES;
use proto::message::{Action, Change, Condition, Edit, Expiry};

use super::*;

/// One small change of a long value. Each tag has one key of each type.
fn change(dice: &mut Dice) -> Request<Vec<u8>> {
    let (tag, kind) = (dice.index(TAGS), dice.index(4));
    let (name, number) = (name(tag + kind * TAGS), dice.below(25).to_string());
    let (key, member) = (Key::from_name(&name), format!("{number:x>80}"));
    let words: &[&str] = match (kind, dice.below(5)) {
        (_, 0) => {
            let expire = Change {
                edit: Edit::Keep,
                ..Change::put(Condition::IsPresent, Expiry::After(3_600_000), Vec::new())
            };
            return Request::new(key, Action::Change(expire));
        }
        (0, 1) => &["hdel", &name, &member],
        (0, _) => &["hincrby", &name, &member, &number],
        (1, 1) => &["srem", &name, &member],
        (1, _) => &["sadd", &name, &member],
        (2, 1) => &["zpopmin", &name],
        (2, _) => &["zincrby", &name, &number, &member],
        (_, 1) => {
            let append = Change {
                edit: Edit::Append,
                ..Change::put(Condition::Always, Expiry::Keep, number.into_bytes())
            };
            return Request::new(key, Action::Change(append));
        }
        _ => &["setrange", &name, &format!("{number}00"), &member],
    };
    let (mut program, may_write) = (Program::default(), true);
    program.push(
        Mode {
            may_write,
            ..Mode::default()
        },
        &Vec::from_iter(words.iter().map(|it| it.as_bytes())),
    );
    program.request(key).unwrap()
}

/// The values of a key on all hosts.
fn copies(world: &World, key: Key) -> Vec<Record<'_>> {
    let core = key.slot().core(world.setup().cores);
    let cores = (0..world.setup().nodes).filter_map(|node| world.core(node, core));
    let records = cores.filter_map(|it| it.shard().store().record(&key));
    records.filter(|it| it.value.is_some()).collect()
}

#[test]
fn all_copies_have_the_same_bytes_after_deltas_and_no_flushed_value_returns() {
    trials(
        |_| {},
        |trial| {
            let mut long_values = 0;
            for round in 0..18 {
                let changes = Vec::from_iter((0..400).map(|_| change(&mut trial.dice)));
                let answers = trial.ask(changes, round % 6 == 2);
                let is_refused = |it: &&Option<Answer<_>>| !matches!(it, Some(Answer::Changed(_)));
                assert!(
                    trial.away.is_some() || answers.iter().find(is_refused).is_none(),
                    "{answers:?}"
                );
                if round % 6 != 4 {
                    continue;
                }
                let tag = trial.dice.index(TAGS);
                let mark = Key::flush_mark(key(tag).slot(), [0, ALL_DATABASES][round % 4 / 2]);
                let is_flushed = matches!(
                    trial.ask([Request::delete(mark)], false)[0],
                    Some(Answer::Stored(_))
                );
                trial.heal();
                for number in 0..4 * TAGS {
                    let copies = copies(&trial.world, key(number));
                    assert!(copies.iter().all(|it| *it == copies[0]), "{copies:?}");
                    assert!(
                        !is_flushed || number % TAGS != tag || copies.is_empty(),
                        "{copies:?}"
                    );
                    long_values +=
                        usize::from(copies.len() >= 3 && copies[0].value.unwrap().len() > 1024);
                }
            }
            assert!(long_values > 3 * TAGS, "{long_values}");
        },
    );
}
