//! The data folder of a node. It is created if it is missing, and locked while the process runs. A
//! folder that belongs to another node, or that cannot be read, is refused and its data left as it
//! is.

use std::fs::{File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use files::config::{Config, Minority};
use files::disk::{inherit_owner, is_full, make_folder, make_shard_folder, private_file};
use files::exit::Exit;
use files::killed;
use proto::founding_id::FoundingId;
use proto::message::level::FormatLevel;
use thiserror::Error;

use super::founding;
use super::keys::{self, KeyError, Keys};
use super::manifest::{
    FILE, Manifest, ManifestError, generation_path, generations, has_level, put_away, shard_path,
};
use super::mode::{self, ModeError};
use super::rewrite::generation::Generation;
use super::rewrite::watch::Watch;
use super::segments::holds_segments;
use super::survey::{Sample, Survey};

/// A data folder in use.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    manifest: Manifest,
    /// The founding of its ring, if a node has opened the folder and was not blank.
    pub founding: Option<FoundingId>,
    is_new: bool,
    pub keys: Keys,
    /// Holds the lock until it is closed, at the latest by the end of the process.
    _lock: File,
}

/// The node that the folder should belong to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// The name that the node advertises.
    pub node: String,
    /// The ring it is a member of.
    pub ring: String,
}

impl Owner {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            node: config.advertise.to_string(),
            ring: config.ring.clone(),
        }
    }
}

/// Why a data folder cannot be used.
#[derive(Debug, Error)]
pub enum DataFolderError {
    /// A file operation failed: the operator has to solve that.
    #[error("cannot {what}: {error}")]
    Io {
        /// The operation that failed.
        what: String,
        error: io::Error,
    },
    /// Another process uses the folder.
    #[error(
        "another process{} uses it: stop that one, or set another folder",
        pid_shown(pid)
    )]
    Locked {
        /// The process id in the lock file; empty if it cannot be read.
        pid: String,
    },
    /// The manifest cannot be used.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error("cannot read {FILE}: there is no such file, so this is not the data_dir of a node")]
    NoManifest,
    /// A manifest without a level contradicts this fact about the log.
    #[error(
        "cannot use {FILE}: it does not fit the log, which {0}: run `chordite wal rebuild-manifest`"
    )]
    Misfit(&'static str),
    /// The data belongs to another node.
    #[error(
        "it has the data of node {found} (manifest.json), this node is {own}: set another folder, \
         or advertise = {found}; {MOVING}"
    )]
    OtherNode { found: String, own: String },
    /// The data belongs to another ring.
    #[error(
        "it has data of the ring {found} (manifest.json), this node is of the ring {own}: set \
         another folder, or ring = {found}; {MOVING}"
    )]
    OtherRing { found: String, own: String },
    /// There are segments but no manifest, so that their owner is unknown.
    #[error(
        "{} holds segments, but there is no manifest.json: run `chordite wal rebuild-manifest`",
        generation.display()
    )]
    Ownerless {
        /// The folder of the generation.
        generation: PathBuf,
    },
    /// The folder of a shard is missing.
    #[error(
        "{} is missing, the folder of a shard's log: restore it, or make an empty one to go on \
         without its records",
        path.display()
    )]
    ShardMissing { path: PathBuf },
    /// The settings need memberships, which the ring of this folder does not keep yet.
    #[error(
        "minority = refuse needs an upgraded ring: start all nodes with minority = serve, and run \
         `chordite upgrade` first"
    )]
    NotUpgraded,
    /// A member of an open ring could give the command to upgrade.
    #[error("admission = work needs an upgraded ring: run `chordite upgrade` first")]
    OpenBeforeUpgrade,
    /// Hosts of an earlier founding have dialled the node, which was alone in its ring.
    #[error(
        "its node has founded a second ring beside an older one that other hosts run: mount its \
         real folder; or move this one away, and list those hosts in bootstrapper; to keep this \
         ring instead, stop those hosts and delete the file `{}`",
        founding::CONTESTED
    )]
    SecondRing,
    /// The default folder is new, because `p2p_address` has another port than before.
    #[error(
        "it does not exist, but {} has the data of this node: name that folder in data_dir, or \
         move it away to start without its values",
        found.display()
    )]
    Elsewhere { found: PathBuf },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Mode(#[from] ModeError),
}

