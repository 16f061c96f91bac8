//! A host whose disk is full steps aside, as if it were down.

use std::fs;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, Limit, secs};
use harness::hosts::Hosts;
use harness::http;
use harness::mounts::{self, Mount};
use rustix::process::Signal;

use super::super::stock::{KEYS, Stock, pipe, write};
use super::{PATIENCE, SERVED_WITHIN, expect_served};

#[test]
fn all_hosts_serve_all_keys_while_a_disk_is_full_and_after_its_host_restarts() {
    if mounts::is_skipped() {
        return;
    }
    let disk = Mount::tmpfs("64m");
    let mut hosts = RingBuilder::new(3).plan();
    let settings = &mut hosts.plans[FULL].settings;
    settings.retain(|line| !line.starts_with("data_dir"));
    settings.push(format!("data_dir = {}/data", disk.path().display()));
    hosts.start(0..3);
    hosts.wait_in_sync();
    let mut stock = Stock::fill(hosts.resp(0));

    wait_manifest(&disk.path().join("data"));
    disk.ballast(0);
    use_up_segments(&hosts);
    expect_served(&hosts, &[0, 1, 2], "a full disk");
    // The full host lacks these values, so its peers have something to copy.
    let value = "v".repeat(VALUE_BYTES);
    write(hosts.resp(0), KEYS, |key| format!("SET late{key} {value}"));

    hosts.end([FULL], Signal::TERM);
    hosts.start([FULL]);
    expect_served(&hosts, &[0, 1, 2], "a restart with a full disk");
    for host in 0..3 {
        let errors = stock.round(hosts.resp(host));
        assert_eq!(errors.first(), None, "older keys through host {host}");
    }
    expect_left_alone(&hosts);
}

/// A new host rewrites its manifest some seconds after it has joined, and needs room for that.
fn wait_manifest(data: &Path) {
    deadline::until("the manifest has the format level", secs(60), || {
        let manifest = fs::read_to_string(data.join("manifest.json")).ok()?;
        manifest.contains("upgraded").then_some(())
    });
}

/// Writes until the host notices the full disk. These writes may fail.
fn use_up_segments(hosts: &Hosts) {
    let (value, limit) = ("v".repeat(VALUE_BYTES), Limit::new(secs(90)));
    let is_full = || {
        let ready = http::get(hosts.plans[FULL].admin(), "/readyz?verbose", PATIENCE);
        ready.is_ok_and(|it| it.status == 503 && it.body.contains("full"))
    };
    let fill = || pipe(hosts.resp(0), KEYS, |key| format!("SET big{key} {value}"));
    while !is_full() {
        limit.check("the disk is full");
        fill();
    }
    // The other shard may have a little room left.
    fill();
}

/// The copying may go on for a while before it backs off.
fn expect_left_alone(hosts: &Hosts) {
    let received = || hosts.metric(FULL, "chordite_links_received_bytes_total");
    let mut bytes = 0;
    let is_quiet = deadline::within(SERVED_WITHIN, || {
        let before = received();
        deadline::pass(secs(3));
        bytes = received().saturating_sub(before);
        (bytes < IDLE_BYTES_MAX).then_some(())
    });
    assert!(
        is_quiet.is_some(),
        "idle peers still send {bytes} bytes in 3 s"
    );
}

const FULL: usize = 2;
const VALUE_BYTES: usize = 10_000;

/// A third of the late values, and several times the traffic of an idle ring.
const IDLE_BYTES_MAX: u64 = 1_000_000;
