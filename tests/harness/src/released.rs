//! Builds the program of an earlier release from git. It is kept as
//! `target/released/REVISION/chordite`, and built only if that file is missing.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use crate::test_slots::Permit;
use crate::{binaries, skip};

/// The program `chordite` of the release, 0.4.0. The caller must hold no permit, because a build waits for all.
pub fn chordite() -> Option<PathBuf> {
    of_revision("d7667e06")
}

/// The program `chordite` of a revision. Without its history in git, the test is skipped.
fn of_revision(revision: &str) -> Option<PathBuf> {
    let all = binaries::target_dir().join("released");
    let dir = all.join(revision);
    fs::create_dir_all(&dir).expect("the target folder is writable");
    // All revisions share one target folder, and so the path of the built program.
    let lock = File::create(all.join("lock")).expect("a lock file");
    lock.lock().expect("files can be locked");
    let program = dir.join("chordite");
    if program.exists() {
        return Some(program);
    }
    let root = binaries::workspace_dir().display().to_string();
    let archive = dir.join("source.tar").display().to_string();
    let exported = skip::program("git", &["-C", &root, "archive", "-o", &archive, revision])?;
    if exported.code != Some(0) {
        skip::because(format_args!("git lacks {revision}: {}", exported.stderr));
        return None;
    }
    let mut unpack = Command::new(skip::find("tar")?);
    unpack.args(["-xmf", &archive]);
    let mut build = Command::new(binaries::cargo());
    binaries::forget_cargo(&mut build);
    build.args(["build", "--locked", "--workspace", "--bin", "chordite"]);
    build.args(["--target-dir", "../target"]);
    build.args(PROFILE.iter().flat_map(|setting| ["--config", *setting]));
    // The compiler would starve the rings and clients of other tests.
    let _permit = Permit::whole_machine();
    for mut step in [unpack, build] {
        let done = step.current_dir(&dir).output().expect("it can be started");
        let errors = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "{step:?} failed:\n{errors}");
    }
    fs::rename(all.join("target/debug/chordite"), &program).expect("it was built");
    Some(program)
}

/// A quick build, in which only Chordite's own crates are optimised a little.
const PROFILE: [&str; 3] = [
    "profile.dev.debug=false",
    "profile.dev.opt-level=1",
    "profile.dev.package.'*'.opt-level=0",
];
