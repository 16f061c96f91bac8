//! An operator watches, stops, empties and retires the hosts of a ring with the rules of `init`.

use std::fs;

use data::manifest::Manifest;
use data::peers;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use proto::message::level::FormatLevel;
use rustix::process::Signal;

use super::faults::stock::{KEYS, Stock, expect, pipe, write};

#[test]
fn a_dead_host_shows_everywhere_until_it_returns_or_is_forgotten() {
    let mut hosts = RingBuilder::new(3).set(&["repair_delay = 1s"]).start();
    let dead = hosts.plans[2].at(1);
    let is_down = format!("{dead} is down");
    hosts.command(1, &["ready", "--to-stop", "--wait", "30s"]);
    fails(&hosts, 0, &["forget", &dead], 5, "is in the ring");
    fails(&hosts, 0, &["forget", "stranger"], 5, "not among the hosts");
    fails(&hosts, 0, &["found"], 5, "has met its ring");

    hosts.kill([2]);
    hosts.wait_in_sync();
    wait_down(&hosts, 1);
    hosts.running[&0].wait_log(&["WARN", &is_down]);
    assert_eq!(column(&hosts, 2, "STATE"), "down");
    assert_eq!(column(&hosts, 0, "LACKING"), column(&hosts, 0, "SLOTS"));
    assert!(
        hosts
            .command(0, &["ring"])
            .contains("only 2 of 3 copies left")
    );
    for command in [&["ring"][..], &["ring", "--check"], &["ready", "--level"]] {
        assert!(hosts.command(0, command).contains(&is_down), "{command:?}");
    }
    fails(&hosts, 1, &["ready", "--to-stop"], 1, &is_down);
    fails(&hosts, 1, &["leave"], 5, "no majority");

    hosts.command(0, &["forget", &dead]);
    wait_down(&hosts, 0);
    assert!(!hosts.command(1, &["ring"]).contains(&dead));
    fails(
        &hosts,
        1,
        &["ready", "--to-stop"],
        1,
        "needs 2 of its hosts",
    );
    fails(&hosts, 1, &["leave"], 5, "no majority");
    let stored = peers::read(&hosts.data(0)).unwrap().unwrap();
    assert_eq!(
        Vec::from_iter(stored.members.into_keys()),
        [hosts.plans[1].name()]
    );

    fs::write(hosts.data(2).join(peers::FILE), "{").unwrap();
    hosts.start([2]);
    hosts.command(1, &["ready", "--to-stop", "--wait", "50s"]);
    hosts.running[&2].wait_log(&["WARN", "ignoring", peers::FILE]);
    hosts.end([2], Signal::TERM);
    wait_down(&hosts, 1);
}

/// Regression: the others warned of such a host every five seconds, without end.
#[test]
fn no_host_warns_of_one_that_has_left_or_is_forgotten() {
    let mut hosts = RingBuilder::new(4)
        .set(&["stabilize_interval = 200ms"])
        .start();
    let gone = [2, 3].map(|it| hosts.plans[it].at(1));
    hosts.command(3, &["leave"]);
    hosts.running.remove(&3).unwrap().process.wait(secs(60));
    hosts.wait_in_sync();
    hosts.kill([2]);
    for node in hosts.running.values() {
        node.wait_log(&["WARN", &format!("{} is down", gone[0])]);
    }
    hosts.command(0, &["forget", &gone[0]]);
    for node in hosts.running.values() {
        node.wait_log(&[&gone[0], "no longer counts as down"]);
    }
    let before = [0, 1].map(|it| hosts.running[&it].log().len());
    deadline::pass(secs(7));
    for (node, from) in hosts.running.values().zip(before) {
        let log = node.log();
        let is_warning =
            |line: &str| line.contains("WARN") && gone.iter().any(|it| line.contains(it));
        assert!(!log[from..].lines().any(is_warning), "{log}");
    }
}

#[test]
fn values_outlive_emptied_hosts_and_a_host_with_less_replication() {
    let mut hosts = RingBuilder::new(3).start();
    let mut stock = Stock::fill(hosts.resp(0));
    two_emptied_hosts_wait_for_the_third(&mut hosts, &mut stock);
    hosts.wait_in_sync();
    the_largest_replication_holds_while_hosts_differ(hosts, stock);
}

