//! Hosts stop, and come back with their folders.

use std::fs;
use std::time::Duration;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use rustix::process::Signal;

use super::stock::{Stock, during, expect, write};

fn restart_all(signal: Signal, gap: Duration) {
    let mut hosts = RingBuilder::without_init(5).start();
    let mut stock = Stock::fill(hosts.resp(0));
    stock.wait_whole(hosts.resp(1));
    hosts.end(0..5, signal);
    let mut addresses = [0, 1, 2, 3, 4]
        .map(|host| hosts.resp(host))
        .into_iter()
        .cycle();
    let client = || drop(stock.round(addresses.next().expect("a cycle")));
    during(client, || {
        for host in 0..5 {
            hosts.start([host]);
            deadline::pass(gap);
        }
        hosts.wait_level();
    });
    stock.wait_whole(hosts.resp(4));
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

#[test]
fn five_hosts_that_start_together_lose_nothing() {
    restart_all(Signal::QUIT, Duration::ZERO);
}

#[test]
#[ignore = "long: hosts start 3 s apart"]
fn five_hosts_that_start_in_turn_lose_nothing() {
    restart_all(Signal::TERM, secs(3));
}

#[test]
#[ignore = "long: waits for doubt_wait"]
fn half_of_a_group_is_enough_after_doubt_wait_and_less_is_not() {
    let mut hosts = RingBuilder::without_init(3)
        .set(&["doubt_wait = 3s"])
        .start();
    let mut stock = Stock::fill(hosts.resp(0));
    hosts.kill(0..3);
    hosts.start([0]);
    hosts.wait_page(0, "/readyz?level", 503, "16384 slots are in doubt");
    deadline::pass(secs(4));
    assert_eq!(hosts.doubt("slots"), 16_384);
    hosts.start([1]);
    hosts.wait_level();
    stock.wait_whole(hosts.resp(1));
    assert!(hosts.doubt("presumed") >= 16_384);
    hosts.running[&0].wait_log(&["WARN", "doubt_wait has passed"]);
}

#[test]
#[ignore = "long: two starts of a ring"]
fn a_folder_is_refused_under_a_new_name_and_completes_its_ring_under_the_old_one() {
    let mut hosts = RingBuilder::without_init(3).start();
    let mut stock = Stock::fill(hosts.resp(0));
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
    hosts.wait_page(0, "/readyz?level", 503, &old.at(1));
    hosts.plans[2] = old;
    hosts.start([2]);
    hosts.wait_level();
    stock.wait_whole(hosts.resp(2));
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

#[test]
#[ignore = "long: waits for tombstone_age"]
fn a_host_that_is_back_after_tombstone_age_sets_deleted_values_aside() {
    let mut hosts = RingBuilder::without_init(3)
        .set(&["tombstone_age = 3s", "ttl_default = 3s"])
        .start();
    let mut stock = Stock::fill(hosts.resp(0));
    // Half of the names are long. Most keys share a slot, which takes several steps.
    let keys = 12_000;
    let name = |key: usize| {
        format!(
            "{1}{key:x<0$}",
            key % 64,
            if key < 500 { "" } else { "{tag}" }
        )
    };
    write(hosts.resp(0), keys, |key| {
        format!("SET {} old EX 3600", name(key))
    });
    hosts.wait_page(2, "/metrics", 200, "chordite_store_records 12600.0");
    hosts.end([2], Signal::TERM);
    hosts.wait_level();
    expect(hosts.resp(0), keys, |key| format!("DEL {}", name(key)), "1");
    stock.wait_whole(hosts.resp(0));
    for host in 0..2 {
        hosts.wait_page(host, "/metrics", 200, "chordite_store_tombstones 0.0");
    }
    hosts.start([2]);
    hosts.wait_level();
    expect(
        hosts.resp(2),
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
        hosts.resp(1),
        keys,
        |key| format!("GET {}", name(key)),
        "old",
    );
    stock.wait_whole(hosts.resp(2));
}

#[test]
#[ignore = "long: three starts of a host"]
fn a_founder_whose_logs_are_lost_does_not_found_again() {
    let mut hosts = RingBuilder::without_init(2).start();
    let mut stock = Stock::fill(hosts.resp(0));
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
    stock.wait_whole(hosts.resp(0));
}

#[test]
fn load_stores_only_live_values_of_absent_keys_and_names_a_bad_line() {
    let hosts = RingBuilder::without_init(1).start();
    let line = |name: &str, expiry_ms: u64| {
        let line = serde_json::json!({
            "name": name, "key": "", "written_ms": 1, "expiry_ms": expiry_ms,
            "value": { "hex": "6f6c64" },
        });
        format!("{line}\n")
    };
    // An editor has saved the file, and the first key was set aside twice.
    let first = format!("\u{feff}{}\r\n", line("a/watch", 0).replace("6f6c64", "00"));
    let lines = first + &line("a/watch", 4_000_000_000_000) + &line("b", 0) + &line("c", 5);
    let file = hosts.plans[0].dir.join("lines").display().to_string();
    fs::write(&file, &lines).expect("the folder is ours");
    write(hosts.resp(0), 1, |_| "SET b new".into());
    assert_eq!(
        hosts.command(0, &["load", &file]),
        "1 stored, 1 had a value already, 1 expired\n"
    );
    for (command, wanted) in [
        ("GET a/watch", "old"),
        ("PERSIST a/watch", "1"),
        ("GET b", "new"),
        ("GET c", "nil"),
    ] {
        expect(hosts.resp(0), 1, |_| command.into(), wanted);
    }
    fs::write(&file, lines + "{").expect("the folder is ours");
    let said = Process::finish(
        &binaries::chordite(),
        &["load", &file, "-a", &hosts.plans[0].at(2)],
        secs(20),
    );
    assert!(
        said.code == Some(2) && said.stderr.contains("line 6"),
        "{said:?}"
    );
}
