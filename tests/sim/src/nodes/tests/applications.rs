//! Transactions, scripts, eviction and messages on whole nodes, while one host at a time fails.

use std::collections::{BTreeMap, BTreeSet};

use engine::broker::HUB;
use harness::random::Dice;
use proto::key::Key;
use proto::message::{Answer, Request};
use redis_commands::bulks::Bulks;
use redis_commands::program::{Mode, Outcome, Program};
use storage::store::Eviction;

use super::{Asked, Setup, World, ring, seconds, settle};

mod deltas;
mod messages;

const TAGS: usize = 8;

struct Trial {
    world: World,
    dice: Dice,
    away: Option<usize>,
    /// Whether the host that is away is paused. It takes the requests that wait for it when it resumes.
    is_paused: bool,
    /// Whether that host is cut off and goes on serving, as with `minority = serve`.
    is_split: bool,
}

fn name(number: usize) -> String {
    format!("{{{}}}{number}", number % TAGS)
}

fn key(number: usize) -> Key {
    Key::from_name(name(number))
}

fn trials(change: impl Fn(&mut Setup), run: impl Fn(&mut Trial)) {
    let seeds = std::env::var("CHORDITE_SEEDS").map_or(3, |it| it.parse::<u64>().unwrap() / 5);
    let only = std::env::var(harness::rounds::SEED).map(|it| it.parse::<u64>().unwrap());
    for seed in only.map_or(0..seeds, |it| it..it + 1) {
        println!("seed {seed}");
        let mut dice = Dice::new(seed);
        let mut setup = Setup::new(seed, 3 + dice.index(2));
        (setup.shards, setup.doubt.needs_majority) = (1 + dice.below(2) as u8, seed % 2 == 1);
        setup.slots = BTreeSet::from_iter((0..TAGS).map(key).chain([HUB]).map(|it| it.slot()))
            .into_iter()
            .collect();
        change(&mut setup);
        let mut world = ring(setup);
        world.run_for(seconds(5));
        run(&mut Trial {
            world,
            dice,
            away: None,
            is_paused: false,
            is_split: false,
        });
    }
}

impl Trial {
    fn fail(&mut self) {
        let (nodes, world) = (0..self.world.setup().nodes, &mut self.world);
        let node = *self.away.insert(self.dice.index(nodes.end));
        let fault = self.dice.below(4);
        self.is_paused = fault == 2;
        self.is_split = fault == 3 && !world.setup().doubt.needs_majority;
        match fault {
            0 => drop(world.kill(node)),
            1 => drop(world.cut_power(node)),
            2 => drop(world.pause(node)),
            _ => {
                for other in nodes.filter(|it| *it != node) {
                    world.partition(node, other);
                }
            }
        }
    }

    fn heal(&mut self) {
        let (nodes, node) = (self.world.setup().nodes, self.away.take().unwrap());
        self.world.heal_all();
        self.world.resume(node);
        self.world.power_on(node);
        self.world.start(node, &[(node + 1) % nodes]);
        settle(&mut self.world, nodes);
        self.world.run_for(seconds(20));
    }

    /// Sends all requests at once through healthy nodes. With `fails`, a host fails amid them.
    fn ask(
        &mut self,
        requests: impl IntoIterator<Item = Request<Vec<u8>>>,
        fails: bool,
    ) -> Vec<Option<Answer<Vec<u8>>>> {
        let nodes =
            Vec::from_iter((0..self.world.setup().nodes).filter(|it| Some(*it) != self.away));
        let tickets = Vec::from_iter(requests.into_iter().map(|request| {
            let shard = self.dice.below(self.world.setup().shards.into()) as u8;
            self.world
                .ask(
                    nodes[self.dice.index(nodes.len())],
                    shard,
                    Asked::Key(request),
                )
                .unwrap()
                .0
        }));
        if fails {
            self.world
                .run_for(std::time::Duration::from_micros(self.dice.below(8_000)));
            self.fail();
        }
        let (mut answers, until) = (BTreeMap::new(), self.world.now() + seconds(6));
        while answers.len() < tickets.len() && self.world.now() < until {
            self.world.step();
            while let Some((_, ticket, answer)) = self.world.poll_answer() {
                answers.extend((ticket.0 >= tickets[0]).then_some((ticket.0, answer)));
            }
        }
        tickets.iter().map(|it| answers.remove(it)).collect()
    }
}

