//! A replica catches up while transactions change long values.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::resp::{Client, Reply};
use proto::key::Key;

/// Regression: only one of the hashes fitted into a write as a whole. The replica refused the delta
/// of the other one, which ended each repair.
#[test]
fn a_replica_catches_up_under_transactions_on_two_hashes_of_5_mb() {
    catch_up(2);
}

#[test]
#[ignore = "long: moves 100 MB several times"]
fn a_replica_catches_up_under_transactions_on_twenty_hashes_of_5_mb() {
    catch_up(20);
}

fn catch_up(hashes: u64) {
    let settings = [
        "value_max=8MiB",
        "segment_bytes=32MiB",
        "shards=1",
        "request_deadline=15s",
    ];
    let mut hosts = RingBuilder::new(3).set(&settings).busy().start();
    let names = Vec::from_iter((0..hashes).map(|it| format!("{{t}}{it}")));
    let owner = hosts
        .circle()
        .owner(&[0, 1, 2], Key::from_name(&names[0]).as_bytes());
    let (replica, mut client) = ((owner + 1) % 3, Client::dial(hosts.resp(owner)));
    let long = "v".repeat(5_000_000);
    for name in &names {
        let reply = client.ask(&[&["HSET", name, "long", &long, "count", "1000000"]]);
        assert_eq!(reply.ok(), Some(Reply::Integer(2)));
    }
    let changes = Vec::from_iter(names.iter().map(|it| ["HINCRBY", it, "count", "1"]));
    let mut commands = vec![&["MULTI"][..], &["EXEC"]];
    commands.splice(1..1, changes.iter().map(|it| &it[..]));
    let mut count = 1_000_000;
    let mut change = || {
        count += 1;
        let counts = vec![Reply::Integer(count); names.len()];
        assert_eq!(client.ask(&commands).ok(), Some(Reply::List(counts)));
    };
    hosts.kill([replica]);
    change();
    let node = hosts.running[&owner].handle();
    let sent = || node.metric("chordite_links_sent_bytes_total");
    let (before, is_over) = (sent(), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| {
            deadline::poll(secs(120), millis(20), || {
                change();
                is_over.load(Ordering::Relaxed).then_some(())
            })
        });
        hosts.start([replica]);
        hosts.wait_in_sync();
        is_over.store(true, Ordering::Relaxed);
    });
    let bytes = sent() - before;
    assert!(
        bytes < (4 * hashes + 4) * 5_000_000,
        "{bytes} bytes were sent"
    );

    // Without the third host, the replica has to apply the next deltas.
    hosts.kill([(owner + 2) % 3]);
    change();
}
