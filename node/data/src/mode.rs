//! The mode of a data folder: the `minority` with which its node has run. It holds while no setting
//! names another one, so that a new default never changes a ring.
//!
//! The mode has a file of its own, because 0.4.0 drops the unknown fields of a manifest, and because
//! a manifest may be lost and rebuilt.
//!
//! | the file `minority` | the manifest shows no ranks | it shows ranks |
//! |---|---|---|
//! | `refuse` | `refuse` | `refuse` |
//! | `serve after refuse` | `serve` | `serve` |
//! | `serve`, or no file | `serve` | the operator has to name the mode |
//! | `contested` | the operator has to name the mode | the same |

use std::io;
use std::path::Path;

use files::config::{Config, Minority};
use files::whole_file;
use proto::message::level::FormatLevel;
use thiserror::Error;

use super::manifest::{self, Manifest};
use super::segments::holds_segments;

/// Why a folder does not tell its mode. The operator has to name it.
#[derive(Debug, Error)]
pub enum ModeError {
    #[error(
        "it has run with minority = refuse, but the configuration names no mode: add the line \
         `minority = refuse`, or `minority = serve` if the other hosts have that"
    )]
    Unnamed,
    #[error(
        "cannot read its file `{FILE}`: {0}; add the line `minority = refuse` or `minority = \
         serve`, as `chordite status` shows it on the other hosts"
    )]
    Unreadable(#[from] io::Error),
    #[error(
        "its node has founded a ring with minority = refuse while other hosts ran with `serve`: to \
         join them, add the line `minority = serve`, or `data_dir = none` if their ring is in \
         memory; to keep its own ring, add `minority = refuse`"
    )]
    Contested,
    #[error("it has changed since the configuration was read: start the node again")]
    Changed,
}

/// The mode of the folder `dir`; `None` if its node has never been in a ring.
pub fn stored(dir: &Path) -> Result<Option<Minority>, ModeError> {
    if is_blank(dir) {
        return Ok(None);
    }
    match read(dir)?.as_deref() {
        Some(REFUSE) => Ok(Some(Minority::Refuse)),
        Some(CONTESTED) => Err(ModeError::Contested),
        Some(SERVE) | None if manifest::shows_ranks(dir) => Err(ModeError::Unnamed),
        Some(SERVE | SERVE_AFTER_REFUSE) | None => Ok(Some(Minority::Serve)),
        Some(_) => Err(io::Error::other("it has neither `refuse` nor `serve`").into()),
    }
}

/// The mode with which a configuration is read. A tool has to read it for a damaged folder too, so
/// the errors wait for [`check`].
#[must_use]
pub fn presumed(dir: &Path) -> Option<Minority> {
    stored(dir).unwrap_or_else(|_| match manifest::shows_ranks(dir) {
        true => Some(Minority::Refuse),
        false => Some(Minority::Serve),
    })
}

/// The mode that a node with these settings has with the folder `dir`, which may not be its own.
pub fn of(dir: &Path, config: &Config) -> Result<Minority, ModeError> {
    if config.is_named("minority") {
        return Ok(config.minority);
    }
    Ok(stored(dir)?.unwrap_or(config.minority))
}

/// Fails unless `config` names a mode or has that of the folder `dir`.
pub fn check(dir: &Path, config: &Config) -> Result<(), ModeError> {
    // A volume may have been mounted meanwhile.
    match of(dir, config)? == config.minority {
        true => Ok(()),
        false => Err(ModeError::Changed),
    }
}

/// Records the mode in the folder `dir`, which the caller has locked.
pub(super) fn record(dir: &Path, minority: Minority) -> io::Result<()> {
    let text = match minority {
        Minority::Refuse => REFUSE,
        Minority::Serve if manifest::shows_ranks(dir) => SERVE_AFTER_REFUSE,
        Minority::Serve => SERVE,
    };
    let old = read(dir);
    if old.as_ref().is_ok_and(|old| old.as_deref() == Some(text)) {
        return Ok(());
    }
    match write(dir, text) {
        // A node has to start on a full disk too, and an older folder has done without the file.
        Err(error) if files::disk::is_full(&error) && matches!(old, Ok(None)) && !is_blank(dir) => {
            Ok(())
        }
        written => written,
    }
}

/// Keeps the node of the folder `dir` from starting until its configuration names a mode.
pub fn contest(dir: &Path) -> io::Result<()> {
    write(dir, CONTESTED)
}

fn write(dir: &Path, text: &str) -> io::Result<()> {
    let path = dir.join(FILE);
    whole_file::replace(&path, format!("{text}\n").as_bytes(), whole_file::PRIVATE)?;
    files::disk::inherit_owner(&path)
}

/// A blank folder has no mode, so a first start with the wrong one does not bind its node.
fn is_blank(dir: &Path) -> bool {
    match Manifest::read(dir) {
        Ok(Some(manifest)) => manifest.level == FormatLevel::Joining,
        Ok(None) => !dir.exists() || has_no_log(dir),
        // The folder cannot be opened, and that error says more than one about its mode.
        Err(_) => dir.metadata().is_ok_and(|it| !it.is_dir()),
    }
}

fn has_no_log(dir: &Path) -> bool {
    let is_empty =
        |number| holds_segments(&manifest::generation_path(dir, number)).is_ok_and(|it| !it);
    manifest::generations(dir).is_ok_and(|all| all.into_iter().all(is_empty))
}

fn read(dir: &Path) -> io::Result<Option<String>> {
    Ok(input::stored_text(&dir.join(FILE))?.map(|text| text.trim().to_owned()))
}

pub const FILE: &str = "minority";

const REFUSE: &str = "refuse";
const SERVE: &str = "serve";
const SERVE_AFTER_REFUSE: &str = "serve after refuse";
const CONTESTED: &str = "contested";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_its_recorded_mode_and_an_older_one_serves() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let store = |format, level| {
            let first = Manifest::first("a:1", "dev", 1);
            Manifest {
                format,
                level,
                ..first
            }
            .write(dir)
            .unwrap();
        };
        store(3, FormatLevel::Joining);
        record(dir, Minority::Refuse).unwrap();
        assert_eq!(stored(dir).unwrap(), None);

        std::fs::remove_file(dir.join(FILE)).unwrap();
        store(3, FormatLevel::New);
        assert_eq!(stored(dir).unwrap(), Some(Minority::Serve));
        store(4, FormatLevel::New);
        assert!(matches!(stored(dir), Err(ModeError::Unnamed)));
        for minority in [Minority::Refuse, Minority::Serve] {
            contest(dir).unwrap();
            assert!(matches!(stored(dir), Err(ModeError::Contested)));
            record(dir, minority).unwrap();
            assert_eq!(stored(dir).unwrap(), Some(minority));
        }
        write(dir, "refuze").unwrap();
        assert!(matches!(stored(dir), Err(ModeError::Unreadable(_))));
    }
}
