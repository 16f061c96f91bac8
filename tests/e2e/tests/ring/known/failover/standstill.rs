//! The thread of one shard stands still. The other shards kept their host in the ring, so that no
//! slot moved. `sim failover` judges the time that the move takes.

use std::fs;

use harness::builder::RingBuilder;
use harness::hosts::Hosts;
use harness::process::Process;
use harness::serve::Serve;
use harness::{http, tracer};
use rustix::process::Signal;

use super::{PATIENCE, counting, errors_until_served, expect_unnoticed, wait_replaced};

#[test]
fn other_hosts_serve_while_a_shard_stands_still() {
    outlast(&RingBuilder::new(3).start(), &[1]);
}

#[test]
#[ignore = "long: waits for each shard with each driver"]
fn any_shard_may_stand_still() {
    for driver in ["io_driver = auto", "io_driver = epoll"] {
        let hosts = RingBuilder::new(3).set(&["shards = 3", driver]).start();
        outlast(&hosts, &[0, 1, 2]);
    }
}

#[test]
#[ignore = "long: waits for a standstill"]
fn an_idle_host_notices_a_standstill_and_can_be_restarted() {
    let mut hosts = RingBuilder::new(3).start();
    let Some(tracer) = stop_thread(&hosts.running[&VICTIM], 1) else {
        return;
    };
    wait_replaced(&hosts);
    let node = hosts.running.remove(&VICTIM).expect("it runs");
    node.process.signal(Signal::TERM);
    node.wait_log(&["ending without a handover"]);
    // A traced process cannot be reaped.
    drop(tracer);
    assert_eq!(node.process.wait(PATIENCE).code, Some(0));
    hosts.start([VICTIM]);
    hosts.wait_in_sync();
}

#[test]
fn a_lone_node_names_its_only_shard() {
    let mut node = RingBuilder::new(1).set(&["reach_timeout = 100ms"]).single();
    let Some(tracer) = stop_thread(&node, 0) else {
        return;
    };
    expect_named(&node, 0);
    drop(tracer);
    node.wait_ready();
}

/// Lets these shards stand still, one after the other.
fn outlast(hosts: &Hosts, shards: &[u8]) {
    let (node, clients) = (&hosts.running[&VICTIM], counting(hosts.resp(0)));
    expect_unnoticed(&clients, "at rest");
    for &shard in shards {
        let Some(tracer) = stop_thread(node, shard) else {
            return;
        };
        expect_named(node, shard);
        wait_replaced(hosts);
        errors_until_served(&clients, "the standstill begins");
        expect_unnoticed(&clients, "the standstill lasts");
        drop(tracer);
        hosts.wait_in_sync();
        expect_unnoticed(&clients, "the shard runs again");
    }
}

fn expect_named(node: &Serve, shard: u8) {
    let get = |path| http::get(node.plan.admin(), path, PATIENCE).expect("the node answers");
    let words = format!("shard {shard} stands still");
    for path in [
        "/readyz",
        "/readyz?serving",
        "/readyz?level",
        "/readyz?to-stop",
    ] {
        let page = get(path);
        assert!(
            page.status == 503 && page.body.contains(&words),
            "{path}: {page:?}"
        );
        assert_eq!(page.body.matches("stands still").count(), 1, "{page:?}");
    }
    assert_eq!(get("/livez").status, 200);
    node.wait_log(&[&words]);
}

/// Stops the thread of a shard until the result is dropped; `None` if this machine cannot.
fn stop_thread(node: &Serve, shard: u8) -> Option<Process> {
    let name = format!("chordite-core-{shard}\n");
    let threads = fs::read_dir(format!("/proc/{}/task", node.process.pid())).expect("it runs");
    let thread = threads
        .flatten()
        .find(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|it| it == name));
    let id = thread.expect("the shard has a thread").file_name();
    tracer::is_allowed().then(|| tracer::stop_thread(&id.to_string_lossy()))
}

const VICTIM: usize = 2;
