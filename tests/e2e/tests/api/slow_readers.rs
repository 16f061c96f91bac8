//! Clients of all protocols that pause while they read long answers.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::dht;
use harness::hosts::Hosts;
use harness::resp::{Client, Reply};
use proto::key::Key;
use proto::message::{Answer, Message, Request};

/// Regression: `curl --limit-rate` lost its connection after 5 s, and a native client after 8 s.
pub(super) fn a_reader_of_any_protocol_may_pause_for_ten_seconds() {
    let (hosts, pause) = (host(), secs(10));
    thread::scope(|scope| {
        for (address, request) in requests(&hosts) {
            scope.spawn(move || read(ask(address, &request), 0, pause));
        }
        let mut client = hosts.native(0);
        client.send(&get());
        deadline::pass(pause);
        let length = client.receive(|_, answer| match answer {
            Message::Answer(Answer::Value(found)) => Some(found.value.len()),
            other => panic!("{other:?}"),
        });
        assert_eq!(length, Ok(BYTES));
    });
}

#[test]
#[ignore = "long: waits until the node gives clients up"]
fn a_client_that_has_stopped_reading_is_logged_and_a_burst_over_http_earns_a_longer_pause() {
    let hosts = host();
    let stalled = requests(&hosts).map(|(address, request)| ask(address, &request));
    let mut native = hosts.native(0);
    native.send(&get());
    let [(admin, request), ..] = requests(&hosts);
    read(ask(admin, &request), 1 << 20, secs(50));
    for words in [
        &["WARN", "giving up an HTTP client", "127.0.0.1"][..],
        &["WARN", "giving up a client", "127.0.0.1"],
        &["WARN", "link ended", "timed out"],
    ] {
        hosts.running[&0].wait_log(words);
    }
    for mut stream in stalled {
        assert!(stream.read_exact(&mut vec![0; BYTES]).is_err());
    }
}

/// A node with a long value, and a shorter one for the DHT API.
fn host() -> Hosts {
    let hosts = RingBuilder::new(1)
        .set(&["value_max = 8MiB", "segment_bytes = 16MiB"])
        .start();
    let (long, short) = ("x".repeat(BYTES), "x".repeat(BYTES / DHT_READS));
    let stored =
        Client::dial(hosts.resp(0)).ask(&[&["SET", "long", &long], &["SET", "short", &short]]);
    assert_eq!(stored.unwrap(), Reply::Text("OK".into()));
    hosts
}

/// Requests in HTTP, Redis and the DHT API, whose answers have at least [`BYTES`].
fn requests(hosts: &Hosts) -> [(SocketAddr, Vec<u8>); 3] {
    let plan = &hosts.plans[0];
    [
        (
            plan.admin(),
            b"GET /kv/long HTTP/1.1\r\nHost: localhost\r\n\r\n".into(),
        ),
        (plan.resp(), b"GET long\r\n".into()),
        (plan.api(), dht::get(&dht::key("short")).repeat(DHT_READS)),
    ]
}

fn get() -> Message<'static> {
    Message::Request(Request::get(Key::from_name("long")))
}

fn ask(address: SocketAddr, request: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(secs(60))).unwrap();
    stream.write_all(request).unwrap();
    stream
}

/// Reads a burst of so many bytes, pauses, and reads the rest.
fn read(mut stream: TcpStream, burst: usize, pause: Duration) {
    stream.read_exact(&mut vec![0; burst]).unwrap();
    deadline::pass(pause);
    let rest = stream.read_exact(&mut vec![0; BYTES - burst]);
    rest.unwrap_or_else(|error| panic!("{stream:?}: {error}"));
}

const BYTES: usize = 8_000_000;
const DHT_READS: usize = 200;
