//! The keys of an encrypted data folder: reads them, and finds the one that its files have. No error
//! shows a key.

use std::path::Path;
use std::{fs, io};

use files::config::{Config, parse_key};
use files::random;
use storage::wal::cipher::{Encryption, MasterKey};
use thiserror::Error;

use super::manifest::{Manifest, NOTE};

/// The keys that the operator has given.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keys {
    /// The key that the folder should have.
    pub current: Option<MasterKey>,
    /// A key that it may still have.
    pub previous: Option<MasterKey>,
}

/// A problem that the operator has to solve.
#[derive(Debug, Error)]
pub enum KeyError {
    #[error("{at} {path}: {why}")]
    File {
        at: String,
        path: String,
        why: String,
    },
    #[error(
        "it is encrypted, and the key is missing: set encryption_key_file, or encryption_previous_key_file to switch encryption off"
    )]
    Missing,
    #[error(
        "wrong key: it is encrypted with another one; to change the key, also set encryption_previous_key_file"
    )]
    Wrong,
    #[error(
        "{0} has values that would not get the new encryption: move it out of the folder first"
    )]
    Leftover(String),
    #[error(
        "the new key is the same as the previous one; as credentials, their files need different names"
    )]
    Same,
}

impl Keys {
    pub fn of(config: &Config) -> Result<Self, KeyError> {
        let from_file = |name, path: Option<&Path>| {
            path.map(|path| read(&format!("{}: {name} =", config.place_of(name)), path))
                .transpose()
        };
        let keys = Self {
            current: from_file("encryption_key_file", config.encryption_key_file.as_deref())?
                .or(config.encryption_key),
            previous: from_file(
                "encryption_previous_key_file",
                config.encryption_previous_key_file.as_deref(),
            )?
            .or(config.encryption_previous_key),
        };
        if keys.current.is_some() && keys.current == keys.previous {
            return Err(KeyError::Same);
        }
        Ok(keys)
    }

    /// The key that a folder has; `None` if it is not encrypted.
    pub fn stored(&self, manifest: &Manifest) -> Result<Option<MasterKey>, KeyError> {
        let found = [None, self.current, self.previous]
            .into_iter()
            .find(|key| check(*key) == manifest.key_check);
        found.ok_or(match self.current.or(self.previous) {
            Some(_) => KeyError::Wrong,
            None => KeyError::Missing,
        })
    }

    /// Whether a folder has to be rewritten to get the current key.
    #[must_use]
    pub fn differ_from(&self, manifest: &Manifest) -> bool {
        check(self.current) != manifest.key_check
    }

    /// Checks that a node can read the folder, and can give all values in it the current key.
    pub(super) fn fit(&self, dir: &Path, manifest: &Manifest) -> Result<(), KeyError> {
        if self.stored(manifest)? == self.current {
            return Ok(());
        }
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let (path, name) = (
                entry.path(),
                entry.file_name().to_string_lossy().into_owned(),
            );
            let is_salvaged = path != manifest.generation_path(dir) && path.join(NOTE).exists();
            if is_salvaged || name.starts_with("quarantine-") || name.starts_with("set-aside-") {
                return Err(KeyError::Leftover(name));
            }
        }
        Ok(())
    }
}

/// Reads the file that the setting or flag `at` names.
pub fn read(at: &str, path: &Path) -> Result<MasterKey, KeyError> {
    let failed = |path: &Path, why| KeyError::File {
        at: at.into(),
        path: path.display().to_string(),
        why,
    };
    let bytes = input::bytes(path).map_err(|error| match ends_in_key(path) {
        true => failed(
            "(not shown)".as_ref(),
            format!("{error}; give the name of a file, not the key"),
        ),
        false => failed(path, error.to_string()),
    })?;
    let line = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
    let key = [&bytes, input::decode(&bytes).trim().as_bytes(), line]
        .into_iter()
        .find_map(parse_key);
    key.ok_or_else(|| {
        failed(
            path,
            "neither 32 bytes nor 64 hexadecimal digits; `chordite keygen --disk FILE` makes a key"
                .into(),
        )
    })
}

/// The value of [`Manifest::key_check`].
pub(super) fn check(key: Option<MasterKey>) -> Option<String> {
    key.map(|key| hex::encode(&key.check()[..16]))
}

/// The secrets for a log that is about to be opened.
pub fn encryption(key: Option<MasterKey>) -> io::Result<Option<Encryption>> {
    key.map(|key| {
        Ok(Encryption {
            key,
            entropy: random::bytes()?,
        })
    })
    .transpose()
}

/// Whether a key may have been written in place of a path. It can have slashes itself.
fn ends_in_key(path: &Path) -> bool {
    let mut ends = path
        .ancestors()
        .filter_map(|folder| path.strip_prefix(folder).ok())
        .chain([path]);
    ends.any(|end| parse_key(end.as_os_str().as_encoded_bytes()).is_some())
}
