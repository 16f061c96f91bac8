//! `sim changes`: a table of the work that each change of a ring takes.

use clap::Args;
use clap::builder::RangedU64ValueParser;

use super::failover::print_since;
use crate::nodes::failover::changes;

/// Count the work of a founding, of a kill with its return, and of restarts.
#[derive(Debug, Args)]
pub(super) struct Changes {
    /// Number of hosts.
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(3..=1_000))]
    hosts: usize,
    /// The seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Write a key into every slot after the founding.
    #[arg(long)]
    keys: bool,
    /// Let all hosts share one processor.
    #[arg(long)]
    one_processor: bool,
    /// Only these events after the founding.
    #[arg(long, value_parser = changes::Changes::EVENTS)]
    only: Vec<String>,
    /// Print all inputs and outputs from this simulated second on.
    #[arg(long)]
    since: Option<f64>,
}

impl Changes {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let changes = changes::Changes {
            seed: self.seed,
            hosts: self.hosts,
            has_keys: self.keys,
            shares_processor: self.one_processor,
        };
        let outcomes = changes.run_prepared(
            |world| print_since(self.since, world),
            |name| self.only.is_empty() || self.only.iter().any(|it| it == name),
        );
        println!(
            "event      seconds    steps messages   frames      kB  regroups  steps/turn  exchanges/turn  wait ms  waited s"
        );
        for outcome in &outcomes {
            let cost = outcome.cost;
            println!(
                "{:10} {:7.1} {:8} {:8} {:8} {:7} {:9} {:11} {:15} {:8} {:9.1}",
                outcome.event,
                outcome.time.as_secs_f64(),
                cost.steps,
                cost.messages,
                cost.frames,
                cost.bytes / 1_000,
                cost.group_changes,
                cost.turn_steps_max,
                cost.turn_exchanges_max,
                outcome.longest_wait.as_millis(),
                outcome.waited.as_secs_f64(),
            );
        }
        for outcome in outcomes {
            if let Some(failure) = outcome.failure {
                anyhow::bail!("{}: {failure}", outcome.event);
            }
        }
        Ok(())
    }
}
