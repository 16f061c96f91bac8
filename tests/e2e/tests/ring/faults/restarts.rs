//! Hosts stop, and come back with their folders.

use std::fs;
use std::time::Duration;

use harness::deadline::{self, millis, secs};
use harness::rounds::sweep;
use rustix::process::Signal;

use super::Mode;
use super::stock::{during, expect, write};

fn restart_all(mode: Mode, signal: Signal, gap: Duration) {
    let mut hosts = mode.ring(5).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    stock.wait_whole(hosts.endpoint(1));
    hosts.end(0..5, signal);
    let mut addresses = [0, 1, 2, 3, 4]
        .map(|host| hosts.endpoint(host))
        .into_iter()
        .cycle();
    let client = || {
        stock.round(addresses.next().expect("a cycle"));
        deadline::pass(millis(sweep(250, 0)));
    };
    during(client, || {
        for host in 0..5 {
            hosts.start([host]);
            deadline::pass(gap);
        }
        hosts.wait_in_sync();
    });
    stock.wait_whole(hosts.endpoint(4));
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

pub(super) fn five_hosts_that_start_together_lose_nothing(mode: Mode) {
    restart_all(mode, Signal::QUIT, Duration::ZERO);
}

pub(super) fn five_hosts_that_start_in_turn_lose_nothing(mode: Mode) {
    restart_all(mode, Signal::TERM, secs(3));
}

pub(super) fn half_of_a_group_is_enough_after_doubt_wait_and_less_is_not(mode: Mode) {
    let mut hosts = mode.ring(3).set(&["doubt_wait = 3s"]).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    hosts.kill(0..3);
    hosts.start([0]);
    hosts.wait_page(0, "/readyz?level", 503, "16384 slots are in doubt");
    deadline::pass(secs(4));
    assert_eq!(hosts.doubt("slots"), 16_384);
    hosts.start([1]);
    hosts.wait_in_sync();
    stock.wait_whole(hosts.endpoint(1));
    assert!(hosts.doubt("presumed") >= 16_384);
    hosts.running[&0].wait_log(&["WARN", "doubt_wait has passed"]);
}

pub(super) fn a_folder_is_refused_under_a_new_name_and_completes_its_ring_under_the_old_one(
    mode: Mode,
) {
    let mut hosts = mode.ring(3).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    hosts.kill(0..3);
    let old = hosts.plans[2].clone();
    hosts.plans[2].ports[1] = harness::ports::reserve(1);
    hosts.start(0..3);
    let ended = hosts
        .running
        .remove(&2)
        .expect("it was started")
        .process
        .wait(secs(30));
    assert!(
        ended.code == Some(3) && ended.stderr.contains(&old.at(1)),
        "{ended:?}"
    );
    // A majority serves without the third host. Without ranks, the two wait for it.
    let status = if mode == Mode::Serve { 503 } else { 200 };
    hosts.wait_page(0, "/readyz?level", status, &old.at(1));
    hosts.plans[2] = old;
    hosts.start([2]);
    hosts.wait_in_sync();
    stock.wait_whole(hosts.endpoint(2));
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

pub(super) fn a_host_that_is_back_after_tombstone_age_sets_deleted_values_aside(mode: Mode) {
    let mut hosts = mode
        .ring(3)
        .set(&["tombstone_age = 3s", "ttl_default = 3s"])
        .start();
    let mut stock = mode.stock(hosts.endpoint(0));
    // Half of the names are long. Most keys share a slot, which takes several steps.
    let keys = 12_000;
    let name = |key: usize| {
        format!(
            "{1}{key:x<0$}",
            key % 64,
            if key < 500 { "" } else { "{tag}" }
        )
    };
    write(hosts.endpoint(0), keys, |key| {
        format!("SET {} old EX 3600", name(key))
    });
    hosts.wait_page(2, "/metrics", 200, "chordite_store_records 12600.0");
    hosts.end([2], Signal::TERM);
    hosts.wait_in_sync();
    expect(
        hosts.endpoint(0),
        keys,
        |key| format!("DEL {}", name(key)),
        "1",
    );
    stock.wait_whole(hosts.endpoint(0));
    for host in 0..2 {
        hosts.wait_page(host, "/metrics", 200, "chordite_store_tombstones 0.0");
    }
    hosts.start([2]);
    hosts.wait_in_sync();
    expect(
        hosts.endpoint(2),
        keys,
        |key| format!("GET {}", name(key)),
        "nil",
    );
    hosts.running[&2].wait_log(&["WARN", "set aside"]);

    for shard in 0..2 {
        let file = hosts.plans[2]
            .dir
            .join(format!("data/set-aside-00{shard}.jsonl"));
        hosts.command(0, &["load", &file.display().to_string()]);
    }
    expect(
        hosts.endpoint(1),
        keys,
        |key| format!("GET {}", name(key)),
        "old",
    );
    stock.wait_whole(hosts.endpoint(2));
}

pub(super) fn a_founder_whose_logs_are_lost_does_not_found_again(mode: Mode) {
    let mut hosts = mode.ring(2).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    hosts.kill(0..2);
    for shard in 0..2 {
        let folder = data::manifest::shard_path(&hosts.plans[0].dir.join("data"), 0, shard);
        fs::remove_dir_all(&folder)
            .and_then(|()| fs::create_dir(&folder))
            .expect("the folder is ours");
    }
    for _ in 0..2 {
        hosts.start([0]);
        hosts.wait_page(0, "/readyz?level", 503, "16384 slots are in doubt");
        hosts.kill([0]);
    }
    hosts.start(0..2);
    stock.wait_whole(hosts.endpoint(0));
}
