//! Unchanged clients and HAProxy, set up as in the manual, while hosts of a ring of `init` fail.
//! They run on a fourth host, with TLS and a password.
//!
//! The programs in `failover/` keep the clients at work.

use std::fs;

use harness::deadline::{self, secs};
use harness::namespace::{self, Switch};
use harness::process::Process;
use harness::test_slots::Permit;
use harness::{binaries, skip};
use rustix::process::Signal;

use super::shells::{Hosts, document};
use crate::redis::{libraries, node_clients};

#[test]
fn clients_move_on_when_their_node_loses_its_peers_and_when_it_is_killed() {
    let Some(site) = Site::start(&["redis==8.2.1"]) else {
        return;
    };
    site.hosts.sh(&format!("{CLI}{IN_SERVICE}"));
    site.hosts.switch.between(&[0], &[1, 2], Switch::mute);
    site.hosts.until(&format!("{CLI}{IS_ASIDE}"));
    site.hosts.sh(&format!("{CLI}{ASIDE}"));
    site.wait_rounds(Some(0));

    site.hosts.switch.between(&[0], &[1, 2], Switch::unmute);
    site.wait_in_sync();
    site.hosts.sh(&format!("{CLI}{IN_SERVICE}"));
    site.wait_rounds(None);

    assert_eq!(SENTINELS.map(|it| site.node_of(it)), [1, 1]);
    site.nodes[1].signal(Signal::KILL);
    site.wait_rounds(Some(1));
}

/// The clients get no answer and no reset either.
#[test]
#[ignore = "long: clients wait for their timeouts"]
fn clients_move_on_when_their_node_falls_silent() {
    let Some(site) = Site::start(&["redis==8.2.1"]) else {
        return;
    };
    site.hosts
        .switch
        .between(&[0], &[1, 2, OUTSIDE], Switch::mute);
    site.wait_rounds(Some(0));
}

struct Site {
    /// The programs that print rounds.
    clients: Vec<Process>,
    _balancer: Process,
    nodes: [Process; 3],
    hosts: Hosts,
    _permit: Permit,
}

impl Site {
    /// A ring of three, whose first node the clients of Sentinel use.
    fn start(python_packages: &[&str]) -> Option<Self> {
        let programs = ["haproxy", "node", "redis-cli"];
        if !namespace::are_available() || programs.map(skip::find).contains(&None) {
            return None;
        }
        let hosts = Hosts::new("failover", 4);
        let home = hosts.home(OUTSIDE);
        if !libraries::fetch_python_packages(&home, python_packages)
            || !node_clients::fetch(&home, &["ioredis@6.2.0"])
        {
            return None;
        }
        let guide = document("docs/CLIENTS.md");
        for (name, language) in [
            ("manual.py", "python"),
            ("manual.mjs", "js"),
            ("haproxy.cfg", "haproxy"),
        ] {
            let (_, rest) = guide.split_once(&format!("```{language}\n")).expect(name);
            fs::write(home.join(name), rest.split("```").next().unwrap()).unwrap();
        }

        // The clients of the manual leave a node that takes a second, so the nodes need processor time.
        let permit = Permit::take(12);
        hosts.sh(&format!(
            "chordite init 10.77.0.1 10.77.0.2 10.77.0.3 --san 10.77.0.4
             cp '{}'/tests/e2e/tests/hosts/failover/rounds.* chordite-ring/ca/app-ca.pem hosts/10.77.0.4",
            binaries::workspace_dir().display()
        ));
        let nodes = [0, 1, 2].map(|host| hosts.serve(host, &hosts.switch.address(host)));
        let start = |hosts: &Hosts, command: &str| {
            let password = "CHORDITE_PASSWORD=$(cat ../../chordite-ring/password)";
            hosts.start(OUTSIDE, &format!("env {password} {command}"))
        };
        let mut site = Self {
            clients: Vec::new(),
            _balancer: start(&hosts, "haproxy -db -f haproxy.cfg"),
            nodes,
            hosts,
            _permit: permit,
        };
        site.wait_in_sync();
        let python = "/usr/bin/python3 rounds.py py-sentinel py-cluster py-balanced";
        site.clients = Vec::from([python, "node rounds.mjs"].map(|it| start(&site.hosts, it)));
        site.wait_rounds(None);
        assert_eq!(SENTINELS.map(|it| site.node_of(it)), [0, 0]);
        Some(site)
    }

