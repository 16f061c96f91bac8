//! Changes while a node runs: certificates that are replaced on disk, and a configuration that is
//! read again. No request fails, and wrong files change nothing.

use std::fs;

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::raw_tls::{Offer, RawTls};
use harness::{binaries, http, workdir};
use proto::peer::NodeName;
use rustix::process::Signal;
use serde_json::Value;

use crate::expect::expect;

#[test]
fn certificates_replaced_under_load_fail_no_request() {
    let authority = Authority::create("renewal");
    let node = RingBuilder::new(1)
        .named("renewal")
        .set(&["request_deadline=30s"])
        .single_signed_by(&authority);
    let name = node.plan.name();
    let client = NodeName::parse("client:1").expect("a name");
    let client = authority.issue(&Subject::client("renewal", &client));
    let identity = workdir::create("renewal-client");
    client.write(&identity);
    let serial = || {
        let addr = name.as_str().parse().expect("an address");
        let link = RawTls::connect(addr, &Offer::with(&client));
        link.expect("a handshake").serial()
    };
    let before = serial();
    let (out, identity) = (
        workdir::create("renewal-load"),
        identity.display().to_string(),
    );
    let out_text = out.display().to_string();
    let load = [
        "run",
        "--native",
        name.as_str(),
        "--identity",
        &identity,
        "--out",
        &out_text,
        // With 1,024 open files, a shard takes 47 native clients.
        "--connections",
        "40",
        "--rate",
        "1000",
        "--puts",
        "0.2",
        "--keys",
        "500",
        "--preload",
        "--warmup",
        "200ms",
        "--duration",
        "300s",
        "--deadline=30s",
    ];
    let mut load = Process::start(&binaries::loadgen(), &load);
    deadline::until("the measurement begins", secs(120), || {
        out.join("latency.hlog").exists().then_some(())
    });

    let new = authority.issue(&Subject::node("renewal", &name));
    new.write(&node.plan.dir);
    deadline::until("a handshake shows the new certificate", secs(20), || {
        (serial() != before).then_some(())
    });
    assert!(
        load.status().is_none(),
        "the load has to outlast the renewal"
    );
    node.wait_log(&["new certificates are in use"]);

    // A certificate that does not fit is ignored: the one in use stays.
    let other = Authority::create("another");
    let mut strange = other.issue(&Subject::node("renewal", &name));
    strange.ca = authority.pem();
    strange.write(&node.plan.dir);
    let now = serial();
    node.wait_log(&["the new certificates are not used"]);
    assert_eq!(serial(), now);

    load.signal(Signal::INT);
    let ended = load.wait(secs(60));
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
    let summary = fs::read(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_slice(&summary).expect("JSON");
    assert!(
        summary["counts"]["completed"].as_u64() > Some(0),
        "{}",
        ended.stdout
    );
    for fault in ["wrong", "lost", "late", "reconnects"] {
        assert_eq!(summary["counts"][fault], 0, "{fault}: {}", ended.stdout);
    }
    assert_eq!(summary["errors"], serde_json::json!([]), "{}", ended.stdout);
}

#[test]
fn a_reload_takes_over_what_can_change_and_names_the_rest() {
    let node = RingBuilder::new(1).set(&["memory_max = 64MiB"]).single();
    let admin = node.plan.admin().to_string();
    let asked = |args: &[&str]| run(&[args, &["-a", &admin]].concat());
    let write = |change: fn(String) -> String| {
        fs::write(node.plan.ini_path(), change(node.plan.ini())).expect("a file");
    };

    write(|ini| {
        let ini = ini
            .replace("64MiB", "128MiB")
            .replace("shards = 1", "shards = 2");
        ini + "log_level = debug\n[rate_limiter]\nrequests_per_second = 100000\n"
    });
    fs::rename(node.plan.log_path(), node.plan.dir.join("log.old")).expect("a log");
    let said = output_of(&asked(&["reload"]), 0);
    for words in [
        "reloaded; certificates valid until 20",
        "changed: memory_max, log_level, requests_per_second",
        "waiting for a restart: shards",
    ] {
        assert!(said.contains(words), "{words:?} is not in {said}");
    }
    let status = node.handle().page("/status").json();
    assert_eq!(status["memory"]["store_bytes_max"], 128 << 20, "{status}");
    assert_eq!(status["shards"], 1);
    // The log continues in a new file, because the old one was moved away.
    node.wait_log(&["reloaded; certificates valid until"]);

    write(|ini| ini + "colour = red\n");
    node.process.signal(Signal::HUP);
    node.wait_log(&["not reloaded, the node goes on as before", "colour"]);
    assert!(output_of(&asked(&["reload"]), 5).contains("colour"));
    assert!(output_of(&asked(&["log-level", "trace"]), 0).contains("log level: trace"));
    assert_eq!(asked(&["log-level", "loud"]).code, Some(2));
    output_of(&asked(&["put", "fruit", "apple"]), 0);
}

/// Only an operator at the node's own host can change a node; a page in a browser cannot.
#[test]
fn a_web_page_changes_no_node() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin();
    let post = |more: &str| {
        let request = format!(
            "POST /log-level/debug HTTP/1.1\r\nHost: {admin}\r\nConnection: close\r\n{more}\r\n"
        );
        http::ask(admin, &request, secs(5))
            .expect("an answer")
            .status
    };
    assert_eq!(post("Origin: http://localhost:8000\r\n"), 403);
    assert_eq!(post(""), 200);
    assert_eq!(
        http::get(admin, "/reload", secs(5))
            .expect("an answer")
            .status,
        405
    );
}

fn run(args: &[&str]) -> Finished {
    Process::finish(&binaries::chordite(), args, secs(20))
}

fn output_of(finished: &Finished, code: i32) -> String {
    expect(finished, code, &[]);
    format!("{}{}", finished.stdout, finished.stderr)
}
