//! A Valkey server to compare with.

use std::fs;
use std::net::{SocketAddr, TcpStream};

use crate::deadline::{self, secs};
use crate::process::Process;
use crate::{ports, skip, workdir};

/// Starts one without files, if it is installed.
pub fn start() -> Option<(Process, SocketAddr)> {
    start_with("save \"\"\ndatabases 32")
}

/// Starts one with these lines of configuration, in a folder of its own.
pub fn start_with(settings: &str) -> Option<(Process, SocketAddr)> {
    let (program, port) = (skip::find("valkey-server")?, ports::reserve(2));
    let (address, dir) = (
        SocketAddr::from(([127, 0, 0, 1], port)),
        workdir::create("valkey"),
    );
    let text = format!(
        "bind 127.0.0.1\nport {port}\ncluster-port {}\n{settings}\n",
        port + 1
    );
    fs::write(dir.join("valkey.conf"), text).expect("the folder is ours");
    let mut args = vec!["./valkey.conf"];
    args.extend(settings.starts_with("sentinel ").then_some("--sentinel"));
    let server = Process::start_with(&program, &args, |it| {
        it.current_dir(&dir);
    });
    deadline::until("Valkey listens", secs(30), || {
        TcpStream::connect(address).ok()
    });
    Some((server, address))
}
