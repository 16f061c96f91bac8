//! A node warns of dropped tombstones, and counts them, only if a copy may lack them.

use std::net::SocketAddr;
use std::ops::Range;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use rustix::process::Signal;

#[test]
fn a_healthy_ring_is_silent_and_warns_while_a_host_is_away() {
    let mut hosts = RingBuilder::new(3).set(SMALL).start();
    hosts.wait_in_sync();
    // All keys share a slot, so two of the hosts drop tombstones only as replicas.
    delete(hosts.resp(0), 0..20_000);
    (0..3).for_each(|host| expect_silence(&hosts, host));

    // Regression: the newest tombstones were dropped first, and every drop counted while a host was down.
    stop_in_silence(&mut hosts, |it| delete(it, 20_000..21_000));
    delete(hosts.resp(0), 21_000..40_000);
    (0..2).for_each(|host| expect_warning(&hosts, host));

    // The host drops tombstones while it reads its log, and then mirrors the others.
    hosts.start([2]);
    hosts.wait_in_sync();
    assert_eq!(values(hosts.resp(2), 0..40_000), 0);
    assert_eq!(hosts.metric(2, COUNTER), 0);
}

#[test]
fn a_lone_node_is_silent_and_its_log_brings_no_value_back() {
    let mut hosts = RingBuilder::new(1).set(SMALL).start();
    delete(hosts.resp(0), 0..20_000);
    expect_silence(&hosts, 0);
    for shards in ["shards = 2", "shards = 1"] {
        hosts.end([0], Signal::TERM);
        let plan = &mut hosts.plans[0];
        plan.settings.retain(|it| !it.starts_with("shards"));
        plan.settings.push(shards.into());
        std::fs::write(plan.ini_path(), plan.ini()).expect("the folder is writable");
        hosts.start([0]);
        hosts.wait_in_sync();
        assert_eq!(values(hosts.resp(0), 0..20_000), 0);
        assert_eq!(hosts.metric(0, COUNTER), 0);
    }
}

#[test]
fn a_ring_that_merges_warns_although_all_hosts_run() {
    let hosts = RingBuilder::without_init(2).set(SMALL).start();
    hosts.wait_in_sync();
    delete(hosts.resp(0), 0..20_000);
    (0..2).for_each(|host| expect_warning(&hosts, host));
}

#[test]
#[ignore = "long: 120,000 windows"]
fn a_limiter_raises_no_alarm() {
    limit(120_000);
}

#[test]
#[ignore = "long: 1,200,000 windows"]
fn a_limiter_of_ten_times_the_size_raises_no_alarm() {
    limit(1_200_000);
}

#[test]
#[ignore = "long: 200,000 windows"]
fn a_restart_beside_a_limiter_raises_no_alarm() {
    let mut hosts = RingBuilder::new(3).set(&["memory_max = 32MiB"]).start();
    hosts.wait_in_sync();
    count(hosts.resp(0), 0..200_000);
    stop_in_silence(&mut hosts, |it| count(it, 200_000..203_000));
    hosts.start([2]);
    hosts.wait_in_sync();
    (0..3).for_each(|host| expect_silence(&hosts, host));

    hosts.end([2], Signal::KILL);
    hosts.wait_in_sync();
    count(hosts.resp(0), 203_000..403_000);
    (0..2).for_each(|host| expect_warning(&hosts, host));
}

/// Stops the last host, and gives the first one these writes.
fn stop_in_silence(hosts: &mut Hosts, write: impl FnOnce(SocketAddr)) {
    hosts.end([2], Signal::TERM);
    hosts.wait_in_sync();
    write(hosts.resp(0));
    hosts.wait_page(0, "/metrics", 200, "chordite_store_records 0.0");
    // The outage lasts for more than one look at the drops.
    deadline::pass(secs(3));
    for host in 0..2 {
        assert!(!hosts.running[&host].log().contains(WARNING));
        assert_eq!(hosts.metric(host, COUNTER), 0);
    }
}

fn limit(windows: usize) {
    let hosts = RingBuilder::new(3).set(&["memory_max = 32MiB"]).start();
    hosts.wait_in_sync();
    count(hosts.resp(0), 0..windows);
    for host in 0..3 {
        hosts.wait_page(host, "/metrics", 200, "chordite_store_records 0.0");
        expect_silence(&hosts, host);
    }
}

fn expect_silence(hosts: &Hosts, host: usize) {
    let log = deadline::until("the node judges its drops", secs(90), || {
        Some(hosts.running[&host].log()).filter(|it| it.contains("tombstones"))
    });
    assert!(
        log.contains("is harmless") && !log.contains(WARNING),
        "{log}"
    );
    assert_eq!(hosts.metric(host, COUNTER), 0);
}

fn expect_warning(hosts: &Hosts, host: usize) {
    hosts.running[&host].wait_log(&["WARN", WARNING]);
    assert!(hosts.metric(host, COUNTER) > 0);
}

/// Each window leaves a tombstone when it expires, because its counter once had no expiry.
fn count(address: SocketAddr, windows: Range<usize>) {
    send(address, windows, |pipeline, window| {
        pipeline.incr(window, 1).expire(window, 1);
    });
}

fn delete(address: SocketAddr, keys: Range<usize>) {
    send(address, keys, |pipeline, key| {
        pipeline.set(name(key), "value").del(name(key));
    });
}

fn values(address: SocketAddr, keys: Range<usize>) -> usize {
    let (mut client, names) = (connect(address), Vec::from_iter(keys.map(name)));
    let count = |names: &[String]| redis::cmd("EXISTS").arg(names).query::<usize>(&mut client);
    let sum = names.chunks(500).map(count).sum::<Result<_, _>>();
    sum.expect("all answers")
}

fn send(address: SocketAddr, keys: Range<usize>, add: impl Fn(&mut redis::Pipeline, usize)) {
    let mut client = connect(address);
    for first in keys.step_by(1_000) {
        let mut pipeline = redis::pipe();
        (first..first + 1_000).for_each(|key| add(&mut pipeline, key));
        pipeline.exec(&mut client).expect("all answers");
    }
}

fn connect(address: SocketAddr) -> redis::Connection {
    let client = redis::Client::open(format!("redis://{address}/"));
    client
        .and_then(|it| it.get_connection())
        .expect("a connection")
}

fn name(key: usize) -> String {
    format!("{{tag}}{key}")
}

const SMALL: &[&str] = &["memory_max = 4MiB"];
const COUNTER: &str = "chordite_tombstones_dropped_total";
const WARNING: &str = "tombstones had no room";
