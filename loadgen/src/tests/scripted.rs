//! Whole runs against a RESP server that follows a seeded script of delays, stalls, refusals and
//! closed connections. The server keeps its own record, and the report has to agree with it.
//!
//! No test bounds a time from above by a constant, because the machine may be busy. A latency is at
//! least the server's delay, and latencies that do not overlap add up to at most the run's length.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Instant;

use harness::deadline::{self, millis, secs};
use hdrhistogram::Histogram;
use latency::QUANTILES;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use reporting::Percentiles;
use reporting::outcomes::Outcomes;

use super::resp::converse;
use super::*;
use crate::commands::compare::compare;
use crate::commands::merge::merge;

/// The server's reaction to a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Step {
    /// Answers after this many milliseconds.
    Answer(u64),
    Refuse,
    Close,
    /// Never answers again on this connection.
    Hang,
}

/// Returns the address of a server that follows `script`, and the steps that it has taken.
fn scripted(
    script: impl Fn(usize) -> Step + Send + Clone + 'static,
) -> (String, Arc<Mutex<Vec<Step>>>) {
    let record = Arc::new(Mutex::new(Vec::new()));
    let steps = record.clone();
    let target = serve(move |stream| {
        let mut rest = stream.try_clone().unwrap();
        converse(stream, |words| {
            if words[0] != b"GET" {
                return Some("-ERR unknown command".to_owned());
            }
            let mut steps = steps.lock().unwrap();
            let step = script(steps.len());
            steps.push(step);
            drop(steps);
            match step {
                Step::Answer(ms) => deadline::pass(millis(ms)),
                Step::Refuse => return Some("-OOM refused".to_owned()),
                Step::Close => return None,
                Step::Hang => return io::copy(&mut rest, &mut io::sink()).ok().and(None),
            }
            Some("$-1".to_owned())
        });
    });
    (target, record)
}

fn reads(target: &str, arguments: &str) -> Outcome {
    run_with_arguments(&format!(
        "-t {target} --protocol resp --puts 0 -w 0 {arguments}"
    ))
    .unwrap()
}

/// Checks that each request has one outcome and one sample, in every file of the report.
fn outcomes(outcome: &Outcome, dir: &Path) -> Outcomes {
    let (summary, it) = (&outcome.summary, Outcomes::of(&outcome.summary));
    let not_dials = summary.errors_total() - summary.error_count("connect");
    assert_eq!(it.answered + not_dials + it.unsent, it.due, "{summary:?}");
    let figures = summary.figures();
    assert_eq!(
        (figures.percentiles.count, figures.unanswered),
        (it.due, it.unanswered())
    );
    assert_eq!(summary.figures_of(&summary.operations[0]), figures);
    assert!(screen(outcome).contains(&it.to_string()));

    let json: serde_json::Value =
        serde_json::from_slice(&fs::read(dir.join(SUMMARY_FILE)).unwrap()).unwrap();
    assert_eq!(json["outcomes"], serde_json::to_value(it).unwrap());
    for (name, quantile) in QUANTILES {
        let names = json["lower_bounds"]["latency"].as_array().unwrap();
        assert_eq!(
            names.contains(&name.into()),
            figures.is_lower_bound(quantile)
        );
    }
    let log = fs::read(dir.join(HLOG_FILE)).unwrap();
    let mut sum = Histogram::<u64>::new(3).unwrap();
    let lines = hlog::read(&log).map(Result::unwrap);
    lines
        .filter(|it| it.tag.is_none())
        .for_each(|it| sum += it.histogram);
    assert_eq!(Percentiles::of(&sum), summary.latency);
    let hgrm = fs::read_to_string(dir.join(HGRM_FILE)).unwrap();
    assert!(hgrm.contains(&format!("Total count    = {:>12}]", it.due)));
    assert_eq!(hgrm.contains("lower bounds"), it.unanswered() > 0);
    it
}

/// Shares of 0 to 4 % fail, so that p99 is a lower bound for some seeds and exact for others.
fn script_of(seed: u64) -> Vec<Step> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let faults = seed % 3 * 20;
    let mut step = || match rng.random_range(0..1_000) {
        drawn if drawn < faults / 2 => Step::Refuse,
        drawn if drawn < faults => Step::Close,
        800.. => Step::Answer(rng.random_range(2..12)),
        _ => Step::Answer(0),
    };
    let mut steps = Vec::from_iter((0..REQUESTS).map(|_| step()));
    steps[rng.random_range(0..REQUESTS)] = Step::Answer(STALL_MS);
    steps
}

const REQUESTS: usize = 200;

const STALL_MS: u64 = 500;

