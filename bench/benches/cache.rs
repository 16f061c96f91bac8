//! The hit rate of a ring of three with `allkeys-lru`, beside that of Valkey with room for as many keys.
//! A client reads keys by Zipf's law, and writes those that it misses. With `-- --test` the caches are small.

use std::env;
use std::io;

use harness::builder::RingBuilder;
use harness::random::Dice;
use harness::resp::{Client, OK, Pipeline, Reply};
use harness::valkey;

const VALUE_BYTES: usize = 500;
const BATCH: usize = 200;

fn main() -> io::Result<()> {
    let has = |flag| env::args().any(|argument| argument == flag);
    let (memory_max, rounds) = if has("--bench") && !has("--test") {
        (32 << 20, 3)
    } else {
        (4 << 20, 1)
    };
    let mut sum = 0.0;
    let weights = Vec::from_iter((1..=3 * memory_max / VALUE_BYTES).map(|rank| {
        sum += (rank as f64).powf(-0.99);
        sum
    }));
    for seed in 0..rounds {
        let Some((_valkey, address)) = valkey::start() else {
            break;
        };
        let memory_max = format!("memory_max={memory_max}");
        let settings = ["eviction=allkeys-lru", &memory_max, "minority=refuse"];
        let ring = RingBuilder::without_init(3).set(&settings).shared().dev();
        let (ours, our_keys) = measure(&mut Client::dial(ring.nodes[0].resp), &weights, seed)?;
        drop(ring);
        let client = &mut Client::dial(address);
        set(client, 0..our_keys);
        let Reply::Text(info) = client.ask(&[&["INFO", "memory"]])? else {
            panic!("INFO answers with a text")
        };
        let used = info.lines().find_map(|it| it.strip_prefix("used_memory:"));
        let used = used.expect("Valkey tells its memory");
        let mut limit = Pipeline::default();
        limit.add(
            &[
                "CONFIG",
                "SET",
                "maxmemory-policy",
                "allkeys-lru",
                "maxmemory",
                used,
            ],
            OK,
        );
        client.check(&limit);
        let (theirs, their_keys) = measure(client, &weights, seed)?;
        println!(
            "cache: {ours:.1} % hits with {our_keys} of {} keys, no write refused; Valkey {theirs:.1} % with {their_keys}",
            weights.len()
        );
        assert!(ours > theirs - 3.0);
    }
    Ok(())
}

fn name(key: usize) -> String {
    format!("key:{key:08}")
}

fn set(client: &mut Client, keys: impl Iterator<Item = usize>) {
    let value = "x".repeat(VALUE_BYTES);
    for some in Vec::from_iter(keys).chunks(BATCH) {
        let mut writes = Pipeline::default();
        for key in some {
            writes.add(&["SET", &name(*key), &value], OK);
        }
        client.check(&writes);
    }
}

/// Reads the keys together, and returns those without a value.
fn missing(client: &mut Client, keys: &[usize]) -> io::Result<Vec<usize>> {
    let (mut reads, mut missing) = (Pipeline::default(), Vec::new());
    keys.iter()
        .for_each(|key| reads.add(&["GET", &name(*key)], ""));
    client.send(&reads.commands)?;
    for key in keys {
        match client.receive()? {
            Reply::Text(_) => {}
            Reply::Nil => missing.push(*key),
            other => panic!("GET answers {other:?}"),
        }
    }
    Ok(missing)
}

/// Writes all keys and warms up. Returns the percentage of hits after that, and the mean number of keys.
fn measure(client: &mut Client, weights: &[f64], seed: u64) -> io::Result<(f64, usize)> {
    set(client, 0..weights.len());
    let (mut dice, batches, mut misses, mut sizes) =
        (Dice::new(seed), 5 * weights.len() / BATCH, 0, Vec::new());
    for batch in 0..2 * batches {
        let keys = [(); BATCH].map(|()| {
            let at = dice.share() * weights[weights.len() - 1];
            weights.partition_point(|it| *it < at)
        });
        let missed = missing(client, &keys)?;
        set(client, missed.iter().copied());
        if batch >= batches {
            misses += missed.len();
            if batch % 50 == 0 {
                let Reply::Integer(size) = client.ask(&[&["DBSIZE"]])? else {
                    panic!("DBSIZE answers with a number")
                };
                sizes.push(size as usize);
            }
        }
    }
    Ok((
        100.0 - 100.0 * misses as f64 / (batches * BATCH) as f64,
        sizes.iter().sum::<usize>() / sizes.len(),
    ))
}
