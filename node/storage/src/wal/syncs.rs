//! Syncs a log whose writes are not durable by themselves: at intervals, or when something waits
//! for it. A pass syncs every file that was written since the last pass.

use std::time::Duration;

use proto::planted::{self, Bug};

use super::disk::{DiskError, DiskErrorKind, DiskOp, JobId};
use super::names::{FileName, Lsn, SegmentNumber};
use super::settings::SyncPolicy;

/// Most attempts for a sync that was interrupted before it began.
const ATTEMPTS_MAX: u8 = 3;

/// Decides when the log is synced, and which files.
#[derive(Debug)]
pub(super) struct Syncs {
    interval: Option<Duration>,
    last: Duration,
    /// Files written since their last sync began.
    dirty: Vec<SegmentNumber>,
    pass: Option<SyncPass>,
    passes: u64,
    /// Whether the files found at the start have been synced.
    is_settled: bool,
}

#[derive(Debug)]
struct SyncPass {
    /// All records up to this lsn were written when the pass began.
    upto: Lsn,
    left: Vec<SegmentNumber>,
    job: Option<JobId>,
    attempts: u8,
}

impl Syncs {
    /// Syncs the files in `dirty` at once.
    pub(super) fn new(policy: SyncPolicy, dirty: Vec<SegmentNumber>, now: Duration) -> Self {
        let interval = match policy {
            SyncPolicy::Interval(interval) => Some(interval),
            SyncPolicy::Always | SyncPolicy::Never => None,
        };
        Self {
            interval,
            last: now,
            is_settled: dirty.is_empty(),
            dirty,
            pass: None,
            passes: 0,
        }
    }

    /// Whether the files found at the start have been synced.
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Whether no file needs a sync, as with `fsync = always`.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.dirty.is_empty() && self.pass.is_none()
    }

    /// Notes that a file was written.
    pub(super) fn note(&mut self, segment: SegmentNumber) {
        if self.dirty.last() != Some(&segment) {
            self.dirty.push(segment);
        }
    }

    pub(super) fn passes(&self) -> u64 {
        self.passes
    }

    /// The time when the next pass is due.
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        let waits = self.pass.is_none() && !self.dirty.is_empty();
        waits.then(|| Some(self.last + self.interval?))?
    }

    /// The next sync, of the current pass or of one that is due. `written` is the lsn of the last
    /// record written.
    pub(super) fn poll_op(
        &mut self,
        id: JobId,
        written: Lsn,
        is_wanted: bool,
        now: Duration,
    ) -> Option<DiskOp> {
        let is_due = self.poll_timeout().is_some_and(|at| at <= now);
        if self.pass.is_none()
            && !self.dirty.is_empty()
            && (is_due || is_wanted || !self.is_settled)
        {
            self.last = now;
            self.passes += 1;
            self.pass = Some(SyncPass {
                upto: written,
                left: std::mem::take(&mut self.dirty),
                job: None,
                attempts: 0,
            });
        }
        let pass = self.pass.as_mut().filter(|pass| pass.job.is_none())?;
        let segment = *pass.left.first()?;
        pass.job = Some(id);
        pass.attempts += 1;
        Some(DiskOp::Sync {
            file: FileName::Segment(segment),
        })
    }

    /// Handles the end of a job; `None` if `id` is not a sync of these. At the end of a pass the
    /// result is the lsn up to which all records are durable. An error means that the log has
    /// failed: a failed sync is never repeated.
    pub(super) fn handle_done(
        &mut self,
        id: JobId,
        result: &Result<u64, DiskError>,
    ) -> Option<Result<Option<Lsn>, String>> {
        let pass = self.pass.as_mut().filter(|pass| pass.job == Some(id))?;
        pass.job = None;
        match result {
            Ok(_) => {}
            Err(error) if error.kind == DiskErrorKind::Interrupted => {
                return Some(if pass.attempts < ATTEMPTS_MAX {
                    Ok(None)
                } else {
                    Err(error.reason.clone())
                });
            }
            Err(_) if planted::is(Bug::SyncRetried) => return Some(Ok(None)),
            Err(error) => return Some(Err(error.reason.clone())),
        }
        pass.attempts = 0;
        pass.left.remove(0);
        if !pass.left.is_empty() {
            return Some(Ok(None));
        }
        let upto = pass.upto;
        self.pass = None;
        self.is_settled = true;
        Some(Ok(Some(upto)))
    }
}
