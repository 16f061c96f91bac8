//! The hosts of a ring are cut off from each other in different ways while clients write on all
//! sides. After the cut they are one ring again, all copies are equal, and an acknowledged write is
//! gone only where a later one of the same key has replaced it.
//!
//! A cut lasts for some seconds, and for 30 if `CHORDITE_ROUNDS` is more than 80.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Instant;

use harness::acknowledged::Seen;
use harness::deadline::{self, millis, secs};
use harness::hosts::Hosts;
use harness::namespace;
use harness::process::Process;
use harness::random::Dice;
use harness::rounds;
use harness::{binaries, payload};
use proto::key::Key;
use proto::message::{Answer, FailureCode, Message, Request};
use proto::version::Version;

use super::Mode;

/// The connections that a cut takes away.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// Two halves of the ring reach only themselves.
    Halves,
    /// One host reaches no other.
    Alone,
    /// One host hears the others, and they do not hear it.
    OneWay,
    /// Two hosts do not reach each other. All others reach both.
    Pair,
}

impl Cut {
    /// Each sender with a receiver that does not hear it.
    fn pairs(self, nodes: usize) -> impl Iterator<Item = (usize, usize)> {
        let pairs = (0..nodes).flat_map(move |from| (0..nodes).map(move |to| (from, to)));
        pairs.filter(move |&(from, to)| {
            let is_cut = match self {
                Self::Halves => (from < nodes / 2) != (to < nodes / 2),
                Self::Alone => from == 0 || to == 0,
                Self::OneWay => from == 0,
                Self::Pair => from + to == 1,
            };
            from != to && is_cut
        })
    }

    /// The rings that exist during the cut, if that can be told.
    fn sides(self, nodes: usize) -> Vec<Vec<usize>> {
        match self {
            Self::Halves => vec![(0..nodes / 2).collect(), (nodes / 2..nodes).collect()],
            Self::Alone => vec![vec![0], (1..nodes).collect()],
            Self::OneWay | Self::Pair => Vec::new(),
        }
    }
}

/// The writes of a key: the value of each version, or `None` for a delete.
#[derive(Debug, Default)]
struct History {
    acknowledged: BTreeMap<Version, Option<u64>>,
    /// Writes whose outcome is unknown. They may have any version.
    unknown: BTreeSet<Option<u64>>,
}

impl History {
    fn add(&mut self, value: Option<u64>, version: Option<Version>) {
        let Some(version) = version else {
            self.unknown.insert(value);
            return;
        };
        let other = self.acknowledged.insert(version, value);
        assert_eq!(other, None, "two writes have one version");
    }
}

pub(super) fn what_was_written_in_both_halves_of_a_ring_is_merged(mode: Mode) {
    // Four hosts are the fewest of which each half has the majority of some groups.
    let nodes = if mode == Mode::Init { 4 } else { 6 };
    merge_after(mode, nodes, &[Cut::Halves], &["virtual_nodes = 2"]);
}

pub(super) fn what_was_written_on_both_sides_of_a_cut_is_merged(mode: Mode) {
    merge_after(
        mode,
        6,
        &[Cut::Halves, Cut::Alone, Cut::OneWay, Cut::Pair],
        &[],
    );
}

fn merge_after(mode: Mode, nodes: usize, cuts: &[Cut], shortcuts: &[&str]) {
    if !namespace::are_available() {
        return;
    }
    let timers = ["stabilize_interval = 200ms", "request_deadline = 2s"];
    let shortcuts = [&["shards = 1", "data_dir ="][..], &timers, shortcuts].concat();
    let ring = mode.ring_with(nodes, &shortcuts);
    let ring = ring.bootstrappers(1).in_namespaces().start();
    let (switch, circle) = (ring.switch(), ring.circle());
    switch.inside(0, || circle.wait_whole(&circle.all()));
    let lasts = if rounds::count(0) > 80 { 30 } else { 3 };
    let mut histories: BTreeMap<Key, History> = BTreeMap::new();
    for (number, cut) in (1..).zip(cuts) {
        let begun = Instant::now();
        for (from, to) in cut.pairs(nodes) {
            switch.mute(from, to);
        }
        let written = switch.everywhere(|via| write(&ring, via, number, lasts));
        println!(
            "{cut:?}: writes by node: {:?}",
            written.iter().map(Vec::len).collect::<Vec<_>>()
        );
        for (key, value, version) in written.into_iter().flatten() {
            histories.entry(key).or_default().add(value, version);
        }
        for side in cut.sides(nodes) {
            let wait = || circle.wait_ideal(&side, secs(60));
            switch.inside(side[0], wait);
        }
        for (from, to) in cut.pairs(nodes) {
            switch.unmute(from, to);
        }
        let healed = Instant::now();
        switch.inside(0, || {
            circle.wait_ideal(&circle.all(), secs(30));
            let is_one = healed.elapsed();
            circle.wait_whole(&circle.all());
            let (is_whole, lasted) = (healed.elapsed(), healed - begun);
            println!(
                "{cut:?} for {lasted:?}: one ring after {is_one:?}, copies equal after {is_whole:?}"
            );
        });
        switch.everywhere(|via| check(mode, &ring, via, &histories));
    }
    assert!(histories.values().any(|it| !it.acknowledged.is_empty()));
    let admin = circle.nodes[0].admin.to_string();
    let chordite = binaries::chordite().display().to_string();
    let inside = ["netns", "exec", &switch.name(0)];
    let check = [&chordite, "ring", "--check", "-a", &admin];
    let check = Process::finish(Path::new("ip"), &[&inside[..], &check].concat(), secs(20));
    assert_eq!(check.code, Some(0), "{}{}", check.stdout, check.stderr);
}

