//! Writes the records of one shard as a new log, with the same code as a running node. All writes
//! are durable.

use std::path::Path;
use std::time::Instant;

use proto::time::Now;
use storage::store::{ScanCursor, Store};
use storage::wal::cipher::MasterKey;
use storage::wal::entry::Entry;
use storage::wal::hard_state::EncodedHardState;
use storage::wal::log::{AppendError, Log, LogStart};
use storage::wal::names::{Lsn, SegmentNumber};
use storage::wal::settings::LogConfig;

use super::RewriteError;
use super::watch::Watch;
use crate::keys;
use crate::segments::{Access, DiskFolder};

/// Writes all records of `store` and the `hard_states` to the empty folder at `path`, and returns the
/// number of entries. `now` is the time that decides which records have expired.
pub(super) fn write_shard(
    store: &Store,
    hard_states: &[EncodedHardState],
    path: &Path,
    config: LogConfig,
    key: Option<MasterKey>,
    (stamp, now): (u64, Now),
    watch: &mut Watch<'_>,
) -> Result<u64, RewriteError> {
    let mut writer = Writer::new(path, config, stamp, watch);
    let encryption =
        keys::encryption(key).map_err(|error| RewriteError::folder("encrypting", path, error))?;
    writer.log = writer.log.with_encryption(encryption);
    let mut cursor = Some(ScanCursor::default());
    while let Some(at) = cursor {
        let mut written = Ok(());
        cursor = store.scan(at, now.wall_ms, |record| {
            if written.is_ok() {
                written = writer.append(&Entry::Record(*record));
            }
        });
        written?;
    }
    for hard_state in hard_states {
        writer.append(&Entry::HardState(hard_state.entry()))?;
    }
    writer.finish()
}

pub(super) struct Writer<'a, 'b> {
    log: Log,
    disk: DiskFolder,
    shard: u16,
    stamp: u64,
    start: Instant,
    /// Bytes appended since the log's disk jobs were last carried out.
    pending_bytes: usize,
    records: u64,
    watch: &'a mut Watch<'b>,
}

impl<'a, 'b> Writer<'a, 'b> {
    /// A new log in an empty folder; `stamp` is the greatest version stamp given so far.
    pub(super) fn new(
        path: &Path,
        config: LogConfig,
        stamp: u64,
        watch: &'a mut Watch<'b>,
    ) -> Self {
        let start = LogStart {
            next_lsn: Lsn(1),
            next_segment: SegmentNumber(1),
            stamp,
            ..LogStart::default()
        };
        Self {
            shard: config.shard,
            log: Log::new(config, start, Now::default()),
            disk: DiskFolder::new(path.to_path_buf(), Access::Durable),
            stamp,
            start: Instant::now(),
            pending_bytes: 0,
            records: 0,
            watch,
        }
    }

    pub(super) fn append(&mut self, entry: &Entry<'_>) -> Result<(), RewriteError> {
        let mut appended = self.log.append(entry, self.stamp);
        if appended == Err(AppendError::Busy) {
            self.turn()?;
            appended = self.log.append(entry, self.stamp);
        }
        appended.map_err(|error| self.refused(error))?;
        self.records += 1;
        if !matches!(entry, Entry::HardState(_)) {
            self.watch.wrote_record();
        }
        self.pending_bytes += entry.padded_bytes();
        if self.pending_bytes >= TURN_BYTES {
            self.turn()?;
        }
        Ok(())
    }

    /// Carries out all disk jobs that the log requests.
    fn turn(&mut self) -> Result<(), RewriteError> {
        self.pending_bytes = 0;
        loop {
            while let Some(batch) = self.log.poll_committed() {
                self.log.recycle(batch);
            }
            let dropped = self.log.poll_dropped().map(|dropped| dropped.refusal);
            if let Some(refusal) = dropped.or_else(|| self.log.refusal()) {
                // A running node would wait for room. A rewrite reports the error and leaves the
                // old generation in use.
                return Err(self.refused(refusal));
            }
            let now = self.now();
            let Some(job) = self.log.poll_job(now) else {
                return Ok(());
            };
            self.watch.step()?;
            self.log.handle_disk(self.disk.carry_out(job), now);
        }
    }

    /// Makes all entries durable and returns their number.
    pub(super) fn finish(mut self) -> Result<u64, RewriteError> {
        self.log.close();
        self.turn()?;
        while !self.log.is_at_rest() {
            // Nothing else happens meanwhile, so there is no need to wait for the timeout.
            let due = self.log.poll_timeout().unwrap_or_default();
            let mono = due.max(self.start.elapsed());
            self.log.handle_timeout(Now { mono, ..self.now() });
            self.turn()?;
        }
        Ok(self.records)
    }

    fn refused(&self, error: AppendError) -> RewriteError {
        let shard = self.shard;
        RewriteError::Append { shard, error }
    }

    fn now(&self) -> Now {
        Now {
            mono: self.start.elapsed(),
            wall_ms: 0,
        }
    }
}

/// Bytes appended before the log is asked for jobs: as many as fit into the largest batch.
const TURN_BYTES: usize = 256 * 1024;
