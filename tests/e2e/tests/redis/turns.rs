//! Background work leaves turns for clients, and long turns show in the metrics and the log.

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::resp::{Client, OK, Pipeline, Reply};

fn store_keys(client: &mut Client, keys: usize) {
    for first in (0..keys).step_by(1_000) {
        let mut pipeline = Pipeline::default();
        for key in first..first + 1_000 {
            pipeline.add(&["SET", &key.to_string(), "v"], OK);
        }
        client.check(&pipeline);
    }
}

/// Regression: a timeout that was always due kept the shard from its sockets until all keys were freed.
#[test]
fn a_node_answers_while_it_frees_flushed_keys() {
    const KEYS: u64 = 500_000;
    let node = RingBuilder::new(1)
        .set(&["shards=1", "flush=allow"])
        .single();
    let mut client = Client::dial(node.plan.resp());
    assert_eq!(
        client.ask(&[&["SELECT", "16"]]).ok(),
        Some(Reply::Text("OK".into()))
    );
    store_keys(&mut client, KEYS as usize);
    client.send(b"FLUSHDB\r\n").expect("the node reads");
    let mut answered = 0;
    deadline::poll(secs(60), secs(0), || {
        let before = node.handle().metric("chordite_store_records");
        let pong = Client::dial(node.plan.resp()).ask(&[&["PING"]]);
        assert_eq!(pong.ok(), Some(Reply::Text("PONG".into())));
        let after = node.handle().metric("chordite_store_records");
        answered += usize::from(before < KEYS && after > 0);
        (after == 0).then_some(())
    })
    .expect("all keys are freed");
    client.expect(OK.as_bytes());
    assert!(answered > 0);
}

#[test]
#[ignore = "long: writes two million keys to a ring"]
fn no_host_is_given_up_while_a_ring_flushes_a_million_keys() {
    let ring = RingBuilder::new(3).set(&["fsync=never"]).busy().dev();
    let mut client = Client::dial(ring.nodes[0].resp);
    for database in ["16", "0"] {
        let ok = Some(Reply::Text("OK".into()));
        assert_eq!(client.ask(&[&["SELECT", database]]).ok(), ok);
        store_keys(&mut client, 1_000_000);
        assert_eq!(client.ask(&[&["FLUSHDB"]]).ok(), ok);
        deadline::until("the keys are freed", secs(60), || {
            store_keys(&mut client, 1_000);
            let mut left = ring
                .nodes
                .iter()
                .map(|it| it.metric("chordite_store_records"));
            left.all(|it| it <= 2_000).then_some(())
        });
    }
    for node in &ring.nodes {
        assert_eq!(node.metric("chordite_peers_given_up_total"), 0);
    }
}

#[test]
fn a_long_turn_is_counted_and_logged_with_its_cause() {
    let node = RingBuilder::new(1).set(&["shards=1"]).single();
    let mut client = Client::dial(node.plan.resp());
    deadline::until("a warning", secs(30), || {
        let reply = client.ask(&[&["EVAL", "while true do end", "0"]]);
        assert!(matches!(reply, Ok(Reply::Error(_))), "{reply:?}");
        let is_it = |line: &str| {
            ["WARN", "a long turn", "requests of clients", "eval"]
                .iter()
                .all(|it| line.contains(it))
        };
        node.log().lines().any(is_it).then_some(())
    });
    let page = node.handle().page("/metrics").body;
    let [short, all] = ["bucket{le=\"0.05\"} ", "count "].map(|name| {
        let name = format!("chordite_turn_duration_seconds_{name}");
        page.lines()
            .find_map(|it| it.strip_prefix(&name)?.parse::<u64>().ok())
            .expect(&name)
    });
    assert!(0 < short && short < all, "{short} of {all}");
}
