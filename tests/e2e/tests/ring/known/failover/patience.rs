//! A host that is busy or far away is not given up.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::resp::{self, Reply};
use harness::ring::Ring;
use harness::writer::OverOnDrop;
use harness::{binaries, workdir};
use serde_json::Value;

use super::{PATIENCE, counting, errors_until_served, expect_unnoticed};

#[test]
#[ignore = "long: an overload takes the whole machine"]
fn no_host_is_given_up_under_three_times_the_sustainable_load() {
    let ring = RingBuilder::new(5).alone().dev();
    let sustained = load(&ring, &["--depth=16", "--duration=5s"]);
    let rate = format!("--rate={:.0}", 3.0 * sustained);
    load(
        &ring,
        &[&rate, &format!("--duration={}s", STRAIN.as_secs())],
    );
    expect_none_given_up(&ring);
}

#[test]
#[ignore = "long: slow scripts take the whole machine"]
fn no_host_is_given_up_beside_many_slow_scripts() {
    let ring = RingBuilder::new(3).alone().dev();
    let clients = counting(ring.nodes[0].resp);
    let (ended, is_over) = (&AtomicUsize::new(0), &AtomicBool::new(false));
    thread::scope(|scope| {
        let _over = OverOnDrop(is_over);
        for number in 0..SCRIPTS {
            let client = resp::Client::new(ring.nodes[number % 3].resp, PATIENCE);
            let key = format!("slow{number}");
            scope.spawn(move || run_endless_scripts(client, &key, ended, is_over));
        }
        deadline::pass(STRAIN);
        deadline::until("enough scripts have run to their limit", secs(120), || {
            (ended.load(Ordering::Relaxed) >= SCRIPTS).then_some(())
        });
    });
    errors_until_served(&clients, "slow scripts");
    expect_none_given_up(&ring);
}

#[test]
#[ignore = "long: lets a load last"]
fn no_host_is_given_up_with_a_delay_of_40_ms() {
    let ring = RingBuilder::new(5).set(&["delay=40ms"]).alone().dev();
    let clients = counting(ring.nodes[0].resp);
    deadline::pass(STRAIN);
    expect_unnoticed(&clients, "a delay");
    expect_none_given_up(&ring);
}

#[test]
#[ignore = "long: a large ring"]
fn no_host_is_given_up_while_32_nodes_form_a_ring_on_one_core() {
    let ring = RingBuilder::new(32).alone().on_one_core().dev();
    expect_unnoticed(&counting(ring.nodes[0].resp), "in the new ring");
    expect_none_given_up(&ring);
}

/// Sends as many reads as writes to all nodes, and returns the answers a second.
fn load(ring: &Ring, pace: &[&str]) -> f64 {
    let out = workdir::create("overload");
    let targets = Vec::from_iter(ring.nodes.iter().map(|it| it.resp.to_string())).join(",");
    let folder = out.display().to_string();
    let args = [
        "run",
        "--protocol=resp",
        "--connections=50",
        "--puts=0.5",
        "--warmup=1s",
    ];
    let args = [&args, pace, &["--target", &targets, "--out", &folder]].concat();
    let run = Process::finish(&binaries::loadgen(), &args, secs(180));
    assert_eq!(run.code, Some(0), "{run:?}");
    let summary = fs::read(out.join("summary.json")).expect("loadgen wrote it");
    let summary: Value = serde_json::from_slice(&summary).expect("JSON");
    let figure = |value: &Value| value.as_f64().expect("a number");
    figure(&summary["counts"]["completed"]) / figure(&summary["wall_s"])
}

/// Counts the scripts that a node has ended at their time limit.
fn run_endless_scripts(
    mut client: resp::Client,
    key: &str,
    ended: &AtomicUsize,
    is_over: &AtomicBool,
) {
    while !is_over.load(Ordering::Relaxed) {
        let reply = client.ask(&[&["EVAL", "while true do end", "1", key]]);
        if matches!(reply, Ok(Reply::Error(it)) if it.starts_with("ERR")) {
            ended.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// No node of these rings has ever been down, so the counters have to be at zero.
#[track_caller]
fn expect_none_given_up(ring: &Ring) {
    let counts = Vec::from_iter(ring.nodes.iter().map(|it| it.metric(GIVEN_UP)));
    assert!(counts.iter().all(|it| *it == 0), "{GIVEN_UP}: {counts:?}");
}

const GIVEN_UP: &str = "chordite_peers_given_up_total";
const STRAIN: Duration = secs(20);

/// Scripts in flight: each node has more than a second of them waiting.
const SCRIPTS: usize = 48;
