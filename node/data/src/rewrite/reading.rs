//! Reads the log of one shard with the same code as a starting node, but carries out the disk jobs
//! one after the other, on the calling thread.

use std::path::Path;

use storage::wal::cipher::MasterKey;
use storage::wal::entry::Entry;
use storage::wal::log::LogStart;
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
    watch: &mut Watch<'_>,
    sink: impl FnMut(&Entry<'_>) -> Result<(), String>,
) -> Result<ShardRead, RewriteError> {
    read_with_key(path, config, None, watch, sink)
}

/// Reads a log that may be encrypted, like [`read_shard`].
pub fn read_with_key(
    path: &Path,
    config: RecoveryConfig,
    key: Option<MasterKey>,
    watch: &mut Watch<'_>,
    mut sink: impl FnMut(&Entry<'_>) -> Result<(), String>,
) -> Result<ShardRead, RewriteError> {
    read(path, config, key, watch, &mut sink)
}

/// This function is not generic, so that it is optimised even if its caller is not.
fn read(
    path: &Path,
    config: RecoveryConfig,
    key: Option<MasterKey>,
    watch: &mut Watch<'_>,
    mut sink: &mut dyn FnMut(&Entry<'_>) -> Result<(), String>,
) -> Result<ShardRead, RewriteError> {
    let files = list(path)?.files;
    let mut disk = DiskFolder::new(path.to_path_buf(), Access::Read);
    let mut recovery = Recovery::new(config, &files).with_key(key);
    loop {
        while let Some(job) = recovery.poll_job() {
            watch.step()?;
            recovery.handle_disk(disk.carry_out(job), &mut sink);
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
