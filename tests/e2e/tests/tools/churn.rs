//! `loadgen churn` with a script, and with nodes that the user's own commands end.

use std::fs;
use std::path::Path;

use harness::browser::Browser;
use harness::certs::{Authority, Subject};
use harness::deadline::secs;
use harness::process::Process;
use harness::rounds::sweep;
use harness::serve::{Plan, Serve};
use harness::test_slots::Permit;
use harness::{binaries, workdir};
use serde_json::Value;

/// Runs the generator and returns the events, after a check that no value was lost.
fn churn(args: &[&str], out: &Path) -> Vec<String> {
    let folder = out.display().to_string();
    let common = [
        "churn", "--out", &folder, "--keys", "500", "--warmup", "500ms",
    ];
    let ended = Process::finish(&binaries::loadgen(), &[&common, args].concat(), secs(150));
    let said = format!("{}{}", ended.stdout, ended.stderr);
    assert_eq!(ended.code, Some(0), "{said}");
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    let kept = &summary["churn"]["kept"];
    for fault in ["lost", "wrong", "old", "unread"] {
        assert_eq!(kept[fault], 0, "{fault}: {kept}\n{said}");
    }
    let events = summary["churn"]["events"].as_array().expect("events");
    let what = |event: &Value| event["what"].as_str().expect("a word").to_owned();
    events.iter().map(what).collect()
}

const SCRIPT: &str = r#"
[[event]]
at = "200ms"
what = "pause"
node = 1
return = "700ms"

[[event]]
at = "2s"
what = "kill"
node = 3
return = "500ms"

[[event]]
at = "5s"
what = "leave"
node = 2
return = "500ms"

[[event]]
at = "4s"
what = "join"
"#;

/// Enough nodes that some lookups are forwarded. Chance alone makes a difference of about 1 %.
#[test]
#[ignore = "long: a browser"]
fn the_hops_are_those_of_the_simulator() {
    let _permit = Permit::take(12);
    let out = workdir::create("forecast");
    let args = "--dev 12 --set successors=4 --set finger_bits=1 --session 20s --return 2s \
                --lookup-modes recursive --duration 20s";
    churn(&args.split_whitespace().collect::<Vec<_>>(), &out);
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    let hops = summary["hops"].as_array().expect("a list");
    let cold = hops.iter().find(|hops| hops["way"] == "recursive");
    let cold = cold.expect("cold lookups");
    let mean = |hops: &Value| hops["rpcs_mean"].as_f64().expect("a mean");
    let (measured, simulated) = (mean(cold), mean(&cold["simulated"]));
    assert!(
        measured > 1.0 && (measured / simulated - 1.0).abs() < 0.15,
        "{cold}"
    );
    let page = fs::read_to_string(out.join("report.html")).expect("a page");
    assert!(page.contains("recursive, simulated"));
    assert!(page.contains("not simulated (requests)"));
    assert!(page.contains("plain Chord would need ½·log2 N + 1"));
    for part in ["the paper expects", "Table III"] {
        assert!(!page.contains(part), "{part} is for another routing");
    }
    look_at(&out, 4);
}

#[test]
#[ignore = "long: 32 nodes"]
fn with_the_preset_paper_the_mean_path_is_half_of_log2_n() {
    let _permit = Permit::whole_machine();
    let out = workdir::create("paper");
    let args = "--dev 32 --preset paper --connections 32 --session 100h --duration 20s \
                --timeout 120s";
    churn(&args.split(' ').collect::<Vec<_>>(), &out);
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    let lookups = &summary["hops"][1];
    assert_eq!(lookups["way"], "recursive");
    let path = lookups["forwards_mean"].as_f64().expect("a mean");
    assert!((path / 2.5 - 1.0).abs() <= 0.2, "{lookups}");
    assert_eq!(summary["hops"][0]["cached"], 0);
    for (at, bar) in lookups["rpcs"].as_array().expect("bars").iter().enumerate() {
        let row = &lookups["latency"][at];
        assert_eq!(
            (&row["rpcs"], &row["latency"]["count"]),
            (&bar["hops"], &bar["count"])
        );
    }
    let page = fs::read_to_string(out.join("report.html")).expect("a page");
    assert!(page.contains("½·log2 N + 1 is 3.50"));
}

