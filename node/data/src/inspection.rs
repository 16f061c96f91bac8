//! Describes the entries of a segment for `chordite wal inspect`, without their values.

mod hard_state;

use files::utc;
use proto::label::Kind;
use redis_commands::packed::Type;
use serde::Serialize;
use storage::wal::entry::{Entry, Placed};
use storage::wal::names::SegmentNumber;
use storage::wal::reader::{Piece, Reader};

use self::hard_state::HardStateReport;

/// Reads a segment. The box keeps the checksums in this crate, which is optimised.
pub fn pieces(segment: &[u8], salt: u64) -> Box<dyn Iterator<Item = Piece<'_>> + '_> {
    Box::new(Reader::new(segment, salt))
}

/// The position of a record in the log.
#[derive(Clone, Copy)]
pub struct Place {
    pub segment: SegmentNumber,
    pub offset: u64,
}

/// A record without its value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct RecordReport {
    shard: u16,
    segment: u64,
    offset: u64,
    lsn: u64,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The name of a hashed key, with escapes.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// Milliseconds since 1970; 0 means never.
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_ms: Option<u64>,
    /// When the record is no longer needed to hide older ones, if that is not its expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    end_ms: Option<u64>,
    /// The slot whose records were dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<usize>,
    /// All records up to this lsn were durable when the batch was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    durable_lsn: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_bytes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "standing")]
    hard_state: Option<HardStateReport>,
}

impl RecordReport {
    pub fn of(shard: u16, place: Place, placed: &Placed<'_>) -> Self {
        let bare = Self {
            shard,
            segment: place.segment.0,
            offset: place.offset,
            lsn: placed.lsn.0,
            kind: "commit",
            ..Self::default()
        };
        match &placed.entry {
            Entry::Commit(commit) => Self {
                durable_lsn: Some(commit.durable.0),
                batch_bytes: Some(commit.batch_bytes),
                ..bare
            },
            Entry::Record(record) => Self {
                kind: if record.is_delta() {
                    "delta"
                } else if record.kind != Kind::String {
                    Type::of(record.kind, record.value.unwrap_or_default()).name()
                } else if record.value.is_some() {
                    "put"
                } else if record.is_forget() {
                    "forget"
                } else if record.key.flushed_database().is_some() {
                    "flush"
                } else {
                    "delete"
                },
                key: Some(record.key.to_string()),
                name: record.name.map(|name| name.escape_ascii().to_string()),
                version: Some(record.version.to_string()),
                expiry_ms: record.value.map(|_| record.expiry_ms),
                end_ms: (record.end_ms != record.expiry_ms || record.value.is_none())
                    .then_some(record.end_ms),
                value_bytes: record.value.map(<[u8]>::len),
                ..bare
            },
            Entry::HardState(entry) => Self {
                kind: "mark",
                hard_state: Some(HardStateReport::of(*entry)),
                ..bare
            },
            Entry::DroppedSlot(slot) => Self {
                kind: "drop",
                slot: Some(slot.number()),
                ..bare
            },
        }
    }

    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("the report has only numbers and strings")
    }

    pub fn line(&self) -> String {
        let Self {
            shard,
            segment,
            offset,
            lsn,
            kind,
            ..
        } = self;
        let what = match (&self.key, &self.version, self.slot, &self.hard_state) {
            (Some(key), Some(version), ..) => format!("{key}  {version}"),
            (.., Some(hard_state)) => hard_state.line(),
            (_, _, Some(slot), _) => format!("slot {slot}"),
            _ => format!(
                "durable up to {}, {} bytes",
                self.durable_lsn.unwrap_or_default(),
                self.batch_bytes.unwrap_or_default()
            ),
        };
        let rest = match (self.expiry_ms, self.value_bytes) {
            (Some(0), Some(bytes)) => format!("  {:<23}  {bytes}", "never"),
            (Some(ms), Some(bytes)) => format!("  {}  {bytes}", utc::show(ms / 1000)),
            _ => String::new(),
        };
        let rest = self
            .name
            .iter()
            .fold(rest, |rest, name| format!("{rest}  \"{name}\""));
        format!("{shard:<5}  {segment:<7}  {offset:<9}  {lsn:<9}  {kind:<6}  {what}{rest}\n")
    }
}
