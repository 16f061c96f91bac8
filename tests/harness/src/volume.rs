//! A model of the network volumes that people rent: ext4 on a loop device with direct I/O, on the one
//! file of a FUSE server that paces the writes. Reads are not slowed.
//!
//! The simpler ways measure something else. The throttle of a cgroup passes a burst and then stalls,
//! and misses the journal of ext4. In a folder directly on FUSE, the kernel serialises the
//! writes to a file.

mod device;
mod model;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

pub use self::device::Counts;
use self::device::Device;
pub use self::model::Model;
use crate::deadline::{self, secs};
use crate::mounts::{self, text};
use crate::process::Process;
use crate::{pass_through, skip, workdir};

/// A mounted volume. Dropping it unmounts it, so the processes that use it have to end first.
#[derive(Debug)]
pub struct Volume {
    dir: PathBuf,
    file: PathBuf,
    model: Model,
    device: Arc<Device>,
    _guard: Process,
}

/// The reason why this machine cannot have volumes, if there is one.
#[must_use]
pub fn obstacle() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("a modelled volume needs root".into());
    }
    if let Some(why) = pass_through::obstacle() {
        return Some(format!("a modelled volume needs FUSE: {why}"));
    }
    if let Err(error) = File::open(LOOP_CONTROL) {
        return Some(format!(
            "a modelled volume needs loop devices: {LOOP_CONTROL}: {error}"
        ));
    }
    let mut programs = ["mkfs.ext4", "mount", "losetup", "setpriv"].into_iter();
    let absent = programs.find(|it| Command::new(it).arg("-V").output().is_err())?;
    Some(format!("a modelled volume needs {absent} on PATH"))
}

/// Whether to skip a test that needs volumes.
pub fn is_skipped() -> bool {
    match obstacle() {
        Some(why) => skip::because(why),
        None => return mounts::is_skipped(),
    }
    true
}

impl Volume {
    /// An empty volume in a work folder.
    #[must_use]
    pub fn create(model: Model) -> Self {
        let dir = workdir::create("volume").join("mounted");
        Self::mount(model, &dir).unwrap_or_else(|error| panic!("{error}"))
    }

    /// An empty volume at `dir`, which it creates. Its `.device` file and the output of its guard
    /// appear beside it.
    pub fn mount(model: Model, dir: &Path) -> Result<Self, String> {
        let failed = |error| format!("{}: {error}", dir.display());
        let dir = fs::create_dir_all(dir).and_then(|()| dir.canonicalize());
        let dir = dir.map_err(failed)?;
        let file = dir.with_extension("device");
        File::create(&file).map_err(failed)?;
        let device = Arc::new(Device::new(BYTES)?);
        mounts::format_ext4(&device.bypass())?;
        // From here on, a failure drops the volume, which unmounts as much as is mounted.
        let volume = Self {
            _guard: start_guard(&dir, &file).map_err(failed)?,
            dir,
            file,
            model,
            device,
        };
        volume.device.mount(&volume.file, model)?;
        mounts::mount_image(&volume.file, &volume.dir, "")?;
        // Without direct I/O, the loop device would wait for each write before it begins the next.
        let loop_device = mounts::device_of(&volume.dir).ok_or("the volume is not mounted")?;
        mounts::run("losetup", &["--direct-io=on", &loop_device])?;
        Ok(volume)
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    #[must_use]
    pub const fn model(&self) -> Model {
        self.model
    }

    /// The writes to the device since it was mounted.
    #[must_use]
    pub fn counts(&self) -> Counts {
        *self.device.counts()
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // ext4 goes first, because it needs the server for its last writes.
        if mounts::is_mounted(&self.dir) {
            mounts::unmount(&self.dir);
        }
        // Removing a mount point ends the copies of its mount in other namespaces.
        let _ = fs::remove_dir(&self.dir);
        if mounts::is_mounted(&self.file) {
            mounts::unmount(&self.file);
        }
        let _ = fs::remove_file(&self.file);
    }
}

/// Starts a process that unmounts the volume if this program, which is also its FUSE server, is killed.
///
/// A thread of this program that waits for the volume would then never end, nor close its pipes. So
/// the guard takes the signal of a parent's death, and first aborts the connection with `-f`.
fn start_guard(dir: &Path, file: &Path) -> io::Result<Process> {
    let script = "trap : TERM; echo ready; read _; umount -c -f -l \"$0\"; umount -c -l \"$1\"";
    let mut guard = Command::new("setpriv");
    guard.args(["--pdeathsig", "TERM", "sh", "-c", script]);
    guard.args([file, dir]).stdin(Stdio::piped());
    let name = Path::new(dir.file_name().unwrap_or_default()).with_extension("guard");
    let guard = Process::spawn(guard, None, dir.parent().unwrap_or(dir), &text(&name))?;
    // Until the shell has set its trap, the signal would end it.
    let is_ready = || guard.stdout().contains("ready").then_some(());
    deadline::within(secs(20), is_ready).ok_or_else(|| io::Error::other(guard.stderr()))?;
    Ok(guard)
}

/// Room for the segments of 64 shards. Only written data takes memory.
const BYTES: u64 = 16 << 30;

const LOOP_CONTROL: &str = "/dev/loop-control";
