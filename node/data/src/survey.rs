//! The facts that the logs of a generation reveal about their folder, whatever its manifest says.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use proto::label;
use proto::membership::Term;
use proto::slot::{SLOTS, Slot, SlotSet};
use proto::version::Version;
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::cipher::MasterKey;
use storage::wal::entry::Entry;
use storage::wal::header::{KeyInfo, SegmentHeader};
use storage::wal::names::FileName;
use storage::wal::recovery::{RecoveryConfig, RecoveryError};

use super::rewrite::generation::Generation;
use super::rewrite::watch::{Phase, Watch};
use super::rewrite::{RewriteError, reading};

/// The header of one segment, which stands for all of its generation.
pub(super) struct Sample {
    pub(super) header: SegmentHeader,
    /// `None` unless the generation is encrypted.
    pub(super) key_info: Option<KeyInfo>,
    pub(super) is_format_1: bool,
}

impl Sample {
    /// `None` if no segment has a readable header.
    pub(super) fn of(generation: &Generation) -> Result<Option<Self>, RewriteError> {
        let mut found = None;
        for (_, path) in generation.shards() {
            for file in reading::list(&path)?.files {
                let is_segment = matches!(file.name, FileName::Segment(_));
                match Self::read(&path.join(file.name.to_string()))?.filter(|_| is_segment) {
                    Some((sample, true)) => return Ok(Some(sample)),
                    Some((sample, false)) => found = Some(sample),
                    None => {}
                }
            }
        }
        Ok(found)
    }

    /// The header of a file, and whether both of its copies are intact.
    fn read(path: &Path) -> Result<Option<(Self, bool)>, RewriteError> {
        let mut block = Vec::new();
        File::open(path)
            .and_then(|file| file.take(BLOCK_BYTES as u64).read_to_end(&mut block))
            .map_err(|error| RewriteError::folder("reading", path, error))?;
        Ok(SegmentHeader::decode(&block).ok().map(|read| {
            let sample = Self {
                header: read.header,
                key_info: KeyInfo::decode(&block),
                is_format_1: block.starts_with(b"CHORDWAL\x01"),
            };
            (sample, read.is_whole)
        }))
    }
}

#[derive(Default)]
pub(super) struct Survey {
    /// Whether an entry needs format 3.
    pub(super) has_format_3: bool,
    /// Whether an entry needs format 4.
    pub(super) has_ranks: bool,
    pub(super) has_format_5: bool,
    /// Whether another host has served a write, or has taken a slot over.
    pub(super) has_peers: bool,
    /// The slots that each process has claimed, by the tie of its terms. Only a ring of format 3 logs claims.
    pub(super) claims: BTreeMap<u64, SlotSet>,
    /// The shard in which each slot was found.
    pub(super) shards: BTreeMap<Slot, u16>,
}

impl Survey {
    /// Reads past damage, because `wal salvage` needs a manifest first.
    pub(super) fn of(
        generation: &Generation,
        node: u64,
        key: Option<MasterKey>,
        watch: &mut Watch<'_>,
    ) -> Result<Self, RewriteError> {
        let mut survey = Self::default();
        watch.begin(Phase::Reading, generation.segment_bytes()?);
        for (shard, path) in generation.shards() {
            for is_salvage in [false, true] {
                let config = RecoveryConfig {
                    node,
                    shard,
                    is_salvage,
                };
                let read = reading::read_shard(&path, config, key, watch, |entry| {
                    survey.add(entry, node, shard);
                    Ok(())
                })?;
                match read.outcome {
                    Ok(_) => break,
                    Err(RecoveryError::Damaged(_) | RecoveryError::Unreadable { .. })
                        if !is_salvage => {}
                    Err(error) => return Err(RewriteError::Recovery { shard, error }),
                }
            }
        }
        Ok(survey)
    }

    fn add(&mut self, entry: &Entry<'_>, node: u64, shard: u16) {
        match entry {
            Entry::Commit(_) => {}
            Entry::DroppedSlot(_) => self.has_peers = true,
            Entry::Record(record) => {
                let own = Version {
                    stamp: 0,
                    source: node,
                };
                self.has_peers |= record.version.stamp > 0 && record.version.host() != own.host();
                self.has_format_3 |= label::is_needed(record.kind, record.name.is_some());
                self.has_format_5 |= record.is_of_format_5();
                self.shards.insert(record.key.slot(), shard);
            }
            Entry::HardState(entry) => {
                self.has_format_3 = true;
                self.has_ranks |= entry.rank().is_some() || !entry.positions().is_empty();
                let hard_state = entry.hard_state();
                if hard_state.term == Term::default() && hard_state.membership.is_none() {
                    return;
                }
                let claimed = self
                    .claims
                    .entry(hard_state.term.tie)
                    .or_insert_with(|| SlotSet::up_to(Slot::new(SLOTS - 1)));
                for slot in entry.slots() {
                    claimed.set(slot, true);
                    self.shards.insert(slot, shard);
                }
            }
        }
    }
}
