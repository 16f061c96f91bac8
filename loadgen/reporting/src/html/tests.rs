//! The order and the content of the page of a run.

use std::time::{Duration, SystemTime};

use latency::hlog;
use latency::hlog::HistogramLog;

use super::*;
use crate::slowest::SlowRequest;
use crate::{ChurnEvent, HopCount, Hops, IntervalStats, Metric, OperationStats, RingSettings};

/// Six seconds of lookups among 16 nodes. No lookup of the fourth second has an answer.
fn page_of(events: &[(f64, &str)], ring: Option<RingSettings>) -> String {
    let mut log = HistogramLog::begin(Vec::new(), SystemTime::UNIX_EPOCH).unwrap();
    let mut summary = Summary {
        command: ["loadgen", "churn", "--end-command", "ssh {host} halt"]
            .map(str::to_owned)
            .into(),
        targets: vec!["db1:7501".to_owned(); 16],
        wall_s: 6.0,
        ..Summary::default()
    };
    for (second, ns) in (0..).zip([1_000, 1_000, 9_000, 0, 1_000, 1_000]) {
        let mut latencies = Latencies::default();
        match ns {
            0 => latencies.record_waits(20_000, 100),
            _ => latencies.record_answers(ns, 100),
        }
        let (start, length) = (Duration::from_secs(second), Duration::from_secs(1));
        for tag in [None, Some("lookup")] {
            log.append_latencies(tag, &latencies, start, length)
                .unwrap();
        }
        let hops = Hops::tag("recursive", if second == 2 { 2 } else { 1 });
        log.append(Some(&hops), latencies.answers(), start, length)
            .unwrap();
        summary.intervals.push(IntervalStats {
            start_s: start.as_secs_f64(),
            length_s: 1.0,
            nodes: Some(16),
            ..IntervalStats::default()
        });
    }
    let log = log.finish().unwrap();
    let total = &hlog::sums(&log).unwrap()[&None];
    let event = |(at_s, what): &(f64, &str)| ChurnEvent {
        at_s: *at_s,
        node: "<a>".to_owned(),
        what: (*what).to_owned(),
    };
    summary.churn = Some(Churn {
        events: events.iter().map(event).collect(),
        ring,
        ..Churn::default()
    });
    (summary.counts.intended, summary.counts.completed) = (600, 500);
    summary.latency = total.figures().percentiles;
    summary.operations.push(OperationStats {
        kind: "lookup".to_owned(),
        latency: summary.latency,
    });
    let unanswered = ["unanswered", "unanswered_lookup"];
    summary.metrics = unanswered.map(|name| Metric::new(name, "", 100.0)).into();
    summary.hops = Vec::from_iter(Hops::of("recursive", &[0, 250, 250], 0, 0));
    summary.keep_slowest([SlowRequest {
        due_s: 2.5,
        latency_ms: 700.0,
        kind: "get".to_owned(),
        outcome: "failed".to_owned(),
        key: "name:<a>".to_owned(),
        ..SlowRequest::default()
    }]);
    summary.ring_name = Some("shop".to_owned());
    render(
        &summary,
        &total.ranked(),
        &log,
        &Review::new(&summary, &log),
    )
    .unwrap()
}

const KILL: [(f64, &str); 3] = [(2.2, "kill"), (3.1, "start"), (3.8, "ready")];

