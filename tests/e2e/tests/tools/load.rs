//! The load generator and the bench harness against a live ring: they write every file that they
//! promise, and report when something is wrong.

use std::fs;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::ring::Ring;
use harness::rounds::sweep;
use harness::test_slots::Permit;
use harness::{binaries, workdir};
use serde_json::Value;

use crate::redis;

/// Each case has its own `--data-seed`, and so its own keys.
#[test]
fn the_generator_measures_a_ring_over_each_protocol() {
    // On a busy machine a hop times out, and counts as a dead node.
    let alone = Permit::whole_machine();
    let ring = RingBuilder::new(5)
        .set(&["request_deadline=30s"])
        .shared()
        .dev();
    ring.wait_ideal(&ring.all(), secs(30));
    // This case counts all keys of the ring, so it comes first.
    the_keys_of_a_run_expire_unless_they_are_kept(&ring);
    a_closed_loop_over_the_native_api_counts_hops(&ring);
    drop(alone);

    let _permit = Permit::take(5);
    direct_requests_go_to_the_host_that_serves_the_key(&ring);
    an_open_loop_over_the_dht_api_verifies_every_value(&ring);
}

fn an_open_loop_over_the_dht_api_verifies_every_value(ring: &Ring) {
    let targets: Vec<String> = ring.nodes.iter().map(|node| node.api.to_string()).collect();
    let (finished, out) = run(&[
        "--target",
        &targets.join(","),
        "--rate",
        "500",
        "--arrivals",
        "poisson",
        "--puts",
        "0.5",
        "--value-size",
        "16-1024",
        "--distribution",
        "zipf",
        "--data-seed=4",
        "--keys",
        "500",
        "--preload",
        "--warmup",
        "500ms",
        "--duration",
        "2s",
    ]);
    assert_eq!(
        finished.code,
        Some(0),
        "{}{}",
        finished.stdout,
        finished.stderr
    );
    let summary = judge(&out);
    assert_eq!(summary["protocol"], "dht");
    let intended = count(&summary, "intended");
    assert!(
        (700..=1300).contains(&intended),
        "about 1000 arrivals, not {intended}"
    );
    assert_eq!(
        count(&summary, "sent") + count(&summary, "unsent"),
        intended
    );
    assert!(
        finished.stdout.contains("p99"),
        "a table at the end: {}",
        finished.stdout
    );
}

fn a_closed_loop_over_the_native_api_counts_hops(ring: &Ring) {
    let targets: Vec<String> = ring.nodes.iter().map(|node| node.p2p.to_string()).collect();
    let identity = ring.dir.join("client").display().to_string();
    let (finished, out) = run(&[
        "--native",
        &targets.join(","),
        "--identity",
        &identity,
        "--connections",
        "5",
        "--depth",
        "4",
        "--requests",
        sweep("1000", "3000"),
        "--data-seed=5",
        "--puts",
        "0.2",
        "--lookups",
        "0.5",
        "--lookup-modes",
        "cached,recursive,iterative",
        "--keys",
        "300",
        "--preload",
        "--warmup",
        "500ms",
    ]);
    assert_eq!(
        finished.code,
        Some(0),
        "{}{}",
        finished.stdout,
        finished.stderr
    );
    let summary = judge(&out);
    let hops = summary["hops"].as_array().expect("hop counts");
    for way in ["requests", "cached", "recursive", "iterative"] {
        let found = hops.iter().find(|hops| hops["way"] == way);
        let found = found.unwrap_or_else(|| panic!("no hops of {way}: {hops:?}"));
        let mean = found["rpcs_mean"].as_f64().expect("a mean");
        assert!(
            mean > 0.3 && mean < 5.0,
            "{way}: {mean} rpcs in a ring of five"
        );
        assert_eq!(found["dead_met"], 0, "{way}");
    }
}

