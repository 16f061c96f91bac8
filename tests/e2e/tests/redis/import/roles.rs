//! Imports from Valkey servers in each role and state. Exit code 0 means that all keys have arrived.

use std::net::SocketAddr;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::{self, Finished, Process};
use harness::serve::Serve;
use harness::{binaries, valkey};
use proto::slot::Slot;
use rustix::process::Signal;

use super::{assert_equal, import, store_all_types};
use crate::expect::expect;
use crate::redis::{connect, run};

#[test]
#[ignore = "long: needs Valkey"]
fn a_sentinel_and_a_replica_that_may_lack_keys_name_their_primary() {
    let Some((_primary, primary)) = valkey::start_with("repl-diskless-sync-delay 9999") else {
        return;
    };
    let target = RingBuilder::new(1).single();
    store_all_types(&mut connect(primary), 100);
    let (_sentinel, sentinel) = start(&format!(
        "sentinel monitor shop 127.0.0.1 {} 2",
        primary.port()
    ));
    expect(
        &copy(sentinel, &target),
        5,
        &[&format!("{primary} for shop")],
    );
    let (_replica, replica) = follow(primary);
    expect(
        &copy(replica, &target),
        5,
        &[&format!("its primary {primary}")],
    );

    ask(primary, "CONFIG SET repl-diskless-sync-delay 0");
    wait(replica, "INFO", "master_link_status:up");
    let (_second, second) = follow(replica);
    wait(second, "INFO", "master_link_status:up");
    for source in [second, replica, primary] {
        expect(&copy(source, &target), 0, &["imported 100 keys"]);
        assert_equal(&mut [primary, target.plan.resp()].map(connect), 100);
    }

    ask(primary, "SET brief 1 PX 2000");
    let expired = copy_across(second, &target, || wait(second, "DBSIZE", "100"));
    expect(&expired, 0, &["imported 100 keys"]);

    // The links stay up, but the replica applies nothing.
    ask(replica, "CLIENT PAUSE 600000 WRITE");
    ask(primary, "SET late 1");
    expect(
        &copy(second, &target),
        1,
        &[&format!(
            "lags behind its primary: name the primary {primary}"
        )],
    );
    ask(primary, "CONFIG SET requirepass other");
    expect(&copy(replica, &target), 1, &["has not confirmed"]);
}

#[test]
#[ignore = "long: needs Valkey"]
fn a_source_that_changes_or_loads_its_keys_gives_an_error() {
    let Some((_server, source)) = valkey::start_with("enable-debug-command yes") else {
        return;
    };
    let target = RingBuilder::new(1).single();
    store_all_types(&mut connect(source), 2_000);
    let written = copy_across(source, &target, || drop(ask(source, "SET late 1")));
    expect(&written, 1, &["has taken writes"]);
    let saved = copy_across(source, &target, || drop(ask(source, "SAVE")));
    expect(&saved, 0, &["imported 2001 keys"]);
    let flushed = copy_across(source, &target, || {
        drop(["FLUSHALL", "SAVE"].map(|it| ask(source, it)));
    });
    expect(&flushed, 1, &["listed 0 of the 2001 keys"]);
    store_all_types(&mut connect(source), 2_000);

    ask(
        source,
        "CONFIG SET key-load-delay 20000 loading-process-events-interval-bytes 1024",
    );
    let mut reloader = connect(source);
    reloader.send_packed_command(b"DEBUG RELOAD\r\n").unwrap();
    wait(source, "INFO", "\\nloading:1");
    expect(&copy(source, &target), 5, &["still loading"]);
}

