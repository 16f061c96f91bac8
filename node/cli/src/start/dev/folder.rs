//! The folder of a local ring: a given one, which is kept, or a temporary one, which is removed at
//! the end.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use data::folder::DataFolderError;
use data::{folder, mode};
use files::config::{Config, Minority, edit};
use files::exit::Exit;

use crate::failure::Failure;

/// The folder. Dropping this removes a temporary one.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    is_temporary: bool,
}

impl Folder {
    /// Creates `dir`, or a temporary folder that only this user can open.
    pub(super) fn open(dir: Option<PathBuf>) -> Result<Self, Failure> {
        let is_temporary = dir.is_none();
        let name = format!("chordite-dev-{}", std::process::id());
        let path = dir.unwrap_or_else(|| std::env::temp_dir().join(name));
        let made = DirBuilder::new()
            .mode(0o700)
            .recursive(!is_temporary)
            .create(&path);
        made.and_then(|()| fs::canonicalize(&path))
            .map(|path| Self { path, is_temporary })
            .map_err(|error| cannot_use(&path, &error))
    }

    /// Fails if nodes of the ring in this folder are running, because a start would overwrite their
    /// files.
    pub(super) fn refuse_running(&self) -> Result<(), Failure> {
        let any = Config::defaults();
        for entry in fs::read_dir(&self.path).map_err(|error| cannot_use(&self.path, &error))? {
            let node = entry
                .map_err(|error| cannot_use(&self.path, &error))?
                .path();
            let data = node.join("data");
            if let Err(DataFolderError::Locked { pid }) = folder::examine(&data, &any) {
                let (node, pid) = (node.display(), pid.trim());
                let why = format!("the ring in this folder is running: process {pid} uses {node}");
                return Err(Failure::new(Exit::Data, why));
            }
        }
        Ok(())
    }

    /// How many nodes an earlier ring in this folder had, as far as they have data.
    pub(super) fn nodes(&self) -> Result<u16, Failure> {
        let mut nodes = 0;
        for entry in fs::read_dir(&self.path).map_err(|error| cannot_use(&self.path, &error))? {
            let entry = entry.map_err(|error| cannot_use(&self.path, &error))?;
            let name = entry.file_name();
            let index = name.to_str().and_then(|name| name.strip_prefix("node-"));
            let index = index.and_then(|index| index.parse::<u16>().ok());
            if let Some(index) = index.filter(|_| entry.path().join("data").exists()) {
                nodes = nodes.max(index.saturating_add(1));
            }
        }
        Ok(nodes)
    }

    /// The mode of an earlier ring in this folder.
    pub(super) fn minority(&self) -> Option<Minority> {
        (0..self.nodes().ok()?).find_map(|index| {
            let node = self.path.join(format!("node-{index}"));
            // Some data of 0.4.0 does not tell its mode, but the last configuration does.
            mode::stored(&node.join("data")).unwrap_or_else(|_| {
                let text = input::text(&node.join("node.ini")).ok()?;
                let named = edit::value(&text, "minority").unwrap_or_default();
                Some(match named.eq_ignore_ascii_case("refuse") {
                    true => Minority::Refuse,
                    false => Minority::Serve,
                })
            })
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_temporary {
            // Ignore a failure: it only leaves a folder behind in the system's temporary folder.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

pub(super) fn cannot_use(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Data, format!("{}: {error}", path.display()))
}