#[test]
fn counts_and_percentiles_agree_with_the_script() {
    let check = |seed: u64, pace: &str| {
        let (script, dir) = (script_of(seed), tempfile::tempdir().unwrap());
        let (target, record) = scripted(move |number| script[number]);
        let (began, out) = (Instant::now(), dir.path().display());
        let load = format!("-c 1 --depth 1 -n {REQUESTS} --seed {seed} -o {out} {pace}");
        let outcome = reads(&target, &format!("{load} --deadline 30s"));
        let length_us = began.elapsed().as_secs_f64() * 1e6;
        let (found, mut steps) = (outcomes(&outcome, dir.path()), record.lock().unwrap());
        steps.sort();
        let answered = steps
            .iter()
            .filter(|it| matches!(it, Step::Answer(_)))
            .count();
        let wanted = Outcomes {
            due: REQUESTS as u64,
            answered: answered as u64,
            failed: (REQUESTS - answered) as u64,
            ..Outcomes::default()
        };
        assert_eq!(found, wanted, "seed {seed} {pace}");
        for (time, (name, quantile)) in outcome.summary.figures().times().iter().zip(QUANTILES) {
            let (ms, is_lower_bound) = match steps[(quantile * REQUESTS as f64).ceil() as usize - 1]
            {
                Step::Answer(ms) => (ms, false),
                _ => (STALL_MS, true),
            };
            let is_within = (ms as f64 * 1e3..length_us * 1.001).contains(&time.us);
            assert!(
                is_within,
                "seed {seed} {pace}: {name} is {time:?}, not {ms} ms"
            );
            assert_eq!(
                time.is_lower_bound, is_lower_bound,
                "seed {seed} {pace}: {name}"
            );
        }
        // One request is in flight at a time. In a closed loop, only that one is due.
        let summary = &outcome.summary;
        let answers = Percentiles::of(outcome.latencies().answers());
        let serial = if pace.is_empty() {
            answers
        } else {
            summary.service
        };
        assert!(
            serial.mean_us * answered as f64 <= length_us * 1.001,
            "seed {seed} {pace}"
        );
        // A latency is the wait for the send plus the service, and nothing else.
        if !pace.is_empty() && summary.outages.is_empty() {
            let parts_us = summary.send_lag.mean_us + summary.service.mean_us;
            assert!(
                (answers.mean_us / parts_us - 1.0).abs() < 0.01,
                "seed {seed}"
            );
        }
    };
    let cases = (0..6).flat_map(|seed| [(seed, ""), (seed, "--rate 300")]);
    side_by_side(cases, |(seed, pace)| check(seed, pace));
}

/// The machine decides which answers are late, but not how many requests the server has refused,
/// answered or never seen.
#[test]
fn every_outcome_is_counted_once_with_several_threads_and_short_deadlines() {
    let check = |seed: u64, pace: &str| {
        let (mut script, dir) = (script_of(seed), tempfile::tempdir().unwrap());
        (script[20], script[40]) = (Step::Answer(150), Step::Hang);
        let (target, record) =
            scripted(move |number| script.get(number).copied().unwrap_or(Step::Answer(5)));
        let out = dir.path().display();
        let load = format!("-c 4 --depth 2 --threads 2 --seed {seed} -o {out} {pace}");
        let outcome = reads(&target, &format!("{load} --duration 1s --deadline 100ms"));
        let (found, steps) = (outcomes(&outcome, dir.path()), record.lock().unwrap());
        let count = |is: fn(&&Step) -> bool| steps.iter().filter(is).count() as u64;
        let case = format!("seed {seed} {pace}: {found}");
        assert!(
            found.answered + found.late <= count(|it| matches!(it, Step::Answer(_))),
            "{case}"
        );
        assert!(
            found.failed + found.timed_out >= count(|it| !matches!(it, Step::Answer(_))),
            "{case}"
        );
        assert!(found.timed_out >= count(|it| **it == Step::Hang), "{case}");
        assert_eq!(
            found.due - found.unsent,
            outcome.summary.counts.sent,
            "{case}"
        );
        assert!(
            pace.is_empty() || found.due == 3_000 && found.unsent > 0,
            "{case}"
        );
    };
    let cases = [(1, ""), (2, ""), (4, "--rate 3k --arrivals constant")];
    side_by_side(cases, |(seed, pace)| check(seed, pace));
}

