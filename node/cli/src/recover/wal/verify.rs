//! `chordite wal verify`: reads the log as a starting node does and reports the result. A starting
//! node stops at the first damage; a second pass, as for a salvage, then finds the rest.

use clap::Args;
use data::rewrite::reading::{ShardRead, list, read_shard, verify};
use data::rewrite::recovery_exit;
use data::rewrite::watch::{Phase, Watch};
use data::segments::Listing;
use files::exit::Exit;
use proto::time::Now;
use serde::Serialize;
use storage::wal::disk::DiskErrorKind;
use storage::wal::names::FileName;
use storage::wal::recovery::{DamagedRange, RecoveryConfig, RecoveryError};

use super::SCHEMA;
use super::folder::{FolderArgs, FolderFacts, LockedFolder};
use super::meter;
use crate::failure::Failure;
use crate::{print, table};

/// Check the log: exit 0 when a node would start with it, 6 when it is damaged, 3 when it belongs
/// to another node or another version of Chordite
#[derive(Args, Debug)]
pub(crate) struct Verify {
    #[command(flatten)]
    folder: FolderArgs,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Report {
    schema: u32,
    command: &'static str,
    #[serde(flatten)]
    folder: FolderFacts,
    verdict: Verdict,
    would_start: bool,
    shards: Vec<ShardReport>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct ShardReport {
    pub(super) shard: u16,
    verdict: Verdict,
    segments: u64,
    records: u64,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_lsn: Option<u64>,
    /// Bytes after the end of the log, which were written but never acknowledged.
    torn_bytes: u64,
    pub(super) damage: Vec<DamageReport>,
    pub(super) warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct DamageReport {
    file: String,
    from_byte: u64,
    to_byte: u64,
    first_lsn: u64,
    last_lsn: u64,
}

/// In the order of severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Ok,
    TornTail,
    Damaged,
    Foreign,
}

impl Verify {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let folder = self.folder.open()?;
        let report = meter::watch(|watch| Report::of(&folder, watch))?;
        let text = if self.json {
            super::json(&report)?
        } else {
            report.render()
        };
        print::text(&text)?;
        Ok(report.exit())
    }
}

impl Report {
    fn of(folder: &LockedFolder, watch: &mut Watch<'_>) -> Result<Self, Failure> {
        let generation = folder.generation();
        watch.begin(Phase::Reading, generation.segment_bytes()?);
        let now = Now::at_ms(files::utc::wall_clock().as_millis() as u64);
        let mut shards = Vec::new();
        for (shard, path) in generation.shards() {
            let config = |is_salvage| RecoveryConfig {
                node: folder.node,
                shard,
                is_salvage,
            };
            let found = verify(&path, config(false), folder.key, watch, now)?;
            // A recovery stops at the first damage; a salvage reads on and finds all of it.
            let all = match &found.outcome {
                Err(RecoveryError::Damaged(_)) => {
                    Some(read_shard(&path, config(true), folder.key, watch, |_| {
                        Ok(())
                    })?)
                }
                _ => None,
            };
            let mut report = ShardReport::of(shard, &found, all.as_ref());
            report.add_files(&list(&path)?);
            shards.push(report);
        }
        let verdict = shards.iter().map(|shard| shard.verdict).max();
        let verdict = verdict.unwrap_or(Verdict::Ok);
        Ok(Self {
            schema: SCHEMA,
            command: "wal verify",
            folder: folder.facts(),
            verdict,
            would_start: verdict <= Verdict::TornTail,
            shards,
        })
    }

    fn exit(&self) -> Exit {
        match self.verdict {
            Verdict::Ok | Verdict::TornTail => Exit::Ok,
            Verdict::Damaged => Exit::Storage,
            Verdict::Foreign => Exit::Data,
        }
    }

    fn render(&self) -> String {
        let rows = self.shards.iter().map(|shard| {
            [
                shard.shard.to_string(),
                shard.verdict.word().to_owned(),
                shard.segments.to_string(),
                shard.records.to_string(),
                shard.bytes.to_string(),
                shard.next_lsn.map_or("-".into(), |lsn| lsn.to_string()),
            ]
        });
        let head = [
            "SHARD", "VERDICT", "SEGMENTS", "RECORDS", "BYTES", "NEXT_LSN",
        ];
        let lines: String = self.shards.iter().map(ShardReport::lines).collect();
        let mut text = self.folder.render_with(&table::render(head, rows), &lines);
        text.push('\n');
        text.push_str(match self.verdict {
            Verdict::Ok => "ok: a node would start with it\n",
            Verdict::TornTail => {
                "ok: a node would start with it and cut off what was never acknowledged\n"
            }
            Verdict::Damaged => {
                "damaged: a node would not start; `chordite wal salvage` keeps what can be read\n"
            }
            Verdict::Foreign => "foreign: a node would not start with it\n",
        });
        text
    }
}

impl ShardReport {
    /// `found` is the result of a recovery, and `all` that of a salvage if there is damage.
    pub(super) fn of(shard: u16, found: &ShardRead, all: Option<&ShardRead>) -> Self {
        let report = &all.unwrap_or(found).report;
        let mut damage = report.damage.clone();
        if let (Err(RecoveryError::Damaged(range)), true) = (&found.outcome, damage.is_empty()) {
            damage.push(range.clone());
        }
        let (verdict, reason) = match &found.outcome {
            Ok(_) if report.torn_bytes > 0 => (Verdict::TornTail, None),
            Ok(_) => (Verdict::Ok, None),
            Err(error) => {
                let verdict = match recovery_exit(error) {
                    Exit::Data => Verdict::Foreign,
                    _ => Verdict::Damaged,
                };
                (verdict, Some(reason(error)))
            }
        };
        Self {
            shard,
            verdict,
            segments: report.segments,
            records: report.records,
            bytes: 0,
            next_lsn: found.outcome.as_ref().ok().map(|start| start.next_lsn.0),
            torn_bytes: report.torn_bytes,
            damage: damage.iter().map(DamageReport::of).collect(),
            warnings: report.warnings.clone(),
            reason,
        }
    }

