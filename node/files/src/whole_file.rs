//! Writes a file beside its place and renames it, so that a reader sees all of it or nothing, also
//! after a crash. It has its mode before it has any contents, whatever the umask is.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tempfile::NamedTempFile;

pub const PRIVATE: u32 = 0o600;
pub const PUBLIC: u32 = 0o644;

/// Fails if the file exists.
pub fn create(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut draft = draft(path, mode)?;
    draft.write_all(bytes)?;
    finish(draft, path, false)
}

pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut draft = draft(path, mode)?;
    draft.write_all(bytes)?;
    finish(draft, path, true)
}

/// An empty file that is removed unless [`finish`] gets it.
pub fn draft(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    let draft = tempfile::Builder::new()
        .prefix("chordite-")
        .suffix(".partial")
        .tempfile_in(folder(path))?;
    draft
        .as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    Ok(draft)
}

pub fn finish(draft: NamedTempFile, path: &Path, may_replace: bool) -> io::Result<()> {
    draft.as_file().sync_all()?;
    if may_replace {
        draft.persist(path)?
    } else {
        draft.persist_noclobber(path)?
    };
    File::open(folder(path))?.sync_all()
}

fn folder(path: &Path) -> &Path {
    path.parent()
        .filter(|it| !it.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