/// Opens the page of a result in a browser, as its reader does.
pub(super) fn look_at(out: &Path, plots_min: usize) {
    let Some(browser) = Browser::start() else {
        return;
    };
    browser.open(&format!("file://{}", out.join("report.html").display()));
    browser.picture(&out.join("report.png"));
    let plots = browser.run(PLOTS);
    let names = plots.as_object().expect("plots with their faults");
    assert!(names.len() >= plots_min, "{plots}");
    for (plot, faults) in names {
        assert_eq!(faults, &Value::Array(Vec::new()), "{plot}");
    }
    for (width, height) in [(1366, 768), (1280, 720)] {
        browser.resize(width, height, false);
        assert_eq!(browser.run(FIRST_SCREEN), 3, "{width} × {height}");
    }
    assert_eq!(browser.errors(), [""; 0]);
}

/// This script counts the pictures that are on the first screen with their captions.
const FIRST_SCREEN: &str = r"
    const boxes = [...document.querySelectorAll('.pictures figure')]
        .map(figure => figure.getBoundingClientRect());
    return boxes.filter(box => box.right <= innerWidth && box.bottom <= innerHeight).length;
";

/// This script finds plots without lines, and texts that are cut off or cover others.
const PLOTS: &str = r"
    const apart = (a, b) => a.right <= b.left || b.right <= a.left
        || a.bottom <= b.top || b.bottom <= a.top;
    const faults = plot => {
        const frame = plot.getBoundingClientRect();
        const texts = [...plot.querySelectorAll('text')];
        const found = plot.querySelector('polyline, circle, rect > title') ? [] : ['it is empty'];
        texts.forEach((text, place) => {
            const box = text.getBoundingClientRect();
            if (box.left < frame.left || box.right > frame.right
                || box.top < frame.top || box.bottom > frame.bottom)
                found.push(`${text.textContent} is cut off`);
            for (const other of texts.slice(place + 1))
                if (!apart(box, other.getBoundingClientRect()))
                    found.push(`${text.textContent} covers ${other.textContent}`);
        });
        return found;
    };
    const plots = [...document.querySelectorAll('figure svg')];
    return Object.fromEntries(plots.map((plot, place) => [place, faults(plot)]));
";

#[test]
#[ignore = "long: several failovers"]
fn a_script_ends_nodes_in_its_order() {
    let _permit = Permit::take(6);
    run_script();
}

/// The node applies the writes that it had received after their deadline, and after later ones.
/// Their values were called old.
#[test]
#[ignore = "long: a pause of 4 s"]
fn a_paused_node_causes_late_answers_and_no_old_value() {
    let _permit = Permit::take(3);
    let out = workdir::create("paused");
    let script = out.join("script.toml");
    // Paused nodes get new requests only if no other node takes them.
    let event = "[[event]]\nat = '1s'\nwhat = 'pause'\nreturn = '4s'\n";
    fs::write(&script, event.repeat(3)).expect("the folder is ours");
    let args = "--dev 3 --set minority=refuse --rate 600 --puts 0.5 --deadline 2s --duration 6s";
    let mut args = Vec::from_iter(args.split(' '));
    args.extend(["--script", script.to_str().expect("a path")]);
    assert_eq!(churn(&args, &out)[2..4], ["pause", "resume"]);
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    assert_eq!(summary["counts"]["old"], 0);
    assert!(summary["outcomes"]["late"].as_u64() > Some(0), "{summary}");
}

