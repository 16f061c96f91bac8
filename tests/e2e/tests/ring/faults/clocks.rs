//! The wall clock of one host is three hours ahead.

use std::time::{SystemTime, UNIX_EPOCH};

use harness::hosts::Hosts;
use harness::{http, skip};
use proto::version::Version;
use rustix::process::Signal;

use super::Mode;
use super::stock::{KEYS, Stock, during, pipe, write};

/// Three hosts; the clock of the first one can be set.
fn ring(mode: Mode, settings: &[&str]) -> Option<(Hosts, Stock)> {
    skip::find("faketime")?;
    let mut hosts = mode.ring(3).set(settings).plan();
    hosts.set_clock(0, "+0");
    hosts.start(0..3);
    hosts.wait_in_sync();
    let stock = mode.stock(hosts.endpoint(1));
    Some((hosts, stock))
}

/// Checks that the first host knows of its clock, and that no lifetime or version shows it.
fn assert_contained(hosts: &Hosts, stock: &mut Stock) {
    hosts.wait_page(0, "/readyz", 503, "s ahead of the ring's time");
    hosts.running[&0].wait_log(&["ERROR", "clock", "ahead"]);
    for check in ["[+] member of the ring", "[+] serves its slots"] {
        hosts.wait_page(0, "/readyz?verbose", 503, check);
    }
    hosts.wait_page(1, "/ring", 200, "wrong-clock");
    for host in 1..3 {
        hosts.wait_page(0, "/ring", 200, &hosts.plans[host].at(1));
        hosts.wait_page(host, "/readyz?level", 200, "");
    }
    stock.wait_whole(hosts.endpoint(0));
    write(hosts.endpoint(0), KEYS, |key| {
        format!("SET short{key} held EX 100")
    });
    for ttl in pipe(hosts.endpoint(1), KEYS, |key| format!("TTL short{key}")) {
        assert!(
            ttl.parse().is_ok_and(|s: u64| (40..=102).contains(&s)),
            "{ttl}"
        );
    }
    for key in 0..30 {
        let reply = http::send(
            hosts.plans[1].admin(),
            &format!("GET /kv/short{key}"),
            "If-Match: \"other\"\r\n\r\n",
        );
        let version = reply
            .body
            .split('"')
            .nth(1)
            .and_then(Version::parse)
            .expect("an ETag");
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .expect("after 1970");
        assert!(version.wall_ms() / 1_000 <= now.as_secs() + 3, "{version}");
    }
    hosts.wait_page(1, "/readyz", 200, "");
    hosts.set_clock(0, "+0");
    hosts.wait_in_sync();
    stock.wait_whole(hosts.endpoint(2));
}

pub(super) fn a_clock_that_jumps_ends_no_lock_and_prolongs_none(mode: Mode) {
    let Some((hosts, mut stock)) = ring(mode, &[]) else {
        return;
    };
    during(
        || drop(stock.round(hosts.endpoint(1))),
        || {
            hosts.set_clock(0, "+3h");
            hosts.wait_page(0, "/metrics", 200, "chordite_clock_wrong 1");
        },
    );
    assert_contained(&hosts, &mut stock);
}

pub(super) fn a_host_that_starts_with_a_wrong_clock_keeps_the_only_copy_of_its_locks(mode: Mode) {
    let Some((mut hosts, mut stock)) = ring(mode, &["replication = 1", "write_quorum = 1"]) else {
        return;
    };
    hosts.kill([0]);
    hosts.set_clock(0, "+3h");
    hosts.start([0]);
    assert_contained(&hosts, &mut stock);
}

pub(super) fn a_whole_ring_starts_with_one_wrong_clock(mode: Mode) {
    let Some((mut hosts, mut stock)) = ring(mode, &[]) else {
        return;
    };
    hosts.end(0..3, Signal::QUIT);
    hosts.set_clock(0, "+3h");
    hosts.start(0..3);
    assert_contained(&hosts, &mut stock);
}

pub(super) fn the_first_host_of_a_ring_starts_alone_with_a_wrong_clock(mode: Mode) {
    let Some((mut hosts, mut stock)) = ring(mode, &[]) else {
        return;
    };
    hosts.kill(0..3);
    hosts.set_clock(0, "+3h");
    hosts.start([0]);
    stock.wait_doubt(hosts.endpoint(0));
    hosts.start(1..3);
    assert_contained(&hosts, &mut stock);
}

pub(super) fn expired_values_in_the_log_do_not_keep_a_node_from_starting(mode: Mode) {
    let mut hosts = mode.ring(1).set(&["memory_max = 6MiB"]).plan();
    // With long segments, no compaction removes the values.
    hosts.plans[0]
        .settings
        .retain(|line| !line.starts_with("segment_bytes"));
    hosts.start([0]);
    hosts.wait_in_sync();
    let (mut stock, value) = (mode.stock(hosts.endpoint(0)), "v".repeat(1_000));
    for wave in 0..4 {
        write(hosts.endpoint(0), 3_000, |key| {
            format!("SET {wave}-{key} {value} PX 100")
        });
        hosts.wait_page(0, "/metrics", 200, "chordite_store_records 600.0");
    }
    hosts.kill([0]);
    hosts.start([0]);
    stock.wait_whole(hosts.endpoint(0));
    hosts.wait_page(0, "/metrics", 200, "chordite_store_records 600.0");
}