impl DataFolderError {
    /// The exit code of the process.
    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Key(
                KeyError::File { .. } | KeyError::Missing | KeyError::Same | KeyError::Wrong,
            ) => Exit::Certificates,
            _ => Exit::Data,
        }
    }
}

impl DataFolder {
    /// Locks the folder at `path` for a node with these settings, and creates it if it is missing.
    /// A new folder remembers the node's places, and every folder its mode.
    pub fn open(path: &Path, config: &Config) -> Result<Self, DataFolderError> {
        let (owner, keys) = (Owner::of(config), Keys::of(config)?);
        // Taking the lock writes a file, and a wrong key changes none.
        if let Ok(Some(manifest)) = read_manifest(path, &owner) {
            keys.fit(path, &manifest)?;
        }
        if path.join(founding::CONTESTED).exists() {
            return Err(DataFolderError::SecondRing);
        }
        if !config.is_named("data_dir")
            && !path.exists()
            && let Some(found) = earlier_default(path, &owner)
        {
            return Err(DataFolderError::Elsewhere { found });
        }
        make_folder(path).map_err(failed("create it"))?;
        let lock = lock(path)?;
        let found = read_manifest(path, &owner)?;
        let is_new = found.is_none();
        let manifest = match found {
            Some(manifest) => manifest,
            None => first_manifest(path, config, keys)?,
        };
        for shard in 0..u16::from(manifest.shards) {
            let path = manifest.shard_path(path, shard);
            if !path.is_dir() {
                return Err(DataFolderError::ShardMissing { path });
            }
        }
        if check_against_log(path, &manifest)? {
            // This only spares the next start the check, and a node has to start on a full disk too.
            let _ = manifest.write(path);
        }
        let founding = founding_of(path, &manifest)?;
        mode::check(path, config)?;
        check_level(&manifest, config)?;
        mode::record(path, config.minority).map_err(failed(format!("write `{}`", mode::FILE)))?;
        // A node of an open ring has just created its identity.
        for file in [&config.hostkey, &config.hostcert] {
            if config.work().is_some() && file.parent() == Some(path) && !file.is_symlink() {
                inherit_owner(file)
                    .map_err(failed(format!("set the owner of {}", file.display())))?;
            }
        }
        Ok(Self {
            path: path.to_path_buf(),
            founding,
            manifest,
            is_new,
            keys,
            _lock: lock,
        })
    }

    /// Locks the existing folder at `path` for a tool, and changes nothing else. Without an `owner`
    /// the folder may belong to any node.
    pub fn take(path: &Path, owner: Option<&Owner>) -> Result<Self, DataFolderError> {
        // Read the manifest before locking as well, so that no lock file is left in a folder that
        // is refused.
        existing_manifest(path, owner)?;
        let lock = lock(path)?;
        let manifest = existing_manifest(path, owner)?;
        check_against_log(path, &manifest)?;
        Ok(Self {
            _lock: lock,
            path: path.to_path_buf(),
            founding: None,
            manifest,
            is_new: false,
            keys: Keys::default(),
        })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the folder had no data before this start.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.is_new
    }

    #[must_use]
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads the manifest again after it was replaced.
    pub fn reload(&mut self) -> Result<(), DataFolderError> {
        self.manifest = Manifest::read(&self.path)?.ok_or(DataFolderError::NoManifest)?;
        Ok(())
    }

    #[must_use]
    pub fn shard_path(&self, shard: u16) -> PathBuf {
        self.manifest.shard_path(&self.path, shard)
    }

    /// Removes all generations but the current one; call this only when that one was read. The
    /// manifest names a new generation only when it is complete, so every other one is either
    /// outdated or unfinished.
    pub fn remove_others(&self) -> Result<(), DataFolderError> {
        let found = generations(&self.path).map_err(failed("list it"))?;
        let others = found
            .into_iter()
            .filter(|number| *number != self.manifest.generation);
        for number in others {
            let what = format!("put away {}", generation_path(&self.path, number).display());
            put_away(&self.path, number).map_err(failed(what))?;
        }
        Ok(())
    }
}

