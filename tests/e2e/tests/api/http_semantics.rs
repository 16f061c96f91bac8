//! `/kv/KEY` as RFC 9110 and browsers expect it: conditions, unusual values and slow clients.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http::{self, Reply};
use harness::serve::Serve;

/// Headers, and the statuses of a read, of a write, and of a write to an absent key. NOW is the tag
/// of the value, and OLD an earlier one.
const CONDITIONS: &[(&str, [u16; 3])] = &[
    ("If-Match: *", [200, 200, 412]),
    ("If-Match: NOW", [200, 200, 412]),
    ("If-Match: OLD", [412, 412, 412]),
    ("If-Match: OLD, \"a,b\" ,, NOW", [200, 200, 412]),
    ("If-Match: OLD\r\nIf-Match: NOW", [200, 200, 412]),
    ("If-Match: OLD, W/NOW", [412, 412, 412]),
    ("If-Match: bare", [412, 400, 400]),
    ("If-None-Match: *", [304, 412, 200]),
    ("If-None-Match: W/NOW", [304, 412, 200]),
    ("If-None-Match: OLD, NOW", [304, 412, 200]),
    ("If-None-Match: OLD, \"*\"", [200, 200, 200]),
    ("If-None-Match: bare", [200, 400, 400]),
    ("If-Match: *\r\nIf-None-Match: OLD", [200, 200, 412]),
    ("If-Match: NOW\r\nIf-None-Match: NOW", [304, 412, 412]),
    ("If-Match: OLD\r\nIf-None-Match: NOW", [412, 412, 412]),
];

#[test]
fn all_methods_check_their_conditions() {
    let node = RingBuilder::new(1).single();
    let ask = |method: &str, headers: &str, body: &str| {
        send(node.plan.admin(), &format!("{method} /kv/a"), headers, body)
    };
    let put = || {
        let head = ask("PUT", "", "before").head;
        let tag = head.lines().find_map(|line| line.strip_prefix("etag: "));
        tag.expect("a tag").to_owned()
    };
    let old = put();
    for &(headers, [read, write, create]) in CONDITIONS {
        let unless_bad = |status| if write == 400 { 400 } else { status };
        for (method, body, if_present, if_absent) in [
            ("GET", "", read, 404),
            ("HEAD", "", read, 404),
            ("PUT", "after", write, create),
            ("POST", "after", unless_bad(412), create),
            ("DELETE", "", write, unless_bad(404)),
        ] {
            let sent = headers.replace("NOW", &put()).replace("OLD", &old) + "\r\n";
            for wanted in [if_present, if_absent] {
                let before = ask("GET", "", "").body;
                let case = format!("{method} of {before:?} with {headers}");
                assert_eq!(ask(method, &sent, body).status, wanted, "{case}");
                let changes = wanted == 200 && !matches!(method, "GET" | "HEAD");
                assert_eq!(ask("GET", "", "").body != before, changes, "{case}");
                ask("DELETE", "", "");
            }
        }
    }
}

#[test]
fn a_write_can_keep_the_lifetime() {
    let node = RingBuilder::new(1).single();
    let ask = |request, body| send(node.plan.admin(), request, "", body);
    let mut client = crate::redis::connect(node.plan.resp());
    let mut end = || crate::redis::run(&mut client, "PEXPIRETIME a");
    assert_eq!(ask("PUT /kv/a?ttl=keep", "new").status, 200);
    assert_eq!(end(), "-1");
    ask("PUT /kv/a?ttl=1h", "before");
    let before = end();
    let said = ask("PUT /kv/a?ttl=keep", "after").body;
    assert_eq!(said, "stored 5 bytes on 1 host with the same lifetime\n");
    assert_eq!((ask("GET /kv/a", "").body, end()), ("after".into(), before));
}

