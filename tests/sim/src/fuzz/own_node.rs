//! A node inside the process of the fuzzer.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::{process, thread};

use files::config::Config;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::serve::Plan;
use harness::{http, ports};

/// The HTTP address of a node that runs in this process, so that the fuzzer sees the ways through
/// its code.
pub fn own_node() -> SocketAddr {
    static ADDRESS: OnceLock<SocketAddr> = OnceLock::new();
    *ADDRESS.get_or_init(|| {
        let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
        let plan = Plan::local("fuzz").set(&format!("http_address = {address}"));
        plan.write(&Authority::create("fuzz"));
        let (admin, ini) = (plan.admin(), plan.ini_path());
        let read = move || Config::load(Some(&ini), Vec::new(), &[]);
        let config = read().expect("the configuration is valid");
        thread::spawn(move || {
            let ended = runtime::serve(&config, Box::new(read));
            // Ctrl-C stops the node first.
            process::exit(i32::from(ended.is_err()));
        });
        deadline::until("the node is ready", secs(30), || {
            let reply = http::get(admin, "/readyz", secs(2)).ok()?;
            (reply.status == 200).then_some(())
        });
        address
    })
}
