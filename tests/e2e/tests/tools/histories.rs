//! `loadgen churn --history` and `loadgen check`, on real rings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use std::{env, fmt, fs, thread};

use driver::recording::{HistoryPace, Node, Recording};
use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::hosts::Hosts;
use harness::partitions::Partitions;
use harness::process::Process;
use harness::test_slots::{Permit, UNITS_PER_CORE};
use harness::{binaries, deployed, released, skip, workdir};
use rustix::process::Signal;
use serde_json::Value;
use tokio::sync::oneshot;

/// The exit code and the output of `loadgen`.
fn loadgen(arguments: &str, file: &Path) -> (Option<i32>, String) {
    run(&binaries::loadgen(), arguments, file)
}

fn run(loadgen: &Path, arguments: &str, file: &Path) -> (Option<i32>, String) {
    let file = file.display().to_string();
    let words = Vec::from_iter(arguments.split_whitespace().chain([file.as_str()]));
    let ended = Process::finish(loadgen, &words, secs(300));
    (ended.code, ended.stdout + &ended.stderr)
}

#[test]
fn the_history_of_a_ring_without_faults_is_linearizable() {
    let folder = workdir::create("history-quiet");
    let (file, out) = (folder.join("history.jsonl"), folder.join("out"));
    let churn = "churn --dev 3 --set minority=refuse --session 1000h --keys 100 --rate 50 \
                 --warmup 0s --duration 300s";
    let words = Vec::from_iter(churn.split_whitespace());
    let mut load = Process::start_with(&binaries::loadgen(), &words, |command| {
        command.arg("--history").arg(&file).arg("--out").arg(&out);
    });
    deadline::until("the measurement begins", secs(120), || {
        assert!(load.status().is_none(), "{}", load.stderr());
        out.join("latency.hlog").exists().then_some(())
    });
    deadline::pass(secs(3));
    for call in [
        "get",
        "get_all",
        "exists",
        "set",
        "set_if_absent",
        "delete",
        "delete_if_equal",
        "increment",
        "transfer",
        "transfer_if",
    ] {
        let is_answered =
            |line: &str| line.contains(&format!("\"{call}\"")) && line.contains("\"answer\"");
        deadline::until(&format!("an answer to {call}"), secs(60), || {
            let history = fs::read_to_string(&file).ok()?;
            history.lines().any(is_answered).then_some(())
        });
    }
    load.signal(Signal::INT);
    let ended = load.wait(secs(120));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let (code, said) = loadgen(CHECK, &file);
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn a_partition_of_a_ring_that_serves_minorities_is_rejected() {
    let _permit = Permit::take(UNITS_PER_CORE);
    let file = workdir::create("history-serve").join("history.jsonl");
    let churn = "churn --dev 3 --set minority=serve --session 1000h --keys 100 --rate 50 --puts 0 \
                 --warmup 0s --duration 300s --partition host --partition-pause 500ms --return 1h \
                 --history";
    let words = Vec::from_iter(churn.split_whitespace().chain(file.to_str()));
    let mut load = Process::start(&binaries::loadgen(), &words);
    let is_split = deadline::slowly(secs(180), || {
        assert!(load.status().is_none(), "{}", load.stderr());
        repeats_a_count(&fs::read_to_string(&file).ok()?).then_some(())
    });
    is_split.expect("both sides increment a counter");
    load.signal(Signal::INT);
    let ended = load.wait(secs(300));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let (code, said) = loadgen("check", &file);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("is not linearizable"), "{said}");
}

/// Whether two increments of a counter got the same answer. The last line may be incomplete.
fn repeats_a_count(history: &str) -> bool {
    let mut seen = BTreeSet::new();
    history
        .lines()
        .filter(|line| line.contains("\"increment\"") && line.contains("\"answer\""))
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .any(|entry| !seen.insert(format!("{} {}", entry["object"], entry["outcome"])))
}

#[test]
fn the_history_of_a_ring_of_init_under_faults_is_linearizable() {
    let _permit = Permit::take(UNITS_PER_CORE);
    let mut tally = Tally::default();
    tally.add_run(
        &binaries::loadgen(),
        3,
        &[(1, "pause"), (4, "kill")],
        "--set shards=2 --seed 1",
    );
    assert!(tally.faults.is_empty(), "{tally}");
}