/// Whether a node with these settings could use the existing folder at `path`. Changes nothing.
pub fn examine(path: &Path, config: &Config) -> Result<Option<Manifest>, DataFolderError> {
    let _lock = lock_shared(path)?;
    let manifest = read_manifest(path, &Owner::of(config))?;
    if let Some(manifest) = &manifest {
        check_against_log(path, manifest)?;
        founding_of(path, manifest)?;
        mode::check(path, config)?;
        check_level(manifest, config)?;
        Keys::of(config)?.fit(path, manifest)?;
    }
    Ok(manifest)
}

/// The founding is stored before the first level, and counts only together with it.
pub(super) fn founding_of(
    path: &Path,
    manifest: &Manifest,
) -> Result<Option<FoundingId>, DataFolderError> {
    let founding = (manifest.level != FormatLevel::Joining).then(|| founding::read(path));
    (founding.transpose()).map_err(failed(format!("read the file `{}`", founding::FILE)))
}

/// The manifest of any node's folder, and a lock that keeps that node from starting. Changes nothing.
pub(super) fn share(path: &Path) -> Result<(Manifest, Option<File>), DataFolderError> {
    let lock = lock_shared(path)?;
    let manifest = existing_manifest(path, None)?;
    check_against_log(path, &manifest)?;
    Ok((manifest, lock))
}

/// Refuses a manifest without a level unless its log is from before format 3 too: its node
/// would run with format 2. Returns whether the log was read and fits.
fn check_against_log(path: &Path, manifest: &Manifest) -> Result<bool, DataFolderError> {
    if has_level(path) {
        return Ok(false);
    }
    // The recovery that follows reports an unreadable log, and with more detail.
    let generation = Generation::in_use(path, manifest);
    let Ok(Some(sample)) = Sample::of(&generation) else {
        return Ok(false);
    };
    let fact = match (sample.is_format_1, manifest.needs_migration()) {
        _ if sample.key_info.is_some() => "is encrypted",
        (true, true) => return Ok(false),
        (true, false) => "has format 1",
        (false, true) => "has a newer format",
        (false, false) => match Survey::of(
            &generation,
            sample.header.node,
            None,
            &mut Watch::new(&mut |_| Ok(())),
        ) {
            Ok(survey) if survey.has_format_3 => "has format 3",
            survey => return Ok(survey.is_ok()),
        },
    };
    Err(DataFolderError::Misfit(fact))
}

fn check_level(manifest: &Manifest, config: &Config) -> Result<(), DataFolderError> {
    if config.minority == Minority::Refuse && manifest.level == FormatLevel::Compatible {
        return Err(DataFolderError::NotUpgraded);
    }
    if config.work().is_some() && manifest.level == FormatLevel::Compatible {
        return Err(DataFolderError::OpenBeforeUpgrade);
    }
    Ok(())
}

/// Locks the folder, and writes this process's id into the lock file for the error message of
/// others.
pub(super) fn lock(path: &Path) -> Result<File, DataFolderError> {
    let what = format!("write {LOCK_FILE}");
    let file = private_file(&path.join(LOCK_FILE), false);
    let mut file = try_lock(file.map_err(failed(&what))?, File::try_lock)?;
    let written = file
        .set_len(0)
        .and_then(|()| writeln!(file, "{}", std::process::id()));
    // A node on a full disk still serves reads.
    match written {
        Err(error) if !is_full(&error) => Err(failed(&what)(error)),
        _ => Ok(file),
    }
}

/// Locks the folder for reading. A copy of a folder may have no lock file.
fn lock_shared(path: &Path) -> Result<Option<File>, DataFolderError> {
    match File::open(path.join(LOCK_FILE)) {
        Ok(file) => try_lock(file, File::try_lock_shared).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed(format!("open {LOCK_FILE}"))(error)),
    }
}