#[test]
#[ignore = "long: many runs"]
fn the_mixes_of_ycsb_run_over_every_protocol() {
    let ring = RingBuilder::without_init(3)
        .set(&["request_deadline=30s"])
        .dev();
    let identity = ring.dir.join("client").display().to_string();
    let node = &ring.nodes[0];
    let [api, resp] = [node.api, node.resp].map(|address| address.to_string());
    let p2p = node.p2p.to_string();
    let targets: [&[&str]; 3] = [
        &["--target", &api],
        &["--target", &resp, "--protocol", "resp"],
        &["--native", &p2p, "--identity", &identity],
    ];
    for target in targets {
        for (mix, writes) in [
            ("ycsb-a", 0.5),
            ("ycsb-b", 0.05),
            ("ycsb-c", 0.0),
            ("ycsb-d", 0.05),
            // Each write follows a read, so that a third of the requests are writes.
            ("ycsb-f", 1.0 / 3.0),
        ] {
            let load = "--preload --keys 500 --requests 4000 --warmup 0s --depth 4 --mix";
            let args = [target, &load.split(' ').collect::<Vec<_>>(), &[mix]].concat();
            let (finished, out) = run(&args);
            assert_eq!(
                finished.code,
                Some(0),
                "{target:?} {mix}: {}",
                finished.stderr
            );
            let summary = judge(&out);
            assert_eq!(summary["workload"]["mix"], mix);
            assert_eq!(count(&summary, "absent"), 0, "{target:?} {mix}");
            let operations = summary["operations"].as_array().expect("a list");
            let puts = operations.iter().find(|it| it["kind"] == "put");
            let puts = puts.map_or(0.0, |it| it["latency"]["count"].as_f64().expect("a count"));
            let share = puts / count(&summary, "completed") as f64;
            assert!((share - writes).abs() < 0.03, "{target:?} {mix}: {share}");
        }
    }
}

fn direct_requests_go_to_the_host_that_serves_the_key(ring: &Ring) {
    let identity = ring.dir.join("client").display().to_string();
    let node = &ring.nodes[0];
    let (p2p, cluster) = (node.p2p.to_string(), node.cluster.to_string());
    let targets: [&[&str]; 2] = [
        &["--native", &p2p, "--identity", &identity],
        &["--target", &cluster, "--protocol", "resp"],
    ];
    let size = sweep("--keys 200 --requests 500", "--keys 500 --requests 10000");
    let load =
        format!("--direct --preload --data-seed 6 --connections 10 --threads 2 --warmup 0s {size}");
    for target in targets {
        for pace in [&["--depth", "4"], &["--rate", "2000"]] {
            let args = [target, pace, &load.split(' ').collect::<Vec<_>>()].concat();
            let (finished, out) = run(&args);
            assert_eq!(finished.code, Some(0), "{args:?}: {}", finished.stderr);
            // Over the Redis protocol, another host would answer with the error MOVED.
            let summary = judge(&out);
            assert_eq!(summary["targets"].as_array().map(Vec::len), Some(5));
            for way in summary["hops"].as_array().expect("hop counts") {
                assert_eq!(way["rpcs_mean"], 0.0, "{args:?}: {way}");
            }
        }
    }
    let few = ["--direct", "--connections", "4"];
    let (refused, _) = run(&[targets[0], &few].concat());
    assert_eq!(refused.code, Some(2));
    assert!(refused.stderr.contains("at least 5"), "{}", refused.stderr);
}

fn the_keys_of_a_run_expire_unless_they_are_kept(ring: &Ring) {
    let identity = ring.dir.join("client").display().to_string();
    let node = &ring.nodes[0];
    let (p2p, cluster) = (node.p2p.to_string(), node.cluster.to_string());
    let native = ["--native", &p2p, "--identity", &identity];
    let resp = ["--target", &cluster, "--protocol", "resp", "--direct"];
    for (seed, target, is_kept) in [(1, &native[..], false), (2, &resp, false), (3, &resp, true)] {
        let load = format!("--preload --keys 300 -n 10 --warmup 0s --data-seed {seed}");
        let mut args = [target, &Vec::from_iter(load.split(' '))].concat();
        args.extend(is_kept.then_some("--keep"));
        let (finished, _) = run(&args);
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
    }
    deadline::until("600 of 900 keys have a lifetime", secs(30), || {
        let ask = |node: &_| redis::run(&mut redis::connect(*node), "INFO keyspace");
        let info = String::from_iter(ring.nodes.iter().map(|node| ask(&node.resp)));
        let sum = |name: &str| -> u64 {
            let numbers = info
                .split(name)
                .skip(1)
                .filter_map(|it| it.split(',').next());
            numbers.map(|it| it.parse::<u64>().unwrap()).sum()
        };
        ([sum("keys="), sum("expires=")] == [900, 600]).then_some(())
    });
}

