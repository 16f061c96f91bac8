//! `sim many`: runs many seeds and reports the sums.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use anyhow::Context as _;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Map, Value, json};

use crate::nodes::campaign::{Campaign, Failure, Totals};
use crate::nodes::coverage::RarePath;
use crate::nodes::swarm::KADEMLIA_SEEDS;
use crate::nodes::tally::FaultKind;

/// Run many seeds and count what happened.
#[derive(Debug, Args)]
pub(super) struct Many {
    /// Number of seeds.
    seeds: u64,
    /// The first seed. docs/SIMULATOR.md lists the kinds of ring that have seeds of their own.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Route with Kademlia: this adds 1,000,000,000 to the seeds.
    #[arg(long)]
    kademlia: bool,
    /// Number of threads; one per CPU by default.
    #[arg(long)]
    threads: Option<usize>,
    /// Write the figures to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Fail when a kind of fault was injected less often than this, or when no seed hits some mark.
    #[arg(long)]
    faults_least: Option<u64>,
}

impl Many {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let threads = self.threads;
        let threads =
            threads.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
        let campaign = Campaign {
            from: self.from + u64::from(self.kademlia) * KADEMLIA_SEEDS,
            count: self.seeds,
            threads,
        };
        let bar = ProgressBar::new(self.seeds);
        let style = "{elapsed_precise} {wide_bar} {pos}/{len} seeds, {per_sec}, {eta} left, {msg}";
        bar.set_style(ProgressStyle::with_template(style)?);
        let told = AtomicUsize::new(0);
        let totals = campaign.run(|totals| {
            // Print a failure at once, even without a bar: the run may be stopped before its
            // report.
            let failed = totals.failures.len();
            if told.swap(failed, Ordering::Relaxed) < failed {
                let last = totals.failures.last().map(Failure::command);
                bar.suspend(|| eprintln!("failed: {}", last.unwrap_or_default()));
            }
            bar.set_position(totals.seeds);
            bar.set_message(format!("{} failed", totals.failures.len()));
        });
        bar.finish_and_clear();
        print(&totals);
        if let Some(file) = &self.json {
            write(file, &campaign, &totals)?;
        }
        self.judge(&totals)
    }

    fn judge(&self, totals: &Totals) -> anyhow::Result<()> {
        let failed = totals.failures.len();
        anyhow::ensure!(failed == 0, "{failed} of {} seeds failed", totals.seeds);
        let Some(least) = self.faults_least else {
            return Ok(());
        };
        let rare = FaultKind::ALL.into_iter();
        let rare: Vec<_> = rare
            .filter(|kind| totals.faults.of(*kind) < least)
            .collect();
        anyhow::ensure!(
            rare.is_empty(),
            "injected less than {least} times: {rare:?}"
        );
        let missed = RarePath::ALL.into_iter();
        let missed: Vec<_> = missed
            .filter(|path| totals.coverage.of(*path) == 0)
            .collect();
        anyhow::ensure!(missed.is_empty(), "no seed hits these marks: {missed:?}");
        Ok(())
    }
}

fn print(totals: &Totals) {
    println!(
        "{} seeds in {:.1} s, {:.1} a second; {} ran twice",
        totals.seeds,
        totals.elapsed.as_secs_f64(),
        totals.seeds_per_second(),
        totals.twice
    );
    println!(
        "{:.1} simulated hours, {:.0} times real time; {} events",
        totals.hours(),
        totals.speed(),
        totals.events
    );
    println!("{:?}", totals.history);
    println!("{}", totals.judged);
    println!("{}", totals.coverage.pipelines());
    println!("\nfaults");
    for kind in FaultKind::ALL {
        println!(
            "  {:<18} {:>12}",
            format!("{kind:?}"),
            totals.faults.of(kind)
        );
    }
    println!("\nmarks, in seeds");
    for path in RarePath::ALL {
        println!(
            "  {:<22} {:>8}",
            format!("{path:?}"),
            totals.coverage.of(path)
        );
    }
    for failure in &totals.failures {
        println!("\n{}\n  {}", failure.command(), failure.why);
    }
}

fn write(file: &Path, campaign: &Campaign, totals: &Totals) -> anyhow::Result<()> {
    let faults = FaultKind::ALL
        .into_iter()
        .map(|kind| (format!("{kind:?}"), json!(totals.faults.of(kind))));
    let coverage = RarePath::ALL
        .into_iter()
        .map(|path| (format!("{path:?}"), json!(totals.coverage.of(path))));
    let failures = totals.failures.iter().map(
        |failure| json!({ "seed": failure.seed, "why": failure.why, "command": failure.command() }),
    );
    let figures = json!({
        "from": campaign.from,
        "seeds": totals.seeds,
        "threads": campaign.threads,
        "ran_twice": totals.twice,
        "elapsed_s": totals.elapsed.as_secs_f64(),
        "seeds_per_s": totals.seeds_per_second(),
        "simulated_h": totals.hours(),
        "times_real_time": totals.speed(),
        "events": totals.events,
        "history": totals.history,
        "judged": totals.judged,
        "pipelines": totals.coverage.pipelines(),
        "faults": faults.collect::<Map<String, Value>>(),
        "marks_in_seeds": coverage.collect::<Map<String, Value>>(),
        "failures": failures.collect::<Vec<Value>>(),
    });
    let text = serde_json::to_string_pretty(&figures)? + "\n";
    fs::write(file, text).with_context(|| format!("writing {}", file.display()))
}
