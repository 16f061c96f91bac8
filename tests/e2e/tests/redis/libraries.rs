//! Libraries for caches, sessions, locks and rate limits, and Debian's Redis exporter: each
//! unchanged, on a ring of three.
//!
//! The programs in `libraries/` use the libraries and hold the assertions. Their part `Libraries` has
//! the URLs of the manual. Their part `Hiding` has database 0 for libraries that need another one.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::serve::wait_line;
use harness::{binaries, http, ports, skip, workdir};

use crate::redis::atomicity::REMEDIES;
use crate::redis::{connect, node_clients, run};

const PYTHON_PACKAGES: [&str; 8] = [
    "cachelib==0.17.2",
    "cashews==7.6.0",
    "Django==5.2.20",
    "django-redis==7.0.0",
    "Flask==3.1.3",
    "Flask-Caching==2.5.1",
    "limits==5.8.0",
    "redis==8.2.1",
];

const NODE_PACKAGES: [&str; 12] = [
    "@keyv/valkey@6.1.0",
    "@socket.io/redis-adapter@8.3.0",
    "connect-redis@9.0.0",
    "express@5.3.0",
    "express-session@1.19.0",
    "ioredis@6.2.0",
    "keyv@6.2.0",
    "rate-limiter-flexible@11.7.1",
    "redis@6.4.0",
    "redis-semaphore@5.8.0",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
];

pub(crate) fn fetch_python_packages(folder: &Path, packages: &[&str]) -> bool {
    if !skip::has_module("pip") {
        return false;
    }
    let folder = folder.to_str().expect("a folder of ours");
    let install = ["-m", "pip", "install", "--target", folder];
    let quiet = ["--quiet", "--disable-pip-version-check", "--no-compile"];
    let args = [&install[..], &quiet, packages].concat();
    let fetched = Process::finish(Path::new(skip::SYSTEM_PYTHON), &args, secs(180));
    let is_fetched = fetched.code == Some(0);
    let error = fetched.stderr;
    if !is_fetched {
        skip::because(format_args!("pip cannot fetch the libraries: {error}"));
    }
    is_fetched
}

/// Runs the program `name` against a new ring, with the packages in `folder`. Each of the first
/// `hiding_nodes` gets a library that hides a refusal.
fn assert_passes(interpreter: &str, name: &str, folder: &Path, hiding_nodes: usize) {
    // Both Python and Node.js look for packages beside the program.
    let sources = binaries::workspace_dir().join("tests/e2e/tests/redis/libraries");
    let script = folder.join(name);
    fs::copy(sources.join(name), &script).expect("the folder is ours");
    let script = script.to_str().expect("a folder of ours");

    let ring = RingBuilder::new(3)
        .set(&super::collections::LIKE_INIT)
        .dev();
    let ports = [0, 1, 2].map(|index: usize| ring.nodes[index].resp.port().to_string());
    let run_part = |part| {
        let args = [interpreter, script, part, &ports[0], &ports[1], &ports[2]];
        let said = Process::finish("/usr/bin/env".as_ref(), &args, secs(120));
        assert_eq!(said.code, Some(0), "{}{}", said.stdout, said.stderr);
    };
    run_part("Libraries");
    for node in &ring.nodes {
        assert_eq!(node.metric("chordite_api_refused_cross_slot_total"), 0);
    }
    run_part("Hiding");
    for node in 0..hiding_nodes {
        wait_line("the remedies", || ring.log(node), &REMEDIES);
    }
}

#[test]
#[ignore = "long: fetches libraries"]
fn caches_and_locks_of_python_work_unchanged() {
    let folder = workdir::create("python-libraries");
    if fetch_python_packages(&folder, &PYTHON_PACKAGES) {
        assert_passes(skip::SYSTEM_PYTHON, "caches.py", &folder, 2);
    }
}

#[test]
#[ignore = "long: fetches libraries"]
fn sessions_rate_limits_and_sockets_of_node_js_work_unchanged() {
    let folder = workdir::create("node-libraries");
    if node_clients::fetch(&folder, &NODE_PACKAGES) {
        assert_passes("node", "sessions.mjs", &folder, 1);
    }
}

/// The metrics that the exporter `program` reports for `node`.
fn scrape(program: &Path, node: SocketAddr) -> String {
    // With port 0, the exporter would not tell where it listens.
    let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve(1)));
    let target = format!("-redis.addr=redis://{node}");
    let listen = format!("-web.listen-address={address}");
    let _exporter = Process::start(program, &[&target, &listen]);
    // HTTP/1.0 keeps the answer from coming in chunks.
    let ask = || http::ask(address, "GET /metrics HTTP/1.0\r\n\r\n", secs(20)).ok();
    deadline::until("the exporter's metrics", secs(30), ask).body
}

#[test]
#[ignore = "long: needs Debian's Redis exporter"]
fn numbers_of_the_redis_exporter_add_up_over_the_ring() {
    let Some(exporter) = skip::find("prometheus-redis-exporter") else {
        return;
    };
    let ring = RingBuilder::without_init(3).dev();
    let mut client = connect(ring.nodes[0].resp);
    assert_eq!(run(&mut client, "SELECT 1"), "OK");
    for key in 0..20 {
        assert_eq!(run(&mut client, &format!("SET {key} a EX 600")), "OK");
    }
    for key in 0..30 {
        run(&mut client, &format!("GET {key}"));
    }

    let nodes = ring.nodes.iter();
    let metrics: String = nodes.map(|node| scrape(&exporter, node.resp)).collect();
    for (name, expected) in [
        ("redis_up", 3),
        ("redis_keyspace_hits_total", 20),
        ("redis_keyspace_misses_total", 10),
        ("redis_evicted_keys_total", 0),
        ("redis_expired_keys_total", 0),
        (r#"redis_commands_total{cmd="get"}"#, 30),
        (r#"redis_db_keys{db="db1"}"#, 20),
        (r#"redis_db_keys_expiring{db="db1"}"#, 20),
    ] {
        let value = |line: &str| line.strip_prefix(name)?.trim().parse::<u64>().ok();
        let sum = metrics.lines().filter_map(value).reduce(|a, b| a + b);
        assert_eq!(sum, Some(expected), "{name} in {metrics}");
    }
}
