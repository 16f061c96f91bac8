//! Asks the admin API of a node.

use std::net::SocketAddr;
use std::time::Duration;

use crate::deadline::secs;
use crate::process::{Finished, Process};
use crate::{binaries, http};

pub(crate) fn page(admin: SocketAddr, path: &str) -> http::Reply {
    http::get(admin, path, PATIENCE).unwrap_or_else(|error| panic!("{path} of {admin}: {error}"))
}

pub(crate) fn metric(admin: SocketAddr, name: &str) -> u64 {
    page(admin, "/metrics").metric(name).expect(name) as u64
}

pub(crate) fn command(admin: SocketAddr, args: &[&str]) -> Finished {
    let admin = admin.to_string();
    let args = [args, &["-a", &admin]].concat();
    Process::finish(&binaries::chordite(), &args, PATIENCE)
}

pub(crate) const PATIENCE: Duration = secs(60);
