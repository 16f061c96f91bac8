//! `sim copies`: explores with `crate::copies` how hosts keep the copies of one slot.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{bail, ensure};
use clap::Args;

use crate::copies::explore::{Explored, Scope};
use crate::copies::plan::{Plan, REFUSE, SERVE};
use crate::copies::search::{Found, trial, trial_with_memberships, trial_with_ranks};
use crate::copies::triples::{Triple, explore_plans};

/// Explore how hosts keep the copies of one slot.
#[derive(Debug, Args)]
pub(super) struct Copies {
    /// Number of random walks with all kinds of faults, each without memberships, with them, and with ranks.
    #[arg(long, default_value_t = 100_000)]
    walks: u64,
    /// The first random walk.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Afterwards explore all triples of events breadth first, each up to so many states.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32))]
    states: u32,
    /// Explore only triples that begin with this, for example `write, crash`. The events are in the
    /// order write, retry, crash, join, leave, cut.
    #[arg(long, default_value = "")]
    events: String,
    /// The most timers that run out while the states of a triple are explored. Later, while
    /// everything is healed, there is no limit.
    #[arg(long, default_value_t = 0)]
    ticks: u8,
    /// Let news of broken links and of hosts in the ring come late.
    #[arg(long)]
    late_news: bool,
    /// Explore the triples in a ring with memberships, and with this value of `minority`.
    #[arg(long = "marks", value_parser = ["serve", "refuse"])]
    memberships: Option<String>,
    /// Take only the walks with ranks, and explore the triples with ranks. A retry is a read then.
    #[arg(long, conflicts_with = "memberships")]
    ranks: bool,
    /// Number of triples that are explored at the same time.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

impl Copies {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let all = [trial_with_ranks, trial, trial_with_memberships];
        let trials = if self.ranks { &all[..1] } else { &all };
        for seed in self.from..self.from + self.walks {
            if let Err(found) = trials.iter().try_for_each(|trial| trial(seed)) {
                bail!("random walk {seed}: {}", show(&found.shrink()));
            }
        }
        println!("{} random walks", self.walks);
        if self.states == 0 {
            return Ok(());
        }
        self.explore()
    }

    fn explore(&self) -> anyhow::Result<()> {
        let mut triples = Triple::all();
        triples.retain(|triple| triple.to_string().starts_with(&self.events));
        ensure!(
            !triples.is_empty(),
            "no triple begins with these events; --help tells their order"
        );
        let count = triples.len();
        let (complete, broken) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let began = Instant::now();
        println!(
            "{:24} {:>11} {:>9} {:>5} {:>7}",
            "events", "states", "healed", "depth", "elapsed"
        );
        let scope = Scope {
            states_max: self.states as usize,
            has_late_news: self.late_news,
        };
        let memberships = self
            .memberships
            .as_ref()
            .map(|it| if it == "serve" { SERVE } else { REFUSE });
        explore_plans(
            triples,
            |triple| match self.ranks {
                true => triple.ranked_plan(self.ticks),
                false => Plan {
                    memberships,
                    ..triple.plan(self.ticks)
                },
            },
            scope,
            self.threads,
            |triple, explored| match explored {
                Ok(explored) => {
                    complete.fetch_add(usize::from(explored.is_complete), Ordering::Relaxed);
                    println!("{:24} {}", triple.to_string(), row(&explored, began));
                }
                Err(found) => {
                    broken.fetch_add(1, Ordering::Relaxed);
                    println!("{triple}: {}", show(&found));
                }
            },
        );
        println!("{} of {count} triples are complete", complete.into_inner());
        let broken = broken.into_inner();
        ensure!(broken == 0, "{broken} triples break a property");
        Ok(())
    }
}

fn row(explored: &Explored, began: Instant) -> String {
    let Explored {
        states,
        healed,
        depth,
        is_complete,
    } = explored;
    let verdict = if *is_complete {
        "complete"
    } else {
        "NOT complete: ended by the limit"
    };
    let seconds = began.elapsed().as_secs();
    format!("{states:>11} {healed:>9} {depth:>5} {seconds:>5} s  {verdict}")
}

fn show(found: &Found) -> String {
    let steps = found.story().into_iter().map(|step| format!("\n  {step}"));
    format!("{}{}", found.why, steps.collect::<String>())
}
