//! A node with tens of thousands of lookups in flight still serves other clients. The load
//! generator makes the flood; a client of the DHT API beside it checks the answers.
//!
//! `bench run hostile` judges their latency.

use std::thread;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{millis, secs};
use harness::process::Process;
use harness::ring::Ring;
use harness::workdir;

/// Regression: at the end of each iterative lookup, the node went through the steps of all others.
#[test]
#[ignore = "long: a flood takes the whole machine"]
fn a_node_full_of_iterative_lookups_serves_others() {
    let ring = RingBuilder::without_init(3).alone().dev();
    let all = ring.all();
    let mut keys = (0..).map(|at| harness::dht::key(&format!("calm {at}")));
    let key = keys.find(|key| ring.owner(&all, key) == 0);
    let key = key.expect("every node owns some");
    let mut calm = ring.client(0);
    calm.write(&key, b"calm");
    thread::scope(|scope| {
        let flood = scope.spawn(|| flood(&ring));
        while !flood.is_finished() {
            assert_eq!(calm.read(&key).as_deref(), Some(&b"calm"[..]));
            calm.watch(millis(5));
        }
        flood.join().expect("the generator ends");
    });
}

/// 51,200 lookups in flight at node 0 for three seconds.
fn flood(ring: &Ring) {
    let target = ring.nodes[0].p2p.to_string();
    let identity = ring.dir.join("client").display().to_string();
    let out = workdir::create("lookup-flood").display().to_string();
    let load = ["-c", "100", "-d", "512", "--lookups", "1"];
    let kind = ["--lookup-modes", "iterative"];
    let time = ["--warmup", "0s", "--duration", "3s"];
    let to = ["--native", &target, "--identity", &identity, "--out", &out];
    let args = [&["run"][..], &load, &kind, &time, &to].concat();
    let ended = Process::finish(&binaries::loadgen(), &args, secs(60));
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
}
