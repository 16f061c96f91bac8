//! Salvages a damaged generation: its readable records go into a new generation. The damaged one is
//! kept as a whole, in the folder `quarantine-NUMBER`, and is never removed.
//!
//! If a delete or a newer version of a key is among the lost records, an older version of that key
//! may come back. In a ring with ranks, the folder is distrusted, so the other copies replace its own.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use files::disk::{copy_owner, inherit_owner};
use files::whole_file;
use storage::wal::cipher::MasterKey;
use storage::wal::names::{FileName, Lsn};
use storage::wal::recovery::{DamagedRange, RecoveryError};

use super::generation::{self, Generation};
use super::reading::{self, ShardRead};
use super::survivors::Survivors;
use super::watch::Watch;
use super::{Layout, RewriteError, Rewritten};
use crate::manifest::{FORMAT_UPGRADED, Manifest};
use crate::{distrust, founding, mode};

/// A generation that was read for a salvage.
pub struct Salvage {
    old: Generation,
    survivors: Survivors,
    shards: Vec<ShardRead>,
    losses: Vec<Loss>,
}

/// Records that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loss {
    pub shard: u16,
    /// Their place and their lsns.
    pub range: DamagedRange,
}

/// The result of a salvage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvaged {
    pub rewritten: Rewritten,
    /// The new folder of the damaged generation; `None` if it was not moved.
    pub quarantine: Option<PathBuf>,
}

impl Salvage {
    /// Reads the data folder at `dir`, which the caller has locked. It writes nothing. The new
    /// generation gets the same key.
    pub fn examine(
        dir: &Path,
        manifest: &Manifest,
        layout: &Layout,
        key: Option<MasterKey>,
        watch: &mut Watch<'_>,
    ) -> Result<Self, RewriteError> {
        let old = Generation::in_use(dir, manifest).with_key(key);
        let (survivors, shards) = super::gather(&old, manifest, layout, true, watch)?;
        let mut losses = Vec::new();
        for ((shard, path), read) in old.shards().zip(&shards) {
            let found = read.report.damage.iter().cloned();
            let known = losses.len();
            losses.extend(found.map(|range| Loss { shard, range }));
            // A starting node decides whether there is damage at all.
            let config = layout.recovery(shard, false);
            let outcome = reading::read_shard(&path, config, key, watch, |_| Ok(()))?.outcome;
            match outcome {
                Ok(_) => losses.truncate(known),
                Err(RecoveryError::Damaged(range)) if losses.len() == known => {
                    losses.push(Loss { shard, range });
                }
                Err(RecoveryError::Damaged(_)) => {}
                // No record that counts is known to be missing. But a node does not start with an
                // unreadable file, so the log has to be rewritten.
                Err(RecoveryError::Unreadable { file, .. }) => losses.push(Loss {
                    shard,
                    range: unread(file),
                }),
                Err(error) => return Err(RewriteError::Recovery { shard, error }),
            }
        }
        for (shard, file) in &survivors.lost {
            if losses.iter().all(|it| it.shard != *shard) {
                losses.push(Loss {
                    shard: *shard,
                    range: unread(*file),
                });
            }
        }
        Ok(Self {
            old,
            survivors,
            shards,
            losses,
        })
    }

    /// The losses. If there are none, no salvage is needed.
    #[must_use]
    pub fn losses(&self) -> &[Loss] {
        &self.losses
    }

    /// The number of values that can be kept.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.survivors.records()
    }

    /// Writes the readable records as the new generation in use, and renames the damaged one.
    pub fn mend(
        self,
        dir: &Path,
        manifest: &Manifest,
        layout: &Layout,
        watch: &mut Watch<'_>,
    ) -> Result<Salvaged, RewriteError> {
        generation::clear_strays(dir, manifest.generation)?;
        let next = manifest.generation + 1;
        let new = super::write(dir, next, self.old.key, &self.survivors, layout, watch)?;
        watch.step()?;
        // Mark the old generation before the switch: after a crash it would otherwise be removed as
        // a leftover.
        self.old.annotate(&self.note())?;
        declare_loss(dir, manifest)?;
        super::switch(dir, manifest, &new, watch)?;
        watch.step()?;
        let quarantine = Some(self.old.quarantine()?);
        let rewritten = Rewritten::of(&new, &self.survivors, &self.shards);
        Ok(Salvaged {
            rewritten,
            quarantine,
        })
    }

    /// Writes the readable records as a new data folder at `out`, which must be empty or missing.
    /// The damaged one stays as it is.
    pub fn copy(
        self,
        out: &Path,
        manifest: &Manifest,
        layout: &Layout,
        watch: &mut Watch<'_>,
    ) -> Result<Salvaged, RewriteError> {
        let failed = |error| RewriteError::folder("making", out, error);
        fs::create_dir_all(out).map_err(failed)?;
        if fs::read_dir(out).map_err(failed)?.next().is_some() {
            let error = io::ErrorKind::DirectoryNotEmpty.into();
            return Err(RewriteError::folder("writing to", out, error));
        }
        let source = fs::metadata(self.old.path());
        source
            .and_then(|it| copy_owner(&it, &fs::File::open(out)?))
            .map_err(failed)?;
        let next = manifest.generation + 1;
        let new = super::write(out, next, self.old.key, &self.survivors, layout, watch)?;
        declare_loss(out, manifest)?;
        let old = self.old.path();
        let dir = old.parent().expect("a generation lies in a data folder");
        copy_ring_files(dir, out)
            .map_err(|error| RewriteError::folder("writing to", out, error))?;
        super::switch(out, manifest, &new, watch)?;
        Ok(Salvaged {
            rewritten: Rewritten::of(&new, &self.survivors, &self.shards),
            quarantine: None,
        })
    }

    fn note(&self) -> String {
        let mut note = String::from(
            "`chordite wal salvage` has copied the readable records to a new generation.\n\
             It could not read:\n",
        );
        for Loss { shard, range } in &self.losses {
            let DamagedRange { from, to, .. } = range;
            let (file, first, last) = (FileName::Segment(range.segment), range.first, range.last);
            let _ = writeln!(
                note,
                "shard {shard}, {file}: bytes {from} to {to}, records {first} to {last}"
            );
        }
        note.push_str("No node reads this folder any more; remove it when you do not need it.\n");
        note
    }
}

impl Loss {
    /// The number of lost records, including commit records.
    #[must_use]
    pub const fn records(&self) -> u64 {
        let DamagedRange { first, last, .. } = self.range;
        last.0.saturating_add(1).saturating_sub(first.0)
    }
}

/// Call this before the switch, so that no crash leaves the new generation without the note.
/// A folder of format 3 gets it too, because its ring may have been upgraded meanwhile.
fn declare_loss(dir: &Path, manifest: &Manifest) -> Result<(), RewriteError> {
    if manifest.format < FORMAT_UPGRADED {
        return Ok(());
    }
    distrust::declare(dir).map_err(|error| RewriteError::folder("writing to", dir, error))
}

/// Copies the files that tie a folder to its ring.
fn copy_ring_files(dir: &Path, out: &Path) -> io::Result<()> {
    for name in [founding::FILE, mode::FILE] {
        let bytes = match input::bytes(&dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            bytes => bytes?,
        };
        whole_file::replace(&out.join(name), &bytes, whole_file::PRIVATE)?;
        inherit_owner(&out.join(name))?;
    }
    Ok(())
}

/// An empty range in `file`, because it is not known which records are missing.
const fn unread(file: FileName) -> DamagedRange {
    DamagedRange {
        segment: file.number(),
        from: 0,
        to: 0,
        first: Lsn(0),
        last: Lsn(0),
    }
}
