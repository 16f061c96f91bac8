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
    /// The format level. A folder from before format 3 does not state it.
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
    /// Only a node whose settings allow ranks writes this.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "optional_level"
    )]
    pub rank_level: Option<FormatLevel>,
    /// Only a node of a ring with an authority writes this.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "optional_level"
    )]
    pub delta_level: Option<FormatLevel>,
    /// Only a founder that others have voted for writes this.
    #[serde(default, skip_serializing_if = "is_needless", with = "SecondingName")]
    pub second_host: Seconding,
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

#[derive(Serialize, Deserialize)]
#[serde(remote = "FormatLevel", rename_all = "lowercase")]
enum LevelName {
    Joining,
    Founding,
    New,
    Compatible,
    Upgraded,
}

mod optional_level {
    use serde::{Deserializer, Serializer};

    use super::{FormatLevel, LevelName};

    pub(super) fn serialize<S: Serializer>(
        level: &Option<FormatLevel>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match level {
            Some(level) => LevelName::serialize(level, to),
            None => to.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<FormatLevel>, D::Error> {
        LevelName::deserialize(from).map(Some)
    }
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

/// The version of a folder whose logs may have entries of format 3. A program without that format
/// would take these for damage, and refuses the folder by this number.
pub(crate) const FORMAT_UPGRADED: u32 = 3;

/// The version of a folder whose logs may have ranks.
pub(crate) const FORMAT_RANKED: u32 = 4;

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
            rank_level: None,
            delta_level: None,
            second_host: Seconding::Needless,
        }
    }

    /// Reads the manifest of the folder `dir`; `None` when it has none.
    pub fn read(dir: &Path) -> Result<Option<Self>, ManifestError> {
        let Some(text) = input::stored_text(&dir.join(FILE))? else {
            return Ok(None);
        };
        let malformed = |error: serde_json::Error| ManifestError::Malformed(error.to_string());
        // Read the format first: a newer one may have other fields.
        let Versioned { format } = serde_json::from_str(&text).map_err(malformed)?;
        if !(1..=u64::from(FORMAT_DELTAS)).contains(&format) {
            return Err(ManifestError::OtherFormat { found: format });
        }
        let manifest: Self = serde_json::from_str(&text).map_err(malformed)?;
        if manifest.shards == 0 {
            return Err(ManifestError::Malformed("`shards` starts at 1".into()));
        }
        Ok(Some(manifest))
    }

    /// Writes the manifest of the folder `dir`, so that it survives a power cut.
    pub fn write(&self, dir: &Path) -> Result<(), ManifestError> {
        let fresh = dir.join(FRESH_FILE);
        let mut text = serde_json::to_vec_pretty(self).map_err(io::Error::from)?;
        text.push(b'\n');
        let mut file = private_file(&fresh, true)?;
        file.write_all(&text)?;
        file.sync_all()?;
        fs::rename(&fresh, dir.join(FILE))?;
        sync_folder(dir)?;
        Ok(())
    }

    /// The level of format 4, also if the file does not state it.
    #[must_use]
    pub fn ranks(&self) -> FormatLevel {
        self.level_of(FORMAT_RANKED, self.rank_level)
    }

    /// The level of format 5, also if the file does not state it.
    #[must_use]
    pub fn deltas(&self) -> FormatLevel {
        self.level_of(FORMAT_DELTAS, self.delta_level)
    }

    fn level_of(&self, format: u32, stated: Option<FormatLevel>) -> FormatLevel {
        match (stated, self.level) {
            (Some(level), _) => level,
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
        if !config.keeps_places {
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
    pub(crate) fn generation_path(&self, dir: &Path) -> PathBuf {
        generation_path(dir, self.generation)
    }

    /// The folder of a shard of that generation.
    #[must_use]
    pub fn shard_path(&self, dir: &Path, shard: u16) -> PathBuf {
        shard_path(dir, self.generation, shard)
    }
}

/// Whether the manifest in `dir` states a level. If not, it is from before format 3, or a person has
/// written it.
pub(super) fn has_level(dir: &Path) -> bool {
    has_field(dir, "level")
}

/// Whether the manifest in `dir` shows that its node has run with `minority = refuse`.
pub(super) fn shows_ranks(dir: &Path) -> bool {
    has_field(dir, "rank_level")
        || matches!(Manifest::read(dir), Ok(Some(it)) if it.format == FORMAT_RANKED)
}

/// It works on a manifest whose other fields are damaged too.
fn has_field(dir: &Path, name: &str) -> bool {
    let text = input::text(&dir.join(FILE)).unwrap_or_default();
    serde_json::from_str(&text).is_ok_and(|it: serde_json::Value| it.get(name).is_some())
}

/// Stores the levels of the ring in the folder `dir`, unless it has higher ones. A founding is noted
/// even then, because another shard may have stored the next level first.
pub fn raise_levels(
    dir: &Path,
    level: FormatLevel,
    rank_level: Option<FormatLevel>,
    delta_level: Option<FormatLevel>,
    second_host: Seconding,
) -> Result<(), ManifestError> {
    // Every shard calls this, and may go on only when the file is durable.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    let stored = Manifest::read(dir)?.ok_or(io::Error::from(io::ErrorKind::NotFound))?;
    let stored = Manifest {
        founder: stored.is_founder(),
        ..stored
    };
    let mut manifest = Manifest {
        level: stored.level.max(level),
        founder: stored.founder || level == FormatLevel::Founding,
        rank_level: stored.rank_level.max(rank_level),
        delta_level: stored.delta_level.max(delta_level),
        second_host: stored.second_host.max(second_host),
        ..stored.clone()
    };
    if manifest == stored {
        return Ok(());
    }
    if manifest.delta_level.is_some_and(FormatLevel::writes_format) && level.writes_format() {
        manifest.format = FORMAT_DELTAS;
    } else if manifest.rank_level.is_some_and(FormatLevel::is_agreed) {
        manifest.format = manifest.format.max(FORMAT_RANKED);
    } else if level.writes_format() {
        manifest.format = manifest.format.max(FORMAT_UPGRADED);
    }
    manifest.write(dir)
}

/// The folder of a generation below `dir`.
#[must_use]
pub(crate) fn generation_path(dir: &Path, generation: u64) -> PathBuf {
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
    fn the_words_and_their_order_are_those_of_stored_files() {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"{
  "format": 5,
  "node": "a:1",
  "ring": "dev",
  "shards": 2,
  "generation": 3,
  "level": "new",
  "founder": true,
  "virtual_nodes": 32,
  "key_check": "ab",
  "rank_level": "upgraded",
  "delta_level": "founding",
  "second_host": "awaited"
}
"#;
        fs::write(dir.path().join(FILE), text).unwrap();
        let manifest = Manifest::read(dir.path()).unwrap().unwrap();
        manifest.write(dir.path()).unwrap();
        assert_eq!(fs::read_to_string(dir.path().join(FILE)).unwrap(), text);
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
                raise_levels(dir.path(), level, None, None, Seconding::Needless).unwrap();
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
            (manifest.format, manifest.ranks())
        };
        Manifest::first("a:1", "dev", 2).write(dir).unwrap();
        assert_eq!(stored(), (2, Joining));
        for (level, rank_level, wanted) in [
            (New, None, (3, Compatible)),
            (New, Some(Upgraded), (4, Upgraded)),
            (Upgraded, Some(Compatible), (4, Upgraded)),
        ] {
            raise_levels(dir, level, rank_level, None, Seconding::Needless).unwrap();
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
