//! The server's end of a mounted FUSE file system: it reads the kernel's requests and sends the
//! answers.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::process::Command;

use rustix::io::Errno;

use super::{Request, WRITE_BYTES_MAX, answer};

#[derive(Debug)]
pub(crate) struct Connection(File);

impl Connection {
    /// The error says why FUSE is not available on this machine.
    pub(crate) fn open() -> Result<Self, String> {
        let device = OpenOptions::new().read(true).write(true).open(DEVICE);
        device
            .map(Self)
            .map_err(|error| format!("{DEVICE}: {error}"))
    }

    /// Mounts the file system on a folder. On a file, it consists of that one file.
    pub(crate) fn mount(&self, point: &Path) -> Result<(), String> {
        let mode = if point.is_dir() { 40000 } else { 100_000 };
        let options = format!("fd=0,rootmode={mode},user_id=0,group_id=0");
        // `mount` gets the device as its standard input.
        let mounted = self.0.try_clone().and_then(|device| {
            Command::new("mount")
                .args(["-i", "-t", "fuse", "-o", &options, "chordite-test"])
                .arg(point)
                .stdin(device)
                .output()
        });
        match mounted {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Err(error) => Err(format!("mount: {error}")),
        }
    }

    /// Passes each request to `handle`, until the file system is unmounted.
    pub(crate) fn serve(&self, mut handle: impl FnMut(&Request)) {
        let mut buffer = vec![0; WRITE_BYTES_MAX as usize + 64 * 1024];
        loop {
            let read = match (&self.0).read(&mut buffer) {
                Ok(read) => read,
                // ENOENT: the request was cancelled before it was read.
                Err(error) if error.raw_os_error() == Some(Errno::NOENT.raw_os_error()) => continue,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return,
            };
            match buffer.get(..read).and_then(Request::parse) {
                Some(request) => handle(&request),
                None => return,
            }
        }
    }

    pub(crate) fn reply(&self, unique: u64, result: io::Result<Vec<u8>>) {
        let result = result.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO));
        // If the process that asked has ended, the kernel does not take the answer.
        let _ = (&self.0).write(&answer(unique, result));
    }
}

const DEVICE: &str = "/dev/fuse";
