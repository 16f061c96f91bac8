//! Runs `valkey-benchmark` as a client. Only this file knows its command line and its output.
//!
//! The program checks no values. It ends at the first error in a reply, except as a cluster client
//! and within the reply to EXEC. So the caller has to ask the servers for their errors.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use crate::process::{self, Program};
use crate::subjects::login::Login;

pub(crate) const PROGRAM: &str = "valkey-benchmark";

/// The options of one run.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Run {
    /// `host:port`. A cluster client learns the other nodes there.
    pub(crate) target: String,
    pub(crate) login: Login,
    pub(crate) is_cluster: bool,
    pub(crate) connections: u32,
    /// Requests that a connection sends together.
    pub(crate) depth: u32,
    pub(crate) keys: u64,
    pub(crate) value_bytes: u32,
    /// The commands of one request, each as its words.
    pub(crate) commands: Vec<Vec<String>>,
    pub(crate) end: End,
    pub(crate) core: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum End {
    /// After this time, rounded up to whole seconds.
    After(Duration),
    /// When the keys have had a request each.
    AllKeys,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Outcome {
    /// A sequence of commands counts as one request.
    pub(crate) requests: f64,
    pub(crate) seconds: f64,
    /// The median and the 99th percentile of the time until the first reply of a pipeline.
    pub(crate) latency_us: Option<[f64; 2]>,
}

/// The name and version of the program in `PATH`. The error says how to get one that is new enough.
pub(crate) fn version() -> Result<String> {
    ensure!(
        process::is_installed(PROGRAM),
        "{PROGRAM} is not on PATH: {REMEDY}"
    );
    let version = Program::new(PROGRAM).arg("--version").capture()?;
    let version = version.split(" (").next().unwrap_or_default().trim();
    let help = Program::new(PROGRAM).arg("--help").capture()?;
    ensure!(
        help.contains("--duration"),
        "{version} has no --duration: {REMEDY}"
    );
    Ok(version.to_owned())
}

impl Run {
    /// Runs the program, whose output stays in `folder`.
    pub(crate) fn carry_out(&self, folder: &Path) -> Result<Outcome> {
        std::fs::create_dir_all(folder)?;
        let mut process = self.program()?.spawn(folder, PROGRAM)?;
        process.finish(match self.end {
            End::After(length) => length + SLACK,
            End::AllKeys => SLACK,
        })?;
        let said = process.stdout() + &process.stderr();
        outcome(&said, self.commands.len())
    }

    fn program(&self) -> Result<Program> {
        let (host, port) = self
            .target
            .rsplit_once(':')
            .context("a target has a port")?;
        // A cluster client puts the tag of one random slot into all keys that it sends together.
        // Each slot has at least that many keys, so that a pipeline has no key twice.
        let (numbers, to_fill) = match self.is_cluster {
            true => {
                let numbers = self.keys.div_ceil(SLOTS).max(self.depth.into());
                (numbers, numbers * SLOTS * CLUSTER_FILLS)
            }
            false => (self.keys, self.keys),
        };
        // A synced log would take a fill without pipelines very slowly.
        let depth = match (self.end, self.is_cluster) {
            (End::After(_), _) => self.depth.into(),
            (End::AllKeys, true) => numbers,
            (End::AllKeys, false) => FILL_DEPTH,
        };
        let end = match self.end {
            End::After(length) => ("--duration", (length.as_secs_f64().ceil() as u64).max(1)),
            End::AllKeys => ("-n", to_fill),
        };
        let mut program = Program::new(PROGRAM)
            .args(["-h", host, "-p", port])
            .args(self.login.flags());
        for (flag, value) in [
            ("-c", self.connections.into()),
            ("-P", depth),
            ("-d", self.value_bytes.into()),
            ("-r", numbers),
            end,
        ] {
            program = program.arg(flag).arg(value.to_string());
        }
        let is_sequential = self.is_cluster || self.end == End::AllKeys;
        Ok(program
            .args(self.is_cluster.then_some("--cluster"))
            .args(is_sequential.then_some("--sequential"))
            .arg("--")
            .args(self.commands.join(&";".to_owned()))
            .on_core(self.core))
    }
}

/// Reads the output of a run whose requests have so many commands each.
fn outcome(said: &str, commands: usize) -> Result<Outcome> {
    let lines = || said.split(['\n', '\r']).map(str::trim);
    // After these two, a cluster client goes on and counts the reply.
    let is_error = |line: &&str| {
        line.starts_with("Error from server") || line.contains("slots configuration changed")
    };
    if let Some(line) = lines().find(is_error) {
        bail!("{PROGRAM} has got errors or redirections: {line}");
    }
    let figures = lines().find_map(|line| {
        let (replies, seconds) = line.split_once(" requests completed in ")?;
        let seconds = seconds.strip_suffix(" seconds")?;
        Some((replies.parse::<f64>().ok()?, seconds.parse().ok()?))
    });
    let (replies, seconds) = figures.with_context(|| format!("{PROGRAM} printed no result"))?;
    ensure!(replies > 0.0, "{PROGRAM} has got no answer");
    Ok(Outcome {
        requests: replies / commands as f64,
        seconds,
        latency_us: latency_us(said),
    })
}

/// The summary has a line of names, and below it a line of milliseconds.
fn latency_us(said: &str) -> Option<[f64; 2]> {
    let mut lines = said
        .split_once("latency summary (msec):")?
        .1
        .trim_start()
        .lines();
    let columns = lines
        .next()?
        .split_whitespace()
        .zip(lines.next()?.split_whitespace());
    let of = |name| {
        columns
            .clone()
            .find(|it| it.0 == name)?
            .1
            .parse::<f64>()
            .ok()
    };
    Some([of("p50")?, of("p99")?].map(|ms| (ms * 1e3).round()))
}

const REMEDY: &str = "install Valkey 9.1 or later, for example `valkey-server` from conda-forge";

const FILL_DEPTH: u64 = 16;
const SLOTS: u64 = 16_384;

/// Slots are drawn at random, and three draws for each reach 95 % of them.
const CLUSTER_FILLS: u64 = 3;

/// Time for a fill, and for the start and the end of a run.
const SLACK: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    fn run() -> Run {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect();
        Run {
            target: "127.0.0.1:7".to_owned(),
            login: Login::default(),
            is_cluster: false,
            connections: 1,
            depth: 16,
            keys: 500,
            value_bytes: 64,
            commands: vec![words("MULTI"), words("INCR a"), words("EXEC")],
            end: End::After(Duration::from_millis(1_200)),
            core: None,
        }
    }

    #[test]
    fn a_sequence_runs_for_whole_seconds() {
        assert_eq!(
            run().program().unwrap().line(),
            "valkey-benchmark -h 127.0.0.1 -p 7 -c 1 -P 16 -d 64 -r 500 --duration 2 \
             -- MULTI ; INCR a ; EXEC"
        );
    }

    #[test]
    fn a_fill_reaches_the_keys_of_a_server_or_of_all_slots() {
        for (is_cluster, flags) in [
            (false, " -r 500 -n 500 --sequential "),
            (true, " -r 16 -n 786432 --cluster --sequential "),
        ] {
            let end = End::AllKeys;
            let fill = Run {
                is_cluster,
                end,
                ..run()
            };
            let line = fill.program().unwrap().line();
            assert!(line.contains(flags), "{line}");
        }
    }

    const SAID: &str = "WARNING: Could not fetch server CONFIG\n \rMULTI: rps=12.0\r  \r\
                        ====== MULTI ======\n  1200 requests completed in 1.25 seconds\n";

    #[test]
    fn the_replies_to_a_sequence_are_one_request() {
        let Outcome {
            requests, seconds, ..
        } = outcome(SAID, 3).unwrap();
        assert_eq!((requests, seconds), (400.0, 1.25));
    }

    #[test]
    fn percentiles_are_found_by_the_names_of_their_columns() {
        let said = "  latency summary (msec):\n   avg  p50  p95  p99\n  0.3  0.287  0.5  1.015\n";
        assert_eq!(
            (latency_us(said), latency_us(SAID)),
            (Some([287.0, 1_015.0]), None)
        );
    }

    #[test]
    fn a_run_with_errors_or_without_answers_has_no_outcome() {
        for said in [
            format!("{SAID}Error from server 127.0.0.1:7: CLUSTERDOWN.\n"),
            format!("{SAID}WARNING: Cluster slots configuration changed, fetching new one...\n"),
            SAID.replace("1200", "0"),
            String::new(),
        ] {
            assert!(outcome(&said, 1).is_err(), "{said}");
        }
    }
}
