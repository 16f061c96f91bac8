//! Runs one turn: one subject at one load for a few seconds.
//!
//! The counters of the servers are read when the warm-up ends, and when the generator has ended.
//! Without a warm-up, connecting counts as well, for every subject alike.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use reporting::Summary;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::binaries::Binaries;
use crate::floors::disk::DiskOutcome;
use crate::floors::minimal_client;
use crate::generator::Run;
use crate::measure::{self, Figures, Measure};
use crate::process::Program;
use crate::run::forecast::Forecast;
use crate::run::log_watch::{LogCounters, watch_space};
use crate::run::span::Span;
use crate::run::stall::StallWatch;
use crate::run::watch::Watch;
use crate::scenario::{GeneratorKind, Load, LoadKind, Scenario};
use crate::subjects::subject::{CpuTime, Running};

mod churn;
mod flooded;
mod overloaded;
mod replaced;
mod restarted;

/// The inputs that all turns of a scenario share.
#[derive(Debug)]
pub(crate) struct Turns<'a> {
    pub binaries: &'a Binaries,
    pub scenario: &'a Scenario,
}

/// The result of a turn.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Findings {
    pub figures: Figures,
    /// Reasons not to trust the figures, for instance that the generator limited an open loop.
    pub limits: Vec<String>,
}

impl Findings {
    /// Adds a note if the machine stood still for a share of the turn that matters.
    pub(super) fn note_stalls(&mut self, share: f64) {
        if share >= STALLED_MIN {
            let stalled = share * 100.0;
            let reason = format!("the whole machine stood still for {stalled:.0} % of the time");
            self.limits.push(reason);
        }
    }
}

impl From<Figures> for Findings {
    fn from(figures: Figures) -> Self {
        Self {
            figures,
            limits: Vec::new(),
        }
    }
}