/// Writes and deletes for so many seconds at node `via`: keys that only this node writes, and keys
/// that all write. Returns each write with its version if it was acknowledged.
fn write(ring: &Hosts, via: usize, cut: u64, lasts: u64) -> Vec<Written> {
    let mut client = ring.native(via);
    let mut dice = Dice::new(cut * 100 + via as u64);
    let (mut asked, mut written) = (BTreeMap::new(), Vec::new());
    let end = Instant::now() + secs(lasts);
    let mut numbers = (cut << 32) + ((via as u64) << 24)..;
    loop {
        let is_over = Instant::now() >= end;
        while !is_over && asked.len() < DEPTH {
            let writer = if dice.one_in(2) {
                "all"
            } else {
                &format!("node {via}")
            };
            let key = payload::key(writer, dice.below(KEYS));
            // No other write has this number.
            let number = numbers.next().expect("it has no end");
            let bytes = payload::value(&key, number, 200);
            let (request, value) = match dice.one_in(5) {
                true => (Request::delete(key), None),
                false => (Request::put(key, 0, &bytes[..]), Some(number)),
            };
            asked.insert(client.send(&Message::Request(request)), (key, value));
        }
        if asked.is_empty() {
            return written;
        }
        let answered = client.receive(|request, answer| {
            let version = match answer {
                Message::Answer(Answer::Stored(stored)) => Some(Some(stored.version)),
                Message::Answer(Answer::Failed(it)) if it.code == FailureCode::Unknown => {
                    Some(None)
                }
                Message::Answer(Answer::Failed(_) | Answer::Absent(_)) => None,
                other => panic!("{other:?}"),
            };
            Some((request, version))
        });
        let (request, version) = answered.expect("an answer");
        let (key, value) = asked.remove(&request).expect("it was asked");
        written.extend(version.map(|version| (key, value, version)));
        deadline::pass(millis(rounds::sweep(5, 0)));
    }
}

/// Checks what node `via` says of all keys.
fn check(mode: Mode, ring: &Hosts, via: usize, histories: &BTreeMap<Key, History>) {
    let mut client = ring.native(via);
    for (key, history) in histories {
        let newest = history.acknowledged.last_key_value();
        let is_good = |found: Option<(u64, Version)>| match (found, newest) {
            (None, None) => true,
            (None, Some((_, value))) => value.is_none() || history.unknown.contains(&None),
            (Some((value, version)), Some((newest, acknowledged))) if version == *newest => {
                *acknowledged == Some(value)
            }
            (Some((value, version)), newest) => {
                let is_newer = newest.is_none_or(|(newest, _)| version > *newest);
                // Without ranks, the owner may have been asked twice to apply the newest write.
                let is_same = |(newest, acknowledged): (&Version, &Option<u64>)| {
                    mode == Mode::Serve
                        && newest.write() == version.write()
                        && *acknowledged == Some(value)
                };
                is_newer && (history.unknown.contains(&Some(value)) || newest.is_some_and(is_same))
            }
        };
        client.ask(&Message::Request(Request::get(*key)), |answer| {
            let found = match answer {
                Message::Answer(Answer::Absent(_)) => None,
                Message::Answer(Answer::Value(found)) => match payload::read(key, found.value) {
                    Seen::Value(number) => Some((number, found.version)),
                    other => panic!("{other:?}"),
                },
                other => panic!("{other:?}"),
            };
            assert!(
                is_good(found),
                "node {via} has {found:?} for {key}: {history:?}"
            );
        });
    }
}

/// A write of a value or, without one, a delete; and its version if it was acknowledged.
type Written = (Key, Option<u64>, Option<Version>);

/// The number of requests that a client has in flight.
const DEPTH: usize = 16;

/// The number of keys that a node writes alone, and of those that all nodes write.
const KEYS: u64 = 50;
