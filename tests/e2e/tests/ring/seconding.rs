//! The founder of a ring of `init` serves a slot only when a second host has a copy of it.

use std::fs;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::resp::{Client, Reply};
use harness::{endpoint, ports};
use rustix::process::Signal;

/// Regression: the founder acknowledged writes on its own disk alone.
#[test]
fn a_founder_that_nobody_reaches_takes_no_write_until_it_has_copies() {
    let (mut hosts, founder) = found_behind_firewall(3);
    expect_refusal(&hosts, founder);
    hosts.kill([founder]);
    start_behind_firewall(&mut hosts, founder);
    expect_refusal(&hosts, founder);

    hosts.kill([founder]);
    hosts.start([founder]);
    hosts.wait_in_sync();
    expect_service(&hosts, founder);

    // The memberships of a ring that has shrunk to its founder look like those of the founding.
    for other in (0..3).filter(|it| *it != founder) {
        hosts.command(other, &["leave"]);
        hosts.running.remove(&other).unwrap().process.wait(secs(60));
        hosts.wait_in_sync();
    }
    hosts.end([founder], Signal::TERM);
    hosts.start([founder]);
    expect_service(&hosts, founder);
}

#[test]
fn the_founder_of_two_hosts_waits_too() {
    let (hosts, founder) = found_behind_firewall(2);
    expect_refusal(&hosts, founder);
}

#[test]
fn an_order_lets_such_a_founder_serve_alone() {
    let (mut hosts, founder) = found_behind_firewall(3);
    hosts.wait_page(founder, "/readyz", 503, "chordite found");
    hosts.kill(Vec::from_iter((0..3).filter(|it| *it != founder)));
    hosts.command(founder, &["found"]);
    expect_service(&hosts, founder);
    hosts.end([founder], Signal::TERM);
    hosts.start([founder]);
    expect_service(&hosts, founder);
}

/// Only the host with the closed port reaches all others, and they give way to the lowest name.
fn found_behind_firewall(count: usize) -> (Hosts, usize) {
    let ring = RingBuilder::new(count).set(&endpoint::tls_settings());
    let mut hosts = ring.set(&["request_deadline = 1s"]).plan();
    let founder = (0..count).min_by_key(|it| hosts.plans[*it].name()).unwrap();
    // The first start writes the files of the host.
    hosts.start([founder]);
    hosts.kill([founder]);
    start_behind_firewall(&mut hosts, founder);
    hosts.start((0..count).filter(|it| *it != founder));
    (hosts, founder)
}

/// The host listens on another port than it advertises. It can dial the others, and they cannot dial it.
fn start_behind_firewall(hosts: &mut Hosts, host: usize) {
    let plan = hosts.plans[host].clone();
    let open = format!("p2p_address = {}", plan.name());
    let closed = format!("p2p_address = 127.0.0.1:{}", ports::reserve(1));
    fs::write(plan.ini_path(), plan.ini().replace(&open, &closed)).expect("the folder is ours");
    hosts.running.insert(host, plan.start());
}

fn expect_refusal(hosts: &Hosts, host: usize) {
    hosts.wait_page(host, "/readyz", 503, "second host");
    let reply = set(hosts, host);
    assert!(
        matches!(&reply, Some(Reply::Error(why)) if why.contains("nothing was changed")),
        "{reply:?}"
    );
    hosts.wait_page(host, "/readyz?level", 503, "second host");
}

fn expect_service(hosts: &Hosts, host: usize) {
    hosts.wait_page(host, "/readyz", 200, "");
    deadline::until("the host takes a write", secs(30), || {
        set(hosts, host).filter(|it| *it == Reply::Text("OK".into()))
    });
}

fn set(hosts: &Hosts, host: usize) -> Option<Reply> {
    let mut client = Client::at(hosts.endpoint(host), secs(60));
    client.ask(&[&["SET", "key", "value"]]).ok()
}
