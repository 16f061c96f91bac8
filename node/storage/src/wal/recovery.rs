//! Reads a shard's log at the start: all records that count, in order, or the reason why the log
//! cannot be used. It first reads the beginnings of all segments, because an earlier segment ends
//! where a later one starts, and then the whole segments in order. It writes nothing, so that an
//! interrupted recovery leaves the same files to the next one.
//!
//! `intake` reads the files, `head` parses their first blocks, and `walk` decides which records of
//! a `segment` count. Only a `window` of a segment is in memory at a time.

mod head;
mod intake;
mod segment;
#[cfg(test)]
mod tests;
mod walk;
mod window;

use std::collections::VecDeque;

use thiserror::Error;

use self::head::Head;
use self::intake::{Intake, ReadAhead};
use self::walk::{Sink, Walk};
use self::window::Window;
use super::buffer::{BLOCK_BYTES, Buffer};
use super::cipher::MasterKey;
use super::disk::{DiskDone, DiskError, DiskJob};
use super::entry::{Entry, RECORD_BYTES};
use super::log::LogStart;
use super::names::{FileName, Lsn, SegmentNumber};

/// Reads all segments of a shard and passes every record that counts to a sink, in the order of
/// their lsns. It writes nothing.
///
/// Drain rule: call [`Recovery::poll_job`] until it returns `None`, carry out the jobs in any
/// order, pass each result to [`Recovery::handle_disk`], and repeat this until
/// [`Recovery::poll_outcome`] returns `Some`.
#[derive(Debug)]
pub struct Recovery {
    config: RecoveryConfig,
    key: Option<MasterKey>,
    /// The segment files, in the order of their numbers.
    files: Vec<FoundFile>,
    /// Files of unfinished segments, which never hold a record that counts.
    fresh: Vec<FileName>,
    next_segment: SegmentNumber,
    intake: Intake,
    read_ahead: ReadAhead,
    /// `None` between segments.
    window: Option<Window>,
    walk: Walk,
    stage: Stage,
    /// The index of the next file in this stage.
    next: usize,
    /// Whether each file is read in this stage.
    is_read: Vec<bool>,
    estimate: Option<u64>,
    outcome: Option<Result<LogStart, RecoveryError>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The first blocks of all segments.
    Heads,
    /// Whole segments, for what their commit records attest: a salvage has to know that before it
    /// continues after a hole.
    Survey,
    /// Whole segments, for their records.
    Walk,
    /// Nothing: the outcome is known.
    Over,
}

/// The settings of a recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryConfig {
    /// The high bits of the node's id.
    pub node: u64,
    /// The shard.
    pub shard: u16,
    /// Continue after damaged ranges and report them, instead of refusing the log: for `wal
    /// salvage`.
    pub is_salvage: bool,
}

/// A file found in the shard's folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundFile {
    /// Its name.
    pub name: FileName,
    /// Its length in bytes.
    pub bytes: u64,
}

/// The progress of a recovery, and at its end the findings.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryReport {
    /// Bytes read.
    pub bytes_read: u64,
    /// Bytes to be read in all.
    pub bytes_total: u64,
    /// Segments read.
    pub segments: u64,
    /// Records passed to the sink: values, tombstones and dropped slots.
    pub records: u64,
    /// Bytes of batches after the end of the log. They were written but never acknowledged, and are
    /// cut off.
    pub torn_bytes: u64,
    /// Damaged ranges; empty unless it is a salvage.
    pub damage: Vec<DamagedRange>,
    /// Defects that cost no record, such as damage to one of two copies.
    pub warnings: Vec<String>,
}

/// A damaged part of a segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedRange {
    /// The segment.
    pub segment: SegmentNumber,
    /// First byte in the file.
    pub from: u64,
    /// First byte after the range.
    pub to: u64,
    /// The first lsn that is missing.
    pub first: Lsn,
    /// The last lsn that is missing.
    pub last: Lsn,
}

/// The reason why a log cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RecoveryError {
    /// Acknowledged records are damaged (the medium's fault).
    #[error(
        "segment {} is damaged from byte {} to {}: records {} to {} are lost; \
         `chordite wal salvage` keeps the others",
        .0.segment.0, .0.from, .0.to, .0.first, .0.last
    )]
    Damaged(DamagedRange),
    /// A segment belongs to another node or shard, or has another format (the operator has to
    /// correct that).
    #[error("{file}: {reason}")]
    Foreign {
        /// The file.
        file: FileName,
        /// The reason.
        reason: String,
    },
    /// A file cannot be read (the medium's fault).
    #[error("{file}: {error}; `chordite wal salvage` keeps what can be read")]
    Unreadable {
        /// The file.
        file: FileName,
        /// The disk's error.
        error: DiskError,
    },
    /// The recovered records cannot be made durable (the medium's fault).
    #[error(
        "the records of the log cannot be made durable: {reason}; repair the disk and start again"
    )]
    Unsettled {
        /// The system's message.
        reason: String,
    },
    /// The records do not fit into the configured memory (the operator has to raise `memory_max`).
    #[error("the log holds more than memory_max allows: {reason}")]
    Memory {
        /// The store's message.
        reason: String,
    },
}

