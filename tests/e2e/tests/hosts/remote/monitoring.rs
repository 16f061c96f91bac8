//! A real Prometheus scrapes a ring, and evaluates the alarms and the panels of the dashboard.

use std::collections::BTreeSet;
use std::fs;

use harness::deadline::{self, secs};
use harness::process::Process;
use harness::test_slots::Permit;
use harness::{http, namespace, skip};
use redis::{Client, Connection, TlsCertificates, cmd};
use rustix::process::Signal;
use serde_json::Value;

use super::ring;
use crate::hosts::shells::{Hosts, document};

/// Three nodes, and Prometheus on a fourth host.
struct Watched {
    _prometheus: Process,
    nodes: Vec<Process>,
    hosts: Hosts,
    _permit: Permit,
}

impl Watched {
    /// Starts a ring of `init` with these flags, and Prometheus as the manual configures it, only faster.
    fn start(flags: &str) -> Option<Self> {
        if !namespace::are_available() || skip::find("prometheus").is_none() {
            return None;
        }
        let _permit = Permit::take(3);
        let (hosts, nodes) = ring("prometheus", 3, flags);
        let guide = document("docs/OPERATING.md");
        let (_, config) = guide.split_once("### Prometheus").expect("a section");
        let (_, config) = config.split_once("```yaml\n").expect("a block");
        let (config, _) = config.split_once("```").expect("its end");
        let authority = fs::read_to_string(hosts.dir.join("chordite-ring/ca/ca.pem"));
        for (name, text) in [
            ("prometheus.yml", config.replace("15s", "2s")),
            (
                "prometheus-rules.yml",
                document("deploy/prometheus-rules.yml"),
            ),
            ("chordite-ca.pem", authority.expect("text")),
            ("chordite-password", "read\n".into()),
        ] {
            fs::write(hosts.home(3).join(name), text).expect("the folder is ours");
        }
        let _prometheus = hosts.start(
            3,
            "prometheus --config.file prometheus.yml --storage.tsdb.path data --web.listen-address 127.0.0.1:9090",
        );
        let it = Self {
            _prometheus,
            nodes,
            hosts,
            _permit,
        };
        deadline::until("Prometheus has started", secs(120), || it.ask("rules"));
        it.wait_for("count(count_over_time(chordite_member[1m]) > 1) == 3");
        Some(it)
    }

    fn ask(&self, path: &str) -> Option<Value> {
        let path = format!("/api/v1/{path}");
        let ask = || http::get(([127, 0, 0, 1], 9090).into(), &path, secs(20));
        let reply = self.hosts.switch.inside(3, ask).ok()?;
        serde_json::from_str(&reply.body).ok()
    }

    /// The values of an expression's series.
    fn values(&self, expression: &str) -> Vec<f64> {
        let escaped = String::from_iter(expression.bytes().map(|it| format!("%{it:02x}")));
        let answer = self.ask(&format!("query?query={escaped}")).expect("JSON");
        assert_eq!(answer["status"], "success", "{expression}: {answer}");
        let value = |it: &Value| it["value"][1].as_str()?.parse().ok();
        let series = list(&answer["data"]["result"]);
        Vec::from_iter(series.map(|it| value(it).expect("a number")))
    }

    fn wait_for(&self, expression: &str) {
        let found = deadline::slowly(secs(300), || self.values(expression).pop());
        assert!(found.is_some(), "{expression} is never true");
    }

    /// The alarms whose expressions are true after the next scrape of each node, whatever their delays.
    fn alarms(&self) -> BTreeSet<String> {
        let now = self.values("vector(time())")[0];
        self.wait_for(&format!("min(timestamp(up)) > {now}"));
        let answer = self.ask("rules").expect("JSON");
        let rules = list(&answer["data"]["groups"]).flat_map(|it| list(&it["rules"]));
        let raised = rules.filter(|rule| {
            assert_ne!(rule["health"], "err", "{rule}");
            !self.values(text(&rule["query"])).is_empty()
        });
        raised.map(|rule| text(&rule["name"]).into()).collect()
    }