/// Adds to a counter, to one in another database and to a field, or only reads the three.
fn transaction(tag: usize, may_write: bool) -> Request<Vec<u8>> {
    let (mut program, [counter, hash]) = (Program::default(), [tag, tag + TAGS].map(name));
    let (counter, hash, mode) = (
        counter.as_bytes(),
        hash.as_bytes(),
        Mode {
            may_write,
            ..Mode::default()
        },
    );
    if may_write {
        program.scripts.insert(
            "add".into(),
            (*b"redis.call('hincrby', KEYS[1], 'n', 1)").into(),
        );
        program.push(mode, &[b"evalsha", b"add", b"1", hash]);
        for database in [0, 3] {
            program.push(Mode { database, ..mode }, &[b"incr", counter]);
        }
    }
    for database in [0, 3] {
        program.push(Mode { database, ..mode }, &[b"get", counter]);
    }
    program.push(mode, &[b"hget", hash, b"n"]);
    program.request(key(tag)).unwrap()
}

#[test]
fn a_transaction_is_applied_whole_and_at_most_once() {
    trials(
        |_| {},
        |trial| {
            let (mut seen, mut sent) = ([0; TAGS], [0; TAGS]);
            for round in 0..24 {
                let asked = Vec::from_iter((0..48).map(|at| (at % TAGS, trial.dice.below(4) > 0)));
                asked
                    .iter()
                    .for_each(|(tag, is_write)| sent[*tag] += usize::from(*is_write));
                let (answers, before) = (
                    trial.ask(
                        asked
                            .iter()
                            .map(|(tag, is_write)| transaction(*tag, *is_write)),
                        round % 6 == 2,
                    ),
                    seen,
                );
                let mut counts = BTreeSet::new();
                for ((tag, is_write), answer) in asked.into_iter().zip(answers) {
                    let Some(Outcome::Done { replies, .. }) =
                        answer.as_ref().map(|it| Outcome::of(&it.borrowed()))
                    else {
                        assert!(trial.away.is_some(), "{answer:?}");
                        continue;
                    };
                    let replies = Vec::from_iter(Bulks(&replies));
                    let [.., one, other, field] = replies[..] else {
                        panic!("{replies:?}")
                    };
                    assert!(one == other && one == field, "{replies:?}");
                    let count: usize = Bulks(one)
                        .next()
                        .map_or(0, |it| str::from_utf8(it).unwrap().parse().unwrap());
                    assert!(count <= sent[tag], "a transaction was repeated");
                    if trial.world.setup().doubt.needs_majority {
                        assert!(
                            count >= before[tag] + usize::from(is_write)
                                && (!is_write || counts.insert((tag, count))),
                            "a transaction was lost"
                        );
                    }
                    seen[tag] = seen[tag].max(count);
                }
                if round % 6 == 4 {
                    trial.heal();
                }
            }
        },
    );
}

