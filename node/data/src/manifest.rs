//! `manifest.json`: the owner of a data folder, and the generation in use. The file is replaced as
//! a whole: the new one is written beside it, synced and renamed over it.
//!
//! ```text
//! DIR/lock                                  held by the process that uses the folder
//! DIR/manifest.json                         {format, node, ring, shards, generation, level, …}
//! DIR/minority                              the mode, see `mode`
//! DIR/wal-<generation>/shard-<NNN>/*.wal    the segments of a shard
//! ```

use std::fs;
use std::io::{self, Write as _};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use files::config::Config;
use files::disk::{private_file, sync_folder};
use proto::chord::Seconding;
use proto::message::level::FormatLevel;
use proto::peer::{NodeName, Peer, RingParams};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The contents of `manifest.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the folder's layout: from [`FORMAT`] to [`FORMAT_DELTAS`].
    pub format: u32,
    /// The name that the node advertises.
    pub node: String,
    /// The ring it is a member of.
    pub ring: String,
    /// How many shards the generation has.
    pub shards: u8,
    /// The generation in use.
    pub generation: u64,
    /// The format level. Versions without format 3 neither write nor read it.
    #[serde(with = "LevelName", default = "compatible")]
    pub level: FormatLevel,
    /// Whether the node has stored [`FormatLevel::Founding`], whichever level it has now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub founder: bool,
    /// The places on the ring with which the folder was created. Without it, there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub virtual_nodes: Option<NonZeroU16>,
    /// Identifies the key of an encrypted generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_check: Option<String>,
}

/// The whole file: a manifest, and the fields that came after its type was released.
#[derive(Serialize)]
struct Stored<'a> {
    #[serde(flatten)]
    manifest: &'a Manifest,
    #[serde(flatten)]
    later: LaterFields,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterFields {
    /// Only a node whose settings allow ranks writes this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rank_level: Option<NamedLevel>,
    /// Only a node of a ring with an authority writes this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delta_level: Option<NamedLevel>,
    /// Only a founder that others have voted for writes this.
    #[serde(default, skip_serializing_if = "is_needless", with = "SecondingName")]
    second_host: Seconding,
}

impl LaterFields {
    pub fn new(rank_level: Option<FormatLevel>, delta_level: Option<FormatLevel>) -> Self {
        Self {
            rank_level: rank_level.map(NamedLevel),
            delta_level: delta_level.map(NamedLevel),
            second_host: Seconding::Needless,
        }
    }

    #[must_use]
    pub const fn with_seconding(mut self, seconding: Seconding) -> Self {
        self.second_host = seconding;
        self
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Seconding", rename_all = "lowercase")]
enum SecondingName {
    Needless,
    Awaited,
    Over,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_needless(seconding: &Seconding) -> bool {
    *seconding == Seconding::Needless
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct NamedLevel(#[serde(with = "LevelName")] FormatLevel);

#[derive(Serialize, Deserialize)]
#[serde(remote = "FormatLevel", rename_all = "lowercase")]
enum LevelName {
    Joining,
    Founding,
    New,
    Compatible,
    Upgraded,
}

const fn compatible() -> FormatLevel {
    FormatLevel::Compatible
}

/// Why a manifest cannot be read or written.
#[derive(Debug, Error)]
pub enum ManifestError {
    /// A file operation failed: the operator has to solve that, or the disk is broken.
    #[error("{FILE}: {0}")]
    Io(#[from] io::Error),
    /// The file is damaged, or was edited wrongly.
    #[error("{FILE} cannot be parsed: {0}; `chordite wal rebuild-manifest` writes a new one")]
    Malformed(String),
    /// Another version of Chordite has written the file (the operator has to correct that).
    #[error(
        "{FILE} has format {found}, this version reads formats 1 to {FORMAT_DELTAS}: use the \
         newer version of Chordite that wrote it"
    )]
    OtherFormat {
        /// The format found.
        found: u64,
    },
}

/// The version of the layout that is written and read, logs included.
pub const FORMAT: u32 = 2;

/// The version of a folder whose logs may have entries of format 3. An older node would take these
/// for damage, and refuses the folder by this number.
pub const FORMAT_UPGRADED: u32 = 3;

/// The version of a folder whose logs may have ranks.
pub const FORMAT_RANKED: u32 = 4;

/// The version of a folder whose logs may have deltas, sets and flush tombstones, with or without ranks.
pub const FORMAT_DELTAS: u32 = 5;

pub const FILE: &str = "manifest.json";

impl Manifest {
    /// The manifest of a new folder.
    #[must_use]
    pub fn first(node: &str, ring: &str, shards: u8) -> Self {
        Self {
            format: FORMAT,
            node: node.into(),
            ring: ring.into(),
            shards,
            generation: 0,
            level: FormatLevel::Joining,
            founder: false,
            virtual_nodes: None,
            key_check: None,
        }
    }

    /// Reads the manifest of the folder `dir`; `None` when it has none.
    pub fn read(dir: &Path) -> Result<Option<Self>, ManifestError> {
        let text = match input::text(&dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let malformed = |error: serde_json::Error| ManifestError::Malformed(error.to_string());
        // Read the format first: a newer one may have other fields.
        let Versioned { format } = serde_json::from_str(&text).map_err(malformed)?;
        if !(1..=u64::from(FORMAT_DELTAS)).contains(&format) {
            return Err(ManifestError::OtherFormat { found: format });
        }
        let manifest: Self = serde_json::from_str(&text).map_err(malformed)?;
        serde_json::from_str::<LaterFields>(&text).map_err(malformed)?;
        if manifest.shards == 0 {
            return Err(ManifestError::Malformed("`shards` starts at 1".into()));
        }
        Ok(Some(manifest))
    }

    /// Writes the manifest of the folder `dir`, so that it survives a power cut. The later levels
    /// in the file stay.
    pub fn write(&self, dir: &Path) -> Result<(), ManifestError> {
        self.write_with(dir, stored_later(dir)?)
    }

    /// The same with other levels.
    pub(super) fn write_with(&self, dir: &Path, later: LaterFields) -> Result<(), ManifestError> {
        let fresh = dir.join(FRESH_FILE);
        let stored = Stored {
            manifest: self,
            later,
        };
        let mut text = serde_json::to_vec_pretty(&stored).map_err(io::Error::from)?;
        text.push(b'\n');
        let mut file = private_file(&fresh, true)?;
        file.write_all(&text)?;
        file.sync_all()?;
        fs::rename(&fresh, dir.join(FILE))?;
        sync_folder(dir)?;
        Ok(())
    }

    /// The rank level of the folder `dir`, which has this manifest.
    pub fn rank_level(&self, dir: &Path) -> Result<FormatLevel, ManifestError> {
        Ok(self.later_level(stored_later(dir)?.rank_level, FORMAT_RANKED))
    }

    /// The delta level of the folder `dir`, which has this manifest.
    pub fn delta_level(&self, dir: &Path) -> Result<FormatLevel, ManifestError> {
        Ok(self.later_level(stored_later(dir)?.delta_level, FORMAT_DELTAS))
    }

    fn later_level(&self, stored: Option<NamedLevel>, format: u32) -> FormatLevel {
        match (stored, self.level) {
            (Some(NamedLevel(level)), _) => level,
            (None, FormatLevel::Joining) => FormatLevel::Joining,
            _ if self.format == format => FormatLevel::New,
            // The node was in a ring without this format.
            _ => FormatLevel::Compatible,
        }
    }

    /// The high bits of the node's id, which each of its segments names.
    pub fn node_id(&self) -> Result<u64, ManifestError> {
        // An id depends on the ring's name only; the other parameters may have any value.
        let params = RingParams {
            ring: self.ring.as_str().into(),
            successors: 1,
            virtual_nodes_max: 1,
            value_max: 1,
        };
        let peer = NodeName::parse(&self.node)
            .ok()
            .and_then(|name| Peer::derive(&params, &name, 0));
        peer.map(|it| it.id().high())
            .ok_or_else(|| ManifestError::Malformed("`node` is not HOST:PORT".into()))
    }

    /// Whether the node has founded its ring.
    #[must_use]
    pub fn is_founder(&self) -> bool {
        self.founder || self.level == FormatLevel::Founding
    }

    /// The number of virtual nodes of a node with this folder.
    #[must_use]
    pub fn places(&self, config: &Config) -> u16 {
        if !config.is_auto("virtual_nodes") {
            return config.virtual_nodes;
        }
        self.virtual_nodes
            .map_or(1, NonZeroU16::get)
            .min(config.virtual_nodes_max)
    }

    /// Whether the folder has format 1, whose records are not divided by slot. It has to be
    /// rewritten before a node can use it.
    #[must_use]
    pub const fn needs_migration(&self) -> bool {
        self.format == 1
    }

    /// The folder of the generation in use.
    #[must_use]
    pub fn generation_path(&self, dir: &Path) -> PathBuf {
        generation_path(dir, self.generation)
    }

    /// The folder of a shard of that generation.
    #[must_use]
    pub fn shard_path(&self, dir: &Path, shard: u16) -> PathBuf {
        shard_path(dir, self.generation, shard)
    }
}

/// Whether the manifest in `dir` states a level. If not, an older version or a person has written it.
pub(super) fn has_level(dir: &Path) -> bool {
    let text = input::text(&dir.join(FILE)).unwrap_or_default();
    serde_json::from_str(&text).is_ok_and(|it: serde_json::Value| it.get("level").is_some())
}

/// Whether the manifest in `dir` shows that its node has run with `minority = refuse`.
pub(super) fn shows_ranks(dir: &Path) -> bool {
    stored_later(dir).is_ok_and(|it| it.rank_level.is_some())
        || matches!(Manifest::read(dir), Ok(Some(it)) if it.format == FORMAT_RANKED)
}

/// The later levels that the manifest in `dir` states. A missing or malformed file states none.
fn stored_later(dir: &Path) -> io::Result<LaterFields> {
    let text = match input::text(&dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(LaterFields::default()),
        text => text?,
    };
    Ok(serde_json::from_str(&text).unwrap_or_default())
}

/// The state of a founder's wait for a second host that the manifest in `dir` states.
pub(super) fn seconding(dir: &Path) -> Result<Seconding, ManifestError> {
    Ok(stored_later(dir)?.second_host)
}

/// Stores the levels of the ring in the folder `dir`, unless it has higher ones. A founding is noted
/// even then, because another core may have stored the next level first.
pub fn raise_levels(
    dir: &Path,
    level: FormatLevel,
    later: LaterFields,
) -> Result<(), ManifestError> {
    // Every core calls this, and may go on only when the file is durable.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    let mut manifest = Manifest::read(dir)?.ok_or(io::Error::from(io::ErrorKind::NotFound))?;
    let founder = manifest.is_founder() || level == FormatLevel::Founding;
    let stored = stored_later(dir)?;
    let later = LaterFields {
        rank_level: stored.rank_level.max(later.rank_level),
        delta_level: stored.delta_level.max(later.delta_level),
        second_host: stored.second_host.max(later.second_host),
    };
    if level <= manifest.level && later == stored && founder == manifest.is_founder() {
        return Ok(());
    }
    manifest.founder = founder;
    manifest.level = manifest.level.max(level);
    if later.delta_level.is_some_and(|it| it.0.writes_format()) && level.writes_format() {
        manifest.format = FORMAT_DELTAS;
    } else if later.rank_level.is_some_and(|it| it.0.is_agreed()) {
        manifest.format = manifest.format.max(FORMAT_RANKED);
    } else if level.writes_format() {
        manifest.format = manifest.format.max(FORMAT_UPGRADED);
    }
    manifest.write_with(dir, later)
}

/// The folder of a generation below `dir`.
#[must_use]
pub fn generation_path(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("{GENERATION_PREFIX}{generation}"))
}

/// The folder of a shard of a generation below `dir`.
#[must_use]
pub fn shard_path(dir: &Path, generation: u64, shard: u16) -> PathBuf {
    generation_path(dir, generation).join(format!("shard-{shard:03}"))
}

/// All generations below `dir`, in use or not, in their order.
pub fn generations(dir: &Path) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(parse_generation);
        found.extend(number);
    }
    found.sort_unstable();
    Ok(found)
}

/// Removes generation `number`, which is not in use. A salvaged one is renamed instead.
pub(crate) fn put_away(dir: &Path, number: u64) -> io::Result<()> {
    let path = generation_path(dir, number);
    if path.join(NOTE).exists() {
        let aside = set_aside(dir, number)?;
        tracing::info!(path = %aside.display(), "keeping a salvaged generation under another name");
        return Ok(());
    }
    tracing::info!(path = %path.display(), "removing a generation that is not in use");
    fs::remove_dir_all(&path)?;
    sync_folder(dir)
}

pub(super) fn set_aside(dir: &Path, number: u64) -> io::Result<PathBuf> {
    let aside = dir.join(format!("quarantine-{number}"));
    fs::rename(generation_path(dir, number), &aside)?;
    sync_folder(dir)?;
    Ok(aside)
}

/// The number in a generation's name. Accepts a name only as this program writes it: `wal-2`, not
/// `wal-02`.
fn parse_generation(name: &str) -> Option<u64> {
    let number: u64 = name.strip_prefix(GENERATION_PREFIX)?.parse().ok()?;
    (name == format!("{GENERATION_PREFIX}{number}")).then_some(number)
}

/// The field that every format has.
#[derive(Deserialize)]
struct Versioned {
    format: u64,
}

/// The note that marks a salvaged generation.
pub(super) const NOTE: &str = "SALVAGED.txt";

const FRESH_FILE: &str = "manifest.json.new";
const GENERATION_PREFIX: &str = "wal-";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_reads_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Manifest::read(dir.path()).unwrap(), None);
        let mut manifest = Manifest::first("a:1", "dev", 2);
        manifest.write(dir.path()).unwrap();
        manifest.generation = 7;
        manifest.write(dir.path()).unwrap();
        assert_eq!(Manifest::read(dir.path()).unwrap(), Some(manifest.clone()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        let shard = manifest.shard_path(dir.path(), 12);
        assert!(shard.ends_with("wal-7/shard-012"), "{shard:?}");
    }

    #[test]
    fn what_was_not_written_here_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        for (text, want) in [
            ("", "manifest.json cannot be parsed: EOF"),
            (
                "{}",
                "manifest.json cannot be parsed: missing field `format`",
            ),
            (
                r#"{"format": 6, "cells": []}"#,
                "manifest.json has format 6, this version reads formats 1 to 5: use the newer \
                 version of Chordite that wrote it",
            ),
            (
                r#"{"format": 2}"#,
                "manifest.json cannot be parsed: missing field `node`",
            ),
            (
                r#"{"format":2,"node":"a:1","ring":"r","shards":0,"generation":0}"#,
                "manifest.json cannot be parsed: `shards` starts at 1",
            ),
        ] {
            fs::write(dir.path().join(FILE), text).unwrap();
            let error = Manifest::read(dir.path()).unwrap_err().to_string();
            assert!(error.starts_with(want), "{text}: {error}");
        }
        fs::remove_file(dir.path().join(FILE)).unwrap();
        fs::create_dir(dir.path().join(FILE)).unwrap();
        let error = Manifest::read(dir.path()).unwrap_err();
        assert!(matches!(error, ManifestError::Io(_)), "{error}");
    }

    #[test]
    fn a_founding_is_remembered_in_any_order() {
        use FormatLevel::{Founding, Joining, New};
        for (levels, is_founder) in [
            ([Founding, New], true),
            ([New, Founding], true),
            ([Joining, New], false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            Manifest::first("a:1", "dev", 2).write(dir.path()).unwrap();
            for level in levels {
                raise_levels(dir.path(), level, LaterFields::new(None, None)).unwrap();
            }
            let manifest = Manifest::read(dir.path()).unwrap().unwrap();
            assert_eq!((manifest.level, manifest.is_founder()), (New, is_founder));
        }
    }

    #[test]
    fn the_rank_level_decides_on_format_4_and_outlasts_other_changes() {
        use FormatLevel::{Compatible, Joining, New, Upgraded};
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let stored = || {
            let manifest = Manifest::read(dir).unwrap().unwrap();
            manifest.write(dir).unwrap();
            (manifest.format, manifest.rank_level(dir).unwrap())
        };
        Manifest::first("a:1", "dev", 2).write(dir).unwrap();
        assert_eq!(stored(), (2, Joining));
        for (level, rank_level, wanted) in [
            (New, None, (3, Compatible)),
            (New, Some(Upgraded), (4, Upgraded)),
            (Upgraded, Some(Compatible), (4, Upgraded)),
        ] {
            raise_levels(dir, level, LaterFields::new(rank_level, None)).unwrap();
            assert_eq!(stored(), wanted);
        }
    }

    #[test]
    fn only_exact_names_are_generations() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "wal-0", "wal-10", "wal-2", "wal-02", "wal-+3", "wal-", "wal-1x", "x-1",
        ] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        assert_eq!(generations(dir.path()).unwrap(), [0, 2, 10]);
    }
}
