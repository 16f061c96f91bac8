//! Long values wait for room. `cargo bench --bench crowds` bounds the memory that they take meanwhile.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::resp::{Client, OK, Pipeline, Reply, bulk};
use harness::ring::Ring;
use harness::ring::crowd::{Crowd, READS, UNDER_512_MIB, WRITES};
use proto::key::Key;

/// Regression: the nodes took up to 761 MiB, and most clients got CLUSTERDOWN.
#[test]
#[ignore = "long: moves 19 GB"]
fn a_hundred_clients_read_and_write_a_value_of_7_mb_in_every_way() {
    let ring = RingBuilder::new(3).set(&UNDER_512_MIB).alone().dev();
    let crowd = Crowd::store(&ring, 1, 7_000_000);
    for way in READS.into_iter().chain(WRITES) {
        println!("{way:?}");
        crowd.run(way, 100);
    }
    await_rest(&ring);
}

#[test]
#[ignore = "long: moves 14 GB"]
fn a_thousand_clients_read_and_scan_ten_values_of_7_mb() {
    let ring = RingBuilder::new(3).set(&UNDER_512_MIB).alone().dev();
    let crowd = Crowd::store(&ring, 10, 7_000_000);
    READS[..2].iter().for_each(|way| crowd.run(*way, 1_000));
    await_rest(&ring);
}

#[test]
fn long_values_take_turns_in_full_buffers_and_idle_clients_stay() {
    let ring = RingBuilder::new(3)
        .set(&SMALL)
        .set(&["cross_slot_multi=split"])
        .busy()
        .dev();
    let crowd = Crowd::store(&ring, 4, 60_000);
    let mut idle = Client::dial(ring.nodes[0].resp);
    // Open transactions fill the buffers.
    let mut filling = Pipeline::default();
    filling.add(&["MULTI"], OK);
    filling.add(&["SET", "k", &"x".repeat(4_100_000)], "+QUEUED\r\n");
    let fillers = [(); 4].map(|()| {
        let mut filler = Client::dial(ring.nodes[0].resp);
        filler.check(&filling);
        filler
    });
    for way in READS.into_iter().chain(WRITES) {
        println!("{way:?}");
        crowd.run(way, 48);
    }
    pass_an_endless_pipeline(&ring, "SET");
    pass_an_endless_pipeline(&ring, "GETSET");
    assert_eq!(
        idle.ask(&[&["PING"]]).ok(),
        Some(Reply::Text("PONG".into()))
    );
    drop((idle, fillers));
    await_rest(&ring);
}

/// Other clients get their turns beside one that is never idle.
fn pass_an_endless_pipeline(ring: &Ring, command: &str) {
    let (value, mut set, mut next) = (
        "x".repeat(400_000),
        Pipeline::default(),
        Pipeline::default(),
    );
    set.add(&["SET", "long", &value], OK);
    next.add(&[command, "long", &value], "");
    let endless = TcpStream::connect(ring.nodes[0].resp).expect("the node listens");
    let send = || (&endless).write_all(&next.commands).expect("it is open");
    send();
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &endless, &mut io::sink()));
        // Some of these connections share a shard with the first one.
        let others =
            scope.spawn(|| (0..8).for_each(|_| Client::dial(ring.nodes[0].resp).check(&set)));
        while !others.is_finished() {
            send();
        }
        endless.shutdown(Shutdown::Both).expect("it is open");
    });
}

