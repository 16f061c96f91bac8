//! The processor time that real hosts spend on changes of their ring: a founding, a restart of all,
//! and a kill with its return. The ring has the settings of `chordite init`, and one shard on each host.
//!
//! `cargo bench --bench changes` also kills one of eight hosts with a million keys, and starts 33 hosts on one core.
//! It fails if those give up a live host.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bench::ratio;
use clap::Parser;
use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::hosts::Hosts;
use harness::resp::{Client, Reply};
use harness::usage::Cpu;
use proto::key::Key;
use proto::slot::SLOTS;
use rustix::thread::{CpuSet, Pid, sched_getcpu, sched_setaffinity};

#[derive(Parser)]
struct Options {
    /// Run only this case.
    #[arg(value_parser = ["five", "eight", "crowd"])]
    case: Option<String>,
    /// Measure these builds of `chordite` in turns, and compare each with the last one.
    #[arg(long = "program", value_name = "FILE")]
    programs: Vec<PathBuf>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Cargo passes this flag. Without it, or with `--test`, a single round shows that the benchmark works.
    #[arg(long)]
    bench: bool,
    #[arg(long)]
    test: bool,
}

fn main() {
    let mut options = Options::parse();
    if options.programs.is_empty() {
        options.programs.push(binaries::chordite());
    }
    let is_full = options.bench && !options.test;
    let is_wanted = |name| options.case.as_deref().is_none_or(|it| it == name);
    if is_wanted("five") {
        let rounds = if is_full { options.rounds } else { 1 };
        compare(&options.programs, rounds, EVENTS, five_hosts);
    }
    if is_wanted("eight") && is_full {
        compare(&options.programs, options.rounds, KILL_FIGURES, eight_hosts);
    }
    if is_wanted("crowd") && is_full {
        crowd(&options.programs[0]);
    }
}

fn compare<const N: usize>(
    programs: &[PathBuf],
    rounds: usize,
    names: [&str; N],
    measure: fn(&Path) -> [f64; N],
) {
    let round = |_| Vec::from_iter(programs.iter().map(|it| measure(it)));
    let rounds = Vec::from_iter((0..rounds).map(round));
    for (event, name) in names.iter().enumerate() {
        println!("{name}");
        let times_of = |program: usize| Vec::from_iter(rounds.iter().map(|it| it[program][event]));
        for (index, program) in programs.iter().enumerate() {
            let times = times_of(index);
            let ratio = ratio::of_rounds(&times, &times_of(programs.len() - 1));
            let median = ratio.expect("each event takes time").median;
            println!("  {}: {times:.2?}, ratio {median:.2}", program.display());
        }
    }
}

/// The processor seconds for each of [`EVENTS`].
fn five_hosts(program: &Path) -> [f64; EVENTS.len()] {
    let mut hosts = plan(5);
    let founding = start_all(&mut hosts, program);
    hosts.kill(0..5);
    let empty_restart = start_all(&mut hosts, program);
    write(&hosts, &one_for_each_slot());
    let [kill, _] = kill_and_return(&mut hosts, program);
    hosts.kill(0..5);
    [
        founding,
        empty_restart,
        kill,
        start_all(&mut hosts, program),
    ]
}

fn eight_hosts(program: &Path) -> [f64; KILL_FIGURES.len()] {
    let mut hosts = plan(8);
    start_all(&mut hosts, program);
    let names = (0..1_000_000).map(|number| format!("key{number}"));
    write(&hosts, &Vec::from_iter(names));
    kill_and_return(&mut hosts, program)
}

/// Kills the last host, and starts it again. Returns the processor seconds of both, and the messages of the kill.
fn kill_and_return(hosts: &mut Hosts, program: &Path) -> [f64; 2] {
    let last = hosts.plans.len() - 1;
    let messages = |hosts: &Hosts| sum(hosts, last, "chordite_slot_messages_total");
    let (messages_before, cpu_before) = (messages(hosts), cpu(hosts, last));
    hosts.kill([last]);
    deadline::pass(secs(3));
    let sent = messages(hosts) - messages_before;
    hosts.launch(last, program);
    wait_in_sync(hosts);
    [cpu(hosts, last + 1).since(&cpu_before).as_secs_f64(), sent]
}

