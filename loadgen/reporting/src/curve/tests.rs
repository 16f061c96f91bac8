//! The tables and the files of a curve with several rounds.

use std::fs;

use latency::Latencies;

use super::*;
use crate::review::{Part, Review};
use crate::{HLOG_FILE, Metric, Summary};

/// Each run has 1,000 requests and reads of 1 ms, one that is slower, and bytes for each node.
fn curve(runs: &[(&str, u64, f64)]) -> Curve {
    let variable = Variable::Setting {
        key: "interval".to_owned(),
        values: ["slow", "a/b"].map(str::to_owned).into(),
    };
    let mut curve = Curve::new("Sweep", Vec::new(), variable);
    for (value, max_ms, bytes) in runs {
        let (mut latencies, mut whole) = (Latencies::default(), Part::default());
        latencies.record_answers(1_000_000, 1_000);
        match max_ms {
            0 => latencies.record_waits(9_000_000, 1),
            _ => latencies.record_answers(max_ms * 1_000_000, 1),
        }
        (whole.requests.latencies, whole.reads.latencies) = (latencies.clone(), latencies);
        let summary = Summary {
            metrics: vec![
                Metric::new(NODE_SENT, "", *bytes),
                Metric::new(NODE_CPU, "", 2.5),
            ],
            ..Summary::default()
        };
        let review = Review {
            whole: Some(whole),
            split: None,
        };
        curve.points.push(curve.point(value, &summary, &review));
    }
    curve
}

const RUNS: [(&str, u64, f64); 5] = [
    ("slow", 20, 100.0),
    ("a/b", 5, 900.0),
    ("slow", 80, 300.0),
    ("a/b", 0, 900.0),
    ("slow", 30, 200.0),
];

#[test]
fn a_value_has_the_median_of_its_rounds_and_one_lower_bound_makes_it_one() {
    let curve = curve(&RUNS);
    let words = |line: &String| Vec::from_iter(line.split_whitespace()).join(" ");
    let screen = Vec::from_iter(curve.closing(&curve.points).figures.iter().map(words));
    let wanted = [
        "interval answered/s p50 p99 p99.9 max failed result",
        "slow 0 1 ms 1 ms 1 ms 30 ms 0.00 % PASSED",
        "a/b 0 1 ms 1 ms 1 ms ≥7 ms 0.00 % PASSED",
        "interval read p50 read p99 read p99.9 read max bytes/s/node CPU ms/s/node",
        "slow 1 ms 1 ms 1 ms 30 ms 200 2.5",
        "a/b 1 ms 1 ms 1 ms ≥7 ms 900 2.5",
        "latencies and hops are those of the requests; all figures are medians of the rounds",
    ];
    assert_eq!(screen[..wanted.len()], wanted);
}

/// Regression: the table took the modes of a value from its first round, so a value could vanish.
#[test]
fn a_value_keeps_its_rows_if_its_first_round_or_every_round_has_no_figures() {
    let mut curve = curve(&RUNS[..3]);
    curve.percentiles = vec![50.0];
    curve.points[0].lines.clear();
    curve.points[1].lines.clear();
    let times = curve.points[2].lines[0].times.clone();
    curve.points[2].lines = Vec::from(["iterative", "recursive"].map(|mode| point::Line {
        mode: Some(mode.to_owned()),
        times: times.clone(),
        hops_mean: None,
    }));
    let rows = curve.rows(&rounds::by_value(&curve.points));
    let wanted = [
        "interval answered/s mode p50 failed result",
        "slow 0 iterative 1 ms 0.00 % PASSED",
        "slow 0 recursive 1 ms 0.00 % PASSED",
        "a/b 0 - - 0.00 % PASSED",
    ];
    assert_eq!(Vec::from_iter(rows.iter().map(|it| it.join(" "))), wanted);
}

#[test]
fn only_rounds_that_differ_get_error_bars_and_the_latency_stands_over_the_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    let bars = |name| read(name).matches("class=\"error\"").count();
    curve(&RUNS[..2]).write(folder.path()).unwrap();
    assert_eq!(bars("report.html"), 0);
    curve(&RUNS).write(folder.path()).unwrap();
    let files = [
        "curve.svg",
        "reads.svg",
        "bytes.svg",
        "cpu.svg",
        "cost-p50.svg",
    ];
    assert_eq!(files.map(bars), [2, 2, 1, 0, 1]);
    for (file, part) in [
        ("curve.svg", "<title>max: slow, 30 ms<"),
        ("curve.svg", ">a/b</text>"),
        ("cost-p99.svg", "<title>slow: 200, 1.000"),
        ("cost-p99.svg", "<title>a/b: 900, 1.000"),
        ("report.html", "href=\"interval-a_b/report.html\""),
    ] {
        assert!(read(file).contains(part), "{part} in {}", read(file));
    }
}

#[test]
fn a_curve_and_an_unfinished_run_are_earlier_results_and_other_files_are_not() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, run) = (folder.path(), folder.path().join("rate-5"));
    assert_eq!(earlier_result(&run), None);
    fs::create_dir(&run).unwrap();
    fs::write(folder.join("script.toml"), "").unwrap();
    assert_eq!(earlier_result(folder), None);
    fs::write(run.join(HLOG_FILE), "").unwrap();
    assert_eq!(earlier_result(folder), Some(run.join(HLOG_FILE)));
    assert_eq!(earlier_result(&run), Some(run.join(HLOG_FILE)));
    curve(&RUNS).write(folder).unwrap();
    assert_eq!(earlier_result(folder), Some(folder.join(FIGURES_FILE)));
}
