//! The hit rate of a ring of three with `allkeys-lru`, beside that of Valkey with room for as many keys.
//! A client reads keys by Zipf's law, and writes those that it misses. With `-- --test` the caches are small.

use std::env;
use std::net::SocketAddr;

use harness::random::Dice;
use harness::ring::Ring;
use harness::valkey;
use redis::{Connection, InfoDict, RedisResult, cmd};

const VALUE: [u8; 500] = [b'x'; _];
const BATCH: usize = 200;

fn main() -> RedisResult<()> {
    let has = |flag| env::args().any(|argument| argument == flag);
    let (memory_max, rounds) = if has("--bench") && !has("--test") {
        (32 << 20, 3)
    } else {
        (4 << 20, 1)
    };
    let mut sum = 0.0;
    let weights = Vec::from_iter((1..=3 * memory_max / VALUE.len()).map(|rank| {
        sum += (rank as f64).powf(-0.99);
        sum
    }));
    for seed in 0..rounds {
        let Some((_valkey, address)) = valkey::start() else {
            break;
        };
        let ring = Ring::shared(
            3,
            &[
                "eviction=allkeys-lru",
                &format!("memory_max={memory_max}"),
                "minority=refuse",
            ],
        );
        let (ours, our_keys) = measure(&mut connect(ring.nodes[0].resp)?, &weights, seed)?;
        drop(ring);
        let client = &mut connect(address)?;
        set(client, 0..our_keys)?;
        let used: Option<u64> = cmd("INFO").query::<InfoDict>(client)?.get("used_memory");
        cmd("CONFIG")
            .arg(&["SET", "maxmemory-policy", "allkeys-lru", "maxmemory"])
            .arg(used)
            .exec(client)?;
        let (theirs, their_keys) = measure(client, &weights, seed)?;
        println!(
            "cache: {ours:.1} % hits with {our_keys} of {} keys, no write refused; Valkey {theirs:.1} % with {their_keys}",
            weights.len()
        );
        assert!(ours > theirs - 3.0);
    }
    Ok(())
}

fn connect(address: SocketAddr) -> RedisResult<Connection> {
    redis::Client::open(format!("redis://{address}/"))?.get_connection()
}

fn name(key: usize) -> String {
    format!("key:{key:08}")
}

fn set(client: &mut Connection, keys: impl Iterator<Item = usize>) -> RedisResult<()> {
    Vec::from_iter(keys).chunks(BATCH).try_for_each(|some| {
        some.iter()
            .fold(&mut redis::pipe(), |all, key| {
                all.set(name(*key), &VALUE[..])
            })
            .exec(client)
    })
}

/// Writes all keys and warms up. Returns the percentage of hits after that, and the mean number of keys.
fn measure(client: &mut Connection, weights: &[f64], seed: u64) -> RedisResult<(f64, usize)> {
    set(client, 0..weights.len())?;
    let (mut dice, batches, mut misses, mut sizes) =
        (Dice::new(seed), 5 * weights.len() / BATCH, 0, Vec::new());
    for batch in 0..2 * batches {
        let keys = [(); BATCH].map(|()| {
            let at = dice.share() * weights[weights.len() - 1];
            weights.partition_point(|it| *it < at)
        });
        let found: Vec<Option<Vec<u8>>> = keys
            .iter()
            .fold(&mut redis::pipe(), |all, key| all.get(name(*key)))
            .query(client)?;
        set(
            client,
            keys.into_iter()
                .zip(&found)
                .filter(|it| it.1.is_none())
                .map(|it| it.0),
        )?;
        if batch >= batches {
            misses += found.iter().filter(|it| it.is_none()).count();
            if batch % 50 == 0 {
                sizes.push(cmd("DBSIZE").query::<usize>(client)?);
            }
        }
    }
    Ok((
        100.0 - 100.0 * misses as f64 / (batches * BATCH) as f64,
        sizes.iter().sum::<usize>() / sizes.len(),
    ))
}
