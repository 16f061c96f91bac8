//! Runs with `--direct` while slots migrate or hosts disagree about them.

use std::sync::OnceLock;

use proto::slot::Slot;

use super::resp::{converse, nodes};
use super::*;
use crate::driver::source::{Due, Source, Span};
use crate::plan::homes::Homes;

const DIRECT: &str = "--protocol resp --direct -w 0";

#[test]
fn asking_precedes_each_request_to_a_host_that_imports_its_first_slot() {
    let importer = serve(|stream| {
        let mut is_asking = false;
        converse(stream, |words| {
            let was_asking = std::mem::replace(&mut is_asking, words[0] == b"ASKING");
            let answer = match (is_asking, was_asking) {
                (true, _) => "+OK",
                (false, true) => "$-1",
                (false, false) => "-ERR not my slot",
            };
            Some(answer.to_owned())
        });
    });
    let owner = serve(move |stream| {
        let host = stream.local_addr().unwrap().to_string();
        converse(stream, |words| match &words[0][..] {
            b"CLUSTER" => Some(nodes(&host)),
            _ => Some(format!("-ASK 1 {importer}")),
        });
    });
    for pace in ["--depth 4", "--rate 2k"] {
        let summary = summary(&format!("-t {owner} {DIRECT} --puts 0 -n 200 {pace}"));
        assert_eq!(summary.errors, [], "{pace}");
        assert_eq!((summary.counts.intended, summary.counts.absent), (200, 200));
    }
    // A timed run ends while redirections are under way.
    let timed = summary(&format!("-t {owner} {DIRECT} --puts 0 --duration 300ms"));
    assert_eq!((timed.errors_total(), timed.counts.unsent), (0, 0));
    assert_eq!(timed.counts.completed, timed.counts.intended);
}

#[test]
fn redirected_requests_stop_only_their_own_target_and_only_when_they_pile_up() {
    let mut plan = plan("-t 127.0.0.1:1,127.0.0.1:2 -c 2 --depth 4");
    let all: Vec<_> = Slot::all().collect();
    plan.homes = Homes::new(&[all.clone(), all], false).map(Arc::new);
    let mut source = Source::new(&plan, &Dataset::new(&plan.data).into(), 0);
    let span = Span {
        begin_ns: 0,
        end_ns: 1,
        left: None,
    };
    source.begin_load(plan.load, span);
    for _ in 0..5 {
        let due = Due {
            is_repeat: true,
            ..source.take(0, 0, 0).unwrap()
        };
        assert!(source.redirect(due, None));
    }
    assert!(source.take(0, 0, 0).is_none() && source.take(0, 0, 1).is_some());
    source.resume();
    let repeats = [(); 6].map(|()| source.take(0, 0, 0).unwrap().is_repeat);
    assert_eq!(repeats, [true, true, true, true, true, false]);
}

/// The first host is cut off at its first write: it keeps the old map and refuses all writes.
fn splitting_ring(size: usize) -> String {
    let names = Arc::new(OnceLock::<Vec<String>>::new());
    let (shared, is_split) = (names.clone(), Arc::new(AtomicBool::new(false)));
    let host = move |stream: TcpStream| {
        let names = shared.get().unwrap();
        let is_first = names[0] == stream.local_addr().unwrap().to_string();
        converse(stream, |words| match &words[0][..] {
            b"CLUSTER" => {
                let is_new = !is_first && is_split.load(Ordering::Relaxed);
                Some(even_shares(&names[usize::from(is_new)..]))
            }
            _ if is_first => {
                is_split.store(true, Ordering::Relaxed);
                Some("-CLUSTERDOWN The cluster is down".to_owned())
            }
            _ => Some("+OK".to_owned()),
        });
    };
    let mut started: Vec<_> = (0..size).map(|_| serve(host.clone())).collect();
    started.sort();
    names.get_or_init(|| started)[0].clone()
}

fn even_shares(hosts: &[String]) -> String {
    let start = |at: usize| at * 16_384 / hosts.len();
    let lines = hosts.iter().enumerate().map(|(at, host)| {
        let (first, last) = (start(at), start(at + 1) - 1);
        format!("a {host}@1 master - 0 0 1 connected {first}-{last}")
    });
    let text = lines.collect::<Vec<_>>().join("\n");
    format!("${}\r\n{text}", text.len())
}

#[test]
fn the_map_of_a_host_that_is_cut_off_is_dropped_for_good() {
    for size in [2, 3] {
        let target = splitting_ring(size);
        let summary = summary(&format!(
            "-t {target} {DIRECT} --puts 1 -r 200 --duration 2s"
        ));
        let failing = summary.intervals.iter().map(|second| second.errors > 0);
        assert_eq!(failing.collect::<Vec<_>>(), [true, false], "{size} hosts");
    }
}
