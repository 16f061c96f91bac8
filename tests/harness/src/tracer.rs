//! Holds up threads and processes with ptrace. `tracer.py` makes the calls, because in Rust they are
//! unsafe code.

use std::path::Path;

use crate::deadline::{self, secs};
use crate::process::Process;
use crate::skip;

/// Whether this machine lets one child of the test trace another. If not, the test is reported as skipped.
#[must_use]
pub fn is_allowed() -> bool {
    if !skip::has_module("ctypes") {
        return false;
    }
    let other = Process::start(Path::new("/bin/sleep"), &["60"]);
    let arguments = ["-I", SCRIPT, "stop", &other.pid().to_string(), "0"];
    let tried = Process::finish(Path::new(PYTHON), &arguments, secs(60));
    if tried.code != Some(0) {
        skip::because(&tried.stderr);
    }
    tried.code == Some(0)
}

/// Stops a thread in a system call, until the result is dropped.
#[must_use]
pub fn stop_thread(id: &str) -> Process {
    let tracer = Process::start(Path::new(PYTHON), &["-I", SCRIPT, "stop", id, "3600"]);
    deadline::until("the thread has stopped", secs(30), || {
        (tracer.stdout().trim() == "done").then_some(())
    });
    tracer
}

pub const PYTHON: &str = "/usr/bin/python3";
pub const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tracer.py");
