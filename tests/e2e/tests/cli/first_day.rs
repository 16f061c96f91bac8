//! The first day of an operator and a developer: nodes that share one configuration form a ring,
//! and a node never answers "absent" when it cannot know.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::serve::{Plan, Serve};
use harness::test_slots::Permit;
use harness::{binaries, http, ports};
use rustix::process::Signal;

use crate::expect::expect;

#[test]
fn nodes_with_one_list_of_bootstrappers_form_a_ring_in_any_order() {
    // A start takes seconds of processor time, and has to end within the ten of the manual.
    let _permit = Permit::take(12);
    let ring = RingBuilder::without_init(3).set(&["data_dir = data"]);
    let plans: [_; 3] = ring.plans(&Authority::create("same"));
    let admin = plans[1].admin().to_string();
    for (round, order) in [[0, 1, 2], [2, 1, 0], [1, 2, 0]].into_iter().enumerate() {
        let nodes = order.map(|index| plans[index].clone().start());
        deadline::until("all three are one ring", secs(10), || {
            // A check of the ring is costly, so it waits until all nodes are ready.
            (nodes.iter().all(is_ready) && nodes.iter().all(sees_ring_of_three)).then_some(())
        });
        if round == 0 {
            expect(
                &run(&["put", "fruit", "apple", "-a", &admin]),
                0,
                &["stored 5 bytes on "],
            );
        }
        expect(&run(&["get", "fruit", "-a", &admin]), 0, &["apple"]);
        // Kill the whole ring at once.
        nodes.iter().for_each(|it| it.process.signal(Signal::KILL));
        for node in nodes {
            node.end(Signal::KILL);
        }
    }
    let log = fs::read_to_string(plans[0].log_path()).expect("a log");
    assert!(log.contains("a new neighbour in the ring: "), "{log}");
}

/// A folder that was copied for another node still has the name of the first node, which then gets
/// all answers.
#[test]
fn a_node_with_the_name_of_another_one_says_so() {
    let _permit = Permit::take(3);
    let authority = Authority::create("copy");
    let first = Plan::local("copy");
    let mut second = Plan::local("copy");
    second.bootstrapper = vec![first.name().to_string()];
    let mut copy = Plan::local("copy");
    copy.bootstrapper = vec![first.name().to_string()];
    copy.settings.push("segment_bytes = 2MiB".into());
    let name = second.name();
    for plan in [&first, &second] {
        plan.write(&authority);
    }
    copy.write_with(&authority.issue(&Subject::node("copy", &name)));
    let ini = copy.ini().replace(
        &format!("advertise = {}", copy.name()),
        &format!("advertise = {name}"),
    );
    fs::write(copy.ini_path(), ini).expect("a file");
    let mut first = first.start();
    first.wait_ready();
    let mut second = second.start();
    second.wait_ready();
    let copy = copy.start();
    copy.wait_log(&["another node has this name", name.as_str()]);

    // `doctor` also tells before the start whether a configuration fits the ring.
    let ini = second.plan.ini_path().display().to_string();
    let doctor = run(&["doctor", "-c", &ini]);
    let answers = format!("{} answers and belongs to this ring", first.plan.name());
    assert!(doctor.stdout.contains(&answers), "{}", doctor.stdout);
}

#[test]
fn a_local_ring_that_runs_is_not_overwritten() {
    let ring = RingBuilder::new(1).dev();
    let ini = ring.dir.join("node-0/node.ini");
    let before = fs::read(&ini).expect("a file");
    let dir = ring.dir.display().to_string();
    let free = [
        "--api-port=0",
        "--p2p-port=0",
        "--admin-port=0",
        "--resp-port=0",
        "--cluster-port=0",
    ];
    let again = run(&[&["dev", "--nodes", "1", "--dir", &dir][..], &free].concat());
    expect(&again, 3, &["the ring in this folder is running"]);
    assert_eq!(fs::read(&ini).expect("a file"), before);
    let port = ring.nodes[0].api.port().to_string();
    let same = run(&["dev", "--nodes", "1", "--api-port", &port]);
    expect(
        &same,
        5,
        &[&format!("port {port} is taken by chordite (process ")],
    );
}

