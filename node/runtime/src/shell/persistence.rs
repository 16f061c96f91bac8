//! Carries out the effects of a core on its data folder, and passes their results back.

use std::rc::Rc;
use std::{iter, mem};

use data::{manifest, set_aside};
use engine::cluster::levels::Levels;
use engine::core::Core;
use proto::message::level::Level;
use storage::wal::disk::{DiskDone, DiskJob};

use super::Shell;
use crate::disk::{DiskNews, Submitted};
use crate::notify::{First, race};

impl Shell {
    /// Passes the results of the disk thread to the core until the worker ends.
    pub(crate) async fn run_disk(self: Rc<Self>) {
        let Some(disk) = &self.disk else { return };
        while let First::Left(Some(news)) = race(disk.next_news(), self.ending.opened()).await {
            match news {
                DiskNews::Done(done) => self.take_done(done),
                DiskNews::Lost(reason) => {
                    self.input(|core, now| core.handle_lost_log(&reason, now));
                    self.disk_moved.notify();
                    self.tell_refusal();
                }
            }
        }
    }

    /// Blocks the core for two syncs. That happens at most twelve times in the life of a data folder.
    #[cold]
    pub(super) fn store_level(&self, level: Level) {
        let (later, format) = self.look(|core| {
            let later =
                manifest::LaterFields::new(core.rank_level(), core.delta_levels().map(Levels::own));
            (later, core.format())
        });
        if self.number == 0 && level.refuses_old() {
            // Each of the three levels is stored by itself.
            if self.logged_format.replace(format) != format {
                tracing::info!("the ring writes format {format}");
            }
        } else if self.number == 0 && level == Level::Compatible {
            tracing::warn!(
                "the ring has hosts of format 2: it stores no long names until `chordite upgrade`"
            );
        }
        if let Some(dir) = &self.data_dir
            && let Err(error) = manifest::raise_levels(dir, level, later)
        {
            let reason = format!("cannot store the level of the ring in {error}");
            self.input(|core, now| core.handle_lost_log(&reason, now));
            self.tell_refusal();
        }
    }

    /// Saves the records that the core drops after a long absence or from a diverged copy; this blocks
    /// the core for a sync. After a failure in a ring without ranks, the log is not written any more,
    /// so that it keeps them.
    fn save_set_aside(&self) -> bool {
        let mut batches = iter::from_fn(|| self.core.borrow_mut().poll_set_aside()).peekable();
        let (Some(_), Some(dir)) = (batches.peek(), &self.data_dir) else {
            return true;
        };
        let path = set_aside::path(dir, self.number);
        let bytes_max = set_aside::bytes_max(self.look(|core| core.shard().memory().memory_max));
        let (saved, path) = (
            set_aside::append(&path, self.key, bytes_max, batches.flatten()),
            path.display(),
        );
        let mirrors = self.look(Core::protocol).mirrors();
        match &saved {
            Ok(appended) if appended.dropped > 0 => self.warn("set aside: full", |_| {
                tracing::warn!(
                    count = appended.dropped,
                    "{path} is full, so old values are dropped without a copy: move the file away"
                );
            }),
            Ok(appended) if appended.saved == 0 => {}
            Ok(_) => self.warn("set aside", |_| {
                tracing::warn!(
                    "this host was off for longer than tombstone_age, or has values that the ring \
                     went on without: they are set aside in {path}, and `chordite load` can bring \
                     them back"
                );
            }),
            // A mirror is part of most failovers, and must not end a host whose disk is full.
            Err(error) if mirrors => self.warn("set aside: failed", |_| {
                tracing::warn!(%error, "old values are dropped without a copy in {path}");
            }),
            Err(error) => {
                let reason = format!("cannot set old values aside in {path}: {error}");
                self.input(|core, now| core.handle_lost_log(&reason, now));
                self.tell_refusal();
            }
        }
        saved.is_ok() || mirrors
    }

    pub(super) fn begin_job(self: &Rc<Self>, job: DiskJob) {
        if !self.save_set_aside() {
            return;
        }
        let disk = self.disk.as_ref().expect("a core with a log has a disk");
        let job = match disk.submit(job) {
            Submitted::Done(done) => return self.take_done(done),
            Submitted::Ring(job) => job,
            Submitted::Passed => return,
        };
        let shell = Rc::clone(self);
        drop(monoio::spawn(async move {
            let done = job.run().await;
            shell.take_done(done);
        }));
    }

    fn take_done(&self, done: DiskDone) {
        self.input(|core, now| core.handle_disk(done, now));
        if let Some(disk) = &self.disk {
            disk.jobs.end();
        }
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
