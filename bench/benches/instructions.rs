//! Counts the instructions that a request needs in the engine, with callgrind. The count hardly
//! depends on the machine, and not at all on its load. If a path needs more than its bound, this
//! program names the path and fails.
//!
//! `cargo bench --bench instructions`, with valgrind installed. Incremental builds exceed the
//! bounds.

use std::env;
use std::hint::black_box;
use std::process::{Command, ExitCode};

use node::engine::shard::{Shard, ShardConfig};
use node::engine::store::record::Record;
use node::engine::wal::settings::LogConfig;
use proto::key::Key;
use proto::message::Request;
use proto::resp::{self, Parse, Words};
use proto::time::Now;
use proto::version::Version;

#[path = "shared/disk.rs"]
mod disk;
#[path = "shared/ring.rs"]
mod ring;

use self::disk::{Disk, log_config};
use self::ring::Ring;

/// The same allocator as in the node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A path of requests, and the most instructions that one request may need. The bounds are 10 %
/// above what was counted when they were set: two builds of the same source differ by up to 6 %.
struct Path {
    name: &'static str,
    bound: u64,
    /// Prepares, and then sends all requests so many times.
    run: fn(u64),
}

const PATHS: [Path; 8] = [
    Path {
        name: "read a command",
        bound: 152,
        run: read,
    },
    Path {
        name: "get",
        bound: 285,
        run: get,
    },
    Path {
        name: "put",
        bound: 540,
        run: put,
    },
    Path {
        name: "put with a log",
        bound: 1480,
        run: put_logged,
    },
    Path {
        name: "get across cores",
        bound: 1_650,
        run: |rounds| across_cores(rounds, Request::get),
    },
    Path {
        name: "put across cores",
        bound: 2_480,
        run: |rounds| across_cores(rounds, put_request),
    },
    Path {
        name: "replicated put",
        bound: 11_000,
        run: |rounds| put_in_ring(rounds, true),
    },
    Path {
        name: "forwarded put",
        bound: 15_200,
        run: |rounds| put_in_ring(rounds, false),
    },
];

/// Counts all paths, or those whose name contains the first argument. Callgrind runs this program
/// again, with the name of a path and the number of rounds.
fn main() -> ExitCode {
    let mut arguments = env::args().skip(1);
    let filter = arguments.next();
    if filter.as_deref() == Some(RUN) {
        let name = arguments.next();
        let path = PATHS.iter().find(|path| Some(path.name) == name.as_deref());
        let rounds = arguments.next().and_then(|rounds| rounds.parse().ok());
        (path.expect("a path").run)(rounds.expect("a number of rounds"));
        return ExitCode::SUCCESS;
    }
    // Cargo adds options of its own.
    let filter = filter.filter(|it| !it.starts_with("--"));
    let filter = filter.unwrap_or_default();
    let mut is_slower = false;
    for path in PATHS.iter().filter(|path| path.name.contains(&filter)) {
        // The instructions before the first request are the same in both runs.
        let all = count(path, 3) - count(path, 1);
        let each = all / (2 * REQUESTS as u64);
        let over = 100.0 * (each as f64 / path.bound as f64 - 1.0);
        let verdict = if each > path.bound {
            is_slower = true;
            format!("SLOWER: {over:.1} % above the bound")
        } else {
            "ok".to_owned()
        };
        let (name, bound) = (path.name, path.bound);
        println!("{name:<16} {each:>6} instructions, at most {bound:>6}: {verdict}");
    }
    ExitCode::from(u8::from(is_slower))
}

/// The instructions of this program with so many rounds of a path.
fn count(path: &Path, rounds: u64) -> u64 {
    let program = env::current_exe().expect("a process knows its program");
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program)
        .args([RUN, path.name, &rounds.to_string()])
        .output()
        .expect("valgrind has to be installed");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "callgrind failed:\n{text}");
    let collected = text.lines().find_map(|line| line.split_once("Collected :"));
    let (_, number) = collected.expect("callgrind tells what it collected");
    number.trim().parse().expect("a number of instructions")
}

/// Reads commands of the Redis protocol.
fn read(rounds: u64) {
    let (commands, mut words) = (commands(), Words::default());
    for _ in 0..rounds {
        let mut rest = &commands[..];
        while let Parse::Command { consumed } = resp::parse(rest, &mut words) {
            black_box(words.get(rest, 1));
            rest = &rest[consumed..];
        }
        assert!(rest.is_empty());
    }
}

