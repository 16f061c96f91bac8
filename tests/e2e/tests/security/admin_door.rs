//! Access to the admin server: silent connections do not lock out an operator, requests for foreign
//! host names are refused, and each client address has its limits.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Instant;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http::{self, Reply};

use super::links_refused;

/// Each case waits for a deadline of its own node, so they run at the same time.
#[test]
fn silent_clients_keep_no_others_out_and_are_closed_at_their_deadlines() {
    thread::scope(|scope| {
        scope.spawn(silent_admin_connections_make_room_for_an_operator);
        scope.spawn(an_upload_that_stops_loses_the_time_it_has_earned);
        scope.spawn(links_refused::a_refused_peer_does_not_hold_up_others);
    });
}

fn silent_admin_connections_make_room_for_an_operator() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin();
    let connect = |number: usize| {
        let mut stream = TcpStream::connect(admin).expect("the kernel accepts the connection");
        if number.is_multiple_of(2) {
            stream.write_all(b"GET /readyz HT").expect("it is open");
        }
        stream
    };
    let mut silent: Vec<TcpStream> = (0..SILENT).map(connect).collect();
    let reply = http::get(admin, "/readyz", secs(5)).expect("an answer in time");
    assert_eq!(reply.status, 200, "{}", reply.body);
    let open = fs::read_dir(format!("/proc/{}/fd", node.process.pid()));
    let open = open.expect("the node lives").count();
    assert!(open < SILENT / 2, "{open} descriptors are open");
    // The silent connections that are still open are closed at their deadline.
    for stream in &mut silent {
        stream.set_read_timeout(Some(secs(10))).expect("a socket");
        let end = stream.read_to_end(&mut Vec::new());
        let is_silent = end.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
        assert!(!is_silent, "a silent connection is still open");
    }
}

#[test]
fn a_pool_keeps_half_of_the_admin_connections_and_is_told_to_close_the_others() {
    let node = RingBuilder::new(1).single();
    let admin = node.plan.admin();
    let is_kept = |stream: &mut TcpStream| {
        let sent = format!("GET /livez HTTP/1.1\r\nHost: {admin}\r\n\r\n");
        stream.write_all(sent.as_bytes()).expect("it is open");
        stream.set_read_timeout(Some(secs(20))).expect("a socket");
        let mut answer = [0; 512];
        let read = harness::socket::read(stream, &mut answer).expect("an answer");
        let answer = String::from_utf8_lossy(&answer[..read]);
        assert!(answer.ends_with("\r\n\r\nok\n"), "{answer}");
        !answer.contains("\r\nconnection: close\r\n")
    };
    let pool = (0..2 * CONNECTIONS_MAX).filter_map(|_| {
        let mut stream = TcpStream::connect(admin).expect("a place");
        is_kept(&mut stream).then_some(stream)
    });
    let mut kept = Vec::from_iter(pool);
    assert_eq!(kept.len(), CONNECTIONS_MAX / 2);
    let reply = http::get(admin, "/readyz", secs(20)).expect("an operator has a place");
    assert_eq!(reply.status, 200);
    assert!(kept.iter_mut().all(is_kept));
    node.wait_log(&["connect anew", "should use http_address"]);
}

#[test]
fn an_admin_request_by_a_strange_name_is_refused() {
    let node = RingBuilder::new(1)
        .set(&["admin_hosts = node1.example.org, dht.example.org"])
        .single();
    let admin = node.plan.admin();
    let machine = fs::read_to_string("/proc/sys/kernel/hostname").expect("a name");
    for host in [
        "localhost",
        "localhost:80",
        "127.0.0.1:1",
        "[::1]",
        "DHT.example.org:7601",
        machine.trim(),
    ] {
        assert_eq!(ask_as(admin, host).status, 200, "{host}");
    }
    for host in ["rebound.example", "rebound.example:7601", "example.org", ""] {
        let reply = ask_as(admin, host);
        assert_eq!(reply.status, 403, "{host}");
        assert!(reply.body.contains("`admin_hosts`"), "{}", reply.body);
    }
    let bare = http::ask(admin, "GET /livez HTTP/1.0\r\n\r\n", secs(5));
    assert_eq!(
        bare.expect("an answer").status,
        200,
        "no browser leaves the Host header out"
    );
}

#[test]
fn an_address_that_asks_the_admin_server_too_often_is_told_to_wait() {
    let limits = "[rate_limiter]\nrequests_per_second = 5\nburst_size = 10";
    let node = RingBuilder::new(1).set(&[limits]).single();
    let ask = |path| http::get(node.plan.admin(), path, secs(5)).expect("an answer");
    let (began, mut granted) = (Instant::now(), 0);
    let refused = deadline::poll(secs(60), secs(0), || {
        let reply = ask("/livez");
        granted += u64::from(reply.status != 429);
        let allowance = 10 + 5 * (began.elapsed().as_secs() + 1);
        assert!(granted <= allowance, "{granted} requests were granted");
        (reply.status == 429).then_some(reply)
    });
    let refused = refused.expect("one of them is too many");
    assert!(
        refused
            .head
            .to_lowercase()
            .contains("\r\nretry-after: 1\r\n")
    );
    let page = deadline::until("the allowance grows again", secs(5), || {
        Some(ask("/metrics")).filter(|reply| reply.status == 200)
    });
    let counted = "chordite_rate_limited_requests_total ";
    let counted = page
        .body
        .lines()
        .find_map(|line| line.strip_prefix(counted));
    assert!(counted.is_some_and(|count| count != "0"), "{counted:?}");
    let line = "admin client 127.0.0.1 is slowed: requests_per_second is reached";
    node.wait_log(&[line]);
    assert_eq!(node.log().matches(line).count(), 1, "once a minute");
}

fn an_upload_that_stops_loses_the_time_it_has_earned() {
    let node = RingBuilder::new(1).single();
    let mut stream = TcpStream::connect(node.plan.admin()).expect("a connection");
    stream.set_read_timeout(Some(secs(30))).expect("a limit");
    let head = "PUT /kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n";
    let request = head.to_owned() + &"x".repeat(900_000);
    stream.write_all(request.as_bytes()).expect("it is open");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("an answer");
    assert_eq!(&status, b"HTTP/1.1 408");
}

#[test]
fn commands_for_values_wait_for_the_rate_limit() {
    let limits = "[rate_limiter]\nrequests_per_second = 1\nburst_size = 1";
    let node = RingBuilder::new(1).set(&[limits]).single();
    let put = node.handle().command(&["put", "k", "v"]);
    assert_eq!(put.code, Some(0), "{}", put.stderr);
}

#[test]
fn an_address_has_so_many_admin_connections() {
    let node = RingBuilder::new(1)
        .set(&["[rate_limiter]\nconnections_per_address = 2"])
        .single();
    let admin = node.plan.admin();
    let ask = || http::get(admin, "/livez", secs(5)).ok();
    let held = [(); 2].map(|()| TcpStream::connect(admin).expect("a place"));
    assert!(ask().is_none(), "a third connection is closed");
    drop(held);
    deadline::until("closed connections make room for new ones", secs(3), ask);
}

fn ask_as(admin: SocketAddr, host: &str) -> Reply {
    let request = format!("GET /livez HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    http::ask(admin, &request, secs(5)).expect("an answer")
}

/// The number of connections that the admin server allows.
const CONNECTIONS_MAX: usize = 64;

/// Far more than that.
const SILENT: usize = 600;