impl Turns<'_> {
    /// Lets `running` take its turn at `load`. The generator's files go to `folder`. Fails if a
    /// value is wrong or a request is not answered.
    pub(crate) fn take(
        &self,
        running: &mut Running,
        load: &Load,
        given: Given,
        folder: &Path,
    ) -> Result<Findings> {
        let stalls = StallWatch::start();
        let mut findings = self.measure(running, load, given, folder)?;
        findings.note_stalls(stalls.share());
        Ok(findings)
    }

    fn measure(
        &self,
        running: &mut Running,
        load: &Load,
        given: Given,
        folder: &Path,
    ) -> Result<Findings> {
        let figures = match (load.kind, load.generator) {
            (LoadKind::Idle, _) => self.idle(running)?,
            (LoadKind::Fill, _) => self.fill(running, load, folder)?,
            (LoadKind::Restart, _) if running.admins().len() > 1 => {
                return restarted::take(running, load, given);
            }
            (LoadKind::Restart, _) => self.restart(running, load, folder)?,
            (LoadKind::Disk, _) => self.disk(running, load, given, folder)?,
            (LoadKind::Churn, _) => self.churn(running, load, given, folder)?,
            (LoadKind::Replace, _) => self.replaced(running, load, given, folder)?,
            (LoadKind::Overload, _) => self.overloaded(running, load, given, folder)?,
            (LoadKind::Requests, GeneratorKind::Minimal) => self.minimal(running, load, folder)?,
            (LoadKind::Requests, GeneratorKind::Loadgen) => match load.flood {
                Some(kind) => self.flooded(running, load, kind, given, folder)?,
                None => return self.requests(running, load, given, folder),
            },
        };
        Ok(figures.into())
    }

    /// Writes every key of `load` once, so that reads in later turns find them.
    pub(crate) fn preload(&self, running: &Running, load: &Load, folder: &Path) -> Result<()> {
        let mut run = self.run(running, load, Given::default())?;
        run.preload = true;
        run.warmup = Duration::ZERO;
        run.lookups = None;
        // A preload has to be a run. A short time instead of one request would fail if the machine stood still.
        run.length = Duration::ZERO;
        run.carry_out(&self.binaries.loadgen, folder)?.faultless()?;
        Ok(())
    }

    fn requests(
        &self,
        running: &Running,
        load: &Load,
        given: Given,
        folder: &Path,
    ) -> Result<Findings> {
        let run = self.run(running, load, given)?;
        let forecast = self.forecast(running, load, folder)?;
        let watch = load.watch.then(|| watch_space(running.admins()));
        let read = || Counters::read(running);
        let (outcome, span) = Span::of(&run, &self.binaries.loadgen, folder, read)?;
        // The time in which the nodes show their metrics is no cost of the load.
        let cpu = running.cpu_time()?;
        let last = Counters { cpu, ..read()? };
        outcome.faultless()?;
        let mut figures = last.figures_since(&span, &outcome.summary);
        figures.extend(
            forecast
                .into_iter()
                .flat_map(|it| it.figures(&outcome.summary)),
        );
        let ratio = watch.map(Watch::stop).transpose()?.flatten();
        figures.extend(ratio.map(|ratio| (Measure::SpaceRatio, ratio)));
        let mut limits = limits(&outcome.summary, given.rate.is_some());
        limits.extend(span.note());
        Ok(Findings { figures, limits })
    }

    /// If the load asks for it: waits until the ring has settled and returns the prediction for it.
    fn forecast(&self, running: &Running, load: &Load, folder: &Path) -> Result<Option<Forecast>> {
        if !load.forecast {
            return Ok(None);
        }
        let ring = running.ring().context("only a ring has hops to predict")?;
        let forecast = Forecast::of(self.binaries, ring)?;
        forecast.await_settled(ring)?;
        fs::create_dir_all(folder)?;
        fs::write(
            folder.join(FORECAST_FILE),
            serde_json::to_vec_pretty(&forecast)?,
        )?;
        Ok(Some(forecast))
    }

    fn run(&self, running: &Running, load: &Load, given: Given) -> Result<Run> {
        let (targets, language) = running.targets(load.protocol, load.through)?;
        Ok(Run {
            targets,
            language,
            password: running.password().map(str::to_owned),
            is_direct: running.needs_slots(load.through),
            connections: load.connections,
            depth: load.depth,
            threads: load.threads,
            keys: load.keys,
            distribution: load.distribution,
            // Every turn needs a new seed. With the same one, keys would get the same write numbers
            // again, and an outdated value from an earlier turn would go unnoticed.
            seed: given.turn,
            // Each length has its own keys, so that no load replaces another one's values.
            data_seed: load.value_bytes.into(),
            value_bytes: load.value_bytes,
            puts: load.puts,
            is_incr: load.incr,
            confirm: load.confirm,
            lookups: (load.lookups > 0.0).then(|| (load.lookups, load.lookup_mode.clone())),
            rate: given.rate,
            preload: false,
            length: self.length(),
            warmup: Duration::from_secs_f64(load.warmup),
            core: self.scenario.generator_core,
        })
    }

    fn idle(&self, running: &Running) -> Result<Figures> {
        let (before, start) = (running.cpu()?, Instant::now());
        std::thread::sleep(self.length());
        let cpu = running.cpu()?.since(&before);
        Ok(measure::of_idle(cpu, start.elapsed()))
    }

    fn fill(&self, running: &Running, load: &Load, folder: &Path) -> Result<Figures> {
        let account = || running.metric(ACCOUNTED_METRIC);
        let (before, accounted_before) = (running.resident()?, account()?);
        self.preload(running, load, folder)?;
        let resident = running.resident()?.saturating_sub(before) as f64;
        let accounted = account()?.map(|bytes| bytes - accounted_before.unwrap_or(0.0));
        if let Some(records) = running.metric(RECORDS_METRIC)? {
            ensure!(
                records == load.keys as f64,
                "{records} records after a fill of {}",
                load.keys
            );
        }
        Ok(measure::of_fill(
            load.keys,
            load.value_bytes,
            resident,
            accounted,
        ))
    }

    /// Kills the node, starts it again and reads its records back.
    fn restart(&self, running: &mut Running, load: &Load, folder: &Path) -> Result<Figures> {
        let start = running.restart()?;
        let records = running.metric(RECORDS_METRIC)?.unwrap_or(0.0);
        ensure!(
            records == load.keys as f64,
            "{records} records after a restart with {}",
            load.keys
        );
        let mut reads = self.run(running, load, Given::default())?;
        (reads.puts, reads.lookups) = (0.0, None);
        let read = reads.carry_out(&self.binaries.loadgen, folder)?;
        read.faultless()?;
        let told = |name| running.metric(name);
        let seconds =
            told(RECOVERY_SECONDS_METRIC)?.context("the node reports no recovery_seconds")?;
        let replayed =
            told(RECOVERY_RECORDS_METRIC)?.context("the node reports no recovery_records")?;
        let bytes = told(RECOVERY_BYTES_METRIC)?.context("the node reports no recovery_bytes")?;
        let recovery = Duration::from_secs_f64(seconds);
        Ok(measure::of_restart(start, recovery, replayed, bytes))
    }

    fn disk(&self, running: &Running, load: &Load, given: Given, folder: &Path) -> Result<Figures> {
        fs::create_dir_all(folder)?;
        let batch = given.batch.context("the load has no batch size")?;
        let segments = running.segments().context("the subject is not the disk")?;
        let program = Program::new(&self.binaries.bench)
            .args(["disk", "--folder"])
            .arg(segments)
            .args(["--batch-records", &batch.to_string()])
            .args(["--record-bytes", &record_bytes(load).to_string()])
            .args(["--in-flight", &load.in_flight.to_string()])
            .args(["--seconds", &self.scenario.seconds.to_string()])
            .on_core(self.scenario.server_core);
        let outcome: DiskOutcome = self.program(&program, "disk", folder)?;
        Ok(measure::of_disk(&outcome))
    }

    /// Runs a program of this executable that prints its result as JSON.
    fn program<T: DeserializeOwned + Serialize>(
        &self,
        program: &Program,
        name: &str,
        folder: &Path,
    ) -> Result<T> {
        let mut process = program.spawn(folder, name)?;
        process.finish(self.length() + SLACK)?;
        let outcome: T = serde_json::from_str(&process.stdout())?;
        process.discard_output();
        let file = folder.join(format!("{name}.json"));
        fs::write(file, serde_json::to_vec(&outcome)?)?;
        Ok(outcome)
    }

    fn minimal(&self, running: &Running, load: &Load, folder: &Path) -> Result<Figures> {
        fs::create_dir_all(folder)?;
        let (targets, _) = running.targets(load.protocol, load.through)?;
        let target = targets.first().context("no target")?;
        let before = running.cpu()?;
        let program = Program::new(&self.binaries.bench)
            .args(["minimal-client", "--target", target])
            .args(["--connections", &load.connections.to_string()])
            .args(["--depth", &load.depth.to_string()])
            .args(["--frame-bytes", &load.value_bytes.to_string()])
            .args(["--seconds", &self.scenario.seconds.to_string()])
            .on_core(self.scenario.generator_core);
        let outcome: minimal_client::Outcome = self.program(&program, "minimal", folder)?;
        let cpu = running.cpu()?.since(&before);
        let requests = outcome.completed as f64;
        Ok(Figures::from([
            (Measure::CpuPerRequest, cpu.as_secs_f64() * 1e6 / requests),
            (Measure::Rate, requests / outcome.wall_s),
            (Measure::GeneratorCpuPerRequest, outcome.cpu_per_request_us),
        ]))
    }

    fn length(&self) -> Duration {
        Duration::from_secs_f64(self.scenario.seconds)
    }
}

