//! Counts the work of a founding, of a kill with its return, of stalls, and of restarts of all hosts.

use std::time::Duration;

use proto::chord::FoundingRule;
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::slot::{SLOTS, Slot, SlotSet};

use super::{Failover, Outcome, Promise, STALL};
use crate::nodes::{Asked, World};

/// A ring of `chordite init`, and the machines on which it runs.
#[derive(Clone, Copy, Debug)]
pub struct Changes {
    pub seed: u64,
    pub hosts: usize,
    /// Whether every slot gets a key after the founding.
    pub has_keys: bool,
    /// Whether all hosts run on one processor, so that the ring can starve itself.
    pub shares_processor: bool,
}

impl Changes {
    /// The events that may follow the founding.
    pub(crate) const EVENTS: [&str; 4] = ["restart", "kill", "stalls", "staggered"];

    /// Founds the ring, and goes through the events whose names `is_wanted` accepts.
    pub fn run(self, is_wanted: impl Fn(&str) -> bool) -> Vec<Outcome> {
        self.run_prepared(|_| {}, is_wanted)
    }

    /// The same in a world that the caller has prepared, for example to watch it.
    pub(crate) fn run_prepared(
        self,
        prepare: impl FnOnce(&mut World),
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<Outcome> {
        let mut ring = Failover::unstarted(Failover::setup(self.seed, self.hosts), self.hosts);
        prepare(&mut ring.world);
        ring.world.founding_rule = Some(FoundingRule::All);
        ring.world.work.shared_until = self.shares_processor.then_some(0);
        ring.observe("found", Promise::Unnoticed, Failover::found);
        if self.has_keys {
            ring.observe("write", Promise::Unnoticed, Failover::write_all_slots);
        }
        if is_wanted("restart") {
            ring.observe("restart", Promise::Unnoticed, |it| {
                it.restart_all(Duration::ZERO)
            });
        }
        if is_wanted("kill") {
            let victim = self.hosts - 1;
            ring.rest(victim);
            ring.kill(victim);
            ring.clients.gateways.clear();
        }
        if is_wanted("stalls") {
            ring.compare_stalls();
        }
        if is_wanted("staggered") {
            ring.observe("staggered", Promise::Unnoticed, |it| {
                it.restart_all(STAGGER)
            });
        }
        ring.outcomes
    }
}

impl Failover {
    fn found(&mut self) -> Result<(), String> {
        self.start_all(Duration::ZERO)?;
        match self.world.hosts.iter().filter(|it| it.is_founder).count() {
            1 => Ok(()),
            founders => Err(format!("the ring has {founders} founders")),
        }
    }

    /// The clients use so many hosts for a while.
    fn rest(&mut self, gateways: usize) {
        self.clients.gateways = (0..gateways).collect();
        self.observe("rest", Promise::Unnoticed, |it| {
            it.run_for(Duration::from_secs(1))
        });
    }

    /// One host falls silent once. Then another one runs for half of the time.
    fn compare_stalls(&mut self) {
        // A host that has never had a request returns at the pace of an idle ring.
        self.rest(self.hosts);
        for (event, victim, stalls) in [("silent", 1, 1), ("stalls", 2, 7)] {
            self.clients.gateways = (0..self.hosts).filter(|it| *it != victim).collect();
            self.observe(event, Promise::Stalls, |it| {
                (1..=stalls).try_for_each(|count| it.stall(victim, count))
            });
            self.observe("back", Promise::Unnoticed, Self::settle);
        }
        self.clients.gateways.clear();
    }

    /// Lets a host stand still and then run, for the `count`-th time.
    fn stall(&mut self, victim: usize, count: u32) -> Result<(), String> {
        self.world.pause(victim);
        self.run_for(STALL)?;
        self.world.resume(victim);
        self.run_for(STALL)?;
        // The clients would meet a few such slots only by chance.
        let core = self.world.core(victim, 0).expect("it runs");
        match core.copies_report().served {
            served @ 1.. if count >= 2 => Err(format!("a host on probation serves {served} slots")),
            _ => Ok(()),
        }
    }

    fn restart_all(&mut self, pause: Duration) -> Result<(), String> {
        for node in 0..self.hosts {
            self.world.kill(node);
        }
        self.run_for(Duration::from_secs(1))?;
        self.start_all(pause)
    }

    /// Starts the hosts with this pause between them. Real ones do not start in the same instant either.
    fn start_all(&mut self, pause: Duration) -> Result<(), String> {
        let bootstrappers = Vec::from_iter(0..self.hosts);
        for node in 0..self.hosts {
            self.world.start(node, &bootstrappers);
            let jitter = Duration::from_millis(self.dice.below(1_000 / self.hosts as u64));
            self.run_for(pause + jitter)?;
        }
        self.settle()
    }

    fn write_all_slots(&mut self) -> Result<(), String> {
        let mut taken = SlotSet::up_to(Slot::new(SLOTS - 1));
        let is_first = |key: &Key| {
            let is_first = !taken.contains(key.slot());
            taken.set(key.slot(), true);
            is_first
        };
        let keys = (0..u32::MAX).map(|number| Key::from_name(format!("key{number}")));
        let keys = Vec::from_iter(keys.filter(is_first).take(SLOTS.into()));
        for batch in keys.chunks(WRITES_AT_ONCE) {
            for key in batch {
                self.world
                    .ask(0, 0, Asked::Key(Request::put(*key, 0, vec![1])));
            }
            // Each request has a deadline, so this ends.
            let mut open = batch.len();
            while open > 0 {
                match self.world.poll_answer() {
                    Some((.., Answer::Stored(_))) => open -= 1,
                    Some((.., answer)) => return Err(format!("a write got {answer:?}")),
                    None => self.world.run_for(Duration::from_millis(1)),
                }
            }
        }
        self.settle()
    }
}

const STAGGER: Duration = Duration::from_secs(5);
const WRITES_AT_ONCE: usize = 256;