    /// Waits for exactly these alarms. A busy machine may raise others briefly, and may read slowly.
    fn expect_alarms(&self, expected: &[&str]) {
        let is_equal = deadline::slowly(secs(60), || {
            let mut raised = self.alarms();
            raised.remove("ChorditeSlowReads");
            raised.iter().eq(expected).then_some(())
        });
        assert!(is_equal.is_some(), "{:?}", self.alarms());
    }

    /// The title and the values of each query of the dashboard. No value may be NaN or infinite.
    fn panels(&self) -> Vec<(String, Vec<f64>)> {
        let dashboard =
            document("deploy/grafana-dashboard.json").replace("$__rate_interval", "10m");
        let dashboard: Value = serde_json::from_str(&dashboard).expect("JSON");
        let mut panels = Vec::new();
        for panel in list(&dashboard["panels"]) {
            for target in list(&panel["targets"]) {
                let values = self.values(text(&target["expr"]));
                assert!(
                    values.iter().all(|it| it.is_finite()),
                    "{target}: {values:?}"
                );
                panels.push((text(&panel["title"]).into(), values));
            }
        }
        panels
    }

    fn panel(&self, title: &str) -> Vec<f64> {
        let mut panels = self.panels().into_iter();
        panels.find(|it| it.0 == title).expect(title).1
    }

