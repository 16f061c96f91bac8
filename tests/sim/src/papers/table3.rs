//! Table III of the Chord paper (Stoica et al. 2003, section VI-E): lookups while nodes join and
//! leave. The ring has 1,000 nodes and successor lists of twenty. One lookup, R joins and R
//! voluntary leaves happen per second on average, each a Poisson process. Stabilisation runs every
//! 15 to 45 seconds, and there is no retry.
//!
//! A node that leaves tells its neighbours; all other nodes find out when they send it a message. A
//! lookup fails if it ends without an owner, or names a member that does not own the position at
//! that moment.

use std::time::Duration;

use harness::random::Dice;
use proto::chord::Pace;
use reporting::chord_paper::TABLE_3;

use crate::ring_net::{Ended, Notice, Plan, RingNet, exponential};

/// The measurements at one rate of joins and leaves.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Measured {
    /// Lookups that ended.
    pub lookups: u64,
    /// Mean number of nodes contacted up to the predecessor of the position.
    pub path: f64,
    /// Mean number of timeouts per lookup.
    pub timeouts: f64,
    /// Failed lookups out of 10,000.
    pub failures: f64,
    /// Members of the ring at the end.
    pub members: usize,
}

/// One column of the table.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Row {
    /// Joins per second, and leaves per second.
    pub rate: f64,
    /// Mean path length, mean timeouts and failures out of 10,000 in the paper.
    pub paper: (f64, f64, f64),
    /// Measured under the paper's conditions.
    pub ours: Measured,
    /// Measured with the production pace of stabilisation and nothing else changed.
    pub(crate) adaptive: Measured,
}

/// How many lookups a whole table makes: the total that `progress` counts up to.
#[must_use]
pub const fn steps(seeds: u64) -> u64 {
    TABLE_3.len() as u64 * 2 * seeds * LOOKUPS
}

/// Measures the table, with 10,000 lookups for each seed, rate and pace. `progress` gets the number
/// of lookups that have ended since its last call.
pub fn run(seeds: u64, progress: &mut dyn FnMut(u64)) -> Vec<Row> {
    let row = |(rate, path, timeouts, failures): (f64, f64, f64, f64)| {
        let mut measure = |pace| {
            let parts = (1..=seeds).map(|seed| {
                let plan = Plan {
                    pace,
                    ..Plan::papers(seed)
                };
                measure(&plan, rate, LOOKUPS, progress)
            });
            mean(&parts.collect::<Vec<_>>())
        };
        Row {
            rate,
            paper: (path, timeouts, failures),
            ours: measure(Pace::Papers),
            adaptive: measure(Pace::Adaptive),
        }
    };
    TABLE_3.into_iter().map(row).collect()
}

/// Measures lookups in a ring of `plan` that changes at `rate`, after a warm-up.
pub fn measure(plan: &Plan, rate: f64, lookups: u64, progress: &mut dyn FnMut(u64)) -> Measured {
    let mut net = RingNet::placed(plan.clone(), MEMBERS);
    let mut changes = Changes::new(plan.seed, rate, net.now());
    let warm = net.now() + WARM_UP;
    changes.run(&mut net, warm, false);
    let mut tally = Tally::default();
    while tally.ended < lookups {
        let until = net.now() + Duration::from_secs(60);
        changes.run(&mut net, until, true);
        let before = tally.ended;
        while let Some(ended) = net.poll_ended() {
            tally.add(&ended);
        }
        progress(tally.ended - before);
    }
    tally.measured(net.members())
}

/// Joins, leaves and lookups, each a Poisson process.
struct Changes {
    dice: Dice,
    /// Mean pause between two events of each process, in seconds.
    means: [f64; 3],
    next: [Duration; 3],
}

impl Changes {
    fn new(seed: u64, rate: f64, now: Duration) -> Self {
        let mut changes = Self {
            dice: Dice::new(!seed),
            means: [1.0 / rate, 1.0 / rate, 1.0],
            next: [now; 3],
        };
        for process in 0..3 {
            changes.next[process] = now + changes.pause(process);
        }
        changes
    }

    fn pause(&mut self, process: usize) -> Duration {
        Duration::from_secs_f64(self.means[process] * exponential(&mut self.dice))
    }

    fn run(&mut self, net: &mut RingNet, until: Duration, asks: bool) {
        loop {
            let process = (0..3).min_by_key(|process| self.next[*process]);
            let process = process.expect("there are three processes");
            if self.next[process] > until {
                return net.run_to(until);
            }
            net.run_to(self.next[process]);
            let pause = self.pause(process);
            self.next[process] += pause;
            match (process, net.any_member()) {
                (0, _) => {
                    net.join();
                }
                (1, Some(leaver)) => net.leave(leaver, Notice::Never),
                (2, Some(asker)) if asks => {
                    let target = net.any_position();
                    net.look(asker, 0, target, PATIENCE);
                }
                _ => {}
            }
        }
    }
}

#[derive(Debug, Default)]
struct Tally {
    ended: u64,
    found: u64,
    failed: u64,
    forwards: u64,
    timeouts: u64,
}

impl Tally {
    fn add(&mut self, ended: &Ended) {
        self.ended += 1;
        self.failed += u64::from(!ended.correct);
        if let Ok(found) = &ended.result {
            self.found += 1;
            self.forwards += u64::from(found.route.rpcs.saturating_sub(1));
            self.timeouts += u64::from(found.route.timeouts);
        }
    }

    fn measured(&self, members: usize) -> Measured {
        let found = self.found.max(1) as f64;
        Measured {
            lookups: self.ended,
            path: self.forwards as f64 / found,
            timeouts: self.timeouts as f64 / found,
            failures: self.failed as f64 * 1e4 / self.ended.max(1) as f64,
            members,
        }
    }
}

fn mean(parts: &[Measured]) -> Measured {
    let share = 1.0 / parts.len().max(1) as f64;
    let mean = |of: fn(&Measured) -> f64| parts.iter().map(of).sum::<f64>() * share;
    Measured {
        lookups: parts.iter().map(|part| part.lookups).sum(),
        path: mean(|part| part.path),
        timeouts: mean(|part| part.timeouts),
        failures: mean(|part| part.failures),
        members: parts.last().map_or(0, |part| part.members),
    }
}

const MEMBERS: u32 = 1000;

const LOOKUPS: u64 = 10_000;

/// Long enough for every pointer to be refreshed.
const WARM_UP: Duration = Duration::from_secs(1200);

/// Longer than any single attempt takes.
const PATIENCE: Duration = Duration::from_secs(30);
