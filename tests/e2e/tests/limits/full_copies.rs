//! A ring whose memory or disks are full keeps a majority that can serve.

use harness::builder::RingBuilder;
use harness::endpoint;
use harness::mounts::{self, Mount};
use harness::resp::Reply;

use super::bulk::{KEY, ask, delete, fill, insist, names, repeat, says, set_memory_max, text};
use super::{client, start};

/// Regression: the lifetimes took the memory above the cap for copies, so the host never caught up.
#[test]
fn a_replica_catches_up_although_lifetimes_have_taken_it_above_the_limit() {
    let (mut hosts, _) = start(&["memory_max = 16MiB"]);
    let mut first = client(&hosts, 0);
    let keys = fill(&mut first, "", "old");
    insist(&mut first, &keys, &["EXPIRE", KEY, "3600"], &ONE);
    hosts.kill([2]);
    let missed = &keys[..40];
    insist(
        &mut first,
        missed,
        &["SET", KEY, "new", "KEEPTTL"],
        &text("OK"),
    );
    hosts.start([2]);
    hosts.wait_in_sync();
    hosts.kill([0]);
    insist(&mut client(&hosts, 1), missed, &["GET", KEY], &text("new"));
}

/// Regression: the copies became partial for a repair that they then refused.
#[test]
fn copies_that_have_no_memory_for_a_repair_stay_whole() {
    let (mut hosts, _) = start(&["memory_max = 8MiB"]);
    let (mut first, value) = (client(&hosts, 0), "v".repeat(1_000));
    let keys = fill(&mut first, "", &value);
    // The replicas are beyond all limits at once, and get no chance to warn the owner in time.
    for (host, size) in [(0, "64MiB"), (1, "3MiB"), (2, "3MiB")] {
        set_memory_max(&mut hosts, host, size);
    }
    let long = "l".repeat(200_000);
    let mut refusals = 0;
    for keys in names("long", 0..600).chunks(20) {
        let replies = ask(&mut first, keys, &["SET", KEY, &long]);
        refusals += replies
            .iter()
            .filter(|it| says(it, "that copy this key"))
            .count();
    }
    assert!(refusals > 0, "the owner stops when its replicas are full");
    hosts.kill([0]);
    for host in [1, 2] {
        set_memory_max(&mut hosts, host, "64MiB");
    }
    insist(&mut client(&hosts, 1), &keys, &["GET", KEY], &text(&value));
}

/// Regression: deletes used up the last segment, and slots with a write on their owner alone had no majority.
#[test]
fn reads_and_deletes_continue_on_three_full_disks() {
    fill_disks(&["segment_bytes = 1MiB"], ["16m"; 3]);
}

#[test]
#[ignore = "long: fills larger disks"]
fn so_they_do_with_short_segments_and_other_settings() {
    fill_disks(&["segment_bytes = 256KiB"], ["16m"; 3]);
    fill_disks(&["segment_bytes = 1MiB", "shards = 16"], ["128m"; 3]);
    fill_disks(&["segment_bytes = 1MiB", "fsync = never"], ["24m"; 3]);
}

#[test]
#[ignore = "long: fills larger disks"]
fn so_they_do_on_disks_of_a_few_segments() {
    fill_disks(&["segment_bytes = 8MiB"], ["64m", "64m", "200m"]);
    fill_disks(&["segment_bytes = 4MiB"], ["48m"; 3]);
    fill_disks(&["segment_bytes = 2MiB"], ["14m"; 3]);
    fill_disks(&["segment_bytes = 2MiB"], ["18m"; 3]);
}

fn fill_disks(settings: &[&str], sizes: [&str; 3]) {
    if mounts::is_skipped() {
        return;
    }
    let disks = sizes.map(Mount::tmpfs);
    let ring = RingBuilder::new(3).set(&endpoint::tls_settings());
    let mut hosts = ring.set(&["value_max = 64KiB"]).set(settings).busy().plan();
    for (plan, disk) in hosts.plans.iter_mut().zip(&disks) {
        plan.settings.retain(|it| !it.starts_with("data_dir"));
        let folder = disk.path().join("data");
        plan.settings
            .push(format!("data_dir = {}", folder.display()));
    }
    hosts.start(0..3);
    hosts.wait_in_sync();
    let (mut first, value) = (client(&hosts, 0), "v".repeat(1_000));
    let keys = fill(&mut first, "", &value);
    insist(&mut first, &keys, &["GET", KEY], &text(&value));
    // Each of these takes a block of the log, and together they take more than a segment.
    let (single, rest) = keys.split_at(1_000);
    repeat(&mut first, &single[..10], &["DELIFEQ", KEY, &value], |it| {
        matches!(it, Reply::Integer(_))
    });
    insist(&mut first, &single[..10], &["GET", KEY], &Reply::Nil);
    for key in single[10..].chunks(1) {
        delete(&mut first, key);
    }
    insist(&mut first, rest, &["GET", KEY], &text(&value));
    delete(&mut first, rest);
    insist(&mut first, &keys, &["GET", KEY], &Reply::Nil);
    insist(&mut first, single, &["SET", KEY, "again"], &text("OK"));
}

const ONE: Reply = Reply::Integer(1);
