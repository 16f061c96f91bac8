//! `FLUSHDB`, which removes all values of a ring that `chordite dev` has started.

use harness::builder::RingBuilder;
use harness::ring::Ring;
use harness::skip::program;

use crate::redis::{connect, fill, run};

/// A name whose key is a hash.
const LONG: &str = "a-name-that-is-longer-than-32-bytes";

fn store_values(ring: &Ring) {
    let mut client = connect(ring.nodes[0].resp);
    fill(&mut client, 1_000, |pipeline, number| {
        pipeline.set(number, "a value");
    });
    let long = redis::cmd("SET").arg(LONG).arg("a value").exec(&mut client);
    long.expect("it is stored");
    assert_eq!(values(ring), 1_001);
}

/// The number of values that are left.
fn values(ring: &Ring) -> usize {
    let mut read = redis::cmd("EXISTS");
    (0..1_000).for_each(|number| {
        read.arg(number);
    });
    let left = read.arg(LONG).query(&mut connect(ring.nodes[2].resp));
    left.expect("a number")
}

pub(super) fn flushdb_removes_all_values_of_a_local_ring(ring: &mut Ring) {
    store_values(ring);
    let port = ring.nodes[1].resp.port().to_string();
    let Some(said) = program("redis-cli", &["-p", &port, "FLUSHDB"]) else {
        return;
    };
    assert_eq!(said.stdout, "OK\n", "{}", said.stderr);
    assert_eq!(values(ring), 0);
    ring.resize(3);
    assert_eq!(values(ring), 0, "values are back after a restart");
}

pub(super) fn clients_of_a_cluster_send_flushdb_to_every_node(ring: &Ring) {
    store_values(ring);
    for (node, left) in ring.nodes.iter().zip([1..1_001, 1..1_001, 0..1]) {
        assert_eq!(run(&mut connect(node.cluster), "FLUSHALL ASYNC"), "OK");
        assert!(left.contains(&values(ring)), "{} are left", values(ring));
    }
}

#[test]
fn other_nodes_refuse_flushdb() {
    let node = RingBuilder::new(1).single();
    let mut client = connect(node.plan.resp());
    assert_eq!(run(&mut client, "SET a 1"), "OK");
    let refused = "ERR only nodes that `chordite dev` has started can remove all values at once, and those with `flush = allow`";
    for command in ["FLUSHDB", "FLUSHALL"] {
        assert_eq!(run(&mut client, command), refused);
    }
    assert_eq!(run(&mut client, "FLUSHDB now"), "ERR syntax error");
    assert_eq!(run(&mut client, "GET a"), "'1'");
}
