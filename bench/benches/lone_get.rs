//! Counts the instructions in user space that a whole node needs for a GET over TLS without a pipeline, and fails
//! above a bound. `instructions` counts only the engine, which has a small part in such a request.
//!
//! `cargo bench --bench lone_get`, with valgrind installed. The node uses epoll, because a thread that waits for
//! io_uring stops all others under valgrind.

use std::path::Path;
use std::{fs, thread};

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{Limit, secs};
use harness::endpoint::{Endpoint, tls_settings};
use harness::process::{self, Process};
use harness::resp::{Client, Reply};
use harness::workdir;

fn main() {
    // The upkeep of further virtual nodes would count with the time that the requests take.
    let builder =
        RingBuilder::new(1).set(&["shards = 1", "io_driver = epoll", "virtual_nodes = 1"]);
    let [plan] = builder
        .set(&tls_settings())
        .bootstrappers(0)
        .plans(&Authority::create("lone"));
    let profile = workdir::create("lone-get").join("callgrind.out");
    let out_file = format!("--callgrind-out-file={}", profile.display());
    let mut node = plan.start_under(
        Path::new("valgrind"),
        &["--tool=callgrind", "--instr-atstart=no", &out_file],
    );
    node.wait_ready();
    let order = |words: &[&str]| {
        let pid = format!("--pid={}", node.process.pid());
        let ended = Process::finish(Path::new("vgdb"), &[&[&*pid], words].concat(), secs(60));
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    };

    let mut client = Client::at(
        Endpoint {
            address: node.plan.resp(),
            has_tls: true,
        },
        secs(60),
    );
    let value = "v".repeat(64);
    client
        .ask(&[&["SET", "key", &value]])
        .expect("the node serves");
    order(&["instrumentation", "on"]);
    for _ in 0..REQUESTS {
        wait_until_idle(node.process.pid());
        assert_eq!(
            client.ask(&[&["GET", "key"]]).ok(),
            Some(Reply::Text(value.clone()))
        );
    }
    order(&["dump"]);

    let dump = fs::read_to_string(profile.with_extension("out.1"))
        .expect("callgrind has dumped its counts");
    let total = dump
        .lines()
        .find_map(|it| it.strip_prefix("totals: ")?.parse::<u64>().ok());
    let each = total.expect("a dump has a total") / REQUESTS;
    println!("a lone GET over TLS: {each} instructions, at most {BOUND}");
    assert!(
        cfg!(debug_assertions) || each <= BOUND,
        "the bound is missed"
    );
}

/// A request that comes before the node sleeps shares a turn of the event loop with the one before it, and costs a
/// quarter less. Without this wait, the count would depend on how often the client wins that race.
fn wait_until_idle(pid: u32) {
    let limit = Limit::new(secs(60));
    while !process::is_idle(pid) {
        limit.check("the node sleeps");
        thread::yield_now();
    }
}

const REQUESTS: u64 = 10_000;

/// It is just above the count on an idle machine. On a busy one, the timers of the node add to the count.
const BOUND: u64 = 11_100;
