//! `sim failover`: seeds of full scale, with a table of what clients noticed at each event.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::nodes::World;
use crate::nodes::failover::{self, Outcome};

/// Let hosts come and go in rings of full scale, and show what clients notice.
#[derive(Debug, Args)]
pub(super) struct Failover {
    /// Number of seeds.
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Route with Kademlia.
    #[arg(long)]
    kademlia: bool,
    /// Only these events.
    #[arg(long, value_parser = failover::event_names())]
    only: Vec<String>,
    /// Print all inputs and outputs from this simulated second on.
    #[arg(long)]
    since: Option<f64>,
}

impl Failover {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let seeds = Mutex::new(self.from..self.from + self.seeds);
        let next = || seeds.lock().ok()?.next();
        let work = || Vec::from_iter(std::iter::from_fn(next).flat_map(|it| self.run_seed(it)));
        let outcomes: Vec<_> = thread::scope(|scope| {
            let threads = thread::available_parallelism().map_or(1, usize::from);
            let threads = Vec::from_iter((0..threads).map(|_| scope.spawn(work)));
            let ended = threads.into_iter().map(thread::ScopedJoinHandle::join);
            ended.collect::<Result<_, _>>()
        })
        .map_err(|_| anyhow::anyhow!("a seed has panicked"))?;
        let outcomes = outcomes.concat();
        print(&outcomes);
        let failed = outcomes.iter().filter(|it| it.failure.is_some()).count();
        anyhow::ensure!(failed == 0, "{failed} of {} events failed", outcomes.len());
        Ok(())
    }

    fn run_seed(&self, seed: u64) -> Vec<Outcome> {
        let mut ring = failover::Failover::new(seed, self.kademlia);
        print_since(self.since, ring.world_mut());
        let title = ring.to_string();
        let outcomes =
            ring.run(|name| self.only.is_empty() || self.only.iter().any(|it| it == name));
        for (before, outcome) in outcomes.iter().zip(outcomes.iter().skip(1)) {
            if let Some(failure) = &outcome.failure {
                println!(
                    "{title}: {} after {}: {failure}",
                    outcome.event, before.event
                );
            }
        }
        outcomes
    }
}

/// Prints all inputs and outputs of a world from a simulated second on.
pub(super) fn print_since(since: Option<f64>, world: &mut World) {
    if let Some(since) = since {
        world.watch(Box::new(move |line| {
            if line.at.as_secs_f64() >= since {
                println!("{line}");
            }
        }));
    }
}

/// Prints the worst figures of each kind of event.
fn print(outcomes: &[Outcome]) {
    let mut events = BTreeMap::<_, Vec<_>>::new();
    for outcome in outcomes {
        events.entry(outcome.event).or_default().push(outcome);
    }
    println!(
        "event         runs failed  wait ms  errors given up   frames      kB    steps  unknown ms"
    );
    for (event, outcomes) in events {
        let most = |of: fn(&Outcome) -> u64| outcomes.iter().map(|it| of(it)).max().unwrap_or(0);
        let wait = outcomes.iter().map(|it| it.longest_wait).max();
        println!(
            "{event:12} {:5} {:6} {:8} {:7} {:8} {:8} {:7} {:8} {:11}",
            outcomes.len(),
            outcomes.iter().filter(|it| it.failure.is_some()).count(),
            wait.unwrap_or(Duration::ZERO).as_millis(),
            most(|it| it.errors.len() as u64),
            most(|it| it.cost.live_given_up),
            most(|it| it.cost.frames),
            most(|it| it.cost.bytes / 1_000),
            most(|it| it.cost.steps),
            most(|it| it.longest_unknown_wait.as_millis() as u64),
        );
    }
}
