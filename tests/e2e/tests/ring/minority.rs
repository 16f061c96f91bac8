//! All that a host without a majority can be asked. It refuses each request, or ends the stream, unless the answer is
//! about itself. The tables are compared with `COMMAND` and `/openapi.json`, so they leave nothing out.

mod simulated;

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use harness::builder::RingBuilder;
use harness::deadline::{self, Limit, secs};
use harness::dht;
use harness::hosts::Hosts;
use harness::http;
use harness::partitions::Partitions;
use harness::resp::{Client, Reply};
use proto::key::Key;
use proto::message::{Answer, FailureCode, Lookup, LookupMode, Message, Request};

/// Regression: the host named itself the owner of every key, kept the old value for its watchers, called keys absent
/// in the DHT API, and passed `ring --check`.
#[test]
fn a_host_that_is_cut_off_answers_only_about_itself() {
    let (hosts, partitions) = ring(3, &[]);
    let plan = &hosts.plans[0];
    hosts.command(0, &["put", "fruit", "apple"]);
    let mut watcher = watch(plan.admin(), "");
    assert!(watcher.any(|it| it == "data: apple"));
    let subscribers = [
        (plan.resp(), "SUBSCRIBE news"),
        (plan.resp(), "PSUBSCRIBE *"),
        (plan.resp(), "SUBSCRIBE +switch-master"),
        (plan.cluster(), "SSUBSCRIBE news"),
    ];
    let subscribers = subscribers.map(|(address, command)| {
        let (client, reply) = send(address, command);
        assert!(matches!(reply, Reply::List(_)), "{command}: {reply:?}");
        client
    });

    cut(&hosts, &partitions, 1);
    let limit = Limit::new(secs(60));
    watcher.for_each(|_| limit.check("the stream of the watcher ends"));
    subscribers.into_iter().for_each(|it| drop(it.rest()));
    hosts.wait_page(0, "/metrics", 200, "chordite_slots_in_doubt 16384");
    hosts.wait_page(0, "/readyz?serving", 503, "no majority");
    // A browser that comes back would give up at an error.
    let resumed = Vec::from_iter(watch(plan.admin(), "Last-Event-ID: absent\r\n").take(20));
    assert!(
        resumed[0].contains("200") && resumed.last().unwrap().is_empty(),
        "{resumed:?}"
    );
    assert!(!resumed.iter().any(|it| it.starts_with([':', 'e'])));

    ask_redis(&hosts);
    ask_pages(&hosts);
    ask_native(&hosts);
    for request in [dht::get(&dht::key("fruit")), dht::put(&[1; 32], b"pear")] {
        let mut client = dht::Client::connect(plan.api());
        client.send(&request);
        client.expect_closed();
    }
    run_commands(&hosts);

    partitions.mend();
    hosts.wait_in_sync();
    assert_eq!(hosts.command(0, &["get", "fruit"]).trim(), "apple");
    hosts.command(0, &["lookup", "fruit"]);
    assert!(watch(plan.admin(), "").any(|it| it == "data: apple"));
}

/// Two hosts of five keep their clients, because they are the majority of some groups.
#[test]
#[ignore = "long: five hosts"]
fn two_hosts_of_five_name_no_owners_and_watch_only_the_keys_that_they_serve() {
    let (hosts, partitions) = ring(5, &["routing=kademlia"]);
    cut(&hosts, &partitions, 2);
    for host in 0..5 {
        let down = if host < 2 { 3 } else { 2 };
        hosts.wait_page(
            host,
            "/metrics",
            200,
            &format!("\nchordite_hosts_down {down}"),
        );
        hosts.wait_page(host, "/readyz?in-sync", 503, "in doubt");
    }
    let mut seen = BTreeSet::new();
    for key in 0..40 {
        let status = |host, path: String| hosts.page(host, &path).unwrap().status;
        for query in ["", "?trace=1", "?closest=1"] {
            let statuses = [0, 4].map(|host| status(host, format!("/lookup/{key}{query}")));
            assert_eq!(statuses, [503, 200], "{key}{query}");
        }
        let read = status(0, format!("/kv/{key}"));
        let head = http::send(
            hosts.plans[0].admin(),
            &format!("HEAD /kv/{key}/watch"),
            "\r\n",
        );
        let mut client = dht::Client::connect(hosts.plans[0].api());
        let is_answered = client
            .try_read(&dht::key(&key.to_string()), secs(60))
            .is_ok();
        seen.insert((read, head.status, is_answered));
    }
    assert_eq!(Vec::from_iter(seen), [(404, 200, true), (503, 503, false)]);
}

#[test]
#[ignore = "long: the other mode"]
fn a_host_that_needs_no_majority_goes_on_alone() {
    let (hosts, partitions) = ring(3, &["minority=serve"]);
    let mut watcher = watch(hosts.plans[0].admin(), "");
    assert!(watcher.any(|it| it == "id: absent"));
    cut(&hosts, &partitions, 1);
    hosts.wait_page(0, "/metrics", 200, "\nchordite_hosts_down 2");
    deadline::until("a write succeeds", secs(60), || {
        (hosts.attempt(0, &["put", "fruit", "pear"]).code == Some(0)).then_some(())
    });
    assert!(watcher.any(|it| it == "data: pear"));
    hosts.command(0, &["lookup", "fruit"]);
    hosts.command(0, &["ring", "--check"]);
}

