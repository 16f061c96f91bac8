//! Reads the log of one shard with the same code as a starting node, but carries out the disk jobs
//! one after the other, on the calling thread.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::path::Path;

use proto::time::Now;
use storage::shard::{end_replay, restore};
use storage::store::{Store, StoreLimits};
use storage::wal::cipher::MasterKey;
use storage::wal::entry::Entry;
use storage::wal::log::LogStart;
use storage::wal::names::SegmentNumber;
use storage::wal::recovery::{Recovery, RecoveryConfig, RecoveryError, RecoveryReport};

use super::RewriteError;
use super::watch::Watch;
use crate::segments::{Access, DiskFolder, Listing};

/// The result of reading a shard's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardRead {
    /// The state from which a log would continue, or the reason why it cannot be used.
    pub outcome: Result<LogStart, RecoveryError>,
    pub report: RecoveryReport,
}

pub(crate) fn segment_bytes(path: &Path) -> Result<u64, RewriteError> {
    let listing = list(path)?;
    Ok(listing.files.iter().map(|file| file.bytes).sum())
}

/// Reads the log in `path` and passes every entry that counts to `sink`, except commit records.
pub fn read_shard(
    path: &Path,
    config: RecoveryConfig,
    key: Option<MasterKey>,
    watch: &mut Watch<'_>,
    mut sink: impl FnMut(&Entry<'_>) -> Result<(), String>,
) -> Result<ShardRead, RewriteError> {
    read(path, config, key, watch, &mut |_, entries| {
        entries.iter().try_for_each(&mut sink)
    })
}

/// Reads a log, and also finds a delta without its base, as a starting node does. For that it reads a log
/// with deltas again, and keeps only the values that they change in memory.
pub fn verify(
    path: &Path,
    config: RecoveryConfig,
    key: Option<MasterKey>,
    watch: &mut Watch<'_>,
    now: Now,
) -> Result<ShardRead, RewriteError> {
    let (mut changed, mut stamp) = (HashSet::new(), 0);
    let found = read_shard(path, config.clone(), key, watch, |entry| {
        if let Entry::Record(record) = entry {
            changed.extend(record.is_delta().then_some(record.key));
        }
        Ok(())
    })?;
    if changed.is_empty() || found.outcome.is_err() {
        return Ok(found);
    }
    let mut store = Store::new(
        StoreLimits {
            memory_max: u64::MAX,
        },
        changed.hasher().hash_one(0),
    );
    let mut found = read(path, config, key, watch, &mut |segment, entries| {
        for entry in entries {
            match entry {
                Entry::Record(it)
                    if !changed.contains(&it.key) && it.key.flushed_database().is_none() =>
                {
                    stamp = it.version.stamp.max(stamp);
                }
                _ => restore(&mut store, &mut stamp, segment, &[*entry], false, now)
                    .map_err(|error| error.to_string())?,
            }
        }
        Ok(())
    })?;
    found.outcome = found
        .outcome
        .and_then(|start| end_replay(&mut store, stamp, now).map(|()| start));
    Ok(found)
}

type Sink<'a> = &'a mut dyn FnMut(SegmentNumber, &[Entry<'_>]) -> Result<(), String>;

/// This function is not generic, so that it is optimised even if its caller is not.
fn read(
    path: &Path,
    config: RecoveryConfig,
    key: Option<MasterKey>,
    watch: &mut Watch<'_>,
    mut sink: Sink<'_>,
) -> Result<ShardRead, RewriteError> {
    let files = list(path)?.files;
    let mut disk = DiskFolder::new(path.to_path_buf(), Access::Read);
    let mut recovery = Recovery::new(config, &files).with_key(key);
    loop {
        while let Some(job) = recovery.poll_job() {
            watch.step()?;
            recovery.handle_disk_grouped(disk.carry_out(job), &mut sink);
            watch.is_reading(recovery.report());
        }
        if let Some(outcome) = recovery.poll_outcome() {
            watch.has_read();
            let report = recovery.report().clone();
            return Ok(ShardRead { outcome, report });
        }
    }
}

/// The files in the shard's folder at `path`.
pub fn list(path: &Path) -> Result<Listing, RewriteError> {
    Listing::read(path).map_err(|error| RewriteError::folder("reading", path, error))
}