#[test]
fn a_low_limit_of_open_files_is_raised_or_named() {
    let node = RingBuilder::new(1).single();
    let (loadgen, port) = (binaries::loadgen(), node.plan.api().port());
    let run = |limit: &str| {
        let command =
            format!("ulimit {limit} 64 && exec \"$0\" run -t localhost:{port} -c 100 -w 0 -n 500");
        Process::finish(
            "sh".as_ref(),
            &["-c", &command, loadgen.to_str().unwrap()],
            secs(60),
        )
    };
    let raised = run("-Sn");
    assert_eq!(raised.code, Some(0), "{}", raised.stderr);
    assert!(raised.stdout.contains("500 answered"), "{}", raised.stdout);
    let refused = run("-n");
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    assert!(
        refused.stderr.contains("the limit is 64"),
        "{}",
        refused.stderr
    );
}

#[test]
fn a_generator_without_a_target_says_so() {
    let nobody = format!("127.0.0.1:{}", harness::ports::reserve(1));
    let args = [
        "run",
        "--target",
        &nobody,
        "--duration",
        "1s",
        "--warmup",
        "0s",
    ];
    let finished = Process::finish(&binaries::loadgen(), &args, secs(30));
    assert!(
        !matches!(finished.code, Some(0) | None),
        "{}",
        finished.stdout
    );
    assert!(!finished.stderr.is_empty(), "it says why");
    let finished = Process::finish(&binaries::loadgen(), &["run"], secs(30));
    assert_eq!(finished.code, Some(2), "{}", finished.stderr);
}

#[test]
fn the_durable_floors_answer_the_generator_and_report_their_batches() {
    // Each turn needs a sync within its 0.2 s, which the writes of other tests can hold up.
    let _permit = Permit::whole_machine();
    let dir = workdir::create("durable-floors");
    let scenario = include_str!("../../../../bench/scenarios/durable_batches.toml");
    let written = run_scenario(&dir, scenario, &["--rounds", "1", "--seconds", "0.2"]);
    let text = fs::read_to_string(written.join("result.json")).expect("a file");
    let result: Value = serde_json::from_str(&text).expect("JSON");
    let goals = result["goals"].as_array().expect("a list of goals");
    let has_figure = |goal: &Value| goal["value"]["median"].as_f64() > Some(0.0);
    assert!(!goals.is_empty() && goals.iter().all(has_figure), "{text}");
}

#[test]
fn bench_carries_out_a_scenario_and_keeps_its_result() {
    let dir = workdir::create("scenario");
    let written = run_scenario(
        &dir,
        SCENARIO,
        &["--rounds", "2", "--seconds", sweep("0.5", "1"), "--check"],
    );
    assert!(written.join("report.html").is_file());
    let text = fs::read_to_string(written.join("result.json")).expect("a file");
    let result: Value = serde_json::from_str(&text).expect("JSON");
    for part in ["machine", "revision", "command", "measurements"] {
        assert!(!result[part].is_null(), "{part} is not in {text}");
    }
    let page = Process::finish(
        &binaries::bench(),
        &["report", &written.display().to_string()],
        secs(20),
    );
    assert!(
        page.code == Some(0) && page.stdout.contains("tiny"),
        "{}",
        page.stderr
    );
}

#[test]
fn scale_counts_mails_between_shards_and_syncs_of_writes() {
    let dir = workdir::create("scale");
    let scenario = include_str!("../../../../bench/scenarios/scale.toml");
    let smoke = ["--only=shards-2,set", "--rounds=1", "--seconds=1"];
    let written = run_scenario(&dir, scenario, &smoke);
    let text = fs::read_to_string(written.join("costs.json")).expect("a file");
    let costs: Value = serde_json::from_str(&text).expect("JSON");
    for cost in ["mails", "syncs", "memory_mib"] {
        let figure = costs["cells"][0]["rounds"][cost][0].as_f64();
        assert!(figure > Some(0.0), "{cost} in {text}");
    }
}

