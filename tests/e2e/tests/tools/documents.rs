//! Runs the commands of README.md and of the pages in docs/ exactly as they are written: commands
//! that a reader copies have to work. The guide also has to explain all alarms.

mod reference;

use std::fs;

use harness::deadline::{self, secs};
use harness::namespace;
use harness::process::Process;
use harness::skip;
use harness::test_slots::Permit;
use proto::frame::PROTOCOL_VERSION;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::hosts::shells::{Hosts, blocks, document};

/// The chapter "A ring by hand" has to give a ready ring, also after all nodes were
/// killed. Then the same ring runs the chapters on certificates and backups.
#[test]
#[ignore = "long: needs the whole machine"]
fn the_guide_makes_a_ring_of_three_hosts() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("guide", 3);
    let [make, start, look] = &blocks(&document("docs/MODES.md"), "## A ring by hand")[..] else {
        panic!("the chapter has three blocks of commands");
    };
    hosts.run(0, &hosts.dir, make);
    let start = |host: &usize| hosts.start(*host, start);
    let mut nodes = [0, 1, 2].each_ref().map(start);
    hosts.wait_ready();
    hosts.run(1, &hosts.home(1), look);
    for order in [[2, 0, 1], [1, 2, 0]] {
        for node in &nodes {
            node.signal(Signal::KILL);
        }
        drop(nodes);
        nodes = order.each_ref().map(start);
        hosts.wait_ready();
    }
    let found = hosts.run(2, &hosts.home(2), "chordite get fruit");
    assert!(found.stdout.contains("apple"), "{found:?}");

    let guide = document("docs/OPERATING.md");
    for commands in blocks(&guide, "## Renew certificates") {
        // The page on modes names these two changes for a ring by hand.
        let copy = "for host in 10.77.0.1 10.77.0.2 10.77.0.3; do scp $host/cert.pem root@$host:chordite; done";
        let commands = commands
            .replace("chordite-ring/", "")
            .replace("chordite deploy", copy);
        hosts.run(0, &hosts.dir, &commands);
    }
    deadline::until("the host takes over its new certificate", secs(20), || {
        let log = nodes.iter().map(Process::stderr).collect::<String>();
        log.contains("new certificates are in use").then_some(())
    });

    let [back_up, restore] = &blocks(&guide, "### Copy a data folder")[..] else {
        panic!("the chapter has two blocks of commands");
    };
    for node in nodes {
        node.signal(Signal::TERM);
        assert_eq!(node.wait(secs(30)).code, Some(0));
    }
    for host in 0..3 {
        hosts.run(host, &hosts.home(host), back_up);
    }
    let nodes = [0, 1, 2].each_ref().map(start);
    hosts.wait_ready();
    hosts.run(0, &hosts.home(0), "chordite del fruit");
    drop(nodes);
    for host in 0..3 {
        hosts.run(host, &hosts.home(host), restore);
    }
    let _nodes = [0, 1, 2].each_ref().map(start);
    hosts.wait_ready();
    let found = hosts.run(0, &hosts.home(0), "chordite get fruit");
    assert!(found.stdout.contains("apple"), "{found:?}");
}

#[test]
fn the_tour_of_the_readme_works() {
    let has_tools = skip::find("curl").is_some() && skip::find("redis-cli").is_some();
    if !has_tools || !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(5);
    // The tour uses the default ports, so it runs in a network of its own.
    let hosts = Hosts::new("tour", 1);
    let [ring, tour, after] = &blocks(&document("README.md"), "## A quick tour")[..] else {
        panic!("the tour has three blocks of commands");
    };
    // The programs are built already: leave out the line that builds them.
    let ring: Vec<&str> = ring
        .lines()
        .filter(|line| !line.contains("cargo build"))
        .collect();
    let as_user = |script: &str| format!("ulimit -n 1024\n{script}");
    let ring = as_user(&format!("exec {}", ring.join("\n").trim()));
    let ring = hosts.shell(0, &hosts.home(0), &ring);
    deadline::until("the ring is ready", secs(60), || {
        ring.stdout().contains("ready").then_some(())
    });
    let said = hosts.run(0, &hosts.home(0), &as_user(tour));
    for words in [
        "stored 5 bytes",
        "apple",
        "owner ",
        "the ring is ideal",
        "chordite_ring_ideal",
        "1 hop",
        "p99",
    ] {
        assert!(
            said.stdout.contains(words),
            "{words:?} is not in {}",
            said.stdout
        );
    }
    let nodes = ring.stdout();
    let first = nodes
        .lines()
        .find_map(harness::ring::node_line)
        .expect("dev lists its nodes");
    let kill = format!(
        "kill -9 {}\nchordite get fruit --node 127.0.0.1:7602",
        first[1]
    );
    let found = hosts.run(0, &hosts.home(0), &kill);
    assert!(found.stdout.contains("apple"), "{found:?}");
    ring.signal(Signal::INT);
    assert_eq!(ring.wait(secs(30)).code, Some(0));
    let log = hosts.run(0, &hosts.home(0), after);
    assert!(log.stdout.contains("SEGMENT"), "{}", log.stdout);
}

#[test]
#[ignore = "long: a run under churn"]
fn a_run_while_nodes_come_and_go_loses_nothing() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::whole_machine();
    let hosts = Hosts::new("churn", 1);
    let page = document("docs/GENERATOR.md");
    let [churn] = &blocks(&page, "## Nodes that come and go")[..] else {
        panic!("the chapter has one block of commands");
    };
    hosts.run(0, &hosts.home(0), churn);
    let out = hosts.home(0).join("churn");
    let page = fs::read_to_string(out.join("report.html")).expect("a page for browsers");
    assert!(page.contains("Members of the ring"), "{page}");
    let text = fs::read_to_string(out.join("summary.json")).expect("a summary");
    let summary: Value = serde_json::from_str(&text).expect("JSON");
    let (counts, churn) = (&summary["counts"], &summary["churn"]);
    let events = churn["events"].as_array().expect("events");
    let happened = |what: &str| events.iter().any(|event| event["what"] == what);
    assert!(happened("kill") && happened("ready"), "{text}");
    assert!(counts["completed"].as_u64() > Some(5_000), "{counts}");
    let kept = json!({ "read": 10_000, "lost": 0, "wrong": 0, "old": 0, "unread": 0 });
    assert_eq!(churn["kept"], kept);
}

#[test]
fn the_guide_explains_every_alarm() {
    let rules = document("deploy/prometheus-rules.yml");
    let alarms: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(!alarms.is_empty(), "{rules}");
    let guide = document("docs/OPERATING.md");
    for alarm in alarms {
        let name = alarm.lines().next().unwrap_or_default();
        assert!(guide.contains(&format!("\n| `{name}` | ")), "{name}");
    }
}

#[test]
fn the_guide_names_the_version_of_the_protocol() {
    let guide = document("docs/UPGRADING.md");
    let sentence = format!("This program speaks version {PROTOCOL_VERSION}.");
    assert!(guide.contains(&sentence), "{sentence}");
}
