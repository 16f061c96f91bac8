//! Long values that change by deltas, and flushes, while one host at a time fails.

use proto::key::ALL_DATABASES;
use proto::message::{Action, Change, Condition, Edit, Expiry};
use proto::peer::Peer;
use proto::version::{VersionClock, WriteId};
use storage::store::record::Record;
use storage::wal::settings::SEGMENT_BYTES_LEAST;

use super::*;
use crate::nodes::LogSetup;

/// The most that one change adds to a collection.
const MEMBER_BYTES_MAX: usize = 128;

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
    let shard = key.slot().shard(world.setup().shards);
    let shards = (0..world.setup().nodes).filter_map(|node| world.core(node, shard));
    let records = shards.filter_map(|it| it.shard().store().record(&key));
    records.filter(|it| it.value.is_some()).collect()
}

/// The number by which versions name a node.
fn host_of_versions(world: &World, node: usize) -> u64 {
    let member = Peer::derive(&world.setup().params, &Setup::name(node), 0).unwrap();
    VersionClock::new(member.id().high())
        .next(0, WriteId(0))
        .host()
}

#[test]
fn all_copies_have_the_same_bytes_after_deltas_and_no_flushed_value_returns() {
    // A round fills shorter segments faster than a disk makes them, and then replicas refuse writes.
    let segment_bytes = SEGMENT_BYTES_LEAST;
    trials(
        |setup| {
            setup.log = setup.log.map(|it| LogSetup {
                segment_bytes,
                ..it
            });
        },
        |trial| {
            let (mut long_values, mut late) = (0, Vec::new());
            for round in 0..18 {
                let changes = Vec::from_iter((0..400).map(|_| change(&mut trial.dice)));
                let keys = Vec::from_iter(changes.iter().map(|it| it.key));
                let answers = trial.ask(changes, round % 6 == 2);
                if round % 6 == 2 {
                    let waiting = keys
                        .into_iter()
                        .zip(&answers)
                        .filter(|(_, it)| trial.is_paused && it.is_none());
                    late = waiting.map(|(key, _)| key).collect();
                }
                let is_refused = |it: &&Option<Answer<_>>| !matches!(it, Some(Answer::Changed(_)));
                assert!(
                    trial.away.is_some() || answers.iter().find(is_refused).is_none(),
                    "{answers:?}"
                );
                if round % 6 != 4 {
                    continue;
                }
                let tag = trial.dice.index(TAGS);
                let tombstone =
                    Key::flush_tombstone(key(tag).slot(), [0, ALL_DATABASES][round % 4 / 2]);
                let flushed = match trial.ask([Request::delete(tombstone)], false).remove(0) {
                    Some(Answer::Stored(it)) => Some(it.version),
                    _ => None,
                };
                let rival = trial.away.filter(|_| trial.is_split);
                let rival = rival.map(|it| host_of_versions(&trial.world, it));
                trial.heal();
                for number in 0..4 * TAGS {
                    let copies = copies(&trial.world, key(number));
                    assert!(copies.iter().all(|it| *it == copies[0]), "{copies:?}");
                    if let (Some(flushed), Some(copy)) = (flushed, copies.first())
                        && number % TAGS == tag
                        // The other side of a partition may have the newer write of a key.
                        && Some(copy.version.host()) != rival.filter(|_| copy.version > flushed)
                    {
                        // Only changes that have waited in a paused host may have made the value anew.
                        let changes = late.iter().filter(|it| **it == copy.key).count();
                        let is_string = number / TAGS == 3;
                        let is_new =
                            is_string || copy.value.unwrap().len() <= changes * MEMBER_BYTES_MAX;
                        assert!(
                            changes > 0 && copy.version > flushed && is_new,
                            "{changes}: {copy:?}"
                        );
                    }
                    long_values +=
                        usize::from(copies.len() >= 3 && copies[0].value.unwrap().len() > 1024);
                }
            }
            assert!(long_values > 3 * TAGS, "{long_values}");
        },
    );
}