#[test]
fn any_port_of_a_node_leads_to_the_right_one() {
    let ring = RingBuilder::new(1).dev();
    let node = &ring.nodes[0];
    let (api, admin, p2p) = (
        node.api.to_string(),
        node.admin.to_string(),
        node.p2p.as_str(),
    );
    let client = ring.dir.join("client").display().to_string();
    expect(
        &run(&["put", "fruit", "apple", "--node", &api]),
        0,
        &["stored 5 bytes on 1 host until deleted"],
    );
    expect(
        &run(&["get", "fruit", "--node", &admin, "--identity", &client]),
        0,
        &["apple"],
    );
    expect(&run(&["status", "--node", &api]), 0, &[p2p]);
    expect(&run(&["get", "fruit", "--node", p2p]), 0, &["apple"]);
}

/// The systemd journal adds its own time and reads a priority from each line.
#[test]
fn lines_for_the_journal_have_a_priority_and_no_time() {
    let _permit = Permit::take(1);
    let mut plan = Plan::local("journal");
    plan.has_log_file = false;
    plan.write(&Authority::create("journal"));
    let stream = "JOURNAL_STREAM=$(stat -L -c %d:%i /proc/self/fd/2) exec \"$@\"";
    let mut node = plan.start_under(Path::new("/bin/sh"), &["-c", stream, "sh"]);
    node.wait_ready();
    let log = node.process.stderr();
    let is_told = |level: &str| log.lines().any(|line| line.starts_with(level));
    assert!(is_told("<4> WARN") && is_told("<6> INFO"), "{log}");
}

fn is_ready(node: &Serve) -> bool {
    http::get(node.plan.admin(), "/readyz", secs(1)).is_ok_and(|reply| reply.status == 200)
}

fn sees_ring_of_three(node: &Serve) -> bool {
    let check = node.handle().command(&["ring", "--check"]);
    check.code == Some(0) && check.stdout.starts_with("3 hosts with 96 virtual nodes")
}

#[test]
fn a_node_in_no_ring_says_that_it_cannot_tell() {
    let _permit = Permit::take(1);
    let mut plan = Plan::local("lonely");
    // No node listens there, so this one keeps asking.
    let absent = format!("127.0.0.1:{}", ports::reserve(1));
    plan.bootstrapper = vec![absent.clone()];
    plan.write(&Authority::create("lonely"));
    let node = plan.start();
    node.wait_log(&["waiting for a ring to join", &absent]);
    let admin = node.plan.admin().to_string();
    let asked = |args: &[&str]| run(&[args, &["-a", &admin]].concat());
    expect(&asked(&["get", "fruit"]), 5, &["cannot answer"]);
    expect(&asked(&["put", "fruit", "apple"]), 5, &["cannot answer"]);
    expect(&asked(&["del", "fruit"]), 5, &["cannot answer"]);
    expect(&asked(&["ring", "--check"]), 5, &["in no ring"]);
    let reply = http::get(node.plan.admin(), "/kv/fruit", secs(10)).expect("an answer");
    assert_eq!(reply.status, 503, "{}", reply.body);
}

#[test]
fn a_client_that_watches_a_key_gets_each_new_value() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin();
    let send = |head: &str, body: &str| {
        let length = body.len();
        let request = format!("{head} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
        let reply = http::ask(admin, &request, secs(10)).expect("an answer");
        assert_eq!(reply.status, 200, "{reply:?}");
    };
    let mut watcher = TcpStream::connect(admin).expect("a connection");
    watcher
        .set_read_timeout(Some(secs(10)))
        .expect("a time limit");
    let request = format!("GET /kv/fruit/watch HTTP/1.1\r\nHost: {admin}\r\n\r\n");
    watcher.write_all(request.as_bytes()).expect("it is sent");
    let mut lines = BufReader::new(watcher).lines();
    let mut wait_for = |text: &str| {
        let mut lines = lines.by_ref().map(|line| line.expect("the stream goes on"));
        assert!(lines.any(|line| line.contains(text)), "{text}");
    };
    wait_for("event: absent");
    send("PUT /kv/fruit", "apple");
    wait_for("data: apple");
    send("PUT /kv/fruit", "\0\r");
    wait_for("data: 000d");
    send("DELETE /kv/fruit", "");
    wait_for("event: absent");
}