/// Inputs that depend on the turns before this one.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Given {
    /// Number of the turn within the scenario.
    pub turn: u64,
    /// Requests a second of an open loop.
    pub rate: Option<f64>,
    /// Records in a batch of the disk program.
    pub batch: Option<u32>,
}

/// The counters of a subject's servers at one moment.
struct Counters {
    log: Option<LogCounters>,
    refused: f64,
    cpu: CpuTime,
}

impl Counters {
    fn read(running: &Running) -> Result<Self> {
        Ok(Self {
            log: LogCounters::read(&running.admins())?,
            refused: running.metric(REFUSED_METRIC)?.unwrap_or(0.0),
            cpu: running.cpu_time_so_far()?,
        })
    }

    /// The figures of the measured part of a run, after which these counters were read.
    fn figures_since(&self, span: &Span<Self>, summary: &Summary) -> Figures {
        let cpu = self.cpu.since(&span.first.cpu).mul_f64(span.share());
        let refused = (self.refused - span.first.refused) * span.share();
        let mut figures = measure::of_requests(summary, cpu, refused);
        if let (Some(first), Some(last)) = (span.first.log, self.log) {
            figures.extend(last.figures_since(&first, span.seconds()));
        }
        figures
    }
}

/// Bytes that a put of this load takes in the log.
fn record_bytes(load: &Load) -> u32 {
    (PUT_HEAD_BYTES + load.value_bytes).next_multiple_of(8)
}

