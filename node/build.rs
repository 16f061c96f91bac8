//! Finds the revision for `chordite --version`: in `SOURCE_REVISION`, a packaged crate, or git.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_REVISION");
    let given = env::var("SOURCE_REVISION").ok().filter(|it| !it.is_empty());
    let revision = given.or_else(of_crate).or_else(of_checkout);
    println!(
        "cargo::rustc-env=REVISION={:.8}",
        revision.as_deref().unwrap_or("unknown")
    );
}

fn of_crate() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(text.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn of_checkout() -> Option<String> {
    // The sources may lie inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&moves).exists() {
        println!("cargo::rerun-if-changed={moves}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let ended = Command::new("git")
        .args(args)
        .output()
        .ok()
        .filter(|it| it.status.success())?;
    Some(String::from_utf8(ended.stdout).ok()?.trim().to_owned())
}
