//! The load generator's commands that work on the results of earlier runs.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::{skip, workdir};
use rustix::process::Signal;
use serde_json::Value;

#[test]
fn runs_against_a_node_are_compared() {
    let node = RingBuilder::new(1).single();
    let dir = workdir::create("compare");
    run(node.plan.api(), &dir, "alone", "--duration 2s");
    let distant = delayed(node.plan.api());
    run(distant, &dir, "crowded", "--duration 2s --depth 64");

    let same = results(&dir, &["compare", "alone", "alone"]);
    assert_eq!(same.code, Some(0), "{}{}", same.stdout, same.stderr);
    for text in ["get, us", "put, us", "p99.9", "req/s", "errors"] {
        assert!(same.stdout.contains(text), "no {text}: {}", same.stdout);
    }
    let is_known = same.stdout.contains("get: B is the same as A");
    let is_noisy = same.stdout.contains("get: no difference between A and B");
    assert!(is_known || is_noisy, "{}", same.stdout);

    let refused = results(&dir, &["compare", "alone", "crowded"]);
    assert_eq!(refused.code, Some(2), "{}", refused.stdout);
    assert!(
        refused.stderr.contains("crowded: depth 64, not 1"),
        "{}",
        refused.stderr
    );

    // The delay makes the second run slower, however busy the machine is. Two equal turns leave no doubt.
    let turns = ["alone,alone", "crowded,crowded"];
    let slower = results(&dir, &["compare", "--anyway", turns[0], turns[1]]);
    assert_eq!(slower.code, Some(1), "{}{}", slower.stdout, slower.stderr);
    assert!(
        slower.stdout.contains("get: B is slower than A: p50 +"),
        "{}",
        slower.stdout
    );
    assert!(
        slower.stdout.contains("depth 64, not 1"),
        "{}",
        slower.stdout
    );
    let faster = results(&dir, &["compare", "--anyway", turns[1], turns[0]]);
    assert!(!faster.stdout.contains("p50 +"), "{}", faster.stdout);

    let missing = results(&dir, &["compare", "alone", "nowhere"]);
    assert_eq!(missing.code, Some(2), "{}", missing.stdout);
    assert!(
        missing.stderr.contains("nowhere/summary.json"),
        "{}",
        missing.stderr
    );
}

#[test]
fn generators_that_ran_together_become_one_result() {
    let node = RingBuilder::new(1).set(&["request_deadline=30s"]).single();
    let dir = workdir::create("merge");
    // The second run encloses the first one, so they overlap however slowly a generator starts.
    let mut outer = start(node.plan.api(), &dir, "two", "--rate 300 --duration 300s");
    deadline::until("the second run begins", secs(60), || {
        assert!(outer.status().is_none(), "{}", outer.stderr());
        dir.join("two/latency.hlog").exists().then_some(())
    });
    run(node.plan.api(), &dir, "one", "--rate 300 --requests 550");
    run(node.plan.api(), &dir, "later", "--rate 300 --requests 30");
    outer.signal(Signal::INT);
    finish(outer);
    let merged = results(&dir, &["merge", "both", "one", "two"]);
    assert_eq!(merged.code, Some(0), "{}{}", merged.stdout, merged.stderr);
    let [one, two, both] = ["one", "two", "both"].map(|name| summary(&dir.join(name)));
    for field in ["/counts/completed", "/latency/count", "/service/count"] {
        let count = |summary: &Value| summary.pointer(field).and_then(Value::as_u64);
        let sum = count(&one).zip(count(&two)).map(|(one, two)| one + two);
        assert!(sum > Some(500) && count(&both) == sum, "{field}: {both}");
    }
    assert_eq!(both["workload"]["rate_per_s"], 600.0);
    let seconds = both["intervals"].as_array().expect("seconds").iter();
    let answers = seconds.filter_map(|second| second["completed"].as_u64());
    assert_eq!(Some(answers.sum()), both["counts"]["completed"].as_u64());
    for file in ["latency.hlog", "latency.hgrm"] {
        assert!(dir.join("both").join(file).exists(), "{file}");
    }

    // A merged result is a result like any other.
    let compared = results(&dir, &["compare", "both", "both"]);
    assert_eq!(compared.code, Some(0), "{}", compared.stderr);
    let page = dir.join("both/report.html");
    let written = fs::read(&page).expect("a page");
    fs::remove_file(&page).expect("the page can be removed");
    let again = results(&dir, &["report", "both"]);
    assert_eq!(again.code, Some(0), "{}", again.stderr);
    assert!(fs::read(&page).expect("a page") == written, "the same page");

    // Regression: the overlap was measured against the run that is named first.
    for runs in [["long", "two", "later"], ["short", "later", "two"]] {
        let merged = results(&dir, &[&["merge"][..], &runs].concat());
        assert_eq!(merged.code, Some(0), "{}", merged.stderr);
        let warns = |run| merged.stderr.contains(&format!("{run} ran for only"));
        assert!(warns("later") && !warns("two"), "{}", merged.stderr);
    }
    let refused = results(&dir, &["merge", "all", "one", "later"]);
    assert_eq!(refused.code, Some(2), "{}", refused.stdout);
    assert!(
        refused.stderr.contains("at the same time"),
        "{}",
        refused.stderr
    );
    assert!(!dir.join("all").exists(), "a refused merge writes nothing");
    let forgotten = results(&dir, &["merge", "one", "two", "later"]);
    assert!(
        forgotten.stderr.contains("one already has a result"),
        "{}",
        forgotten.stderr
    );
}

