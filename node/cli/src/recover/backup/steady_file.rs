//! Writes a long file without holding up the log of a node on the same disk.
//!
//! The kernel collects unsynced writes in memory, and later queues them for the disk all at once. A node's next commit
//! would wait behind hundreds of megabytes, and the node would take its disk for one that hangs.

use std::fs::File;
use std::io::{self, Write};

use rustix::fs::{FsWord, fstatfs};

/// A file that is synced after each `PORTION_BYTES`, so that the disk's queue never has more of it.
pub(super) struct SteadyFile {
    file: File,
    is_synced: bool,
    unsynced_bytes: usize,
}

impl SteadyFile {
    pub(super) fn new(file: File) -> Self {
        // A pipe has nothing to sync. On FUSE, an object store may take a sync for the end of the file, or upload the
        // whole file each time.
        let is_synced = file.metadata().is_ok_and(|it| it.is_file())
            && fstatfs(&file).is_ok_and(|it| it.f_type != FUSE_SUPER_MAGIC);
        Self {
            file,
            is_synced,
            unsynced_bytes: 0,
        }
    }

    pub(super) const fn file(&self) -> &File {
        &self.file
    }
}

impl Write for SteadyFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_synced {
            return self.file.write(bytes);
        }
        // The sync comes first, because a call that fails must have written nothing.
        if self.unsynced_bytes == PORTION_BYTES {
            self.file.sync_data()?;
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
const FUSE_SUPER_MAGIC: FsWord = 0x6573_5546;
