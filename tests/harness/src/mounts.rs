//! File systems that a test can cut off, fill, freeze and break: an ext4 image on a loop device, a tmpfs of
//! a fixed size, or one inside the other. They are unmounted when dropped, innermost first. The
//! next test program unmounts what a killed one has left behind.
//!
//! An image in the file of another image stands for a disk with a volatile cache: data that the
//! inner file system has not flushed is only in the page cache of the outer one, and a cut of the
//! outer one loses it.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::deadline::{self, secs};
use crate::{skip, workdir};

/// The reason why file systems cannot be mounted on this machine, if there is one. To find out, it
/// mounts one, cuts it off and unmounts it.
#[must_use]
pub fn obstacle() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("mounting file systems needs root".into());
    }
    let attempt = || -> Result<(), String> {
        let memory = Mount::try_tmpfs("1m")?;
        let image = memory.path().join("image");
        let file = File::create(&image).map_err(|error| error.to_string())?;
        file.set_len(512 << 10).map_err(|error| error.to_string())?;
        run("mkfs.ext4", &["-q", "-F", &text(&image)])?;
        let disk = Mount::try_image(&image, "")?;
        disk.try_cut()
    };
    attempt().err()
}

/// Whether to skip a test that needs mounts.
pub fn is_skipped() -> bool {
    let Some(why) = obstacle() else {
        return false;
    };
    skip::because(why);
    true
}

/// A mounted file system.
#[derive(Debug)]
pub struct Mount {
    dir: PathBuf,
}

impl Mount {
    /// A new tmpfs; `size` is in the syntax of `mount`, such as `64m`.
    pub fn tmpfs(size: &str) -> Self {
        Self::try_tmpfs(size).unwrap_or_else(|error| panic!("{error}"))
    }

    fn try_tmpfs(size: &str) -> Result<Self, String> {
        let dir = workdir::create("tmpfs");
        let size = format!("size={size},mode=0755");
        run("mount", &["-t", "tmpfs", "-o", &size, "tmpfs", &text(&dir)])?;
        Ok(Self { dir })
    }

    /// A new file system of a `kind` such as `btrfs`, in the sparse file `image`. The error says why
    /// this machine cannot make or mount it.
    pub fn of_kind(kind: &str, image: &Path, bytes: u64) -> Result<Self, String> {
        let file = File::create(image).expect("the folder is writable");
        file.set_len(bytes).expect("a sparse file");
        run(&format!("mkfs.{kind}"), &["-q", &text(image)])?;
        Self::try_image(image, "")
    }

    fn try_image(image: &Path, options: &str) -> Result<Self, String> {
        let dir = workdir::create("image");
        mount_image(image, &dir, options)?;
        Ok(Self { dir })
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Simulates a power cut: the file system takes no more writes and loses everything that it has
    /// not written to its device, its journal included (FS_IOC_SHUTDOWN with
    /// FS_SHUTDOWN_FLAGS_NOLOGFLUSH, `linux/fs.h`). Perl, a part of every Debian, makes the call:
    /// in Rust it would be the only unsafe code of these tests.
    pub fn cut(&self) {
        self.try_cut().unwrap_or_else(|error| panic!("{error}"));
    }

    fn try_cut(&self) -> Result<(), String> {
        let script = "open(my $dir, '<', $ARGV[0]) or die \"open: $!\\n\"; \
                      my $flag = pack('L', 2); \
                      ioctl($dir, 0x8004587D, $flag) or die \"FS_IOC_SHUTDOWN: $!\\n\";";
        run("perl", &["-e", script, &text(&self.dir)])
    }

    /// Remounts the file system with other options, such as another size.
    pub fn remount(&self, options: &str) {
        let options = format!("remount,{options}");
        run("mount", &["-o", &options, &text(&self.dir)]).unwrap_or_else(|e| panic!("{e}"));
    }

    /// Fills the file system with one file until about `left` bytes are free. Removing that file
    /// frees the space again.
    pub fn ballast(&self, left: u64) -> PathBuf {
        let path = self.dir.join("ballast");
        let stat = rustix::fs::statvfs(&self.dir).expect("the file system is mounted");
        let free = stat.f_bavail * stat.f_frsize;
        let file = File::create(&path).expect("there is room for a name");
        let flags = rustix::fs::FallocateFlags::empty();
        rustix::fs::fallocate(&file, flags, 0, free.saturating_sub(left).max(1))
            .expect("room that is free can be taken");
        path
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        unmount(&self.dir);
    }
}

/// An ext4 file system in a file, mounted or not.
#[derive(Debug)]
pub struct Disk {
    mount: Option<Mount>,
    image: PathBuf,
    dir: PathBuf,
    options: String,
}

impl Disk {
    /// Makes a file system of `bytes` bytes in the sparse file `image` and mounts it.
    pub fn create(image: &Path, bytes: u64) -> Self {
        Self::with(image, bytes, "")
    }