/// The release wrote these reports with `run --native … --lookups 0.5 --rate 200 --arrivals constant
/// --duration 2s`. `one` and `two` ran together, and the only node of `died` was killed.
#[test]
fn reports_of_the_release_are_compared_merged_and_drawn() {
    let Some(dir) = old_reports("98e1817") else {
        return;
    };
    let worse = results(&dir, &["compare", "one", "died"]);
    assert_eq!(worse.code, Some(1), "{}{}", worse.stdout, worse.stderr);
    for text in ["30.5 % of its requests failed", "hops, mean\nc"] {
        assert!(worse.stdout.contains(text), "no {text}: {}", worse.stdout);
    }
    let merged = results(&dir, &["merge", "both", "one", "two"]);
    assert_eq!(merged.code, Some(0), "{}", merged.stderr);
    assert_eq!(summary(&dir.join("both"))["outcomes"]["answered"], 800);
    let drawn = results(&dir, &["report", "died"]);
    assert_eq!(drawn.code, Some(0), "{}", drawn.stderr);
    let page = fs::read_to_string(dir.join("died/report.html")).expect("a page");
    assert!(page.contains("278 answered, 0 late, 7 failed, 0 timed out, 115 never sent"));
}

/// Both runs had three nodes and `--keys 50 --rate 100 --duration 5s --lookup-modes cached,iterative`. One node
/// of `churn` was killed.
#[test]
fn reports_of_2bee55f5_are_compared_and_drawn() {
    let Some(dir) = old_reports("2bee55f") else {
        return;
    };
    let compared = results(&dir, &["compare", "rest", "churn"]);
    for text in ["lookup: ", "1 end (12.0 ends a minute)", "verdict: "] {
        assert!(
            compared.stdout.contains(text),
            "no {text}: {}{}",
            compared.stdout,
            compared.stderr
        );
    }
    let drawn = results(&dir, &["report", "rest", "churn"]);
    assert_eq!(drawn.code, Some(0), "{}", drawn.stderr);
    assert!(
        drawn.stdout.starts_with("rest: PASSED\nchurn: PASSED"),
        "{}",
        drawn.stdout
    );
    let page = fs::read_to_string(dir.join("churn/report.html")).expect("a page");
    assert!(page.contains("iterative, under churn: mean"), "{page}");
}

/// The folder with the runs that a release has written.
fn old_reports(release: &str) -> Option<PathBuf> {
    let dir = workdir::create("old-reports");
    let archive =
        binaries::workspace_dir().join(format!("tests/e2e/fixtures/reports-{release}.tar.gz"));
    let [archive, to] = [&archive, &dir].map(|path| path.display().to_string());
    skip::program("tar", &["-xzf", &archive, "-C", &to]).map(|_| dir)
}

fn summary(run: &Path) -> Value {
    let text = fs::read(run.join("summary.json")).expect("a summary");
    serde_json::from_slice(&text).expect("JSON")
}

/// Measures a target. The result is the folder `name` in `dir`.
fn run(api: SocketAddr, dir: &Path, name: &str, pace: &str) {
    finish(start(api, dir, name, pace));
}

fn start(api: SocketAddr, dir: &Path, name: &str, pace: &str) -> Process {
    let load = "--connections 1 --puts 0.3 --warmup 100ms --deadline 30s";
    let (line, out) = (format!("run -t {api} {load} {pace} --out"), dir.join(name));
    let args = Vec::from_iter(line.split(' ').chain(out.to_str()));
    Process::start(&binaries::loadgen(), &args)
}

fn finish(load: Process) {
    let finished = load.wait(secs(90));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

/// Executes a command in `dir`, so that its folders have short names.
fn results(dir: &Path, args: &[&str]) -> Finished {
    let start = |command: &mut std::process::Command| {
        command.current_dir(dir);
    };
    Process::start_with(&binaries::loadgen(), args, start).wait(secs(30))
}

/// An address that passes requests on to `target` after a tenth of a second.
fn delayed(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let relay = move |mut client: TcpStream| {
        let mut node = TcpStream::connect(target)?;
        let (mut answers, mut back) = (node.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut answers, &mut back));
        let mut bytes = vec![0; 65_536];
        while let count @ 1.. = client.read(&mut bytes)? {
            deadline::pass(Duration::from_millis(100));
            node.write_all(&bytes[..count])?;
        }
        node.shutdown(Shutdown::Both)
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client));
        }
    });
    address
}
