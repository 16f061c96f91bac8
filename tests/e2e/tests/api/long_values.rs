//! Values of up to 1 MiB, through every protocol that allows them.

use std::io::Write as _;
use std::net::TcpStream;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::ring::Ring;
use harness::rounds::sweep;
use harness::usage;
use proto::limits::VALUE_BYTES_MAX;

use crate::api::every_front::{self, Clients, Front};
use crate::redis::connect;

#[test]
fn all_nodes_and_protocols_agree_on_short_and_long_values() {
    let mut ring = RingBuilder::new(3).dev();
    every_front::a_value_is_the_same_over_every_protocol_and_through_every_node(&ring);
    long_values_are_the_same_through_every_node_and_protocol(&mut ring);
}

fn long_values_are_the_same_through_every_node_and_protocol(ring: &mut Ring) {
    let mut values = Vec::new();
    let mut nodes = Clients::of_all(ring);
    // The short sweep still writes through each node and over each protocol.
    for number in (0..9).step_by(sweep(4, 1)) {
        let (name, value) = (format!("long-{number}"), text(VALUE_BYTES_MAX - number));
        nodes[number / 3].write(FRONTS[number % 3], &name, &value);
        values.push((name, value));
    }
    compare(&mut nodes, &values);
    ring.crash();
    ring.begin(3);
    ring.wait_ready(3);
    compare(&mut Clients::of_all(ring), &values);
}

/// These writes fill segments faster than the log makes them. They were once refused.
#[test]
fn long_values_wait_for_the_next_segment() {
    let ring = RingBuilder::new(1)
        .set(&["segment_bytes=2MiB", "shards=2"])
        .dev();
    let (address, value) = (ring.nodes[0].resp, &text(VALUE_BYTES_MAX));
    std::thread::scope(|scope| {
        for key in 0..10 {
            scope.spawn(move || {
                let mut pipeline = redis::pipe();
                pipeline.set(key, value).ignore().set(key, "last").ignore();
                let read = pipeline.get(key).query(&mut connect(address));
                assert_eq!(read, Ok(("last".to_owned(),)));
            });
        }
    });
}

/// Reads all values through all nodes.
fn compare(nodes: &mut [Clients], values: &[(String, String)]) {
    for node in nodes {
        for (name, value) in values {
            for front in FRONTS {
                let is_same = node.read(front, name).as_ref() == Some(value);
                assert!(is_same, "{name} by {front:?}");
            }
            // A message of the DHT API has no room for such a value.
            assert_eq!(node.read(Front::Dht, name), None);
        }
    }
}

/// Each client announces a long value, sends most of it, and then nothing more.
#[test]
fn clients_that_stop_within_long_values_take_bounded_memory() {
    let node = RingBuilder::new(1).set(&["buffers_max = 16MiB"]).single();
    let mut other = connect(node.plan.resp());
    let before = usage::resident_bytes(node.process.pid()).expect("it runs");
    let head = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES_MAX}\r\n");
    let part = [head.as_bytes(), &vec![b'x'; 700_000]].concat();
    let stopped: Vec<TcpStream> = (0..200)
        .map(|_| {
            let mut stream = TcpStream::connect(node.plan.resp()).expect("a connection");
            stream.set_write_timeout(Some(millis(20))).expect("a limit");
            // The node does not read all of it.
            let _ = stream.write_all(&part);
            stream
        })
        .collect();
    let value = text(VALUE_BYTES_MAX);
    deadline::until("a long value is stored meanwhile", secs(20), || {
        let set = redis::cmd("SET").arg("other").arg(&value).exec(&mut other);
        if set.is_err() {
            other = connect(node.plan.resp());
        }
        set.ok()
    });
    let read: String = redis::cmd("GET")
        .arg("other")
        .query(&mut other)
        .expect("a value");
    assert!(read == value);
    let taken = usage::resident_bytes(node.process.pid()).expect("it runs") - before;
    assert!(
        taken < 64 << 20,
        "{taken} bytes for {} clients",
        stopped.len()
    );
}

/// A text of this length whose period divides no power of two.
fn text(bytes: usize) -> String {
    const PERIOD: usize = 7 * 26;
    let letter = |at: usize| char::from(b'a' + ((at * at / 7 + bytes) % 26) as u8);
    let mut text = String::from_iter((0..PERIOD).map(letter)).repeat(bytes.div_ceil(PERIOD));
    text.truncate(bytes);
    text
}

/// The protocols that allow such values.
const FRONTS: [Front; 3] = [Front::Redis, Front::Http, Front::Native];
