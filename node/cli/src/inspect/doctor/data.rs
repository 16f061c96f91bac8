//! Checks the data folder of a configuration: it exists or can be created, it belongs to this node
//! and no other process uses it, and the disk has room for the first segments of the log.

use std::path::{Path, PathBuf};
use std::{fs, io};

use data::folder;
use data::folder::DataFolderError;
use data::keys::Keys;
use data::manifest::Manifest;
use files::config::Config;
use files::exit::Exit;
use proto::message::level::FormatLevel;

use super::{Finding, running};
use crate::failure::Failure;
use crate::listener::Process;

pub(super) fn examine(config: &Config, dir: &Path, node: Option<&Process>) -> Vec<Finding> {
    let nearest = nearest_existing(dir);
    let mut findings = vec![folder(config, dir, &nearest, node)];
    findings.extend(format(config, dir).or_else(|| format_5(config, dir)));
    findings.extend(room(config, &nearest));
    findings.extend(match config.volatile_default() {
        Some(why) => Some(Finding::fail("disk", Failure::usage(why), "")),
        None => files::disk::volatility(&nearest).map(|it| Finding::warn("disk", it, "")),
    });
    findings
}

/// The folder itself, or else the one in which the node would create it.
pub(super) fn nearest_existing(dir: &Path) -> PathBuf {
    let mut nearest = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    while is_missing(&nearest) && nearest.pop() {}
    nearest
}

