//! Prepares segments before they are needed and removes those that are no longer needed, one step
//! at a time. A file gets the name of a segment only when it is complete. Old segments go one after
//! the other, oldest first, and each removal is durable before the next one starts.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use proto::planted::{self, Bug};

use super::buffer::{BLOCK_BYTES, Buffer};
use super::disk::{DiskError, DiskErrorKind, DiskOp};
use super::names::{FileName, SegmentNumber};

const ZERO_BYTES: u64 = 1 << 20;

/// Pause before the next attempt on a full disk.
pub(super) const FULL_PAUSE: Duration = Duration::from_secs(1);

/// Most attempts for a step that was interrupted.
const ATTEMPTS_MAX: u8 = 3;

/// A segment to be prepared. Its batches need these values before the file exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Plan {
    pub(super) number: SegmentNumber,
    pub(super) salt: u64,
}

/// Prepares and removes the files of segments.
#[derive(Debug)]
pub(super) struct Maker {
    step: Step,
    is_under_way: bool,
    attempts: u8,
    /// Segments whose records are all elsewhere, oldest first, and whether their files can be
    /// reused. They go in this order: if a crash brought one back without its successor, the
    /// successor's records would count as lost.
    free: VecDeque<(FileName, bool)>,
    /// Files without records that count, newest first, and whether they can be reused. They go in this order
    /// too, because an older file may be what proves that nothing in a newer one counts.
    rubbish: VecDeque<(FileName, bool)>,
    /// Whether the folder has a segment that is not rubbish.
    has_segment: bool,
    /// Whether the segment that is being prepared is an old one.
    is_reusing: bool,
}

/// The job in progress or the next one. Preparing a segment ends with `NamingSync`, a removal with
/// `GoneSync`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// The sync of the folder at the start. Without it, a crash could bring back a removed file
    /// whose successor is already gone.
    Settling,
    Rest,
    Creating(Plan),
    Zeroing(Plan, u64),
    Renaming(Plan, FileName),
    RenamingSync(Plan),
    Heading(Plan, bool),
    Syncing(Plan),
    Naming(Plan),
    NamingSync(Plan),
    Giving(Plan),
    Pausing(Plan, Duration),
    Removing(FileName),
    /// A removal has failed for lack of room, which it needs on some file systems.
    Postponing(FileName, Duration),
    RemovingAgain(FileName),
    GoneSync(FileName),
}

/// The meaning of a finished job for the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Made {
    /// Nothing yet.
    Nothing,
    /// The segment is ready.
    Segment(SegmentNumber),
    /// The disk is full; the maker tries again after a pause.
    Full(String),
    /// A removal that found the disk full has succeeded.
    Room,
    /// The medium is broken.
    Broken(String),
}

/// Creates the header of a segment when it is written.
pub(super) type HeaderOf<'a> = &'a dyn Fn(Plan, bool) -> Buffer;

impl Maker {
    /// A maker that also removes the files in `rubbish`, when it has time.
    pub(super) fn new(rubbish: impl IntoIterator<Item = FileName>, has_segment: bool) -> Self {
        let mut rubbish: Vec<FileName> = rubbish.into_iter().collect();
        rubbish.sort_by_key(|file| Reverse(file.number()));
        Self {
            step: Step::Settling,
            is_under_way: false,
            attempts: 0,
            free: VecDeque::new(),
            rubbish: rubbish.into_iter().map(|file| (file, false)).collect(),
            has_segment,
            is_reusing: false,
        }
    }

    /// Notes that a file has the right length, in case it is rubbish. It may have torn batches with valid
    /// checksums, so it gets a new number, salt and key like any other old segment.
    pub(super) fn allow_reuse(&mut self, file: FileName) {
        for (rubbish, is_of_use) in &mut self.rubbish {
            *is_of_use |= *rubbish == file;
        }
    }

    /// Takes over a segment whose records are all durable elsewhere. `is_of_use` is whether its
    /// file can be reused.
    pub(super) fn dispose(&mut self, file: FileName, is_of_use: bool) {
        self.free.push_back((file, is_of_use));
    }

    /// The number of old segments that still exist.
    pub(super) fn free_len(&self) -> u64 {
        let is_going = match self.step {
            Step::Removing(file)
            | Step::Postponing(file, _)
            | Step::RemovingAgain(file)
            | Step::GoneSync(file) => matches!(file, FileName::Segment(_)),
            _ => false,
        };
        self.free.len() as u64 + u64::from(is_going)
    }

    /// Whether the names found at the start are durable.
    pub(super) fn is_settled(&self) -> bool {
        !matches!(self.step, Step::Settling)
    }