/// The reasons why the generator limited an open loop. A closed loop is meant to keep the generator
/// busy, so it has none.
fn limits(summary: &Summary, is_open: bool) -> Vec<String> {
    if is_open {
        summary.bottleneck.reasons.clone()
    } else {
        Vec::new()
    }
}

const SLACK: Duration = Duration::from_secs(30);

/// The least share of a turn that is worth a note if the machine stood still.
const STALLED_MIN: f64 = 0.01;

/// Holds the prediction for a turn, beside the generator's files.
const FORECAST_FILE: &str = "forecast.json";

/// Bytes that a put takes in the log beside its value: header, version, expiry and key.
const PUT_HEAD_BYTES: u32 = 80;

/// PUTs that the node refused. The DHT API has no answer to report them.
const REFUSED_METRIC: &str = "chordite_api_failed_puts_total";

/// Duration of the last recovery, and how much it read.
const RECOVERY_SECONDS_METRIC: &str = "chordite_recovery_seconds";
const RECOVERY_RECORDS_METRIC: &str = "chordite_recovery_records_total";
const RECOVERY_BYTES_METRIC: &str = "chordite_recovery_read_bytes_total";

/// Memory of the store by the node's own accounting, in bytes.
const ACCOUNTED_METRIC: &str = "chordite_store_used_bytes";

/// Number of records in the store.
const RECORDS_METRIC: &str = "chordite_store_records";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_176_bytes_is_a_record_of_256() {
        let record = |value_bytes| {
            let load = format!("name = \"x\"\nvalue_bytes = {value_bytes}");
            record_bytes(&toml::from_str(&load).unwrap())
        };
        assert_eq!((record(176), record(169), record(1)), (256, 256, 88));
    }

    /// A run once divided the processor time of its warm-up by the requests after it.
    #[test]
    fn the_warm_up_is_part_of_no_figure() {
        let mut summary = Summary {
            started_unix_ms: 100_000,
            wall_s: 1.0,
            protocol: "dht".to_owned(),
            ..Summary::default()
        };
        (summary.workload.warmup_s, summary.workload.put_ratio) = (0.5, 1.0);
        summary.counts.completed = 1_000;
        // From 99.5 s to 101 s, each millisecond has a request. Of ten, one is refused and one
        // ends a batch, and together they take 900 µs.
        let counters = |at_ms: u64| {
            let tens = (at_ms.clamp(99_500, 101_000) - 99_500) / 10;
            Counters {
                log: Some(LogCounters::of_batches(tens as f64)),
                refused: tens as f64,
                cpu: CpuTime::of_children(Duration::from_micros(900 * tens)),
            }
        };
        for read_ms in [99_000, 99_950, 100_000, 100_200] {
            let span = Span::since(counters(read_ms), Duration::from_millis(read_ms), &summary);
            let figures = counters(101_300).figures_since(&span, &summary);
            for (measure, right) in [
                (Measure::CpuPerRequest, 100.0),
                (Measure::RequestsPerCpuSecond, 10_000.0),
                (Measure::Rate, 900.0),
                (Measure::RefusedShare, 10.0),
                (Measure::Commits, 100.0),
            ] {
                let figure = figures[&measure];
                let is_right = (figure / right - 1.0).abs() < 1e-6;
                assert!(is_right, "{measure:?} is {figure} from {read_ms} ms on");
            }
        }
    }

    #[test]
    fn only_an_open_loop_carries_the_verdict() {
        let mut summary = Summary::default();
        summary.bottleneck.limited = true;
        summary.bottleneck.reasons.push("late".to_owned());
        assert_eq!(limits(&summary, true), ["late"]);
        assert!(limits(&summary, false).is_empty());
    }
}
