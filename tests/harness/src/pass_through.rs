//! A FUSE file system that mirrors a folder and can be told to fail: writes or syncs return errors,
//! writes are taken only in part, or requests get no answer.
//!
//! Nothing is cached on the way: direct writes of the node arrive here unchanged.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{mem, thread};

use rustix::io::Errno;

use crate::fuse::connection::Connection;
use crate::fuse::{self, Call, Request};
use crate::{mounts, workdir};

/// The file system; unmounted when dropped.
#[derive(Debug)]
pub struct PassThrough {
    dir: PathBuf,
    shared: Arc<Shared>,
}

/// The fault that writes and syncs meet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Writes and syncs succeed.
    None,
    /// Writes fail and write nothing.
    Writes(Errno),
    /// Syncs fail; writes succeed.
    Syncs(Errno),
    /// The next writes, as many as given here, write only their first 512 bytes.
    Short(u32),
    /// Writes and syncs get no answer until another fault is set, or `None`.
    Silence,
}

#[derive(Debug)]
struct Shared {
    connection: Connection,
    backing: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    fault: Fault,
    /// How many calls have met the present fault.
    hits: u64,
    /// Requests without an answer so far.
    silent: Vec<Request>,
    /// Path of each file number, relative to `backing`; 1 is the root.
    paths: BTreeMap<u64, PathBuf>,
    last: u64,
}

/// The reason why FUSE is not available on this machine, if there is one.
#[must_use]
pub fn obstacle() -> Option<String> {
    Connection::open().err()
}

