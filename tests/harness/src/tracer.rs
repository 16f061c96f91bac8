//! Holds up threads and processes with ptrace. `tracer.py` makes the calls, because in Rust they are
//! unsafe code.

use std::path::Path;
use std::sync::OnceLock;

use crate::deadline::{self, secs};
use crate::process::Process;
use crate::skip::{self, SYSTEM_PYTHON};

/// Whether this machine lets one child of the test trace another. If not, the test is reported as skipped.
#[must_use]
pub fn is_allowed() -> bool {
    if !skip::has_module("ctypes") {
        return false;
    }
    static REFUSAL: OnceLock<Option<String>> = OnceLock::new();
    let refusal = REFUSAL.get_or_init(|| {
        let other = Process::start(Path::new("/bin/sleep"), &["60"]);
        let arguments = ["-I", SCRIPT, "stop", &other.pid().to_string(), "0"];
        let tried = Process::finish(Path::new(SYSTEM_PYTHON), &arguments, secs(60));
        (tried.code != Some(0)).then_some(tried.stderr)
    });
    if let Some(reason) = refusal {
        skip::because(reason);
    }
    refusal.is_none()
}

/// Stops a thread in a system call, until the result is dropped.
#[must_use]
pub fn stop_thread(id: &str) -> Process {
    let tracer = Process::start(
        Path::new(SYSTEM_PYTHON),
        &["-I", SCRIPT, "stop", id, "3600"],
    );
    deadline::until("the thread has stopped", secs(30), || {
        (tracer.stdout().trim() == "done").then_some(())
    });
    tracer
}

pub const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tracer.py");