#[test]
fn connections_keep_their_order_while_a_clock_is_behind_and_links_are_late() {
    let mut tally = Tally::default();
    tally.add_lags("confirmed", &[500]);
    assert!(tally.faults.is_empty(), "{tally}");
}

#[test]
#[ignore = "long: rings under faults for about ten minutes"]
fn two_thousand_histories_with_leased_reads_are_linearizable() {
    check_two_thousand_histories("leased", "confirmed");
}

#[test]
#[ignore = "long: rings under faults for about ten minutes"]
fn two_thousand_histories_with_confirmed_reads_are_linearizable() {
    check_two_thousand_histories("confirmed", "leased");
}

/// A history is all calls on one register, counter, lock or set of three accounts, which has a slot
/// of its own. It counts if at least [`ANSWERS_MIN`] of them were answered; the shorter ones are
/// checked too. `CHORDITE_UNDER_TEST` may name another `chordite`. `--nocapture` shows the figures.
fn check_two_thousand_histories(reads: &str, other_reads: &str) {
    let mut tally = Tally::default();
    tally.add_update(reads, [reads, other_reads, reads]);
    tally.add_lags(reads, &[500, 450, 500, 300, 400, 100]);
    println!("after the updates and the clocks: {}", tally.figures());
    // These rings do not count towards the two thousand, which meet kills and partitions too.
    tally.histories = 0;
    let _permit = Permit::whole_machine();
    let other = env::var_os("CHORDITE_UNDER_TEST");
    let loadgen = other.map_or_else(binaries::loadgen, |it| loadgen_beside(it.as_ref()));
    // A leave takes long, and a ring refuses it while a host is down. So it comes first.
    let events = [
        (1, "leave"),
        (12, "kill"),
        (17, "pause"),
        (21, "join"),
        (26, "kill"),
        (31, "pause"),
        (35, "stop"),
    ];
    // The hosts, their shards, the copies, and the moves of connections.
    let rotate = "--set threads=4 --set balancing=rotate";
    let rings = [
        (3, 2, 3, rotate),
        (5, 1, 5, rotate),
        (3, 8, 3, ""),
        (5, 2, 3, ""),
    ];
    for (seed, (nodes, shards, copies, moves)) in (1..=20).zip(rings.into_iter().cycle()) {
        let pace = format!(
            "--set reads={reads} --set shards={shards} --set replication={copies} --seed {seed} \
             --history-rate 1000 --history-calls 80 {moves}"
        );
        tally.add_run(&loadgen, nodes, &events, &pace);
        println!("after run {seed}, with {nodes} hosts: {}", tally.figures());
        if seed >= rings.len() && tally.histories >= 2_000 {
            break;
        }
    }
    assert!(
        tally.histories >= 2_000 && tally.faults.is_empty(),
        "{tally}"
    );
}

#[test]
fn a_file_that_is_no_history_does_not_pass() {
    let file = workdir::create("history-wrong").join("history.jsonl");
    let call = r#"{"object":"a","node":"b","sent_us":1,"ended_us":2,"call":"get","outcome":{"answer":[null]}}"#;
    for (text, code, why) in [
        (format!("\u{feff}{call}\r\n\r\n"), 0, "1 calls"),
        (String::new(), 2, "nothing to check"),
        (format!("{call}\n{}", &call[..40]), 2, "line 2 is no call"),
        (call.replace(":1,", ":3,"), 2, "line 1: ended_us is before"),
    ] {
        fs::write(&file, text).unwrap();
        let (ended, said) = loadgen("check", &file);
        assert!(ended == Some(code) && said.contains(why), "{said}");
    }
}

/// A copy of `loadgen` that starts this `chordite`, because it takes the programs beside itself.
fn loadgen_beside(chordite: &Path) -> PathBuf {
    let folder = workdir::create("history-programs");
    for name in ["loadgen", "loadgen-check"] {
        fs::copy(binaries::loadgen().with_file_name(name), folder.join(name)).unwrap();
    }
    fs::copy(chordite, folder.join("chordite")).expect("CHORDITE_UNDER_TEST names a program");
    folder.join("loadgen")
}

