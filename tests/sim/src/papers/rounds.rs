//! Runs lookups in several rings of one kind, with uniform origins and uniform targets, and checks
//! every owner. Each ring has a fixed seed, so the figures are the same on every machine.

use std::time::{Duration, Instant};

use harness::random::Dice;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use proto::message::LookupMode;

use crate::still_ring::histogram::Histogram;
use crate::still_ring::{Setup, StillRing, Traffic, any_id};

/// How much is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scale {
    /// The full measurement, for a report.
    Full,
    /// Fewer rings and lookups with the same gates: takes a few seconds.
    Quick,
}

impl Scale {
    #[must_use]
    pub(crate) const fn choose(self, full: usize, quick: usize) -> usize {
        match self {
            Self::Full => full,
            Self::Quick => quick,
        }
    }
}

/// The progress line of an experiment.
#[derive(Clone, Debug)]
pub struct Progress(ProgressBar);

impl Progress {
    #[must_use]
    pub fn hidden() -> Self {
        Self(ProgressBar::hidden())
    }

    /// Shows the progress on standard error.
    #[must_use]
    pub fn shown() -> Self {
        let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
        let style = "{elapsed_precise} {wide_msg} {pos}/{len}";
        let style = ProgressStyle::with_template(style);
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.enable_steady_tick(TICK);
        Self(bar)
    }

    /// Starts a part called `what`, which has `steps` steps.
    pub fn begin(&self, what: &str, steps: usize) {
        self.0.set_length(steps as u64);
        self.0.set_position(0);
        self.0.set_message(what.to_owned());
    }

    pub fn step(&self) {
        self.0.inc(1);
    }

    pub(crate) fn advance(&self, steps: u64) {
        self.0.inc(steps);
    }

    /// Prints `text` above the progress line.
    pub fn print(&self, text: &str) {
        self.0.suspend(|| println!("{text}"));
    }

    /// Removes the progress line.
    pub fn end(&self) {
        self.0.finish_and_clear();
    }
}

/// How many lookups to make in how many rings, and in which way.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Rounds {
    /// Hosts per ring.
    pub hosts: usize,
    pub rings: usize,
    /// Lookups per ring.
    pub lookups: usize,
    pub mode: LookupMode,
    /// Share of the hosts that die before the lookups.
    pub(crate) dying: f64,
    /// Whether the neighbours of the dead hosts have noticed.
    pub is_noticed: bool,
}

impl Rounds {
    /// Recursive lookups in rings without dead hosts.
    #[must_use]
    pub(crate) const fn of(hosts: usize, rings: usize, lookups: usize) -> Self {
        Self {
            hosts,
            rings,
            lookups,
            mode: LookupMode::Recursive,
            dying: 0.0,
            is_noticed: true,
        }
    }

    /// Makes the lookups in rings set up by `setup`. Each ring has its own name, and so other
    /// positions.
    #[must_use]
    pub(crate) fn run(&self, setup: &Setup, progress: &Progress) -> Found {
        let mut found = Found::default();
        let begun = Instant::now();
        for round in 0..self.rings {
            let named = Setup {
                ring: format!("{}-{round}", setup.ring),
                ..setup.clone()
            };
            let mut ring = StillRing::of_size(named, self.hosts);
            let mut dice = Dice::new(self.hosts as u64 ^ (round as u64) << 32);
            if self.dying > 0.0 {
                ring.kill(self.dying, self.is_noticed, &mut dice);
            }
            found.add_ring(self, &mut ring, &mut dice);
            progress.step();
        }
        found.elapsed = begun.elapsed();
        found
    }
}

/// The results of the lookups.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Found {
    /// Nodes contacted other than the origin, the owner included.
    pub rpcs: Histogram,
    /// Nodes contacted other than the origin, up to the predecessor of the position.
    pub(crate) forwards: Histogram,
    /// Distinct dead nodes met by a lookup.
    pub dead_met: Histogram,
    /// Mean of `dead_met` in each ring.
    dead_by_ring: Vec<f64>,
    /// Lookups that ended without an owner.
    pub failed: u64,
    /// Lookups that named a member other than the owner.
    pub wrong: u64,
    /// Messages and bytes sent; only counted with `Setup::weighs`.
    pub traffic: Traffic,
    pub elapsed: Duration,
}

impl Found {
    /// All lookups, failed ones included.
    #[must_use]
    pub fn lookups(&self) -> u64 {
        self.rpcs.total() + self.failed
    }

    /// Standard deviation of `dead_by_ring`.
    #[must_use]
    pub(crate) fn dead_deviation(&self) -> f64 {
        let count = self.dead_by_ring.len() as f64;
        let mean = self.dead_by_ring.iter().sum::<f64>() / count;
        let squares = self.dead_by_ring.iter().map(|one| (one - mean).powi(2));
        (squares.sum::<f64>() / (count - 1.0).max(1.0)).sqrt()
    }

    fn add_ring(&mut self, rounds: &Rounds, ring: &mut StillRing, dice: &mut Dice) {
        let mut dead = Histogram::default();
        for _ in 0..rounds.lookups {
            let (origin, target) = (ring.any_host(dice), any_id(dice));
            let walked = ring.lookup(origin, target, rounds.mode);
            self.traffic.join(walked.traffic);
            let Ok(found) = &walked.result else {
                self.failed += 1;
                continue;
            };
            self.wrong += u64::from(&found.owner != ring.owner(&target));
            self.rpcs.add(walked.rpcs());
            self.forwards.add(walked.forwards());
            dead.add(walked.dead_met());
        }
        self.dead_by_ring.push(dead.mean());
        self.dead_met.join(&dead);
    }
}

const TICK: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_the_same_every_time() {
        let setup = Setup::of_papers("rounds", 1, 4);
        let rounds = Rounds {
            dying: 0.2,
            ..Rounds::of(60, 2, 100)
        };
        let run = || rounds.run(&setup, &Progress::hidden());
        let (first, second) = (run(), run());
        assert_eq!(first.rpcs, second.rpcs);
        assert_eq!(first.dead_by_ring, second.dead_by_ring);
        assert_eq!(first.lookups(), 200);
        assert_eq!(first.wrong, 0);
        assert!(first.dead_met.mean() > 0.1 && first.dead_deviation() > 0.0);
    }
}
