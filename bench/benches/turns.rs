//! The most processor time that a lone node with one shard spends between two PINGs, while a million keys
//! are flushed, expire, are evicted or are scanned. Valkey takes turns with it, if it is installed. With
//! `-- --test` the keys are few, and nothing is judged. An argument such as `-- Scan` chooses cases.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;
use std::{env, thread};

use bench::runner::Runner;
use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::resp::{Client, OK, Pipeline, Reply};
use harness::usage::Cpu;
use harness::valkey;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    Flush,
    Expiry,
    Eviction,
    Scan,
}

fn main() {
    let has = |flag| env::args().any(|argument| argument == flag);
    let is_full = has("--bench") && !has("--test");
    let (keys, rounds) = if is_full { (1_000_000, 5) } else { (50_000, 1) };
    let filter = env::args().skip(1).find(|it| !it.starts_with("--"));
    let mut missed = Vec::new();
    for work in [Work::Flush, Work::Expiry, Work::Eviction, Work::Scan] {
        for prefix in ["spread", "{slot}"] {
            let name = format!("turns/{work:?}/{prefix}");
            if filter.as_ref().is_some_and(|it| !name.contains(it)) {
                continue;
            }
            let case = Case { work, prefix, keys };
            let (mut ours, mut theirs): (Vec<_>, Vec<_>) = (0..rounds)
                .map(|_| (case.on_node(), case.on_valkey()))
                .unzip();
            ours.sort_unstable();
            theirs.sort_unstable();
            let median = ours[rounds / 2];
            let beside = theirs[rounds / 2].map(|it| format!("; Valkey {it:.1?}"));
            println!(
                "{name}: {median:.1?}, at most {:.1?}{}",
                ours[rounds - 1],
                beside.unwrap_or_default()
            );
            if is_full && median > GAP_MAX && !Runner::from_environment().excuses(&name) {
                missed.push(name);
            }
        }
    }
    assert!(missed.is_empty(), "above {GAP_MAX:?}: {missed:?}");
}

struct Case {
    work: Work,
    prefix: &'static str,
    keys: usize,
}

impl Case {
    fn on_node(&self) -> Duration {
        let mut node =
            RingBuilder::new(1).set(&["shards=1", "flush=allow", "data_dir=data", "fsync=never"]);
        if self.work == Work::Eviction {
            node = node.set(&[
                "eviction=allkeys-lru",
                &format!("memory_max={}", self.cache_bytes()),
            ]);
        }
        let node = node.single();
        self.measure(node.plan.resp(), node.process.pid())
    }

    fn on_valkey(&self) -> Option<Duration> {
        let (process, address) = valkey::start()?;
        if self.work == Work::Eviction {
            let bytes = self.cache_bytes().to_string();
            ask(
                &mut Client::dial(address),
                &[
                    "CONFIG",
                    "SET",
                    "maxmemory-policy",
                    "allkeys-lru",
                    "maxmemory",
                    &bytes,
                ],
            );
        }
        Some(self.measure(address, process.pid()))
    }

    /// The first keys fill a cache of this size.
    const fn cache_bytes(&self) -> usize {
        self.keys * 64
    }

    fn measure(&self, address: SocketAddr, pid: u32) -> Duration {
        let mut client = Client::dial(address);
        let end = files::utc::wall_clock() + LIFE;
        let expiry = ["PXAT", &end.as_millis().to_string()];
        self.fill(
            &mut client,
            0..self.keys,
            if self.work == Work::Expiry {
                &expiry
            } else {
                &[]
            },
        );
        assert!(
            self.work != Work::Expiry || files::utc::wall_clock() < end,
            "the keys have expired too early"
        );
        thread::scope(|scope| {
            let worker = scope.spawn(|| self.work(&mut client));
            let (mut pinger, mut longest) = (Client::dial(address), Duration::ZERO);
            let cpu = || Cpu::of(pid).expect("the server runs");
            let mut last = cpu();
            while !worker.is_finished() {
                ask(&mut pinger, &["PING"]);
                let before = std::mem::replace(&mut last, cpu());
                longest = longest.max(last.since(&before));
            }
            longest
        })
    }

    fn work(&self, client: &mut Client) {
        match self.work {
            Work::Flush => drop(ask(client, &["FLUSHDB", "ASYNC"])),
            Work::Expiry => {
                let is_empty = || (ask(client, &["DBSIZE"]) == Reply::Integer(0)).then_some(());
                deadline::poll(secs(60), millis(200), is_empty).expect("all keys expire");
            }
            Work::Eviction => return self.fill(client, self.keys..2 * self.keys, &[]),
            Work::Scan => return assert!(scan(client) >= self.keys),
        }
        deadline::pass(FREEING_TIME);
    }

    fn fill(&self, client: &mut Client, keys: Range<usize>, options: &[&str]) {
        for first in keys.step_by(DEPTH) {
            let mut pipeline = Pipeline::default();
            for key in first..first + DEPTH {
                let name = format!("{}{key}", self.prefix);
                pipeline.add(
                    &[&["SET", &name, "a value of 20 bytes."], options].concat(),
                    OK,
                );
            }
            client.check(&pipeline);
        }
    }
}

/// Returns the number of keys.
fn scan(client: &mut Client) -> usize {
    let (mut cursor, mut found) = (String::from("0"), 0);
    loop {
        let Reply::List(page) = ask(client, &["SCAN", &cursor, "COUNT", "1000"]) else {
            panic!("SCAN answers with a list")
        };
        let [Reply::Text(next), Reply::List(keys)] = &page[..] else {
            panic!("{page:?}")
        };
        (cursor, found) = (next.clone(), found + keys.len());
        if cursor == "0" {
            return found;
        }
    }
}

fn ask(client: &mut Client, words: &[&str]) -> Reply {
    let reply = client.ask(&[words]).expect("the server answers");
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    reply
}

const GAP_MAX: Duration = Duration::from_millis(30);
const DEPTH: usize = 500;
/// Longer than the writes take on a slow machine, so that all keys expire at once.
const LIFE: Duration = Duration::from_secs(15);
/// Covers the freeing of the keys, and the return of their memory to the system.
const FREEING_TIME: Duration = Duration::from_millis(2_500);
