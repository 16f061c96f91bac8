//! Every command that makes or reads a run carries its verdict, on its last screen.

use reporting::verdict::Verdict;

use super::*;
use crate::commands::compare::compare;
use crate::commands::find_max::{Limit, find};
use crate::commands::merge::merge;

fn garbage(_number: u64, key: &Key, _value: Option<&Vec<u8>>, out: &mut Vec<u8>) -> bool {
    dht_api::encode_success(out, key, &[7; 64]);
    true
}

/// The verdict and the last line of a search.
fn search(answer: Answer, arguments: &str, limit: &str) -> (String, String) {
    let target = dht_server(answer);
    let plan = plan(&format!("-t {target} -c 1 -w 0 --puts 0 {arguments}"));
    let limit = Limit::parse(limit).unwrap();
    let conclusion = find(&plan, None, limit, &Arc::default()).unwrap();
    let screen = conclusion.closing.to_string();
    let last = screen.lines().last().unwrap().to_owned();
    (conclusion.closing.verdict.to_string(), last)
}

#[test]
fn a_search_fails_at_the_first_wrong_value() {
    let (verdict, last) = search(garbage, "--rate 1k -n 20", "p99<1h");
    assert_eq!(
        verdict,
        "FAILED: answers with a value that was never written: 20 (rate-1000)"
    );
    assert_eq!(last, "no rate is possible, because a run has failed");
}

#[test]
fn a_search_without_a_rate_names_its_limit() {
    let (verdict, last) = search(honest, "--rate 4 -n 1 --arrivals constant", "p50<1us");
    assert_eq!(verdict, "FAILED: no run has kept p50<1µs");
    assert_eq!(
        last,
        "no rate is possible with the limit p50<1µs, which --slo sets"
    );
}

#[test]
fn with_strict_a_rate_with_an_error_is_too_high() {
    let breaking: Answer =
        |number, key, value, out| number % 2 == 1 && honest(number, key, value, out);
    let (verdict, last) = search(
        breaking,
        "--rate 4 -n 2 --arrivals constant --strict",
        "p1<1h",
    );
    assert!(
        last.starts_with("no rate is possible") && verdict.contains("errors, with --strict"),
        "{verdict}"
    );
}

#[test]
fn a_comparison_and_a_merge_fail_with_their_runs() {
    let (target, dir) = (dht_server(garbage), tempfile::tempdir().unwrap());
    let [one, two, both] = ["one", "two", "both"].map(|it| dir.path().join(it));
    summary(&format!(
        "-t {target} -c 1 -w 0 --puts 0 -n 20 --out {}",
        one.display()
    ));
    fs::create_dir(&two).unwrap();
    for file in [SUMMARY_FILE, HLOG_FILE] {
        fs::copy(one.join(file), two.join(file)).unwrap();
    }
    let comparison = compare(&[vec![one.clone()], vec![two.clone()]], false).unwrap();
    let (merged, review) = merge(&both, &[one, two], Vec::new()).unwrap();
    assert_eq!(Verdict::of(&merged.summary).faults.len(), 1);
    for text in [
        comparison.to_string(),
        table::render(&merged.summary, &merged.latency, &review),
    ] {
        let screen = Vec::from_iter(text.rsplit("\n\n").next().unwrap().lines());
        let is_last = screen
            .last()
            .unwrap()
            .starts_with("verdict: FAILED: answers with a value that");
        assert!(is_last && screen.len() < 20, "{text}");
    }
}