/// No turn offers room for this value, so each read of it is refused first.
#[test]
fn a_request_that_has_waited_for_room_keeps_its_order_and_runs_once() {
    let ring = RingBuilder::new(3)
        .set(&SMALL)
        .busy()
        .set(&["shards=4"])
        .dev();
    let (value, mut pipeline) = ("x".repeat(2_200_000), Pipeline::default());
    let long = bulk(&value);
    pipeline.add(&["MSET", "{a}s", &value, "{a}n", "0"], OK);
    pipeline.add(&["GET", "{a}s"], &long);
    pipeline.add(&["GET", "{a}n"], &bulk("0"));
    pipeline.add(&["MULTI"], OK);
    pipeline.add(&["INCR", "{a}n"], "+QUEUED\r\n");
    pipeline.add(&["GET", "{a}s"], "+QUEUED\r\n");
    pipeline.add(&["EXEC"], &format!("*2\r\n:1\r\n{long}"));
    pipeline.add(&["INCR", "{a}n"], ":2\r\n");
    pipeline.add(&["GETSET", "{a}s", "short"], &long);
    pipeline.add(&["GETDEL", "{a}s"], &bulk("short"));
    for node in ring.nodes.iter().cycle().take(6) {
        Client::dial(node.resp).check(&pipeline);
    }
    await_rest(&ring);
}

#[test]
fn the_wait_for_room_outlasts_the_deadline_and_ends_with_its_client() {
    let ring = RingBuilder::new(3)
        .set(&SMALL)
        .busy()
        .set(&["request_deadline=2s"])
        .dev();
    let (value, mut pipeline) = ("x".repeat(3_000_000), Pipeline::default());
    let mut clients = Vec::from_iter(ring.nodes.iter().map(|it| Client::dial(it.resp)));
    assert_eq!(
        clients[0].ask(&[&["SET", "k", &value]]).ok(),
        Some(Reply::Text("OK".into()))
    );
    (0..14).for_each(|_| pipeline.add(&["GET", "k"], &bulk(&value)));
    for client in &mut clients {
        client.send(&pipeline.commands).expect("it is open");
    }
    // The clients read too slowly for the deadline, but do not count as silent.
    let (mut part, parts) = (vec![0; 100_000], 25);
    for _ in 0..parts {
        deadline::pass(millis(100));
        for client in &mut clients {
            client
                .connect()
                .and_then(|mut it| it.read_exact(&mut part))
                .expect("a part");
        }
    }
    for node in 0..3 {
        assert!(
            ring.nodes[node].metric("chordite_operations") > 0,
            "requests wait"
        );
    }
    clients.pop();
    std::thread::scope(|scope| {
        for mut client in clients {
            let rest = &pipeline.replies[parts * part.len()..];
            scope.spawn(move || client.expect(rest));
        }
    });
    await_rest(&ring);
}

#[test]
fn requests_that_wait_for_room_follow_a_failover_in_their_order() {
    let ring = RingBuilder::new(3).set(&SMALL).busy().dev();
    let owner = ring.owner(&ring.all(), Key::from_name("k").as_bytes());
    let (value, mut pipeline) = ("x".repeat(3_000_000), Pipeline::default());
    let mut client = Client::dial(ring.nodes[(owner + 1) % 3].resp);
    pipeline.add(&["SET", "k", &value], OK);
    client.check(&std::mem::take(&mut pipeline));
    (0..12).for_each(|_| pipeline.add(&["GET", "k"], &bulk(&value)));
    pipeline.add(&["DEL", "k"], ":1\r\n");
    client.send(&pipeline.commands).expect("it is open");
    deadline::until("the reads wait", secs(20), || {
        ring.log((owner + 1) % 3)
            .contains("buffers_max has no room")
            .then_some(())
    });
    ring.kill(owner);
    client.expect(&pipeline.replies);
}

fn await_rest(ring: &Ring) {
    for name in ["operations", "requests_used", "buffers_used_bytes"] {
        let is_zero = || {
            (0..3)
                .all(|node| ring.nodes[node].metric(&format!("chordite_{name}")) == 0)
                .then_some(())
        };
        deadline::until(&format!("{name} is 0"), secs(20), is_zero);
    }
}

const SMALL: [&str; 4] = [
    "shards=2",
    "value_max=4MiB",
    "segment_bytes=8MiB",
    "buffers_max=16MiB",
];