impl PassThrough {
    /// Mounts a mirror of the folder `backing`.
    pub fn create(backing: &Path) -> Self {
        let dir = workdir::create("pass-through");
        let connection = Connection::open().expect("FUSE is available");
        connection.mount(&dir).unwrap_or_else(|e| panic!("{e}"));
        let shared = Arc::new(Shared {
            connection,
            backing: backing.to_path_buf(),
            state: Mutex::new(State {
                fault: Fault::None,
                hits: 0,
                silent: Vec::new(),
                paths: BTreeMap::from([(1, PathBuf::new())]),
                last: 1,
            }),
        });
        let serving = Arc::clone(&shared);
        thread::spawn(move || serving.connection.serve(|request| serving.handle(request)));
        Self { dir, shared }
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Sets the fault from now on, and answers the requests that were kept waiting.
    pub fn set(&self, fault: Fault) {
        let silent = {
            let mut state = self.shared.state();
            state.fault = fault;
            state.hits = 0;
            mem::take(&mut state.silent)
        };
        for request in silent {
            self.shared.handle(&request);
        }
    }

    /// How many calls have met the present fault.
    #[must_use]
    pub fn hits(&self) -> u64 {
        self.shared.state().hits
    }
}

impl Drop for PassThrough {
    fn drop(&mut self) {
        // Answer all requests that wait: a process that waits for one cannot even be killed.
        self.set(Fault::None);
        mounts::unmount(&self.dir);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn handle(&self, request: &Request) {
        let faulty = match self.meet(request) {
            Met::Silence => return,
            Met::Error(errno) => Some(errno),
            Met::Nothing => None,
            Met::Short => {
                self.answer_short(request);
                return;
            }
        };
        if request.call == Call::Silent {
            return;
        }
        let result = match faulty {
            Some(errno) => Err(errno.into()),
            None => self.carry_out(request.node, &request.call),
        };
        self.connection.reply(request.unique, result);
    }

    /// Decides what the present fault does to a request.
    fn meet(&self, request: &Request) -> Met {
        let mut state = self.state();
        let is_write = matches!(request.call, Call::Write { .. });
        let is_sync = matches!(request.call, Call::Sync | Call::SyncFolder);
        let met = match state.fault {
            Fault::Writes(errno) if is_write => Met::Error(errno),
            Fault::Syncs(errno) if is_sync => Met::Error(errno),
            Fault::Silence if is_write || is_sync => {
                state.silent.push(request.clone());
                Met::Silence
            }
            Fault::Short(times) if is_write && times > 0 => {
                state.fault = Fault::Short(times - 1);
                Met::Short
            }
            _ => Met::Nothing,
        };
        state.hits += u64::from(!matches!(met, Met::Nothing));
        met
    }

    fn answer_short(&self, request: &Request) {
        let Call::Write { offset, bytes } = &request.call else {
            return;
        };
        let part = bytes.get(..SHORT_BYTES).unwrap_or(bytes);
        let result = self.write(request.node, *offset, part);
        self.connection.reply(request.unique, result);
    }

    fn carry_out(&self, node: u64, call: &Call) -> io::Result<Vec<u8>> {
        match call {
            Call::Init => Ok(fuse::init()),
            Call::Lookup(name) => self.entry(node, name),
            Call::Attributes => self.attributes(node),
            Call::SetAttributes { size, mode } => {
                let path = self.path(node)?;
                if let Some(size) = size {
                    open(&path)?.set_len(*size)?;
                }
                if let Some(mode) = mode {
                    fs::set_permissions(&path, Permissions::from_mode(*mode))?;
                }
                self.attributes(node)
            }
            Call::MakeFolder { name, mode } => {
                DirBuilder::new()
                    .mode(*mode)
                    .create(self.path(node)?.join(name))?;
                self.entry(node, name)
            }
            Call::Unlink(name) => self.unlink(node, name),
            Call::RemoveFolder(name) => {
                fs::remove_dir(self.path(node)?.join(name)).map(|()| vec![])
            }
            Call::Rename { from, folder, to } => self.rename(node, from, *folder, to),
            Call::Open => Ok(fuse::opened(false)),
            Call::OpenFolder => Ok(fuse::opened(true)),
            Call::Create { name, mode } => {
                let mut options = OpenOptions::new();
                options.write(true).create(true).truncate(false).mode(*mode);
                options.open(self.path(node)?.join(name))?;
                let mut body = self.entry(node, name)?;
                body.extend(fuse::opened(false));
                Ok(body)
            }
            Call::Read { offset, size } => self.read(node, *offset, *size),
            Call::ReadFolder { offset, size } => self.read_folder(node, *offset, *size),
            Call::Write { offset, bytes } => self.write(node, *offset, bytes),
            Call::Allocate { end } => {
                let file = open(&self.path(node)?)?;
                let size = file.metadata()?.len();
                file.set_len(size.max(*end)).map(|()| vec![])
            }
            Call::Sync | Call::SyncFolder => {
                File::open(self.path(node)?)?.sync_all().map(|()| vec![])
            }
            Call::Statistics => Ok(fuse::statistics(1 << 20, 1 << 19)),
            Call::Close | Call::Destroy | Call::Silent => Ok(vec![]),
            Call::Unsupported => Err(Errno::NOSYS.into()),
        }
    }

    fn path(&self, node: u64) -> io::Result<PathBuf> {
        let state = self.state();
        let path = state
            .paths
            .get(&node)
            .ok_or(io::Error::from(Errno::STALE))?;
        Ok(self.backing.join(path))
    }

    fn entry(&self, folder: u64, name: &str) -> io::Result<Vec<u8>> {
        let found = fs::symlink_metadata(self.path(folder)?.join(name))?;
        let mut state = self.state();
        let path = state
            .paths
            .get(&folder)
            .ok_or(io::Error::from(Errno::STALE))?;
        let path = path.join(name);
        let known = state.paths.iter().find(|(_, other)| **other == path);
        let node = if let Some((node, _)) = known {
            *node
        } else {
            state.last += 1;
            let node = state.last;
            state.paths.insert(node, path);
            node
        };
        Ok(fuse::entry(node, &found))
    }

    fn attributes(&self, node: u64) -> io::Result<Vec<u8>> {
        let found = fs::symlink_metadata(self.path(node)?)?;
        Ok(fuse::attributes(node, &found))
    }

    fn unlink(&self, node: u64, name: &str) -> io::Result<Vec<u8>> {
        fs::remove_file(self.path(node)?.join(name))?;
        let mut state = self.state();
        if let Some(gone) = state.paths.get(&node).map(|path| path.join(name)) {
            state.paths.retain(|_, path| *path != gone);
        }
        Ok(vec![])
    }

    fn rename(&self, node: u64, from: &str, folder: u64, to: &str) -> io::Result<Vec<u8>> {
        fs::rename(self.path(node)?.join(from), self.path(folder)?.join(to))?;
        let mut state = self.state();
        let name = |state: &State, node, name| state.paths.get(&node).map(|path| path.join(name));
        let (Some(old), Some(new)) = (name(&state, node, from), name(&state, folder, to)) else {
            return Err(Errno::STALE.into());
        };
        // A file that had the new name is gone. Files below the old name move along.
        state.paths.retain(|_, path| *path != new);
        for path in state.paths.values_mut() {
            if let Ok(rest) = path.strip_prefix(&old) {
                *path = if rest == Path::new("") {
                    new.clone()
                } else {
                    new.join(rest)
                };
            }
        }
        Ok(vec![])
    }

    fn read(&self, node: u64, offset: u64, size: u32) -> io::Result<Vec<u8>> {
        let file = File::open(self.path(node)?)?;
        let mut bytes = vec![0; size as usize];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
                0 => break,
                read => filled += read,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    fn read_folder(&self, node: u64, offset: u64, size: u32) -> io::Result<Vec<u8>> {
        let mut entries = fs::read_dir(self.path(node)?)?.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(fs::DirEntry::file_name);
        let mut body = Vec::new();
        for (place, entry) in (1..).zip(&entries).filter(|(place, _)| *place > offset) {
            let next = fuse::folder_entry(place, &entry.file_name(), entry.path().is_dir());
            if body.len() + next.len() > size as usize {
                break;
            }
            body.extend(next);
        }
        Ok(body)
    }

    fn write(&self, node: u64, offset: u64, bytes: &[u8]) -> io::Result<Vec<u8>> {
        open(&self.path(node)?)?.write_all_at(bytes, offset)?;
        Ok(fuse::written(bytes.len()))
    }
}

enum Met {
    Nothing,
    Error(Errno),
    Short,
    Silence,
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).open(path)
}

const SHORT_BYTES: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_there_and_what_fails_is_not() {
        if !rustix::process::geteuid().is_root() || obstacle().is_some() {
            crate::skip::because("no file system in user space here");
            return;
        }
        let backing = workdir::create("backing");
        let shown = PassThrough::create(&backing);
        let folder = shown.path().join("folder");
        fs::create_dir(&folder).unwrap();
        let (old, new) = (folder.join("old"), folder.join("new"));
        fs::write(&old, "first").unwrap();
        File::open(&folder).unwrap().sync_all().unwrap();
        fs::rename(&old, &new).unwrap();
        assert_eq!(fs::read(&new).unwrap(), b"first");
        assert_eq!(fs::read(backing.join("folder/new")).unwrap(), b"first");
        let file = open(&new).unwrap();
        shown.set(Fault::Writes(Errno::IO));
        assert_eq!(
            file.write_at(b"SECOND", 0).unwrap_err().raw_os_error(),
            Some(Errno::IO.raw_os_error())
        );
        shown.set(Fault::Short(1));
        assert_eq!(file.write_at(&[b'x'; 1000], 0).unwrap(), SHORT_BYTES);
        assert_eq!(file.write_at(&[b'x'; 1000], 0).unwrap(), 1000);
        shown.set(Fault::Syncs(Errno::IO));
        file.sync_data().unwrap_err();
        assert_eq!(shown.hits(), 1);
        let names: Vec<_> = fs::read_dir(&folder).unwrap().flatten().collect();
        assert_eq!(names.len(), 1, "{names:?}");
        fs::remove_file(&new).unwrap();
        fs::remove_dir(&folder).unwrap();
        assert!(!backing.join("folder").exists());
    }
}