#[test]
#[ignore = "long: a pause of 6 s"]
fn a_slow_failover_shows_although_the_silent_node_gets_no_requests() {
    let _permit = Permit::take(3);
    let out = workdir::create("slow-failover");
    let script = out.join("script.toml");
    fs::write(&script, "[[event]]\nat = 2.5\nwhat = 'pause'\nreturn = 6")
        .expect("the folder is ours");
    let args = "--dev 3 --set minority=refuse --set reach_timeout=3s --duration 8s --script";
    churn(
        &Vec::from_iter(args.split(' ').chain(script.to_str())),
        &out,
    );
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    let split = &summary["split"];
    assert!(split["at_rest"]["seconds"].as_u64() > Some(0), "{split}");
    for kind in ["requests", "lookups"] {
        assert!(
            split["under_churn"][kind]["latency"]["p99_us"].as_f64() > Some(3e6),
            "{split}"
        );
    }
}

#[test]
#[ignore = "long: two rings"]
fn a_cache_has_lost_a_value_only_if_it_has_evicted_none() {
    let out = workdir::create("cache-churn");
    let forgetful = ["--set", "data_dir=", "--set", "eviction=allkeys-lru"];
    assert_eq!(without_two_owners(&forgetful, &out), Some(1));
    let _permit = Permit::take(3);
    let page = || fs::read_to_string(out.join("report.html")).expect("a page");
    assert!(page().contains("values lost after the run"));
    let args = "--dev 3 --set minority=refuse --set eviction=allkeys-lru --set memory_max=16MiB \
                --value-size 60000 --session 1000h --duration 2s";
    churn(&Vec::from_iter(args.split(' ')), &out);
    assert!(page().contains("may have been evicted"));
}

#[test]
#[ignore = "long: 24 nodes"]
fn rings_that_compete_for_the_processors_recover() {
    let _permit = Permit::whole_machine();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(run_script);
        }
    });
}

fn run_script() {
    let out = workdir::create("script");
    let script = out.join("script.toml");
    fs::write(&script, SCRIPT).expect("the work folder is writable");
    let script = script.display().to_string();
    let args = [
        "--dev",
        "5",
        "--script",
        &script,
        "--duration",
        "6s",
        "--judge",
    ];
    let events = churn(&args, &out);
    // A busy machine adds pauses of its own, and delays the starts.
    for wanted in [
        &["pause", "kill", "join", "leave", "start"][..],
        &["pause", "resume"],
        &["kill", "start", "start"],
    ] {
        let mut seen = events.iter();
        assert!(
            wanted.iter().all(|what| seen.any(|it| it == what)),
            "{events:?}"
        );
    }
    let judged = judged(&out);
    let count = |name: &str| judged[name].as_u64().expect("a count");
    assert!(
        count("requests") > count("refused") + count("unknown"),
        "{judged}"
    );
}

fn judged(out: &Path) -> Value {
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    summary["churn"]["judged"].clone()
}

/// Kills two of three nodes that keep no copies, until the run is over. Returns the exit code.
fn without_two_owners(settings: &[&str], out: &Path) -> Option<i32> {
    let _permit = Permit::take(3);
    let kill = |node| format!("[[event]]\nat = 0.1\nwhat = 'kill'\nnode = {node}\n");
    let script = out.join("script.toml");
    fs::write(&script, kill(1) + &kill(2)).expect("the work folder is writable");
    let (script, folder) = (script.display().to_string(), out.display().to_string());
    let args = "churn --dev 3 --set replication=1 --set write_quorum=1 --set virtual_nodes=8 \
                --set stabilize_interval=100ms --return 1h --keys 100 --warmup 0s \
                --judge --judge-keys 50";
    // The judge asks for each counter and lock after the run, so a short run finds every loss too.
    let size = sweep("--duration 4s --rate 100", "--duration 8s");
    let args = Vec::from_iter(args.split(' ').chain(size.split(' ')));
    let args = [&args, settings, &["--script", &script, "--out", &folder]].concat();
    let ended = Process::finish(&binaries::loadgen(), &args, secs(150));
    println!("{}{}", ended.stdout, ended.stderr);
    ended.code
}

