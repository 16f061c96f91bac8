//! Bounds two times of `chordite-client` on a ring of three with the settings of `chordite init` and leased
//! reads: 500 gets at once over 500 in turn, and the wait for a silent host over that of a Redis client at another host.
//! With `-- --test` there is one round, and nothing is judged.

use std::time::Instant;
use std::{env, thread};

use chordite_client::{Client, Identity};
use harness::builder::RingBuilder;
use harness::deadline::{Limit, secs};
use harness::resp::{self, Reply};
use harness::ring::Ring;
use proto::key::Key;
use tokio::task::JoinSet;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let is_full = env::args().skip(1).eq(["--bench"]);
    let (mut gets, mut waits) = (Vec::new(), Vec::new());
    for _ in 0..if is_full { ROUNDS } else { 1 } {
        let ring = RingBuilder::new(3)
            .set(&["shards = cores", "reads = leased"])
            .dev();
        ring.wait_whole(&ring.all());
        let identity = Identity::from_folder(ring.dir.join("client")).expect("dev writes one");
        let client =
            Client::new(identity, ring.nodes.iter().map(|it| it.p2p.as_str())).expect("names");
        for key in 0..GETS {
            client
                .put(key.to_string(), [0; 64], None)
                .await
                .expect("the ring serves");
        }
        for _ in 0..ROUNDS {
            gets.push([gets_s(&client, GETS).await, gets_s(&client, 1).await]);
        }
        waits.push(silence_s(&ring, &client).await);
    }
    let holds = [
        report("500 gets at once, and in turn", gets, 0.2),
        report(
            "a write to a silent host, and that of a Redis client",
            waits,
            1.5,
        ),
    ];
    assert!(!is_full || holds == [true; 2], "a bound is missed");
}

/// The time in which so many tasks together read all keys.
async fn gets_s(client: &Client, tasks: usize) -> f64 {
    let start = Instant::now();
    let read = |client: Client, first| async move {
        for key in (first..GETS).step_by(tasks) {
            assert!(
                client
                    .get(key.to_string())
                    .await
                    .is_ok_and(|it| it.is_some())
            );
        }
    };
    let all = (0..tasks).map(|first| read(client.clone(), first));
    JoinSet::from_iter(all).join_all().await;
    start.elapsed().as_secs_f64()
}

/// The times from the pause of a key's owner until each client has written the key.
async fn silence_s(ring: &Ring, client: &Client) -> [f64; 2] {
    let owner = ring.owner(&ring.all(), Key::from_name("0").as_bytes());
    let mut redis = resp::Client::new(ring.nodes[(owner + 1) % 3].resp, secs(30));
    ring.pause(owner);
    let (start, limit) = (Instant::now(), Limit::new(secs(60)));
    let theirs = thread::spawn(move || {
        while !matches!(redis.ask(&[&["SET", "0", "1"]]), Ok(Reply::Text(_))) {
            limit.check("the Redis client writes");
        }
        start.elapsed()
    });
    while client.put("0", "1", None).await.is_err() {
        limit.check("the client writes");
    }
    [start.elapsed(), theirs.join().expect("it ends")].map(|it| it.as_secs_f64())
}

/// Prints the round with the median ratio, and returns whether it keeps the bound.
fn report(what: &str, mut rounds: Vec<[f64; 2]>, bound: f64) -> bool {
    let ratio = |[ours, other]: [f64; 2]| ours / other;
    rounds.sort_by(|one, next| ratio(*one).total_cmp(&ratio(*next)));
    let [least, median, most] = [0, rounds.len() / 2, rounds.len() - 1].map(|at| ratio(rounds[at]));
    let [ours_ms, other_ms] = rounds[rounds.len() / 2].map(|it| it * 1e3);
    println!(
        "client/{what}: {ours_ms:.1} and {other_ms:.1} ms, ratio {median:.3} ({least:.3} to {most:.3}), bound {bound}"
    );
    median <= bound
}

const GETS: usize = 500;
const ROUNDS: usize = 5;
