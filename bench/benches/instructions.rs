//! Counts the instructions that a request needs in the engine, with callgrind. The count hardly
//! depends on the machine, and not at all on its load. If a path needs more than its bound, this
//! program names the path and fails. It also counts the allocations and the frames of reads.
//!
//! `cargo bench --bench instructions`, with valgrind installed. Incremental builds exceed the
//! bounds.
//!
//! Each path on the ring takes about half a minute, most of it to found the ring. The program checks
//! that copies have ranks, that a confirmed read waits for another node, and that all three nodes
//! store each write. Each turn ends as in a node, by polling the outputs and the next timeout.

use std::collections::BTreeMap;
use std::env;
use std::hint::black_box;
use std::process::{self, Command, ExitCode};
use std::time::Duration;

use engine::core::{Builder, Core, OPERATIONS_MAX};
use engine::request::Ticket;
use engine::testnet::{Place, Plan, Reads, TestNet};
use proto::key::Key;
use proto::message::Request;
use proto::resp::{self, Parse, Words};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;
use stats_alloc::{Region, StatsAlloc};
use storage::shard::{Shard, ShardConfig};
use storage::store::record::Record;
use storage::wal::memory_disk::MemoryDisk;
use storage::wal::settings::LogConfig;

#[path = "shared/log.rs"]
mod log;

use self::log::log_config;

/// The same allocator as in the node, with counters.
#[global_allocator]
static ALLOCATOR: StatsAlloc<mimalloc::MiMalloc> = StatsAlloc::new(mimalloc::MiMalloc);

/// A path of requests, and the most instructions that one request may need. The bounds are at most
/// about 2 % above the counts.
struct Path {
    name: &'static str,
    bound: u64,
    /// Prepares, and then sends all requests in each round of [`rounds`].
    run: fn(),
}

const PATHS: [Path; 15] = [
    Path {
        name: "read a command",
        bound: 142,
        run: read,
    },
    Path {
        name: "get",
        bound: 282,
        run: get,
    },
    Path {
        name: "put",
        bound: 380,
        run: put,
    },
    Path {
        name: "put with a log",
        bound: 1_355,
        run: put_logged,
    },
    Path {
        name: "get across cores",
        bound: 1_465,
        run: || across_cores(Request::get),
    },
    Path {
        name: "put across cores",
        bound: 2_280,
        run: || across_cores(put_request),
    },
    Path {
        name: "local get",
        bound: 1_125,
        run: || get_in_ring(Reads::Local, TURN),
    },
    Path {
        name: "leased get",
        bound: 1_255,
        run: || get_in_ring(Reads::Leased, TURN),
    },
    Path {
        name: "confirmed get",
        bound: 2_380,
        run: || get_in_ring(Reads::Confirmed, TURN),
    },
    Path {
        name: "confirmed get, alone",
        bound: 12_050,
        run: || get_in_ring(Reads::Confirmed, 1),
    },
    Path {
        name: "forwarded get",
        bound: 2_630,
        run: || get_forwarded(Reads::Leased),
    },
    Path {
        name: "voted get",
        bound: 2_700,
        run: || get_forwarded(Reads::Confirmed),
    },
    Path {
        name: REPLICATED,
        bound: 8_955,
        run: || put_in_ring(true, TURN),
    },
    Path {
        name: "replicated put, alone",
        bound: 35_665,
        run: || put_in_ring(true, 1),
    },
    Path {
        name: FORWARDED,
        bound: 11_865,
        run: || put_in_ring(false, TURN),
    },
];

