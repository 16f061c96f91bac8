//! The shards of a host share its `memory_max`.

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::hosts::Hosts;
use harness::resp::{Client, Reply};
use harness::usage;

use super::bulk::{KEY, ask, delete, fill, insist, names, says, set, text};
use super::{client, start};

#[test]
fn one_tag_fills_16_shards_beside_a_dead_host_and_its_replicas_take_it_with_any_number() {
    let (mut hosts, _) = start(&["memory_max = 32MiB", "shards = 16"]);
    // Regression: after a restart, no shard borrowed until its host had met all others.
    hosts.kill(0..3);
    hosts.start(0..2);
    hosts.wait_page(0, "/readyz", 200, "");
    let (mut first, value) = (client(&hosts, 0), "v".repeat(VALUE_BYTES));
    insist(
        &mut first,
        &names("{a}", 0..1),
        &["SET", KEY, ""],
        &text("OK"),
    );
    let keys = fill(&mut first, "{a}", &value);
    // No write has failed on the way because a loan was late.
    let unbroken = keys
        .iter()
        .zip(names("{a}", 0..keys.len()))
        .take_while(|(a, b)| *a == b)
        .count();
    assert!(
        (32 * MIB / 100 * 80..32 * MIB).contains(&(unbroken * VALUE_BYTES)),
        "{unbroken} values"
    );
    let replies = ask(
        &mut first,
        &names("other", 0..100),
        &["SET", KEY, &value.repeat(50)],
    );
    assert!(
        replies.iter().all(|it| says(it, "OOM")),
        "the sum is the limit"
    );
    hosts.start([2]);
    hosts.wait_in_sync();

    // One host gets all values by repair, and one by a resharding of its own.
    hosts.kill([1, 2]);
    std::fs::remove_dir_all(hosts.data(2)).expect("the folder is ours");
    for (host, shards) in [(1, "shards = 3"), (2, "shards = 8")] {
        set(&mut hosts, host, shards);
    }
    hosts.start([1, 2]);
    hosts.wait_in_sync();
    hosts.kill([0]);
    insist(&mut client(&hosts, 1), &keys, &["GET", KEY], &text(&value));
    hosts.start([0]);
    hosts.wait_in_sync();

    let mut first = client(&hosts, 0);
    delete(&mut first, &keys);
    insist(
        &mut first,
        &names("{b}", 0..unbroken / 10 * 9),
        &["SET", KEY, &value],
        &text("OK"),
    );
}

#[test]
fn a_lone_node_opens_the_log_of_a_shard_that_has_borrowed_and_judges_the_sum() {
    let mut hosts = RingBuilder::new(1)
        .set(&["memory_max = 16MiB", "shards = 8", "data_dir = data"])
        .start();
    let value = "v".repeat(VALUE_BYTES);
    let keys = fill(&mut Client::dial(hosts.resp(0)), "{a}", &value);
    assert!(keys.len() * VALUE_BYTES > 12 * MIB, "{} values", keys.len());
    hosts.kill([0]);
    hosts.start([0]);
    hosts.wait_in_sync();
    insist(
        &mut Client::dial(hosts.resp(0)),
        &keys,
        &["GET", KEY],
        &text(&value),
    );
    hosts.kill([0]);
    set(&mut hosts, 0, "memory_max = 2MiB");
    hosts.start([0]);
    let said = hosts
        .running
        .remove(&0)
        .expect("it ran")
        .process
        .wait(secs(30));
    assert!(
        said.code == Some(2) && said.stderr.contains("memory_max"),
        "{said:?}"
    );
}

#[test]
fn a_large_tag_in_a_cache_evicts_its_own_values_and_makes_room_while_it_rests() {
    let (hosts, _) = start(&["memory_max = 32MiB", "shards = 8", "eviction = allkeys-lru"]);
    let (mut first, value) = (client(&hosts, 0), "v".repeat(VALUE_BYTES));
    let mut write = |prefix, mebibytes: usize| {
        let keys = names(prefix, 0..mebibytes * MIB / VALUE_BYTES);
        insist(&mut first, &keys, &["SET", KEY, &value], &text("OK"));
        keys
    };
    let percent_kept = |keys: &[String]| {
        let mut client = client(&hosts, 1);
        let replies = keys
            .chunks(500)
            .flat_map(|it| ask(&mut client, it, &["EXISTS", KEY]));
        replies.filter(|it| *it == Reply::Integer(1)).count() * 100 / keys.len()
    };
    let (old, tagged) = (write("old", 4), write("{a}", 40));
    // An eighth of the old values are in the shard of the tag.
    assert!(percent_kept(&old) >= 80 && (45..70).contains(&percent_kept(&tagged)));
    let new = write("new", 12);
    assert!(percent_kept(&old) >= 80 && percent_kept(&new) >= 85);
    assert!(percent_kept(&tagged) < 40);
}

/// The allocator keeps the memory that one thread has freed, while another one borrows that room.
#[test]
#[ignore = "long: fills 512 MiB twelve times"]
fn the_formula_for_memory_holds_while_shards_borrow() {
    for shards in [1, 16, 64] {
        let settings = [
            "memory_max = 512MiB",
            "buffers_max = 32MiB",
            "data_dir = data",
            "fsync = never",
        ];
        let ring = RingBuilder::new(1)
            .set(&settings)
            .set(&[&format!("shards = {shards}")]);
        let mut hosts = ring.alone().start();
        let (value, mut keys) = ("v".repeat(VALUE_BYTES), Vec::new());
        let check = |hosts: &Hosts, event| {
            let peak = usage::peak_bytes(hosts.running[&0].process.pid()).expect("the node runs");
            let bound = files::config::memory::resident_of_shards(512 << 20, 32 << 20, shards);
            println!(
                "{shards} shards, {event}: {} of {} MiB",
                peak >> 20,
                bound >> 20
            );
            assert!(peak <= bound, "{shards} shards, {event}: {peak} bytes");
        };
        let mut client = Client::new(hosts.resp(0), secs(60));
        for prefix in ["{a}", "{b}", "", "{c}"] {
            delete(&mut client, &keys);
            keys = fill(&mut client, prefix, &value);
            assert!(
                keys.len() * VALUE_BYTES > 384 * MIB,
                "{prefix}: {} values",
                keys.len()
            );
            check(&hosts, prefix);
        }
        for (event, shards) in [("restart", shards), ("resharding", shards.max(3) - 1)] {
            hosts.kill([0]);
            set(&mut hosts, 0, &format!("shards = {shards}"));
            hosts.start([0]);
            hosts.wait_in_sync();
            insist(
                &mut Client::dial(hosts.resp(0)),
                &keys[..500],
                &["GET", KEY],
                &text(&value),
            );
            check(&hosts, event);
        }
    }
}

const VALUE_BYTES: usize = 4_000;
const MIB: usize = 1 << 20;