#[test]
fn names_and_values_are_any_bytes_and_are_written_whole() {
    let ring = RingBuilder::new(2).dev();
    for node in &ring.nodes {
        let ask = |request, headers, body| {
            let reply = send(node.admin, request, headers, body);
            (reply.status, reply.body)
        };
        assert_eq!(ask("PUT /kv/%FF", "", "").0, 200);
        assert_eq!(ask("GET /kv/%ff", "", ""), (200, String::new()));
        assert_eq!(ask("GET /kv/%FE", "", "").0, 404);
        assert_eq!(ask("GET /lookup/%FF", "", "").0, 200);
        assert_eq!(
            ask("PUT /kv/a", "Content-Encoding: gzip\r\n", "sent").0,
            200
        );
        assert_eq!(
            ask("PUT /kv/a", "Content-Range: bytes 0-0/4\r\n", "b").0,
            400
        );
        assert_eq!(ask("GET /kv/a", "", "").1, "sent");
    }
}

#[test]
fn a_client_that_closes_its_sending_side_gets_the_answer() {
    let node = RingBuilder::new(1).single();
    for (request, status, end) in [
        (
            "PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\none",
            200,
            "deleted\n",
        ),
        (
            "PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\ntw",
            400,
            "form\n",
        ),
        ("GET /kv/a HTTP/1.1\r\nHost: localhost\r\n\r\n", 200, "one"),
    ] {
        let answer = finish(begin(&node, request));
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.ends_with(end),
            "{answer}"
        );
    }
}

pub(super) fn a_megabyte_may_arrive_at_150_kilobytes_a_second() {
    let node = RingBuilder::new(1).single();
    let mut stream = begin(
        &node,
        "PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n",
    );
    stream
        .set_read_timeout(Some(Duration::from_millis(333)))
        .expect("a socket");
    for _ in 0..20 {
        assert!(stream.peek(&mut [0]).is_err(), "{}", finish(stream));
        stream.write_all(&[1; 50_000]).expect("the node reads on");
    }
    stream.set_read_timeout(Some(secs(20))).expect("a socket");
    let answer = finish(stream);
    assert!(answer.contains("stored 1000000 bytes"), "{answer}");
}

#[test]
fn every_event_has_a_data_line() {
    let node = RingBuilder::new(1).single();
    let mut lines = BufReader::new(begin(&node, WATCH))
        .lines()
        .map_while(Result::ok);
    assert!(lines.any(|line| line == "id: absent"));
    for (request, value, wanted) in [
        ("PUT /kv/a", "", "event: value|data: "),
        ("PUT /kv/a", "a\n b", "event: value|data: a|data:  b"),
        ("DELETE /kv/a", "", "event: absent|data: "),
    ] {
        assert_eq!(send(node.plan.admin(), request, "", value).status, 200);
        let event = lines
            .by_ref()
            .take(60)
            .skip_while(|line| !line.starts_with("event"));
        let event: Vec<_> = event.take_while(|line| !line.starts_with("id")).collect();
        assert_eq!(event.join("|"), wanted);
    }
}

#[test]
fn watchers_that_have_gone_free_their_places() {
    let node = RingBuilder::new(1).single();
    let watch = || {
        let mut lines = BufReader::new(begin(&node, WATCH))
            .lines()
            .map_while(Result::ok);
        lines.any(|line| line == "id: absent").then_some(lines)
    };
    let all: Vec<_> = std::iter::from_fn(watch).take(33).collect();
    assert_eq!(all.len(), 32);
    node.wait_log(&["refusing an HTTP watcher", "admin_address"]);
    drop(all);
    drop(deadline::until("a place is free", secs(20), watch));
}

fn send(server: SocketAddr, request: &str, headers: &str, body: &str) -> Reply {
    let rest = format!("{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    http::send(server, request, &rest)
}

fn begin(node: &Serve, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.plan.admin()).expect("a connection");
    stream.set_read_timeout(Some(secs(20))).expect("a socket");
    stream.write_all(request.as_bytes()).expect("it is open");
    stream
}

/// Closes the sending side and reads the answer.
fn finish(mut stream: TcpStream) -> String {
    stream.shutdown(Shutdown::Write).expect("it is open");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

const WATCH: &str = "GET /kv/a/watch HTTP/1.0\r\n\r\n";