impl Recovery {
    /// A recovery of these files.
    #[must_use]
    pub fn new(config: RecoveryConfig, files: &[FoundFile]) -> Self {
        let is_segment = |file: &&FoundFile| matches!(file.name, FileName::Segment(_));
        let mut segments: Vec<FoundFile> = files.iter().filter(is_segment).copied().collect();
        segments.sort_by_key(|file| file.name);
        let fresh = files.iter().filter(|file| !is_segment(file));
        let mut fresh: Vec<FileName> = fresh.map(|file| file.name).collect();
        fresh.sort();
        let greatest = files.iter().map(|file| file.name.number()).max();
        let mut recovery = Self {
            intake: Intake::new(segments.clone(), config.is_salvage),
            read_ahead: ReadAhead::within(usize::MAX),
            window: None,
            walk: Walk::new(config.is_salvage),
            config,
            files: segments,
            key: None,
            fresh,
            next_segment: greatest.unwrap_or_default().next(),
            stage: Stage::Heads,
            next: 0,
            is_read: Vec::new(),
            estimate: None,
            outcome: None,
        };
        match recovery.check_files() {
            Ok(()) => recovery.begin(Stage::Heads),
            Err(error) => recovery.end(Err(error)),
        }
        // Without any file, no job would end and continue the recovery.
        recovery.advance(&mut |_, _: &[Entry<'_>]| Ok(()));
        recovery
    }

    /// Lets a new recovery read an encrypted log. It then refuses plain segments.
    #[must_use]
    pub fn with_key(self, key: Option<MasterKey>) -> Self {
        Self { key, ..self }
    }

    /// Lets a new recovery read at most about so many bytes ahead.
    pub(crate) fn with_read_ahead(self, bytes: usize) -> Self {
        Self {
            read_ahead: ReadAhead::within(bytes),
            ..self
        }
    }

    /// The next job, which is always a read.
    pub fn poll_job(&mut self) -> Option<DiskJob> {
        self.intake.poll_job()
    }

    /// Handles the end of a job. `sink` gets every entry that counts, except commit records, in the
    /// order of writing. An error of the sink ends the recovery with [`RecoveryError::Memory`].
    pub fn handle_disk(
        &mut self,
        done: DiskDone,
        mut sink: impl FnMut(&Entry<'_>) -> Result<(), String>,
    ) {
        self.handle_disk_grouped(done, |_, entries| entries.iter().try_for_each(&mut sink));
    }

    /// The same for a sink that takes several entries of a segment, so that it can prefetch.
    pub fn handle_disk_grouped(
        &mut self,
        done: DiskDone,
        mut sink: impl FnMut(SegmentNumber, &[Entry<'_>]) -> Result<(), String>,
    ) {
        if let Err(error) = self.intake.handle_disk(done) {
            self.end(Err(error));
        }
        self.walk.report.bytes_read = self.intake.bytes_read;
        while let Some((index, offset)) = self.intake.unreadable.pop() {
            let name = self.files[index].name;
            let text = format!("{name}: the block at byte {offset} cannot be read");
            self.walk.warn(text);
        }
        self.advance(&mut sink);
    }

    /// An estimate of the number of records, returned once. A caller that asks before it passes on
    /// each result has it before the first record.
    pub(crate) fn poll_estimate(&mut self) -> Option<u64> {
        self.estimate.take()
    }

    /// The progress, and at the end the findings.
    #[must_use]
    pub fn report(&self) -> &RecoveryReport {
        &self.walk.report
    }

    /// The outcome, returned once, after all jobs have ended.
    pub fn poll_outcome(&mut self) -> Option<Result<LogStart, RecoveryError>> {
        self.outcome.take_if(|_| self.intake.is_idle())
    }

    fn check_files(&self) -> Result<(), RecoveryError> {
        let foreign = |file: FileName, reason: String| RecoveryError::Foreign { file, reason };
        for file in &self.files {
            if file.bytes > FILE_BYTES_MAX {
                let reason = format!(
                    "the file has {} bytes, a segment has at most {FILE_BYTES_MAX}",
                    file.bytes
                );
                return Err(foreign(file.name, reason));
            }
        }
        let last = self.files.iter().map(|file| file.name);
        let mut last = last.chain(self.fresh.iter().copied());
        match last.find(|file| file.number() == self.next_segment) {
            Some(file) => Err(foreign(
                file,
                "no segment number is left after it".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// Starts to read the files that a stage needs.
    fn begin(&mut self, stage: Stage) {
        self.stage = stage;
        self.next = 0;
        let lengths: Vec<(usize, u64)> = if stage == Stage::Heads {
            let heads = self.files.iter().enumerate();
            heads
                .map(|(index, file)| (index, file.bytes.min(HEAD_BYTES)))
                .filter(|(_, bytes)| *bytes > 0)
                .collect()
        } else {
            self.walk.lengths().collect()
        };
        self.is_read = vec![false; self.files.len()];
        let mut wanted = VecDeque::new();
        for (index, bytes) in lengths {
            self.is_read[index] = true;
            self.walk.report.bytes_total += bytes;
            wanted.push_back((index, usize::try_from(bytes).unwrap_or(0)));
        }
        let read_ahead = if stage == Stage::Heads {
            HEADS_AHEAD
        } else {
            self.read_ahead
        };
        self.intake.start(wanted, read_ahead);
    }

    /// Uses the parts that are completely read, in order.
    fn advance(&mut self, sink: &mut impl Sink) {
        while self.stage != Stage::Over {
            let index = self.next;
            let Some(is_read) = self.is_read.get(index).copied() else {
                self.turn();
                continue;
            };
            let mut bytes = Buffer::none();
            if is_read {
                match self.intake.poll_part() {
                    Some(read) => bytes = read,
                    None => return,
                }
            }
            let result = self.take(index, is_read, bytes.as_mut_bytes(), sink);
            self.next += usize::from(self.window.is_none());
            self.intake.recycle(bytes);
            if let Err(error) = result {
                self.end(Err(error));
            }
        }
    }

    /// Uses the next part of a file.
    fn take(
        &mut self,
        index: usize,
        is_read: bool,
        bytes: &mut [u8],
        sink: &mut impl Sink,
    ) -> Result<(), RecoveryError> {
        match (self.stage, is_read) {
            (Stage::Heads, _) => {
                if let Some(key) = &self.key {
                    key.decrypt(bytes);
                }
                let warnings = &mut self.walk.report.warnings;
                let head = Head::read(&self.config, self.key, self.files[index], bytes, warnings)?;
                self.walk.add(head);
                Ok(())
            }
            (Stage::Survey | Stage::Walk, true) => self.read(index, bytes, sink),
            (Stage::Walk, false) => self.walk.pass(index),
            (Stage::Survey, false) | (Stage::Over, _) => Ok(()),
        }
    }

    /// Moves the window over the next `bytes` of a segment.
    fn read(
        &mut self,
        index: usize,
        bytes: &[u8],
        sink: &mut impl Sink,
    ) -> Result<(), RecoveryError> {
        let (walk, is_survey) = (&mut self.walk, self.stage == Stage::Survey);
        let window = self.window.get_or_insert_with(|| {
            if !is_survey {
                walk.enter(index);
            }
            Window::new(
                self.files[index].bytes as usize,
                walk.header(index).salt,
                self.key,
                bytes,
            )
        });
        if is_survey {
            window.advance(bytes, |reader| walk.survey(index, reader));
        } else {
            window.advance(bytes, |reader| walk.read(reader, sink))?;
        }
        if window.is_last() {
            self.window = None;
            walk.leave()?;
        }
        Ok(())
    }

    /// Ends the current stage, after its last file.
    fn turn(&mut self) {
        match self.stage {
            Stage::Heads => {
                self.walk.set_limits();
                self.begin(if self.config.is_salvage {
                    Stage::Survey
                } else {
                    Stage::Walk
                });
                let records_max = self.walk.report.bytes_total / RECORD_BYTES as u64;
                self.estimate = Some(self.walk.lsn_span().min(records_max));
            }
            Stage::Survey => self.begin(Stage::Walk),
            Stage::Walk => {
                let start = self.walk.finish().map(|mut start| {
                    start.next_segment = self.next_segment;
                    start.leftovers.extend(&self.fresh);
                    start
                });
                self.end(start);
            }
            Stage::Over => {}
        }
    }

    fn end(&mut self, outcome: Result<LogStart, RecoveryError>) {
        self.stage = Stage::Over;
        self.intake.stop();
        self.outcome.get_or_insert(outcome);
    }
}

/// Bytes of the header's block and of the next block, where the first batch starts.
const HEAD_BYTES: u64 = 2 * BLOCK_BYTES as u64;

/// The first blocks of a file are one part.
const HEADS_AHEAD: ReadAhead = ReadAhead {
    part_bytes: HEAD_BYTES as usize,
    parts: 8,
};

/// Longest file that may be a segment: the setting allows 256 MiB.
const FILE_BYTES_MAX: u64 = 1 << 30;
