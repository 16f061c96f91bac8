//! The data folder that a command works on, locked. The configuration or the command line names it.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use data::folder::{DataFolder, Owner};
use data::keys;
use data::keys::{KeyError, Keys};
use data::manifest::Manifest;
use data::rewrite::generation::Generation;
use files::config::Config;
use files::exit::Exit;
use serde::Serialize;
use storage::wal::cipher::MasterKey;

use crate::failure::Failure;
use crate::start::serve;

/// The data folder, given by the node's configuration or by its path.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("folder").required(true).args(["config", "dir"]))]
pub(super) struct FolderArgs {
    /// The configuration of the node: its `data_dir`, which must belong to this node
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data folder itself, of any node
    #[arg(long, value_name = "DATA_DIR")]
    dir: Option<PathBuf>,
    /// The key of an encrypted folder, instead of that in the configuration
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

/// A data folder that no other process uses.
pub(super) struct LockedFolder {
    folder: DataFolder,
    /// The high bits of the id of the node that owns the folder.
    pub(super) node: u64,
    pub(super) key: Option<MasterKey>,
    /// The configuration that named the folder, if one did.
    pub(super) config: Option<Config>,
}

/// The path and the manifest of the folder, which every report contains.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct FolderFacts {
    pub(super) data_dir: String,
    pub(super) manifest: Manifest,
}

impl FolderArgs {
    /// The path of the folder, the configuration if one is named, and the keys.
    pub(super) fn locate(&self) -> Result<(PathBuf, Option<Config>, Keys), Failure> {
        let config = self.config.as_deref().map(serve::load).transpose()?;
        let path = match (&self.dir, &config) {
            (Some(dir), _) => dir.clone(),
            (None, Some(config)) => data_dir(config)?,
            (None, None) => return Err(Failure::usage("give the folder: -c FILE or --dir DIR")),
        };
        let keys = match (&self.encryption_key_file, &config) {
            (Some(file), _) => Keys {
                current: Some(keys::read("--encryption-key-file", file)?),
                previous: None,
            },
            (None, Some(config)) => Keys::of(config)?,
            (None, None) => Keys::default(),
        };
        Ok((path, config, keys))
    }

    pub(super) fn open(&self) -> Result<LockedFolder, Failure> {
        let (path, config, keys) = self.locate()?;
        let owner = config.as_ref().map(Owner::of);
        let failed = |reason: String, exit| unusable(&path, &reason, exit);
        // Taking the lock writes a file, and a wrong key changes none.
        let key = Manifest::read(&path)
            .ok()
            .flatten()
            .map_or(Ok(None), |it| keys.stored(&it))
            .map_err(|error| {
                let what = if matches!(error, KeyError::Missing) {
                    "the key is missing"
                } else {
                    "wrong key"
                };
                failed(
                    format!(
                        "{what}: give the one that it is encrypted with in --encryption-key-file"
                    ),
                    Exit::Certificates,
                )
            })?;
        let folder = DataFolder::take(&path, owner.as_ref())
            .map_err(|error| failed(error.to_string(), error.exit()))?;
        let node = folder
            .manifest()
            .node_id()
            .map_err(|error| failed(error.to_string(), Exit::Data))?;
        Ok(LockedFolder {
            folder,
            node,
            config,
            key,
        })
    }
}

impl LockedFolder {
    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }

    pub(super) const fn manifest(&self) -> &Manifest {
        self.folder.manifest()
    }

    pub(super) fn generation(&self) -> Generation {
        Generation::in_use(self.path(), self.manifest())
    }

    pub(super) fn facts(&self) -> FolderFacts {
        FolderFacts {
            data_dir: self.path().display().to_string(),
            manifest: self.manifest().clone(),
        }
    }
}

impl FolderFacts {
    pub(super) fn render(&self) -> String {
        let manifest = &self.manifest;
        let facts = [
            ("data_dir", self.data_dir.clone()),
            ("node", manifest.node.clone()),
            ("ring", manifest.ring.clone()),
            ("format", manifest.format.to_string()),
            ("generation", manifest.generation.to_string()),
            ("shards", manifest.shards.to_string()),
        ];
        let lines = facts.map(|(name, value)| format!("{name:<10}  {value}\n"));
        lines.concat()
    }

    /// The facts, a table, and the `lines` that do not fit into it.
    pub(super) fn render_with(&self, table: &str, lines: &str) -> String {
        let gap = if lines.is_empty() { "" } else { "\n" };
        format!("{}\n{table}{gap}{lines}", self.render())
    }
}

fn data_dir(config: &Config) -> Result<PathBuf, Failure> {
    config.data_dir.clone().ok_or_else(|| {
        let place = config.place_of("data_dir");
        Failure::usage(format!(
            "{place}: data_dir is none: the node keeps nothing on disk"
        ))
    })
}

pub(super) fn unusable(dir: &Path, reason: &dyn Display, exit: Exit) -> Failure {
    Failure::new(exit, format!("data folder {}: {reason}", dir.display()))
}
