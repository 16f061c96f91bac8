//! The data folder that a command works on, locked. The configuration or the command line names it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{ArgGroup, Args};
use node::config::Config;
use node::data::folder::{DataFolder, Owner};
use node::data::keys::{self, KeyError, Keys};
use node::data::manifest::Manifest;
use node::data::rewrite::generation::Generation;
use node::engine::wal::cipher::MasterKey;
use node::exit::Exit;
use proto::peer::{NodeName, Peer, RingParams};
use serde::Serialize;

use crate::cli::failure::Failure;
use crate::cli::serve;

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
    node: u64,
    pub(super) key: Option<MasterKey>,
    config: Option<Config>,
}

/// The path and the manifest of the folder, which every report contains.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(super) struct FolderFacts {
    pub(super) data_dir: String,
    pub(super) manifest: Manifest,
}

impl FolderArgs {
    /// Locks the folder and reads its manifest.
    pub(super) fn open(&self) -> Result<LockedFolder, Failure> {
        let config = match &self.config {
            Some(file) => Some(serve::load(Some(file), &serve::SettingArgs::default())?),
            None => None,
        };
        let (path, owner) = match (&self.dir, &config) {
            (Some(dir), _) => (dir.clone(), None),
            (None, Some(config)) => (data_dir(config)?, Some(owner(config))),
            (None, None) => return Err(Failure::usage("give the folder: -c FILE or --dir DIR")),
        };
        let failed = |reason: String, exit| {
            Failure::new(exit, format!("data folder {}: {reason}", path.display()))
        };
        let keys = match (&self.encryption_key_file, &config) {
            (Some(file), _) => Keys {
                current: Some(keys::read("--encryption-key-file", file)?),
                previous: None,
            },
            (None, Some(config)) => Keys::of(config)?,
            (None, None) => Keys::default(),
        };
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
        let node = node_of(folder.manifest())?;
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

    /// The generation in use.
    pub(super) fn generation(&self) -> Generation {
        Generation::in_use(self.path(), self.manifest())
    }

    /// The high bits of the id of the node that owns the folder.
    pub(super) const fn node(&self) -> u64 {
        self.node
    }

    /// The configuration that named the folder, if one did.
    pub(super) const fn config(&self) -> Option<&Config> {
        self.config.as_ref()
    }

    pub(super) fn facts(&self) -> FolderFacts {
        FolderFacts {
            data_dir: self.path().display().to_string(),
            manifest: self.manifest().clone(),
        }
    }
}

impl FolderFacts {
    /// The facts as text for people.
    pub(super) fn render(&self) -> String {
        let Manifest {
            format,
            node,
            ring,
            shards,
            generation,
            ..
        } = &self.manifest;
        let facts = [
            ("data_dir", self.data_dir.clone()),
            ("node", node.clone()),
            ("ring", ring.clone()),
            ("format", format.to_string()),
            ("generation", generation.to_string()),
            ("shards", shards.to_string()),
        ];
        let lines = facts.map(|(name, value)| format!("{name:<10}  {value}\n"));
        lines.concat()
    }
}

fn data_dir(config: &Config) -> Result<PathBuf, Failure> {
    config.data_dir.clone().ok_or_else(|| {
        let place = config.place_of("data_dir");
        Failure::usage(format!(
            "{place}: data_dir is not set: the node keeps nothing on disk"
        ))
    })
}

fn owner(config: &Config) -> Owner {
    Owner {
        node: config.advertise.as_str().to_owned(),
        ring: config.ring.clone(),
        shards: config.shards,
    }
}

/// The high bits of the id of the node that `manifest` names.
fn node_of(manifest: &Manifest) -> Result<u64, Failure> {
    let bad = || {
        let exit = Exit::Data;
        Failure::new(exit, "the node in manifest.json is not HOST:PORT")
    };
    let name = NodeName::parse(&manifest.node).map_err(|_| bad())?;
    // An id depends on the ring's name only; the other parameters may have any value.
    let params = RingParams {
        ring: Arc::from(manifest.ring.as_str()),
        successors: 1,
        virtual_nodes_max: 1,
        value_max: 1,
    };
    let peer = Peer::derive(&params, &name, 0).ok_or_else(bad)?;
    Ok(peer.id().high())
}