fn try_lock(
    mut file: File,
    attempt: fn(&File) -> Result<(), TryLockError>,
) -> Result<File, DataFolderError> {
    let locked = attempt(&file).or_else(|_| {
        killed::wait_until_ended();
        attempt(&file)
    });
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            // The process id only makes the message more helpful: ignore a failure to read it.
            let _ = file.read_to_string(&mut pid);
            let pid = pid.trim().to_owned();
            Err(DataFolderError::Locked { pid })
        }
        Err(TryLockError::Error(error)) => Err(failed(format!("lock {LOCK_FILE}"))(error)),
    }
}

/// The manifest of `owner`, or of any node. It is an error if there is none.
fn existing_manifest(path: &Path, owner: Option<&Owner>) -> Result<Manifest, DataFolderError> {
    let manifest = match owner {
        Some(owner) => read_manifest(path, owner)?,
        None => Manifest::read(path)?,
    };
    if manifest.is_none() && path.is_dir() {
        refuse_segments(path)?;
    }
    manifest.ok_or(DataFolderError::NoManifest)
}

/// The manifest, if there is one. It is an error if it names another owner.
fn read_manifest(path: &Path, owner: &Owner) -> Result<Option<Manifest>, DataFolderError> {
    let Some(manifest) = Manifest::read(path)? else {
        refuse_segments(path)?;
        return Ok(None);
    };
    if manifest.ring != owner.ring {
        return Err(DataFolderError::OtherRing {
            found: manifest.ring,
            own: owner.ring.clone(),
        });
    }
    if manifest.node != owner.node {
        return Err(DataFolderError::OtherNode {
            found: manifest.node,
            own: owner.node.clone(),
        });
    }
    Ok(Some(manifest))
}

/// The default folder beside `path` that `owner` has used with another peer port.
fn earlier_default(path: &Path, owner: &Owner) -> Option<PathBuf> {
    let siblings = std::path::absolute(path).ok()?.parent()?.read_dir().ok()?;
    siblings
        .flatten()
        .filter(|it| it.file_name().as_encoded_bytes().starts_with(b"data-"))
        .map(|it| it.path())
        .find(|it| matches!(read_manifest(it, owner), Ok(Some(_))))
}

/// Refuses a folder that has segments but no manifest. Empty shard folders are accepted: a first
/// start that was interrupted leaves them behind.
fn refuse_segments(path: &Path) -> Result<(), DataFolderError> {
    for number in generations(path).map_err(failed("list it"))? {
        let generation = generation_path(path, number);
        let what = format!("list {}", generation.display());
        let has_segments = holds_segments(&generation).map_err(failed(what))?;
        if has_segments {
            return Err(DataFolderError::Ownerless { generation });
        }
    }
    Ok(())
}

/// Creates the folders of an empty generation before the manifest. So if a shard's folder is
/// missing later, its data was lost, and the cause is not an interrupted first start.
fn first_manifest(path: &Path, config: &Config, keys: Keys) -> Result<Manifest, DataFolderError> {
    let manifest = Manifest {
        virtual_nodes: NonZeroU16::new(config.virtual_nodes),
        key_check: keys::check(keys.current),
        ..Manifest::first(config.advertise.as_str(), &config.ring, config.shards)
    };
    for shard in 0..u16::from(manifest.shards) {
        let path = shard_path(path, manifest.generation, shard);
        make_shard_folder(&path).map_err(failed(format!("create {}", path.display())))?;
    }
    manifest.write(path)?;
    Ok(manifest)
}

fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> DataFolderError {
    |error| DataFolderError::Io {
        what: what.into(),
        error,
    }
}

fn pid_shown(pid: &str) -> String {
    match pid {
        "" => String::new(),
        pid => format!(" ({pid})"),
    }
}

const MOVING: &str = "to move the values into a ring with other names, run `chordite backup FILE \
                      --from DIR` with the folders of all old hosts, then `chordite restore FILE`";
