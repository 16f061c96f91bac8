//! The generator follows a ring of `init` that others change, and knows when it has lost contact itself.

use std::fs;

use harness::deadline::{self, secs};
use harness::namespace;
use harness::process::Process;
use harness::test_slots::Permit;
use rustix::process::Signal;
use serde_json::Value;

use super::shells::Hosts;

const PASSWORD: &str = "env CHORDITE_PASSWORD=$(cat chordite-ring/password)";
const CHURN: &str = "churn --session 1000h --end-command false --return-command false";
const OUTSIDE: usize = 4;

/// A ring of three, a spare host, and a machine for the generators.
struct Site {
    hosts: Hosts,
    nodes: Vec<Process>,
}

impl Site {
    fn new(name: &str) -> Self {
        let hosts = Hosts::new(name, 5);
        hosts.sh("chordite init 10.77.0.1 10.77.0.2 10.77.0.3
                  chordite ca issue chordite-ring/ca --role client --advertise loadgen:1 --out client");
        let mut site = Self {
            hosts,
            nodes: Vec::new(),
        };
        (0..3).for_each(|_| site.start_node());
        site.run(0, "chordite ready --level --wait 90s");
        site
    }

    fn start_node(&mut self) {
        let host = self.nodes.len();
        let bundle = self.hosts.switch.address(host);
        if host >= 3 {
            self.hosts.sh(&format!("chordite init --add {bundle}"));
        }
        self.nodes.push(self.hosts.serve(host, &bundle));
    }

    fn run(&self, host: usize, commands: &str) -> String {
        self.hosts.run(host, &self.hosts.dir, commands).stdout
    }

    /// Starts generators, each with a name and a command, and returns when they have written their first second.
    fn begin<const N: usize>(&self, runs: [(&str, String); N]) -> [(String, Process); N] {
        let load = "--ring 10.77.0.1 --identity client --preload --keys 50 --rate 100 --warmup 0s --duration 1h";
        let mut seed = 0;
        let started = runs.map(|(name, command)| {
            seed += 1;
            let line = format!("exec {command} {load} --data-seed {seed} --out {name}");
            (
                name.to_owned(),
                self.hosts.shell(OUTSIDE, &self.hosts.dir, &line),
            )
        });
        for (name, run) in &started {
            // Without a terminal, the progress is a line every three seconds.
            let what = format!("{name} measures");
            deadline::until(&what, secs(90), || {
                run.stderr().contains("req/s").then_some(())
            });
        }
        started
    }

    /// Ends the generators. Returns the output and the summary of each.
    fn end<const N: usize>(&self, runs: [(String, Process); N]) -> [(String, Value); N] {
        runs.iter().for_each(|(_, run)| run.signal(Signal::INT));
        runs.map(|(name, run)| {
            let ended = run.wait(secs(150));
            let said = format!("{name}:\n{}{}", ended.stderr, ended.stdout);
            assert_eq!(ended.code, Some(0), "{said}");
            let summary = fs::read(self.hosts.dir.join(name).join("summary.json"));
            let summary: Value =
                serde_json::from_slice(&summary.expect("a summary")).expect("JSON");
            let (counts, outcomes) = (&summary["counts"], &summary["outcomes"]);
            assert_eq!(outcomes["due"], summary["latency"]["count"], "{said}");
            assert_eq!(counts["lost"], 0, "{said}");
            (said, summary)
        })
    }

    /// Waits until every generator has written two more lines of progress, and so has run for three more seconds.
    fn go_on(runs: &[(String, Process)]) {
        let lines = |run: &Process| run.stderr().matches("req/s").count();
        let before = Vec::from_iter(runs.iter().map(|(_, run)| lines(run)));
        for ((name, run), before) in runs.iter().zip(before) {
            let what = format!("{name} goes on");
            deadline::until(&what, secs(90), || (lines(run) >= before + 2).then_some(()));
        }
    }

    fn set_links(&self, hosts: &[usize], state: &str) {
        for host in hosts {
            self.run(*host, &format!("ip link set eth0 {state}"));
        }
    }
}

/// The events of a host, without the pauses that a busy machine may add.
fn events_of(summary: &Value, host: &str) -> String {
    let events = summary["churn"]["events"].as_array().into_iter().flatten();
    let own = events.filter(|it| it["node"] == format!("{host}:7501"));
    let words = Vec::from_iter(own.filter_map(|it| it["what"].as_str()));
    words
        .join(" ")
        .replace("pause resume ready", "")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

fn metric(summary: &Value, name: &str) -> f64 {
    let mut metrics = summary["metrics"].as_array().expect("metrics").iter();
    let found = metrics.find(|it| it["name"] == name);
    found
        .and_then(|it| it["value"].as_f64())
        .unwrap_or_default()
}

#[test]
fn a_join_and_a_leave_are_events_and_the_new_host_gets_load() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::take(4);
    let mut site = Site::new("following");
    let runs = site.begin([
        ("churn", format!("{PASSWORD} loadgen {CHURN}")),
        ("run", "loadgen run".to_owned()),
        (
            "direct",
            format!("{PASSWORD} loadgen run --direct --lookups 0"),
        ),
    ]);
    site.start_node();
    site.run(3, "chordite ready --level --wait 90s");
    // The generators have found the ring through this host.
    site.run(0, &format!("{PASSWORD} chordite leave"));
    Site::go_on(&runs);
    // Only the admin pages tell a leave from a stop, and they need the password.
    let ends = ["leave retired", "stop", "leave retired"];
    for ((said, summary), end) in site.end(runs).into_iter().zip(ends) {
        assert_eq!(events_of(&summary, "10.77.0.4"), "join ready", "{said}");
        assert_eq!(events_of(&summary, "10.77.0.1"), end, "{said}");
        assert_eq!(summary["counts"]["misdirected"], 0, "{said}");
        assert!(metric(&summary, "sent_to_10.77.0.4:7501") > 0.0, "{said}");
        assert_eq!(summary["seen"]["joins"], 1, "{said}");
        assert!(
            summary["split"]["under_churn"]["seconds"].as_u64() > Some(0),
            "{said}"
        );
        let last = summary["intervals"].as_array().and_then(|it| it.last());
        assert_eq!(last.expect("seconds")["nodes"], 3, "{said}");
        let screen = said.rsplit("\n\n").next().expect("a screen");
        assert!(screen.contains("ends a minute), 1 join\n"), "{said}");
    }
    let sweep = "loadgen sweep --ring 10.77.0.2 --identity client --keys 50 -w 0 --duration 1s --rate 50,100 --out sweep";
    let table = site.run(OUTSIDE, sweep);
    assert_eq!(table.matches("PASSED").count(), 3, "{table}");
    let page = fs::read_to_string(site.hosts.dir.join("sweep/report.html")).expect("a page");
    assert!(
        page.contains("<h1>Sweep over the rate on the ring chordite (3 nodes"),
        "{page}"
    );
}

#[test]
#[ignore = "long: a failover and a join"]
fn a_dead_host_is_replaced_and_its_failover_still_shows() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::whole_machine();
    let mut site = Site::new("following-replacement");
    let runs = site.begin([
        ("churn", format!("{PASSWORD} loadgen {CHURN}")),
        ("run", "loadgen run".to_owned()),
    ]);
    // The host loses its power while the new one joins.
    site.start_node();
    site.set_links(&[2], "down");
    site.nodes[2].signal(Signal::KILL);
    site.run(3, "chordite ready --wait 90s");
    site.run(0, &format!("{PASSWORD} chordite forget 10.77.0.3"));
    Site::go_on(&runs);
    let [churn, run] = site.end(runs);
    for ((said, summary), dead) in [(churn, "pause retired"), (run, "pause")] {
        assert_eq!(events_of(&summary, "10.77.0.3"), dead, "{said}");
        assert_eq!(events_of(&summary, "10.77.0.4"), "join ready", "{said}");
        assert!(said.contains("nodes that ended unplanned: 1"), "{said}");
        let slowest = &summary["split"]["under_churn"]["lookups"]["latency"]["max_us"];
        assert!(slowest.as_f64() > Some(5e5), "{said}");
    }
    let flags =
        "--ring 10.77.0.1 --identity client --keys 50 -w 0 --duration 8s --rate 50,60 --timeout 1s";
    let sweep = site.hosts.shell(
        OUTSIDE,
        &site.hosts.dir,
        &format!("exec loadgen sweep {flags}"),
    );
    deadline::until("the sweep measures", secs(90), || {
        sweep.stderr().contains("req/s").then_some(())
    });
    site.nodes[3].signal(Signal::KILL);
    let ended = sweep.wait(secs(150));
    assert_eq!(ended.code, Some(5), "{}{}", ended.stderr, ended.stdout);
    assert!(
        ended.stdout.contains("only 2 of 3 nodes are up"),
        "{}",
        ended.stdout
    );
}

