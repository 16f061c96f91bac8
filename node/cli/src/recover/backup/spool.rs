//! Keeps a backup from standard input while it is checked, so that it can be read a second time.

use std::env;
use std::io::{self, Read, Seek as _, Write as _};
use std::path::PathBuf;

use tempfile::{SpooledTempFile, spooled_tempfile_in, tempfile_in};

/// Reads standard input, and copies it to memory or to a file without a name.
pub(super) struct Spool {
    copy: SpooledTempFile,
    dir: PathBuf,
}

impl Spool {
    pub(super) fn new() -> Self {
        let chosen = env::var_os("TMPDIR")
            .filter(|it| !it.is_empty())
            .map(PathBuf::from);
        let writable = || {
            DIRS.into_iter()
                .map(PathBuf::from)
                .find(|dir| tempfile_in(dir).is_ok())
        };
        let dir = chosen.or_else(writable).unwrap_or_else(env::temp_dir);
        Self {
            copy: spooled_tempfile_in(MEMORY_BYTES_MAX, &dir),
            dir,
        }
    }

    pub(super) fn replay(&mut self) -> io::Result<impl Read> {
        self.copy.rewind()?;
        Ok(&mut self.copy)
    }
}

impl Read for Spool {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = io::stdin().read(bytes)?;
        self.copy.write_all(&bytes[..count]).map_err(|error| {
            io::Error::other(format!("cannot keep a copy in {}: {error}; set TMPDIR to a folder with room for the backup", self.dir.display()))
        })?;
        Ok(count)
    }
}

/// `/tmp` is often in memory. In the container only the last one, its volume, is writable.
const DIRS: [&str; 3] = ["/var/tmp", "/tmp", "/var/lib/chordite"];
const MEMORY_BYTES_MAX: usize = 4 << 20;
