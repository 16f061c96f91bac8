//! In a ring of more than three hosts, a replica may have the large tags of several owners.

use harness::builder::RingBuilder;
use harness::endpoint;
use harness::hosts::Hosts;
use harness::resp::{Client, Reply};
use proto::slot::Slot;

use super::bulk::{KEY, ask, delete, insist, names, says, set_memory_max, text};
use super::client;

/// Regression: replicas silently took 141 % of their limit. With a new disk, one got back only 107 %, and after the
/// next failure neither tag had a majority.
#[test]
fn a_full_replica_stops_writes_in_time_and_gets_all_back_on_a_new_disk() {
    let ring = RingBuilder::new(4).set(&endpoint::tls_settings());
    let mut hosts = ring.set(&["memory_max = 8MiB"]).busy().start();
    let (group, first) = large_tag(&hosts, |_| true);
    let (other_group, second) = large_tag(&hosts, |it| {
        !group.contains(&it[0]) && !it.contains(&group[0])
    });
    let (mut client, value) = (client(&hosts, other_group[0]), "v".repeat(VALUE_BYTES));
    let set = ["SET", KEY, &value];
    insist(&mut client, &first, &set, &text("OK"));
    let taken = write_until_refused(&mut client, &second, &set);
    let percent = (first.len() + taken) * VALUE_BYTES * 100 / MEMORY_BYTES;
    assert!((95..=110).contains(&percent), "{percent} %");
    for (command, right) in [
        (&["EXPIRE", KEY, "3600"][..], Reply::Integer(1)),
        (&set, text("OK")),
        (&["RENAME", KEY, &second[taken]], text("OK")),
    ] {
        assert_eq!(ask(&mut client, &second[..1], command), [right]);
    }

    // The replicas end with both tags, as an owner of 0.4.0 leaves them.
    for limit in ["16MiB", "8MiB"] {
        for &replica in &group[1..] {
            set_memory_max(&mut hosts, replica, limit);
        }
        insist(&mut client, &second, &set, &text("OK"));
    }
    hosts.wait_in_sync();
    hosts.kill([group[1]]);
    std::fs::remove_dir_all(hosts.data(group[1])).expect("the folder is ours");
    hosts.start([group[1]]);
    hosts.wait_in_sync();
    hosts.kill([group[2]]);
    for keys in [&first, &second] {
        insist(&mut client, keys, &["GET", KEY], &text(&value));
        delete(&mut client, keys);
    }
    insist(&mut client, &second[..1], &set, &text("OK"));
}

/// Returns the number of keys before the first refusal. No later key may pass.
fn write_until_refused(client: &mut Client, keys: &[String], set: &[&str]) -> usize {
    let replies = Vec::from_iter(keys.chunks(1).flat_map(|it| ask(client, it, set)));
    let taken = replies.iter().take_while(|it| **it == text("OK")).count();
    let is_refusal = |it: &Reply| says(it, "OOM") && says(it, "copies this key");
    assert!(replies[taken..].iter().all(is_refusal), "{replies:?}");
    taken
}

/// A group that is wanted, with its owner first, and keys of one of its slots that take 70 % of a host.
fn large_tag(hosts: &Hosts, is_wanted: impl Fn(&[usize]) -> bool) -> (Vec<usize>, Vec<String>) {
    let arcs = hosts.circle().arcs(3);
    let of_tag = |tag: u32| {
        let position = Slot::of_name(tag.to_string().as_bytes()).position();
        let (_, group) = arcs.iter().find(|(arc, _)| arc.contains(&position))?;
        is_wanted(group).then(|| (group.clone(), format!("{{{tag}}}")))
    };
    let (group, tag) = (0..20_000)
        .find_map(of_tag)
        .expect("such a group has slots");
    (group, names(&tag, 0..MEMORY_BYTES / 10 * 7 / VALUE_BYTES))
}

const MEMORY_BYTES: usize = 8 << 20;
const VALUE_BYTES: usize = 32_000;
