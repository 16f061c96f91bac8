//! `sim planted`: counts the seeds until each planted bug is found.

use std::fs;
use std::panic;
use std::path::PathBuf;
use std::thread;

use anyhow::Context as _;
use clap::Args;
use proto::planted::Bug;
use serde_json::json;

use crate::copies::cases::CASES;
use crate::copies::read_stories;
use crate::copies::shortcuts::STORIES;
use crate::nodes::pipelines::stories;
use crate::nodes::{filling, founding, mounts, visits};
use crate::planted::{Hunted, Hunts, expose};

/// Count the seeds until each planted bug is found.
#[derive(Debug, Args)]
pub(super) struct Planted {
    /// Hunt only for bugs whose name contains this text. `shortcuts` selects those of ranks, reads, pipelines, the founding and full rings.
    #[arg(default_value = "")]
    filter: String,
    /// Number of hunts for each bug.
    #[arg(long, default_value_t = 5)]
    hunts: u64,
    /// Most seeds of one hunt.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1_000_000)]
    from: u64,
    /// Number of threads; one per CPU by default.
    #[arg(long)]
    threads: Option<usize>,
    /// Write the figures to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
}

impl Planted {
    pub(super) fn run(self) -> anyhow::Result<()> {
        self.expose_shortcuts()?;
        let threads = self.threads;
        let threads =
            threads.unwrap_or_else(|| thread::available_parallelism().map_or(1, usize::from));
        let meant = |bug: &Bug| format!("{bug:?}").contains(&self.filter);
        let all = Bug::OF_LOG.into_iter().chain(Bug::OF_NODES);
        let all = all.chain(Bug::OF_COPIES).chain(CASES.map(|(bug, _)| bug));
        let hunts = Hunts {
            bugs: all.filter(meant).collect(),
            from: self.from,
            hunts: self.hunts,
            seeds_max: self.seeds,
            threads,
        };
        // A planted bug may cause a panic. The table reports it, so do not print it as well.
        panic::set_hook(Box::new(|_| {}));
        let hunted = hunts.run(|hunted| eprintln!("{}", line(hunted)));
        let _ = panic::take_hook();
        println!(
            "seeds until a planted bug is found, {} hunts each",
            self.hunts
        );
        for hunted in &hunted {
            println!("{}", line(hunted));
            if let Some((seed, why)) = &hunted.found {
                println!(
                    "    seed {seed}: {}",
                    why.lines().next().unwrap_or_default()
                );
            }
        }
        if let Some(file) = &self.json {
            let rows: Vec<_> = hunted.iter().map(row).collect();
            let text = serde_json::to_string_pretty(&rows)? + "\n";
            fs::write(file, text).with_context(|| format!("writing {}", file.display()))?;
        }
        let lost = hunted.iter().filter(|hunted| hunted.longest().is_none());
        let lost: Vec<_> = lost.map(|hunted| hunted.bug).collect();
        anyhow::ensure!(lost.is_empty(), "not found in every hunt: {lost:?}");
        Ok(())
    }

    /// Each shortcut has a story instead of seeds.
    fn expose_shortcuts(&self) -> anyhow::Result<()> {
        let mut missed = Vec::new();
        for (shortcut, story) in STORIES
            .into_iter()
            .chain(read_stories::STORIES)
            .chain(stories::STORIES)
            .chain(visits::STORIES)
            .chain(founding::STORIES)
            .chain(filling::STORIES)
            .chain(mounts::STORIES)
        {
            let name = format!("{shortcut:?}");
            if name.contains(&self.filter) || self.filter == "shortcuts" {
                match expose(shortcut, story) {
                    Some(why) => println!("{name:<22} {why}"),
                    None => missed.push(shortcut),
                }
            }
        }
        anyhow::ensure!(missed.is_empty(), "not found by their stories: {missed:?}");
        Ok(())
    }
}

fn line(hunted: &Hunted) -> String {
    let shown = |seeds: Option<u64>| seeds.map_or("-".to_owned(), |seeds| seeds.to_string());
    let all: Vec<String> = hunted.seeds.iter().copied().map(shown).collect();
    format!(
        "{:<22} median {:>5}, longest {:>5} ({})",
        format!("{:?}", hunted.bug),
        shown(hunted.median()),
        shown(hunted.longest()),
        all.join(" ")
    )
}

fn row(hunted: &Hunted) -> serde_json::Value {
    let found = hunted.found.as_ref();
    json!({
        "bug": format!("{:?}", hunted.bug),
        "median_seeds": hunted.median(),
        "longest_seeds": hunted.longest(),
        "seeds": hunted.seeds,
        "first_seed": found.map(|(seed, _)| seed),
        "first_failure": found.map(|(_, why)| why.lines().next().unwrap_or_default()),
    })
}