fn ask_redis(hosts: &Hosts) {
    let (plain, cluster) = (hosts.plans[0].resp(), hosts.plans[0].cluster());
    let shown = |address, command: &str| match send(address, command).1 {
        Reply::Error(error) => error,
        other => format!("{other:?}"),
    };
    for (command, wanted) in OWN_COMMANDS {
        let said = shown(cluster, command);
        assert!(said.contains(wanted), "{command}: {said}");
    }
    for command in REFUSED_COMMANDS {
        let said = shown(plain, command);
        assert!(said.starts_with("NOREPLICAS"), "{command}: {said}");
    }
    let each = shown(plain, "MGET fruit absent");
    assert_eq!(each.matches("Error(\"NOREPLICAS").count(), 2, "{each}");
    let Reply::List(all) = send(cluster, "COMMAND").1 else {
        panic!("COMMAND lists all commands");
    };
    assert!(all.len() > 100);
    for description in all {
        let Reply::List(fields) = description else {
            panic!("{description:?}");
        };
        let [Reply::Text(name), Reply::Integer(arity), ..] = &fields[..] else {
            panic!("{fields:?}");
        };
        let is_meant = |row: &(&str, _)| row.0.split(' ').next() == Some(&name.to_uppercase());
        if !OWN_COMMANDS.iter().any(is_meant) {
            let command = name.clone() + &" 1".repeat(arity.unsigned_abs() as usize - 1);
            let said = shown(cluster, &command);
            assert!(said.starts_with("CLUSTERDOWN"), "{command}: {said}");
        }
    }
}

fn ask_pages(hosts: &Hosts) {
    let admin = hosts.plans[0].admin();
    for (request, wanted) in PAGES {
        let reply = http::send(admin, request, "Content-Length: 0\r\n\r\n");
        assert_eq!(reply.status, *wanted, "{request}: {}", reply.body);
    }
    let described = hosts.page(0, "/openapi.json").unwrap().json();
    for path in described["paths"].as_object().unwrap().keys() {
        let start = format!(" {}", path.split('{').next().unwrap());
        // The first would end the doubt, and only `chordite dev` has the others.
        let is_spared = path == "/accept-loss" || path.starts_with("/fleet");
        assert!(
            is_spared || PAGES.iter().any(|it| it.0.contains(&start)),
            "{path}"
        );
    }
}

fn ask_native(hosts: &Hosts) {
    use LookupMode::{Cached, Iterative, Recursive, Traced};
    let (mut client, key) = (hosts.native(0), Key::from_name("fruit"));
    let target = key.position();
    let lookups =
        [Cached, Recursive, Iterative, Traced].map(|mode| Message::Lookup(Lookup { target, mode }));
    let requests = [
        Request::get(key),
        Request::put(key, 0, &b"pear"[..]),
        Request::delete(key),
    ];
    for message in lookups.into_iter().chain(requests.map(Message::Request)) {
        client.ask(&message, |answer| {
            let is_refusal = matches!(answer, Message::Answer(Answer::Failed(it)) if it.code == FailureCode::TooFewHosts);
            assert!(is_refusal, "{message:?}: {answer:?}");
        });
    }
    assert!(client.ask(&Message::Ping, |it| matches!(it, Message::Pong)));
}

fn run_commands(hosts: &Hosts) {
    let (dir, other) = (
        hosts.plans[0].dir.display().to_string(),
        hosts.plans[1].at(1),
    );
    for (command, code) in COMMANDS {
        let line = command.replace("DIR", &dir).replace("OTHER", &other);
        let said = hosts.attempt(0, &Vec::from_iter(line.split(' ')));
        assert_eq!(said.code, Some(*code), "{command}: {said:?}");
    }
}

fn ring(count: usize, settings: &[&str]) -> (Hosts, Partitions) {
    let partitions = Partitions::create();
    let builder = RingBuilder::new(count).set(&["shards=2", &partitions.setting()]);
    (builder.set(settings).start(), partitions)
}

/// Parts the hosts before `border` from the others.
fn cut(hosts: &Hosts, partitions: &Partitions, border: usize) {
    let names = Vec::from_iter(hosts.plans.iter().map(|it| it.at(1)));
    let (near, far) = names.split_at(border);
    let pairs = near
        .iter()
        .flat_map(|a| far.iter().map(move |b| (&a[..], &b[..])));
    partitions.cut(pairs.flat_map(|(a, b)| [[a, b], [b, a]]));
}

/// Sends a command over a new connection, because the node closes a plain one after a refusal.
fn send(address: SocketAddr, command: &str) -> (Client, Reply) {
    let mut client = Client::dial(address);
    let reply = client.ask(&[&Vec::from_iter(command.split(' '))]);
    (
        client,
        reply.unwrap_or_else(|error| panic!("{command}: {error}")),
    )
}