#[test]
fn the_page_opens_with_percentiles_hops_and_the_timeline() {
    let page = page_of(&KILL, None);
    let parts = [
        "<h1>Churn on the ring shop (16 nodes, the first at db1:7501)</h1>",
        "<p class=\"bad\">600 requests due: 500 answered, 0 late, 100 failed",
        ">Lookups by percentile<",
        ">at rest<",
        ">under churn<",
        ">no answer: a lower bound<",
        ">99 %<",
        "At rest (4 s): the seconds in which",
        "Under churn (2 s): the others.",
        ">Hops of lookups<",
        ">at rest: mean 1.00<",
        ">under churn: mean 2.00<",
        ">plain Chord would need ½·log2 N + 1 = 3.00<",
        ">Lookups in each second<",
        ">kill<",
        "2.20 s: kill &lt;a&gt;",
        ">return<",
        ">ready<",
        "100 of 100 without an answer",
        "the ring as seen: 16 nodes, 1 end (10.0 ends a minute)",
        "<th>at rest (4 s)</th>\n<th>under churn (2 s)</th>",
        "<td>p99</td>\n<td>1 µs</td>\n<td>≥20 µs</td>",
        "<td>lookups at rest</td>\n<td>400</td>\n<td>1</td>\n<td>1</td>\n<td>1</td>",
        "<td>lookups under churn</td>\n<td>200</td>\n<td>9</td>\n<td>≥20</td>",
        "<td>lookup</td>\n<td>600</td>\n<td>1</td>\n<td>≥20</td>",
        "<code>loadgen churn --end-command 'ssh {host} halt'</code>",
        "<h2>The slowest requests<",
        "<title>get: 2.5 s, ≥700 ms<",
        "<td>2.500 s</td>\n<td>700 ms</td>\n<td>3.100 s: start &lt;a&gt;</td>",
        "<caption>Latency of lookups: at rest<",
        "<caption>Latency of lookups: under churn<",
        "<td>no answer</td><td>100</td>",
        ">recursive: mean 1.50<",
    ];
    let places = parts.map(|part| page.find(part).expect(part));
    assert!(places.is_sorted(), "{places:?}");
    for word in ["rpc", "forwards", "contacted", "<a>"] {
        assert!(!page.contains(word), "{word} in {page}");
    }
}

#[test]
fn no_line_crosses_a_second_without_an_answer() {
    let page = page_of(&KILL, None);
    let timeline = page.split("<figure>").nth(3).unwrap();
    assert_eq!(timeline.matches("<polyline").count(), 3 * 2, "{timeline}");
    assert!(
        timeline.contains("<title>p50: 3.5 s, ≥20 µs<"),
        "{timeline}"
    );
}

#[test]
fn a_missing_curve_is_named() {
    let page = page_of(&[], None);
    assert!(page.contains("no samples under churn") && !page.contains(">under churn<"));
    assert!(page.contains("PASSED, but there was no churn."));
    let page = page_of(&[(0.5, "kill")], None);
    assert!(page.contains("no samples at rest") && !page.contains(">at rest<"));
}

#[test]
fn only_a_ring_that_routes_as_in_the_paper_has_its_figure_as_expected() {
    let ring = RingSettings {
        finger_bits: 1,
        successors: 2,
        without_shortcuts: true,
        ..RingSettings::default()
    };
    let page = page_of(&KILL, Some(ring));
    assert!(page.contains(">the paper expects ½·log2 N + 1 = 3.00<"));
    assert!(!page.contains("would need"));
}

#[test]
fn the_page_has_a_plot_for_what_was_measured() {
    let mut latency = Histogram::new(3).unwrap();
    for value in 1..2_000 {
        latency.record(value * 1_000).unwrap();
    }
    let second = IntervalStats {
        completed: 1_999,
        p50_us: 1_000.0,
        p99_us: 1_980.0,
        max_us: 1_999.0,
        nodes: Some(16),
        ..IntervalStats::default()
    };
    let rpcs = vec![HopCount { hops: 1, count: 3 }];
    let hops = Hops {
        way: "cached".into(),
        rpcs,
        ..Hops::default()
    };
    let summary = Summary {
        command: vec!["loadgen".into(), "<run>".into()],
        intervals: vec![second],
        hops: vec![hops],
        ..Summary::default()
    };
    let page = render(&summary, &latency, &[], &Review::default()).unwrap();
    assert_eq!(page.matches("<figure>").count(), 4);
    assert!(
        page.contains("<td>1 hop</td><td>3</td><td>100.00 %</td>"),
        "{page}"
    );
    assert!(page.contains("loadgen '&lt;run&gt;'"));
    assert!(page.contains("<title>p99: 0 s, 1.98 ms<"), "{page}");
    let idle = render(
        &Summary::default(),
        &Histogram::new(3).unwrap(),
        &[],
        &Review::default(),
    )
    .unwrap();
    assert!(idle.contains("</h1>\n<p class=\"bad\">0 requests due"));
    assert_eq!(idle.matches("<figure>").count(), 0);
}