    /// Adds the findings about all files in the shard's folder, including those that a recovery
    /// ignores.
    fn add_files(&mut self, listing: &Listing) {
        self.bytes = listing.files.iter().map(|file| file.bytes).sum();
        let others = listing.others.iter();
        self.warnings
            .extend(others.map(|name| format!("{name}: does not belong to the log")));
    }

    /// All findings that do not fit the table.
    fn lines(&self) -> String {
        let Self {
            shard, torn_bytes, ..
        } = self;
        let mut lines = Vec::new();
        if *torn_bytes > 0 {
            lines.push(format!(
                "shard {shard}: torn tail: {torn_bytes} bytes after the end of the log were \
                 written but never acknowledged"
            ));
        }
        let warnings = self.warnings.iter();
        lines.extend(warnings.map(|warning| format!("shard {shard}: warning: {warning}")));
        lines.extend(self.damage.iter().map(|damage| damage.line(*shard)));
        if let (Some(reason), true) = (&self.reason, self.damage.is_empty()) {
            lines.push(format!("shard {shard}: {reason}"));
        }
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

impl DamageReport {
    pub(super) fn of(range: &DamagedRange) -> Self {
        Self {
            file: FileName::Segment(range.segment).to_string(),
            from_byte: range.from,
            to_byte: range.to,
            first_lsn: range.first.0,
            last_lsn: range.last.0,
        }
    }

    pub(super) fn line(&self, shard: u16) -> String {
        let Self {
            file,
            from_byte,
            to_byte,
            first_lsn,
            last_lsn,
        } = self;
        format!(
            "shard {shard}, {file}: damaged from byte {from_byte} to {to_byte}: \
             records {first_lsn} to {last_lsn} cannot be read"
        )
    }
}

impl Verdict {
    const fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::TornTail => "torn tail",
            Self::Damaged => "damaged",
            Self::Foreign => "foreign",
        }
    }
}

/// The reason why a log cannot be used. If the disk or the system refused to read a file, the
/// reason says so, because the log itself may be good.
fn reason(error: &RecoveryError) -> String {
    match error {
        RecoveryError::Unreadable { error: disk, .. } if disk.kind == DiskErrorKind::Broken => {
            format!("{error}: the disk has failed, or this user may not read it")
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use data::manifest::Manifest;
    use storage::wal::log::LogStart;
    use storage::wal::names::{Lsn, SegmentNumber};
    use storage::wal::recovery::RecoveryReport;

    use super::*;

    fn report(outcome: Result<LogStart, RecoveryError>, torn_bytes: u64) -> Report {
        let read = ShardRead {
            outcome,
            report: RecoveryReport {
                torn_bytes,
                warnings: vec!["a word".into()],
                ..RecoveryReport::default()
            },
        };
        let shard = ShardReport::of(1, &read, None);
        Report {
            schema: SCHEMA,
            command: "wal verify",
            folder: FolderFacts {
                data_dir: "/data".into(),
                manifest: Manifest::first("a:1", "dev", 2),
            },
            verdict: shard.verdict,
            would_start: shard.verdict <= Verdict::TornTail,
            shards: vec![shard],
        }
    }

    #[test]
    fn every_verdict_has_its_exit_code_and_words() {
        let damaged = RecoveryError::Damaged(DamagedRange {
            segment: SegmentNumber(3),
            from: 4096,
            to: 8192,
            first: Lsn(7),
            last: Lsn(9),
        });
        let foreign = RecoveryError::Foreign {
            file: FileName::Segment(SegmentNumber(3)),
            reason: "of another node".into(),
        };
        let start = LogStart::default();
        for (report, exit, words) in [
            (
                report(Ok(start.clone()), 0),
                Exit::Ok,
                "ok: a node would start",
            ),
            (
                report(Ok(start), 512),
                Exit::Ok,
                "torn tail: 512 bytes after",
            ),
            (
                report(Err(damaged), 0),
                Exit::Storage,
                "0000000000000003.wal: damaged from byte 4096 to 8192: records 7 to 9",
            ),
            (
                report(Err(foreign), 0),
                Exit::Data,
                "shard 1: 0000000000000003.wal: of another node",
            ),
        ] {
            let text = report.render();
            assert_eq!(report.exit(), exit, "{text}");
            assert!(
                text.contains(words) && text.contains("warning: a word"),
                "{text}"
            );
            assert_eq!(report.would_start, exit == Exit::Ok);
        }
    }
}
