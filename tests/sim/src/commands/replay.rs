//! `sim replay`: reads the summary of a run of `loadgen churn`, and prints the hops of the same run
//! in the simulator as JSON.

use std::io::{self, Read as _};

use anyhow::{Context as _, Result};
use clap::Args;
use reporting::Summary;

use crate::replay;

/// Repeat a run of `loadgen churn`, whose summary.json is the standard input.
#[derive(Debug, Args)]
pub(super) struct Replay {
    /// Seed of the delays, and of the positions that are looked up
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Replay {
    pub(super) fn run(self) -> Result<()> {
        let source = io::stdin().lock().take(input::STORED_BYTES_MAX);
        let summary: Summary = serde_json::from_reader(source).with_context(|| {
            let mib = input::STORED_BYTES_MAX >> 20;
            format!("the standard input is no summary of at most {mib} MiB")
        })?;
        let hops = replay::hops(&summary, self.seed)?;
        println!("{}", serde_json::to_string_pretty(&hops)?);
        Ok(())
    }
}
