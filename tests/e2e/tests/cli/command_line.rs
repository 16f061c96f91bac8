//! The commands of `chordite` against a live ring, with their exit codes and their output.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::ring::Ring;
use harness::rounds::sweep;
use harness::serve::Plan;
use harness::{binaries, workdir};
use serde_json::Value;

use crate::expect::expect_stdout;

#[test]
fn a_ring_of_three_serves_the_live_view_metrics_and_values() {
    let ring = RingBuilder::new(3).dev();
    super::top::other_nodes_show_their_own_figures_and_a_signal_ends_the_view(&ring);
    metrics_and_health_are_served(&ring);
    put_get_and_del_over_both_apis(&ring);
}

fn put_get_and_del_over_both_apis(ring: &Ring) {
    let (api, p2p) = (ring.nodes[0].api.to_string(), ring.nodes[1].p2p.to_string());
    let client = ring.dir.join("client").display().to_string();

    expect_stdout(&run(&["put", "fruit", "apple", "-a", &api]), 0, &[]);
    let got = run(&["get", "fruit", "-a", &ring.nodes[2].api.to_string()]);
    expect_stdout(&got, 0, &["apple"]);
    expect_stdout(&run(&["get", "nothing there", "-a", &api]), 1, &[]);

    let native = ["-a", &p2p, "--identity", &client];
    expect_stdout(
        &run(&[&["get", "fruit"][..], &native].concat()),
        0,
        &["apple"],
    );
    let put = run(&[&["put", "fruit", "pear", "--ttl", "60"][..], &native].concat());
    expect_stdout(&put, 0, &["version", "host"]);
    expect_stdout(&run(&["get", "fruit", "-a", &api]), 0, &["pear"]);
    expect_stdout(&run(&[&["del", "fruit"][..], &native].concat()), 0, &[]);
    expect_stdout(&run(&[&["get", "fruit"][..], &native].concat()), 1, &[]);
    expect_stdout(&run(&[&["del", "fruit"][..], &native].concat()), 1, &[]);
    expect_stdout(&run(&["get", "fruit", "-a", &api]), 1, &[]);
    let mut redis = crate::redis::connect(ring.nodes[0].resp);
    assert_eq!(crate::redis::run(&mut redis, "SADD set x"), "1");
    let got = run(&[&["get", "set"][..], &native].concat());
    assert!(got.stderr.contains("WRONGTYPE"), "{got:?}");
}

#[test]
fn a_write_without_an_answer_may_have_been_applied() {
    // The server answers the command's probe, and ends the connection of the write.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 1024];
            let read = stream.read(&mut request).unwrap();
            if request[..read].starts_with(b"PUT") {
                return;
            }
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nalive\n").unwrap();
        }
    });
    let put = run(&["put", "k", "v", "-a", &address]);
    assert!(
        put.code == Some(5) && put.stderr.contains("the write may have been applied"),
        "{put:?}"
    );
    server.join().unwrap();
}

#[test]
fn an_empty_argument_is_a_value() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin().to_string();
    assert_eq!(run(&["put", "k", "", "-a", &admin]).code, Some(0));
    let got = run(&["get", "k", "-a", &admin]);
    assert_eq!((got.code, got.stdout.trim()), (Some(0), ""));
}

#[test]
fn keys_may_be_long_or_hexadecimal() {
    let node = RingBuilder::new(1).single();
    let api = node.plan.api().to_string();
    let long = "a key that is longer than the thirty-two bytes of the wire";
    expect_stdout(&run(&["put", long, "long", "-a", &api]), 0, &[]);
    expect_stdout(&run(&["get", long, "-a", &api]), 0, &["long"]);
    let hex = "00".repeat(31) + "ff";
    expect_stdout(&run(&["put", "--hex", &hex, "bytes", "-a", &api]), 0, &[]);
    let mut key = [0; 32];
    key[31] = 0xFF;
    assert_eq!(node.client().read(&key).as_deref(), Some(&b"bytes"[..]));
    expect_stdout(&run(&["get", "--hex", "not hex", "-a", &api]), 2, &[]);
    let text = harness::dht::key("text");
    node.client().write(&text, b"padded");
    expect_stdout(&run(&["get", "text", "-a", &api]), 0, &["padded"]);
}

#[test]
fn values_of_all_types_and_databases_are_shown() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin().to_string();
    let ask = |args: &[&str]| run(&[args, &["--db", "5", "-a", &admin]].concat());
    expect_stdout(&ask(&["put", "text", "fifth"]), 0, &[]);
    assert_eq!(run(&["get", "text", "-a", &admin]).code, Some(1));
    let mut client = crate::redis::connect(node.plan.resp());
    for (line, reply) in [
        ("SELECT 5", "OK"),
        ("KEYS *", "['text']"),
        ("HSET hash b 2 a 1", "2"),
        ("SADD set y x", "2"),
        ("ZADD ranks 10 a 1.5 b", "2"),
    ] {
        assert_eq!(crate::redis::run(&mut client, line), reply);
    }
    for (key, shown) in [
        ("text", "fifth"),
        ("hash", "'a' '1'\n'b' '2'\n"),
        ("set", "'x'\n'y'\n"),
        ("ranks", "'b' '1.5'\n'a' '10'\n"),
    ] {
        assert_eq!(ask(&["get", key]).stdout, shown.replace('\'', "\""));
    }
    let found = json(&ask(&["get", "ranks", "--json"]));
    assert!(
        found["type"] == "zset" && found["members"][1][0] == "a",
        "{found}"
    );
}

