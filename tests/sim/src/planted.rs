//! Plants bugs on purpose, and counts the seeds until the simulator finds each of them. It is only
//! built with the feature `planted`.
//!
//! A hunt plants one bug and runs seeds until one fails. Several hunts from different seeds give
//! the median.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use proto::planted::{self, Bug, Shortcut};

use crate::copies::cases::CASES;
use crate::copies::search::trial;
use crate::copies::story::Outcome;
use crate::nodes::campaign::run_caught;
use crate::nodes::swarm::{Profile, Swarm};

/// The plan of all hunts.
#[derive(Clone, Debug)]
pub(crate) struct Hunts {
    pub(crate) bugs: Vec<Bug>,
    /// The first seed of the first hunt.
    pub from: u64,
    /// Number of hunts for each bug.
    pub(crate) hunts: u64,
    /// Most seeds of one hunt.
    pub(crate) seeds_max: u64,
    pub threads: usize,
}

/// The results of the hunts for one bug.
#[derive(Clone, Debug)]
pub struct Hunted {
    pub bug: Bug,
    /// The number of seeds that each hunt took, with the one that failed; `None` for a hunt without
    /// success.
    pub seeds: Vec<Option<u64>>,
    /// The first seed that found the bug, and its error.
    pub found: Option<(u64, String)>,
}

impl Hunted {
    /// Median number of seeds. A hunt without success counts as longer than any other.
    #[must_use]
    pub fn median(&self) -> Option<u64> {
        let mut seeds = self.seeds.clone();
        seeds.sort_by_key(|seeds| seeds.unwrap_or(u64::MAX));
        seeds.get(seeds.len() / 2).copied().flatten()
    }

    /// The longest hunt; `None` when one had no success.
    #[must_use]
    pub fn longest(&self) -> Option<u64> {
        let all: Option<Vec<u64>> = self.seeds.iter().copied().collect();
        all?.into_iter().max()
    }
}

impl Hunts {
    /// Runs all hunts. Calls `progress` when the hunts for a bug have ended.
    pub(crate) fn run(&self, progress: impl Fn(&Hunted) + Sync) -> Vec<Hunted> {
        let next = AtomicUsize::new(0);
        let ended = Mutex::new(Vec::new());
        thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(|| {
                    while let Some(bug) = self.bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let hunted = self.hunt_all(*bug);
                        progress(&hunted);
                        ended.lock().expect("no hunter panics").push(hunted);
                    }
                });
            }
        });
        let mut ended = ended.into_inner().expect("no hunter panics");
        ended.sort_by_key(|hunted| hunted.bug);
        ended
    }

    fn hunt_all(&self, bug: Bug) -> Hunted {
        let mut hunted = Hunted {
            bug,
            seeds: Vec::new(),
            found: None,
        };
        for hunt in 0..self.hunts {
            let from = self.from + hunt * self.seeds_max;
            let found = self.hunt(bug, from);
            hunted.seeds.push(found.as_ref().map(|found| found.0));
            hunted.found = hunted.found.or(found.map(|(_, seed, why)| (seed, why)));
        }
        hunted
    }

    /// The first seed that fails with the bug and not without it: its place among the seeds that
    /// were tried, the seed itself, and its error.
    fn hunt(&self, bug: Bug, from: u64) -> Option<(u64, u64, String)> {
        if let Some((_, case)) = CASES.iter().find(|(it, _)| *it == bug) {
            planted::plant(Some(bug));
            let why = case().err();
            planted::plant(None);
            return Some((1, 0, why.filter(|_| case().is_ok())?));
        }
        let failure = if Bug::OF_COPIES.contains(&bug) {
            failure_of_copies
        } else {
            failure
        };
        let seeds = (from..).filter(|seed| may_show(bug, &Swarm::new(*seed)));
        (1..=self.seeds_max).zip(seeds).find_map(|(place, seed)| {
            planted::plant(Some(bug));
            let why = failure(seed);
            planted::plant(None);
            let is_found = why.is_some() && failure(seed).is_none();
            Some((place, seed, why.filter(|_| is_found)?))
        })
    }
}

/// Plays a story with its shortcut. Returns the promise that it breaks, if it keeps all without it.
#[must_use]
pub(crate) fn expose(shortcut: Shortcut, story: fn() -> Outcome) -> Option<String> {
    planted::take(Some(shortcut));
    let why = story().err();
    planted::take(None);
    why.filter(|_| story().is_ok())
}

/// Whether a seed has the load and the faults that a bug needs.
fn may_show(bug: Bug, swarm: &Swarm) -> bool {
    match bug {
        // Short lifetimes must be common, and tombstones must outlast them. An owner that needs a
        // majority prolongs the record before the shard does.
        Bug::ShortLifeForgotten => {
            swarm.load.short_one_in < 10
                && swarm.profile != Profile::Log
                && !swarm.setup.doubt.needs_majority
        }
        _ => !Bug::OF_LOG.contains(&bug) || swarm.profile == Profile::Log,
    }
}

fn failure_of_copies(seed: u64) -> Option<String> {
    trial(seed).err().map(|found| found.why)
}

fn failure(seed: u64) -> Option<String> {
    match run_caught(seed, false) {
        Ok(outcome) => outcome.verdict.err(),
        Err(why) => Some(why),
    }
}
