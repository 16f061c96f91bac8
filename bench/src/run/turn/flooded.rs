//! A turn during a flood: measures how the nodes serve a calm client meanwhile, and how soon they
//! recover afterwards.
//!
//! Errors do not end such a turn. They are counted, and goals judge their number.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use reporting::Summary;

use super::{Given, Turns};
use crate::deadline;
use crate::flood::{self, Outcome};
use crate::measure::{self, Figures, Measure};
use crate::process::Program;
use crate::scenario::Load;
use crate::subjects::subject::Running;

impl Turns<'_> {
    /// Runs the client of `load` while a flood of `kind` attacks the same nodes.
    pub(super) fn flooded(
        &self,
        running: &Running,
        load: &Load,
        kind: flood::Kind,
        given: Given,
        folder: &Path,
    ) -> Result<Figures> {
        fs::create_dir_all(folder)?;
        let before = Use::of(running)?;
        let ring = running.ring().context("only a ring can be flooded")?;
        // Choose the targets now: during the flood the nodes may not tell which of them owns the
        // least.
        let run = self.run(running, load, given)?;
        let length = run.warmup + self.length() + FLOOD_AHEAD;
        let mut flood = Program::new(&self.binaries.bench)
            .args(["flood", kind.name(), "--target"])
            .arg(running.flood_targets(kind, load.through)?.join(","))
            .args(["--seconds", &length.as_secs_f64().to_string()])
            .arg("--identity")
            .arg(ring.identity())
            .on_core(self.scenario.generator_core);
        if let Some(connections) = load.flood_connections {
            flood = flood.args(["--connections", &connections.to_string()]);
        }
        let mut flood = flood.spawn(folder, "flood")?;
        flood.wait_for("`ready`", FLOOD_WITHIN, |said| {
            said.starts_with("ready").then_some(())
        })?;
        let start = Instant::now();
        // A client that fails, or that ends only after the flood, counts as unanswered.
        let summary = match run.carry_out(&self.binaries.loadgen, folder) {
            Ok(outcome) if start.elapsed() < length => outcome.summary,
            _ => Summary::default(),
        };
        let gained = Use::of(running)?.resident.saturating_sub(before.resident);
        flood.finish(length + FLOOD_WITHIN)?;
        let said = flood.stdout();
        let outcome: Outcome = serde_json::from_str(said.lines().last().unwrap_or_default())?;
        flood.discard_output();
        let mut figures = of_calm(&summary);
        figures.extend([
            (Measure::FloodAbsent, outcome.absent as f64),
            (Measure::FloodMemory, gained as f64 / MIB),
            (
                Measure::SettleSeconds,
                settle(running, &before).as_secs_f64(),
            ),
        ]);
        Ok(figures)
    }
}

/// Resources that the processes of a subject use.
struct Use {
    resident: u64,
    descriptors: usize,
}

impl Use {
    fn of(running: &Running) -> Result<Self> {
        Ok(Self {
            resident: running.resident()?,
            descriptors: running.descriptors()?,
        })
    }
}

fn of_calm(summary: &Summary) -> Figures {
    let counts = &summary.counts;
    let errors: u64 = summary.errors.iter().map(|error| error.count).sum();
    let faults = counts.wrong + counts.absent + counts.superseded + errors;
    let answered = counts.completed as f64 / counts.intended.max(1) as f64;
    let mut figures = Figures::from([
        (Measure::Faults, faults as f64),
        (Measure::UnansweredShare, (1.0 - answered) * 100.0),
    ]);
    if counts.completed > 0 {
        figures.extend(measure::percentiles(&summary.latency));
        figures.insert(Measure::Slowest, summary.latency.max_us);
    }
    figures
}

/// The time until all nodes are members, accept writes and use no more than before.
fn settle(running: &Running, before: &Use) -> Duration {
    let start = Instant::now();
    let settled = deadline::wait_until("nodes as before", SETTLE_WITHIN, || {
        let now = Use::of(running).ok()?;
        let is_back = now.resident < before.resident + RESIDENT_LEFT_MAX
            && now.descriptors < before.descriptors + DESCRIPTORS_LEFT_MAX;
        (is_back && running.ring()?.is_whole()).then_some(())
    });
    settled.map_or(SETTLE_WITHIN, |()| start.elapsed())
}

/// The flood starts before the client and ends after it.
const FLOOD_AHEAD: Duration = Duration::from_secs(2);

/// Time limit for a flood to begin, and for it to end after its length is over.
const FLOOD_WITHIN: Duration = Duration::from_secs(60);

const SETTLE_WITHIN: Duration = Duration::from_secs(30);

/// Memory that the allocator may keep, and descriptors of a few more connections between nodes.
const RESIDENT_LEFT_MAX: u64 = 256 << 20;
const DESCRIPTORS_LEFT_MAX: usize = 48;

const MIB: f64 = 1_048_576.0;