#[test]
fn the_shell_runs_what_it_is_told() {
    let node = RingBuilder::new(1).single();
    let api = node.plan.api().to_string();
    let input = workdir::create("shell-input").join("input");
    fs::write(
        &input,
        "put colour blue\nget colour\nget nothing\nput k v 60 2\nputex k 1h v\nget k\n",
    )
    .expect("a file");
    let shell = Process::start_with(&binaries::chordite(), &["shell", "-a", &api], |command| {
        command.stdin(File::open(&input).expect("it was written"));
    });
    let finished = shell.wait(secs(20));
    assert!(
        ["blue", "`putex KEY TIME VALUE`", "expires 20"]
            .iter()
            .all(|it| finished.stdout.contains(it)),
        "{}{}",
        finished.stdout,
        finished.stderr
    );
}

#[test]
fn status_ring_and_lookup_tell_what_they_know() {
    let nodes = sweep(3, 5);
    let ring = RingBuilder::new(nodes).set(&["virtual_nodes=1"]).dev();
    let admin = ring.nodes[1].admin.to_string();
    let asked = |args: &[&str]| run(&[args, &["-a", &admin]].concat());

    expect_stdout(&asked(&["status"]), 0, &[ring.nodes[1].p2p.as_str()]);
    assert_eq!(json(&asked(&["status", "--json"]))["schema"], 1);
    let names: Vec<&str> = ring.nodes.iter().map(|node| node.p2p.as_str()).collect();
    expect_stdout(&asked(&["ring"]), 0, &names);
    let shown = deadline::slowly(secs(20), || {
        let members = json(&asked(&["ring", "--json"]))["members"].take();
        let table = asked(&["ring"]).stdout;
        let hosts = members.as_array()?.iter().map(|member| &member["host"]);
        let slots = hosts.clone().map(|host| host["slots_served"].as_u64());
        let is_shown = |(host, line): (&Value, &str)| {
            let slots = host["slots_served"].to_string();
            line.contains("ready") && line.split_whitespace().any(|word| word == slots)
        };
        let are_shown = hosts.zip(table.lines().skip(1)).all(is_shown);
        (are_shown && slots.sum::<Option<u64>>() == Some(16_384)).then_some(())
    });
    shown.expect("the table shows the slots of all hosts");
    expect_stdout(
        &asked(&["ring", "--dot"]),
        0,
        &[&["digraph"][..], &names].concat(),
    );
    expect_stdout(&asked(&["ring", "--check"]), 0, &[]);
    assert_eq!(
        json(&asked(&["ring", "--json"]))["members"]
            .as_array()
            .map(Vec::len),
        Some(nodes)
    );

    let key = harness::dht::key("where");
    let owner = ring.nodes[ring.owner(&ring.all(), &key)].p2p.to_string();
    expect_stdout(&asked(&["lookup", "where"]), 0, &[&owner]);
    expect_stdout(&asked(&["lookup", "where", "--trace"]), 0, &[&owner]);
    let traced = json(&asked(&["lookup", "where", "--trace", "--json"]));
    assert_eq!(traced["owner"]["node"].as_str(), Some(owner.as_str()));
    let last = traced["path"].as_array().and_then(|path| path.last());
    assert_eq!(
        last.and_then(|hop| hop["node"].as_str()),
        Some(owner.as_str()),
        "{traced}"
    );
}

#[test]
fn a_ring_with_a_paused_node_is_not_clean() {
    let ring = RingBuilder::without_init(3)
        .set(&["stabilize_interval=1s"])
        .dev();
    // In the first moments of silence, the other nodes still count on the paused node.
    ring.pause(2);
    let admin = ring.nodes[0].admin.to_string();
    let check = run(&["ring", "--check", "-a", &admin]);
    let members = json(&run(&["ring", "--json", "-a", &admin]));
    let still_three =
        members["members"].as_array().map(Vec::len) == Some(3 * usize::from(ring.places));
    assert!(check.code != Some(0) || !still_three, "{}", check.stdout);
    ring.signal(2, rustix::process::Signal::CONT);
}

