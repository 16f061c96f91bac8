//! Rewrites the logs of a data folder as a new generation: for another key or number of shards, to
//! migrate it from format 1, or to salvage the readable part of a damaged log.
//!
//! The steps are: read the whole old generation; write, sync and read back the new one; switch the
//! manifest, which is one rename; only then remove or rename the old generation. After a crash at
//! any point, the manifest names a complete generation, and `generation::clear_strays` removes the
//! other one.
//!
//! The records of all new shards are in memory at the same time, within `memory_max` as in a
//! running node. They are freed before the node reads its new generation.

pub mod generation;
pub mod reading;
pub mod salvage;
pub(super) mod survivors;
#[cfg(test)]
mod tests;
pub mod watch;
mod writing;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use files::exit::Exit;
use proto::time::Now;
use storage::wal::cipher::MasterKey;
use storage::wal::log::AppendError;
use storage::wal::recovery::{RecoveryConfig, RecoveryError};
use storage::wal::settings::{LogConfig, SyncPolicy};
use thiserror::Error;

use self::generation::Generation;
use self::reading::ShardRead;
use self::survivors::Survivors;
use self::watch::{Phase, Watch};
use super::manifest::{FORMAT, Manifest, ManifestError};

/// The settings of a new generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Layout {
    /// The high bits of the node's id.
    pub node: u64,
    pub shards: u8,
    pub segment_bytes: u32,
    /// Memory limit for all records together.
    pub memory_max: u64,
    /// How long the deletes of format 1, which have no end, are remembered from now on.
    pub tombstone_age: Duration,
    /// Secret seed of the tables and salts, different at every start.
    pub seed: u64,
    /// The time that decides which records have expired.
    pub now: Now,
}

/// The result of a rewrite.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rewritten {
    pub generation: u64,
    /// The number of values in it.
    pub records: u64,
    /// The number of values and tombstones that were read.
    pub records_read: u64,
    pub bytes_read: u64,
}

/// The error that ended a rewrite early. The manifest still names a complete generation.
#[derive(Debug, Error)]
pub enum RewriteError {
    /// A log of the old generation cannot be used, or the new one cannot be read back.
    #[error("shard {shard}: {error}")]
    Recovery { shard: u16, error: RecoveryError },
    /// The new generation cannot be written (the medium is broken or full).
    #[error("cannot rewrite shard {shard}: {error}")]
    Append { shard: u16, error: AppendError },
    /// The new generation does not contain the records that were written.
    #[error("shard {shard} was rewritten with {written} records, but {read} were read back")]
    Unequal { shard: u16, written: u64, read: u64 },
    #[error("{}: {error}", path.display())]
    Manifest {
        /// The data folder.
        path: PathBuf,
        error: ManifestError,
    },
    /// A folder cannot be read or changed (the operator has to correct that).
    #[error("{what} {}: {error}", path.display())]
    Folder {
        /// The operation that failed.
        what: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    /// The caller's progress function has ended the rewrite.
    #[error("{0}")]
    Stopped(io::Error),
}

impl Layout {
    const fn recovery(&self, shard: u16, is_salvage: bool) -> RecoveryConfig {
        RecoveryConfig {
            node: self.node,
            shard,
            is_salvage,
        }
    }

    const fn log(&self, shard: u16) -> LogConfig {
        LogConfig {
            node: self.node,
            shard,
            segment_bytes: self.segment_bytes,
            sync: SyncPolicy::Always,
            // There is nothing to compact: all records that are written are live.
            space_percent: 200,
            seed: self.seed ^ (shard as u64) << 48,
        }
    }
}

impl RewriteError {
    pub(crate) fn folder(what: &'static str, path: &Path, error: io::Error) -> Self {
        let path = path.to_path_buf();
        Self::Folder { what, path, error }
    }

    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Recovery { error, .. } => recovery_exit(error),
            Self::Append { .. } | Self::Unequal { .. } => Exit::Storage,
            Self::Folder { .. } | Self::Manifest { .. } => Exit::Data,
            Self::Stopped(_) => Exit::Ok,
        }
    }
}

/// The exit code for a log that cannot be used.
#[must_use]
pub const fn recovery_exit(error: &RecoveryError) -> Exit {
    match error {
        RecoveryError::Foreign { .. } => Exit::Data,
        RecoveryError::Damaged(_)
        | RecoveryError::Unreadable { .. }
        | RecoveryError::Unsettled { .. }
        | RecoveryError::Memory { .. } => Exit::Storage,
    }
}

/// Gives the data folder at `dir`, which the caller has locked, the number of shards in `layout`.
/// A folder of format 1 gets format 2.
pub fn reshard(
    dir: &Path,
    manifest: &Manifest,
    layout: &Layout,
    watch: &mut Watch<'_>,
) -> Result<Rewritten, RewriteError> {
    rewrite(dir, manifest, layout, [None, None], watch)
}

/// The same for a folder that has the first of two keys, and gets the second one.
pub fn rewrite(
    dir: &Path,
    manifest: &Manifest,
    layout: &Layout,
    [old_key, key]: [Option<MasterKey>; 2],
    watch: &mut Watch<'_>,
) -> Result<Rewritten, RewriteError> {
    generation::clear_strays(dir, manifest.generation)?;
    let old = Generation::in_use(dir, manifest).with_key(old_key);
    let (survivors, shards) = gather(&old, manifest, layout, false, watch)?;
    let new = write(dir, manifest.generation + 1, key, &survivors, layout, watch)?;
    switch(dir, manifest, &new, watch)?;
    watch.step()?;
    old.remove()?;
    Ok(Rewritten::of(&new, &survivors, &shards))
}

