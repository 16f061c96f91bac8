//! Runs with `--direct` while slots migrate or hosts disagree about them.

use std::sync::OnceLock;

use super::resp::{converse, nodes};
use super::*;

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
    side_by_side([2, 3], |size| {
        let target = splitting_ring(size);
        let summary = summary(&format!(
            "-t {target} {DIRECT} --puts 1 -r 200 --duration 2s"
        ));
        let failing = summary.intervals.iter().map(|second| second.errors > 0);
        assert_eq!(failing.collect::<Vec<_>>(), [true, false], "{size} hosts");
    });
}
