//! `loadgen churn --history` and `loadgen check`, on real rings.

use std::fs;
use std::path::Path;

use harness::deadline::secs;
use harness::process::Process;
use harness::test_slots::Permit;
use harness::{binaries, workdir};

/// The exit code and the output of `loadgen`.
fn loadgen(arguments: &str, file: &Path) -> (Option<i32>, String) {
    let file = file.display().to_string();
    let words = Vec::from_iter(arguments.split_whitespace().chain([file.as_str()]));
    let ended = Process::finish(&binaries::loadgen(), &words, secs(150));
    (ended.code, ended.stdout + &ended.stderr)
}

#[test]
fn the_history_of_a_ring_without_faults_is_linearizable() {
    let file = workdir::create("history-quiet").join("history.jsonl");
    let churn = "churn --dev 3 --set minority=refuse --session 1000h --keys 100 --rate 50 \
                 --warmup 0s --duration 3s --history";
    let (code, said) = loadgen(churn, &file);
    assert_eq!(code, Some(0), "{said}");
    let (code, said) = loadgen("check", &file);
    assert_eq!(code, Some(0), "{said}");
    let history = fs::read_to_string(&file).unwrap();
    for call in [
        "get",
        "get_all",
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
        assert!(history.lines().any(is_answered), "no {call} was answered");
    }
}

#[test]
fn a_partition_of_a_ring_that_serves_minorities_is_rejected() {
    let _permit = Permit::whole_machine();
    let file = workdir::create("history-serve").join("history.jsonl");
    let churn = "churn --dev 3 --set minority=serve --session 1000h --keys 100 --rate 50 --puts 0 \
                 --warmup 0s --duration 6s --partition host --partition-pause 500ms --return 1h \
                 --history";
    let (code, said) = loadgen(churn, &file);
    assert_eq!(code, Some(0), "{said}");
    let (code, said) = loadgen("check", &file);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("is not linearizable"), "{said}");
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
