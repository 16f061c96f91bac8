//! Floods of hostile clients, made by `bench flood`. A calm client beside each flood gets all its
//! values right, and afterwards the nodes use no more than before.
//!
//! `bench run hostile` runs the same floods in full and judges the latencies.

use std::fs;
use std::path::PathBuf;

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::dht::{self, Client};
use harness::handle::Node;
use harness::process::Process;
use harness::ring::Ring;
use harness::serve::{Plan, Serve};
use harness::skip;
use harness::test_slots::Permit;
use harness::{binaries, http, usage, workdir};
use serde_json::{Value, json};

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn many_requests_under_way_make_no_value_absent() {
    let rig = Rig::of_three();
    let flood = rig.flood("requests", &rig.gateway().api.to_string(), &[]);
    rig.judge_calm();
    let outcome = end(flood);
    assert_eq!(outcome["absent"], 0, "the flood's own answers: {outcome}");
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn pipelines_of_redis_clients_hold_up_no_other_one() {
    let rig = Rig::of_three();
    let target = rig.gateway().resp.to_string();
    let flood = rig.flood("commands", &target, &[]);
    Calm::start(&["--target", &target, "--protocol", "resp"]).judge_values();
    stop(flood);
    rig.judge_peak();
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn ten_thousand_connections_keep_no_http_client_out() {
    let rig = Rig::of_three();
    let admin = rig.gateway().admin;
    let flood = rig.flood("idle", &admin.to_string(), &["--connections", "10000"]);
    deadline::until("a new client is served", secs(15), || {
        let reply = http::get(admin, "/kv/fruit", secs(5)).ok()?;
        (reply.status == 404).then_some(())
    });
    stop(flood);
    rig.judge_peak();
    rig.judge_rest();
}

#[test]
fn idle_connections_take_no_descriptor_from_the_log() {
    let Some(rig) = Rig::with_descriptors("1024") else {
        return;
    };
    let node = rig.gateway().clone();
    let ports = [node.admin.to_string(), node.p2p.to_string()];
    let others = ports.map(|port| rig.flood("idle", &port, &[]));
    // This client has to connect before the flood of its own port.
    let calm = Calm::start(&["--target", &node.api.to_string()]);
    let flood = rig.flood("idle", &node.api.to_string(), &[]);
    calm.judge_values();
    stop(flood);
    drop(others);
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn iterative_lookups_freeze_no_node() {
    let rig = Rig::of_three();
    let identity = ["--identity", &rig.identity()];
    let flood = rig.flood("lookups", rig.gateway().p2p.as_str(), &identity);
    rig.judge_calm();
    stop(flood);
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn a_replayed_client_hello_does_not_take_the_core() {
    let rig = Rig::of_three();
    let flood = rig.flood("hellos", rig.gateway().p2p.as_str(), &[]);
    rig.judge_calm();
    stop(flood);
    rig.judge_rest();
}

/// Regression: each read of the calm client's preload depends on the write before it, and waited
/// behind all pipelines.
#[test]
#[ignore = "long: a flood takes the whole machine"]
fn pipelines_make_no_value_wrong_or_absent() {
    let rig = Rig::of_three();
    let many = ["--connections", "2000"];
    let flood = rig.flood("pipelines", &rig.gateway().api.to_string(), &many);
    rig.judge_calm();
    let outcome = end(flood);
    assert_eq!(outcome["absent"], 0, "the flood's own answers: {outcome}");
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn strangers_keep_no_client_with_a_certificate_out() {
    let rig = Rig::of_three();
    let name = rig.gateway().p2p.as_str();
    let flood = rig.flood("strangers", name, &[]);
    let identity = rig.identity();
    Calm::start(&["--native", name, "--identity", &identity]).judge_values();
    stop(flood);
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn clients_that_never_read_take_bounded_memory() {
    let rig = Rig::with(&["buffers_max=64MiB"]);
    let many = ["--connections", "2000"];
    let flood = rig.flood("never-read", &rig.gateway().api.to_string(), &many);
    rig.judge_calm();
    stop(flood);
    rig.judge_peak();
    rig.judge_rest();
}

#[test]
#[ignore = "long: a flood takes the whole machine"]
fn ten_thousand_connections_keep_no_redis_client_out() {
    let rig = Rig::of_three();
    let target = rig.gateway().resp.to_string();
    let flood = rig.flood("idle", &target, &["--connections", "10000"]);
    let client = redis::Client::open(format!("redis://{target}/")).expect("an address");
    deadline::until("a new client is served", secs(15), || {
        let mut client = client.get_connection_with_timeout(secs(5)).ok()?;
        client.set_read_timeout(Some(secs(5))).ok()?;
        for number in 0..20 {
            let mut set = redis::cmd("SET");
            set.arg("fruit").arg(number).exec(&mut client).ok()?;
            let read = redis::cmd("GET").arg("fruit").query::<u32>(&mut client);
            assert_eq!(read.ok()?, number);
        }
        Some(())
    });
    stop(flood);
    rig.judge_peak();
    rig.judge_rest();
}

/// The nodes, the index of the flooded one, and what each node used before the flood.
struct Rig {
    nodes: Vec<Node>,
    gateway: usize,
    before: Vec<Usage>,
    /// Keeps the ring alive; its folder has the identity of a client.
    ring: Option<Ring>,
    _alone: Option<(Serve, Permit)>,
}

#[derive(Debug)]
struct Usage {
    resident_bytes: u64,
    descriptors: usize,
}

impl Rig {
    /// A ring of three; the gateway is the node that owns the fewest keys.
    fn of_three() -> Self {
        Self::with(&[])
    }

    /// The same with `settings` for every node.
    fn with(settings: &[&str]) -> Self {
        let ring = RingBuilder::without_init(3).set(settings).alone().dev();
        let all = ring.all();
        let keys = (0..200).map(|at| dht::key(&format!("key {at}")));
        let owners: Vec<usize> = keys.map(|key| ring.owner(&all, &key)).collect();
        let owned = |index: &usize| owners.iter().filter(|owner| *owner == index).count();
        let gateway = all.iter().copied().min_by_key(owned);
        let nodes = ring.nodes.clone();
        Self::new(nodes, gateway.expect("three nodes"), Some(ring), None)
    }

    /// A single node that may open `limit` files; `None` where `prlimit` is missing.
    fn with_descriptors(limit: &str) -> Option<Self> {
        let prlimit = &skip::find("prlimit")?;
        let permit = Permit::take(8);
        // With small segments the log needs new files all the time.
        let plan = Plan::local("descriptors")
            .set("segment_bytes = 256KiB")
            .set("value_max = 64KiB");
        plan.write(&Authority::create("descriptors"));
        let limit = format!("--nofile={limit}:{limit}");
        let mut serve = plan.start_under(prlimit, &[&limit]);
        serve.wait_ready();
        let node = serve.node(0);
        Some(Self::new(vec![node], 0, None, Some((serve, permit))))
    }

    fn new(
        nodes: Vec<Node>,
        gateway: usize,
        ring: Option<Ring>,
        alone: Option<(Serve, Permit)>,
    ) -> Self {
        let before = nodes.iter().map(|node| Usage::of(node.pid)).collect();
        Self {
            nodes,
            gateway,
            before,
            ring,
            _alone: alone,
        }
    }

    fn gateway(&self) -> &Node {
        &self.nodes[self.gateway]
    }

    /// Folder of a client's identity.
    fn identity(&self) -> String {
        let ring = self.ring.as_ref().expect("a ring has made one");
        ring.dir.join("client").display().to_string()
    }

    /// Starts a flood and waits until it has its full strength.
    fn flood(&self, kind: &str, target: &str, more: &[&str]) -> Process {
        // A flood has to outlast the calm client's deadline, but tests wait for the figures of two kinds.
        // The 20 s are a check: they show a calm client that waits behind all pipelines.
        let seconds = match kind {
            "pipelines" => "20",
            "requests" => "65",
            _ => "300",
        };
        let args = ["flood", kind, "--target", target, "--seconds", seconds];
        let mut flood = Process::start(&binaries::bench(), &[&args, more].concat());
        deadline::until("the flood has its full strength", secs(60), || {
            assert!(
                flood.status().is_none(),
                "the flood ended: {}",
                flood.stderr()
            );
            flood.stdout().contains("ready").then_some(())
        });
        flood
    }

    /// Checks that a calm client of the flooded node's DHT API gets all its values right.
    fn judge_calm(&self) {
        Calm::start(&["--target", &self.gateway().api.to_string()]).judge_values();
    }

    /// Checks how much the gateway has grown during the flood.
    fn judge_peak(&self) {
        let peak = usage::peak_bytes(self.gateway().pid).expect("it lives");
        // The kernel updates the peak lazily, so it may be below an earlier resident size.
        let grown = peak.saturating_sub(self.before[self.gateway].resident_bytes);
        assert!(grown < PEAK_BYTES_MAX, "the gateway grew by {grown} bytes");
    }

    /// Checks that all nodes are members, take writes, and use no more than before the flood.
    fn judge_rest(&self) {
        for (node, before) in self.nodes.iter().zip(&self.before) {
            deadline::until("every node is a member", secs(5), || {
                let ring = http::get(node.admin, "/ring", secs(2)).ok()?.json();
                (ring.as_array()?.len() == self.nodes.len() * usize::from(harness::circle::PLACES))
                    .then_some(())
            });
            let key = dht::key(&format!("after {}", node.index));
            Client::connect(node.api).write(&key, b"the flood");
            let back = deadline::within(secs(5), || {
                let now = Usage::of(node.pid);
                let is_back = now.resident_bytes < before.resident_bytes + REST_BYTES_MAX
                    && now.descriptors < before.descriptors + REST_DESCRIPTORS_MAX;
                is_back.then_some(())
            });
            let (now, index) = (Usage::of(node.pid), node.index);
            assert!(back.is_some(), "node {index}: {before:?}, now {now:?}");
        }
    }
}

impl Usage {
    fn of(pid: u32) -> Self {
        Self {
            resident_bytes: usage::resident_bytes(pid).unwrap_or(0),
            descriptors: usage::descriptors(pid).unwrap_or(0),
        }
    }
}

/// Ends a flood. It must still run: otherwise the calm client had to wait for its end.
fn stop(mut flood: Process) {
    judge_running(&mut flood);
}

fn judge_running(flood: &mut Process) {
    let is_over = flood.status().is_some();
    assert!(
        !is_over,
        "the calm client had to wait for the end of the flood"
    );
}

/// Waits for the end of a flood and returns its figures. It must still run at first: otherwise the
/// calm client had to wait for its end.
fn end(mut flood: Process) -> Value {
    judge_running(&mut flood);
    let finished = flood.wait(secs(120));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
    let last = finished.stdout.lines().last().unwrap_or_default();
    serde_json::from_str(last).expect("the last line has the figures")
}

/// A client that puts or gets every 5 ms and checks every value.
struct Calm {
    process: Process,
    out: PathBuf,
}

impl Calm {
    fn start(to: &[&str]) -> Self {
        let out = workdir::create("calm");
        let folder = out.display().to_string();
        let args = [
            "run",
            "--out",
            &folder,
            "--connections",
            "1",
            "--depth",
            "16",
        ];
        let process = Process::start(&binaries::loadgen(), &[&args, CALM, to].concat());
        Self { process, out }
    }

    /// Checks that every request is answered and that no value is wrong, absent or older than the
    /// last one written.
    fn judge_values(self) {
        let ended = self.process.wait(secs(60));
        let told = format!("the calm client:\n{}{}", ended.stdout, ended.stderr);
        assert_eq!(ended.code, Some(0), "{told}");
        let summary = fs::read(self.out.join("summary.json")).expect("a run leaves its summary");
        let summary: Value = serde_json::from_slice(&summary).expect("JSON");
        let count = |kind: &str| summary["counts"][kind].as_u64().expect("a count");
        for fault in ["wrong", "absent", "superseded", "late"] {
            assert_eq!(count(fault), 0, "{fault}, {told}");
        }
        assert_eq!(summary["errors"], json!([]), "{told}");
    }
}

/// A request every 5 ms, for 2 s.
const CALM: &[&str] = &[
    "--rate",
    "200",
    "--arrivals",
    "constant",
    "--puts",
    "0.5",
    "--keys",
    "200",
    "--data-seed",
    "2",
    "--preload",
    "--warmup",
    "200ms",
    "--duration",
    "2s",
];

/// How much a node may grow during a flood, and how much of that may be left afterwards.
const PEAK_BYTES_MAX: u64 = 320 * 1024 * 1024;
const REST_BYTES_MAX: u64 = 128 * 1024 * 1024;
const REST_DESCRIPTORS_MAX: usize = 16;
