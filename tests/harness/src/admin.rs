//! Asks the admin API of a node.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::deadline::secs;
use crate::process::Process;
use crate::{binaries, http};

pub(crate) fn page(admin: SocketAddr, path: &str) -> http::Reply {
    http::get(admin, path, PATIENCE).unwrap_or_else(|error| panic!("{path} of {admin}: {error}"))
}

pub(crate) fn metric(admin: SocketAddr, name: &str) -> u64 {
    page(admin, "/metrics").metric(name).expect(name) as u64
}

/// Starts a command of `chordite` against an admin API. A process does not inherit the namespace of the thread
/// that asks for it, and would send its request into the machine's network.
pub(crate) fn begin(admin: SocketAddr, namespace: Option<&str>, args: &[&str]) -> Process {
    let (program, admin) = (binaries::chordite(), admin.to_string());
    let args = [args, &["-a", &admin]].concat();
    let Some(namespace) = namespace else {
        return Process::start(&program, &args);
    };
    let program = program.display().to_string();
    let exec = ["netns", "exec", namespace, &program];
    Process::start(Path::new("ip"), &[&exec[..], &args].concat())
}

pub(crate) const PATIENCE: Duration = secs(60);
