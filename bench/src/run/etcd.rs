//! `bench run etcd`: confirmed reads, local reads and synced writes of a ring of three, beside those
//! of three members of etcd.
//!
//! The load generator speaks no gRPC, so this scenario has a small client of its own for both sides.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use harness::machine;
use time::UtcDateTime;

use super::steps::Steps;
use super::{RunOptions, kept, work_folder};
use crate::binaries::Binaries;
use crate::measure::{Figures, Measure};
use crate::process::is_installed;
use crate::report;
use crate::report::result::{ResultFile, Rounds};
use crate::scenario::{Cell, Goal};
use crate::subjects::etcd::{self, Etcd};
use crate::subjects::ring::{Ring, RingOptions};
use crate::traffic::{Api, Operation, Shape, Traffic, Turn};

pub(crate) const NAME: &str = "etcd";

/// Returns the result and the folder that holds it.
pub(super) fn run(options: &RunOptions) -> Result<(ResultFile, PathBuf)> {
    ensure!(
        options.raw.is_none() && options.beside.is_none(),
        "{NAME} takes neither --raw nor --beside"
    );
    ensure!(
        is_installed(etcd::PROGRAM),
        "etcd is not on PATH: install it, for example from conda-forge"
    );
    let count = options.rounds.unwrap_or(ROUNDS);
    ensure!(count > 0, "--rounds must be at least 1");
    let length = options
        .seconds
        .map_or(Ok(TURN), Duration::try_from_secs_f64);
    let length = length.context("--seconds")?;
    let mut binaries = Binaries::ready()?;
    if let Some(build) = &options.build {
        binaries = binaries.with_build(build)?;
    }
    let (revision, parent) = (binaries.revision(), options.parent(&binaries));
    let started = UtcDateTime::now();
    let work = work_folder(&binaries, &parent, "etcd-")?;
    let rounds = match measure(&binaries, work.path(), count, length) {
        Ok(rounds) => rounds,
        Err(error) => return Err(error.context(kept(work))),
    };
    let result = ResultFile::new((NAME, ABOUT, &goals()?), options, started, revision, rounds)?;
    let date = started.date().to_string();
    let folder = result.revision.new_folder(&parent, &date, NAME)?;
    report::write(&result, &folder, &folder)?;
    Ok((result, folder))
}

fn measure(binaries: &Binaries, work: &Path, count: u32, length: Duration) -> Result<Rounds> {
    let mut rounds = Rounds::default();
    let steps = Steps::new(1 + u64::from(count) * 2 * loads().count() as u64);
    steps.next("start the servers, and write all keys");
    let (ring, mut confirmed) = start_ring(binaries, &work.join("confirmed"), "confirmed")?;
    let (local_ring, mut local) = start_ring(binaries, &work.join("local"), "local")?;
    let (_members, mut theirs) = start_etcd(&work.join(NAME))?;
    rounds.describe(&format!("{RING}: {}", ring.about()?));
    rounds.describe(&format!("{RING}, local reads: {}", local_ring.about()?));
    let (about, disk) = (Etcd::about()?, machine::file_system(work));
    rounds.describe(&format!("{NAME}: {about}, data on {disk}"));
    for round in 1..=count {
        for (load, operation, shape) in loads() {
            let ours = match operation {
                Operation::LocalRead => &mut local,
                Operation::Write | Operation::ConfirmedRead => &mut confirmed,
            };
            let mut subjects = [(RING, ours), (NAME, &mut theirs)];
            subjects.rotate_left(usize::from(round.is_multiple_of(2)));
            for (subject, traffic) in subjects {
                steps.next(format!("round {round}: {subject} at {load}"));
                let turn = traffic.turn(operation, shape, length);
                let turn = turn.with_context(|| format!("{subject} at {load}"))?;
                let (subject, load) = (subject.to_owned(), load.clone());
                rounds.add(&Cell { subject, load }, &figures(&turn));
            }
        }
    }
    ring.stop()?;
    local_ring.stop()?;
    Ok(rounds)
}