    /// A client of database 16, whose single slot lies on one shard of each host.
    fn client(&self) -> Connection {
        let url = format!(
            "rediss://write:write@{}:7301/16",
            self.hosts.switch.address(0)
        );
        let certificates = TlsCertificates {
            client_tls: None,
            root_cert: fs::read(self.hosts.dir.join("chordite-ring/ca/ca.pem")).ok(),
        };
        let connect = || Client::build_with_tls(url, certificates)?.get_connection();
        self.hosts.switch.inside(3, connect).expect("a connection")
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().expect("a list").iter()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("text")
}

/// Writes values of 100 kB without a lifetime, until one is refused for lack of memory.
fn write_until_refused(client: &mut Connection) {
    let value = vec![1_u8; 100_000];
    let is_full = (0..3_000).any(|key| {
        let written = cmd("SET").arg(key).arg(&value).exec(client);
        written.is_err_and(|error| error.code() == Some("OOM"))
    });
    assert!(is_full, "no write is refused");
}

const REFUSES: &str = "ChorditeMemoryRefusesWrites";
const NEARLY_FULL: &str = "ChorditeMemoryNearlyFull";
const HOPS: &str = "Hops of a lookup";

#[test]
#[ignore = "long: Prometheus waits before an alarm fires"]
fn prometheus_scrapes_over_tls_and_raises_the_alarm_for_a_dead_host() {
    let Some(ring) = Watched::start("--set shards=1") else {
        return;
    };
    ring.wait_for("count(chordite_hosts_down == 0) == 3");
    let alarm = "ALERTS{alertname='ChorditeHostDown',alertstate='firing'}";
    assert!(ring.values(alarm).is_empty());
    ring.nodes[2].signal(Signal::KILL);
    ring.wait_for(alarm);
}

/// Regression: the panel of hops divided the RPCs of the ring's own lookups by 0.
#[test]
#[ignore = "long: needs Prometheus"]
fn the_panels_are_finite_and_show_the_hops_of_clients() {
    let Some(ring) = Watched::start("--set shards=2") else {
        return;
    };
    ring.expect_alarms(&[]);
    assert!(ring.panel(HOPS).is_empty(), "an idle ring has no hops");

    let said = ring
        .hosts
        .sh("export CHORDITE_PASSWORD=$(cat chordite-ring/password)
        for key in $(seq 100); do chordite lookup $key; done");
    let hops = said
        .lines()
        .filter_map(|it| it.strip_prefix("hops")?.split_whitespace().next());
    let hops = Vec::from_iter(hops.map(|it| it.parse::<f64>().unwrap()));
    let mean = hops.iter().sum::<f64>() / 100.0;
    assert!(hops.len() == 100 && mean > 0.0, "{said}");
    // A rate is an estimate, which becomes exact as Prometheus collects samples.
    let is_equal = deadline::slowly(secs(120), || {
        ring.panel(HOPS).pop().filter(|it| (it - mean).abs() < 0.01)
    });
    assert!(is_equal.is_some(), "{:?} is not {mean}", ring.panel(HOPS));
    ring.hosts.sh("export CHORDITE_PASSWORD=$(cat chordite-ring/password); chordite put fruit apple; chordite get fruit");
    ring.wait_for("sum(rate(chordite_request_duration_seconds_count{operation='read'}[10m])) > 0");
    ring.expect_alarms(&[]);
    for (title, values) in ring.panels() {
        assert!(!values.is_empty(), "{title} shows nothing");
    }
}

/// Regression: one full shard of four raised no alarm.
#[test]
#[ignore = "long: needs Prometheus"]
fn a_write_that_its_owner_refuses_raises_an_alarm() {
    let Some(ring) = Watched::start("--set shards=4 --set memory_max=128MiB") else {
        return;
    };
    write_until_refused(&mut ring.client());
    ring.expect_alarms(&[NEARLY_FULL, REFUSES]);
    ring.wait_for(&format!(
        "ALERTS{{alertname='{REFUSES}',alertstate='firing'}}"
    ));
    let parts = ring.panel("Memory of records, as a part of the limit");
    assert!(parts.iter().all(|it| (0.9..1.1).contains(it)), "{parts:?}");
}

#[test]
#[ignore = "long: needs Prometheus"]
fn a_write_that_only_its_replicas_have_no_room_for_raises_an_alarm() {
    let Some(ring) = Watched::start("--set shards=1 --set memory_max=16MiB") else {
        return;
    };
    let found = ring.hosts.sh("chordite lookup key --db 16 | grep '^owner'");
    let is_owner = |host: &usize| found.contains(&ring.hosts.switch.address(*host));
    let owner = (0..3).find(is_owner).expect(&found);
    let address = ring.hosts.switch.address(owner);
    let raise = format!("sed -i s/16MiB/1GiB/ chordite-ring/{address}/node.ini; chordite reload");
    ring.hosts.run(owner, &ring.hosts.dir, &raise);
    write_until_refused(&mut ring.client());
    let alarms = ring.alarms();
    assert!(
        alarms.contains(REFUSES) && alarms.contains(NEARLY_FULL),
        "{alarms:?}"
    );
    ring.wait_for(&format!(
        "chordite_store_refused_full_total{{instance='{address}:7801'}} == 0"
    ));
}

#[test]
#[ignore = "long: needs Prometheus"]
fn a_cache_raises_an_alarm_only_when_it_has_nothing_left_to_evict() {
    let flags = "--cache --set eviction=volatile-lru --set shards=1 --set memory_max=32MiB";
    let Some(ring) = Watched::start(flags) else {
        return;
    };
    let mut client = ring.client();
    // The length of such a value is unknown until the script has run, so the store refuses it at first.
    let script =
        "redis.call('setrange', KEYS[1], ARGV[1], 'x'); redis.call('expire', KEYS[1], 3600)";
    for (key, bytes) in (0..400).map(|key| (key, if key < 390 { 100_000 } else { 5_000_000 })) {
        let mut write = cmd("EVAL");
        write
            .arg(script)
            .arg(1)
            .arg(format!("brief:{key}"))
            .arg(bytes);
        assert_eq!(write.exec(&mut client), Ok(()));
    }
    ring.wait_for("chordite_store_refused_full_total > 0");
    ring.expect_alarms(&[]);
    write_until_refused(&mut client);
    assert!(ring.alarms().contains(REFUSES));
}
