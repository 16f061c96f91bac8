//! When real nodes start a ring, when they wait, and which places they take.

use std::fs;

use data::manifest::Manifest;
use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::http;
use harness::serve::{Plan, Serve};
use harness::test_slots::Permit;
use proto::message::level::FormatLevel;
use rustix::process::Signal;

#[test]
fn a_bootstrapper_whose_name_leads_to_its_old_address_waits() {
    let _permit = Permit::take(2);
    let [first, _second] = ready(plans(&[]));
    let plan = stop(first);
    let line = |plan: &Plan| format!("p2p_address = {}", plan.name());
    let moved = plan
        .ini()
        .replace(&line(&plan), &line(&Plan::local("founding")));
    fs::write(plan.ini_path(), moved).expect("the folder is ours");
    let first = plan.start();
    assert_waits(&first, "the name does not lead here");
    ready([stop(first)]);
}

#[test]
fn a_bootstrapper_whose_settings_are_refused_waits() {
    let _permit = Permit::take(2);
    let [first, second] = ready(plans(&["bootstrap_expect = 2"]));
    let first = start(stop(first).set("minority = refuse"));
    assert_waits(&first, "you have minority = refuse, this ring has serve");
    let _second = start(stop(second).set("minority = refuse"));
    wait_member(&first);
}

#[test]
fn blank_bootstrappers_meet_once_and_one_of_them_founds() {
    let _permit = Permit::take(3);
    let [first, second, third] = plans(&["bootstrap_expect = 3"]);
    let [first, second] = [first, second].map(start);
    assert_waits(&first, "(bootstrap_expect)");
    assert_waits(&second, "(bootstrap_expect)");
    let mut nodes = [first, second, start(third)];
    for node in &mut nodes {
        node.wait_ready();
        assert!(
            !node.log().contains("another node has this name"),
            "{}",
            node.log()
        );
    }
    let plans = nodes.map(stop);
    assert_eq!(
        plans.iter().filter(|it| manifest(it).is_founder()).count(),
        1
    );
    let [first, ..] = plans;
    wait_member(&start(first));
}

#[test]
fn serve_with_found_starts_the_ring_that_blank_nodes_wait_for() {
    let _permit = Permit::take(2);
    let found = |plan: Plan| {
        plan.start_with(|command| {
            command.arg("--found");
        })
    };
    let [first, second] = plans(&["bootstrap_expect = never"]).map(start);
    assert_waits(&first, "bootstrap_expect");
    assert_waits(&second, "bootstrap_expect");
    let mut nodes = [found(stop(first)), second];
    nodes.iter_mut().for_each(Serve::wait_ready);
    let plans = nodes.map(stop);
    let founders = plans.each_ref().map(|it| manifest(it).is_founder());
    assert_eq!(founders, [true, false]);

    // A blank node with the flag joins a ring that it finds.
    let [first, second] = plans;
    fs::remove_dir_all(second.dir.join("data")).expect("the folder is ours");
    let first = start(first);
    wait_member(&first);
    let second = found(second);
    wait_member(&second);
    assert!(!manifest(&stop(second)).is_founder());
}

#[test]
fn a_folder_keeps_its_places_and_an_old_one_needs_an_upgrade_to_refuse() {
    let _permit = Permit::take(1);
    let [mut plan] = plans(&[]);
    for _ in 0..2 {
        let [node] = ready([plan]);
        assert_eq!(phases(&node).len(), usize::from(harness::circle::PLACES));
        plan = stop(node);
    }
    let old = Manifest {
        level: FormatLevel::Compatible,
        founder: false,
        virtual_nodes: None,
        ..manifest(&plan)
    };
    old.write(&plan.dir.join("data"))
        .expect("the folder is ours");
    let [node] = ready([plan]);
    assert_eq!(phases(&node).len(), 1);
    let refused = start(stop(node).set("minority = refuse"))
        .process
        .wait(secs(20));
    assert!(
        refused.stderr.contains("needs an upgraded ring"),
        "{refused:?}"
    );
}

/// Bootstrappers with data folders. Each has two cores, so that its links arrive on either.
fn plans<const N: usize>(settings: &[&str]) -> [Plan; N] {
    let storage = ["shards = 2", "data_dir = data", "segment_bytes = 2MiB"];
    let ring = RingBuilder::without_init(N).set(&storage).set(settings);
    ring.plans(&Authority::create("test"))
}

fn start(plan: Plan) -> Serve {
    fs::write(plan.ini_path(), plan.ini()).expect("the folder is ours");
    plan.start()
}

fn ready<const N: usize>(plans: [Plan; N]) -> [Serve; N] {
    let mut nodes = plans.map(start);
    nodes.iter_mut().for_each(Serve::wait_ready);
    nodes
}

fn stop(node: Serve) -> Plan {
    node.process.signal(Signal::TERM);
    assert_eq!(node.process.wait(secs(40)).code, Some(0));
    fs::remove_file(node.plan.log_path()).expect("the node has logged");
    node.plan
}

/// Checks that a node waits for longer than a bootstrapper's pause, and says why.
fn assert_waits(node: &Serve, why: &str) {
    node.wait_log(&["starts no ring"]);
    node.wait_log(&["waiting for a ring to join"]);
    node.wait_log(&["starts no ring", why]);
    assert_eq!(phases(node)[0], "joining");
    let reply = node.handle().page("/readyz");
    assert_eq!(reply.status, 503);
}

fn wait_member(node: &Serve) {
    deadline::until("the node is a member", secs(30), || {
        (phases(node).first()? == "member").then_some(())
    });
}

/// The phases of a node's members; none if it does not answer.
fn phases(node: &Serve) -> Vec<serde_json::Value> {
    let reply = http::get(node.plan.admin(), "/status", secs(10))
        .ok()
        .filter(|it| it.status == 200);
    let status = reply.map(|it| it.json()).unwrap_or_default();
    let members = status["members"].as_array().into_iter().flatten();
    members.map(|member| member["phase"].clone()).collect()
}

fn manifest(plan: &Plan) -> Manifest {
    Manifest::read(&plan.dir.join("data"))
        .expect("readable")
        .expect("a manifest")
}
