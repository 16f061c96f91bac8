//! Runs the commands of README.md and of the pages in docs/ exactly as they are written: commands
//! that a reader copies have to work. The guide also has to explain all alarms.

mod reference;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::deadline::{self, secs};
use harness::namespace::{self, Switch};
use harness::process::{Finished, Process};
use harness::test_slots::Permit;
use harness::{binaries, skip, workdir};
use proto::frame::PROTOCOL_VERSION;
use rustix::process::Signal;
use serde_json::{Value, json};

/// The chapter "Three hosts" has to give a ready ring within 10 s, also after all nodes were
/// killed. Then the same ring runs the chapters on certificates and backups.
#[test]
#[ignore = "long: needs the whole machine"]
fn the_guide_makes_a_ring_of_three_hosts() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(3);
    let hosts = Hosts::new("guide", 3);
    let guide = document("docs/OPERATING.md");
    let [make, start, look] = &blocks(&guide, "## Three hosts")[..] else {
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

    for commands in blocks(&guide, "### Renew certificates") {
        hosts.run(0, &hosts.dir, &commands);
    }
    deadline::until("the host takes over its new certificate", secs(20), || {
        let log = nodes.iter().map(Process::stderr).collect::<String>();
        log.contains("new certificates are in use").then_some(())
    });

    let [back_up, restore] = &blocks(&guide, "### Back up and restore")[..] else {
        panic!("the chapter has two blocks of commands");
    };
    for node in nodes {
        node.signal(Signal::TERM);
        assert_eq!(node.wait(secs(30)).code, Some(0));
    }
    for host in 0..3 {
        hosts.run(host, &hosts.home(host), back_up);
        fs::remove_dir_all(hosts.home(host).join("chordite/data")).expect("its data");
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
    let ring = hosts.start(0, &ring.join("\n"));
    deadline::until("the ring is ready", secs(60), || {
        ring.stdout().contains("ready").then_some(())
    });
    let said = hosts.run(0, &hosts.home(0), tour);
    for words in [
        "stored 5 bytes",
        "apple",
        "owner ",
        "the ring is ideal",
        "chordite_ring_ideal",
    ] {
        assert!(
            said.stdout.contains(words),
            "{words:?} is not in {}",
            said.stdout
        );
    }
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
    let page = document("docs/MEASURING.md");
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
    let guide = document("docs/OPERATING.md");
    let sentence = format!("This program speaks version {PROTOCOL_VERSION}.");
    assert!(guide.contains(&sentence), "{sentence}");
}

/// Simulated hosts, each with a network namespace and a home folder.
struct Hosts {
    switch: Switch,
    dir: PathBuf,
    path: String,
}

impl Hosts {
    fn new(name: &str, count: usize) -> Self {
        let dir = workdir::create(name);
        let programs = dir.join("programs");
        fs::create_dir(&programs).expect("the work folder is writable");
        // These hosts have no ssh: a script called `scp` copies between their home folders.
        let scp = programs.join("scp");
        fs::write(
            &scp,
            SCP.replace("HOSTS", &dir.join("hosts").display().to_string()),
        )
        .expect("a file");
        fs::set_permissions(&scp, fs::Permissions::from_mode(0o755)).expect("a mode");
        let chordite = binaries::chordite();
        let chordite = chordite.parent().expect("a folder").display();
        let rest = std::env::var("PATH").unwrap_or_default();
        let hosts = Self {
            switch: Switch::create(count),
            path: format!("{}:{chordite}:{rest}", programs.display()),
            dir,
        };
        for host in 0..count {
            fs::create_dir_all(hosts.home(host)).expect("the work folder is writable");
        }
        hosts
    }

    fn home(&self, host: usize) -> PathBuf {
        self.dir.join("hosts").join(self.switch.address(host))
    }

    /// Runs commands on a host and waits until they have ended. All of them have to succeed.
    fn run(&self, host: usize, folder: &Path, commands: &str) -> Finished {
        let ended = self.shell(host, folder, commands).wait(secs(60));
        let Finished { stdout, stderr, .. } = &ended;
        assert_eq!(ended.code, Some(0), "{commands}\n{stdout}{stderr}");
        ended
    }

    /// Starts a command in a host's home folder. It runs until it is stopped.
    fn start(&self, host: usize, commands: &str) -> Process {
        self.shell(host, &self.home(host), &format!("exec {}", commands.trim()))
    }

    fn shell(&self, host: usize, folder: &Path, commands: &str) -> Process {
        let name = self.switch.name(host);
        let args = ["netns", "exec", &name, "sh", "-ec", commands];
        Process::start_with(Path::new("ip"), &args, |command: &mut Command| {
            command.current_dir(folder).env("PATH", &self.path);
        })
    }

    fn wait_ready(&self) {
        let whole = "96 members, the invariant holds, the ring is ideal";
        deadline::until("the ring is ready", secs(10), || {
            let check = self
                .shell(0, &self.dir, "chordite ring --check")
                .wait(secs(20));
            check.stdout.contains(whole).then_some(())
        });
    }
}

/// The blocks of commands below a heading, up to the next heading.
fn blocks(text: &str, heading: &str) -> Vec<String> {
    let start = text.find(&format!("\n{heading}\n")).expect(heading);
    let chapter = &text[start + 1 + heading.len()..];
    let ends = ["\n## ", "\n### "].map(|next| chapter.find(next).unwrap_or(chapter.len()));
    let chapter = &chapter[..ends[0].min(ends[1])];
    let blocks = chapter.split("```sh\n").skip(1);
    let blocks = blocks.map(|block| block.split("```").next().unwrap_or_default());
    blocks.map(str::to_owned).collect()
}

fn document(path: &str) -> String {
    let path = binaries::workspace_dir().join(path);
    fs::read_to_string(path).expect("text")
}

/// `scp [-r] FROM… USER@HOST:TO`, with TO below the user's home.
const SCP: &str = r#"#!/bin/sh
set -e
for to; do :; done
host=${to#*@}
to=HOSTS/${host%%:*}/${host#*:}
while [ $# -gt 1 ]; do
  [ "$1" = -r ] || cp -r "$1" "$to"
  shift
done
"#;
