//! The machine and the revision that a result was measured on, read from `/proc` and git.
//!
//! A fact that is not available becomes `unknown`, because an incomplete result is better than
//! none.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// Model name of the processor.
    pub cpu: String,
    /// Number of cores that this process may use.
    pub cores: usize,
    /// Kernel release.
    pub kernel: String,
    pub memory_mib: u64,
}

impl Machine {
    #[must_use]
    pub fn here() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Self {
            cpu: cpu_model(&read("/proc/cpuinfo")).unwrap_or_else(unknown),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: match read("/proc/sys/kernel/osrelease").trim() {
                "" => unknown(),
                release => release.to_owned(),
            },
            memory_mib: memory_kib(&read("/proc/meminfo")).unwrap_or(0) / 1024,
        }
    }

    /// One line for the head of a report.
    #[must_use]
    pub fn line(&self) -> String {
        format!(
            "{}, {} cores, Linux {}, {} MiB",
            self.cpu, self.cores, self.kernel, self.memory_mib
        )
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Revision {
    /// 40 hexadecimal digits.
    pub commit: String,
    /// Whether files differ from the commit.
    pub modified: bool,
}

impl Revision {
    /// Asks git for the revision of the sources at `root`.
    #[must_use]
    pub fn of(root: &Path) -> Self {
        let git = |args: &[&str]| {
            let output = Command::new("git").args(args).current_dir(root).output();
            let output = output.ok().filter(|output| output.status.success())?;
            Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        };
        Self {
            commit: git(&["rev-parse", "HEAD"]).unwrap_or_else(unknown),
            // A stored result does not change what the next run measures.
            modified: git(&["status", "--porcelain", "--", ".", ":!results"])
                .is_some_and(|changes| !changes.is_empty()),
        }
    }

    /// Creates the folder of a result, `DATE-NAME-REVISION`, in `parent`. If there is one already,
    /// the new one gets a number at the end.
    pub fn new_folder(&self, parent: &Path, date: &str, name: &str) -> io::Result<PathBuf> {
        fs::create_dir_all(parent)?;
        let plain = format!("{date}-{name}-{}", self.short());
        let mut folder = parent.join(&plain);
        let mut number = 2;
        loop {
            match fs::create_dir(&folder) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    folder = parent.join(format!("{plain}-{number}"));
                    number += 1;
                }
                made => return made.map(|()| folder),
            }
        }
    }

    /// The first seven digits of the commit.
    #[must_use]
    pub fn short(&self) -> &str {
        self.commit.get(..7).unwrap_or(&self.commit)
    }

    /// The first seven digits, and whether files differ from the commit.
    #[must_use]
    pub fn line(&self) -> String {
        let modified = if self.modified {
            " with uncommitted changes"
        } else {
            ""
        };
        format!("{}{modified}", self.short())
    }
}

/// Describes another build: its folder and, if cargo built it there, the revision of the sources
/// around the folder.
#[must_use]
pub fn origin(build: &Path) -> String {
    let whole = fs::canonicalize(build).unwrap_or_else(|_| build.to_owned());
    match whole.parent() {
        Some(target) if target.ends_with("target") && whole.ends_with("release") => {
            let revision = Revision::of(target.parent().unwrap_or(target));
            format!("{} in {}", revision.line(), build.display())
        }
        _ => build.display().to_string(),
    }
}

/// The file system that `path` lies on, and its device: `ext4 (/dev/vda)`.
#[must_use]
pub fn file_system(path: &Path) -> String {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    mount_of(&mounts, &path).unwrap_or_else(unknown)
}

/// Finds the mount that holds `path`: the deepest mount above it and, of several at one place, the
/// last. The format is `mountinfo` in proc(5): the mount point is field 5; the file system and the
/// device follow a lone hyphen.
fn mount_of(mounts: &str, path: &Path) -> Option<String> {
    let mut found: Option<(usize, String)> = None;
    for line in mounts.lines() {
        let (before, after) = line.split_once(" - ")?;
        let place = Path::new(before.split(' ').nth(4)?);
        let depth = place.components().count();
        let is_deeper = found.as_ref().is_none_or(|(deepest, _)| depth >= *deepest);
        if path.starts_with(place) && is_deeper {
            let mut words = after.split(' ');
            found = Some((depth, format!("{} ({})", words.next()?, words.next()?)));
        }
    }
    found.map(|(_, mount)| mount)
}

fn cpu_model(cpuinfo: &str) -> Option<String> {
    let line = cpuinfo
        .lines()
        .find(|line| line.starts_with("model name"))?;
    let (_, model) = line.split_once(':')?;
    Some(model.trim().to_owned())
}

fn memory_kib(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find(|line| line.starts_with("MemTotal:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

fn unknown() -> String {
    "unknown".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_read() {
        let cpuinfo = "processor\t: 0\nmodel name\t: Some CPU @ 2 GHz\nflags\t: fpu\n";
        assert_eq!(cpu_model(cpuinfo).unwrap(), "Some CPU @ 2 GHz");
        assert_eq!(
            memory_kib("MemTotal:  2048 kB\nMemFree: 1 kB\n"),
            Some(2048)
        );
        assert_eq!(cpu_model("flags : fpu"), None);
    }

    #[test]
    fn the_deepest_mount_counts() {
        let mounts = "22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw\n\
                      30 22 0:26 / /tmp rw - tmpfs tmp rw\n\
                      31 22 0:27 / /tmp/real rw - xfs /dev/vdb rw\n";
        let of = |path| mount_of(mounts, Path::new(path)).unwrap();
        assert_eq!(of("/home/a"), "ext4 (/dev/vda)");
        assert_eq!(of("/tmp/x"), "tmpfs (tmp)");
        assert_eq!(of("/tmp/real/x"), "xfs (/dev/vdb)");
        assert_eq!(of("/tmp/really"), "tmpfs (tmp)");
        assert_eq!(mount_of("", Path::new("/")), None);
    }

    #[test]
    fn this_machine_has_a_kernel_and_memory() {
        let machine = Machine::here();
        let system = rustix::system::uname();
        assert_eq!(machine.kernel, system.release().to_string_lossy());
        assert!(machine.memory_mib > 0, "{machine:?}");
    }
}