#[test]
fn a_missed_goal_fails_bench_only_with_check() {
    let dir = workdir::create("missed");
    let scenario = SCENARIO.replace("at_most = 1000", "at_least = 1000000");
    let short = ["--rounds=1", "--seconds=0.2"];
    run_scenario(&dir, &scenario, &short);
    let [file, out] = [dir.join("tiny.toml"), dir].map(|it| it.display().to_string());
    let args = [&["run", &file, "--out", &out, "--check"][..], &short].concat();
    let ended = Process::finish(&binaries::bench(), &args, secs(120));
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("1 of 1 goals missed"), "{ended:?}");
}

/// All loads once had the same keys, and GETs found the values that were written last.
#[test]
#[ignore = "long: many runs"]
fn bench_keeps_values_of_different_lengths_apart() {
    let out = workdir::create("sizes").display().to_string();
    let args = ["run", "sizes", "--rounds=1", "--seconds=0.2", "--out", &out];
    let finished = Process::finish(&binaries::bench(), &args, secs(180));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

/// Runs the load generator with an output folder of its own.
fn run(args: &[&str]) -> (Finished, std::path::PathBuf) {
    let out = workdir::create("load");
    let folder = out.display().to_string();
    let args = [&["run", "--deadline=60s", "--out", &folder][..], args].concat();
    (Process::finish(&binaries::loadgen(), &args, secs(90)), out)
}

/// Checks that all files are there and that none reports an error. Returns the summary.
fn judge(out: &Path) -> Value {
    let read = |name: &str| fs::read_to_string(out.join(name)).expect(name);
    let summary: Value = serde_json::from_str(&read("summary.json")).expect("JSON");
    assert_eq!(summary["schema"], 1);
    assert!(count(&summary, "verified") > 100, "{}", summary["counts"]);
    for kind in ["wrong", "lost", "late"] {
        assert_eq!(count(&summary, kind), 0, "{kind}: {}", summary["counts"]);
    }
    assert_eq!(
        summary["errors"].as_array().map(Vec::len),
        Some(0),
        "{}",
        summary["errors"]
    );
    assert!(
        !summary["bottleneck"].is_null(),
        "it says whether it was the bottleneck"
    );
    let hlog = read("latency.hlog");
    assert!(
        hlog.contains("#[Histogram log format version 1.3]"),
        "{hlog}"
    );
    assert!(
        hlog.contains("HISTFAAA"),
        "compressed V2 histograms: {hlog}"
    );
    let slowest = read("slowest.csv");
    let first = slowest.lines().nth(1).expect("a request");
    assert!(first.contains(",\"127.0.0.1:"), "{first}");
    let hgrm = read("latency.hgrm");
    assert!(
        hgrm.contains("Percentile") && hgrm.contains("TotalCount"),
        "{hgrm}"
    );
    summary
}

fn count(summary: &Value, kind: &str) -> u64 {
    summary["counts"][kind]
        .as_u64()
        .unwrap_or_else(|| panic!("no count of {kind}"))
}

/// Lets bench run the scenario `text`, and returns the folder of the result.
fn run_scenario(dir: &Path, text: &str, options: &[&str]) -> std::path::PathBuf {
    let scenario = dir.join("tiny.toml");
    fs::write(&scenario, text).expect("the work folder is writable");
    let (scenario, out) = (scenario.display().to_string(), dir.display().to_string());
    let args = [&["run", &scenario, "--out", &out], options].concat();
    let finished = Process::finish(&binaries::bench(), &args, secs(120));
    let said = [finished.stdout, finished.stderr].concat();
    assert_eq!(finished.code, Some(0), "{said}");
    folder_with(dir, "result.json").expect("a folder with the result")
}

/// The folder below `dir` that has a file called `name`.
fn folder_with(dir: &Path, name: &str) -> Option<std::path::PathBuf> {
    if dir.join(name).exists() {
        return Some(dir.to_path_buf());
    }
    let below = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    below
        .filter(|path| path.is_dir())
        .find_map(|path| folder_with(&path, name))
}

const SCENARIO: &str = r#"
name = "tiny"
about = "The floor and a node, for a moment."

[[subject]]
name = "echo"
kind = "echo"

[[subject]]
name = "node"
kind = "ring"

[[load]]
name = "get"
depth = 4
keys = 500

[[goal]]
name = "GET over the floor"
measure = "cpu_per_request"
of = "node/get"
over = "echo/get"
at_most = 1000
"#;
