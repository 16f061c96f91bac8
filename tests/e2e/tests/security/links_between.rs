//! Real nodes that do not belong together: each logs the reason, and they form no ring. Each pair
//! differs in one thing: the ring, its parameters, the authority, or the dialled name. Nodes whose
//! copies have other settings do form a ring, and warn.

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::serve::{Plan, Serve};

/// A running node, and the plan of another one that wants to join it.
fn pair(ring: &str) -> (Serve, Authority, Plan) {
    let authority = Authority::create(ring);
    let first = RingBuilder::new(1).named(ring).single_signed_by(&authority);
    let mut second = Plan::local(ring).set("segment_bytes = 2MiB");
    second.is_in_memory = false;
    second.bootstrapper = vec![first.plan.name().to_string()];
    (first, authority, second)
}

/// Checks that the first node is still alone and that the second one is in no ring.
fn expect_apart(first: &Serve, second: &Serve) {
    let ring = first.handle().page("/ring").json();
    assert_eq!(
        ring.as_array().map(Vec::len),
        Some(harness::circle::PLACES.into()),
        "{ring}"
    );
    let ready = second.handle().page("/readyz");
    assert_eq!(ready.status, 503, "{}", ready.body);
}

#[test]
fn a_node_of_another_ring_is_refused() {
    let (first, authority, mut plan) = pair("one");
    plan.ring = "two".into();
    plan.write(&authority);
    let second = plan.start();
    second.wait_log(&["`one`", "`two`"]);
    first.wait_log(&["`one`", "`two`"]);
    expect_apart(&first, &second);
}

#[test]
fn a_node_with_other_parameters_is_refused() {
    let (first, authority, plan) = pair("params");
    let plan = plan.set("successors = 8");
    plan.write(&authority);
    let second = plan.start();
    second.wait_log(&["successors", "8", "16"]);
    first.wait_log(&["successors", "8", "16"]);
    expect_apart(&first, &second);
}

#[test]
fn nodes_with_other_settings_of_copies_warn_each_other() {
    let (first, authority, plan) = pair("copies");
    let plan = plan.set("write_quorum = 1").set("zone = east");
    plan.write(&authority);
    let mut second = plan.start();
    second.wait_ready();
    let warning = "write_quorum should be the same on all nodes";
    first.wait_log(&[warning, "own=\"2\"", "theirs=\"1\""]);
    second.wait_log(&[warning, "own=\"1\"", "theirs=\"2\""]);
    for log in [first.log(), second.log()] {
        let warnings = log
            .lines()
            .filter(|line| line.contains("should be the same"));
        assert!(warnings.clone().all(|it| it.contains(warning)), "{log}");
    }
}

#[test]
fn nodes_with_another_eviction_warn_each_other() {
    let (first, authority, plan) = pair("eviction");
    let plan = plan.set("eviction = volatile-ttl");
    plan.write(&authority);
    let second = plan.start();
    let warning = "eviction should be the same on all nodes";
    first.wait_log(&[warning, "own=\"none\"", "theirs=\"volatile-ttl\""]);
    second.wait_log(&[warning, "own=\"volatile-ttl\"", "theirs=\"none\""]);
}

#[test]
fn a_node_of_another_authority_is_refused() {
    let (first, _, plan) = pair("authority");
    plan.write(&Authority::create("other"));
    let second = plan.start();
    second.wait_log(&["certificate", "not signed by a CA of this ring"]);
    first.wait_log(&["refused us", "not signed by a CA it trusts"]);
    expect_apart(&first, &second);
}

#[test]
fn a_node_that_is_not_the_one_dialled_is_refused() {
    let (first, authority, mut plan) = pair("name");
    // The same address by another name, which is not in the first node's certificate.
    let dialled = format!("localhost:{}", first.plan.ports[1]);
    plan.bootstrapper = vec![dialled.clone()];
    plan.write(&authority);
    let second = plan.start();
    let name = first.plan.name().to_string();
    second.wait_log(&[&name, &dialled]);
    first.wait_log(&["refused us", &dialled]);
    expect_apart(&first, &second);
}

#[test]
fn trust_has_to_be_mutual() {
    let (first, _, plan) = pair("several");
    let other = Authority::create("other");
    let mut pems = other.issue(&Subject::node("several", &plan.name()));
    let own = std::fs::read_to_string(first.plan.dir.join("ca.pem")).expect("a file");
    pems.ca += &own;
    plan.write_with(&pems);
    let second = plan.start();
    // The second node trusts the first one, but not the other way round. Both directions are
    // checked.
    first.wait_log(&["certificate", "not signed by a CA of this ring"]);
    second.wait_log(&["refused us", "not signed by a CA it trusts"]);
    expect_apart(&first, &second);
}