pub(super) fn free_bytes(dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Warns if the ring could have format 4, and was not upgraded to it.
fn format(config: &Config, dir: &Path) -> Option<Finding> {
    let rank_level = Manifest::read(dir).ok()??.ranks();
    (config.allows_ranks() && rank_level == FormatLevel::Compatible).then(|| {
        Finding::warn(
            "format",
            "the ring has minority = refuse, but is not linearizable before format 4".to_owned(),
            "run `chordite upgrade`",
        )
    })
}

fn format_5(config: &Config, dir: &Path) -> Option<Finding> {
    let level = Manifest::read(dir).ok()??.deltas();
    (config.work().is_none() && level == FormatLevel::Compatible).then(|| {
        Finding::warn(
            "format",
            "before format 5, the ring has no sets, deltas or databases from 16 on".to_owned(),
            "run `chordite upgrade`",
        )
    })
}

/// Checks the folder itself. The node creates a missing folder, and missing parents.
fn folder(config: &Config, dir: &Path, nearest: &Path, node: Option<&Process>) -> Finding {
    let shown = dir.display();
    if let Err(error) = writable(nearest) {
        return failed(config, dir, &error.to_string(), "create it for this user");
    }
    let keys = match Keys::of(config) {
        Ok(keys) => keys,
        Err(error) => return Finding::fail("encryption", error.into(), ""),
    };
    if is_missing(dir) {
        return Finding::fine(SUBJECT, format!("{shown} will be created"));
    }
    match manifest(config, dir, node) {
        Ok(Some(manifest)) if manifest.needs_migration() => Finding::warn(
            SUBJECT,
            format!("{shown} has format 1"),
            "the next start rewrites it: keep a copy if you may go back to the older version",
        ),
        Ok(Some(manifest)) if manifest.shards != config.shards => {
            let (from, to) = (manifest.shards, config.shards);
            let detail = format!("{shown} has {from} shards, the configuration {to}");
            Finding::warn(
                SUBJECT,
                detail,
                "the next start rewrites it, which takes time",
            )
        }
        Ok(Some(manifest)) if keys.differ_from(&manifest) => Finding::warn(
            "encryption",
            format!("that of {shown} differs from the configuration"),
            "the next start rewrites it, which takes time",
        ),
        Err(DataFolderError::Key(error)) => Finding::fail(
            "encryption",
            Failure::new(Exit::Certificates, format!("{shown}: {error}")),
            "",
        ),
        Ok(Some(_)) => Finding::fine(SUBJECT, format!("{shown} is this node's")),
        Ok(None) => Finding::fine(SUBJECT, format!("{shown} can be written")),
        Err(error) => {
            let advice = match error {
                DataFolderError::Locked { .. } | DataFolderError::Mode(_) => "",
                _ => "name this node's own folder, or an empty one",
            };
            failed(config, dir, &error.to_string(), advice)
        }
    }
}

/// The manifest, if the node could start with this folder once its own process has ended.
fn manifest(
    config: &Config,
    dir: &Path,
    node: Option<&Process>,
) -> Result<Option<Manifest>, DataFolderError> {
    let examined = folder::examine(dir, config);
    if matches!(examined, Err(DataFolderError::Locked { .. }))
        && node.is_some_and(|it| it.has_open(&dir.join(running::LOCK_FILE)))
        && let Some(manifest) = Manifest::read(dir)?
        && running::is_own(config, &manifest.node, &manifest.ring)
    {
        Keys::of(config)?.stored(&manifest)?;
        return Ok(Some(manifest));
    }
    examined
}

fn failed(config: &Config, dir: &Path, why: &str, advice: &'static str) -> Finding {
    let place = config.place_of("data_dir");
    let message = format!("{place}: data_dir = {}: {why}", dir.display());
    Finding::fail(SUBJECT, Failure::new(Exit::Data, message), advice)
}

/// Checks the free space. Each shard's log soon has three segments: the current one, the next, and its reserve.
fn room(config: &Config, nearest: &Path) -> Option<Finding> {
    let free_bytes = free_bytes(nearest)?;
    let needed_bytes = 3 * u64::from(config.segment_bytes) * u64::from(config.shards);
    let (free, needed) = (free_bytes >> 20, needed_bytes.div_ceil(1 << 20));
    Some(if free_bytes < needed_bytes {
        let detail = format!("{free} MiB are free, but a new log needs {needed} MiB");
        Finding::warn("disk", detail, "writes are refused until there is room")
    } else {
        Finding::fine("disk", format!("{free} MiB are free"))
    })
}

fn is_missing(dir: &Path) -> bool {
    fs::metadata(dir).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn writable(dir: &Path) -> io::Result<()> {
    if !fs::metadata(dir)?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    let wanted = rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
    Ok(rustix::fs::access(dir, wanted)?)
}

const SUBJECT: &str = "data_dir";

#[cfg(test)]
mod tests {
    use data::folder::DataFolder;
    use files::config::Minority;

    use super::super::Verdict;
    use super::*;

    fn config(shards: u8) -> Config {
        Config {
            shards,
            ..Config::defaults()
        }
    }

    #[test]
    fn a_missing_folder_is_fine_where_it_can_be_created() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("missing/below");
        let findings = examine(&config(1), &dir, None);
        assert_eq!(findings[0].verdict, Verdict::Fine);
        assert!(
            findings[0].detail.ends_with("will be created"),
            "{findings:?}"
        );
        assert!(!dir.exists(), "looking creates nothing");
        let findings = examine(&config(1), Path::new("/dev/null/below"), None);
        assert_eq!(findings[0].verdict, Verdict::Fail(Exit::Data));
    }

    #[test]
    fn only_a_ring_that_refuses_is_told_to_upgrade_from_format_3() {
        let dir = tempfile::tempdir().unwrap();
        for (number, minority, is_told) in [
            (3, Minority::Refuse, true),
            (3, Minority::Serve, false),
            (4, Minority::Refuse, false),
        ] {
            let manifest = Manifest {
                format: number,
                level: FormatLevel::New,
                ..Manifest::first("a:1", "dev", 1)
            };
            manifest.write(dir.path()).unwrap();
            let config = Config {
                minority,
                ..config(1)
            };
            assert_eq!(format(&config, dir.path()).is_some(), is_told);
        }
    }

    #[test]
    fn a_folder_is_judged_by_its_owner_its_shards_and_its_lock() {
        let dir = tempfile::tempdir().unwrap();
        let taken = DataFolder::open(dir.path(), &config(1)).unwrap();
        let in_use = &examine(&config(1), dir.path(), None)[0];
        assert_eq!(in_use.verdict, Verdict::Fail(Exit::Data));
        assert!(
            in_use.detail.starts_with("default: data_dir = "),
            "{in_use:?}"
        );
        assert!(in_use.detail.contains("uses it"), "{in_use:?}");
        drop(taken);
        let own = &examine(&config(1), dir.path(), None)[0];
        assert_eq!(own.verdict, Verdict::Fine);
        assert_eq!(
            examine(&config(2), dir.path(), None)[0].verdict,
            Verdict::Warn
        );
        let other = Config {
            ring: "other".into(),
            ..config(1)
        };
        let foreign = &examine(&other, dir.path(), None)[0];
        assert_eq!(foreign.verdict, Verdict::Fail(Exit::Data));
    }

    #[test]
    fn too_little_room_is_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let free = room(&config(1), dir.path()).unwrap();
        assert!(free.detail.ends_with("MiB are free"), "{free:?}");
        // The kernel's own file system has no room at all.
        let none = room(&config(1), Path::new("/proc")).unwrap();
        assert_eq!(none.verdict, Verdict::Warn);
    }
}
