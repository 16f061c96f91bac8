//! The gates of the papers' tables, with fewer rings and lookups than `sim papers` uses. A change
//! of the ring that costs hops, or makes lookups name a wrong owner, fails here.

use harness::test_slots::{Permit, UNITS_PER_CORE};
use sim::papers::chapter::Chapter;
use sim::papers::rounds::{Progress, Scale};
use sim::papers::{arc_cache, balance, bases, failures, path_length, traffic, upkeep};

fn check(run: fn(Scale, &Progress) -> Chapter) {
    let _permit = Permit::take(UNITS_PER_CORE);
    let chapter = run(Scale::Quick, &Progress::hidden());
    assert!(!chapter.gates.is_empty(), "{} has gates", chapter.title);
    let missed: Vec<String> = chapter
        .gates
        .iter()
        .filter(|gate| !gate.is_met())
        .map(ToString::to_string)
        .collect();
    assert!(
        missed.is_empty(),
        "{}:\n{}",
        chapter.title,
        missed.join("\n")
    );
}

#[test]
fn papers_path_length() {
    check(path_length::run);
}

#[test]
#[ignore = "long: the papers"]
fn papers_simultaneous_failures() {
    check(failures::table2);
}

#[test]
#[ignore = "long: the papers"]
fn papers_failures_of_nodes_as_they_are_shipped() {
    check(failures::live);
}

#[test]
#[ignore = "long: the papers"]
fn papers_load_balance() {
    check(balance::run);
}

#[test]
#[ignore = "long: the papers"]
fn papers_base_16() {
    check(bases::run);
}

#[test]
#[ignore = "long: the papers"]
fn papers_arc_cache() {
    check(arc_cache::run);
}

#[test]
#[ignore = "long: the papers"]
fn papers_traffic() {
    check(traffic::run);
}

#[test]
#[ignore = "long: the papers"]
fn papers_upkeep() {
    check(upkeep::run);
}
