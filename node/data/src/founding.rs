//! The file `founding`: one line with the founding from which the folder's data stem.
//!
//! It is no field of the manifest, because version 0.4.0 drops the fields that it does not know.

use std::io;
use std::path::Path;

use files::whole_file;
use proto::founding_id::FoundingId;

pub const FILE: &str = "founding";
/// An empty file, which keeps the node of a second ring from starting again.
pub const CONTESTED: &str = "second-ring";

/// Reads the file of the data folder `dir`, whose node has been in a ring.
pub(crate) fn read(dir: &Path) -> io::Result<FoundingId> {
    match input::stored_text(&dir.join(FILE))? {
        None => Ok(FoundingId::NONE),
        Some(text) => text.trim().parse().map_err(|error| {
            io::Error::other(format!(
                "{error}: copy the file from another host of the ring"
            ))
        }),
    }
}

pub fn write(dir: &Path, founding: FoundingId) -> io::Result<()> {
    replace(&dir.join(FILE), &format!("{founding}\n"))
}

/// Marks the folder `dir` as that of a second ring. Its node would otherwise serve after each restart, until the first
/// ring dials it.
pub fn contest(dir: &Path) -> io::Result<()> {
    replace(&dir.join(CONTESTED), "")
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    whole_file::replace(path, text.as_bytes(), whole_file::PRIVATE)?;
    files::disk::inherit_owner(path)
}