    /// Starts to prepare `plan`, unless another step is in progress. All rubbish goes before an
    /// old segment is reused: only the records in old segments tell the torn batches in the rubbish
    /// from damage.
    pub(super) fn make(&mut self, plan: Plan) {
        if self.step != Step::Rest {
            return;
        }
        let old = self
            .has_free()
            .then(|| self.rubbish.pop_front().or_else(|| self.free.pop_front()));
        self.step = match old.flatten() {
            Some((file, true)) => Step::Renaming(plan, file),
            Some((file, false)) => Step::Removing(file),
            None => Step::Creating(plan),
        };
        self.is_reusing = matches!(self.step, Step::Renaming(..));
    }

    /// Gives up the segment that waits for room on the disk, if there is one.
    pub(super) fn abandon(&mut self) -> Option<Plan> {
        let Step::Pausing(plan, _) = self.step else {
            return None;
        };
        self.step = Step::Rest;
        Some(plan)
    }

    /// The number of old segments that will be ready for reuse, which needs no room on the disk.
    pub(super) fn coming(&self) -> u64 {
        let is_preparing = matches!(
            self.step,
            Step::Renaming(..)
                | Step::RenamingSync(_)
                | Step::Heading(..)
                | Step::Syncing(_)
                | Step::Naming(_)
                | Step::NamingSync(_)
        );
        let waiting =
            self.free.iter().filter(|(_, is_of_use)| *is_of_use).count() + self.reusable_rubbish();
        waiting as u64 + u64::from(self.is_reusing && is_preparing)
    }

    /// Whether there is an old segment that can be reused or removed.
    pub(super) fn has_free(&self) -> bool {
        !self.free.is_empty() || self.reusable_rubbish() > 0
    }

    /// The last segment of a folder is the only evidence of its lsn and stamp, so it keeps its name.
    fn reusable_rubbish(&self) -> usize {
        let segments = self.rubbish.iter().rev();
        let segments = segments.filter(|(file, _)| matches!(file, FileName::Segment(_)));
        let spare = segments.skip(usize::from(!self.has_segment));
        spare.filter(|(_, is_of_use)| *is_of_use).count()
    }

    /// Whether the job in progress or the next one writes zeros.
    #[inline]
    pub(super) const fn is_zeroing(&self) -> bool {
        matches!(self.step, Step::Zeroing(..))
    }

    /// Whether nothing is being prepared or removed.
    pub(super) fn is_at_rest(&self) -> bool {
        matches!(self.step, Step::Rest)
    }

    /// Whether it is at rest, and has no file to reuse or remove.
    pub(super) fn is_idle(&self) -> bool {
        self.is_at_rest() && self.free.is_empty() && self.rubbish.is_empty()
    }

    /// Removes a file that is not needed, if nothing else is in progress. Up to `kept` old segments
    /// stay for reuse.
    pub(super) fn tidy(&mut self, kept: usize) {
        if self.step != Step::Rest {
            return;
        }
        if let Some((file, _)) = self.rubbish.pop_front() {
            self.step = Step::Removing(file);
        } else if self.free.len() > kept
            && let Some((file, _)) = self.free.pop_front()
        {
            self.step = Step::Removing(file);
        }
    }

