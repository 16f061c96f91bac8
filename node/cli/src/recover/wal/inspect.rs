//! `chordite wal inspect`: shows the contents of all segments, whether a node would use them or
//! not. It shows neither values nor salts.

mod records;
mod segment;

use std::path::Path;

use clap::Args;
use data::rewrite::watch::{Phase, Progress};
use data::segments::Listing;
use files::exit::Exit;
use serde::Serialize;
use storage::wal::names::{FileName, SegmentNumber};

use self::records::Lines;
use self::segment::SegmentReport;
use super::SCHEMA;
use super::folder::{FolderArgs, FolderFacts, LockedFolder};
use super::meter::Meter;
use crate::failure::Failure;
use crate::{print, table};

/// Show the contents of the log: its segments and, with --records, every record
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    #[command(flatten)]
    folder: FolderArgs,
    /// Only this segment: its number, or the name of its file
    #[arg(long, value_name = "N", value_parser = parse_segment)]
    segment: Option<SegmentNumber>,
    /// Only this shard
    #[arg(long, value_name = "K")]
    shard: Option<u16>,
    /// Show every record, without its value
    #[arg(long)]
    records: bool,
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
    shards: Vec<ShardReport>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct ShardReport {
    shard: u16,
    segments: Vec<SegmentReport>,
    /// Segments that are being prepared; they hold no records yet.
    unfinished: Vec<String>,
    /// Files that do not belong to the log.
    others: Vec<String>,
}

impl Inspect {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let folder = self.folder.open()?;
        if let Some(shard) = self.shard
            && shard >= u16::from(folder.manifest().shards)
        {
            let shards = folder.manifest().shards;
            let words = format!("there is no shard {shard}: the log has {shards}, from 0 on");
            return Err(Failure::usage(words));
        }
        let mut lines = Lines::new(self.records, self.json);
        let shards = self.shards(&folder, &mut lines)?;
        if let Some(segment) = self.segment
            && shards.iter().all(|shard| shard.segments.is_empty())
        {
            return Err(Failure::usage(format!("there is no segment {}", segment.0)));
        }
        let report = Report {
            schema: SCHEMA,
            command: "wal inspect",
            folder: folder.facts(),
            shards,
        };
        let text = if self.json {
            super::json(&report)?
        } else {
            report.render()
        };
        print::text(&lines.join(&text))?;
        Ok(Exit::Ok)
    }

    fn shards(
        &self,
        folder: &LockedFolder,
        lines: &mut Lines,
    ) -> Result<Vec<ShardReport>, Failure> {
        let generation = folder.generation();
        let mut meter = Meter::new();
        let mut progress = Progress {
            phase: Phase::Reading,
            bytes_total: generation.segment_bytes()?,
            ..Progress::default()
        };
        let mut read = |shard, path: &Path, file: FileName| -> Result<SegmentReport, Failure> {
            let path = path.join(file.to_string());
            let mut bytes = input::stored(&path).map_err(|error| cannot_read(&path, &error))?;
            if let Some(key) = folder.key {
                key.decrypt(&mut bytes);
            }
            let report = SegmentReport::read(file, &bytes, |place, placed| {
                lines.tell(shard, place, placed)
            })?;
            progress.bytes_read += bytes.len() as u64;
            progress.records_read += report.records();
            meter.tell(&progress);
            Ok(report)
        };
        let wanted = |(shard, _): &(u16, _)| self.shard.is_none_or(|wanted| wanted == *shard);
        let shards = generation.shards().filter(wanted);
        let reports = shards.map(|(shard, path)| {
            let listing = Listing::read(&path).map_err(|error| cannot_read(&path, &error))?;
            self.shard(shard, listing, |file| read(shard, &path, file))
        });
        reports.collect()
    }

    fn shard(
        &self,
        shard: u16,
        listing: Listing,
        mut read: impl FnMut(FileName) -> Result<SegmentReport, Failure>,
    ) -> Result<ShardReport, Failure> {
        let (mut segments, mut unfinished) = (Vec::new(), Vec::new());
        for file in listing.files.iter().map(|file| file.name) {
            let is_wanted = self.segment.is_none_or(|wanted| wanted == file.number());
            match file {
                FileName::Fresh(_) => unfinished.push(file.to_string()),
                FileName::Segment(_) if is_wanted => segments.push(read(file)?),
                FileName::Segment(_) => {}
            }
        }
        segment::mark_void(&mut segments);
        Ok(ShardReport {
            shard,
            segments,
            unfinished,
            others: listing.others,
        })
    }
}

impl Report {
    fn render(&self) -> String {
        let rows = self.shards.iter().flat_map(|shard| {
            let segments = shard.segments.iter();
            segments.map(|segment| segment.row(shard.shard))
        });
        let lines: String = self.shards.iter().map(ShardReport::lines).collect();
        self.folder
            .render_with(&table::render(segment::HEAD, rows), &lines)
    }
}

impl ShardReport {
    /// All findings that do not fit the table.
    fn lines(&self) -> String {
        let shard = self.shard;
        let mut text: String = self
            .segments
            .iter()
            .map(|segment| segment.lines(shard))
            .collect();
        for file in &self.unfinished {
            text.push_str(&format!(
                "shard {shard}, {file}: is being prepared and holds no records\n"
            ));
        }
        for name in &self.others {
            text.push_str(&format!(
                "shard {shard}, {name}: does not belong to the log\n"
            ));
        }
        text
    }
}

/// Parses a segment's number, or the name of its file with or without the extension.
fn parse_segment(text: &str) -> Result<SegmentNumber, String> {
    let named = FileName::parse(text).or_else(|| FileName::parse(&format!("{text}.wal")));
    let number = named.map(FileName::number);
    let number = number.or_else(|| text.parse().ok().map(SegmentNumber));
    number.ok_or_else(|| "neither a number nor the name of a segment's file".into())
}

fn cannot_read(path: &Path, error: &std::io::Error) -> Failure {
    let exit = match error.kind() {
        std::io::ErrorKind::NotFound | std::io::ErrorKind::PermissionDenied => Exit::Data,
        _ => Exit::Storage,
    };
    Failure::new(exit, format!("reading {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_named_by_number_or_file() {
        assert_eq!(parse_segment("10"), Ok(SegmentNumber(10)));
        assert_eq!(parse_segment("0000000000000010"), Ok(SegmentNumber(16)));
        assert_eq!(parse_segment("000000000000001f.wal"), Ok(SegmentNumber(31)));
        assert!(parse_segment("first").is_err());
    }
}