#[test]
fn an_eviction_brings_no_older_value_back() {
    const KEYS: usize = 4_000;
    let cache = |setup: &mut Setup| {
        (setup.eviction, setup.memory_max) =
            (Eviction::ALL[1 + setup.seed as usize % 3], 512 << 10);
    };
    trials(cache, |trial| {
        let mut written = [0; KEYS];
        for round in 1..=6u8 {
            // Each round begins with the keys that the one before has left, and evicts them.
            let mut order = Vec::from_iter(0..KEYS);
            if round % 2 == 0 {
                order.reverse();
                trial.fail();
                trial.world.run_for(seconds(8));
            }
            for some in order.chunks(40) {
                let answers = trial.ask(
                    some.iter()
                        .map(|it| Request::put(key(*it), 3_600, vec![round; 500])),
                    false,
                );
                for (number, answer) in some.iter().zip(answers) {
                    match answer {
                        Some(Answer::Stored(_)) => written[*number] = round,
                        other => assert!(trial.away.is_some(), "{other:?}"),
                    }
                }
            }
            if round % 2 == 0 {
                trial.heal();
            }
            let mut left = 0;
            for some in order.chunks(200) {
                for (number, answer) in some
                    .iter()
                    .zip(trial.ask(some.iter().map(|it| Request::get(key(*it))), false))
                {
                    match answer {
                        Some(Answer::Value(found)) => {
                            assert!(
                                found.value[0] >= written[*number],
                                "key {number} is back in round {round}"
                            );
                            left += 1;
                        }
                        other => assert!(matches!(other, Some(Answer::Absent(_))), "{other:?}"),
                    }
                }
            }
            assert!(
                (150..KEYS * 3 / 4).contains(&left),
                "{left} values are left in round {round}"
            );
        }
    });
}

#[test]
fn evictions_do_not_displace_the_tombstone_of_a_value_without_expiry() {
    const LIFETIME_S: u32 = 14 * 86_400;
    let cache = |setup: &mut Setup| {
        (setup.eviction, setup.memory_max) =
            (Eviction::ALL[2 + setup.seed as usize / 2 % 2], 512 << 10);
    };
    let flood = |trial: &mut Trial, from: usize| {
        for first in (from..from + 2_400).step_by(40) {
            trial.ask(
                (first..first + 40).map(|it| Request::put(key(it), LIFETIME_S, vec![2; 500])),
                false,
            );
        }
    };
    trials(cache, |trial| {
        trial.ask((0..48).map(|it| Request::put(key(it), 0, vec![1])), false);
        trial.world.run_for(seconds(1));
        flood(trial, 48);
        trial.fail();
        trial.world.run_for(seconds(20));
        let deletes = (0..16).map(|it| Request::delete(key(it)));
        let puts = (16..32).map(|it| Request::put(key(it), LIFETIME_S, vec![2]));
        trial.ask(deletes.chain(puts), false);
        flood(trial, 3_000);
        trial.heal();
        for (number, answer) in trial
            .ask((0..48).map(|it| Request::get(key(it))), false)
            .iter()
            .enumerate()
        {
            let is_first = matches!(answer, Some(Answer::Value(found)) if found.value == [1]);
            assert_eq!(is_first, number >= 32, "key {number}: {answer:?}");
        }
    });
}

#[test]
fn copies_that_have_dropped_different_tombstones_get_in_sync() {
    let small = |setup: &mut Setup| {
        (setup.eviction, setup.memory_max) =
            (Eviction::ALL[setup.seed as usize / 2 % 2], 512 << 10);
    };
    trials(small, |trial| {
        for first in (0..4_000).step_by(100) {
            if first == 2_000 {
                trial.fail();
                trial.world.run_for(seconds(8));
            }
            let keys = (first..first + 100).map(key);
            trial.ask(
                keys.clone().map(|it| Request::put(it, 3_600, vec![1])),
                false,
            );
            trial.ask(keys.map(Request::delete), false);
        }
        trial.heal();
        for answer in trial.ask((0..TAGS).map(|it| Request::get(key(it))), false) {
            assert!(matches!(answer, Some(Answer::Absent(_))), "{answer:?}");
        }
        let Setup { nodes, shards, .. } = *trial.world.setup();
        for (node, shard) in (0..nodes).flat_map(|node| (0..shards).map(move |shard| (node, shard)))
        {
            let report = trial.world.core(node, shard).unwrap().copies_report();
            assert_eq!(report.incomplete(), 0, "node {node}: {report:?}");
        }
    });
}
