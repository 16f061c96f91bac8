//! `bench smoke`: checks the whole system in less than 20 seconds.
//!
//! Five nodes run over mutual TLS. The checks are: puts and gets through every node with every
//! value verified, hop counts over the native API, the ring's invariant, and a graceful stop. The
//! command fails if any check fails.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::usage::Cpu;
use time::UtcDateTime;

use crate::binaries::Binaries;
use crate::generator::{Language, Run};
use crate::measure;
use crate::report;
use crate::report::result::{ResultFile, Rounds};
use crate::run::span::Span;
use crate::run::steps::Steps;
use crate::run::{RunOptions, kept, work_folder};
use crate::scenario::{Cell, Confirm, Distribution};
use crate::subjects::ring::{Ring, RingOptions};

/// Runs all checks. `out` is the parent of the result folder, which is returned.
pub fn run(out: Option<&Path>, command: String) -> Result<PathBuf> {
    let binaries = Binaries::ready()?;
    let revision = binaries.revision();
    let started = UtcDateTime::now();
    let parent = match out {
        Some(parent) => parent.to_owned(),
        None => binaries.results(),
    };
    let work = work_folder(&binaries, &parent, "smoke-")?;
    let folder = revision.new_folder(&parent, &started.date().to_string(), "smoke")?;
    let start = Instant::now();
    let rounds = match everything(&binaries, work.path(), &folder) {
        Ok(rounds) => rounds,
        Err(error) => return Err(error.context(kept(work))),
    };
    println!("\n{}", duration_line(start.elapsed()));
    let options = RunOptions {
        command,
        ..RunOptions::default()
    };
    let mut result = ResultFile::new(("smoke", ABOUT, &[]), &options, started, revision, rounds)?;
    report::histograms::keep(&mut result, |cell| vec![folder.join(&cell.load)], &folder)?;
    report::write(&result, &folder, &folder)?;
    Ok(folder)
}

fn everything(binaries: &Binaries, work: &Path, folder: &Path) -> Result<Rounds> {
    let steps = Steps::new(5);
    let mut rounds = Rounds::default();
    steps.next(format!("start a ring of {NODES} nodes"));
    let options = RingOptions {
        nodes: NODES,
        shards: 1,
        ..RingOptions::default()
    };
    let ring = Ring::start(binaries, work, &options)?;
    rounds.describe(&format!("ring: {}", ring.about()?));

    for (load, what) in [
        (
            Load::Dht,
            "DHT API: puts and gets through every node, every value checked",
        ),
        (
            Load::Native,
            "native API over mutual TLS: puts, gets, lookups and their hops",
        ),
    ] {
        steps.next(what);
        let (run, files) = (run_of(&ring, load), folder.join(load.name()));
        let read = || Ok(Cpu::of_all(&ring.pids())?);
        let (outcome, span) = Span::of(&run, &binaries.loadgen, &files, read).context(what)?;
        let cpu = read()?.since(&span.first).mul_f64(span.share());
        steps.print(&format!(
            "\n{what}\n$ {}\n{}",
            outcome.command, outcome.table
        ));
        outcome.faultless().context(what)?;
        let figures = measure::of_requests(&outcome.summary, cpu, 0.0);
        let cell = Cell::try_from(format!("ring/{}", load.name()));
        rounds.add(&cell.map_err(anyhow::Error::msg)?, &figures);
    }

    steps.next("check the invariant of the ring");
    let verdict = ring.check().context("the check of the invariant")?;
    steps.print(&format!("\nring --check\n{verdict}"));
    steps.next("stop all nodes");
    ring.stop().context("the graceful stop")?;
    Ok(rounds)
}

/// Tells how long the checks took. Slow checks cause a warning and not a failure: on a machine with
/// other work, such as a CI server, the time says little about the nodes.
fn duration_line(took: Duration) -> String {
    let line = format!("all checks took {:.1} s", took.as_secs_f64());
    if took <= LENGTH_MAX {
        return line;
    }
    let limit = LENGTH_MAX.as_secs();
    format!(
        "{line}\nWARNING: on an idle machine they take less than {limit} s. Repeat them while no \
         other program runs. If they are as slow again, the nodes have become slower."
    )
}

#[derive(Clone, Copy)]
enum Load {
    Dht,
    Native,
}

impl Load {
    fn name(self) -> &'static str {
        match self {
            Self::Dht => "dht",
            Self::Native => "native",
        }
    }
}

fn run_of(ring: &Ring, load: Load) -> Run {
    let nodes = ring.nodes().iter();
    let (targets, language, lookups) = match load {
        Load::Dht => (
            nodes.map(|node| node.api.clone()).collect(),
            Language::Dht,
            None,
        ),
        Load::Native => (
            nodes.map(|node| node.p2p.clone()).collect(),
            Language::Native(ring.identity()),
            Some((0.2, "recursive".to_owned())),
        ),
    };
    Run {
        targets,
        language,
        password: None,
        is_direct: false,
        connections: u32::from(NODES) * 2,
        depth: 4,
        threads: 1,
        keys: 2_000,
        distribution: Distribution::Uniform,
        seed: 1,
        data_seed: 1,
        value_bytes: 64,
        puts: 0.2,
        is_incr: false,
        confirm: Confirm::Each,
        lookups,
        rate: None,
        preload: true,
        length: LOAD_LENGTH,
        warmup: Duration::from_millis(500),
        core: None,
    }
}

const ABOUT: &str = "Five nodes, puts and gets through every one of them, hop counts.";
const NODES: u16 = 5;
const LOAD_LENGTH: Duration = Duration::from_secs(5);

/// The longest time that all checks take on an idle machine with two cores, without the build.
const LENGTH_MAX: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_run_has_a_warning() {
        let line = |seconds| duration_line(Duration::from_secs_f64(seconds));
        assert_eq!(line(13.14), "all checks took 13.1 s");
        let long = line(20.5);
        assert!(
            long.starts_with(
                "all checks took 20.5 s\nWARNING: on an idle machine they take less than 20 s"
            ),
            "{long}"
        );
    }
}