    fn wait_in_sync(&self) {
        for host in 0..3 {
            let ready = "chordite ready --level --wait 90s";
            self.hosts.run(host, &self.hosts.dir, ready);
        }
    }

    /// Waits until each client has had several good rounds in a row, none of them at a lost host.
    fn wait_rounds(&self, lost: Option<usize>) {
        let lost = lost.map(|host| self.hosts.switch.address(host));
        let is_good = |it: &String| it.starts_with("ok ") && Some(&it[3..]) != lost.as_deref();
        for (name, before) in CLIENTS.map(|name| (name, self.rounds(name).len())) {
            let has_worked = deadline::within(secs(60), || {
                let new = self.rounds(name).split_off(before);
                new.last_chunk::<5>()?.iter().all(is_good).then_some(())
            });
            let errors = || String::from_iter(self.clients.iter().map(Process::stderr));
            assert!(
                has_worked.is_some(),
                "{name}: {:?}\n{}",
                &self.rounds(name)[before..],
                errors()
            );
        }
    }

    /// The outcomes of a client's rounds so far.
    fn rounds(&self, name: &str) -> Vec<String> {
        let said = String::from_iter(self.clients.iter().map(Process::stdout));
        let own = said.lines().filter_map(|it| it.strip_prefix(name));
        own.map(|it| it.trim().to_owned()).collect()
    }

    fn node_of(&self, name: &str) -> usize {
        let rounds = self.rounds(name);
        let last = rounds.iter().rev().find_map(|it| it.strip_prefix("ok "));
        let node = (0..3).find(|host| Some(&*self.hosts.switch.address(*host)) == last);
        node.expect("a good round")
    }
}

const OUTSIDE: usize = 3;
const SENTINELS: [&str; 2] = ["py-sentinel", "js-sentinel"];
const CLIENTS: [&str; 5] = [
    "py-sentinel",
    "js-sentinel",
    "py-cluster",
    "js-cluster",
    "py-balanced",
];

/// `cli PORT WORD…` asks the first node, and prints its reply in one line.
const CLI: &str = r#"
    export REDISCLI_AUTH=$(cat chordite-ring/password)
    cli() { redis-cli --tls --cacert chordite-ring/ca/app-ca.pem -h 10.77.0.1 -p "$@" | xargs -d '\n' | sed 's/ *$//'; }
"#;

const IN_SERVICE: &str = r#"
    chordite ready --serving
    same "$(cli 7301 sentinel get-master-addr-by-name chordite)" '10.77.0.1 7301'
    same "$(cli 7301 role)" 'master 0'
    cli 7701 cluster info | grep cluster_state:ok
"#;

const IS_ASIDE: &str = "chordite ready --serving | grep 'no majority'";

const ASIDE: &str = r#"
    fails 1 'no majority' chordite ready --serving
    chordite ready --wait 30s
    cli 7701 get fruit | grep ^CLUSTERDOWN
    cli 7701 set fruit apple | grep ^CLUSTERDOWN
    cli 7701 cluster info | grep cluster_state:fail
    same "$(cli 7701 cluster slots)" ''
    cli 7701 cluster shards | grep '^slots  nodes'
    cli 7701 cluster nodes | grep 'myself.* connected$'
    same "$(cli 7301 sentinel get-master-addr-by-name chordite)" ''
    cli 7301 sentinel masters | grep o_down
    cli 7301 role | grep ^slave
    cli 7301 info replication | grep role:slave
    cli 7301 get fruit | grep '^NOREPLICAS.*in doubt'
"#;