#[test]
#[ignore = "long: four silences of 3 s"]
fn a_loss_of_contact_is_told_from_a_stop_of_all_hosts() {
    if !namespace::are_available() {
        return;
    }
    let _permit = Permit::whole_machine();
    let site = Site::new("following-contact");
    let signal_all = |signal| site.nodes.iter().for_each(|it| it.signal(signal));
    let silence = |name: &str, switch: &dyn Fn(bool)| {
        site.run(0, "chordite ready --level --wait 90s");
        let runs = site.begin([
            (
                &*format!("{name}-churn"),
                format!("{PASSWORD} loadgen {CHURN}"),
            ),
            (&*format!("{name}-run"), "loadgen run".to_owned()),
        ]);
        switch(true);
        deadline::pass(secs(3));
        switch(false);
        site.run(0, "chordite ready --level --wait 90s");
        Site::go_on(&runs);
        site.end(runs)
    };
    let link = |is_cut| if is_cut { "down" } else { "up" };
    let stop = |is_stopped| match is_stopped {
        true => signal_all(Signal::STOP),
        false => signal_all(Signal::CONT),
    };
    for (said, summary) in silence("own", &|it| site.set_links(&[OUTSIDE], link(it))) {
        assert_eq!(summary["seen"]["ends"], 0, "{said}");
        assert_eq!(summary["counts"]["misdirected"], 0, "{said}");
        assert_eq!(summary["split"]["under_churn"]["seconds"], 0, "{said}");
        assert!(
            summary["split"]["without_contact"]["seconds"].as_u64() >= Some(3),
            "{said}"
        );
        assert!(said.contains("the generator lost contact for"), "{said}");
    }
    let paused = silence("paused", &stop);
    let cut = silence("cut", &|it| site.set_links(&[0, 1, 2], link(it)));
    assert!(
        cut[1].0.contains("nothing shows that the nodes"),
        "{}",
        cut[1].0
    );
    let frozen = silence("frozen", &|it| {
        stop(it);
        site.set_links(&[0, 1, 2], link(it));
    });
    for (said, summary) in [paused, cut, frozen].into_iter().flatten() {
        assert!(summary["seen"]["ends"].as_u64() >= Some(3), "{said}");
        assert!(summary["split"]["without_contact"].is_null(), "{said}");
    }
}
