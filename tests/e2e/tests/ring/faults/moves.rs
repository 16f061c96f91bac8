//! Values stay readable while their slots move, or cannot move for lack of room.

use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use proto::slot::Slot;
use rustix::process::Signal;

use super::Mode;
use super::stock::{KEYS, during, expect, pipe, write};

pub(super) fn all_values_are_readable_with_one_host_full_and_one_down(mode: Mode) {
    let mut hosts = mode.ring(3).plan();
    hosts.plans[2].settings.push(SMALL.into());
    hosts.start(0..3);
    hosts.wait_in_sync();
    let mut stock = mode.stock(hosts.endpoint(0));
    let value = "v".repeat(4_000);
    let answers = pipe(hosts.endpoint(0), VALUES, |key| {
        format!("SET big{key} {value}")
    });
    let stored: Vec<_> = (0..VALUES).filter(|key| answers[*key] == "OK").collect();
    assert!(stored.len() > VALUES / 2, "{}", stored.len());
    hosts.kill([1]);
    for host in [0, 2] {
        deadline::until("all values are readable", secs(40), || {
            let lengths = pipe(hosts.endpoint(host), stored.len(), |at| {
                format!("STRLEN big{}", stored[at])
            });
            assert!(!lengths.contains(&"0".into()), "a value is absent");
            lengths.iter().all(|it| it == "4000").then_some(())
        });
    }
    expect(
        hosts.endpoint(2),
        KEYS,
        |key| format!("GET counter{key}"),
        "1000",
    );
    stock.round(hosts.endpoint(2));
    hosts.running[&2].wait_log(&["WARN", "no room"]);
}

pub(super) fn all_values_are_readable_when_a_host_with_too_little_memory_joins(mode: Mode) {
    let mut hosts = mode.ring(3).bootstrappers(2).plan();
    hosts.plans[2].settings.push(SMALL.into());
    hosts.start(0..2);
    hosts.wait_in_sync();
    let (address, value) = (hosts.endpoint(0), "v".repeat(4_000));
    let mut stock = mode.stock(address);
    write(address, VALUES, |key| format!("SET big{key} {value}"));
    let read = |address| expect(address, VALUES, |key| format!("STRLEN big{key}"), "4000");
    during(
        || read(address),
        || {
            hosts.start([2]);
            hosts.wait_page(2, "/readyz?level", 503, "do not fit here");
            hosts.running[&2].wait_log(&["WARN", "no room"]);
        },
    );
    read(hosts.endpoint(2));
    stock.round(hosts.endpoint(2));
    assert!(hosts.command(0, &["ring"]).contains("has no room"));
}

pub(super) fn no_read_fails_while_a_large_slot_moves_to_a_joiner_and_back_at_sigterm(mode: Mode) {
    read_through_moves(mode, 100_000);
}

pub(super) fn no_read_fails_while_slots_move_to_a_joiner_and_back_at_sigterm(mode: Mode) {
    read_through_moves(mode, 2_000);
}

/// Moves `tagged` keys of one slot, and as many that are spread over all slots.
fn read_through_moves(mode: Mode, tagged: usize) {
    let mut hosts = mode.ring(3).bootstrappers(2).plan();
    let tag = tag_of(&hosts, 2);
    hosts.start(0..2);
    hosts.wait_in_sync();
    let address = hosts.endpoint(0);
    let mut stock = mode.stock(address);
    write(address, tagged, |key| format!("SET {{{tag}}}{key} v"));
    write(address, tagged, |key| format!("SET plain{key} v"));
    let read = || {
        expect(
            address,
            100,
            |at| format!("GET {{{tag}}}{}", at * 997 % tagged),
            "v",
        );
        expect(
            address,
            100,
            |at| format!("GET plain{}", at * 997 % tagged),
            "v",
        );
    };
    during(read, || {
        hosts.start([2]);
        hosts.wait_in_sync();
        let count = format!(
            "CLUSTER COUNTKEYSINSLOT {}",
            Slot::of_name(tag.as_bytes()).number()
        );
        let served = pipe(mode.endpoint(hosts.plans[2].cluster()), 1, |_| {
            count.clone()
        })
        .remove(0);
        assert!(
            served.parse().is_ok_and(|keys: usize| keys >= tagged),
            "{served}"
        );
        hosts.end([2], Signal::TERM);
        hosts.wait_in_sync();
    });
    stock.wait_whole(address);
}

/// A tag whose slot will belong to a host.
fn tag_of(hosts: &Hosts, host: usize) -> String {
    let params = harness::circle::params(&hosts.plans[0].ring);
    let mut members = Vec::new();
    for (index, plan) in hosts.plans.iter().enumerate() {
        let own =
            (0..32).filter_map(|vnode| proto::peer::Peer::derive(&params, &plan.name(), vnode));
        members.extend(own.map(|member| (member.id(), index)));
    }
    members.sort_unstable();
    let is_of_host = |tag: &String| {
        let position = Slot::of_name(tag.as_bytes()).position();
        members
            .iter()
            .find(|(id, _)| *id >= position)
            .is_some_and(|(_, owner)| *owner == host)
    };
    (0..1_000)
        .map(|tag| tag.to_string())
        .find(is_of_host)
        .expect("the host has slots")
}

const SMALL: &str = "memory_max = 3MiB";
/// A third of them is too much for the small host.
const VALUES: usize = 6_000;
