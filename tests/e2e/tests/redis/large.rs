//! Values above 1 MiB, commands as large as a pipeline, and a large slot.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http;
use proto::key::Key;
use proto::message::{Answer, Message, Request};
use redis::{Commands as _, cmd};

use super::collections::LIKE_INIT;
use crate::redis::{connect, run};

#[test]
fn a_ring_takes_values_of_16_mib_and_commands_as_large_as_a_pipeline() {
    let ring = RingBuilder::new(3)
        .set(&["shards=2", "value_max=16MiB", "request_deadline=15s"])
        .set(&["cross_slot_multi=split"])
        .busy()
        .dev();
    let mut clients = Vec::from_iter(ring.nodes.iter().map(|it| connect(it.resp)));
    let mut value = Vec::from_iter(0..251_u8).repeat((16 << 20) / 251 + 1);
    value.truncate(16 << 20);
    clients[0].set::<_, _, ()>("long", &value).expect("it fits");
    for client in &mut clients {
        assert!(client.get::<_, Vec<u8>>("long").expect("a value") == value);
    }
    let get = Message::Request(Request::get(Key::from_name("long")));
    let is_whole = |it: &Message<'_>| matches!(it, Message::Answer(Answer::Value(found)) if found.value == value);
    assert!(ring.native(0).ask(&get, is_whole));
    value.push(0);
    let refusal = clients[0]
        .set::<_, _, ()>("long", &value)
        .expect_err("it is too long");
    assert!(refusal.to_string().contains("value_max"), "{refusal}");
    assert_eq!(ring.nodes[0].metric("chordite_api_refused_sizes_total"), 1);

    let pairs = Vec::from_iter((0..200).map(|number| (number, &value[number..][..100_000])));
    for (database, client) in [0, 16].into_iter().zip(&mut clients) {
        cmd("SELECT")
            .arg(database)
            .exec(client)
            .expect("a database");
        client.mset::<_, _, ()>(&pairs).expect("it is taken");
        let found: Vec<Vec<u8>> = cmd("MGET")
            .arg(Vec::from_iter(0..200))
            .query(client)
            .expect("the values");
        assert!(found.iter().eq(pairs.iter().map(|it| it.1)));
        assert_eq!(client.del::<_, usize>(Vec::from_iter(0..40_000)), Ok(200));
    }
}

#[test]
#[ignore = "long: fills 500 MB on each of three nodes"]
fn a_slot_of_500_mb_fails_over_and_catches_up_under_writes() {
    let mut ring = RingBuilder::new(3)
        .set(&[&LIKE_INIT[..], &["memory_max=2GiB"]].concat())
        .dev();
    let open = |address| {
        let mut client = connect(address);
        assert_eq!(run(&mut client, "SELECT 16"), "OK");
        client
    };
    let (mut client, member) = (open(ring.nodes[0].resp), "m".repeat(1_000));
    for set in 0..250 {
        let mut pipeline = redis::pipe();
        for number in 0..2_000 {
            pipeline.sadd(format!("set{set}"), format!("{member}{number}"));
        }
        pipeline.exec(&mut client).expect("all members are stored");
    }
    let mut added = 0;
    // Each host is lost once, so the owner is too, and returns with an empty disk.
    for lost in 0..3 {
        let (is_over, gateway) = (AtomicBool::new(false), ring.nodes[(lost + 1) % 3].resp);
        thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut client = open(gateway);
                while !is_over.load(Ordering::Relaxed) || added <= 250 * (lost + 1) {
                    let add = format!("SADD set{} new{added}", added % 250);
                    deadline::until("a write", secs(30), || {
                        matches!(&*run(&mut client, &add), "0" | "1").then_some(())
                    });
                    added += 1;
                }
            });
            ring.kill(lost);
            ring.replace(lost);
            let is_in_sync = |admin| {
                http::get(admin, "/readyz?level", secs(10)).is_ok_and(|it| it.status == 200)
            };
            let has_all = || ring.nodes[lost].metric("chordite_store_records") == 250;
            let caught_up = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                deadline::until("the host has caught up", secs(240), || {
                    (ring.nodes.iter().all(|it| is_in_sync(it.admin)) && has_all()).then_some(())
                });
            }));
            is_over.store(true, Ordering::Relaxed);
            assert!(writer.join().is_ok() && caught_up.is_ok());
        });
    }
    let mut client = open(ring.nodes[0].resp);
    let counts = (0..250).map(|set| {
        client
            .scard::<_, usize>(format!("set{set}"))
            .expect("a count")
    });
    assert_eq!(counts.sum::<usize>(), 500_000 + added);
    assert!(added > 750, "every set has changed: {added}");
}
