//! `chordite wal salvage`: keeps the readable part of a damaged log. It asks no questions and
//! removes nothing; `data::rewrite` does the work.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use data::rewrite::salvage::{self, Loss};
use data::rewrite::watch::Watch;
use data::rewrite::{Layout, RewriteError};
use files::config::Config;
use files::exit::Exit;
use proto::time::Now;
use serde::Serialize;

use super::folder::{FolderArgs, FolderFacts, LockedFolder};
use super::verify::DamageReport;
use super::{SCHEMA, meter};
use crate::failure::Failure;
use crate::print;

/// Write the readable part of a damaged log as a new log; the damaged files are kept, renamed to
/// quarantine-GENERATION
#[derive(Args, Debug)]
pub(crate) struct Salvage {
    #[command(flatten)]
    folder: FolderArgs,
    /// Write the readable part to this folder, which must be empty or missing, and change nothing
    /// else
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Only report what could be kept and what is lost
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The result, or with `--dry-run` the expected result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Report {
    schema: u32,
    command: &'static str,
    #[serde(flatten)]
    folder: FolderFacts,
    outcome: Outcome,
    /// Records that were or would be kept: one for each key.
    records_kept: u64,
    /// Records in the damaged ranges, including the commit records of the log itself.
    records_lost: u64,
    lost: Vec<LossReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    written_to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quarantine: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    NothingToDo,
    WouldSalvage,
    Salvaged,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct LossReport {
    shard: u16,
    #[serde(flatten)]
    damage: DamageReport,
}

impl Salvage {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let folder = self.folder.open()?;
        let report = meter::watch(|watch| self.salvage(&folder, watch))?;
        let text = if self.json {
            super::json(&report)?
        } else {
            report.render()
        };
        print::text(&text)?;
        Ok(Exit::Ok)
    }

    fn salvage(&self, folder: &LockedFolder, watch: &mut Watch<'_>) -> Result<Report, Failure> {
        let (dir, manifest) = (folder.path(), folder.manifest());
        let layout = layout(folder)?;
        let reading = salvage::Salvage::examine(dir, manifest, &layout, folder.key, watch)?;
        let mut report = Report::of(folder, &reading);
        if self.dry_run || report.outcome == Outcome::NothingToDo {
            return Ok(report);
        }
        let (target, salvaged) = match &self.out {
            Some(out) => (out.as_path(), reading.copy(out, manifest, &layout, watch)?),
            None => (dir, reading.mend(dir, manifest, &layout, watch)?),
        };
        report.outcome = Outcome::Salvaged;
        report.records_kept = salvaged.rewritten.records;
        report.generation = Some(salvaged.rewritten.generation);
        report.written_to = Some(target.display().to_string());
        report.quarantine = salvaged.quarantine.map(|path| path.display().to_string());
        Ok(report)
    }
}

impl Report {
    fn of(folder: &LockedFolder, reading: &salvage::Salvage) -> Self {
        let losses = reading.losses();
        let outcome = if losses.is_empty() {
            Outcome::NothingToDo
        } else {
            Outcome::WouldSalvage
        };
        let lost = losses.iter().map(|loss| LossReport {
            shard: loss.shard,
            damage: DamageReport::of(&loss.range),
        });
        Self {
            schema: SCHEMA,
            command: "wal salvage",
            folder: folder.facts(),
            outcome,
            records_kept: reading.records(),
            records_lost: losses.iter().map(Loss::records).sum(),
            lost: lost.collect(),
            written_to: None,
            generation: None,
            quarantine: None,
        }
    }

    fn render(&self) -> String {
        let Self {
            records_kept,
            records_lost,
            ..
        } = self;
        if self.outcome == Outcome::NothingToDo {
            return format!("nothing to do: all {records_kept} records can be read\n");
        }
        let lost = self.lost.iter().map(|loss| loss.damage.line(loss.shard));
        let mut text: String = lost.map(|line| line + "\n").collect();
        let verb = match self.outcome {
            Outcome::Salvaged => "were",
            Outcome::WouldSalvage | Outcome::NothingToDo => "can be",
        };
        text.push_str(&format!(
            "records lost: {records_lost}; if a delete or a newer value is among them, an older \
             value of the key may be back\nvalues that {verb} kept: {records_kept}\n"
        ));
        if let (Some(target), Some(generation)) = (&self.written_to, self.generation) {
            text.push_str(&format!("written to {target} as generation {generation}\n"));
        }
        if let Some(quarantine) = &self.quarantine {
            text.push_str(&format!("the damaged files are in {quarantine}\n"));
        }
        text
    }
}

/// The new log has as many shards as the old one. Its segments have the configured length, or that
/// of the old segments.
fn layout(folder: &LockedFolder) -> Result<Layout, Failure> {
    let wall_ms = files::utc::wall_clock().as_millis();
    let segment_bytes = match &folder.config {
        Some(config) => config.segment_bytes,
        None => folder.generation().longest_segment()?,
    };
    let configured_age = folder.config.as_ref().map(|config| config.tombstone_age);
    Ok(Layout {
        node: folder.node,
        shards: folder.manifest().shards,
        segment_bytes,
        // No limit here: the node checks at its next start whether all records fit into its memory.
        memory_max: u64::MAX,
        tombstone_age: configured_age.unwrap_or_else(|| Config::defaults().tombstone_age),
        seed: u64::from_ne_bytes(crate::certificates::keygen::random()?),
        now: Now {
            mono: Duration::ZERO,
            wall_ms: u64::try_from(wall_ms).unwrap_or(u64::MAX),
        },
    })
}

impl From<RewriteError> for Failure {
    fn from(error: RewriteError) -> Self {
        Self::new(error.exit(), error.to_string())
    }
}