const LOCK_FILE: &str = "lock";

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use proto::peer::NodeName;

    use super::*;
    use crate::manifest;

    fn owner() -> Config {
        Config {
            advertise: NodeName::parse("a:1").unwrap(),
            ring: "dev".into(),
            shards: 2,
            ..Config::defaults()
        }
    }

    fn refused(path: &Path, owner: &Config) -> String {
        let examined = examine(path, owner).unwrap_err().to_string();
        let opened = DataFolder::open(path, owner).unwrap_err().to_string();
        assert_eq!(examined, opened);
        opened
    }

    #[test]
    fn a_folder_is_made_private_and_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        let folder = DataFolder::open(&path, &owner()).unwrap();
        assert!(folder.shard_path(1).is_dir() && !folder.shard_path(2).exists());
        for made in ["a", "a/b", "a/b/wal-0", "a/b/wal-0/shard-000"] {
            let mode = fs::metadata(dir.path().join(made)).unwrap().permissions();
            assert_eq!(mode.mode() & 0o777, 0o700, "{made}");
        }
        let first = folder.manifest().clone();
        drop(folder);
        let more = Config {
            shards: 5,
            ..owner()
        };
        let again = DataFolder::open(&path, &more).unwrap();
        assert_eq!(again.manifest(), &first);
    }

    #[test]
    fn a_folder_in_use_is_refused_with_the_number_of_its_user() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DataFolder::open(dir.path(), &owner()).unwrap();
        let own = std::process::id();
        let want = format!("another process ({own}) uses it: stop that one, or set another folder");
        assert_eq!(refused(dir.path(), &owner()), want);
        drop(folder);
        assert!(examine(dir.path(), &owner()).unwrap().is_some());
        DataFolder::open(dir.path(), &owner()).unwrap();
    }

    #[test]
    fn data_of_others_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataFolder::open(dir.path(), &owner()).unwrap());
        let other = Config {
            advertise: NodeName::parse("b:2").unwrap(),
            ..owner()
        };
        assert_eq!(
            refused(dir.path(), &other),
            format!(
                "it has the data of node a:1 (manifest.json), this node is b:2: set another folder, \
                 or advertise = a:1; {MOVING}"
            )
        );
        let other = Config {
            ring: "prod".into(),
            ..owner()
        };
        assert_eq!(
            refused(dir.path(), &other),
            format!(
                "it has data of the ring dev (manifest.json), this node is of the ring prod: set \
                 another folder, or ring = dev; {MOVING}"
            )
        );
    }

    #[test]
    fn segments_without_a_manifest_are_refused_and_empty_folders_are_taken() {
        let dir = tempfile::tempdir().unwrap();
        let shard = shard_path(dir.path(), 0, 0);
        fs::create_dir_all(&shard).unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        drop(DataFolder::open(dir.path(), &owner()).unwrap());
        fs::remove_file(dir.path().join(manifest::FILE)).unwrap();
        fs::write(shard.join("0000000000000001.wal"), "").unwrap();
        let refused = refused(dir.path(), &owner());
        assert!(
            refused.ends_with(
                "wal-0 holds segments, but there is no manifest.json: run `chordite wal rebuild-manifest`"
            ),
            "{refused}"
        );
    }

    #[test]
    fn a_missing_shard_is_a_loss() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataFolder::open(dir.path(), &owner()).unwrap());
        fs::remove_dir(shard_path(dir.path(), 0, 1)).unwrap();
        let error = DataFolder::open(dir.path(), &owner()).unwrap_err();
        assert!(
            error.to_string().contains("shard-001 is missing"),
            "{error}"
        );
    }

    #[test]
    fn other_generations_go_and_other_names_stay() {
        let dir = tempfile::tempdir().unwrap();
        drop(DataFolder::open(dir.path(), &owner()).unwrap());
        for name in ["wal-1/shard-000", "wal-01", "notes"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("wal-1/shard-000/0000000000000001.wal"), "x").unwrap();
        let folder = DataFolder::open(dir.path(), &owner()).unwrap();
        let left = |name| dir.path().join(name).exists();
        assert!(left("wal-1"), "nothing is removed before the log was read");
        folder.remove_others().unwrap();
        assert!(!left("wal-1") && left("wal-0") && left("wal-01") && left("notes"));
    }

    #[test]
    fn a_path_that_is_no_folder_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below")] {
            let error = DataFolder::open(&path, &owner()).unwrap_err();
            assert_eq!(error.exit(), Exit::Data);
            assert!(
                error.to_string().starts_with("cannot create it: "),
                "{error}"
            );
        }
    }
}
