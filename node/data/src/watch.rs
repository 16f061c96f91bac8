//! Checks that a shard's log is still where a restart will look for it. If its folder is removed,
//! renamed or covered by another one, writes to the open files still succeed, but their data is
//! lost when the process ends.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use files::disk::{Place, place};
use rustix::io::Errno;
use storage::wal::disk::DiskOp;
use storage::wal::names::FileName;

use super::segments::{DiskFolder, Listing};

/// The identity of a shard's folder, and the segments that must be in it.
#[derive(Debug)]
pub struct FolderWatch {
    path: PathBuf,
    /// Held open, so that no other folder gets its inode number.
    _folder: File,
    place: Place,
    segments: BTreeSet<FileName>,
    /// When a name in the folder was last changed, as seen by the last two checks.
    changes: [Option<(i64, i64)>; 2],
}

impl FolderWatch {
    /// Watches the folder at `path`, which contains `segments`.
    pub fn new(path: PathBuf, segments: impl IntoIterator<Item = FileName>) -> io::Result<Self> {
        let folder = File::open(&path)?;
        Ok(Self {
            place: place(&folder.metadata()?),
            path,
            _folder: folder,
            segments: segments.into_iter().collect(),
            changes: [None; 2],
        })
    }

    /// Call this before a job. A file that the job removes or renames may be missing from now on.
    /// Returns the file that must be there when the job has succeeded.
    pub fn begin(&mut self, op: &DiskOp) -> Option<FileName> {
        match op {
            DiskOp::Create { file } => Some(*file),
            DiskOp::Rename { from, to } => {
                self.segments.remove(from);
                Some(*to)
            }
            DiskOp::Remove { file } => {
                self.segments.remove(file);
                None
            }
            DiskOp::Zero { .. }
            | DiskOp::Write { .. }
            | DiskOp::Sync { .. }
            | DiskOp::SyncFolder
            | DiskOp::Read { .. } => None,
        }
    }

    /// From now on `file` must be there.
    pub fn expect(&mut self, file: FileName) {
        if matches!(file, FileName::Segment(_)) {
            self.segments.insert(file);
        }
    }

    /// Returns the reason if a restart would not find the log. Costs one system call unless names
    /// in the folder have changed. Other errors are ignored here, because the log's own jobs meet
    /// them too.
    pub fn look(&mut self, folder: &DiskFolder) -> Option<String> {
        let path = self.path.display();
        let found = match fs::metadata(&self.path) {
            Ok(found) => found,
            Err(error) => return is_gone(&error).then(|| format!("the folder {path} is gone")),
        };
        if place(&found) != self.place {
            return Some(format!("{path} is another folder than at the start"));
        }
        // The file system's clock is coarse: a change shortly after a check may have the same time.
        // So the folder is read until two checks in a row have found the same time.
        let change = Some((found.mtime(), found.mtime_nsec()));
        if self.changes == [change; 2] {
            return None;
        }
        let files = Listing::read(&self.path).ok()?.files;
        let is_there = |name: &FileName| files.binary_search_by_key(name, |file| file.name).is_ok();
        let missing = self.segments.iter().find(|name| !is_there(name)).copied();
        if let Some(name) = missing.or_else(|| folder.replaced()) {
            return Some(format!("the segment {path}/{name} was removed or replaced"));
        }
        self.changes = [self.changes[1], change];
        None
    }
}

fn is_gone(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(errno, Some(Errno::NOENT | Errno::NOTDIR | Errno::STALE))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use storage::wal::disk::{DiskJob, JobId};
    use storage::wal::names::SegmentNumber;

    use super::*;
    use crate::segments::Access;

    const FIRST: FileName = FileName::Segment(SegmentNumber(1));
    const SECOND: FileName = FileName::Segment(SegmentNumber(2));
    const FRESH: FileName = FileName::Fresh(SegmentNumber(2));

    struct Rig {
        watch: FolderWatch,
        folder: DiskFolder,
    }

    impl Rig {
        /// A folder with one old segment and one that was just made.
        fn new(path: &Path) -> Self {
            fs::create_dir(path).unwrap();
            fs::write(path.join(FIRST.to_string()), "").unwrap();
            let mut rig = Self {
                watch: FolderWatch::new(path.into(), [FIRST]).unwrap(),
                folder: DiskFolder::new(path.into(), Access::Buffered),
            };
            rig.run(DiskOp::Create { file: FRESH });
            rig.run(DiskOp::Rename {
                from: FRESH,
                to: SECOND,
            });
            rig.run(DiskOp::Sync { file: SECOND });
            assert_eq!(rig.look(), None);
            rig
        }

        fn run(&mut self, op: DiskOp) {
            let come = self.watch.begin(&op);
            let done = self.folder.carry_out(DiskJob { id: JobId(1), op });
            done.result.unwrap();
            come.into_iter().for_each(|file| self.watch.expect(file));
        }

        fn look(&mut self) -> Option<String> {
            self.watch.look(&self.folder)
        }
    }

    #[test]
    fn what_the_log_itself_does_is_no_loss() {
        let dir = tempfile::tempdir().unwrap();
        let mut rig = Rig::new(&dir.path().join("shard"));
        rig.run(DiskOp::Remove { file: FIRST });
        fs::write(dir.path().join("shard/notes"), "").unwrap();
        for _ in 0..3 {
            assert_eq!(rig.look(), None);
        }
    }

    #[test]
    fn a_folder_that_is_gone_moved_or_replaced_is_a_loss() {
        type Spoil = fn(&Path);
        let spoils: [(Spoil, &str); 4] = [
            (|path| fs::remove_dir_all(path).unwrap(), "is gone"),
            (
                |path| fs::rename(path, path.with_extension("old")).unwrap(),
                "is gone",
            ),
            (
                |path| {
                    fs::remove_dir_all(path).unwrap();
                    fs::create_dir(path).unwrap();
                },
                "is another folder than at the start",
            ),
            (
                |path| {
                    fs::remove_dir_all(path).unwrap();
                    fs::write(path, "").unwrap();
                },
                "is another folder than at the start",
            ),
        ];
        for (spoil, words) in spoils {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("shard");
            let mut rig = Rig::new(&path);
            spoil(&path);
            let told = rig.look().expect(words);
            assert!(told.contains(words), "{told}");
        }
    }

    #[test]
    fn a_segment_that_is_removed_or_replaced_is_a_loss() {
        for (name, is_replaced) in [(FIRST, false), (SECOND, false), (SECOND, true)] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("shard");
            let mut rig = Rig::new(&path);
            let file = path.join(name.to_string());
            if is_replaced {
                fs::write(path.join("copy"), "").unwrap();
                fs::rename(path.join("copy"), &file).unwrap();
            } else {
                fs::remove_file(&file).unwrap();
            }
            for _ in 0..2 {
                let told = rig.look().expect("a loss");
                assert!(
                    told.contains(&format!("{name} was removed or replaced")),
                    "{told}"
                );
            }
        }
    }
}