#[test]
#[ignore = "long: needs Valkey"]
fn a_cluster_is_imported_whole_unless_its_slots_move_or_lack_a_primary() {
    let settings =
        "cluster-enabled yes\ncluster-allow-replica-migration no\nrepl-diskless-sync-delay 0";
    let Some((_first, first)) = valkey::start_with(settings) else {
        return;
    };
    let [(second_server, second), (_replica, replica)] = [settings; 2].map(start);
    let id = |node| ask(node, "CLUSTER MYID").replace('\'', "");
    let (target, primaries) = (RingBuilder::new(1).single(), [first, second]);
    ask(first, "CLUSTER ADDSLOTSRANGE 0 8191");
    expect(&copy(first, &target), 5, &["slots without a primary"]);
    ask(second, "CLUSTER ADDSLOTSRANGE 8192 16383");
    for (epoch, node) in (1..).zip([first, second, replica]) {
        ask(node, &format!("CLUSTER SET-CONFIG-EPOCH {epoch}"));
    }
    for port in [second.port(), replica.port()] {
        ask(
            first,
            &format!("CLUSTER MEET 127.0.0.1 {port} {}", port + 1),
        );
    }
    for node in [first, second, replica] {
        wait(node, "CLUSTER INFO", "cluster_state:ok");
    }
    wait(replica, &format!("CLUSTER REPLICATE {}", id(first)), "OK");
    let slot_of = |key: usize| Slot::of_name(key.to_string().as_bytes()).number();
    for key in 0..100 {
        assert_eq!(
            ask(
                primaries[usize::from(slot_of(key) / 8192)],
                &format!("SET {key} 1")
            ),
            "OK"
        );
    }
    expect(&copy(replica, &target), 0, &["imported 100 keys"]);

    let slot = (0..100).map(slot_of).find(|it| *it < 8192).unwrap();
    wait(
        first,
        &format!("CLUSTER SETSLOT {slot} MIGRATING {}", id(second)),
        "OK",
    );
    expect(
        &copy(second, &target),
        5,
        &[&format!("slot {slot} is moving")],
    );
    wait(first, &format!("CLUSTER SETSLOT {slot} STABLE"), "OK");

    let migrate = |from, to| {
        wait(
            from,
            &format!(
                "CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}",
                id(to)
            ),
            "OK",
        );
        wait(from, &format!("CLUSTER COUNTKEYSINSLOT {slot}"), "0");
    };
    let there_and_back = copy_across(first, &target, || {
        migrate(first, second);
        migrate(second, first);
    });
    expect(&there_and_back, 1, &["have moved"]);
    expect(
        &copy_across(first, &target, || migrate(first, second)),
        1,
        &["have moved"],
    );
    expect(&copy(first, &target), 0, &["imported 100 keys"]);

    drop(second_server);
    expect(
        &copy(first, &target),
        5,
        &[&format!("cannot read the source {second}")],
    );
}

fn start(settings: &str) -> (Process, SocketAddr) {
    valkey::start_with(settings).expect("Valkey is installed")
}

fn follow(primary: SocketAddr) -> (Process, SocketAddr) {
    start(&format!(
        "replicaof 127.0.0.1 {}\nrepl-diskless-sync-delay 0",
        primary.port()
    ))
}

fn ask(server: SocketAddr, command: &str) -> String {
    run(&mut connect(server), command)
}

fn wait(server: SocketAddr, command: &str, words: &str) {
    deadline::until(&format!("{command} gives {words}"), secs(60), || {
        ask(server, command).contains(words).then_some(())
    });
}

fn copy(source: SocketAddr, target: &Serve) -> Finished {
    import(&format!("redis://{source}"), target.plan.admin(), &[])
}

/// Lets `event` happen between the two surveys of an import. The import connects to its target after the
/// first one, and waits there while the target is paused.
fn copy_across(source: SocketAddr, target: &Serve, event: impl FnOnce()) -> Finished {
    let admin = target.plan.admin();
    process::pause(target.process.pid());
    let args = [
        "import",
        &format!("redis://{source}"),
        "-a",
        &admin.to_string(),
        "--timeout",
        "5m",
    ];
    let import = Process::start(&binaries::chordite(), &args);
    let established = format!(":{:04X} 01 ", admin.port());
    deadline::until("the import asks its target", secs(60), || {
        std::fs::read_to_string("/proc/net/tcp")
            .ok()?
            .contains(&established)
            .then_some(())
    });
    event();
    target.process.signal(Signal::CONT);
    import.wait(secs(120))
}