/// Counts all paths, or those whose name contains the first argument. Callgrind runs this program
/// again, with the name of a path.
fn main() -> ExitCode {
    let mut arguments = env::args().skip(1);
    let filter = arguments.next();
    if filter.as_deref() == Some(RUN) {
        let name = arguments.next();
        let path = PATHS.iter().find(|path| Some(path.name) == name.as_deref());
        (path.expect("a path").run)();
        return ExitCode::SUCCESS;
    }
    // Cargo adds options of its own.
    let filter = filter.filter(|it| !it.starts_with("--"));
    let filter = filter.unwrap_or_default();
    let (mut is_slower, mut counts) = (false, BTreeMap::new());
    for path in PATHS.iter().filter(|path| path.name.contains(&filter)) {
        let each = count(path) / (ROUNDS * REQUESTS as u64);
        assert!(each > 0, "callgrind needs the symbols of this program");
        let over = 100.0 * (each as f64 / path.bound as f64 - 1.0);
        let verdict = if each > path.bound {
            is_slower = true;
            format!("SLOWER: {over:.1} % above the bound")
        } else {
            "ok".to_owned()
        };
        let (name, bound) = (path.name, path.bound);
        println!("{name:<22} {each:>6} instructions, at most {bound:>6}: {verdict}");
        counts.insert(name, each);
        is_slower |= match name {
            "leased get" => !judge_reads(Reads::Leased),
            "confirmed get" => !judge_reads(Reads::Confirmed),
            _ => false,
        };
    }
    if let (Some(own), Some(forwarded)) = (counts.get(REPLICATED), counts.get(FORWARDED)) {
        let (name, further) = ("forwarding", forwarded.saturating_sub(*own));
        println!("{name:<22} {further:>6} instructions: {FORWARDED} less {REPLICATED}");
    }
    ExitCode::from(u8::from(is_slower))
}

/// Prints the allocations of a pipelined read and the frames of a lone one. Returns whether both are
/// within their bounds.
fn judge_reads(reads: Reads) -> bool {
    let (mut ring, keys) = filled_ring(reads, true);
    let before = frames_in(&ring);
    for key in keys.chunks(1) {
        ring.skip(Duration::from_secs(1) / LONE_READS_PER_S);
        ask(&mut ring, key, Request::get);
    }
    let frames = (frames_in(&ring) - before) as f64 / REQUESTS as f64;
    ask(&mut ring, &keys[..TURN], Request::get);
    let region = Region::new(&ALLOCATOR);
    for turn in keys.chunks(TURN) {
        ask(&mut ring, turn, Request::get);
    }
    let allocations = region.change().allocations + region.change().reallocations;
    let figures = [
        ("allocations", allocations as f64 / REQUESTS as f64, 0.2),
        (
            "frames alone",
            frames,
            if reads == Reads::Leased { 0.2 } else { 2.0 },
        ),
    ];
    for (what, count, bound) in figures {
        let verdict = if count <= bound { "ok" } else { "TOO MANY" };
        println!("{count:>29.2} {what:>12}, at most {bound:>6}: {verdict}");
    }
    figures.iter().all(|(_, count, bound)| count <= bound)
}

/// The instructions of the counted rounds of a path.
fn count(path: &Path) -> u64 {
    let program = env::current_exe().expect("a process knows its program");
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .args(["--instr-atstart=no", "--toggle-collect=*counted_rounds*"])
        .arg(program)
        .args([RUN, path.name])
        .output()
        .expect("valgrind has to be installed");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "callgrind failed:\n{text}");
    let collected = text.lines().find_map(|line| line.split_once("Collected :"));
    let (_, number) = collected.expect("callgrind tells what it collected");
    number.trim().parse().expect("a number of instructions")
}

/// Calls `round` with the number of each round. The first one lets the buffers grow, and is not
/// counted.
fn rounds(mut round: impl FnMut(u64)) {
    round(0);
    start_instrumentation();
    counted_rounds(black_box(&mut round));
}

/// With instrumentation from the start, callgrind would take minutes to found a ring.
fn start_instrumentation() {
    let mut vgdb = Command::new("vgdb")
        .arg(format!("--pid={}", process::id()))
        .args(["--max-invoke-ms=0", "instrumentation", "on"])
        .spawn()
        .expect("vgdb comes with valgrind");
    // Without the right to trace this process, the command arrives only while it runs.
    while vgdb.try_wait().expect("it is a child").is_none() {}
}