#[test]
fn values_over_http_may_be_any_bytes() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin();
    let ask = |head: &str, body: &str| {
        let length = body.len();
        let head = format!("{head} HTTP/1.0\r\nHost: {admin}\r\nContent-Length: {length}");
        let reply = http::ask(admin, &format!("{head}\r\n\r\n{body}"), secs(10));
        let reply = reply.expect("an answer");
        (reply.status, reply.body, reply.head)
    };
    let (status, said, _) = ask("PUT /kv/a/b%20c?ttl=1h", "\0\r\n\r\n");
    assert_eq!(status, 200, "{said}");
    assert!(
        said.starts_with("stored 5 bytes on 1 host until 20"),
        "{said}"
    );
    let (status, value, head) = ask("GET /kv/a/b%20c", "");
    assert_eq!((status, &*value), (200, "\0\r\n\r\n"));
    assert!(head.contains("chordite-expires: 20"), "{head}");
    assert_eq!(
        node.client()
            .read(&harness::dht::key("a/b c"))
            .map(|it| it.len()),
        Some(5)
    );
    assert_eq!(ask("DELETE /kv/a/b%20c", "").0, 200);
    for (head, body, status) in [
        ("GET /kv/a/b%20c", "", 404),
        ("DELETE /kv/a/b%20c", "", 404),
        ("PUT /kv/a?ttl=0", "x", 400),
        ("PUT /kv/a?ttl=soon", "x", 400),
        ("PUT /kv/a", &"x".repeat(1_048_577), 413),
        ("POST /kv/a", "x", 200),
        ("POST /kv/a", "x", 412),
        ("PUT /kv/a", &"x".repeat(1_048_576), 200),
        ("PATCH /kv/a", "x", 405),
    ] {
        assert_eq!(
            ask(head, body).0,
            status,
            "{head} with {} bytes",
            body.len()
        );
    }
}

#[test]
fn a_value_is_changed_over_http_only_if_it_is_the_expected_one() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin();
    let ask = |method: &str, condition: &str, body: &str| {
        let length = body.len();
        let head = format!("{method} /kv/a HTTP/1.0\r\nHost: {admin}\r\nContent-Length: {length}");
        let reply = http::ask(admin, &format!("{head}\r\n{condition}\r\n{body}"), secs(10));
        let reply = reply.expect("an answer");
        let mut lines = reply.head.lines();
        let tag = lines
            .find_map(|line| line.strip_prefix("etag: "))
            .unwrap_or_default();
        (reply.status, tag.to_owned(), reply.body)
    };
    assert_eq!(ask("PUT", "If-Match: *\r\n", "x").0, 412);
    let (status, first, _) = ask("PUT", "If-None-Match: *\r\n", "one");
    assert_eq!(status, 200);
    assert_eq!(ask("PUT", "If-None-Match: *\r\n", "x").0, 412);
    let if_first = format!("If-Match: {first}\r\n");
    let (status, second, _) = ask("PUT", &if_first, "two");
    assert!(status == 200 && second != first);
    let (status, _, said) = ask("PUT", &if_first, "x");
    assert_eq!(
        (status, said),
        (412, format!("the key has a value with ETag {second}\n"))
    );
    assert_eq!(ask("GET", "", ""), (200, second.clone(), "two".into()));
    assert_eq!(ask("HEAD", "", ""), (200, second.clone(), String::new()));
    assert_eq!(
        ask("GET", &format!("If-None-Match: {second}\r\n"), "").0,
        304
    );
    assert_eq!(ask("DELETE", &if_first, "").0, 412);
    assert_eq!(ask("DELETE", &format!("If-Match: {second}\r\n"), "").0, 200);
    assert_eq!(ask("GET", "", "").0, 404);
}

/// Every metric exists that the operator's guide, the alarms or the dashboard names.
#[test]
fn documents_and_alarms_name_metrics_that_exist() {
    let node = RingBuilder::new(1).single();
    let page = node.handle().page("/metrics");
    assert!(
        page.head.contains("text/plain; version=0.0.4"),
        "{}",
        page.head
    );
    let there: Vec<&str> = page
        .body
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    let there: Vec<&str> = there.iter().filter_map(|it| it.split('{').next()).collect();
    let files = [
        "docs/OPERATING.md",
        "docs/REFERENCE.md",
        "deploy/prometheus-rules.yml",
        "deploy/grafana-dashboard.json",
    ];
    let read = |file| fs::read_to_string(binaries::workspace_dir().join(file)).expect(file);
    let all = files.map(read).concat();
    let words = all.split(|it: char| !(it.is_ascii_alphanumeric() || it == '_'));
    let named: Vec<&str> = words
        .filter(|word| {
            word.strip_prefix("chordite_")
                .is_some_and(|it| !it.is_empty())
        })
        .collect();
    assert!(named.len() > 60, "{named:?}");
    for name in named {
        assert!(
            there.contains(&name),
            "{name} is not in the metrics:\n{}",
            page.body
        );
    }
}

fn run(args: &[&str]) -> Finished {
    Process::finish(&binaries::chordite(), args, secs(20))
}
