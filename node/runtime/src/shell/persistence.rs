//! Carries out the effects of a shard on its data folder, and passes their results back.

use std::path::Path;
use std::rc::Rc;
use std::{io, mem};

use data::{manifest, set_aside};
use engine::core::Core;
use proto::message::level::{Format, FormatLevel};
use storage::wal::disk::{DiskDone, DiskJob, DiskOp};

use super::Shell;
use crate::admission::ready_queue::LoopWaker;
use crate::disk::{ChoreResult, Disk, DiskNews, Submitted};
use crate::io::notify::{First, race};

impl Shell {
    /// Passes the results of the disk thread to the shard until the worker ends.
    ///
    /// The reads of a recovery all come this way, one for each pass of the event loop, which submits the next
    /// read. If the shard took all results in one pass, it and the disk would wait for each other in turn.
    pub(crate) async fn run_disk(self: Rc<Self>) {
        let Some(disk) = &self.disk else { return };
        let mut waker = Some(LoopWaker::new());
        while let First::Left(Some(news)) = race(disk.next_news(), self.ending.opened()).await {
            match news {
                DiskNews::Done(done) => self.take_done(done),
                DiskNews::Chore(Ok(None)) => {}
                DiskNews::Chore(Ok(Some((kind, text)))) => {
                    self.warn(kind, |_| tracing::warn!("{text}"));
                }
                DiskNews::Chore(Err(reason)) | DiskNews::Lost(reason) => self.lose_log(&reason),
            }
            waker.take_if(|_| self.look(Core::is_recovered));
            if let Some(waker) = &mut waker {
                waker.wake().await;
            }
        }
    }

    /// No message may leave before a new format is durable, so that blocks the shard for two syncs. It
    /// happens when a host first joins, and at an upgrade. Making a format final changes no message.
    #[cold]
    pub(super) fn store_level(&self, level: FormatLevel) {
        let (ranks, deltas, format) = self.look(|core| {
            (
                core.level(Format::Ranks),
                core.level(Format::Deltas),
                core.format(),
            )
        });
        let seconding = self.look(Core::seconding);
        // Each of the three levels is stored by itself.
        let is_new = level.is_agreed() && self.logged_format.replace(format) != format;
        if self.number == 0 && is_new {
            tracing::info!("the ring writes format {format}");
        } else if self.number == 0 && level == FormatLevel::Compatible {
            tracing::warn!(
                "the ring has hosts of format 2: it stores no long names until `chordite upgrade`"
            );
        }
        if let Err(error) = self.founding.store(level, self.data_dir.as_deref()) {
            return self.lose_log(&format!("cannot store the founding of the ring: {error}"));
        }
        let (Some(dir), Some(disk)) = (self.data_dir.clone(), &self.disk) else {
            return;
        };
        let store = move || match manifest::raise_levels(&dir, level, ranks, deltas, seconding) {
            Ok(()) => Ok(None),
            Err(error) => Err(format!("cannot store the format level in {error}")),
        };
        // The three levels become final in any order.
        let is_final = [Some(level), ranks, deltas].contains(&Some(FormatLevel::Upgraded));
        if is_final && level.writes_format() && !is_new {
            disk.submit_chore(store);
        } else if let Err(reason) = store() {
            self.lose_log(&reason);
        }
    }

    /// Saves the records that the shard drops after a long absence or from a diverged copy.
    fn save_set_aside(&self, disk: &Disk) {
        let records = self.core.borrow_mut().poll_set_aside();
        let (Some(records), Some(dir)) = (records, &self.data_dir) else {
            return;
        };
        let (path, key) = (set_aside::path(dir, self.number), self.key);
        // A shard may have borrowed nearly all memory of the host.
        let part = self.look(|core| core.shard().memory().memory_max);
        let host_max = part.saturating_mul(self.shards.into());
        let bytes_max = set_aside::bytes_max(part).max(host_max);
        let mirrors = self.look(Core::protocol).mirrors();
        disk.submit_chore(move || {
            let saved = set_aside::append(&path, key, bytes_max, records.into_iter());
            judge_set_aside(saved, &path, mirrors)
        });
    }

    pub(super) fn begin_job(self: &Rc<Self>, job: DiskJob) {
        let disk = self.log_disk();
        self.save_set_aside(disk);
        let is_read = matches!(job.op, DiskOp::Read { .. });
        let has_partners = self.look(|core| core.replica().has_partners());
        // A shard that blocks on a hanging disk could not hand its slots to other hosts.
        let job = match disk.submit(job, !has_partners) {
            Submitted::Done(done) => return self.take_done(done),
            Submitted::Ring(job) => job,
            Submitted::Passed => return,
        };
        let shell = Rc::clone(self);
        drop(monoio::spawn(async move {
            match job.run().await {
                Ok(done) if is_read => shell.log_disk().enqueue(done).await,
                Ok(done) => shell.take_done(done),
                Err(cancelled) => shell.repeat_job(cancelled),
            }
        }));
    }

    #[cold]
    fn repeat_job(&self, job: DiskJob) {
        let (shard, operation) = (self.number, job.op.name());
        self.warn("cancelled job", |left_out| {
            tracing::warn!(
                shard,
                operation,
                left_out,
                "io_uring has cancelled a disk operation, which the disk thread repeats: raise the \
                 limit of threads (ulimit -u, TasksMax)"
            );
        });
        self.log_disk().repeat(job);
    }

    const fn log_disk(&self) -> &Disk {
        self.disk.as_ref().expect("a shard with a log has a disk")
    }

    fn take_done(&self, done: DiskDone) {
        if let Some(disk) = &self.disk {
            disk.end_job(done.id);
        }
        self.input(|core, now| core.handle_disk(done, now));
        self.disk_moved.notify();
        self.tell_refusal();
    }

    fn lose_log(&self, reason: &str) {
        self.input(|core, now| core.handle_lost_log(reason, now));
        self.disk_moved.notify();
        self.tell_refusal();
    }

    /// Logs a message when the log begins to refuse writes, and when it accepts them again.
    fn tell_refusal(&self) {
        let refusal = self.core.borrow().shard().refusal();
        let mut told = self.refusal.borrow_mut();
        if told.as_ref().map(mem::discriminant) == refusal.as_ref().map(mem::discriminant) {
            return;
        }
        let shard = self.number;
        match &refusal {
            None => tracing::warn!(shard, "the log takes writes again"),
            Some(reason) => tracing::error!(shard, "writes are refused: {reason}"),
        }
        *told = refusal;
    }
}

/// After a failure in a ring without ranks, the log is not written any more, so that it keeps the records.
fn judge_set_aside(
    saved: io::Result<set_aside::Appended>,
    path: &Path,
    mirrors: bool,
) -> ChoreResult {
    let path = path.display();
    Ok(Some(match saved {
        Ok(appended) if appended.dropped > 0 => (
            "set aside: full",
            format!(
                "{path} is full, so {} old values are dropped without a copy: move the file away",
                appended.dropped
            ),
        ),
        Ok(appended) if appended.saved == 0 => return Ok(None),
        Ok(_) => (
            "set aside",
            format!(
                "this host was off for longer than tombstone_age, or has values that the ring went \
                 on without: they are set aside in {path}, and `chordite load` can bring them back"
            ),
        ),
        // A mirror is part of most failovers, and must not end a host whose disk is full.
        Err(error) if mirrors => (
            "set aside: failed",
            format!("old values are dropped without a copy in {path}: {error}"),
        ),
        Err(error) => return Err(format!("cannot set old values aside in {path}: {error}")),
    }))
}