fn start_ring(binaries: &Binaries, folder: &Path, reads: &str) -> Result<(Ring, Traffic)> {
    // The segments have the default length of a node, not the short one of `chordite dev`.
    let settings = [
        ("fsync", "always"),
        ("segment_bytes", "32MiB"),
        ("reads", reads),
    ];
    let options = RingOptions {
        nodes: 3,
        shards: 1,
        settings: Vec::from(settings.map(|(key, value)| (key.to_owned(), value.to_owned()))),
        core: Some(SERVER_CORE),
        ..RingOptions::default()
    };
    let ring = Ring::start(binaries, folder, &options)?;
    let addresses = ring.nodes().iter().map(|node| node.resp.parse());
    let addresses = addresses.collect::<Result<_, _>>()?;
    let traffic = Traffic::fill(Api::Resp, addresses, ring.pids())?;
    Ok((ring, traffic))
}

fn start_etcd(folder: &Path) -> Result<(Etcd, Traffic)> {
    let etcd = Etcd::start(folder, Some(SERVER_CORE))?;
    let leader = etcd.leader()?;
    let members = etcd.members.iter();
    let (mut addresses, pids): (Vec<_>, _) =
        members.map(|it| (it.address, it.process.pid())).unzip();
    // A single connection goes to the leader, which is etcd's best case.
    addresses.swap(0, leader);
    let traffic = Traffic::fill(Api::Grpc, addresses, pids)?;
    Ok((etcd, traffic))
}

/// The loads of a round, with their names. Confirmed reads come between the writes and the local
/// reads: after them all members of etcd have the last values, so every read has one right answer.
fn loads() -> impl Iterator<Item = (String, Operation, Shape)> {
    let operations = [
        ("write", Operation::Write),
        ("confirmed-read", Operation::ConfirmedRead),
        ("local-read", Operation::LocalRead),
    ];
    operations.into_iter().flat_map(|(name, operation)| {
        [(1, 1), (48, 1), (48, 16)].map(|(connections, depth)| {
            let shape = Shape { connections, depth };
            (format!("{name}-{connections}x{depth}"), operation, shape)
        })
    })
}

fn figures(
    Turn {
        latencies_ns,
        elapsed,
        cpu,
    }: &Turn,
) -> Figures {
    let (requests, cpu_s) = (latencies_ns.len() as f64, cpu.as_secs_f64());
    let latency_us = |quantile| latencies_ns.value_at_quantile(quantile) as f64 / 1e3;
    let mut figures = Figures::from([
        (Measure::Rate, requests / elapsed.as_secs_f64()),
        (Measure::CpuPerRequest, cpu_s * 1e6 / requests),
        (
            Measure::ServerCpuShare,
            cpu_s * 100.0 / elapsed.as_secs_f64(),
        ),
        (Measure::P50, latency_us(0.5)),
        (Measure::P99, latency_us(0.99)),
    ]);
    figures.retain(|_, figure| figure.is_finite());
    figures
}

/// Our figures over those of etcd. Only the rates have bounds.
pub(crate) fn goals() -> Result<Vec<Goal>> {
    let mut goals = Vec::new();
    for ((load, ..), rate_min) in loads().zip(RATES_MIN.as_flattened()) {
        let of_rate = format!("at_least = {rate_min}");
        for (measure, bound) in [
            ("rate", &*of_rate),
            ("cpu_per_request", ""),
            ("p50", ""),
            ("p99", ""),
        ] {
            goals.push(toml::from_str(&format!(
                "name = '{load}: {measure}, over etcd'\nmeasure = '{measure}'\n\
                 of = '{RING}/{load}'\nover = '{NAME}/{load}'\n{bound}"
            ))?);
        }
    }
    Ok(goals)
}

/// The least rates over those of etcd, in the order of [`loads`]. They are two thirds of the measured
/// ones, because ratios to another program differ by a third between machines.
const RATES_MIN: [[f64; 3]; 3] = [[1.5, 3.3, 9.0], [1.8, 4.9, 24.0], [1.8, 6.3, 34.0]];

const RING: &str = "chordite";
const SERVER_CORE: usize = 0;
const ROUNDS: u32 = 5;
const TURN: Duration = Duration::from_secs(1);

const ABOUT: &str = "A ring of three with the settings of `chordite init`, beside three members of \
    etcd through gRPC. Both sync each write on a majority. All servers share one core, and only the \
    ring has TLS between them. A load is named after its connections, which are spread over the \
    servers, and the requests that each sends together. A single connection goes to the leader of \
    etcd. A local read of the ring still goes to the owner; any member of etcd answers it alone.";
