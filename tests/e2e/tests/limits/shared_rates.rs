//! One busy shard of many gets the host's `repair_rate`, and enough of its `requests_max`.

use std::time::Instant;
use std::{iter, thread};

use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::resp::{OK, Pipeline, Reply};

use super::bulk::{KEY, insist, names, text};
use super::{client, start};

/// Regression: the shard had a sixteenth of each.
#[test]
#[ignore = "long: starts 48 shards, and copies 8 MiB at 1 MiB a second"]
fn one_of_16_shards_uses_the_room_that_the_others_leave() {
    let (mut hosts, _) = start(&["shards = 16", "repair_rate = 1MiB", "requests_max = 800"]);
    let (keys, value) = (names("{a}", 0..TAG_MIB * 64), "v".repeat(16 << 10));
    insist(
        &mut client(&hosts, 0),
        &keys,
        &["SET", KEY, &value],
        &text("OK"),
    );
    let has_keys = |host: &usize| {
        let info = client(&hosts, *host).ask(&[&["INFO", "keyspace"]]);
        matches!(info, Ok(Reply::Text(it)) if it.contains("db0:"))
    };
    let owner = (0..3).find(has_keys).expect("the tag has an owner");
    let others = [1, 2].map(|it| (owner + it) % 3);

    hosts.kill([others[0]]);
    std::fs::remove_dir_all(hosts.data(others[0])).expect("the folder is ours");
    let copied = |hosts: &Hosts| hosts.metric(owner, "chordite_copied_bytes_total");
    let (before, started) = (copied(&hosts), Instant::now());
    hosts.start([others[0]]);
    // A sixteenth of the rate allows less than half of the tag in this time.
    deadline::until("the tag is copied", secs(45), || {
        let (mib, seconds) = ((copied(&hosts) - before) >> 20, started.elapsed().as_secs());
        assert!(mib <= seconds + 2, "{mib} MiB within {seconds} s");
        (mib >= TAG_MIB as u64).then_some(())
    });
    hosts.wait_in_sync();

    let mut writer = client(&hosts, others[1]);
    let mut pipeline = Pipeline::default();
    keys.iter()
        .for_each(|it| pipeline.add(&["SET", it, "v"], OK));
    // An equal part has 50 requests.
    deadline::until("a pipeline borrows requests", secs(45), || {
        let used = thread::scope(|scope| {
            let load = scope.spawn(|| (0..10).for_each(|_| writer.check(&pipeline)));
            let look = || hosts.metric(others[1], "chordite_requests_used");
            iter::from_fn(|| (!load.is_finished()).then(look)).max()
        });
        used.filter(|it| *it > 150)
    });
}

const TAG_MIB: usize = 8;
