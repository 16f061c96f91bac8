//! A ring of 16 shards on rented volumes: its background writes neither stop clients nor look like a hanging disk.

use std::fs;

use harness::builder::RingBuilder;
use harness::counting::{Clients, Outcome};
use harness::deadline::{self, secs};
use harness::endpoint;
use harness::hosts::Hosts;
use harness::resp::{Client, Pipeline};
use harness::serve::Serve;
use harness::volume::{self, Model, Volume};
use rustix::process::Signal;

#[test]
#[ignore = "long: writes some GiB to slow volumes"]
fn a_compaction_a_repair_a_backup_and_a_restart_under_load_do_not_look_like_a_hanging_disk() {
    if volume::is_skipped() {
        return;
    }
    let volumes = [(); 3].map(|()| Volume::create(Model::CLOUD));
    let settings = ["shards = 16", "segment_bytes = 9MiB", "memory_max = 1GiB"];
    let mut hosts = RingBuilder::new(3)
        .set(&endpoint::tls_settings())
        .set(&settings)
        .alone()
        .plan();
    for (plan, volume) in hosts.plans.iter_mut().zip(&volumes) {
        plan.settings.retain(|it| !it.starts_with("data_dir"));
        plan.settings
            .push(format!("data_dir = {}/data", volume.path().display()));
    }
    hosts.start(0..3);
    hosts.wait_in_sync();
    let client = |number: usize| {
        let mut client = Client::at(hosts.endpoint(number % 2), secs(20));
        move |key: &str| Outcome::of(client.ask(&[&["INCR", key]]))
    };
    let clients = Clients::start("count", (0..48).map(client));
    let check = |hosts: &Hosts, event: &str| {
        assert!(clients.wait_all_keys(secs(60)), "{event}");
        let tally = clients.take();
        assert!(
            tally.wrong.is_empty() && tally.errors.is_empty(),
            "{event}: {:?} {:?}",
            tally.wrong,
            tally.errors
        );
        for log in hosts.running.values().map(Serve::log) {
            let said = log
                .lines()
                .find(|it| DISK_WARNINGS.iter().any(|words| it.contains(words)));
            assert_eq!(said, None, "{event}");
        }
    };

    (0..3).for_each(|_| write_values(&hosts));
    deadline::until("all logs are compacted", secs(120), || {
        (0..3)
            .all(|it| hosts.metric(it, "chordite_wal_segments_freed_total") >= 16)
            .then_some(())
    });
    check(&hosts, "a compaction");

    let backup = volumes[0].path().join("backup");
    hosts.command(0, &["backup", &backup.to_string_lossy()]);
    check(&hosts, "a backup");

    hosts.end([2], Signal::TERM);
    hosts.start([2]);
    hosts.wait_in_sync();
    check(&hosts, "a restart");

    hosts.end([2], Signal::TERM);
    fs::remove_dir_all(volumes[2].path().join("data")).expect("the folder is ours");
    hosts.start([2]);
    hosts.wait_in_sync();
    check(&hosts, "a repair");
}

/// Writes 300 MiB as fast as the ring takes them.
fn write_values(hosts: &Hosts) {
    let (mut client, value) = (
        Client::at(hosts.endpoint(0), secs(60)),
        "v".repeat(64 << 10),
    );
    for batch in 0..75 {
        let mut sets = Pipeline::default();
        (0..64).for_each(|it| sets.add(&["SET", &format!("{batch} {it}"), &value], "+OK\r\n"));
        client.check(&sets);
    }
}

const DISK_WARNINGS: [&str; 2] = ["has waited for over a second", " hangs: "];
