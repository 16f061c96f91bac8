//! Several hosts die at once, and an operator looks at the ring.

use harness::deadline::{self, secs};
use harness::endpoint::Endpoint;
use harness::hosts::Hosts;
use harness::http;
use proto::slot::Slot;

use super::Mode;
use super::stock::{KEYS, Stock, expect, pipe, write};

/// Five hosts of which three have died, so that some slots have no copy in reach.
fn three_down(mode: Mode) -> (Hosts, Stock) {
    let mut hosts = mode.ring(5).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    wait_copies(&hosts);
    hosts.kill(2..5);
    stock.wait_doubt(hosts.endpoint(0));
    (hosts, stock)
}

/// Waits for the third copy of each value. A write is answered after the second.
pub(super) fn wait_copies(hosts: &Hosts) {
    let records = |host: &usize| {
        let status = hosts.wait_page(*host, "/status", 200, "");
        serde_json::from_str::<serde_json::Value>(&status).ok()?["records"].as_u64()
    };
    deadline::until("three copies of each value", secs(30), || {
        let all: u64 = hosts.running.keys().filter_map(records).sum();
        (all >= 6 * KEYS as u64).then_some(())
    });
}

pub(super) fn slots_without_a_copy_in_reach_fail_until_their_hosts_are_back(mode: Mode) {
    let (mut hosts, mut stock) = three_down(mode);
    expect_error(hosts.endpoint(0), "DBSIZE");
    expect_error(hosts.endpoint(0), "KEYS *");
    hosts.start(2..5);
    hosts.wait_in_sync();
    stock.wait_whole(hosts.endpoint(3));
    expect(hosts.endpoint(0), 1, |_| "DBSIZE".into(), "600");
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

fn expect_error(address: Endpoint, command: &str) {
    let answer = pipe(address, 1, |_| command.into()).remove(0);
    assert!(
        answer.starts_with('-') && answer.contains("in doubt"),
        "{command}: {answer}"
    );
}

pub(super) fn accept_loss_gives_up_only_the_slots_in_doubt_on_all_hosts(mode: Mode) {
    let (hosts, _) = three_down(mode);
    for host in 0..2 {
        hosts.wait_page(host, "/readyz", 200, "");
    }
    let read = || pipe(hosts.endpoint(1), KEYS, |key| format!("GET counter{key}"));
    let before = read();
    assert!(before.iter().any(|it| it.contains("in doubt")));
    assert!(
        hosts
            .command(0, &["accept-loss", "--dry-run"])
            .contains("slots in doubt")
    );
    let proxied = "X-Forwarded-For: 192.0.2.1\r\n\r\n";
    assert_eq!(
        http::send(hosts.plans[0].admin(), "POST /accept-loss", proxied).status,
        403
    );
    assert_eq!(hosts.doubt("given_up"), 0);

    let said = hosts.command(0, &["accept-loss", "--yes"]);
    assert!(said.contains("has accepted the loss"), "{said}");
    hosts.wait_in_sync();
    for (before, after) in before.iter().zip(read()) {
        assert_eq!(
            after,
            if before.starts_with('-') {
                "nil"
            } else {
                before
            }
        );
    }
    assert!((1..8_192).contains(&hosts.doubt("given_up")));
    assert!(
        hosts
            .command(1, &["accept-loss"])
            .contains("nothing was changed")
    );
}

pub(super) fn every_report_names_the_awaited_hosts_and_the_way_out(mode: Mode) {
    let mut hosts = mode.ring(3).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    wait_copies(&hosts);
    hosts.kill(0..3);
    hosts.start([0]);
    let reports = [
        hosts.wait_page(0, "/readyz?level", 503, "16384 slots are in doubt"),
        hosts.command(0, &["status"]),
        hosts.command(0, &["ring"]),
    ];
    let awaited = [1, 2].map(|it| hosts.plans[it].at(1));
    hosts.running[&0].wait_log(&[
        "WARN",
        "in doubt",
        &awaited[0],
        &awaited[1],
        "chordite ring",
    ]);
    for report in reports {
        let words = [&awaited[0], &awaited[1], "chordite accept-loss"];
        assert!(
            report
                .lines()
                .any(|line| words.iter().all(|it| line.contains(it))),
            "{report}"
        );
    }
    hosts.wait_page(0, "/readyz", 200, "");
    hosts.wait_page(0, "/metrics", 200, "chordite_slots_in_doubt 16384");
    hosts.wait_page(0, "/kv/other", 503, "in doubt");
    expect_error(hosts.endpoint(0), "DEL counter0");
    expect_error(
        mode.endpoint(hosts.plans[0].cluster()),
        &format!(
            "CLUSTER COUNTKEYSINSLOT {}",
            Slot::of_name(b"lock0").number()
        ),
    );
    if mode == Mode::Serve {
        expect(
            hosts.endpoint(0),
            KEYS,
            |key| format!("GET counter{key}"),
            "1000",
        );
        write(hosts.endpoint(0), 1, |_| "SET other 1".into());
    } else {
        expect_error(hosts.endpoint(0), "GET counter0");
        expect_error(hosts.endpoint(0), "SET other 1");
    }
    hosts.command(0, &["accept-loss", "--yes"]);
    stock.wait_whole(hosts.endpoint(0));
    hosts.running[&0].wait_log(&["WARN", "a loss was accepted"]);
}

pub(super) fn a_ring_of_three_serves_everything_after_two_kills(mode: Mode) {
    let mut hosts = mode.ring(3).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    wait_copies(&hosts);
    hosts.kill(0..2);
    stock.wait_whole(hosts.endpoint(2));
    hosts.wait_in_sync();
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

pub(super) fn a_ring_without_data_folders_recovers_by_itself(mode: Mode) {
    let mut hosts = mode.ring(5).plan();
    for plan in &mut hosts.plans {
        plan.settings.retain(|line| line.starts_with("shards"));
    }
    hosts.start(0..5);
    hosts.wait_in_sync();
    mode.stock(hosts.endpoint(0));
    hosts.kill(2..5);
    hosts.wait_in_sync();
    let counts = pipe(hosts.endpoint(0), KEYS, |key| format!("INCR counter{key}"));
    let [kept, lost] = ["1001", "1"].map(|count| counts.iter().filter(|it| *it == count).count());
    assert!(kept + lost == KEYS && kept > lost, "{counts:?}");
}

pub(super) fn flushall_removes_nothing_while_a_slot_is_in_doubt(mode: Mode) {
    let ring = mode.ring(2).set(&["replication=1", "write_quorum=1"]).dev();
    let address = mode.endpoint(ring.nodes[0].resp);
    let mut stock = Stock::fill(address);
    ring.kill(1);
    stock.wait_doubt(address);
    let answer = pipe(address, 1, |_| "FLUSHALL".into()).remove(0);
    assert!(
        answer.starts_with("-NOREPLICAS") && answer.contains("in doubt"),
        "{answer}"
    );
    stock.wait_doubt(address);
}
