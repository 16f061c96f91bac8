//! Shows that a change of one member costs about the same in a collection of 10,000 members as in one
//! of 100, on a ring of three with the settings of `chordite init`. It also times a flush. With
//! `-- --test` the rounds are short, and nothing is judged.

use std::env;
use std::time::Instant;

use bench::runner::Runner;
use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::http;
use harness::resp::{Client, Reply};
use harness::ring::Ring;
use harness::usage::Cpu;

fn main() {
    let has = |flag| env::args().any(|argument| argument == flag);
    let is_full = has("--bench") && !has("--test");
    let changes = if is_full { 20_000 } else { 100 };
    let settings = ["minority=refuse", "shards=2", "value_max=8MiB"];
    let ring = RingBuilder::without_init(3).set(&settings).dev();
    let mut client = Client::new(ring.nodes[0].resp, secs(30));
    for command in ["HSET", "SADD", "ZADD"] {
        let mut collections = [100, 10_000].map(|members| Collection {
            command,
            members,
            changes: 0,
        });
        collections
            .iter_mut()
            .for_each(|it| it.change(&mut client, it.members));
        let mut round = || {
            collections
                .each_mut()
                .map(|it| measure(&ring, changes, || it.change(&mut client, changes)))
        };
        let rounds = [(); 5].map(|()| round());
        for (at, (unit, ratio_max)) in [("bytes", 2.0), ("µs of CPU", 3.0)].into_iter().enumerate()
        {
            let mut costs = rounds.map(|[small, large]| (small[at], large[at] / small[at]));
            costs.sort_by(|one, other| one.1.total_cmp(&other.1));
            let (small, ratio) = costs[2];
            println!(
                "deltas/{command}: {small:.0} {unit} with 100 members, and {ratio:.2} times that with 10,000"
            );
            assert!(!is_full || ratio <= ratio_max, "the bound is {ratio_max}");
        }
    }
    let keys = changes * 15;
    send(
        &mut client,
        (0..keys).map(|it| format!("SET {it} value")),
        1_000,
    );
    let start = Instant::now();
    send(&mut client, ["FLUSHDB".into()].into_iter(), 1);
    println!("deltas/FLUSHDB: {keys} keys in {:.0?}", start.elapsed());
    assert!(
        !is_full || start.elapsed() < secs(1) || Runner::from_environment().excuses("FLUSHDB"),
        "the bound is a second"
    );
}

struct Collection {
    command: &'static str,
    members: usize,
    changes: usize,
}

impl Collection {
    /// Once it has its size, a hash or a sorted set changes a member, and a set replaces its oldest one.
    fn change(&mut self, client: &mut Client, count: usize) {
        let Self {
            command,
            members,
            changes,
        } = *self;
        let key = format!("{{slot}}{command}{members}");
        let lines = (changes..changes + count).flat_map(|number| {
            let member = number * 7_919 % members;
            let removal = number.checked_sub(members).filter(|_| command == "SADD");
            let line = match command {
                "HSET" => format!("HSET {key} {member:020} {number:020}"),
                "SADD" => format!("SADD {key} {number:020}"),
                _ => format!("ZADD {key} {} {member:020}", number * 104_729 % 1_000_003),
            };
            removal
                .map(|oldest| format!("SREM {key} {oldest:020}"))
                .into_iter()
                .chain([line])
        });
        send(client, lines, DEPTH);
        self.changes += count;
    }
}

/// The bytes in logs and on links, and the microseconds of CPU, of all nodes for each of `changes`.
fn measure(ring: &Ring, changes: usize, work: impl FnOnce()) -> [f64; 2] {
    let pids = Vec::from_iter(ring.nodes.iter().map(|it| it.pid));
    let bytes = || -> f64 {
        let pages = ring.nodes.iter().map(|it| {
            http::get(it.admin, "/metrics", secs(10))
                .expect("metrics")
                .body
        });
        let text = String::from_iter(pages);
        let is_counted = |line: &&str| {
            line.starts_with("chordite_wal_batch_bytes")
                || line.starts_with("chordite_links_sent_bytes")
        };
        text.lines()
            .filter(is_counted)
            .filter_map(|it| it.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    };
    let cpu = || Cpu::of_all(&pids).expect("the nodes run");
    let (bytes_before, cpu_before) = (bytes(), cpu());
    work();
    let used_us = cpu().since(&cpu_before).as_secs_f64() * 1e6;
    [bytes() - bytes_before, used_us].map(|it| it / changes as f64)
}

fn send(client: &mut Client, lines: impl Iterator<Item = String>, depth: usize) {
    for some in Vec::from_iter(lines).chunks(depth) {
        let words = Vec::from_iter(some.iter().map(|it| Vec::from_iter(it.split(' '))));
        let reply = client.ask(&Vec::from_iter(words.iter().map(Vec::as_slice)));
        assert!(
            matches!(reply, Ok(Reply::Integer(_) | Reply::Text(_))),
            "{reply:?}"
        );
    }
}

/// At a lower depth, the padding of each batch of the log would hide the bytes of its records.
const DEPTH: usize = 64;
