//! Paths of the binaries under test, of the sources and of cargo's target folder, and the command
//! that builds the binaries. A test program builds them once, in its own profile.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

pub fn chordite() -> PathBuf {
    built().join("chordite")
}

pub fn loadgen() -> PathBuf {
    built().join("loadgen")
}

pub fn bench() -> PathBuf {
    built().join("bench")
}

#[must_use]
pub fn workspace_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this package is tests/harness of the workspace")
}

#[must_use]
pub(crate) fn target_dir() -> PathBuf {
    let profile = profile_dir();
    profile
        .parent()
        .expect("the profile folder is in the target folder")
        .to_path_buf()
}

/// The cargo program that runs the tests.
#[must_use]
pub fn cargo() -> String {
    env::var("CARGO").unwrap_or_else(|_| "cargo".into())
}

/// `target/PROFILE`, from `target/PROFILE/deps/all-HASH`.
fn profile_dir() -> PathBuf {
    let program = env::current_exe().expect("a process knows its program");
    let deps = program.parent().expect("the test program lies in a folder");
    deps.parent()
        .expect("the test program lies in target/PROFILE/deps")
        .to_path_buf()
}

fn built() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| {
        let folder = profile_dir();
        let mut build = build_into(&folder);
        build.args(["--quiet", "--workspace", "--bins"]);
        let built = build.output().expect("cargo can be started");
        let errors = String::from_utf8_lossy(&built.stderr);
        assert!(
            built.status.success(),
            "building the binaries failed:\n{errors}"
        );
        folder
    })
}

/// `cargo build` into `folder`, which is `target/PROFILE`, in the profile that the folder is named
/// after. The caller adds the programs to build.
#[must_use]
pub fn build_into(folder: &Path) -> Command {
    let mut build = Command::new(cargo());
    build
        .current_dir(workspace_dir())
        .args(["build", "--profile", profile(folder)])
        .stdin(Stdio::null());
    if let Some(target) = folder.parent() {
        build.arg("--target-dir").arg(target);
    }
    forget_cargo(&mut build);
    build
}

fn profile(folder: &Path) -> &str {
    match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(name) => name,
    }
}

/// Removes from `command` `OUT_DIR` and the `CARGO_*` variables that describe this package. A nested
/// cargo would otherwise rebuild every crate whose build script reads them, such as ring, and all
/// crates that depend on it.
pub(crate) fn forget_cargo(command: &mut Command) {
    command.env_remove("OUT_DIR");
    for (name, _) in env::vars_os() {
        let said = name.to_string_lossy().starts_with("CARGO_");
        if said && !KEPT.iter().any(|kept| name == *kept) {
            command.env_remove(name);
        }
    }
}

/// `CARGO_*` variables that are set by the user and do not describe a package.
const KEPT: &[&str] = &[
    "CARGO_HOME",
    "CARGO_INCREMENTAL",
    "CARGO_NET_OFFLINE",
    "CARGO_TERM_COLOR",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_names_the_profile() {
        assert_eq!(profile(Path::new("target/debug")), "dev");
        assert_eq!(profile(Path::new("target/release")), "release");
    }
}