#[test]
fn the_judge_fails_a_ring_without_data_folders() {
    let out = workdir::create("forgetful");
    assert_eq!(without_two_owners(&["--set", "data_dir="], &out), Some(1));
    let judged = judged(&out);
    for harm in ["absent", "counters_back", "locks_twice", "broken"] {
        assert!(judged[harm].as_u64() > Some(0), "{harm}: {judged}");
    }
}

#[test]
#[ignore = "long: a run of 8 s"]
fn the_judge_passes_a_ring_that_refuses_what_it_does_not_hold() {
    let out = workdir::create("doubting");
    assert_eq!(without_two_owners(&[], &out), Some(0));
    let judged = judged(&out);
    assert!(judged["refused"].as_u64() > Some(0), "{judged}");
    assert_eq!(judged["absent"], 0, "{judged}");
}

/// Three hosts with the same ports. The commands pause and continue a node's process; on real hosts
/// they would use ssh.
#[test]
#[ignore = "long: silent hosts"]
fn commands_end_the_nodes_of_other_hosts() {
    let _permit = Permit::take(3);
    let (authority, dir) = (Authority::create("test"), workdir::create("hosts"));
    let mut nodes: Vec<Serve> = Vec::new();
    let first = Plan::local("churn").set("stabilize_interval = 100ms");
    for host in 2..5 {
        let mut plan = first.clone();
        plan.host = format!("127.0.0.{host}");
        plan.dir = dir.join(&plan.host);
        let members = nodes.iter().map(|node| node.plan.name().to_string());
        plan.bootstrapper = members.collect();
        plan.write(&authority);
        let mut node = plan.start();
        node.wait_ready();
        let pid = node.process.pid().to_string();
        fs::write(node.plan.dir.join("pid"), pid).expect("the work folder is writable");
        nodes.push(node);
    }
    let name = nodes[0].plan.name();
    let client = authority.issue(&Subject::client("churn", &name));
    let identity = client.write(&dir.join("client")).display().to_string();
    // The second node is away at the end, and has to come back for the last check.
    let script = "[[event]]\nat = \"100ms\"\nwhat = \"pause\"\nnode = 0\nreturn = \"500ms\"\n\
                  [[event]]\nat = \"3s\"\nwhat = \"pause\"\nnode = 1\nreturn = \"1h\"\n";
    let script_file = dir.join("script.toml");
    fs::write(&script_file, script).expect("the work folder is writable");
    let script = script_file.display().to_string();
    let signal = |signal| format!("kill -{signal} $(cat {}/{{host}}/pid)", dir.display());
    let (end, back) = (signal("STOP"), signal("CONT"));
    let admin = nodes[0].plan.admin();
    let args = [
        "--ring",
        &admin.to_string(),
        "--admin-port",
        &admin.port().to_string(),
        "--end-command",
        &end,
        "--return-command",
        &back,
        "--identity",
        &identity,
        "--script",
        &script,
        "--duration",
        "5s",
    ];
    let mut events = churn(&args, &dir.join("out"));
    // The first node may be ready before or after the second one pauses.
    events[2..].sort();
    assert_eq!(events, ["pause", "resume", "pause", "ready"]);
}

#[test]
#[ignore = "long: half a minute of churn"]
fn an_open_ring_with_encrypted_logs_goes_through_churn() {
    let _permit = Permit::whole_machine();
    let args = "--dev 5 --set admission=work --set encryption_key=thirty-two-bytes-of-a-test-key-1 --session 15s --duration 30s --rate 300 --judge";
    let events = churn(
        &Vec::from_iter(args.split(' ')),
        &workdir::create("open-churn"),
    );
    assert!(events.len() >= 4, "{events:?}");
}