/// Reads values as a turn does: first it prefetches all keys.
fn get(rounds: u64) {
    let (shard, _) = filled(None);
    for first in (0..rounds).flat_map(|_| (0..REQUESTS).step_by(TURN)) {
        let keys: [Key; TURN] = std::array::from_fn(|at| key(first + at));
        let mut probes = keys.map(|key| shard.prepare(&key));
        probes.iter_mut().for_each(|probe| shard.warm(probe));
        for (key, probe) in keys.iter().zip(probes) {
            assert!(black_box(shard.read(probe, key, Now::at_ms(2))).is_some());
        }
    }
}

/// Replaces values in memory.
fn put(rounds: u64) {
    let (mut shard, mut disk) = filled(None);
    (0..rounds).for_each(|round| write(&mut shard, &mut disk, 2 + round));
}

/// Replaces values with a log behind them.
fn put_logged(rounds: u64) {
    let (mut shard, mut disk) = filled(Some(log_config()));
    (0..rounds).for_each(|round| write(&mut shard, &mut disk, 2 + round));
}

/// Sends requests to the first core of a node for keys of the second. The count has both cores.
fn across_cores(rounds: u64, request: impl Fn(Key) -> Request<&'static [u8]>) {
    let mut node = Ring::of_two_cores(SHARD);
    let keys = (0..).map(key).filter(|key| key.slot().core(2) == 1);
    let keys: Vec<_> = keys.take(REQUESTS).collect();
    for turn in keys.chunks(TURN) {
        node.ask(turn, put_request);
    }
    for turn in (0..rounds).flat_map(|_| keys.chunks(TURN)) {
        node.ask(turn, &request);
    }
}

fn put_request(key: Key) -> Request<&'static [u8]> {
    Request::put(key, 0, &[7; VALUE_BYTES])
}

/// Replaces values on three nodes, through the one that serves them or through another one.
fn put_in_ring(rounds: u64, is_local: bool) {
    let mut ring = Ring::of_three(SHARD);
    let keys: Vec<_> = (0..)
        .map(key)
        .filter(|key| ring.is_local(key) == is_local)
        .take(REQUESTS)
        .collect();
    for turn in (0..rounds).flat_map(|_| keys.chunks(TURN)) {
        ring.ask(turn, put_request);
    }
}

fn commands() -> Vec<u8> {
    let command = |number: usize| format!("*2\r\n$3\r\nGET\r\n$8\r\n{number:08}\r\n");
    (0..REQUESTS).map(command).collect::<String>().into_bytes()
}

/// A shard that has a value of every key.
fn filled(log: Option<LogConfig>) -> (Shard, Disk) {
    let config = SHARD;
    let mut disk = Disk::that_forgets();
    let mut shard = match log {
        Some(log) => Shard::with_log(config, log, &[]),
        None => Shard::new(config),
    };
    serve(&mut shard, &mut disk);
    write(&mut shard, &mut disk, 1);
    assert_eq!(shard.memory().records, REQUESTS as u64);
    (shard, disk)
}

fn write(shard: &mut Shard, disk: &mut Disk, stamp: u64) {
    for number in 0..REQUESTS {
        let version = Version { stamp, source: 1 };
        let record = Record::new(key(number), version, 0, &[7; VALUE_BYTES]);
        let applied = shard.apply(&record, None, Now::at_ms(1));
        applied.expect("the shard has room");
        if number % TURN == TURN - 1 {
            serve(shard, disk);
        }
    }
}

/// Executes the jobs of the shard's log until there are no more.
fn serve(shard: &mut Shard, disk: &mut Disk) {
    let now = Now::at_ms(1);
    while let Some(job) = shard.poll_job(now) {
        shard.handle_disk(disk.carry_out(job), now);
    }
}

fn key(number: usize) -> Key {
    let mut bytes = [b'k'; 32];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Key::from_bytes(bytes)
}

/// The argument with which callgrind runs this program.
const RUN: &str = "--run";

const REQUESTS: usize = 1_000;

/// Requests of one turn.
const TURN: usize = 20;

const VALUE_BYTES: usize = 64;
const SHARD: ShardConfig = ShardConfig {
    memory_max: 1 << 30,
    tombstone_age_ms: 86_400_000,
    seed: 0x5eed,
};
