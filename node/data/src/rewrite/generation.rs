//! A generation of logs: a folder in the data folder, with a folder for each shard. The manifest
//! names the generation in use; all others are left over from interrupted rewrites.

use std::fs;
use std::path::{Path, PathBuf};

use files::disk::{inherit_owner, make_shard_folder, sync_folder};
use storage::wal::buffer::BLOCK_BYTES;
use storage::wal::cipher::MasterKey;
use storage::wal::settings::{SEGMENT_BYTES_LEAST, SEGMENT_BYTES_MOST};

use super::watch::Watch;
use super::{RewriteError, reading};
use crate::manifest::{
    Manifest, NOTE, generation_path, generations, put_away, set_aside, shard_path,
};

/// A generation of logs. It may not exist yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Generation {
    dir: PathBuf,
    number: u64,
    shards: u8,
    pub(super) key: Option<MasterKey>,
}

impl Generation {
    /// The generation that the manifest names, in the data folder at `dir`.
    #[must_use]
    pub fn in_use(dir: &Path, manifest: &Manifest) -> Self {
        Self::new(dir, manifest.generation, manifest.shards)
    }

    pub(crate) fn new(dir: &Path, number: u64, shards: u8) -> Self {
        Self {
            dir: dir.to_path_buf(),
            number,
            shards,
            key: None,
        }
    }

    pub(super) fn with_key(self, key: Option<MasterKey>) -> Self {
        Self { key, ..self }
    }

    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    #[must_use]
    pub(crate) const fn shard_count(&self) -> u8 {
        self.shards
    }

    #[must_use]
    pub fn path(&self) -> PathBuf {
        generation_path(&self.dir, self.number)
    }

    /// The number and the folder of each shard.
    pub fn shards(&self) -> impl Iterator<Item = (u16, PathBuf)> {
        let shards = 0..u16::from(self.shards);
        shards.map(|shard| (shard, shard_path(&self.dir, self.number, shard)))
    }

    /// The size of all segments in bytes.
    pub fn segment_bytes(&self) -> Result<u64, RewriteError> {
        self.shards()
            .map(|(_, path)| reading::segment_bytes(&path))
            .sum()
    }

    /// The length of its longest segment, limited to the lengths that are allowed. New segments get
    /// this length if there is no configuration.
    pub fn longest_segment(&self) -> Result<u32, RewriteError> {
        let mut longest = 0;
        for (_, path) in self.shards() {
            let files = reading::list(&path)?.files;
            longest = files.iter().fold(longest, |max, file| max.max(file.bytes));
        }
        let longest = u32::try_from(longest).unwrap_or(u32::MAX);
        let whole = longest / BLOCK_BYTES as u32 * BLOCK_BYTES as u32;
        Ok(whole.clamp(SEGMENT_BYTES_LEAST, SEGMENT_BYTES_MOST))
    }

    /// Creates its folders durably.
    pub(super) fn create(&self, watch: &mut Watch<'_>) -> Result<(), RewriteError> {
        for (_, path) in self.shards() {
            watch.step()?;
            make_shard_folder(&path)
                .map_err(|error| RewriteError::folder("making", &path, error))?;
        }
        Ok(())
    }

    pub(super) fn remove(&self) -> Result<(), RewriteError> {
        let removed = fs::remove_dir_all(self.path()).and_then(|()| sync_folder(&self.dir));
        removed.map_err(|error| RewriteError::folder("removing", &self.path(), error))
    }

    /// Renames its folder, so that an operator can examine it later.
    pub(super) fn quarantine(&self) -> Result<PathBuf, RewriteError> {
        set_aside(&self.dir, self.number)
            .map_err(|error| RewriteError::folder("renaming", &self.path(), error))
    }

    /// Writes a note into its folder, which protects the generation from being removed.
    pub(super) fn annotate(&self, text: &str) -> Result<(), RewriteError> {
        let path = self.path().join(NOTE);
        let written = fs::write(&path, text)
            .and_then(|()| inherit_owner(&path))
            .and_then(|()| fs::File::open(&path)?.sync_all())
            .and_then(|()| sync_folder(&self.path()));
        written.map_err(|error| RewriteError::folder("writing", &path, error))
    }
}

/// Removes all generations but `current`, which an interrupted rewrite has left over. A salvaged
/// one is renamed instead.
pub(super) fn clear_strays(dir: &Path, current: u64) -> Result<(), RewriteError> {
    let found = generations(dir).map_err(|error| RewriteError::folder("reading", dir, error))?;
    let mut strays = found.into_iter().filter(|number| *number != current);
    strays.try_for_each(|number| {
        let path = generation_path(dir, number);
        put_away(dir, number).map_err(|error| RewriteError::folder("removing", &path, error))
    })
}
