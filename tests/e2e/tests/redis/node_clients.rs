//! The Redis clients of Node.js, node-redis and ioredis: each as a client of one node and as a
//! client of Redis Cluster.
//!
//! `node_clients/clients.mjs` is the program that uses them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::ring::Ring;
use harness::skip;
use harness::{binaries, workdir};

/// They ask for Node.js 20, but work with version 18 of Debian 12 as well.
pub(super) const PACKAGES: [&str; 2] = ["redis@6.4.0", "ioredis@6.2.0"];

/// Fetches the clients.
pub(crate) fn fetch(folder: &Path, packages: &[&str]) -> bool {
    let folder = folder.to_str().expect("a folder of ours");
    let install = ["npm", "install", "--prefer-offline", "--prefix", folder];
    let quiet = ["--no-audit", "--no-fund", "--ignore-scripts"];
    // Without a network, npm has to give up before the deadline.
    let brief = ["--fetch-retries=1", "--fetch-timeout=30000"];
    let args = [&install[..], &quiet, &brief, packages].concat();
    let fetched = Process::finish("/usr/bin/env".as_ref(), &args, secs(180));
    let is_fetched = fetched.code == Some(0);
    let error = fetched.stderr;
    if !is_fetched {
        skip::because(format_args!(
            "npm cannot fetch the clients of Node.js: {error}"
        ));
    }
    is_fetched
}

#[test]
#[ignore = "long: several failovers"]
fn clients_of_node_js_follow_when_nodes_die_and_when_one_joins() {
    let folder = workdir::create("node-clients");
    if !fetch(&folder, &PACKAGES) {
        return;
    }
    // Node.js looks for the packages beside the program.
    let source = binaries::workspace_dir().join("tests/e2e/tests/redis/node_clients/clients.mjs");
    let script = folder.join("clients.mjs");
    fs::copy(source, &script).expect("the folder is ours");

    let mut ring = RingBuilder::without_init(4).dev();
    let ports = [
        ring.nodes[1].resp,
        ring.nodes[3].cluster,
        ring.nodes[0].cluster,
    ];
    let ports = ports.map(|address| address.port().to_string());
    let script = script.to_str().expect("a folder of ours");
    let args = [script, &ports[0], &ports[1], &ports[2]];
    let clients = Process::start("/usr/bin/env".as_ref(), &[&["node"], &args[..]].concat());
    wait_rounds(&clients, &ring, &[0, 1, 2, 3], secs(30));

    // The clients of the cluster begin with node 3 or with node 0, so both of them die.
    ring.kill(3);
    wait_rounds(&clients, &ring, &[0, 1, 2], secs(20));
    ring.restart(3);
    ring.wait_ideal(&[0, 1, 2, 3], secs(30));
    wait_rounds(&clients, &ring, &[0, 1, 2, 3], secs(30));
    ring.kill(0);
    wait_rounds(&clients, &ring, &[1, 2, 3], secs(20));
}

/// Waits until each client has worked for a whole round from now on, and those of the cluster know
/// exactly the nodes `live`.
fn wait_rounds(clients: &Process, ring: &Ring, live: &[usize], limit: Duration) {
    let ports = live.iter().map(|index| ring.nodes[*index].cluster.port());
    let ports: BTreeSet<u16> = ports.collect();
    let known: String = ports.iter().map(|port| format!(" {port}")).collect();
    let lines = [
        "node-redis".to_owned(),
        "ioredis".to_owned(),
        format!("node-redis-cluster{known}"),
        format!("ioredis-cluster{known}"),
    ];
    let before = clients.stdout().lines().count();
    deadline::until(&format!("rounds with{known}"), limit, || {
        let said = clients.stdout();
        let new: Vec<&str> = said.lines().skip(before).collect();
        // The first of two rounds may have begun before.
        let has_worked = |line: &String| new.iter().filter(|said| *said == line).count() >= 2;
        lines.iter().all(has_worked).then_some(())
    });
}
