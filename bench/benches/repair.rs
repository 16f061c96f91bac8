//! The cost of moving slots between real nodes with data folders: a join, a stop, a take-over, and
//! a ring in which nothing happens.
//!
//! `cargo bench` fails if a goal is missed. With `-- --test` the rings have few keys, and only the
//! answers are judged.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Instant;
use std::{env, fs, thread};

use bench::ratio;
use bench::runner::Runner;
use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::http;
use harness::resp::{Client, Reply};
use harness::ring::Ring;
use harness::usage::{Cpu, peak_bytes};
use proto::key::Key;

type Case = (&'static str, fn(&mut Run));

const CASES: [Case; 5] = [
    ("repair/join", join),
    ("repair/long_values", long_values),
    ("repair/sigterm", sigterm),
    ("repair/take_over", take_over),
    ("repair/idle", idle),
];

fn main() -> ExitCode {
    let has = |flag| env::args().any(|argument| argument == flag);
    let filter = env::args().nth(1).filter(|it| !it.starts_with("--"));
    let filter = filter.unwrap_or_default();
    let mut run = Run {
        is_full: has("--bench") && !has("--test"),
        code: ExitCode::SUCCESS,
    };
    for (name, measure) in CASES.iter().filter(|it| it.0.contains(&filter)) {
        println!("{name}");
        measure(&mut run);
    }
    run.code
}

/// An empty third node joins and gets all keys. Under one tag it also has to serve them.
fn join(run: &mut Run) {
    let keys = run.size(1_000_000, 10_000);
    let mut sides = [true, false].map(|is_tagged| {
        let ring = start(3);
        let tag = served_by(&ring, 2)
            .next()
            .expect("a node serves some slots");
        let prefix = if is_tagged { format!("{{{tag}}}") } else { tag };
        fill(&ring, &prefix, keys);
        (ring, prefix, Vec::new())
    });
    let mut reads = Reads::default();
    for _ in 0..run.size(3, 1) {
        for (ring, prefix, times) in &mut sides {
            ring.leave(2);
            ring.wait_whole(&[0, 1]);
            fs::remove_dir_all(ring.nodes[2].dir.join("data")).expect("the folder is ours");
            let before = cpu(ring, &[0, 1]);
            reads.beside(ring.nodes[0].resp, prefix, keys, || {
                ring.restart(2);
                wait_copies(ring, keys);
            });
            times.push(cpu(ring, &ring.all()).since(&before).as_secs_f64());
        }
    }
    let [(.., tagged), (.., spread)] = &sides;
    println!("  processor seconds for {keys} keys: {tagged:.2?} tagged, {spread:.2?} spread");
    let ratio = ratio::of_rounds(tagged, spread).expect("a join takes time");
    // A ratio holds on any machine.
    run.judge(
        "tagged over spread, median",
        ratio.median,
        2.0,
        Runner::Idle,
    );
    run.judge_reads(&reads);
}

/// A host returns with an empty disk to a ring of `init`, whose values of 7 MB lie in many slots.
fn long_values(run: &mut Run) {
    let settings = [
        "shards=2",
        "value_max=8MiB",
        "segment_bytes=32MiB",
        "memory_max=2GiB",
    ];
    let mut ring = RingBuilder::new(3).set(&settings).shared().dev();
    let (keys, value) = (run.size(100, 4), "v".repeat(7_000_000));
    let mut client = Client::dial(ring.nodes[0].resp);
    for key in 0..keys {
        let reply = client.ask(&[&["SET", &key.to_string(), &value]]);
        assert_eq!(reply.ok(), Some(Reply::Text("OK".into())));
    }
    ring.kill(2);
    let killed = Instant::now();
    ring.replace(2);
    wait_copies(&ring, keys);
    println!("  {keys} values in {:.1?}", killed.elapsed());
    let peaks = ring
        .nodes
        .iter()
        .map(|it| peak_bytes(it.pid).expect("the node runs"));
    let excess = peaks.max().unwrap_or(0) as f64 - (keys * value.len()) as f64;
    run.judge(
        "MiB beside the values, at the peak",
        excess / f64::from(1 << 20),
        300.0,
        Runner::Idle,
    );
}

fn sigterm(run: &mut Run) {
    let (ring, keys) = (start(3), run.size(3_000_000, 10_000));
    fill(&ring, "key", keys);
    let mut reads = Reads::default();
    reads.beside(ring.nodes[0].resp, "key", keys, || {
        let asked = Instant::now();
        ring.stop(2);
        let took = asked.elapsed().as_secs_f64();
        run.judge_time(&format!("seconds with {keys} keys"), took, 5.0);
        ring.wait_whole(&[0, 1]);
    });
    run.judge_reads(&reads);
}

/// The time from a kill until counters all over the victim's slots count on. A read would not do,
/// because a slot in doubt shows its values too.
fn take_over(run: &mut Run) {
    let keys = run.size(100_000, 2_000);
    let round = |_| {
        let ring = start(3);
        let mut client = Client::dial(ring.nodes[0].resp);
        let counters = served_by(&ring, 2).take(32);
        let commands: Vec<_> = counters.map(|name| format!("INCR {name}")).collect();
        for command in &commands {
            assert_eq!(ask(&mut client, command), Reply::Integer(1));
        }
        fill(&ring, "key", keys);
        let killed = Instant::now();
        ring.kill(2);
        for command in &commands {
            let count = || match ask(&mut client, command) {
                Reply::Integer(count) => Some(count),
                _ => None,
            };
            let count = deadline::poll(secs(30), millis(2), count);
            assert!(count > Some(1), "{command}: {count:?}");
        }
        killed.elapsed().as_secs_f64()
    };
    let times: Vec<_> = (0..run.size(3, 1)).map(round).collect();
    let what = format!("seconds with {keys} keys, slowest of {times:.3?}");
    run.judge_time(&what, times.into_iter().fold(0.0, f64::max), 1.0);
}

fn idle(run: &mut Run) {
    let ring = start(5);
    deadline::pass(secs(run.size(5, 0) as u64));
    let (before, since) = (cpu(&ring, &ring.all()), Instant::now());
    deadline::pass(secs(run.size(30, 1) as u64));
    let used = cpu(&ring, &ring.all()).since(&before);
    let percent = 100.0 * used.div_duration_f64(since.elapsed());
    run.judge_time("per cent of a core, five nodes together", percent, 2.0);
}

struct Run {
    is_full: bool,
    code: ExitCode,
}

impl Run {
    const fn size(&self, full: usize, smoke: usize) -> usize {
        if self.is_full { full } else { smoke }
    }

    fn judge_time(&mut self, what: &str, figure: f64, goal: f64) {
        self.judge(what, figure, goal, Runner::from_environment());
    }

    fn judge(&mut self, what: &str, figure: f64, goal: f64, runner: Runner) {
        let verdict = if !self.is_full || figure >= goal && runner.excuses(what) {
            "not judged"
        } else {
            self.verdict(figure < goal)
        };
        println!("  {what}: {figure:.3}, goal under {goal}: {verdict}");
    }

    fn judge_reads(
        &mut self,
        Reads {
            all,
            failed,
            slowest_s,
        }: &Reads,
    ) {
        let (verdict, count) = (self.verdict(failed.is_empty()), failed.len());
        println!("  failed reads: {count} of {all} (slowest {slowest_s:.3} s), goal 0: {verdict}");
        failed.iter().take(3).for_each(|it| println!("    {it:?}"));
    }

    fn verdict(&mut self, is_met: bool) -> &'static str {
        if is_met {
            return "ok";
        }
        self.code = ExitCode::FAILURE;
        "MISSED"
    }
}

