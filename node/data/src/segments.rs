//! Carries out the disk jobs of one shard's log with blocking system calls. It opens a file when it
//! is first needed and keeps the most recently used ones open.
//!
//! With [`Access::Durable`], segments are opened with O_DIRECT and O_DSYNC, or with O_DSYNC alone
//! where the file system refuses O_DIRECT. In all other cases a durable write is a write followed
//! by an fdatasync.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use files::disk::{FILE_MODE, inherit_owner, patient, place, sync_folder};
use rustix::fs::{Advice, FallocateFlags, OFlags, fadvise, fallocate, statfs};
use rustix::io::Errno;
use storage::wal::buffer::{BLOCK_BYTES, Buffer};
use storage::wal::disk::{DiskDone, DiskError, DiskErrorKind, DiskJob, DiskOp};
use storage::wal::names::FileName;
use storage::wal::recovery::FoundFile;

/// How the files of a folder are opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Read,
    /// Writes go through the page cache.
    Buffered,
    /// Writes bypass the page cache where the file system allows it. A write to a segment is
    /// durable when it has ended.
    Durable,
}

/// The folder of one shard's log.
#[derive(Debug)]
pub struct DiskFolder {
    path: PathBuf,
    access: Access,
    is_direct_refused: bool,
    /// Whether a file was created or renamed. The log is read completely before that.
    has_changed: bool,
    /// The most recently used file is the last one.
    open: Vec<(FileName, File)>,
    /// The most recently removed file: see `remove`.
    removed: Option<File>,
    zeros: Option<Buffer>,
}

/// The contents of a folder.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listing {
    /// Files of the log, in the order of their names.
    pub files: Vec<FoundFile>,
    /// Names of everything else.
    pub others: Vec<String>,
}

/// A second handle of an open file.
#[derive(Debug)]
pub struct OpenFile {
    pub file: File,
    /// For error messages.
    pub path: PathBuf,
    /// Whether a write survives a power cut as soon as it has ended.
    pub is_durable: bool,
}

impl Listing {
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut listing = Self::default();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name();
            let metadata = entry.metadata()?;
            match name.to_str().and_then(FileName::parse) {
                Some(name) if metadata.is_file() => listing.files.push(FoundFile {
                    name,
                    bytes: metadata.len(),
                }),
                _ => listing.others.push(name.to_string_lossy().into_owned()),
            }
        }
        listing.files.sort_by_key(|file| file.name);
        listing.others.sort();
        Ok(listing)
    }
}

