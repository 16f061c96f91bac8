//! Finds the file or folder that a setting names.

use std::env;
use std::path::{Path, PathBuf};

use proto::id::Id;
use rustix::fs::{Access, access};
use rustix::io::Errno;

use super::keys::{Key, Kind};
use super::{ini, value};

/// A setting of one or several paths.
pub(super) struct Paths<'a> {
    pub(super) key: &'a Key,
    /// Relative paths start here, so that a folder with a node's files can be moved.
    pub(super) folder: &'a Path,
    /// The value without comment and quotes.
    pub(super) meant: &'a str,
    /// The value with comment and single quotes. 0.4.0 uses it if a file or folder has this name.
    pub(super) literal: &'a str,
}

impl Paths<'_> {
    /// The paths, separated by commas. A choice that may surprise the operator is added to `notes`.
    pub(super) fn resolve(&self, notes: &mut Vec<String>) -> Result<String, String> {
        let paths = self.named()?;
        let paths = match self.key.kind {
            Kind::Paths { .. } => show(
                &paths
                    .split(',')
                    .map(|it| self.readable(it.as_ref(), notes))
                    .collect::<Vec<_>>(),
            ),
            _ => show(&[self.readable(paths.as_ref(), notes)]),
        };
        let Some(moved) = self.of_service(Path::new(&paths)) else {
            return Ok(paths);
        };
        if !self.key.name.contains("key") {
            notes.push(format!(
                "using `{}`, because the service cannot create `{paths}`",
                moved.display()
            ));
        }
        Ok(show(&[moved]))
    }

    fn named(&self) -> Result<String, String> {
        let names: Vec<&str> = match self.key.kind {
            Kind::Paths { .. } => ini::items(self.meant).collect(),
            Kind::OptionalPath { .. } if value::is_none(self.meant) => Vec::new(),
            _ => vec![self.meant],
        };
        if names.len() > PATHS_MAX {
            return Err(format!("more than {PATHS_MAX} files: join them into one"));
        }
        let names = names.into_iter().filter(|name| !name.is_empty());
        let paths: Result<Vec<_>, _> = names.map(|name| self.find(name)).collect();
        // Otherwise a node could start on a new, empty folder beside the one with its data.
        let literal = self.literal.trim();
        let whole = [self.folder.join(literal)];
        if !literal.is_empty() && whole[0].exists() && paths.as_deref() != Ok(&whole) {
            return Err(format!(
                "`{}` exists under this whole name: to use it, write its absolute path in double \
                 quotes; otherwise rename it while the node is stopped",
                whole[0].display()
            ));
        }
        paths.map(|paths| show(&paths))
    }

    /// The file itself, or its credential if the file cannot be read.
    fn readable(&self, path: &Path, notes: &mut Vec<String>) -> PathBuf {
        if let Some(folder) = env::var_os("CREDENTIALS_DIRECTORY")
        && access(path, Access::READ_OK).is_err()
        && let copy = Path::new(&folder).join(credential_name(path))
        // A single byte stands in for a file that was missing at the start.
        && copy.metadata().is_ok_and(|it| it.len() > 1)
        {
            if !self.key.name.contains("key") {
                notes.push(format!(
                    "the service cannot read `{}`, so changes of that file need a restart",
                    path.display()
                ));
            }
            return copy;
        }
        path.into()
    }

    /// Under systemd a node cannot write beside its configuration, and cannot read its key there.
    /// The unit gives it a folder and a copy of the key instead.
    fn of_service(&self, path: &Path) -> Option<PathBuf> {
        let folder = |variable| env::split_paths(&env::var_os(variable)?).next();
        let credential = || {
            Some(folder("CREDENTIALS_DIRECTORY")?.join(path.file_name()?)).filter(|it| it.exists())
        };
        match self.key.name {
            "data_dir" | "log_file"
                if Path::new(self.meant).is_relative() && !path.try_exists().unwrap_or(true) =>
            {
                let nearest = path.ancestors().find(|it| it.exists())?;
                access(nearest, Access::WRITE_OK).err()?;
                Some(folder("STATE_DIRECTORY")?.join(path.strip_prefix(self.folder).ok()?))
            }
            "hostkey" | "client_key" if access(path, Access::READ_OK) == Err(Errno::ACCESS) => {
                credential()
            }
            "encryption_key_file" | "encryption_previous_key_file"
                if access(path, Access::READ_OK).is_err() =>
            {
                credential()
            }
            _ => None,
        }
    }

    fn find(&self, name: &str) -> Result<PathBuf, String> {
        if name.contains(char::REPLACEMENT_CHARACTER) {
            return Err("the encoding of a letter is unknown: save the file as UTF-8".into());
        }
        let (first, rest) = name.split_once('/').unwrap_or((name, ""));
        if matches!(first, "~" | "$HOME" | "${HOME}") {
            let home =
                env::home_dir().ok_or("this user has no home folder: write the whole path")?;
            return Ok(home.join(rest.trim_start_matches('/')));
        }
        if first.starts_with(['~', '$', '"', '\'']) {
            return Err(
                "only ~, $HOME and closed quotes are understood: write the whole path".into(),
            );
        }
        let path = self.folder.join(name);
        // A node of an open ring would make a new identity in place of the one that was meant.
        let is_read = !matches!(self.key.name, "data_dir" | "log_file");
        if is_read && !path.exists() && Path::new(name).is_file() {
            return Err(format!(
                "{} does not exist, because paths start at the configuration's folder: to use \
                 {name} of the working folder, write its absolute path",
                path.display()
            ));
        }
        Ok(path)
    }
}

/// The name of the systemd credential in which `chordite install` passes a file to the service. It
/// stands for the whole path, because files of different folders may have one name.
#[must_use]
pub fn credential_name(path: &Path) -> String {
    let path: PathBuf = path.components().collect();
    format!(
        "file-{:016x}",
        Id::digest(&[path.as_os_str().as_encoded_bytes()]).high()
    )
}

fn show(paths: &[PathBuf]) -> String {
    let names: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    names.join(",")
}

const PATHS_MAX: usize = 256;
