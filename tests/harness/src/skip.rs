//! Skips tests that need more than Rust and a C compiler, and names them. With
//! `CHORDITE_NO_SKIP` set, as in `.ci/run`, such a test fails instead.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::{env, thread};

use crate::deadline::secs;
use crate::process::{Finished, Process};

/// Reports that the current test, or a part of it, cannot run on this machine.
pub fn because(reason: impl Display) {
    assert!(
        env::var_os("CHORDITE_NO_SKIP").is_none(),
        "CHORDITE_NO_SKIP is set, and this test cannot run: {reason}"
    );
    let thread = thread::current();
    let line = format!("SKIPPED {}: {reason}\n", thread.name().unwrap_or("a test"));
    // The test runner would hide an `eprintln!` of a test that passes.
    let _ = io::stderr().write_all(line.as_bytes());
}

/// The path of a program on `PATH`. If there is none, the test is reported as skipped.
#[must_use]
pub fn find(name: &str) -> Option<PathBuf> {
    let folders = env::var_os("PATH").unwrap_or_default();
    let mut paths = env::split_paths(&folders).map(|folder| folder.join(name));
    let found = paths.find(|path| path.is_file());
    if found.is_none() {
        because(format_args!("{name} is not installed"));
    }
    found
}

/// Runs a program that a machine may lack.
pub fn program(name: &str, args: &[&str]) -> Option<Finished> {
    Some(Process::finish(&find(name)?, args, secs(60)))
}

/// Whether the system's Python has this module. If not, the test is reported as skipped.
#[must_use]
pub fn has_module(name: &str) -> bool {
    let import = ["-c", &format!("import {name}")];
    let Some(tried) = program(SYSTEM_PYTHON, &import) else {
        return false;
    };
    if tried.code != Some(0) {
        because(format_args!("{SYSTEM_PYTHON} has no module {name}"));
    }
    tried.code == Some(0)
}

/// The first Python on `PATH` may be another one, which lacks the modules of Debian's packages.
pub const SYSTEM_PYTHON: &str = "/usr/bin/python3";
