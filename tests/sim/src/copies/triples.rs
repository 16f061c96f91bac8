//! Explores every choice of three events, in every order of messages and ends of disk writes.

use std::fmt;
use std::sync::Mutex;
use std::thread;

use super::explore::{Explored, Scope, all};
use super::plan::{Budget, Change, Plan, RANKS, REFUSE, Ranks, Start};
use super::search::Found;
use super::world::Number;

/// Something that clients, operators or faults do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    Write,
    /// A gateway sends a write without an answer again.
    Retry,
    /// A host crashes, and may start again.
    Crash,
    Join,
    Leave,
    /// Two hosts do not reach each other, perhaps only for some time.
    Cut,
}

/// Up to three events. One may be there several times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Triple(pub [Event; 3]);

impl Triple {
    /// All triples, each once.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let mut triples = Vec::new();
        for (first, one) in EVENTS.iter().enumerate() {
            for (second, other) in EVENTS.iter().enumerate().skip(first) {
                let last = EVENTS[second..].iter();
                triples.extend(last.map(|last| Self([*one, *other, *last])));
            }
        }
        triples
    }

    /// Three hosts, or four if three of them join. The exploration begins with a ring at rest that
    /// has stored a write. If there is something to send again, but no write, it begins with a
    /// further write on its way.
    #[must_use]
    pub fn plan(self, ticks: u8) -> Plan {
        let count = |event: Event| {
            let found = self.0.iter().filter(|it| **it == event);
            found.map(|_| 1).sum()
        };
        let left = Budget {
            writes: count(Event::Write),
            retries: count(Event::Retry),
            crashes: count(Event::Crash),
            joins: count(Event::Join),
            leaves: count(Event::Leave),
            cuts: count(Event::Cut),
            ticks,
            ..Budget::default()
        };
        Plan {
            hosts: usize::from(left.joins + 1).max(3),
            joiners: &JOINERS[..usize::from(left.joins)],
            // A host that joins takes the place of another one, which has to give up its copy.
            copies: if left.joins > 0 { 2 } else { 3 },
            write_quorum: 2,
            lives_ms: [0; 3],
            memberships: None,
            ranks: None,
            start: if left.retries > 0 && left.writes == 0 {
                Start::Writing
            } else {
                Start::Quiet
            },
            left,
        }
    }

    /// The same with ranks. Each write is a transaction. No write is sent again there, so a retry
    /// stands for a confirmed read.
    #[must_use]
    pub(crate) fn ranked_plan(self, ticks: u8) -> Plan {
        let mut plan = self.plan(ticks);
        plan.left.reads = std::mem::take(&mut plan.left.retries);
        let changes = &[Change::SetBoth];
        (plan.memberships, plan.ranks) = (Some(REFUSE), Some(Ranks { changes, ..RANKS }));
        plan
    }
}

impl fmt::Display for Triple {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [one, other, last] = self.0;
        let name = format!("{one:?}, {other:?}, {last:?}");
        f.write_str(&name.to_lowercase())
    }
}

/// Explores triples, each up to a number of states, and passes on every result at once.
pub fn explore(
    triples: Vec<Triple>,
    ticks: u8,
    scope: Scope,
    threads: usize,
    report: impl Fn(Triple, Result<Explored, Found>) + Sync,
) {
    explore_plans(triples, |triple| triple.plan(ticks), scope, threads, report);
}

/// The same with any plan for each triple.
pub(crate) fn explore_plans(
    triples: Vec<Triple>,
    plan: impl Fn(Triple) -> Plan + Sync,
    scope: Scope,
    threads: usize,
    report: impl Fn(Triple, Result<Explored, Found>) + Sync,
) {
    let waiting = Mutex::new(triples.into_iter());
    let next = || waiting.lock().expect("no explorer panics").next();
    thread::scope(|explorers| {
        for _ in 0..threads.max(1) {
            explorers.spawn(|| {
                while let Some(triple) = next() {
                    report(triple, all(plan(triple), scope));
                }
            });
        }
    });
}

const EVENTS: [Event; 6] = [
    Event::Write,
    Event::Retry,
    Event::Crash,
    Event::Join,
    Event::Leave,
    Event::Cut,
];

/// The hosts that join are the nearest ones, so that they take over the slot.
const JOINERS: [Number; 3] = [0, 1, 2];
