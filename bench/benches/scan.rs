//! Shows how the time of a scan grows with the keys of a ring of four: spread over all slots, and
//! under one tag. With `-- --test` the rings are small, and the time is not judged.

use std::env;
use std::ops::Range;
use std::time::Instant;

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::http;
use harness::resp::{Client, OK};
use harness::ring::Ring;

fn main() {
    let has = |flag| env::args().any(|argument| argument == flag);
    let is_full = has("--bench") && !has("--test");
    let few = if is_full { 20_000 } else { BATCH };
    for prefix in ["spread", "{tag}"] {
        let rings = [few, 10 * few].map(|keys| {
            let ring = RingBuilder::without_init(4)
                .set(&["fsync=never"])
                .shared()
                .dev();
            fill(&ring, prefix, 0..keys);
            (ring, keys)
        });
        let round = |_| rings.each_ref().map(|(ring, keys)| scan_s(ring, *keys));
        let mut rounds = [(); 5].map(round);
        rounds.sort_by(|one, other| (one[1] / one[0]).total_cmp(&(other[1] / other[0])));
        let [short, long] = rounds[2];
        println!(
            "scan/{prefix}: {few} keys in {short:.3} s; ten times as many take {:.1} times as long",
            long / short
        );
        assert!(
            !is_full || long / short < GROWTH_MAX,
            "the bound is {GROWTH_MAX}"
        );
    }
}

fn fill(ring: &Ring, prefix: &str, keys: Range<usize>) {
    let mut client = Client::dial(ring.nodes[0].resp);
    for first in keys.step_by(BATCH) {
        let pairs: Vec<_> = (first..first + BATCH)
            .map(|key| format!("{prefix}{key:040} 1"))
            .collect();
        let command = format!("MSET {}\r\n", pairs.join(" "));
        client.send(command.as_bytes()).expect("the node reads");
        client.expect(OK.as_bytes());
    }
}

fn scan_s(ring: &Ring, keys: usize) -> f64 {
    let (start, mut cursor, mut found) = (Instant::now(), 0, 0);
    loop {
        let path = format!("/keys?count=10&cursor={cursor}");
        let page = http::get(ring.nodes[1].admin, &path, secs(20))
            .expect("a page")
            .json();
        found += page["keys"].as_array().expect("a list").len();
        cursor = page["cursor"].as_u64().expect("a cursor");
        if cursor == 0 {
            assert_eq!(found, keys);
            return start.elapsed().as_secs_f64();
        }
    }
}

/// Linear growth gives 10, and quadratic growth 100.
const GROWTH_MAX: f64 = 20.0;
const BATCH: usize = 200;