#[derive(Default)]
struct Reads {
    all: usize,
    /// The answers that were not the value.
    failed: Vec<Reply>,
    slowest_s: f64,
}

impl Reads {
    /// Reads one key after the other for as long as `work` takes.
    fn beside(&mut self, node: SocketAddr, prefix: &str, keys: usize, work: impl FnOnce()) {
        let mut client = Client::dial(node);
        thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(millis(5)) == Err(RecvTimeoutError::Timeout) {
                    let asked = Instant::now();
                    let answer = ask(
                        &mut client,
                        &format!("GET {prefix}{}", self.all * 7_919 % keys),
                    );
                    self.all += 1;
                    self.slowest_s = self.slowest_s.max(asked.elapsed().as_secs_f64());
                    self.failed
                        .extend(Some(answer).filter(|it| *it != Reply::Text(VALUE.into())));
                }
            });
            work();
        });
    }
}

/// Sends an inline command.
fn ask(client: &mut Client, command: &str) -> Reply {
    let sent = client.send(format!("{command}\r\n").as_bytes());
    sent.and_then(|()| client.receive()).expect("an answer")
}

/// A ring with the settings of `chordite init`, and one shard on each node.
fn start(nodes: usize) -> Ring {
    let settings = [
        "segment_bytes=32MiB",
        "virtual_nodes=32",
        "cross_slot_multi=split",
    ];
    let ring = RingBuilder::new(nodes).set(&settings).shared().dev();
    ring.wait_whole(&ring.all());
    ring
}

/// Names whose slots a node serves while all nodes run.
fn served_by(ring: &Ring, node: usize) -> impl Iterator<Item = String> {
    let names = (0..).map(|number: u32| format!("n{number}:"));
    names.filter(move |name| ring.owner(&ring.all(), Key::from_name(name).as_bytes()) == node)
}

fn fill(ring: &Ring, prefix: &str, keys: usize) {
    let node = ring.nodes[0].resp;
    let write = |writer: usize| {
        let mut client = Client::dial(node);
        for first in (writer * BATCH..keys).step_by(WRITERS * BATCH) {
            let pairs = (first..keys)
                .take(BATCH)
                .map(|key| format!(" {prefix}{key} {VALUE}"));
            assert_eq!(
                ask(&mut client, &format!("MSET{}", pairs.collect::<String>())),
                Reply::Text("OK".into())
            );
        }
    };
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || write(writer));
        }
    });
    wait_copies(ring, keys);
}

/// Waits until each node has all keys, and the ring knows it.
fn wait_copies(ring: &Ring, keys: usize) {
    for node in &ring.nodes {
        deadline::until("the node has all keys", secs(180), || {
            let metrics = http::get(node.admin, "/metrics", secs(20)).ok()?.body;
            let held = metrics
                .lines()
                .find_map(|it| it.strip_prefix("chordite_store_records "));
            (held?.parse::<f64>().ok()? >= keys as f64).then_some(())
        });
    }
    ring.wait_whole(&ring.all());
}

fn cpu(ring: &Ring, nodes: &[usize]) -> Cpu {
    let pids: Vec<_> = nodes.iter().map(|node| ring.nodes[*node].pid).collect();
    Cpu::of_all(&pids).expect("the nodes run")
}

const VALUE: &str = "written";
const BATCH: usize = 400;
const WRITERS: usize = 8;
