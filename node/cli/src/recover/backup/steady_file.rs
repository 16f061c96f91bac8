//! Writes a long file without holding up the log of a node on the same disk.
//!
//! The kernel collects unsynced writes in memory, and later queues them for the disk all at once. A node's next commit
//! would wait behind hundreds of megabytes, and the node would take its disk for one that hangs.

use std::fs::File;
use std::io::{self, ErrorKind, Write};

/// A file that is synced after each `PORTION_BYTES`, so that the disk's queue never has more of it.
pub(super) struct SteadyFile {
    file: File,
    unsynced_bytes: usize,
}

impl SteadyFile {
    pub(super) const fn new(file: File) -> Self {
        Self {
            file,
            unsynced_bytes: 0,
        }
    }

    pub(super) const fn file(&self) -> &File {
        &self.file
    }
}

impl Write for SteadyFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The sync comes first, because a call that fails must have written nothing.
        if self.unsynced_bytes == PORTION_BYTES {
            match self.file.sync_data() {
                // A pipe or a socket has nothing to sync.
                Err(error) if error.kind() == ErrorKind::InvalidInput => {}
                synced => synced?,
            }
            self.unsynced_bytes = 0;
        }
        let count = bytes.len().min(PORTION_BYTES - self.unsynced_bytes);
        let written = self.file.write(&bytes[..count])?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A cloud's default volume writes so much in 32 ms.
const PORTION_BYTES: usize = 4 << 20;