fn metrics_and_health_are_served(ring: &Ring) {
    let admin = ring.nodes[0].admin;
    let get = |path: &str| harness::http::get(admin, path, secs(5)).expect("an answer");
    assert_eq!(get("/livez").status, 200);
    let ready = get("/readyz?verbose");
    assert_eq!((ready.status, ready.body.is_empty()), (200, false));
    let metrics = get("/metrics");
    assert!(metrics.body.contains("# TYPE"), "{}", metrics.body);
    let named = |line: &str| line.starts_with('#') || line.starts_with("chordite_");
    assert!(
        metrics
            .body
            .lines()
            .all(|line| line.is_empty() || named(line)),
        "{}",
        metrics.body
    );
    assert_eq!(get("/no/such/page").status, 404);
    assert_eq!(get("/lookup/not-hex?hex=1").status, 400);
}

#[test]
fn what_cannot_be_reached_exits_with_5() {
    let nobody = format!("127.0.0.1:{}", harness::ports::reserve(1));
    for command in [
        &["get", "key"][..],
        &["put", "key", "value"],
        &["status"],
        &["ring"],
    ] {
        let finished = run(&[command, &["-a", &nobody]].concat());
        expect_stdout(&finished, 5, &[]);
        let lines = finished.stderr.trim_end().lines().count();
        assert_eq!(lines, 1, "{command:?}: {}", finished.stderr);
        assert!(
            finished.stderr.contains(&nobody),
            "{command:?}: {}",
            finished.stderr
        );
    }
}

#[test]
fn wrong_identities_exit_with_4() {
    let node = RingBuilder::new(1).single();
    let p2p = node.plan.name().to_string();
    let empty = workdir::create("no-identity").display().to_string();
    let finished = run(&["get", "key", "-a", &p2p, "--identity", &empty]);
    expect_stdout(&finished, 4, &[]);
    assert_eq!(
        finished.stderr.trim_end().lines().count(),
        1,
        "{}",
        finished.stderr
    );
}

#[test]
fn the_authority_makes_a_ring_from_nothing() {
    let dir = workdir::create("authority");
    let path = |name: &str| dir.join(name).display().to_string();
    expect_stdout(&run(&["ca", "init", &path("ca")]), 0, &[]);
    expect_stdout(&run(&["ca", "init", &path("ca")]), 2, &[]);
    let plan = Plan {
        dir: dir.join("node"),
        ..Plan::local("made")
    };
    let name = plan.name().to_string();
    let issue = ["ca", "issue", &path("ca"), "--ring", "made", "--out"];
    let (node, client) = (path("node"), path("client"));
    expect_stdout(
        &run(&[&issue[..], &[&node, "--advertise", &name]].concat()),
        0,
        &[],
    );
    let role = ["--advertise", "localhost:1", "--role", "client"];
    expect_stdout(&run(&[&issue[..], &[&client], &role].concat()), 0, &[]);
    fs::write(plan.ini_path(), plan.ini()).expect("the work folder is writable");
    for file in ["ca/ca-key.pem", "node/key.pem", "client/key.pem"] {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = fs::metadata(dir.join(file))
            .expect("it was made")
            .permissions()
            .mode();
        assert_eq!(mode & 0o077, 0, "{file} is for its owner only");
    }
    let mut node = plan.start();
    node.wait_ready();
    let native = ["-a", &name, "--identity", &client];
    expect_stdout(
        &run(&[&["put", "made", "here"][..], &native].concat()),
        0,
        &[],
    );
    expect_stdout(
        &run(&[&["get", "made"][..], &native].concat()),
        0,
        &["here"],
    );
}

#[test]
fn doctor_completions_man_and_help() {
    let node = RingBuilder::new(1).single();
    let ini = node.plan.ini_path().display().to_string();
    let doctor = run(&["doctor", "-c", &ini]);
    assert!(!doctor.stdout.is_empty(), "{}", doctor.stderr);
    assert!(
        matches!(doctor.code, Some(0..=5)),
        "{:?}: {}",
        doctor.code,
        doctor.stdout
    );
    for shell in ["bash", "zsh", "fish"] {
        expect_stdout(&run(&["completions", shell]), 0, &["chordite"]);
    }
    expect_stdout(&run(&["man"]), 0, &[".TH"]);
    expect_stdout(&run(&["--version"]), 0, &["chordite"]);
    let help = run(&["--help"]);
    let commands = [
        "serve", "dev", "ca", "get", "put", "del", "shell", "status", "ring", "lookup",
    ];
    expect_stdout(&help, 0, &commands);
    expect_stdout(
        &run(&["serve", "--help-config"]),
        0,
        &["stabilize_interval", "api_address"],
    );
    assert_eq!(run(&[]).code, Some(2), "no command is a usage error");
    assert_eq!(run(&["no-such-command"]).code, Some(2));
    assert!(Path::new(&ini).exists(), "doctor changes nothing");
}

fn run(args: &[&str]) -> Finished {
    Process::finish(&binaries::chordite(), args, secs(30))
}

fn json(finished: &Finished) -> Value {
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
    serde_json::from_str(&finished.stdout).expect("JSON")
}
