//! Keeps a backup from standard input while it is checked, so that it can be read a second time.

use std::env;
use std::io::{self, Read, Seek as _, Write as _};
use std::path::PathBuf;

use tempfile::tempfile_in;

use super::steady_file::SteadyFile;

/// Reads standard input, and copies its beginning to memory and the rest to a file without a name.
pub(super) struct Spool {
    beginning: Vec<u8>,
    rest: Option<SteadyFile>,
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
            beginning: Vec::new(),
            rest: None,
            dir,
        }
    }

    pub(super) fn replay(&self) -> io::Result<Box<dyn Read + '_>> {
        let beginning = self.beginning.as_slice();
        let Some(mut rest) = self.rest.as_ref().map(SteadyFile::file) else {
            return Ok(Box::new(beginning));
        };
        rest.rewind()?;
        Ok(Box::new(beginning.chain(rest)))
    }

    fn keep(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.rest.is_none() && self.beginning.len() + bytes.len() > MEMORY_BYTES_MAX {
            self.rest = Some(SteadyFile::new(tempfile_in(&self.dir)?));
        }
        match &mut self.rest {
            Some(rest) => rest.write_all(bytes),
            None => self.beginning.write_all(bytes),
        }
    }
}

impl Read for Spool {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = io::stdin().read(bytes)?;
        self.keep(&bytes[..count]).map_err(|error| {
            io::Error::other(format!("cannot keep a copy in {}: {error}; set TMPDIR to a folder with room for the backup", self.dir.display()))
        })?;
        Ok(count)
    }
}

/// `/tmp` is often in memory. In the container only the last one, its volume, is writable.
const DIRS: [&str; 3] = ["/var/tmp", "/tmp", "/var/lib/chordite"];
const MEMORY_BYTES_MAX: usize = 4 << 20;
