//! Whether the figures of the load generator are true: a server that stands still makes all
//! requests late that were due meanwhile, and another library reads the same figures.

use std::fs;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::http;
use harness::process::{self, Process};
use harness::skip::{SYSTEM_PYTHON, program};
use harness::{binaries, workdir};
use rustix::process::Signal;
use serde_json::Value;

use crate::redis::libraries::fetch_python_packages;

const RATE: u64 = 10_000;

/// The latency counts from the moment at which a request was due. A generator that waits for the
/// server would send hardly any request during the pause, and report only a few late ones. Answers
/// after the deadline count with their true latency.
#[test]
fn a_server_that_stands_still_makes_all_requests_late_that_were_due() {
    let node = RingBuilder::new(1).single();
    let out = workdir::create("pause");
    let (target, rate) = (node.plan.api().to_string(), RATE.to_string());
    let folder = out.display().to_string();
    let args = [
        "run",
        "--target",
        &target,
        "--rate",
        &rate,
        "--arrivals",
        "constant",
        "--puts",
        "0",
        "--keys",
        "100",
        "--preload",
        "--warmup",
        "500ms",
        "--duration",
        "1h",
        "--deadline",
        "400ms",
        "--out",
        &folder,
    ];
    let started = std::time::Instant::now();
    let load = Process::start(&binaries::loadgen(), &args);
    let gets = || {
        let metrics = http::get(node.plan.admin(), "/metrics", secs(10)).ok()?;
        let mut lines = metrics.body.lines();
        let gets = lines.find_map(|line| line.strip_prefix("chordite_api_gets_total "))?;
        gets.parse::<f64>().ok()
    };
    let wait_for_gets = |least: f64| deadline::slowly(secs(30), || gets().filter(|it| *it > least));
    // The measurement has begun when there were more requests than in the time before it.
    let before = wait_for_gets(RATE as f64).expect("the measurement begins");
    process::pause(node.process.pid());
    deadline::pass(secs(1));
    process::signal(node.process.pid(), Signal::CONT);
    wait_for_gets(before + 2.0 * RATE as f64).expect("the node answers the requests of its pause");
    load.signal(Signal::TERM);
    let ended = load.wait(secs(60));
    let latency = fs::read_to_string(out.join("latency.hgrm")).expect("a histogram");
    let [early, all] = [millis(50).as_micros() as f64, f64::MAX].map(|us| up_to(&latency, us));
    let summary = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    let max_ms = summary["latency"]["max_us"].as_f64().expect("a number") / 1e3;
    let late = all - early;
    let shown = format!(
        "{late} of {all} late, the last after {max_ms} ms\n{}",
        ended.stdout
    );
    // On a busy machine, others are late as well.
    assert!(late >= RATE * 85 / 100, "{shown}");
    assert!(summary["outcomes"]["late"].as_u64() > Some(0), "{shown}");
    let run_ms = started.elapsed().as_secs_f64() * 1e3;
    assert!((950.0..run_ms).contains(&max_ms), "{shown}");
}

/// The number of requests in a percentile table that took at most `us` microseconds.
fn up_to(table: &str, us: f64) -> u64 {
    let rows = table.lines().filter(|line| !line.starts_with('#'));
    let rows = rows.filter_map(|line| {
        let mut columns = line.split_whitespace();
        let value: f64 = columns.next()?.parse().ok()?;
        let count: u64 = columns.nth(1)?.parse().ok()?;
        Some((value, count))
    });
    let counts = rows.filter(|(value, _)| *value <= us).map(|row| row.1);
    counts.max().unwrap_or(0)
}

/// The node serves 2,000 requests a second of one address, so that is the highest rate.
#[test]
#[ignore = "long: the search goes by latencies"]
fn the_highest_possible_rate_is_found() {
    let limit = "[rate_limiter]\nrequests_per_second = 2000\nburst_size = 100";
    let node = RingBuilder::new(1).set(&[limit]).single();
    let out = workdir::create("max");
    let (target, folder) = (node.plan.api().to_string(), out.display().to_string());
    let args = [
        "find-max",
        "--slo",
        "p90<50ms",
        "--target",
        &target,
        "--rate",
        "1200",
        "--connections",
        "1",
        "--puts",
        "0",
        "--warmup",
        "0s",
        "--duration",
        "1s",
        "--out",
        &folder,
    ];
    let ended = Process::finish(&binaries::loadgen(), &args, secs(90));
    let said = format!("{}{}", ended.stdout, ended.stderr);
    assert_eq!(ended.code, Some(0), "{said}");
    let found = ended
        .stdout
        .lines()
        .last()
        .and_then(|line| line.split(' ').next());
    let found: f64 = found.and_then(|rate| rate.parse().ok()).expect("a rate");
    assert!((1_600.0..2_800.0).contains(&found), "{said}");
    assert!(out.join("curve.svg").exists() && out.join("rate-1200/report.html").exists());
}

const PYTHON: &str = r#"
import json, sys
sys.path.insert(0, sys.argv[2])
from hdrh.histogram import HdrHistogram
from hdrh.log import HistogramLogReader
all = HdrHistogram(1, 3_600_000_000_000, 3)
log = HistogramLogReader(sys.argv[1] + "/latency.hlog", all)
while interval := log.get_next_interval_histogram():
    # Lines with a tag are about one kind of request.
    if interval.get_tag() is None:
        all.add(interval)
told = json.load(open(sys.argv[1] + "/summary.json"))["latency"]
read = {"count": all.get_total_count(), "max_us": all.get_max_value() / 1000}
for name, value in read.items():
    assert abs(told[name] - value) <= value / 1000, (name, told[name], value)
# The libraries round the number of a request differently: the one before or after is right, too.
one = 100 / all.get_total_count()
for name, percentile in [("p50_us", 50), ("p90_us", 90), ("p99_us", 99), ("p99_9_us", 99.9)]:
    least, most = [all.get_value_at_percentile(percentile + it) / 1000 for it in [-one, one]]
    assert least * 0.999 <= told[name] <= most * 1.001, (name, told[name], least, most)
print("ok")
"#;

#[test]
fn another_library_reads_the_same_percentiles() {
    let modules = workdir::create("hdrh");
    if !fetch_python_packages(&modules, &["hdrhistogram==0.10.8"]) {
        return;
    }
    let node = RingBuilder::new(1).single();
    let out = workdir::create("hdr").display().to_string();
    let target = node.plan.api().to_string();
    let args = [
        "run",
        "--target",
        &target,
        "--warmup",
        "0s",
        // The log gets two intervals.
        "--duration",
        "1200ms",
        "--out",
        &out,
    ];
    let ended = Process::finish(&binaries::loadgen(), &args, secs(60));
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
    let modules = modules.display().to_string();
    let said = program(SYSTEM_PYTHON, &["-c", PYTHON, &out, &modules]).expect("it was there");
    assert_eq!(said.stdout, "ok\n", "{}", said.stderr);
}