/// Late answers had no time, so the maximum of a run with a stall was its deadline.
#[test]
fn a_stall_beyond_the_deadline_has_its_true_length() {
    side_by_side(["", "--rate 200 --arrivals constant"], |pace| {
        let dir = tempfile::tempdir().unwrap();
        let is_answered = Arc::new(AtomicBool::new(false));
        let stalled = is_answered.clone();
        let (target, _) = scripted(move |number| {
            // The lock of the record is held meanwhile, so all connections stand still.
            if number == 10 {
                deadline::pass(millis(STALL_MS));
            }
            stalled.fetch_or(number > 150, Ordering::Relaxed);
            Step::Answer(0)
        });
        let out = dir.path().display();
        let load = format!("-t {target} --protocol resp --puts 0 -w 0 -c 1 -o {out} {pace}");
        let outcome = until(
            &format!("{load} --duration 1h --deadline 100ms"),
            &is_answered,
        );
        let found = outcomes(&outcome, dir.path());
        assert!(found.late > 0, "{pace}: {found}");
        let slowest = outcome.latencies().answers().max();
        assert!(slowest >= STALL_MS * 1_000_000, "{pace}: {slowest} ns");
        if !pace.is_empty() {
            // A request was due every 5 ms of the stall, and each waited until its end.
            let answers = outcome.latencies().answers().clone();
            assert!(answers.count_between(250_000_000, slowest) >= 50, "{found}");
        }
    });
}

/// Runs until `interrupt` is set, so that the test does not depend on the speed of the machine.
fn until(arguments: &str, interrupt: &Arc<AtomicBool>) -> Outcome {
    run(plan(arguments), interrupt).unwrap()
}

/// The maximum of such a run was that of the answers before the stall.
#[test]
fn a_target_that_stays_silent_gives_lower_bounds() {
    side_by_side(["", "--rate 200"], |pace| {
        let dir = tempfile::tempdir().unwrap();
        let (target, _) = scripted(|number| {
            if number < 3 {
                Step::Answer(0)
            } else {
                Step::Hang
            }
        });
        let load = format!(
            "-c 1 --duration 1s --deadline 100ms -o {}",
            dir.path().display()
        );
        let outcome = reads(&target, &format!("{load} {pace}"));
        let found = outcomes(&outcome, dir.path());
        assert!(
            found.timed_out > 0 && found.answered + found.late <= 3,
            "{pace}: {found}"
        );
        let [.., p99, _, _, max] = outcome.summary.figures().times();
        assert!(
            p99.is_lower_bound && max.us >= 100_000.0,
            "{pace}: {p99:?} {max:?}"
        );
        assert!(screen(&outcome).contains("no answer"));
    });
}

#[test]
fn a_new_connection_replaces_one_that_hangs() {
    let is_served = Arc::new(AtomicBool::new(false));
    let served = is_served.clone();
    let (target, _) = scripted(move |number| {
        served.fetch_or(number > 20, Ordering::Relaxed);
        if number == 0 {
            Step::Hang
        } else {
            Step::Answer(0)
        }
    });
    let load = "--protocol resp --puts 0 -w 0 -c 1 --duration 30s --deadline 100ms";
    let found = Outcomes::of(&until(&format!("-t {target} {load}"), &is_served).summary);
    assert!(
        found.timed_out > 0 && found.answered + found.late > 10,
        "{found}"
    );
}

/// A server that answers this many requests, and then gives up its port.
fn mortal(answers: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut left = answers;
        while left > 0 {
            converse(listener.accept().unwrap().0, |words| {
                left = left.checked_sub(usize::from(words[0] == b"GET"))?;
                Some("$-1".to_owned())
            });
        }
    });
    address
}

/// `compare` called such runs the same, because it took failed dials for the failed requests.
#[test]
fn a_run_whose_target_dies_is_worse_by_its_share_of_failures() {
    let dir = tempfile::tempdir().unwrap();
    let measure = |name: &str, answers, load: &str| {
        let out = dir.path().join(name);
        let outcome = reads(
            &mortal(answers),
            &format!("-c 1 {load} -o {}", out.display()),
        );
        (vec![out.clone()], outcomes(&outcome, &out))
    };
    let open = "-n 100 --rate 1k --duration 1s --arrivals constant --depth 1 --deadline 30s";
    let ((whole, _), (cut, found)) = (measure("a", usize::MAX, open), measure("b", 70, open));
    assert_eq!(
        (found.due, found.answered, found.unanswered()),
        (100, 70, 30)
    );
    let comparison = compare(&[whole, cut], false).unwrap();
    let text = comparison.to_string();
    assert!(
        text.contains("30.0 % of its requests failed") && text.contains('≥'),
        "{text}"
    );
    assert_eq!(comparison.is_worse(), Some(true));

    let closed = "--duration 500ms";
    let ((whole, _), (cut, found)) = (measure("c", usize::MAX, closed), measure("d", 1, closed));
    assert_eq!(
        (found.answered, found.unsent),
        (1, 1),
        "its client has waited: {found}"
    );
    assert_has_more_idle_time(whole, cut);
}