/// Callgrind counts only within the function of this name.
#[inline(never)]
fn counted_rounds(round: &mut dyn FnMut(u64)) {
    for number in 1..=ROUNDS {
        round(number);
    }
}

/// Reads commands of the Redis protocol.
fn read() {
    let (commands, mut words) = (commands(), Words::default());
    rounds(|_| {
        let mut rest = &commands[..];
        while let Parse::Command { consumed } = resp::parse(rest, &mut words) {
            black_box(words.get(rest, 1));
            rest = &rest[consumed..];
        }
        assert!(rest.is_empty());
    });
}

/// Reads values as a turn does: first it prefetches all keys.
fn get() {
    let (shard, _) = filled(None);
    rounds(|_| {
        for first in (0..REQUESTS).step_by(TURN) {
            let keys: [Key; TURN] = std::array::from_fn(|at| key(first + at));
            let mut probes = keys.map(|key| shard.prepare(&key));
            probes.iter_mut().for_each(|probe| shard.warm(probe));
            for (key, probe) in keys.iter().zip(probes) {
                assert!(black_box(shard.read(probe, key, Now::at_ms(2))).is_some());
            }
        }
    });
}

/// Replaces values in memory.
fn put() {
    let (mut shard, mut disk) = filled(None);
    rounds(|round| write(&mut shard, &mut disk, 2 + round));
}

/// Replaces values with a log behind them.
fn put_logged() {
    let (mut shard, mut disk) = filled(Some(log_config()));
    rounds(|round| write(&mut shard, &mut disk, 2 + round));
}

/// Sends requests to the first shard of a node for keys of the second. The count has both shards.
fn across_cores(request: impl Fn(Key) -> Request<&'static [u8]>) {
    let mut node = found(Plan::without_init(1, 2));
    let keys = (0..).map(key).filter(|key| key.slot().shard(2) == 1);
    let keys: Vec<_> = keys.take(REQUESTS).collect();
    for turn in keys.chunks(TURN) {
        ask(&mut node, turn, put_request);
    }
    rounds(|_| {
        for turn in keys.chunks(TURN) {
            ask(&mut node, turn, &request);
        }
    });
}

fn put_request(key: Key) -> Request<&'static [u8]> {
    Request::put(key, 0, &[7; VALUE_BYTES])
}

/// Reads values from the node that serves them, so many in each turn.
fn get_in_ring(reads: Reads, turn_len: usize) {
    let (mut ring, keys) = filled_ring(reads, true);
    // The first read brings the lease. A confirmed one always waits for the turn of another node.
    ask(&mut ring, &keys, Request::get);
    let at_once = if reads == Reads::Confirmed {
        0
    } else {
        turn_len
    };
    rounds(|_| {
        for turn in keys.chunks(turn_len) {
            assert_eq!(ask(&mut ring, turn, Request::get), at_once);
        }
    });
}

/// Reads values that the other nodes serve from their leases, or by the votes of the first node.
fn get_forwarded(reads: Reads) {
    let (mut ring, keys) = filled_ring(reads, false);
    rounds(|_| {
        for turn in keys.chunks(TURN) {
            assert_eq!(ask(&mut ring, turn, Request::get), 0);
        }
    });
}

/// Replaces values on three nodes, through the one that serves them or through another one.
fn put_in_ring(is_local: bool, turn_len: usize) {
    let (mut ring, keys) = filled_ring(Reads::Leased, is_local);
    let mut value = [0; VALUE_BYTES];
    rounds(|round| {
        value.fill(round as u8);
        for turn in keys.chunks(turn_len) {
            assert_eq!(ask(&mut ring, turn, |key| Request::put(key, 0, &value)), 0);
        }
    });
    for shard in ring.shards().map(Core::shard) {
        for key in &keys {
            let record = shard.read(shard.prepare(key), key, ring.now());
            assert!(record.is_some_and(|record| record.value == value));
        }
    }
}

