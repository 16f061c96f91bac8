//! Watches the unfinished jobs of a shard's disk, and tells a disk that hangs from a busy one: a busy
//! disk still finishes jobs.

use std::time::Duration;

use replication::DiskState;
use storage::wal::disk::{DiskJob, DiskOp, JobId};

#[derive(Debug, Default)]
pub(crate) struct DiskWatch {
    /// The oldest first. There are only a few at a time.
    jobs: Vec<Job>,
    /// When the last job began.
    used_at: Duration,
    state: DiskState,
    /// When the state gets worse, unless the disk makes progress.
    due: Option<Duration>,
}

#[derive(Debug)]
struct Job {
    id: JobId,
    since: Duration,
    is_write: bool,
    /// Whether its end shows that the device works, and not only the page cache.
    is_durable: bool,
}

impl DiskWatch {
    pub(super) fn start(&mut self, job: &DiskJob, now: Duration) {
        if self.jobs.is_empty() {
            self.due = Some(now + LATE_TIME);
        }
        self.used_at = now;
        self.jobs.push(Job {
            id: job.id,
            since: now,
            is_write: matches!(job.op, DiskOp::Write { .. }),
            is_durable: matches!(
                job.op,
                DiskOp::Write {
                    is_durable: true,
                    ..
                }
            ),
        });
    }

    /// Removes a job that has ended. Returns when it was started, if it wrote a batch.
    pub(super) fn end(&mut self, id: JobId, now: Duration) -> Option<Duration> {
        let place = self.jobs.iter().position(|it| it.id == id)?;
        let job = self.jobs.remove(place);
        // Requests go on as long as commits end in their order, however long another job takes.
        let is_commit = job.is_durable && self.jobs[..place].iter().all(|it| !it.is_write);
        // The page cache still takes writes while a sync waits for a dead device.
        if place == 0
            || self.state != DiskState::Hung
                && (is_commit || now < self.jobs[0].since + OVERTAKEN_MAX)
        {
            self.state = DiskState::Working;
            self.due = self.jobs.first().map(|_| now + LATE_TIME);
        }
        job.is_write.then_some(job.since)
    }

    /// The state at this time. The second wait begins only when the shard has noticed the end of the
    /// first, so that a shard which was paused reads its results before it blames the disk.
    #[inline]
    pub(super) fn judge(
        &mut self,
        hang_timeout: impl FnOnce() -> Duration,
        now: Duration,
    ) -> DiskState {
        if self.due.is_some_and(|at| at <= now) {
            (self.state, self.due) = match self.state {
                DiskState::Working => (DiskState::Late, Some(now + hang_timeout() - LATE_TIME)),
                DiskState::Late | DiskState::Hung => (DiskState::Hung, None),
            };
        }
        self.state
    }

    pub(super) const fn poll_timeout(&self) -> Option<Duration> {
        self.due
    }

    pub(crate) fn oldest_at(&self) -> Option<Duration> {
        self.jobs.first().map(|it| it.since)
    }

    /// Whether only a further write would show if the disk works.
    pub(super) fn needs_probe(&self, now: Duration) -> bool {
        now >= self.used_at + LATE_TIME / 2
            && self.state != DiskState::Hung
            && self.jobs.iter().all(|it| !it.is_write)
    }
}

/// A disk is late after so long without progress.
const LATE_TIME: Duration = Duration::from_secs(1);
/// A later job that is no commit counts as progress only until the oldest one has this age.
const OVERTAKEN_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use DiskState::{Hung, Late, Working};

    use super::*;

    impl DiskWatch {
        fn start_at(&mut self, id: u64, ms: u64) {
            let (id, op) = (JobId(id), DiskOp::SyncFolder);
            self.start(&DiskJob { id, op }, Duration::from_millis(ms));
        }

        fn end_at(&mut self, id: u64, ms: u64) -> DiskState {
            self.end(JobId(id), Duration::from_millis(ms));
            self.state_at(ms)
        }

        fn state_at(&mut self, ms: u64) -> DiskState {
            self.judge(|| Duration::from_secs(3), Duration::from_millis(ms))
        }
    }

    #[test]
    fn a_disk_is_late_after_one_second_and_hangs_after_three() {
        let mut watch = DiskWatch::default();
        watch.start_at(0, 0);
        watch.start_at(1, 900);
        let states = [999, 1_000, 2_999, 3_000].map(|ms| watch.state_at(ms));
        assert_eq!(states, [Working, Late, Late, Hung]);
        assert_eq!([1, 0].map(|id| watch.end_at(id, 4_000)), [Hung, Working]);
        assert_eq!(watch.poll_timeout(), None);
    }

    #[test]
    fn a_long_queue_that_moves_is_not_late() {
        let mut watch = DiskWatch::default();
        (1..30).for_each(|id| watch.start_at(id, 0));
        for id in 1..30 {
            assert_eq!(watch.state_at(id * 900), Working);
            watch.end_at(id, id * 900);
        }
    }

    #[test]
    fn later_jobs_hide_a_hanging_one_only_for_a_while() {
        let mut watch = DiskWatch::default();
        watch.start_at(0, 0);
        let mut times = (100..20_000).step_by(100);
        let hung_at = times.find(|ms| {
            watch.start_at(*ms, *ms);
            watch.end_at(*ms, *ms) == Hung
        });
        assert_eq!(hung_at, Some(12_900));
    }

    #[test]
    fn a_disk_that_commits_works_however_long_another_job_takes() {
        let mut watch = DiskWatch::default();
        watch.start_at(0, 0);
        for ms in (100..20_000).step_by(100) {
            watch.start_at(ms, ms);
            (watch.jobs[1].is_write, watch.jobs[1].is_durable) = (true, true);
            assert_eq!(watch.end_at(ms, ms), Working);
        }
    }

    #[test]
    fn a_pause_of_the_shard_is_no_hang() {
        let mut watch = DiskWatch::default();
        watch.start_at(0, 0);
        assert_eq!([60_000, 60_001].map(|ms| watch.state_at(ms)), [Late, Late]);
        assert_eq!(watch.end_at(0, 60_002), Working);
    }
}