fn two_emptied_hosts_wait_for_the_third(hosts: &mut Hosts, stock: &mut Stock) {
    wait_records(hosts, 2 * KEYS);
    hosts.end(0..3, Signal::QUIT);
    (0..2).for_each(|host| empty(hosts, host));
    hosts.start(0..2);
    for host in 0..2 {
        // This line comes after the pauses of both bootstrappers.
        hosts.running[&host].wait_log(&["waiting for a ring to join"]);
        hosts.wait_page(
            host,
            "/readyz",
            503,
            &format!("start {}", hosts.plans[2].at(1)),
        );
    }
    let answer = pipe(hosts.resp(0), 1, |_| "INCR counter0".into());
    assert!(answer[0].starts_with('-'), "{answer:?}");
    hosts.start([2]);
    // The third host cannot tell whether the lost majority had later writes.
    for host in 0..3 {
        hosts.wait_page(host, "/readyz", 200, "");
    }
    stock.wait_doubt(hosts.resp(2));
    hosts.command(2, &["accept-loss", "--yes"]);
    stock.wait_whole(hosts.resp(0));
}

#[test]
fn an_emptied_host_that_lists_only_itself_is_found_by_its_grown_ring() {
    let mut hosts = RingBuilder::new(2).bootstrappers(1).start();
    let mut stock = Stock::fill(hosts.resp(0));
    hosts.kill([0]);
    empty(&hosts, 0);
    hosts.running[&1].wait_log(&["is down"]);
    hosts.start([0]);
    stock.wait_whole(hosts.resp(0));
    assert!(!manifest(&hosts, 0).is_founder());
}

#[test]
fn a_ring_is_founded_by_order_and_keeps_its_format_beside_an_older_folder() {
    let mut hosts = RingBuilder::without_init(3)
        .set(&["bootstrap_expect = never"])
        .plan();
    hosts.start(0..2);
    hosts.wait_page(1, "/readyz", 503, "chordite found");
    hosts.command(1, &["found"]);
    hosts.wait_in_sync();
    deadline::until("the format is final", secs(30), || {
        (0..2)
            .all(|it| manifest(&hosts, it).level == FormatLevel::Upgraded)
            .then_some(())
    });
    let old = Manifest {
        level: FormatLevel::Compatible,
        ..Manifest::first(&hosts.plans[2].at(1), &hosts.plans[2].ring, 2)
    };
    for shard in 0..2 {
        fs::create_dir_all(old.shard_path(&hosts.data(2), shard)).unwrap();
    }
    old.write(&hosts.data(2)).unwrap();
    hosts.start([2]);
    hosts.wait_in_sync();
    for host in 0..3 {
        hosts.wait_page(host, "/status", 200, "\"format\": 5");
    }
}

fn the_largest_replication_holds_while_hosts_differ(mut hosts: Hosts, mut stock: Stock) {
    hosts.end([2], Signal::TERM);
    hosts.plans[2]
        .settings
        .extend(["replication = 1", "write_quorum = 1"].map(String::from));
    hosts.start([2]);
    hosts.wait_in_sync();
    write(hosts.resp(2), KEYS, |key| format!("SET later{key} 1"));
    wait_records(&hosts, 3 * KEYS);
    assert_eq!(
        [0, 2].map(|it| column(&hosts, it, "REPLICATION")),
        ["3", "1"]
    );
    assert!(
        hosts
            .command(0, &["ring"])
            .contains("has replication = 1, and other hosts have 3")
    );
    hosts.kill([2]);
    stock.wait_whole(hosts.resp(0));
}

