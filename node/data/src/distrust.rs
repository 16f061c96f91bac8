//! The note that a folder may lack writes that its host has acknowledged.
//!
//! The ranks in its log would then promise too much, and an older copy could win a claim. A tool
//! writes the note before it changes the folder. The node removes it only when its log says the same.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use files::disk::{private_file, sync_folder};

/// Writes the note into the folder `dir`, which the caller has locked.
pub fn declare(dir: &Path) -> io::Result<()> {
    let mut file = private_file(&path(dir), true)?;
    file.write_all(TEXT.as_bytes())?;
    file.sync_all()?;
    sync_folder(dir)
}

/// Whether the folder has the note. An error counts as a note, which costs no data.
pub fn is_declared(dir: &Path) -> bool {
    path(dir).try_exists().unwrap_or(true)
}

pub fn remove(dir: &Path) -> io::Result<()> {
    fs::remove_file(path(dir))?;
    sync_folder(dir)
}

fn path(dir: &Path) -> PathBuf {
    dir.join("DISTRUSTED.txt")
}

const TEXT: &str = "This folder was salvaged or restored, and may lack acknowledged writes.\n\
                    The node removes this file after its next start. Do not remove it yourself.\n";