    /// Like `create`, with mount options.
    pub fn with(image: &Path, bytes: u64, options: &str) -> Self {
        let file = File::create(image).expect("the folder is writable");
        file.set_len(bytes).expect("a sparse file");
        format_ext4(image).unwrap_or_else(|error| panic!("{error}"));
        let mut disk = Self {
            mount: None,
            image: image.to_path_buf(),
            dir: workdir::create("disk"),
            options: options.to_owned(),
        };
        disk.mount();
        disk
    }

    /// Mounts the file system again at the same place.
    pub fn mount(&mut self) {
        assert!(self.mount.is_none(), "the file system is mounted already");
        mount_image(&self.image, &self.dir, &self.options).unwrap_or_else(|e| panic!("{e}"));
        self.mount = Some(Mount {
            dir: self.dir.clone(),
        });
    }

    /// Unmounts the file system. The processes that used it must have ended.
    pub fn unmount(&mut self) {
        self.mount = None;
        assert!(
            !is_mounted(&self.dir),
            "{} is still in use",
            self.dir.display()
        );
        // Another test may have started `ip netns exec`, which gives its process a copy of every
        // mount. Removing the mount point ends those copies.
        fs::remove_dir(&self.dir).expect("the mount point is empty");
        fs::create_dir(&self.dir).expect("the folder is writable");
        // The kernel may still write the last pages to the image. A second device on the same image
        // would not see them, and would lose its own.
        deadline::until("the loop device lets go of the image", secs(20), || {
            (!has_device(&self.image)).then_some(())
        });
    }

    /// Checks and repairs the file system, as a host does when it starts. Without this, a file
    /// system that has met an error may turn read-only again soon after it is mounted.
    pub fn repair(&self) {
        assert!(self.mount.is_none(), "a file system is repaired unmounted");
        let output = Command::new("e2fsck")
            .args(["-f", "-y", &text(&self.image)])
            .output()
            .expect("e2fsck comes with mkfs.ext4");
        // 1 means that errors were corrected.
        assert!(
            matches!(output.status.code(), Some(0 | 1)),
            "e2fsck cannot repair {}:\n{}",
            self.image.display(),
            String::from_utf8_lossy(&output.stdout)
        );
    }

    #[must_use]
    pub fn mounted(&self) -> &Mount {
        self.mount.as_ref().expect("the file system is mounted")
    }

    /// The mount point, also while it is not mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Lets all writes hang until the result is dropped. Drop it before the processes that use the disk.
    #[must_use]
    pub fn freeze(&self) -> Frozen<'_> {
        // Any other folder would freeze the file system that contains it.
        assert!(is_mounted(&self.dir), "the image is mounted");
        let script = "trap '' INT TERM HUP; read _; fsfreeze --unfreeze \"$0\"";
        let mut thaw = Command::new("sh");
        thaw.args(["-c", script, &text(&self.dir)]).process_group(0);
        let frozen = Frozen {
            thaw: thaw.stdin(Stdio::piped()).spawn().expect("sh starts"),
            _disk: self,
        };
        run("fsfreeze", &["--freeze", &text(&self.dir)]).unwrap_or_else(|e| panic!("{e}"));
        frozen
    }

    /// Triggers an internal error of ext4, as damage would. Mounted with `errors=remount-ro`, the
    /// file system then takes no more writes.
    pub fn fail(&self) {
        let device = device_of(&self.dir).expect("the file system is mounted");
        let name = device.rsplit('/').next().expect("a device has a name");
        fs::write(format!("/sys/fs/ext4/{name}/trigger_fs_error"), "1")
            .expect("ext4 has this trigger");
    }
}

/// A frozen [`Disk`].
#[derive(Debug)]
pub struct Frozen<'a> {
    /// Thaws the disk at the end of its input, and so even if the test program is killed.
    thaw: Child,
    _disk: &'a Disk,
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // This closes the input first.
        let _ = self.thaw.wait();
    }
}

/// Detaches everything below `dir`, newest first: mounts that a killed test program has left
/// behind.
pub fn release(dir: &Path) {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    let below: Vec<&str> = points
        .filter(|point| Path::new(point).starts_with(dir))
        .collect();
    below.into_iter().rev().for_each(detach);
}

/// Takes a mount out of the tree at once. It ends with its last user.
fn detach(point: &str) {
    let _ = run("umount", &["-l", point]);
}