fn nodes(hosts: &Hosts) -> [Node; 3] {
    [0, 1, 2].map(|host| Node {
        name: host.to_string(),
        resp: Some(hosts.resp(host)),
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    /// 0.4.0 has known faults in a connection's order.
    Linearizable,
    /// The calls of each connection also keep their order.
    Ordered,
}

fn remove_order(history: &Path) {
    let strip = |line: &str| {
        let mut entry: Value = serde_json::from_str(line).unwrap();
        entry.as_object_mut().unwrap().remove("order");
        format!("{entry}\n")
    };
    let text = fs::read_to_string(history).unwrap();
    fs::write(history, String::from_iter(text.lines().map(strip))).unwrap();
}

/// The sum of several runs.
#[derive(Default)]
struct Tally {
    /// The objects with at least [`ANSWERS_MIN`] answered calls, and all.
    histories: usize,
    objects: usize,
    calls: usize,
    refused: usize,
    unknown: usize,
    /// The output of each run and each check that has failed.
    faults: Vec<String>,
}

impl Tally {
    /// Runs a ring with the settings of `init` through these events, each at its second, and through partitions.
    /// Checks its history.
    fn add_run(&mut self, loadgen: &Path, nodes: usize, events: &[(u64, &str)], more: &str) {
        let folder = workdir::create("history-faults");
        let (script, file) = (folder.join("script.toml"), folder.join("history.jsonl"));
        let event =
            |(at_s, what): &(u64, &str)| format!("[[event]]\nat = {at_s}\nwhat = '{what}'\n");
        let lines = String::from_iter(events.iter().map(event));
        let length_s = events.last().map_or(0, |(at_s, _)| *at_s) + 3;
        fs::write(&script, lines).unwrap();
        let churn = format!(
            "churn --dev {nodes} --set {} --keys 100 --rate 20 --puts 0 --lookups 0 --warmup 0s \
             --duration {length_s}s --script {} --return 1500ms --partition host,link,direction \
             --partition-pause 2s {more} --history",
            deployed::lines(nodes).join(" --set "),
            script.display(),
        );
        for arguments in [&churn, CHECK] {
            let (code, said) = run(loadgen, arguments, &file);
            // A ring that has lost a node to a bug may still give a legal history.
            if code != Some(0) || said.contains("a bug in Chordite") {
                let fault = format!("loadgen {arguments} {}: {code:?}\n{said}", file.display());
                self.faults.push(fault);
            }
        }
        self.count(&fs::read_to_string(&file).unwrap_or_default(), length_s);
    }

    /// Updates a ring of the release host by host, from `old_reads` to these values of `reads`. Each mix of
    /// programs gets pauses and a lost disk.
    fn add_update(&mut self, old_reads: &str, reads: [&str; 3]) {
        let Some(old) = released::chordite() else {
            return;
        };
        let mut hosts = RingBuilder::new(3)
            .set(&[&format!("reads = {old_reads}")])
            .alone()
            .plan();
        (0..3).for_each(|host| hosts.launch(host, &old));
        hosts.wait_in_sync();

        self.add_recording(&nodes(&hosts), Promise::Linearizable, || {
            for (host, reads) in reads.into_iter().enumerate() {
                hosts.end([host], Signal::TERM);
                let settings = &mut hosts.plans[host].settings;
                settings.retain(|line| !line.starts_with("reads"));
                settings.push(format!("reads = {reads}"));
                settings.extend(ROTATING.map(String::from));
                hosts.start([host]);
                hosts.wait_in_sync();
                for paused in [host, (host + 1) % 3] {
                    hosts.running[&paused].process.signal(Signal::STOP);
                    // The others take over after a second, and the host notices a pause of two by itself.
                    deadline::pass(millis(1_700));
                    hosts.running[&paused].process.signal(Signal::CONT);
                    hosts.wait_in_sync();
                }
                hosts.kill([host]);
                fs::remove_dir_all(hosts.data(host)).unwrap();
                hosts.start([host]);
                hosts.wait_in_sync();
            }
        });
    }

    /// Sets the clock of one host after the other behind, by so many milliseconds. A link to that host,
    /// and then one from it, delivers its writes only after they have timed out. The hosts differ in their shards,
    /// and their connections move.
    fn add_lags(&mut self, reads: &str, lags_ms: &[u16]) {
        if skip::find("faketime").is_none() {
            return;
        }
        let partitions = Partitions::create();
        let mut hosts = RingBuilder::new(3)
            .set(&[&partitions.setting(), &format!("reads={reads}")])
            .busy()
            .plan();
        for (host, shards) in [1, 2, 3].into_iter().enumerate() {
            hosts.set_clock(host, "+0");
            let settings = &mut hosts.plans[host].settings;
            settings.retain(|line| !line.starts_with("shards"));
            settings.push(format!("shards = {shards}"));
            settings.extend(ROTATING.map(String::from));
        }
        hosts.start(0..3);
        hosts.wait_in_sync();
        self.add_recording(&nodes(&hosts), Promise::Ordered, || {
            for (lag_ms, host) in lags_ms.iter().zip((0..3).cycle()) {
                hosts.set_clock(host, &format!("-0.{lag_ms:03}"));
                let [late, next, last] = [0, 1, 2].map(|it| hosts.plans[(host + it) % 3].at(1));
                for direction in [[&next, &late], [&late, &last]] {
                    deadline::pass(secs(1));
                    partitions.cut([direction.map(String::as_str)]);
                    deadline::pass(millis(1_100));
                    partitions.mend();
                    hosts.wait_in_sync();
                }
                hosts.set_clock(host, "+0");
            }
        });
    }

    /// Records a history on these nodes for as long as `faults` runs, and checks it.
    fn add_recording(&mut self, nodes: &[Node], promise: Promise, faults: impl FnOnce()) {
        let file = workdir::create("history-recorded").join("history.jsonl");
        let pace = HistoryPace {
            calls_per_s: 1_000,
            object_calls_max: 80,
        };
        let (recording, began) = (Recording::create(&file, pace).unwrap(), Instant::now());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        thread::scope(|scope| {
            let ((_running, ended), listed) = (oneshot::channel(), nodes.to_vec());
            let calls = async {
                Arc::clone(&recording)
                    .start(Box::new(move || listed.clone()), 1, ended)
                    .await
            };
            scope.spawn(|| runtime.block_on(calls).unwrap());
            faults();
        });
        let length_s = began.elapsed().as_secs();
        runtime.block_on(recording.close(nodes)).unwrap();
        if promise == Promise::Linearizable {
            remove_order(&file);
        }
        let (code, said) = loadgen(CHECK, &file);
        self.faults.extend((code != Some(0)).then_some(said));
        self.count(&fs::read_to_string(&file).unwrap(), length_s);
    }

    /// Counts the calls of the time with faults. Later ones are checked, but would flatter the figures.
    fn count(&mut self, history: &str, length_s: u64) {
        let mut answers = BTreeMap::<String, usize>::new();
        for line in history.lines() {
            let entry: Value = serde_json::from_str(line).unwrap();
            if entry["sent_us"].as_u64() >= Some(length_s * 1_000_000) {
                continue;
            }
            let outcome = &entry["outcome"];
            // An EXEC that has lost against another client was served well.
            let is_conflict = outcome["refused"] == "a watched key has changed";
            let answered = answers.entry(entry["object"].to_string()).or_default();
            *answered += usize::from(outcome["answer"].is_array());
            self.calls += 1;
            self.refused += usize::from(outcome["refused"].is_string() && !is_conflict);
            self.unknown += usize::from(outcome["unknown"].is_string());
        }
        self.objects += answers.len();
        self.histories += answers.values().filter(|it| **it >= ANSWERS_MIN).count();
    }

    fn figures(&self) -> String {
        let percent = |count: usize| 100.0 * count as f64 / self.calls as f64;
        format!(
            "{} histories with at least {ANSWERS_MIN} answers, {} in all; {} calls, {:.2} % refused, \
             {:.2} % unknown; {} runs or checks failed",
            self.histories,
            self.objects,
            self.calls,
            percent(self.refused),
            percent(self.unknown),
            self.faults.len(),
        )
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.faults.join("\n"), self.figures())
    }
}

const ANSWERS_MIN: usize = 50;

/// On a slow machine, the default limit may leave an object undecided.
const CHECK: &str = "check --timeout 60s";

/// The settings with which connections keep moving between shards and spare threads.
const ROTATING: [&str; 2] = ["threads = 4", "balancing = rotate"];