/// Whether a shard of this generation has a segment.
pub(super) fn holds_segments(generation: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(generation)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && !Listing::read(&entry.path())?.files.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl DiskFolder {
    /// The folder at `path`, which must exist.
    #[must_use]
    pub const fn new(path: PathBuf, access: Access) -> Self {
        Self {
            path,
            access,
            is_direct_refused: false,
            has_changed: false,
            open: Vec::new(),
            removed: None,
            zeros: None,
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the file system has refused O_DIRECT.
    #[must_use]
    pub const fn is_direct_refused(&self) -> bool {
        self.is_direct_refused
    }

    /// Runs a job to its end.
    pub fn carry_out(&mut self, job: DiskJob) -> DiskDone {
        let DiskJob { id, op } = job;
        let (name, file) = (op.name(), op.file());
        self.has_changed |= matches!(op, DiskOp::Create { .. } | DiskOp::Rename { .. });
        let (result, buffer) = match op {
            DiskOp::Create { file } => (self.create(file).map(|()| 0), None),
            DiskOp::Zero {
                file,
                offset,
                bytes,
            } => (self.zero(file, offset, bytes).map(|()| bytes), None),
            DiskOp::Write {
                file,
                offset,
                buffer,
                is_durable,
            } => {
                let result = self.write(file, offset, buffer.as_bytes(), is_durable);
                (result, Some(buffer))
            }
            DiskOp::Sync { file } => (self.sync(file).map(|()| 0), None),
            DiskOp::Rename { from, to } => (self.rename(from, to).map(|()| 0), None),
            DiskOp::Remove { file } => (self.remove(file).map(|()| 0), None),
            DiskOp::SyncFolder => (sync_folder(&self.path).map(|()| 0), None),
            DiskOp::Read {
                file,
                offset,
                mut buffer,
            } => {
                let result = self.read(file, offset, buffer.as_mut_bytes());
                (result, Some(buffer))
            }
        };
        let result = result.map_err(|error| disk_error(name, &self.path_of(file), &error));
        DiskDone { id, result, buffer }
    }

    /// An open segment whose name now leads to another file.
    pub(super) fn replaced(&self) -> Option<FileName> {
        let is_replaced = |name: FileName, file: &File| {
            let named = fs::metadata(self.path_of(Some(name))).map(|named| place(&named));
            let own = file.metadata().map(|own| place(&own));
            matches!((named, own), (Ok(named), Ok(own)) if named != own)
        };
        let mut segments = self
            .open
            .iter()
            .filter(|(name, _)| matches!(name, FileName::Segment(_)));
        let found = segments.find(|(name, file)| is_replaced(*name, file));
        found.map(|(name, _)| *name)
    }

    /// Opens a second handle of `file`, for the worker's ring.
    pub fn hand_out(&mut self, file: FileName) -> Result<OpenFile, DiskError> {
        let opened = self.file(file, Opening::Existing);
        match opened.and_then(File::try_clone) {
            Ok(handle) => Ok(OpenFile {
                file: handle,
                path: self.path_of(Some(file)),
                is_durable: self.is_durable(file),
            }),
            Err(error) => Err(disk_error("open", &self.path_of(Some(file)), &error)),
        }
    }

    fn create(&mut self, file: FileName) -> io::Result<()> {
        self.close(file);
        self.file(file, Opening::Empty)?;
        inherit_owner(&self.path_of(Some(file)))
    }

    fn zero(&mut self, file: FileName, offset: u64, bytes: u64) -> io::Result<()> {
        let zeros = self.zeros.take();
        let zeros = zeros.unwrap_or_else(|| match self.access {
            Access::Durable => Buffer::zeroed(ZEROS_BYTES),
            Access::Buffered | Access::Read => Buffer::zeroed(CACHED_ZEROS_BYTES),
        });
        let written = self
            .file(file, Opening::Existing)
            .and_then(|file| write_zeros(file, zeros.as_bytes(), offset, bytes));
        self.zeros = Some(zeros);
        written?;
        let is_due = offset / UNSYNCED_ZEROS_BYTES < (offset + bytes) / UNSYNCED_ZEROS_BYTES;
        if is_due && self.access == Access::Buffered {
            self.sync(file)?;
        }
        Ok(())
    }

    fn write(
        &mut self,
        name: FileName,
        offset: u64,
        bytes: &[u8],
        is_durable: bool,
    ) -> io::Result<u64> {
        let needs_sync = is_durable && !self.is_durable(name);
        let file = self.file(name, Opening::Existing)?;
        let written = file.write_at(bytes, offset)?;
        if needs_sync {
            file.sync_data()?;
        }
        Ok(written as u64)
    }

    fn sync(&mut self, file: FileName) -> io::Result<()> {
        self.file(file, Opening::Existing)?.sync_data()
    }

    fn rename(&mut self, from: FileName, to: FileName) -> io::Result<()> {
        if matches!(from, FileName::Segment(_)) && self.access == Access::Durable {
            // The direct writes of a killed process can outlive its lock, and must not land in the file's next
            // use. Allocating waits for them. A file system that refuses it has no such writes, or no room.
            let file = self.file(from, Opening::Existing)?;
            let _ = fallocate(file, FallocateFlags::KEEP_SIZE, 0, BLOCK_BYTES as u64);
        }
        // Under its new name a file may have to be opened in another way.
        self.close(from);
        self.close(to);
        fs::rename(self.path_of(Some(from)), self.path_of(Some(to)))
    }

    /// Removes a file and frees its blocks here. Otherwise they are freed when the last handle is
    /// closed, which takes time and would block the worker if it has that handle. A file that has
    /// another name keeps its blocks. One handle stays open until the next removal, so that the
    /// worker's handle is not the last.
    fn remove(&mut self, name: FileName) -> io::Result<()> {
        let opened = self.file(name, Opening::Existing).and_then(File::try_clone);
        self.close(name);
        fs::remove_file(self.path_of(Some(name)))?;
        self.removed = opened.ok();
        if let Some(file) = &self.removed
            && file.metadata().is_ok_and(|file| file.nlink() == 0)
        {
            // If this fails, closing the last handle frees the blocks.
            let _ = file.set_len(0);
        }
        Ok(())
    }

    fn read(&mut self, name: FileName, offset: u64, bytes: &mut [u8]) -> io::Result<u64> {
        let file = self.file(name, Opening::Existing)?;
        let mut done = 0;
        // A read with O_DIRECT must start at the beginning of a block; it ends within a block only
        // at the end of the file.
        while done < bytes.len() && done % BLOCK_BYTES == 0 {
            match file.read_at(&mut bytes[done..], offset + done as u64)? {
                0 => break,
                read => done += read,
            }
        }
        Ok(done as u64)
    }

    /// Whether a write to `file` is durable when it has ended. A segment that is being made is
    /// opened without this: it is zeroed in many writes, with few syncs.
    fn is_durable(&self, file: FileName) -> bool {
        self.access == Access::Durable && matches!(file, FileName::Segment(_))
    }

    fn file(&mut self, name: FileName, opening: Opening) -> io::Result<&File> {
        let place = self.open.iter().position(|(open, _)| *open == name);
        let entry = match place {
            Some(place) => self.open.remove(place),
            None => (name, self.open_file(name, opening)?),
        };
        if self.open.len() >= OPEN_FILES_MAX {
            self.open.remove(0);
        }
        self.open.push(entry);
        Ok(&self.open[self.open.len() - 1].1)
    }

    fn open_file(&mut self, name: FileName, opening: Opening) -> io::Result<File> {
        let mut flags = OFlags::NOFOLLOW;
        if self.is_durable(name) {
            flags |= DSYNC;
        }
        self.open_path(&self.path_of(Some(name)), opening, flags)
    }

    fn open_path(&mut self, path: &Path, opening: Opening, flags: OFlags) -> io::Result<File> {
        if self.access == Access::Durable && !self.is_direct_refused {
            match open(path, self.access, opening, flags | OFlags::DIRECT) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => {
                    self.is_direct_refused = true;
                }
                opened => return opened,
            }
        }
        let file = open(path, self.access, opening, flags)?;
        if !self.has_changed {
            // After a failed fsync the page cache may hold data that the disk lacks. Drop clean
            // pages, so that recovery reads the disk. Pages that are still to be written stay. A
            // file system without a page cache may refuse this, which does no harm. Later the pages
            // are kept: a write into a cached page costs a fraction of one into a new page.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        Ok(file)
    }

    fn close(&mut self, file: FileName) {
        self.open.retain(|(open, _)| *open != file);
    }

    fn path_of(&self, file: Option<FileName>) -> PathBuf {
        let file = file.map(|file| self.path.join(file.to_string()));
        file.unwrap_or_else(|| self.path.clone())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Opening {
    /// The file must exist.
    Existing,
    /// The file is created, or emptied if it exists.
    Empty,
}

/// Whether `path` is on a file system in user space (FUSE). On those, the disk thread writes with
/// plain system calls, because io_uring fails with O_DIRECT on Linux 6.18: submitting a write
/// blocks the thread, and a write that the file system takes only in part ends at the wrong place.
pub fn is_in_user_space(path: &Path) -> bool {
    statfs(path).is_ok_and(|stat| stat.f_type == FUSE_SUPER_MAGIC)
}

/// The error of the operation `what` on `path`.
pub fn disk_error(what: &str, path: &Path, error: &io::Error) -> DiskError {
    let kind = match Errno::from_io_error(error) {
        Some(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) => DiskErrorKind::Full,
        Some(Errno::INTR | Errno::AGAIN) => DiskErrorKind::Interrupted,
        _ => DiskErrorKind::Broken,
    };
    let reason = format!("{what} {}: {error}", path.display());
    DiskError { kind, reason }
}

fn open(path: &Path, access: Access, opening: Opening, flags: OFlags) -> io::Result<File> {
    let is_empty = opening == Opening::Empty;
    let mut options = OpenOptions::new();
    options
        .read(true)
        .write(access != Access::Read)
        .create(is_empty)
        .truncate(is_empty)
        .mode(FILE_MODE)
        .custom_flags(flags.bits().cast_signed());
    patient(|| options.open(path))
}

fn write_zeros(file: &File, zeros: &[u8], offset: u64, bytes: u64) -> io::Result<()> {
    let mut done = 0;
    while done < bytes {
        let left = usize::try_from(bytes - done).unwrap_or(usize::MAX);
        let piece = &zeros[..left.min(zeros.len())];
        match file.write_at(piece, offset + done) {
            // A write of less than a block means that the disk is full. After a longer one that
            // stopped early, the next write finds out why.
            Ok(written) if written < piece.len().min(BLOCK_BYTES) => {
                return Err(Errno::NOSPC.into());
            }
            Ok(written) => done += (written / BLOCK_BYTES * BLOCK_BYTES) as u64,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// O_DSYNC. The flag of that name in rustix 1.1 is O_SYNC, with which a write also waits until the
/// file's timestamps are durable. On ext4 with a journal, O_DSYNC commits 8 % more batches.
pub const DSYNC: OFlags = OFlags::from_bits_retain(libc::O_DSYNC.cast_unsigned());

/// Files kept open: the segment being written, the next ones being made, and some being read.
pub const OPEN_FILES_MAX: usize = 16;

/// Bytes of zeros in one write.
const ZEROS_BYTES: usize = 1024 * 1024;

/// The same through the page cache. The kernel keeps the bytes of one write together, and each
/// later write to a part of them takes time for all of them.
const CACHED_ZEROS_BYTES: usize = 64 * 1024;

/// The type that `statfs` reports for FUSE.
const FUSE_SUPER_MAGIC: rustix::fs::FsWord = 0x6573_5546;

/// The most zeros that wait in the page cache. On a slow disk, one sync of a whole segment would hold
/// up the thread's other jobs for so long that the disk seems to hang.
const UNSYNCED_ZEROS_BYTES: u64 = 4 << 20;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use storage::wal::disk::JobId;
    use storage::wal::names::SegmentNumber;

    use super::*;

    const FRESH: FileName = FileName::Fresh(SegmentNumber(1));
    const SEGMENT: FileName = FileName::Segment(SegmentNumber(1));

    fn run(folder: &mut DiskFolder, op: DiskOp) -> DiskDone {
        let id = JobId(7);
        let done = folder.carry_out(DiskJob { id, op });
        assert_eq!(done.id, id);
        done
    }

    fn write(file: FileName, offset: u64, byte: u8) -> DiskOp {
        let mut buffer = Buffer::zeroed(2 * BLOCK_BYTES);
        buffer.as_mut_bytes().fill(byte);
        DiskOp::Write {
            file,
            offset,
            buffer,
            is_durable: true,
        }
    }

    fn read(folder: &mut DiskFolder, file: FileName, bytes: usize) -> (u64, Vec<u8>) {
        let op = DiskOp::Read {
            file,
            offset: 0,
            buffer: Buffer::zeroed(bytes),
        };
        let done = run(folder, op);
        let read = done.result.unwrap();
        let buffer = done.buffer.unwrap();
        (read, buffer.as_bytes()[..read as usize].to_vec())
    }

    #[test]
    fn a_segment_is_made_written_renamed_read_and_removed_in_every_way() {
        for access in [Access::Buffered, Access::Durable] {
            let dir = tempfile::tempdir().unwrap();
            let mut folder = DiskFolder::new(dir.path().into(), access);
            let zeros = ZEROS_BYTES as u64 + 8192;
            let zero = DiskOp::Zero {
                file: FRESH,
                offset: 0,
                bytes: zeros,
            };
            let rename = DiskOp::Rename {
                from: FRESH,
                to: SEGMENT,
            };
            for (op, bytes) in [
                (DiskOp::Create { file: FRESH }, 0),
                (zero, zeros),
                (DiskOp::Sync { file: FRESH }, 0),
                (rename, 0),
                (DiskOp::SyncFolder, 0),
            ] {
                assert_eq!(run(&mut folder, op).result, Ok(bytes), "{access:?}");
            }
            let written = run(&mut folder, write(SEGMENT, 4096, 9));
            assert_eq!(written.result, Ok(8192), "{access:?}");
            assert!(written.buffer.is_some());
            let (bytes, content) = read(&mut folder, SEGMENT, 2 * ZEROS_BYTES);
            assert_eq!(
                bytes,
                ZEROS_BYTES as u64 + 8192,
                "stops at the end of the file"
            );
            let counted = content.iter().filter(|byte| **byte == 9).count();
            assert_eq!((counted, content[4095], content[4096]), (8192, 0, 9));
            let listing = Listing::read(dir.path()).unwrap();
            let found = FoundFile {
                name: SEGMENT,
                bytes,
            };
            assert_eq!((listing.files, listing.others), (vec![found], vec![]));
            let mode = fs::metadata(folder.path_of(Some(SEGMENT))).unwrap();
            assert_eq!(mode.permissions().mode() & 0o777, 0o600);
            let removed = run(&mut folder, DiskOp::Remove { file: SEGMENT });
            assert_eq!(removed.result, Ok(0));
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }

    #[test]
    fn removing_gives_the_blocks_back_unless_the_file_has_another_name() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = DiskFolder::new(dir.path().into(), Access::Durable);
        run(&mut folder, DiskOp::Create { file: SEGMENT })
            .result
            .unwrap();
        run(&mut folder, write(SEGMENT, 0, 3)).result.unwrap();
        let elsewhere = folder.hand_out(SEGMENT).unwrap().file;
        let copy = dir.path().join("copy");
        fs::hard_link(folder.path_of(Some(SEGMENT)), &copy).unwrap();
        for (file, bytes) in [(SEGMENT, 8192), (FRESH, 0)] {
            run(&mut folder, DiskOp::Remove { file }).result.unwrap();
            assert_eq!(elsewhere.metadata().unwrap().len(), bytes);
            if file == SEGMENT {
                fs::rename(&copy, folder.path_of(Some(FRESH))).unwrap();
            }
        }
    }

    #[test]
    fn making_a_file_anew_empties_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = DiskFolder::new(dir.path().into(), Access::Durable);
        for _ in 0..2 {
            run(&mut folder, DiskOp::Create { file: FRESH })
                .result
                .unwrap();
            assert_eq!(read(&mut folder, FRESH, 4096).0, 0);
            run(&mut folder, write(FRESH, 0, 1)).result.unwrap();
        }
    }

    #[test]
    fn a_file_that_ends_within_a_block_is_read_to_its_end() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(SEGMENT.to_string()), [5; 5000]).unwrap();
        for access in [Access::Read, Access::Buffered, Access::Durable] {
            let mut folder = DiskFolder::new(dir.path().into(), access);
            assert_eq!(read(&mut folder, SEGMENT, 16_384), (5000, vec![5; 5000]));
        }
    }

    #[test]
    fn a_file_system_without_direct_writes_is_written_without() {
        // Files in /proc refuse O_DIRECT. This one holds the thread's name and can be written.
        let path = Path::new("/proc/thread-self/comm");
        let mut folder = DiskFolder::new("/proc/thread-self".into(), Access::Durable);
        folder.open_path(path, Opening::Existing, DSYNC).unwrap();
        assert!(folder.is_direct_refused());
        let dir = tempfile::tempdir().unwrap();
        folder.path = dir.path().into();
        run(&mut folder, DiskOp::Create { file: SEGMENT })
            .result
            .unwrap();
        assert_eq!(run(&mut folder, write(SEGMENT, 0, 1)).result, Ok(8192));
        let flags = rustix::fs::fcntl_getfl(&folder.open[0].1).unwrap();
        assert!(!flags.contains(OFlags::DIRECT), "{flags:?}");
    }

    #[test]
    fn durable_segments_are_opened_for_it_and_those_in_the_making_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = DiskFolder::new(dir.path().into(), Access::Durable);
        for (file, is_durable) in [(FRESH, false), (SEGMENT, true)] {
            run(&mut folder, DiskOp::Create { file }).result.unwrap();
            let open = folder.hand_out(file).unwrap();
            let flags = rustix::fs::fcntl_getfl(&open.file).unwrap();
            assert_eq!(flags.contains(DSYNC), is_durable, "{flags:?}");
            assert_eq!(open.is_durable, is_durable);
        }
    }

    #[test]
    fn a_durable_write_does_not_wait_for_the_timestamps_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = DiskFolder::new(dir.path().into(), Access::Durable);
        let file = folder.file(SEGMENT, Opening::Empty).unwrap();
        let flags = rustix::fs::fcntl_getfl(file).unwrap().bits().cast_signed();
        assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC);
    }

    #[test]
    fn errors_say_what_was_tried_and_what_follows() {
        let dir = tempfile::tempdir().unwrap();
        let mut folder = DiskFolder::new(dir.path().into(), Access::Durable);
        let error = run(&mut folder, DiskOp::Sync { file: SEGMENT });
        let error = error.result.unwrap_err();
        assert_eq!(error.kind, DiskErrorKind::Broken);
        let path = folder.path_of(Some(SEGMENT)).display().to_string();
        assert!(error.reason.starts_with("sync "), "{error}");
        assert!(error.reason.contains(&path), "{error}");
        for (errno, kind) in [
            (Errno::NOSPC, DiskErrorKind::Full),
            (Errno::DQUOT, DiskErrorKind::Full),
            (Errno::FBIG, DiskErrorKind::Full),
            (Errno::INTR, DiskErrorKind::Interrupted),
            (Errno::AGAIN, DiskErrorKind::Interrupted),
            (Errno::IO, DiskErrorKind::Broken),
            (Errno::ROFS, DiskErrorKind::Broken),
        ] {
            let error = disk_error("write", Path::new("x"), &errno.into());
            assert_eq!(error.kind, kind, "{errno:?}");
        }
    }

    #[test]
    fn a_full_disk_is_told_from_a_broken_one() {
        let mut folder = DiskFolder::new("/dev".into(), Access::Buffered);
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        folder.open.push((SEGMENT, full));
        for op in [
            write(SEGMENT, 0, 1),
            DiskOp::Zero {
                file: SEGMENT,
                offset: 0,
                bytes: 4096,
            },
        ] {
            let error = run(&mut folder, op).result.unwrap_err();
            assert_eq!(error.kind, DiskErrorKind::Full, "{error}");
        }
    }

    #[test]
    fn more_files_than_stay_open_are_read_and_strangers_are_listed() {
        let dir = tempfile::tempdir().unwrap();
        let many = OPEN_FILES_MAX as u64 * 2;
        for number in 0..many {
            let name = FileName::Segment(SegmentNumber(number));
            fs::write(dir.path().join(name.to_string()), number.to_le_bytes()).unwrap();
        }
        fs::create_dir(dir.path().join(FRESH.to_string())).unwrap();
        fs::write(dir.path().join("notes"), "").unwrap();
        let mut folder = DiskFolder::new(dir.path().into(), Access::Read);
        for number in (0..many).chain(0..many) {
            let name = FileName::Segment(SegmentNumber(number));
            let content = read(&mut folder, name, 4096).1;
            assert_eq!(content, number.to_le_bytes());
            assert!(folder.open.len() <= OPEN_FILES_MAX);
        }
        let listing = Listing::read(dir.path()).unwrap();
        assert_eq!(listing.files.len() as u64, many);
        assert_eq!(listing.others, [FRESH.to_string(), "notes".into()]);
    }
}
