//! 500 pipelined writes take at most 50 syncs on any node, also if each depends on the one before.

use harness::deadline::{self, millis, secs};
use harness::resp::{Client, OK, Pipeline, bulk};
use harness::ring::Ring;

/// Sends each kind of pipeline through each gateway. The two hash tags have different slots.
pub(super) fn writes_share_syncs(ring: &Ring, gateways: [usize; 2], tags: [&str; 2]) {
    deadline::until("the logs are at rest", secs(60), || {
        let before = syncs(ring);
        deadline::pass(millis(100));
        (syncs(ring) == before).then_some(())
    });
    let mut excesses = Vec::new();
    for gateway in gateways {
        let mut client = Client::dial(ring.nodes[gateway].resp);
        for (kind, (name, add)) in KINDS.into_iter().enumerate() {
            let key = |tag, letter| format!("{tag}{gateway}.{kind}.{letter}");
            let keys = Keys {
                first: &key(tags[0], 'a'),
                second: &key(tags[0], 'b'),
                distant: &key(tags[1], 'c'),
                untagged: &key("", 'd'),
            };
            let mut pipeline = Pipeline::default();
            (1..=WRITES).for_each(|count| add(&mut pipeline, &keys, count));
            let before = syncs(ring);
            client.check(&pipeline);
            let taken = Vec::from_iter(syncs(ring).iter().zip(before).map(|(new, old)| new - old));
            let line = format!("{name} through node {gateway}: {taken:?} syncs");
            println!("{line}");
            assert!(taken.iter().any(|it| *it > 0), "{line}");
            excesses.extend(taken.iter().any(|it| *it > SYNCS_MAX).then_some(line));
        }
    }
    assert!(excesses.is_empty(), "{excesses:#?}");
}

/// New keys. The first two share a slot.
struct Keys<'a> {
    first: &'a str,
    second: &'a str,
    distant: &'a str,
    untagged: &'a str,
}

/// Adds the write with this number, from 1 on.
type Add = fn(&mut Pipeline, &Keys<'_>, u32);

const KINDS: [(&str, Add); 8] = [
    ("INCR of one key", |it, keys, count| {
        it.add(&["INCR", keys.first], &integer(count));
    }),
    ("MULTI on many keys", |it, keys, count| {
        increment_in_multi(it, &[&format!("{}{count}", keys.untagged)], 1);
    }),
    ("MULTI on one key", |it, keys, count| {
        increment_in_multi(it, &[keys.first], count);
    }),
    ("MULTI over two slots", |it, keys, count| {
        increment_in_multi(it, &[keys.first, keys.distant], count);
    }),
    ("a script with two keys", |it, keys, count| {
        let script = "return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])";
        let words = ["EVAL", script, "2", keys.first, keys.second];
        it.add(&words, &integer(2 * count));
    }),
    ("MSET, RENAME and DEL", |it, keys, count| {
        let Keys { first, second, .. } = *keys;
        match count % 3 {
            1 => it.add(&["MSET", first, "1", second, "2"], OK),
            2 => it.add(&["RENAME", first, second], OK),
            _ => it.add(&["DEL", first, second], &integer(1)),
        }
    }),
    ("INCR and GET", |it, keys, count| {
        it.add(&["INCR", keys.first], &integer(count));
        it.add(&["GET", keys.first], &bulk(&count.to_string()));
    }),
    ("SET and PUBLISH", |it, keys, count| {
        it.add(&["SET", keys.first, &count.to_string()], OK);
        it.add(&["PUBLISH", "unheard", keys.first], &integer(0));
    }),
];

fn increment_in_multi(pipeline: &mut Pipeline, keys: &[&str], count: u32) {
    pipeline.add(&["MULTI"], OK);
    for key in keys {
        pipeline.add(&["INCR", key], "+QUEUED\r\n");
    }
    let replies = integer(count).repeat(keys.len());
    pipeline.add(&["EXEC"], &format!("*{}\r\n{replies}", keys.len()));
}

fn integer(number: u32) -> String {
    format!(":{number}\r\n")
}

/// The syncs of each node so far. With `fsync = always`, each batch of a log is a durable write.
fn syncs(ring: &Ring) -> Vec<u64> {
    let of_nodes = ring.nodes.iter().map(|node| {
        let status = node.page("/status");
        let log = &status.json()["wal"];
        assert_eq!(log["fsync"], "always");
        let counts = ["batches", "syncs"].map(|name| log[name].as_u64().expect(name));
        counts.iter().sum::<u64>()
    });
    of_nodes.collect()
}

const WRITES: u32 = 500;
const SYNCS_MAX: u64 = 50;