    /// The time when a pause ends.
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        match self.step {
            Step::Pausing(_, until) | Step::Postponing(_, until) => Some(until),
            _ => None,
        }
    }

    /// The next job; `segment_bytes` is the length of a new segment.
    pub(super) fn poll_op(
        &mut self,
        segment_bytes: u64,
        header: HeaderOf<'_>,
        now: Duration,
    ) -> Option<DiskOp> {
        if self.is_under_way {
            return None;
        }
        self.end_pause(now);
        let fresh = |plan: Plan| FileName::Fresh(plan.number);
        let op = match self.step {
            Step::Rest | Step::Pausing(..) | Step::Postponing(..) => return None,
            Step::Creating(plan) => DiskOp::Create { file: fresh(plan) },
            Step::Zeroing(plan, offset) => DiskOp::Zero {
                file: fresh(plan),
                offset,
                bytes: ZERO_BYTES.min(segment_bytes - offset),
            },
            Step::Renaming(plan, from) => DiskOp::Rename {
                from,
                to: fresh(plan),
            },
            Step::Heading(plan, is_recycled) => DiskOp::Write {
                file: fresh(plan),
                offset: 0,
                buffer: header(plan, is_recycled),
                is_durable: false,
            },
            Step::Syncing(plan) => DiskOp::Sync { file: fresh(plan) },
            Step::Naming(plan) => DiskOp::Rename {
                from: fresh(plan),
                to: FileName::Segment(plan.number),
            },
            Step::Settling | Step::RenamingSync(_) | Step::NamingSync(_) | Step::GoneSync(_) => {
                DiskOp::SyncFolder
            }
            Step::Giving(plan) => DiskOp::Remove { file: fresh(plan) },
            Step::Removing(file) | Step::RemovingAgain(file) => DiskOp::Remove { file },
        };
        self.is_under_way = true;
        Some(op)
    }

    pub(super) fn handle_done(
        &mut self,
        result: &Result<u64, DiskError>,
        segment_bytes: u64,
        now: Duration,
    ) -> Made {
        self.is_under_way = false;
        match result {
            Ok(bytes) => {
                let before = self.step;
                let made = self.advance(*bytes, segment_bytes, now);
                if self.step != before {
                    self.attempts = 0;
                    return made;
                }
                self.try_again(&format!("a write ended after {bytes} bytes"))
            }
            Err(error) if error.kind == DiskErrorKind::Interrupted => self.try_again(&error.reason),
            Err(error) => self.fail(error, now),
        }
    }

    fn advance(&mut self, bytes: u64, segment_bytes: u64, now: Duration) -> Made {
        self.step = match self.step {
            Step::Rest | Step::Pausing(..) | Step::Postponing(..) => self.step,
            Step::Creating(plan) => Step::Zeroing(plan, 0),
            Step::Zeroing(plan, offset) => {
                let block = BLOCK_BYTES as u64;
                let offset = offset + bytes.min(ZERO_BYTES) / block * block;
                if offset < segment_bytes {
                    Step::Zeroing(plan, offset)
                } else {
                    Step::Heading(plan, false)
                }
            }
            Step::Renaming(plan, _) => Step::RenamingSync(plan),
            Step::RenamingSync(plan) => Step::Heading(plan, true),
            Step::Heading(plan, _) if bytes == BLOCK_BYTES as u64 => Step::Syncing(plan),
            Step::Heading(..) => self.step,
            Step::Syncing(plan) => Step::Naming(plan),
            Step::Naming(plan) if !planted::is(Bug::NoFolderSync) => Step::NamingSync(plan),
            Step::Naming(plan) | Step::NamingSync(plan) => {
                (self.step, self.has_segment) = (Step::Rest, true);
                return Made::Segment(plan.number);
            }
            Step::Giving(plan) => Step::Pausing(plan, now + FULL_PAUSE),
            Step::Removing(file) => Step::GoneSync(file),
            Step::RemovingAgain(file) => {
                self.step = Step::GoneSync(file);
                return Made::Room;
            }
            Step::Settling | Step::GoneSync(_) => Step::Rest,
        };
        Made::Nothing
    }

    /// Ends a pause when its time is over, or when a file can be removed or reused.
    fn end_pause(&mut self, now: Duration) {
        if let Step::Postponing(file, until) = self.step
            && until <= now
        {
            self.step = Step::RemovingAgain(file);
        }
        let Step::Pausing(plan, until) = self.step else {
            return;
        };
        if let Some((file, _)) = self.rubbish.pop_front() {
            self.step = Step::Removing(file);
        } else if until <= now || self.has_free() {
            self.step = Step::Rest;
            self.make(plan);
        }
    }

    fn try_again(&mut self, reason: &str) -> Made {
        self.attempts += 1;
        if self.attempts < ATTEMPTS_MAX {
            return Made::Nothing;
        }
        Made::Broken(format!("{reason}, {ATTEMPTS_MAX} times"))
    }

    /// Handles a failed job. If the disk is too full to complete a file, the file is removed, which
    /// makes room for others. So a failed sync is never repeated on the same file.
    fn fail(&mut self, error: &DiskError, now: Duration) -> Made {
        self.attempts = 0;
        let is_full = error.kind == DiskErrorKind::Full;
        self.step = match self.step {
            Step::Giving(plan) => {
                self.step = Step::Pausing(plan, now + FULL_PAUSE);
                return Made::Nothing;
            }
            Step::Creating(plan) if is_full => Step::Pausing(plan, now + FULL_PAUSE),
            Step::Removing(file) | Step::RemovingAgain(file) if is_full => {
                Step::Postponing(file, now + FULL_PAUSE)
            }
            Step::Renaming(plan, from) if is_full => {
                // It goes before all other files, whether it was rubbish or not.
                self.rubbish.push_front((from, false));
                Step::Pausing(plan, now + FULL_PAUSE)
            }
            Step::Zeroing(plan, _)
            | Step::Heading(plan, _)
            | Step::Syncing(plan)
            | Step::Naming(plan)
                if is_full =>
            {
                Step::Giving(plan)
            }
            Step::Syncing(_) if planted::is(Bug::SyncRetried) => return Made::Nothing,
            _ => return Made::Broken(error.reason.clone()),
        };
        Made::Full(error.reason.clone())
    }
}