/// A ring, and the keys of its values. The first node serves all of these keys, or none.
fn filled_ring(reads: Reads, is_local: bool) -> (TestNet, Vec<Key>) {
    let mut ring = found(Plan {
        reads,
        generations: Some(runtime::generations),
        ..Plan::new(3, 1)
    });
    let first = ring.core(FIRST).expect("the node runs");
    assert_eq!(first.confirms_reads(), reads == Reads::Confirmed);
    let keys = (0..).map(key).filter(|key| first.serves(key) == is_local);
    let keys: Vec<_> = keys.take(REQUESTS).collect();
    for turn in keys.chunks(TURN) {
        ask(&mut ring, turn, put_request);
    }
    (ring, keys)
}

/// Founds a ring with the sizes of real nodes.
fn found(mut plan: Plan) -> TestNet {
    plan.adjust = |Builder { config, .. }: &mut Builder| {
        config.virtual_nodes = 32;
        config.params.value_max = 8 << 20;
        config.store = SHARD;
        config.operations_max = OPERATIONS_MAX;
        config.operations_bytes_max = 64 << 20;
        if let Some(log) = &mut config.log {
            log.segment_bytes = log_config().segment_bytes;
        }
    };
    plan.slots = Slot::all().collect();
    plan.disk = MemoryDisk::that_forgets();
    let ring = plan.found();
    assert!(ring.shards().all(Core::has_format_5));
    ring
}

/// Gives the first shard a request for each key in one turn, and checks their answers. Returns the
/// number of answers that needed no other shard and no disk.
fn ask<'a>(ring: &mut TestNet, keys: &[Key], request: impl Fn(Key) -> Request<&'a [u8]>) -> usize {
    ring.on(FIRST, |core, now| {
        for (ticket, key) in (0..).zip(keys) {
            core.handle_request(Ticket(ticket), request(*key), now);
        }
    });
    let at_once = take_successes(ring);
    ring.deliver();
    assert_eq!(at_once + take_successes(ring), keys.len());
    at_once
}

fn take_successes(ring: &mut TestNet) -> usize {
    let successes = ring.take_successes();
    assert!(successes.lone_writes == 0 || ring.plan().hosts == 1);
    successes.values + successes.writes
}

fn frames_in(ring: &TestNet) -> u64 {
    ring.shards().map(|core| core.counters().frames_in).sum()
}

fn commands() -> Vec<u8> {
    let command = |number: usize| format!("*2\r\n$3\r\nGET\r\n$8\r\n{number:08}\r\n");
    (0..REQUESTS).map(command).collect::<String>().into_bytes()
}

/// A shard that has a value of every key.
fn filled(log: Option<LogConfig>) -> (Shard, MemoryDisk) {
    let config = SHARD;
    let mut disk = MemoryDisk::that_forgets();
    let mut shard = match log {
        Some(log) => Shard::with_log(config, log, None, &[]),
        None => Shard::new(config),
    };
    serve(&mut shard, &mut disk);
    write(&mut shard, &mut disk, 1);
    assert_eq!(shard.memory().records, REQUESTS as u64);
    (shard, disk)
}

fn write(shard: &mut Shard, disk: &mut MemoryDisk, stamp: u64) {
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
fn serve(shard: &mut Shard, disk: &mut MemoryDisk) {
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

const FIRST: Place = (0, 0);

const REPLICATED: &str = "replicated put";
const FORWARDED: &str = "forwarded put";

/// The argument with which callgrind runs this program.
const RUN: &str = "--run";

const ROUNDS: u64 = 2;

/// Requests of one round.
const REQUESTS: usize = 1_000;

/// Requests of one turn, unless a request is alone.
const TURN: usize = 20;

const LONE_READS_PER_S: u32 = 2_000;
const VALUE_BYTES: usize = 64;
const SHARD: ShardConfig = ShardConfig {
    memory_max: 1 << 30,
    tombstone_age_ms: 86_400_000,
    seed: 0x5eed,
};
