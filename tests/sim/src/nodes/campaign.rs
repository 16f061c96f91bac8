//! Runs many seeds on several threads, sums up their results and collects the failures. Some of the
//! seeds run twice, and both runs must give the same result.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::coverage::Coverage;
use super::history;
use super::run::{Manner, Outcome, run_seed};
use super::tally::Tally;
use super::workload;

/// The seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Campaign {
    /// The first seed.
    pub from: u64,
    /// Number of seeds.
    pub count: u64,
    pub threads: usize,
}

/// The summed results of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Seeds that ran.
    pub seeds: u64,
    /// Seeds that ran twice.
    pub twice: u64,
    /// The failures, sorted by seed once the campaign has ended.
    pub failures: Vec<Failure>,
    pub faults: Tally,
    /// The coverage: the number of seeds that hit each rare path.
    pub coverage: Coverage,
    /// Counts of what clients were told and what hosts held.
    pub history: history::Tally,
    /// Counts of the histories that were checked for linearizability.
    pub judged: workload::Tally,
    /// Events of all seeds.
    pub events: u64,
    /// Simulated time of all seeds.
    pub simulated: Duration,
    /// Real time since the start.
    pub elapsed: Duration,
}

/// A seed that failed.
#[derive(Clone, Debug)]
pub struct Failure {
    pub seed: u64,
    pub why: String,
}

impl Campaign {
    /// Runs the seeds. Calls `progress` after each one with the totals so far.
    pub fn run(&self, progress: impl Fn(&Totals) + Sync) -> Totals {
        let started = Instant::now();
        let next = AtomicU64::new(0);
        let totals = Mutex::new(Totals::default());
        thread::scope(|scope| {
            for _ in 0..self.threads.max(1) {
                scope.spawn(|| {
                    while let Some(seed) = self.take(&next) {
                        let ran = Ran::new(seed);
                        let mut totals = totals
                            .lock()
                            .expect("no thread panics while it holds the lock");
                        totals.add(ran);
                        totals.elapsed = started.elapsed();
                        progress(&totals);
                    }
                });
            }
        });
        let mut totals = totals
            .into_inner()
            .expect("no thread panics while it holds the lock");
        totals.failures.sort_by_key(|failure| failure.seed);
        totals
    }

    fn take(&self, next: &AtomicU64) -> Option<u64> {
        let number = next.fetch_add(1, Ordering::Relaxed);
        (number < self.count).then_some(self.from + number)
    }
}

impl Failure {
    /// The command that reproduces the failure.
    #[must_use]
    pub fn command(&self) -> String {
        format!("just sim {}", self.seed)
    }
}

impl Totals {
    #[must_use]
    pub(crate) fn seeds_per_second(&self) -> f64 {
        let seeds = u32::try_from(self.seeds).unwrap_or(u32::MAX);
        f64::from(seeds) / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// Simulated time divided by real time, for all threads together.
    #[must_use]
    pub fn speed(&self) -> f64 {
        self.simulated.as_secs_f64() / self.elapsed.as_secs_f64().max(1e-9)
    }

    #[must_use]
    pub fn hours(&self) -> f64 {
        self.simulated.as_secs_f64() / 3_600.0
    }

    fn add(&mut self, ran: Ran) {
        let Ran {
            seed,
            outcome,
            is_twice,
        } = ran;
        self.seeds += 1;
        self.twice += u64::from(is_twice);
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(why) => return self.failures.push(Failure { seed, why }),
        };
        if let Err(why) = outcome.verdict {
            self.failures.push(Failure { seed, why });
        }
        self.faults += outcome.faults;
        self.coverage += outcome.coverage;
        self.history += outcome.history;
        self.judged += outcome.judged;
        self.events += outcome.events;
        self.simulated += outcome.simulated;
    }
}

/// The result of one seed; an error when it panicked or when its two runs differ.
struct Ran {
    seed: u64,
    outcome: Result<Outcome, String>,
    is_twice: bool,
}

impl Ran {
    fn new(seed: u64) -> Self {
        let is_twice = seed.is_multiple_of(TWICE_EVERY);
        let mut outcome = run_caught(seed, is_twice);
        if let (true, Ok(first)) = (is_twice, &outcome) {
            match run_caught(seed, true) {
                Ok(second) if second == *first => {}
                Ok(second) => {
                    let why = format!("two runs differ: {first:x?}, then {second:x?}");
                    outcome = Err(why);
                }
                Err(why) => outcome = Err(why),
            }
        }
        Self {
            seed,
            outcome,
            is_twice,
        }
    }
}

/// Runs a seed. A panic counts as a failure of the seed.
pub(crate) fn run_caught(seed: u64, is_hashed: bool) -> Result<Outcome, String> {
    let manner = Manner {
        is_hashed,
        ..Manner::default()
    };
    catch_unwind(AssertUnwindSafe(|| run_seed(seed, manner))).map_err(|panic| {
        let words = panic_words(&*panic);
        format!("panicked: {words}")
    })
}

fn panic_words(panic: &(dyn Any + Send)) -> &str {
    if let Some(words) = panic.downcast_ref::<String>() {
        return words;
    }
    panic
        .downcast_ref::<&str>()
        .copied()
        .unwrap_or("no message")
}

/// One in so many seeds runs twice.
const TWICE_EVERY: u64 = 100;