#[test]
fn a_full_host_warns_and_no_other_one_leaves_its_values_to_it() {
    let settings = ["replication = 1", "write_quorum = 1", "memory_max = 8MiB"];
    let hosts = RingBuilder::without_init(2).set(&settings).start();
    let value = "v".repeat(8_000);
    let answers = pipe(hosts.resp(0), 3_000, |key| format!("SET big{key} {value}"));
    assert!(answers.iter().any(|it| it.starts_with("-OOM")));
    hosts.running[&1].wait_log(&["WARN", "raise memory_max"]);
    hosts.wait_page(
        0,
        "/ring",
        200,
        &format!("{} is full", hosts.plans[1].at(1)),
    );
    let percent: u8 = column(&hosts, 1, "MEMORY")
        .trim_end_matches('%')
        .parse()
        .unwrap();
    assert!((80..=100).contains(&percent), "{percent}");
    fails(&hosts, 0, &["leave"], 5, "has room for");
    hosts.command(0, &["ready", "--level"]);

    let plan = &hosts.plans[1];
    fs::write(plan.ini_path(), plan.ini().replace("8MiB", "32MiB")).unwrap();
    hosts.command(1, &["reload"]);
    hosts.command(0, &["leave"]);
    assert!(!hosts.command(1, &["ring"]).contains("warning"));
}

#[test]
fn a_ring_comes_back_after_its_bootstrapper_has_left() {
    replace_bootstrappers(1, 2);
}

#[test]
#[ignore = "long: six hosts"]
fn a_ring_comes_back_after_its_three_bootstrappers_have_left() {
    replace_bootstrappers(3, 3);
}

fn replace_bootstrappers(old: usize, new: usize) {
    let mut hosts = RingBuilder::new(old + new).bootstrappers(old).start();
    let mut stock = Stock::fill(hosts.resp(0));
    for host in 0..old {
        hosts.command(host, &["leave"]);
        let ended = hosts.running.remove(&host).unwrap().process.wait(secs(60));
        assert_eq!(ended.code, Some(0));
        hosts.wait_in_sync();
    }
    hosts.end(old..old + new, Signal::QUIT);
    hosts.start(old..old + new);
    hosts.wait_in_sync();
    stock.wait_whole(hosts.resp(old));
    assert!(!hosts.command(old, &["ring"]).contains("down"));
    hosts.start([0]);
    hosts.running[&0].wait_log(&["WARN", "has left its ring", "joins it again"]);
    hosts.wait_in_sync();
}

#[test]
#[ignore = "long: waits for a repair"]
fn a_dead_host_of_four_shows_until_its_copies_are_replaced() {
    let mut hosts = RingBuilder::new(4).set(&["repair_delay = 10s"]).start();
    let mut stock = Stock::fill(hosts.resp(0));
    hosts.kill([3]);
    wait_down(&hosts, 1);
    wait_down(&hosts, 0);
    hosts.command(2, &["ready", "--to-stop", "--wait", "30s"]);
    hosts.kill([2]);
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
    let said = hosts.attempt(0, &["load", &file]);
    assert!(
        said.code == Some(2) && said.stderr.contains("line 6"),
        "{said:?}"
    );
}

fn manifest(hosts: &Hosts, host: usize) -> Manifest {
    Manifest::read(&hosts.data(host)).unwrap().unwrap()
}

fn empty(hosts: &Hosts, host: usize) {
    fs::remove_dir_all(hosts.data(host)).unwrap();
    fs::remove_file(hosts.plans[host].log_path()).unwrap();
}

#[track_caller]
fn fails(hosts: &Hosts, host: usize, args: &[&str], code: i32, words: &str) {
    let said = hosts.attempt(host, args);
    let has_words = said.stdout.contains(words) || said.stderr.contains(words);
    assert!(said.code == Some(code) && has_words, "{said:?}");
}

fn wait_down(hosts: &Hosts, count: usize) {
    for host in hosts.running.keys() {
        hosts.wait_page(
            *host,
            "/metrics",
            200,
            &format!("\nchordite_hosts_down {count}"),
        );
    }
}

fn wait_records(hosts: &Hosts, count: usize) {
    for host in hosts.running.keys() {
        hosts.wait_page(*host, "/status", 200, &format!("\n  \"records\": {count},"));
    }
}

/// A cell in the row of a host, as `chordite ring` shows it on the first host.
fn column(hosts: &Hosts, host: usize, title: &str) -> String {
    let (table, name) = (hosts.command(0, &["ring"]), hosts.plans[host].at(1));
    let row = table
        .lines()
        .find(|it| it.starts_with(&name))
        .expect(&table);
    let mut cells = table.split_whitespace().zip(row.split_whitespace());
    cells.find(|it| it.0 == title).expect(&table).1.into()
}
