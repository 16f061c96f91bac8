//! A full ring takes the commands that Valkey takes when it is full.

use harness::builder::RingBuilder;
use harness::hosts::Hosts;
use harness::resp::{Client, OK, Pipeline, Reply, bulk};

use super::{client, start};

/// Regression: a shorter value needed a page of another size class, and got OOM.
#[test]
fn all_hosts_of_a_full_ring_take_writes_that_free_memory() {
    let (mut hosts, _) = start(&[
        "memory_max = 8MiB",
        "write_quorum = 3",
        "write_quorum_min = 3",
    ]);
    free_when_full(&hosts);
    hosts.kill([2]);
    hosts.start([2]);
    hosts.wait_in_sync();
    check_rest(&mut client(&hosts, 2));
}

#[test]
fn so_does_a_node_without_a_log() {
    free_when_full(
        &RingBuilder::new(1)
            .set(&["memory_max = 8MiB", "data_dir = none", "minority = serve"])
            .start(),
    );
}

fn free_when_full(hosts: &Hosts) {
    let (mut client, mut fill, mut free) =
        (client(hosts, 0), Pipeline::default(), Pipeline::default());
    // In this database, all keys are in one shard.
    fill.add(&["SELECT", "16"], OK);
    // The collections shrink through many size classes, and the long ones begin with deltas.
    for (size, member_bytes) in [("short", 8), ("long", 3_000)] {
        let [hash, set, moved, sorted] =
            ["hash", "set", "moved", "sorted"].map(|it| format!("{size} {it}"));
        for number in 0..20 {
            let member = &format!("{number:0member_bytes$}");
            fill.add(&["HSET", &hash, member, "value"], ONE);
            fill.add(&["SADD", &set, member], ONE);
            fill.add(&["ZADD", &sorted, "1", member], ONE);
            match number {
                0 => continue,
                1 => free.add(&["SMOVE", &set, &moved, member], ONE),
                _ => free.add(&["SREM", &set, member], ONE),
            }
            free.add(&["HDEL", &hash, member], ONE);
            free.add(&["EXPIRE", &hash, "999"], ONE);
            free.add(&["PERSIST", &hash], ONE);
            free.add(&["ZREMRANGEBYRANK", &sorted, "0", "0"], ONE);
        }
    }
    let (mut first, value) = (Pipeline::default(), "v".repeat(900_000));
    fill.add(&["MSET", "value", &value, "word", "short", "lock", "a"], OK);
    first.add(&["SET", "lock", "b", "IFEQ", "a"], OK);
    first.add(&["DELIFEQ", "lock", "b"], ONE);
    first.add(&["GETEX", "word", "EX", "999"], &bulk("short"));
    first.add(&["RENAME", "value", "renamed"], OK);
    first.add(&["RENAME", "renamed", LONG_NAME], OK);
    client.check(&fill);
    for (round, pipeline) in [first, free].iter().enumerate() {
        fill_up(&mut client, round);
        let refused = client
            .ask(&[&["APPEND", "word", &value[..100_000]]])
            .unwrap();
        assert!(is_oom(&refused), "{refused:?}");
        client.check(pipeline);
    }
    check_rest(&mut client);
}

fn fill_up(client: &mut Client, round: usize) {
    for bytes in [200_000, 20_000, 2_100] {
        let value = "f".repeat(bytes);
        let mut set = |number| {
            client
                .ask(&[&["SET", &format!("{round} {bytes} {number}"), &value]])
                .unwrap()
        };
        assert!((0..100).any(|it| is_oom(&set(it))), "the memory fills up");
    }
}

fn check_rest(client: &mut Client) {
    let mut rest = Pipeline::default();
    rest.add(&["SELECT", "16"], OK);
    rest.add(&["STRLEN", LONG_NAME], ":900000\r\n");
    for (command, key) in [
        ("HLEN", "hash"),
        ("SCARD", "set"),
        ("SCARD", "moved"),
        ("ZCARD", "sorted"),
    ] {
        rest.add(&[command, &format!("short {key}")], ONE);
        rest.add(&[command, &format!("long {key}")], ONE);
    }
    client.check(&rest);
}

fn is_oom(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("OOM"))
}

const ONE: &str = ":1\r\n";
const LONG_NAME: &str = "a name that is longer than the 32 bytes of a key";
