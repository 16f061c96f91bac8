//! Measures how long the disk takes for each batch of a log.

use std::time::Duration;

use storage::wal::disk::{DiskJob, DiskOp, JobId};

/// The batches that the disk is writing, and when each was started. There are only a few at a time.
#[derive(Debug, Default)]
pub(super) struct CommitTimes(Vec<(JobId, Duration)>);

impl CommitTimes {
    pub(super) fn start(&mut self, job: &DiskJob, now: Duration) {
        if matches!(job.op, DiskOp::Write { .. }) {
            self.0.push((job.id, now));
        }
    }

    /// Removes a job that has ended. Returns when it was started, if it wrote a batch.
    pub(super) fn end(&mut self, id: JobId) -> Option<Duration> {
        let place = self.0.iter().position(|(other, _)| *other == id)?;
        Some(self.0.swap_remove(place).1)
    }
}