/// The lines of the stream of `fruit`.
fn watch(address: SocketAddr, headers: &str) -> impl Iterator<Item = String> + use<> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(secs(60))).unwrap();
    write!(stream, "GET /kv/fruit/watch HTTP/1.0\r\n{headers}\r\n").unwrap();
    BufReader::new(stream).lines().map(Result::unwrap)
}

/// The commands about the node or the connection, and a part of each answer. The cluster port refuses all others.
const OWN_COMMANDS: &[(&str, &str)] = &[
    ("ASKING", "OK"),
    ("AUTH secret", "without any password"),
    ("CLIENT ID", "Integer"),
    ("CLUSTER COUNTKEYSINSLOT 1", "CLUSTERDOWN"),
    ("CLUSTER INFO", "cluster_state:fail"),
    ("CLUSTER NODES", "myself,master - 0 0 1 connected\\n\")"),
    ("CLUSTER SHARDS", "List([List([Text(\"slots\"), List([])"),
    ("CLUSTER SLOTS", "List([])"),
    ("COMMAND COUNT", "Integer"),
    ("CONFIG GET save", "save"),
    ("DISCARD", "without MULTI"),
    ("ECHO here", "here"),
    ("EXEC", "without MULTI"),
    ("HELLO", "replica"),
    ("HOST:", "not of HTTP"),
    ("INFO", "role:slave"),
    ("MULTI", "OK"),
    ("PING", "PONG"),
    ("POST", "not of HTTP"),
    ("PUNSUBSCRIBE", "punsubscribe"),
    ("QUIT", "OK"),
    ("READONLY", "OK"),
    ("READWRITE", "OK"),
    ("RESET", "RESET"),
    ("ROLE", "slave"),
    ("SCRIPT EXISTS 0", "Integer(0)"),
    ("SELECT 0", "OK"),
    ("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "Nil"),
    ("SENTINEL MASTER mymaster", "o_down"),
    ("SENTINEL MASTERS", "o_down"),
    ("SENTINEL SENTINELS mymaster", "NOREPLICAS"),
    ("SLOWLOG LEN", "Integer"),
    ("SUNSUBSCRIBE", "sunsubscribe"),
    ("TIME", "List"),
    ("UNSUBSCRIBE", "unsubscribe"),
    ("UNWATCH", "OK"),
];

/// Each kind of command that the plain port refuses.
const REFUSED_COMMANDS: &[&str] = &[
    "GET fruit",
    "GET absent",
    "SET fruit pear",
    "EXISTS fruit absent",
    "HGETALL absent",
    "WATCH fruit",
    "EVAL return(1) 0",
    "SCAN 0",
    "KEYS *",
    "DBSIZE",
    "RANDOMKEY",
    "FLUSHDB",
    "FLUSHALL",
    "WAIT 0 0",
    "PUBLISH news old",
    "SPUBLISH news old",
    "SUBSCRIBE news",
    "PSUBSCRIBE *",
    "SSUBSCRIBE news",
    "PUBSUB CHANNELS",
    "PUBSUB NUMSUB news",
    "SENTINEL SENTINELS mymaster",
];

const PAGES: &[(&str, u16)] = &[
    ("GET /kv/fruit", 503),
    ("GET /kv/absent", 503),
    ("PUT /kv/fruit", 503),
    ("POST /kv/absent", 503),
    ("DELETE /kv/fruit", 503),
    ("GET /kv/fruit/watch", 503),
    ("GET /keys", 503),
    ("GET /lookup/fruit", 503),
    ("GET /lookup/fruit?trace=1", 503),
    ("GET /backup", 503),
    ("POST /backup", 503),
    ("POST /backup?copies=0", 503),
    ("POST /restore", 503),
    ("POST /repair", 503),
    ("POST /forget?host=127.0.0.1", 503),
    ("POST /upgrade", 503),
    ("GET /readyz?serving", 503),
    ("GET /readyz?in-sync", 503),
    ("POST /leave", 409),
    ("POST /found", 409),
    ("GET /", 200),
    ("GET /livez", 200),
    ("GET /readyz", 200),
    ("GET /status", 200),
    ("GET /ring", 200),
    ("GET /metrics", 200),
    ("GET /openapi.json", 200),
    ("GET /backup?copies=0", 200),
    ("POST /log-level/info", 200),
    ("POST /reload", 200),
];

/// Commands of `chordite`, and their exit codes.
const COMMANDS: &[(&str, i32)] = &[
    ("get fruit", 5),
    ("get absent", 5),
    ("put fruit pear", 5),
    ("del fruit", 5),
    ("keys", 5),
    ("lookup fruit", 5),
    ("backup DIR/whole --retry=0", 5),
    ("backup DIR/own --partial", 0),
    ("restore DIR/own --retry=0", 5),
    ("repair", 5),
    ("forget OTHER", 5),
    ("upgrade", 5),
    ("leave", 5),
    ("ring --check", 1),
    ("ready --serving", 1),
    ("ready --in-sync", 1),
    ("ring", 0),
    ("status", 0),
    ("accept-loss --dry-run", 0),
];