/// The other targets take the requests over, or a closed loop sends none.
#[test]
fn a_run_in_which_one_of_two_targets_dies_or_falls_silent_is_worse() {
    let dir = tempfile::tempdir().unwrap();
    let silent = || scripted(|_| Step::Hang).0;
    for (name, pace, bad) in [("dead", "--rate 500", mortal(1)), ("silent", "", silent())] {
        let good = || scripted(|_| Step::Answer(0)).0;
        let [whole, cut] = [("a", good()), ("b", bad)].map(|(side, second)| {
            let out = dir.path().join(format!("{name}-{side}"));
            let load = format!(
                "-c 2 --duration 500ms --deadline 300ms -o {}",
                out.display()
            );
            reads(&format!("{},{second}", good()), &format!("{load} {pace}"));
            vec![out]
        });
        assert_has_more_idle_time(whole, cut);
    }
}

fn assert_has_more_idle_time(whole: Vec<PathBuf>, cut: Vec<PathBuf>) {
    let comparison = compare(&[whole, cut], false).unwrap();
    assert!(
        comparison.to_string().contains("of its targets' time"),
        "{comparison}"
    );
    assert_eq!(comparison.is_worse(), Some(true));
}

#[test]
fn a_merge_ranks_the_refusals_of_one_run_above_the_answers_of_all() {
    let dir = tempfile::tempdir().unwrap();
    let runs = [("a", Step::Refuse), ("b", Step::Answer(50))].map(|(name, first)| {
        let (target, _) = scripted(move |number| if number == 0 { first } else { Step::Answer(0) });
        let out = dir.path().join(name);
        let mut summary = reads(&target, &format!("-c 1 -n 20 -o {}", out.display())).summary;
        (summary.started_unix_ms, summary.wall_s) = (0, 1.0);
        summary
            .write(&out.join(SUMMARY_FILE), &Review::default())
            .unwrap();
        out
    });
    let out = dir.path().join("sum");
    let (sum, _) = merge(&out, &runs, Vec::new()).unwrap();
    let found = outcomes(&sum, &out);
    assert_eq!((found.due, found.failed), (40, 1));
    let slowest = reporting::slowest::read(&out).unwrap();
    let failed = slowest.iter().filter(|it| it.outcome == "failed").count();
    assert_eq!((slowest.len(), failed), (40, 1), "{slowest:?}");
    let [_, p90, p99, ..] = sum.summary.figures().times();
    assert!(
        !p90.is_lower_bound && p99.is_lower_bound && p99.us >= 50_000.0,
        "{p99:?}"
    );
}

/// A server with one key. `change` may alter what the write with this number does: it gets the
/// values of all writes so far and the stored one, and returns the answer.
fn register(change: fn(&[Vec<u8>], &mut Vec<u8>) -> &'static str) -> String {
    let state = Arc::new(Mutex::new(
        BTreeMap::<Vec<u8>, (Vec<Vec<u8>>, Vec<u8>)>::new(),
    ));
    serve(move |stream| {
        let mut out = stream.try_clone().unwrap();
        converse(stream, |words| {
            let mut state = state.lock().unwrap();
            let (written, stored) = state.entry(words[1].clone()).or_default();
            Some(match &words[0][..] {
                b"SET" => {
                    written.push(words[2].clone());
                    change(written, stored).to_owned()
                }
                b"GET" => {
                    let head = format!("${}\r\n", stored.len());
                    let _ = out.write_all(&[head.as_bytes(), stored].concat());
                    String::new()
                }
                _ => "-ERR unknown command".to_owned(),
            })
        });
    })
}

/// With this mix, each write follows a read. So every value that the server has is read.
fn old_reads(target: &str, pace: &str) -> Summary {
    let load = "--protocol resp -w 0 -c 1 --depth 1 -n 100 --keys 1 --preload --mix ycsb-f --keep";
    let summary = summary(&format!("-t {target} {load} {pace}"));
    assert_eq!((summary.counts.wrong, summary.counts.lost), (0, 0));
    summary
}

