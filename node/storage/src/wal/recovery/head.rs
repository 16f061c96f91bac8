//! Parses the first two blocks of a segment: its owner, the salt of its checksums, and its first
//! lsn.

use super::{DamagedRange, FoundFile, RecoveryConfig, RecoveryError};
use crate::wal::buffer::BLOCK_BYTES;
use crate::wal::cipher::MasterKey;
use crate::wal::entry::Entry;
use crate::wal::header::{HeaderError, KeyInfo, SegmentHeader};
use crate::wal::names::{FileName, Lsn, SegmentNumber};
use crate::wal::reader::batch_end;

/// The facts about a segment that are known before the whole segment is read.
#[derive(Clone, Debug)]
pub(super) struct Head {
    pub(super) number: SegmentNumber,
    pub(super) file_bytes: u64,
    /// Its header; `None` if both copies are damaged.
    pub(super) header: Option<SegmentHeader>,
    /// The lsn of its first record, if its first commit record is readable.
    pub(super) first: Option<Lsn>,
    /// The lsn up to which that commit record attests that all records are durable.
    pub(super) durable: Lsn,
    /// The greatest stamp in the header and that commit record.
    pub(super) stamp: u64,
}

impl Head {
    /// Reads the first two blocks of `file`.
    pub(super) fn read(
        config: &RecoveryConfig,
        key: Option<MasterKey>,
        file: FoundFile,
        bytes: &[u8],
        warnings: &mut Vec<String>,
    ) -> Result<Self, RecoveryError> {
        let foreign = |reason: String| RecoveryError::Foreign {
            file: file.name,
            reason,
        };
        let mut head = Self {
            number: file.name.number(),
            file_bytes: file.bytes,
            header: None,
            first: None,
            durable: Lsn(0),
            stamp: 0,
        };
        let read = match SegmentHeader::decode(bytes.get(..BLOCK_BYTES).unwrap_or(bytes)) {
            Ok(read) => read,
            Err(HeaderError::Damaged) => return Ok(head),
            Err(error @ HeaderError::OtherFormat { .. }) => return Err(foreign(error.to_string())),
        };
        let header = read.header;
        if let Some(reason) = mismatch(config, file.name, &header) {
            return Err(foreign(reason));
        }
        match (key, KeyInfo::decode(bytes)) {
            (None, Some(_)) => Err("the segment is encrypted, and its key is missing"),
            (Some(_), None) => Err("the segment is not encrypted, unlike its folder"),
            (Some(key), Some(info)) if !key.opens(&header, &info) => {
                Err("wrong key: the segment is encrypted with another one")
            }
            _ => Ok(()),
        }
        .map_err(|reason| foreign(reason.into()))?;
        if !read.is_whole {
            warnings.push(format!("{}: one copy of the header is damaged", file.name));
        }
        let made = u64::from(header.segment_bytes);
        if made != file.bytes {
            let reason = format!("the file has {} bytes instead of {made}", file.bytes);
            // A segment always has its full length, so the file was cut. How many records are
            // missing is not known.
            if file.bytes < made && !config.is_salvage {
                return Err(RecoveryError::Damaged(DamagedRange {
                    segment: file.name.number(),
                    from: file.bytes,
                    to: made,
                    first: header.least_lsn,
                    last: header.least_lsn,
                }));
            }
            warnings.push(format!("{}: {reason}", file.name));
        }
        head.header = Some(header);
        head.stamp = header.stamp_floor;
        head.read_commit(bytes.get(BLOCK_BYTES..).unwrap_or(&[]), header.salt);
        if head.first.is_some_and(|first| first < header.least_lsn) {
            warnings.push(format!(
                "{}: the first lsn is below the least lsn in the \
                                   header",
                file.name
            ));
        }
        Ok(head)
    }

    fn read_commit(&mut self, block: &[u8], salt: u64) {
        let Some(placed) = Entry::decode(block, salt) else {
            return;
        };
        if let Entry::Commit(commit) = placed.entry
            && batch_end(BLOCK_BYTES, commit.batch_bytes).is_some()
        {
            self.first = Some(placed.lsn);
            self.durable = commit.durable;
            self.stamp = self.stamp.max(commit.stamp);
        }
    }

    pub(super) fn name(&self) -> FileName {
        FileName::Segment(self.number)
    }
}

/// The reason why a segment does not belong to this shard.
fn mismatch(config: &RecoveryConfig, name: FileName, header: &SegmentHeader) -> Option<String> {
    if header.node != config.node {
        return Some(format!(
            "the segment was written by node {:016x}, this is node {:016x}",
            header.node, config.node
        ));
    }
    if header.shard != config.shard {
        return Some(format!(
            "the segment is of shard {}, this is shard {}",
            header.shard, config.shard
        ));
    }
    (header.number != name.number()).then(|| {
        format!(
            "the segment has number {:016x} in its header: the file was renamed or copied",
            header.number.0
        )
    })
}
