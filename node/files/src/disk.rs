//! Files and folders of a data folder: for their owner only, and synchronised.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::geteuid;

/// Device and inode number of a file or folder.
pub type Place = (u64, u64);

/// Opens the file at `path`, or creates it, with access for its owner only.
pub fn private_file(path: &Path, is_emptied: bool) -> io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(is_emptied)
        .mode(FILE_MODE)
        .open(path)?;
    inherit_owner(path)?;
    Ok(file)
}

/// Gives a file or folder that root has created to the owner of the folder that contains it, so that
/// the service can still read its data after root has run a command on them.
pub fn inherit_owner(path: &Path) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(());
    };
    if !geteuid().is_root() || fs::metadata(parent)?.uid() == 0 {
        return Ok(());
    }
    // The folder's owner must not gain a file elsewhere by placing a link to it here.
    let parent = patient(|| File::open(parent))?;
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = patient(|| Ok(openat(&parent, name, flags, Mode::empty())?.into()))?;
    copy_owner(&parent.metadata()?, &file)
}

/// Gives a file or folder of root the user and group of `model`.
pub fn copy_owner(model: &Metadata, file: &File) -> io::Result<()> {
    let own = file.metadata()?;
    if own.uid() != 0 || model.uid() == 0 || own.is_file() && own.nlink() > 1 {
        return Ok(());
    }
    fchown(file, Some(model.uid()), Some(model.gid())).or_else(|error| {
        match Errno::from_io_error(&error) {
            // In some containers and file systems root cannot give files away, and a node still has to run.
            Some(Errno::PERM | Errno::INVAL | Errno::NOTSUP | Errno::NOSYS) => Ok(()),
            _ => Err(error),
        }
    })
}

/// Creates the folder of a shard, and that of its generation, for the owner of the data folder.
pub fn make_shard_folder(path: &Path) -> io::Result<()> {
    make_folder(path)?;
    path.parent().map_or(Ok(()), inherit_owner)?;
    inherit_owner(path)
}

/// Creates a folder and the missing ones above it, for this user only. They survive a power cut.
pub fn make_folder(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    match DirBuilder::new().mode(FOLDER_MODE).create(path) {
        Ok(()) => sync_folder(parent.unwrap_or(Path::new("."))),
        Err(error) => match (error.kind(), parent) {
            (io::ErrorKind::NotFound, Some(parent)) => {
                make_folder(parent)?;
                make_folder(path)
            }
            (io::ErrorKind::AlreadyExists, _) if path.is_dir() => Ok(()),
            (io::ErrorKind::AlreadyExists, _) => Err(io::ErrorKind::NotADirectory.into()),
            _ => Err(error),
        },
    }
}

/// Syncs the folder at `path`, so that the names in it survive a power cut.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    patient(|| File::open(path))?.sync_all()
}

/// Opens a file. While no file descriptor is free, most likely because clients use them all, it
/// waits and retries: the disk is healthy then, and a log that gave up would refuse writes until a
/// restart.
pub fn patient(open: impl FnMut() -> io::Result<File>) -> io::Result<File> {
    open_after(OPEN_PAUSE, open)
}

fn open_after(pause: Duration, mut open: impl FnMut() -> io::Result<File>) -> io::Result<File> {
    let mut attempts = 0_u64;
    loop {
        match open() {
            Err(error) if is_exhausted(&error) => {
                if attempts.is_multiple_of(TELL_ATTEMPTS) {
                    tracing::warn!("the log waits until it can open its next file: {error}");
                }
                attempts += 1;
                thread::sleep(pause);
            }
            opened => return opened,
        }
    }
}

/// Whether the disk, or the quota of this user, has no room.
pub fn is_full(error: &io::Error) -> bool {
    [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded].contains(&error.kind())
}

fn is_exhausted(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// The file system on which `path` lies or would be created, if it keeps its files only in memory.
pub(crate) fn volatile_kind(path: &Path) -> Option<&'static str> {
    let path = std::path::absolute(path).ok()?;
    let nearest = path.ancestors().find_map(|it| rustix::fs::statfs(it).ok());
    // The numbers are those of statfs(2).
    match nearest?.f_type as u32 {
        0x0102_1994 => Some("tmpfs"),
        0x8584_58f6 => Some("ramfs"),
        _ => None,
    }
}

/// The warning about a data folder on such a file system.
pub fn volatility(folder: &Path) -> Option<String> {
    let kind = volatile_kind(folder)?;
    Some(format!(
        "data_dir is on {kind}: nothing in it survives a reboot, whatever fsync says; choose a folder on a disk"
    ))
}

/// The device and inode in `metadata`.
pub fn place(metadata: &Metadata) -> Place {
    (metadata.dev(), metadata.ino())
}

/// Only the owner may read and write the files of a data folder.
pub const FILE_MODE: u32 = 0o600;

/// Only the owner has access.
const FOLDER_MODE: u32 = 0o700;

/// Pause before the next attempt to open a file when no descriptor was free.
const OPEN_PAUSE: Duration = Duration::from_millis(100);

/// Attempts between two warnings in the log: one a minute.
const TELL_ATTEMPTS: u64 = 600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descriptor_is_waited_for_as_long_as_it_takes() {
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
            let mut left = 10 * TELL_ATTEMPTS;
            let opened = open_after(Duration::ZERO, || {
                left -= 1;
                if left > 0 {
                    return Err(errno.into());
                }
                File::open("/dev/null")
            });
            assert!(opened.is_ok() && left == 0, "{opened:?}");
        }
    }
}