/// Whether a loop device uses an image.
fn has_device(image: &Path) -> bool {
    let devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let mut files = devices.map(|device| device.path().join("loop/backing_file"));
    files.any(|file| fs::read_to_string(file).is_ok_and(|it| it.trim_end() == text(image)))
}

/// Initialises everything at once, so that the kernel writes nothing in the background later.
pub(crate) fn format_ext4(image: &Path) -> Result<(), String> {
    let eager = "lazy_itable_init=0,lazy_journal_init=0";
    run("mkfs.ext4", &["-q", "-F", "-E", eager, &text(image)])
}

pub(crate) fn mount_image(image: &Path, dir: &Path, options: &str) -> Result<(), String> {
    let options = ["loop", options].join(",");
    let options = options.trim_end_matches(',');
    run("mount", &["-o", options, &text(image), &text(dir)])
}

/// Unmounts `dir`. A process that was just killed may hold it for a moment. After five seconds the
/// mount is detached.
pub(crate) fn unmount(dir: &Path) {
    let dir = text(dir);
    let gone = deadline::within(secs(5), || run("umount", &[&dir]).ok());
    if gone.is_none() {
        detach(&dir);
    }
}

pub(crate) fn is_mounted(dir: &Path) -> bool {
    device_of(dir).is_some()
}

/// The device that is mounted at `dir`, such as `/dev/loop0`.
pub(crate) fn device_of(dir: &Path) -> Option<String> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    // The kernel escapes the spaces of a path.
    let dir = text(dir).replace(' ', "\\040");
    let mut lines = mounts.lines();
    let line = lines.find(|line| line.split(' ').nth(4) == Some(&dir))?;
    let (_, after) = line.split_once(" - ")?;
    after.split(' ').nth(1).map(str::to_owned)
}

pub(crate) fn run(program: &str, args: &[&str]) -> Result<(), String> {
    let failed = |why: &str| format!("{program} {}: {}", args.join(" "), why.trim());
    match Command::new(program).args(args).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(failed(&String::from_utf8_lossy(&output.stderr))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(failed("is not installed")),
        Err(error) => Err(failed(&error.to_string())),
    }
}

pub(crate) fn text(path: &Path) -> String {
    path.display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::Process;

    #[test]
    fn a_disk_is_unmounted_although_another_process_has_a_copy_of_the_mount() {
        if is_skipped() {
            return;
        }
        let memory = Mount::tmpfs("16m");
        let mut disk = Disk::create(&memory.path().join("image"), 8 << 20);
        let args = ["--mount", "sh", "-c", "echo copied; exec sleep 600"];
        let other = Process::start(Path::new("unshare"), &args);
        deadline::until("the other process has copied the mounts", secs(10), || {
            other.stdout().contains("copied").then_some(())
        });
        disk.unmount();
        disk.mount();
    }

    #[test]
    fn a_mount_that_stays_in_use_is_detached() {
        if is_skipped() {
            return;
        }
        let memory = Mount::tmpfs("1m");
        let dir = memory.path().to_path_buf();
        let _user = fs::File::create(dir.join("open")).unwrap();
        drop(memory);
        assert!(!is_mounted(&dir));
    }

    #[test]
    fn what_a_killed_test_program_leaves_is_unmounted() {
        if is_skipped() {
            return;
        }
        let memory = Mount::tmpfs("32m");
        let image = memory.path().join("image");
        let disk = Disk::create(&image, 16 << 20);
        let dirs = [memory.path().to_path_buf(), disk.path().to_path_buf()];
        // Forget the guards, as a killed test program would.
        std::mem::forget((memory, disk));
        assert!(dirs.iter().all(|dir| is_mounted(dir)));
        dirs.iter().for_each(|dir| release(dir));
        assert!(!dirs.iter().any(|dir| is_mounted(dir)), "{dirs:?}");
    }

    #[test]
    fn a_cut_takes_what_was_not_forced_to_the_disk_and_a_failure_ends_the_writes() {
        if is_skipped() {
            return;
        }
        let memory = Mount::tmpfs("32m");
        let image = memory.path().join("image");
        let mut disk = Disk::with(&image, 16 << 20, "errors=remount-ro");
        let (kept, lost) = (disk.path().join("kept"), disk.path().join("lost"));
        fs::write(&kept, "kept").unwrap();
        rustix::fs::syncfs(File::open(disk.path()).unwrap()).unwrap();
        fs::write(&lost, "lost").unwrap();
        disk.mounted().cut();
        disk.unmount();
        disk.mount();
        assert!(kept.exists() && !lost.exists());
        disk.fail();
        fs::write(&lost, "lost").unwrap_err();
        assert_eq!(fs::read(&kept).unwrap(), b"kept");
    }
}