impl Rewritten {
    fn of(new: &Generation, survivors: &Survivors, shards: &[ShardRead]) -> Self {
        Self {
            generation: new.number(),
            records: survivors.records(),
            records_read: shards.iter().map(|shard| shard.report.records).sum(),
            bytes_read: shards.iter().map(|shard| shard.report.bytes_read).sum(),
        }
    }
}

fn gather(
    old: &Generation,
    manifest: &Manifest,
    layout: &Layout,
    is_salvage: bool,
    watch: &mut Watch<'_>,
) -> Result<(Survivors, Vec<ShardRead>), RewriteError> {
    let mut survivors = Survivors::new(layout.shards, layout.memory_max, layout.seed, layout.now);
    // A salvage reads everything twice, and a third time as a starting node would.
    let passes = if is_salvage { 3 } else { 1 };
    watch.begin(Phase::Reading, passes * old.segment_bytes()?);
    let mut shards = Vec::new();
    for (shard, path) in old.shards() {
        let config = layout.recovery(shard, is_salvage);
        survivors.allow_second_pass();
        let mut read = reading::read_shard(&path, config.clone(), old.key, watch, |entry| {
            if manifest.needs_migration() {
                survivors.migrate(entry, layout.tombstone_age)
            } else {
                survivors.apply(entry)
            }
        })?;
        if read.outcome.is_ok() && survivors.begin_second_pass() {
            let again = reading::read_shard(&path, config, old.key, watch, |entry| {
                survivors.apply_again(entry)
            })?;
            // The survivors reflect the findings of the first pass.
            read.outcome = again.outcome.and(read.outcome);
        }
        match &read.outcome {
            Ok(start) => survivors.observe(start.stamp),
            Err(error) => {
                let error = error.clone();
                return Err(RewriteError::Recovery { shard, error });
            }
        }
        match survivors.end_log() {
            Err(RecoveryError::Unreadable { file, .. }) if is_salvage => {
                survivors.lost.push((shard, file));
            }
            ended => ended.map_err(|error| RewriteError::Recovery { shard, error })?,
        }
        shards.push(read);
    }
    let shard = shards.len().saturating_sub(1) as u16;
    (survivors.judge_memory()).map_err(|error| RewriteError::Recovery { shard, error })?;
    Ok((survivors, shards))
}

/// Writes the survivors as generation `number` and reads them back. If that fails, the new
/// generation is removed, which frees its space.
fn write(
    dir: &Path,
    number: u64,
    key: Option<MasterKey>,
    survivors: &Survivors,
    layout: &Layout,
    watch: &mut Watch<'_>,
) -> Result<Generation, RewriteError> {
    let new = Generation::new(dir, number, layout.shards).with_key(key);
    match fill(&new, survivors, layout, watch) {
        Ok(()) => Ok(new),
        Err(error @ RewriteError::Stopped(_)) => Err(error),
        Err(error) => {
            if let Err(error) = new.remove() {
                tracing::warn!("{error}");
            }
            Err(error)
        }
    }
}

fn fill(
    new: &Generation,
    survivors: &Survivors,
    layout: &Layout,
    watch: &mut Watch<'_>,
) -> Result<(), RewriteError> {
    watch.begin(Phase::Writing, 0);
    watch.expect_records(survivors.records() + survivors.tombstones());
    new.create(watch)?;
    let mut written = Vec::new();
    for ((shard, path), store) in new.shards().zip(survivors.stores()) {
        let config = layout.log(shard);
        let state = (survivors.stamp(), survivors.now());
        let hard_states = survivors.hard_states(shard);
        let entries =
            writing::write_shard(store, &hard_states, &path, config, new.key, state, watch)?;
        written.push(entries);
    }
    check(new, &written, layout, watch)
}

/// Reads a new generation as a starting node will, and compares the number of records.
fn check(
    new: &Generation,
    written: &[u64],
    layout: &Layout,
    watch: &mut Watch<'_>,
) -> Result<(), RewriteError> {
    watch.begin(Phase::Checking, new.segment_bytes()?);
    for ((shard, path), &written) in new.shards().zip(written) {
        let config = layout.recovery(shard, false);
        let mut read = 0;
        let found = reading::read_shard(&path, config, new.key, watch, |_| {
            read += 1;
            Ok(())
        })?;
        match found.outcome {
            Err(error) => return Err(RewriteError::Recovery { shard, error }),
            Ok(_) if read != written => {
                return Err(RewriteError::Unequal {
                    shard,
                    written,
                    read,
                });
            }
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Makes `new` the generation that the node uses.
fn switch(
    dir: &Path,
    manifest: &Manifest,
    new: &Generation,
    watch: &mut Watch<'_>,
) -> Result<(), RewriteError> {
    watch.begin(Phase::Switching, 0);
    watch.step()?;
    let next = Manifest {
        format: manifest.format.max(FORMAT),
        generation: new.number(),
        shards: new.shard_count(),
        key_check: super::keys::check(new.key),
        ..manifest.clone()
    };
    next.write(dir).map_err(|error| RewriteError::Manifest {
        path: dir.to_path_buf(),
        error,
    })
}
