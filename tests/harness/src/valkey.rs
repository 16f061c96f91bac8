//! A Valkey server to compare with.

use std::net::{SocketAddr, TcpStream};

use crate::deadline::{self, secs};
use crate::process::Process;
use crate::{ports, skip};

/// Starts one without files, if it is installed.
pub fn start() -> Option<(Process, SocketAddr)> {
    let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
    let server = Process::start(
        &skip::find("valkey-server")?,
        &[
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--databases",
            "32",
            "--port",
            &address.port().to_string(),
        ],
    );
    deadline::until("Valkey listens", secs(30), || {
        TcpStream::connect(address).ok()
    });
    Some((server, address))
}