#[test]
fn an_old_value_is_found_and_a_write_that_takes_effect_late_is_none() {
    fn forgetful(written: &[Vec<u8>], stored: &mut Vec<u8>) -> &'static str {
        if written.len() != 20 {
            stored.clone_from(&written[written.len() - 1]);
        }
        "+OK"
    }
    fn slow(written: &[Vec<u8>], stored: &mut Vec<u8>) -> &'static str {
        match written.len() {
            10 => return "-TIMEOUT the outcome is unknown",
            20 => stored.clone_from(&written[9]),
            count => stored.clone_from(&written[count - 1]),
        }
        "+OK"
    }
    for pace in ["", "--rate 2k"] {
        let found = old_reads(&register(forgetful), pace);
        assert!(found.counts.old > 0, "{pace}: {:?}", found.counts);
        assert!(found.findings(true).concat().contains("old value"));
        let allowed = old_reads(&register(slow), pace);
        assert_eq!(
            (allowed.counts.old, allowed.errors_total()),
            (0, 1),
            "{pace}"
        );
    }
}

/// A paused node applies the writes that it had received when it goes on, after later ones.
#[test]
fn a_write_that_timed_out_may_overwrite_later_ones() {
    let (state, is_read) = (
        Arc::new(Mutex::new((0, Vec::new()))),
        Arc::new(AtomicBool::new(false)),
    );
    let (is_applied, was_read) = (Arc::new(AtomicBool::new(false)), is_read.clone());
    let target = serve(move |stream| {
        let mut out = stream.try_clone().unwrap();
        converse(stream, |words| {
            let mut stored = state.lock().unwrap();
            match &words[0][..] {
                b"SET" => stored.0 += 1,
                b"GET" => {
                    let head = format!("${}\r\n", stored.1.len());
                    let _ = out.write_all(&[head.as_bytes(), &stored.1].concat());
                    was_read.fetch_or(is_applied.load(Ordering::Relaxed), Ordering::Relaxed);
                    return Some(String::new());
                }
                _ => return Some("-ERR unknown command".to_owned()),
            }
            if stored.0 == 3 {
                // Only a new connection brings more writes, so this one has timed out by then.
                drop(stored);
                stored = deadline::until("later writes", secs(60), || {
                    state.lock().ok().filter(|stored| stored.0 >= 20)
                });
                is_applied.store(true, Ordering::Relaxed);
            }
            stored.1.clone_from(&words[2]);
            Some("+OK".to_owned())
        });
    });
    let load = "--protocol resp -w 0 -c 1 --keys 1 --preload --puts 0.05 --keep --duration 1h";
    let summary = until(&format!("-t {target} {load} --deadline 100ms"), &is_read).summary;
    assert!(
        summary.counts.late > 0 && summary.counts.reconnects > 0,
        "{:?}",
        summary.counts
    );
    assert_eq!((summary.counts.old, summary.counts.wrong), (0, 0));
}

#[test]
fn answers_after_the_end_do_not_count_as_achieved() {
    let ((target, _), dir) = (scripted(|_| Step::Answer(10)), tempfile::tempdir().unwrap());
    let load = "-c 1 --rate 200 --arrivals constant --duration 500ms --deadline 60s";
    let outcome = reads(&target, &format!("{load} -o {}", dir.path().display()));
    assert_eq!(outcomes(&outcome, dir.path()).due, 100);
    assert!(outcome.summary.metric("throughput").unwrap() <= 100.0);
    let text = screen(&outcome);
    let overview = text.rsplit("\n\n").next().unwrap();
    for part in [
        "p99",
        "rate: 200 req/s offered",
        "100 requests due",
        "verdict: PASSED",
    ] {
        assert!(
            overview.contains(part) && overview.lines().count() <= 20,
            "{text}"
        );
    }
}

#[test]
fn an_absent_value_is_lost_unless_it_may_be_evicted_or_expire() {
    for (policy, flag, lost) in [
        ("noeviction", "", 20),
        ("volatile-lru", "", 20),
        ("allkeys-lru\r\nevicted_keys:5", "", 0),
        ("allkeys-lru\r\nevicted_keys:0", "", 20),
        ("noeviction", "--ttl 1", 0),
    ] {
        let target = serve(move |stream| {
            let info = format!("used_memory:1\r\nmaxmemory:9\r\nmaxmemory_policy:{policy}");
            converse(stream, |words| {
                Some(match &words[0][..] {
                    b"INFO" => format!("${}\r\n{info}", info.len()),
                    b"GET" => "$-1".to_owned(),
                    _ => "+OK".to_owned(),
                })
            });
        });
        let summary = reads(&target, &format!("-c 1 -n 20 --keys 5 --preload {flag}")).summary;
        assert_eq!(
            (summary.counts.absent, summary.counts.lost),
            (20, lost),
            "{policy}"
        );
        assert_eq!(summary.findings(true).is_empty(), lost == 0);
    }
}
