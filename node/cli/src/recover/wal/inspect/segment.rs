//! Reads one segment by its own header and checksums alone. It marks a record as unused only if a
//! later segment proves that.

use data::inspection::{Place, pieces};
use serde::Serialize;
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::entry::{Entry, Placed};
use storage::wal::header::SegmentHeader;
use storage::wal::names::FileName;
use storage::wal::reader::Piece;

use crate::failure::Failure;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub(super) struct SegmentReport {
    segment: u64,
    file: String,
    bytes: u64,
    /// Whether the file was an earlier segment before.
    is_recycled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_lsn: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_lsn: Option<u64>,
    batches: u64,
    puts: u64,
    deletes: u64,
    /// Entries with the term and the membership of some slots.
    #[serde(rename = "standings")]
    hard_states: u64,
    /// Records that a later start has cut off; they were never acknowledged.
    void: u64,
    /// Bytes of the header's block and of all records.
    used_bytes: u64,
    /// Zeros after the records of a batch.
    padding_bytes: u64,
    damaged_bytes: u64,
    /// Bytes after the last batch.
    free_bytes: u64,
    /// Bytes after the last batch that are not zero. They belong to an earlier segment in the same
    /// file, or to a write that a crash cut short.
    old_bytes: u64,
    /// Damaged ranges: the first byte, and the first byte after the range.
    damage: Vec<(u64, u64)>,
    /// The reason why the segment is unreadable, or another defect.
    #[serde(skip_serializing_if = "Option::is_none")]
    fault: Option<String>,
}

/// The columns of [`SegmentReport::row`].
pub(super) const HEAD: [&str; 13] = [
    "SHARD",
    "SEGMENT",
    "FIRST_LSN",
    "LAST_LSN",
    "BATCHES",
    "PUTS",
    "DELETES",
    "VOID",
    "USED",
    "PADDING",
    "DAMAGED",
    "FREE",
    "RECYCLED",
];

impl SegmentReport {
    /// Reads `bytes`, the whole contents of `file`, and passes every record to `tell`.
    pub(super) fn read(
        file: FileName,
        bytes: &[u8],
        mut tell: impl FnMut(Place, &Placed<'_>) -> Result<(), Failure>,
    ) -> Result<Self, Failure> {
        let mut report = Self {
            segment: file.number().0,
            file: file.to_string(),
            bytes: bytes.len() as u64,
            ..Self::default()
        };
        let header = match SegmentHeader::decode(bytes) {
            Ok(read) => {
                let words = "the first block is damaged, but one copy of the header is good";
                report.fault = (!read.is_whole).then(|| words.to_owned());
                read.header
            }
            Err(error) => {
                report.fault = Some(error.to_string());
                return Ok(report);
            }
        };
        report.is_recycled = header.is_recycled;
        report.used_bytes = BLOCK_BYTES as u64;
        for piece in pieces(bytes, header.salt) {
            match piece {
                Piece::Entry { offset, placed } => {
                    report.count(&placed);
                    let segment = file.number();
                    tell(Place { segment, offset }, &placed)?;
                }
                Piece::Damage(damage) => {
                    report.damage.push((damage.from, damage.to));
                    report.damaged_bytes += damage.to.saturating_sub(damage.from);
                }
                Piece::End(end) => {
                    let held = report.used_bytes + report.damaged_bytes;
                    report.padding_bytes = end.offset.saturating_sub(held);
                    report.free_bytes = report.bytes.saturating_sub(end.offset);
                    report.old_bytes = end.filled.saturating_sub(end.offset);
                }
            }
        }
        Ok(report)
    }

    fn count(&mut self, placed: &Placed<'_>) {
        match placed.entry {
            Entry::Commit(_) => self.batches += 1,
            Entry::Record(record) if record.value.is_some() => self.puts += 1,
            Entry::Record(_) | Entry::DroppedSlot(_) => self.deletes += 1,
            Entry::HardState(_) => self.hard_states += 1,
        }
        self.used_bytes += placed.bytes as u64;
        self.first_lsn = self.first_lsn.or(Some(placed.lsn.0));
        self.last_lsn = Some(placed.lsn.0);
    }

    /// The number of puts and deletes.
    pub(super) const fn records(&self) -> u64 {
        self.puts + self.deletes
    }

    pub(super) fn row(&self, shard: u16) -> [String; HEAD.len()] {
        let lsn = |lsn: Option<u64>| lsn.map_or("-".to_owned(), |lsn| lsn.to_string());
        [
            shard.to_string(),
            self.segment.to_string(),
            lsn(self.first_lsn),
            lsn(self.last_lsn),
            self.batches.to_string(),
            self.puts.to_string(),
            self.deletes.to_string(),
            self.void.to_string(),
            self.used_bytes.to_string(),
            self.padding_bytes.to_string(),
            self.damaged_bytes.to_string(),
            self.free_bytes.to_string(),
            if self.is_recycled { "yes" } else { "no" }.to_owned(),
        ]
    }

    /// All findings that do not fit the table.
    pub(super) fn lines(&self, shard: u16) -> String {
        let Self {
            file, old_bytes, ..
        } = self;
        let mut text = String::new();
        if let Some(fault) = &self.fault {
            text.push_str(&format!("shard {shard}, {file}: {fault}\n"));
        }
        for (from, to) in &self.damage {
            text.push_str(&format!(
                "shard {shard}, {file}: bytes {from} to {to} are damaged\n"
            ));
        }
        if *old_bytes > 0 {
            text.push_str(&format!(
                "shard {shard}, {file}: {old_bytes} bytes after the last batch belong to an \
                 earlier segment in this file or to a write that a crash cut short\n"
            ));
        }
        text
    }
}

/// Counts the records that a node ignores, because a later segment starts at or before their lsn.
/// `segments` must be in order.
pub(super) fn mark_void(segments: &mut [SegmentReport]) {
    let mut limit = u64::MAX;
    for segment in segments.iter_mut().rev() {
        let (Some(first), Some(last)) = (segment.first_lsn, segment.last_lsn) else {
            continue;
        };
        segment.void = (last + 1).saturating_sub(limit.max(first));
        limit = limit.min(first);
    }
}