fn crowd(program: &Path) {
    let mut core = CpuSet::new();
    core.set(sched_getcpu());
    // A process inherits the cores of the thread that starts it, and the harness has its own thread for that.
    for thread in fs::read_dir("/proc/self/task")
        .expect("Linux lists the threads")
        .flatten()
    {
        let id = thread
            .file_name()
            .to_string_lossy()
            .parse()
            .expect("a number");
        sched_setaffinity(Pid::from_raw(id), &core).expect("this process may run on that core");
    }
    let mut hosts = plan(CROWD);
    for event in ["founding", "restart"] {
        let began = Instant::now();
        let used = start_all(&mut hosts, program);
        let took = began.elapsed();
        println!("{event} of {CROWD} hosts on one core: {took:.1?}, {used:.1} processor seconds");
        assert_eq!(sum(&hosts, CROWD, "chordite_peers_given_up_total"), 0.0);
        hosts.kill(0..CROWD);
    }
}

fn plan(hosts: usize) -> Hosts {
    RingBuilder::new(hosts)
        .set(&["shards = 1", "cross_slot_multi = split"])
        .bootstrappers(hosts)
        .shared()
        .plan()
}

/// Returns the processor seconds until all slots have their copies.
fn start_all(hosts: &mut Hosts, program: &Path) -> f64 {
    let count = hosts.plans.len();
    (0..count).for_each(|host| hosts.launch(host, program));
    wait_in_sync(hosts);
    cpu(hosts, count).since(&Cpu::default()).as_secs_f64()
}

/// Asks seldom, and one host at a time, because each probe costs the hosts processor time too.
fn wait_in_sync(hosts: &Hosts) {
    let last = hosts.plans.len() - 1;
    let probes = (0..=last).map(|host| (host, "/readyz"));
    for (host, path) in probes.chain([(last, "/readyz?level")]) {
        let is_ready = || hosts.page(host, path).filter(|it| it.status == 200);
        let ready = deadline::poll(secs(100), millis(500), is_ready);
        assert!(ready.is_some(), "host {host}: {:?}", hosts.page(host, path));
    }
    // The offers and reminders of a change are due a second later.
    deadline::pass(millis(1_500));
}

fn one_for_each_slot() -> Vec<String> {
    let mut is_taken = vec![false; SLOTS.into()];
    let is_first = |name: &String| {
        let slot = usize::from(Key::from_name(name).slot().number());
        !std::mem::replace(&mut is_taken[slot], true)
    };
    let names = (0..u32::MAX).map(|number| format!("key{number}"));
    names.filter(is_first).take(SLOTS.into()).collect()
}

fn write(hosts: &Hosts, names: &[String]) {
    let mut client = Client::dial(hosts.resp(0));
    for batch in names.chunks(256) {
        let pairs = batch.iter().flat_map(|name| [name, "value"]);
        let command = Vec::from_iter(["MSET"].into_iter().chain(pairs));
        assert_eq!(client.ask(&[&command]).ok(), Some(Reply::Text("OK".into())));
    }
    wait_in_sync(hosts);
}

/// The processor time of the first hosts.
fn cpu(hosts: &Hosts, count: usize) -> Cpu {
    let pids = Vec::from_iter((0..count).map(|host| hosts.running[&host].process.pid()));
    Cpu::of_all(&pids).expect("the hosts run")
}

/// The sum of a metric over the first hosts.
fn sum(hosts: &Hosts, count: usize, metric: &str) -> f64 {
    let of_host = |host| hosts.page(host, "/metrics")?.metric(metric);
    let sum: Option<f64> = (0..count).map(of_host).sum();
    sum.expect("the hosts answer")
}

const EVENTS: [&str; 4] = [
    "five hosts, processor seconds: founding",
    "five hosts, processor seconds: restart without keys",
    "five hosts, processor seconds: kill and return with keys",
    "five hosts, processor seconds: restart with keys",
];
const KILL_FIGURES: [&str; 2] = [
    "eight hosts with a million keys, processor seconds: kill and return",
    "eight hosts with a million keys, messages about slots: kill",
];
const CROWD: usize = 33;
