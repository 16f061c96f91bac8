//! The network between the hosts of a ring is cut, and mended.

use harness::hosts::Hosts;
use harness::namespace::{self, Switch};
use harness::rounds::sweep;

use super::Mode;
use super::losses::wait_copies;
use super::stock::{KEYS, Stock, expect, pipe};

fn ring(mode: Mode, count: usize, settings: &[&str]) -> (Hosts, Stock) {
    let hosts = mode.ring(count).set(settings).in_namespaces().start();
    let stock = hosts.at(0, || mode.stock(hosts.endpoint(0)));
    wait_copies(&hosts);
    (hosts, stock)
}

/// Cuts or mends all ways between the hosts before `border` and the others.
fn across(hosts: &Hosts, border: usize, change: fn(&Switch, usize, usize)) {
    let all = Vec::from_iter(0..hosts.plans.len());
    hosts
        .switch()
        .between(&all[..border], &all[border..], change);
}

pub(super) fn a_host_that_is_cut_off_starts_no_counter_and_grants_no_held_lock(mode: Mode) {
    if !namespace::are_available() {
        return;
    }
    // From four hosts on, the last one has no copy of some slots.
    let count: usize = sweep(4, 5);
    let last = count - 1;
    let (hosts, mut stock) = ring(mode, count, &[]);
    stock.may_fork = mode == Mode::Serve;
    across(&hosts, last, Switch::mute);
    hosts.at(last, || stock.wait_doubt(hosts.endpoint(last)));
    for path in ["/readyz?in-sync", "/readyz?level"] {
        hosts.wait_page(last, path, 503, "in doubt");
    }
    hosts.at(0, || stock.wait_whole(hosts.endpoint(0)));
    across(&hosts, last, Switch::unmute);
    hosts.wait_in_sync();
    hosts.at(last, || stock.wait_whole(hosts.endpoint(last)));
}

pub(super) fn no_lock_is_granted_on_both_sides(mode: Mode) {
    if !namespace::are_available() {
        return;
    }
    let (hosts, mut stock) = ring(mode, 5, &["minority = refuse", "bootstrap_expect = all"]);
    across(&hosts, 3, Switch::mute);
    let mut granted = Vec::new();
    // Once while the hosts notice the cut, and once afterwards.
    for host in [0, 4, 0, 4] {
        let lock = |key| format!("SET new{key} {host} NX");
        let answers = hosts.at(host, || pipe(hosts.endpoint(host), KEYS, lock));
        for key in (0..KEYS).filter(|key| answers[*key] == "OK") {
            assert!(
                granted.iter().all(|(other, _)| *other != key),
                "lock {key} was granted twice"
            );
            granted.push((key, host));
        }
        hosts.at(host, || stock.wait_doubt(hosts.endpoint(host)));
    }
    // One of the sides has two hosts of each group.
    assert!(granted.len() > KEYS / 2, "{granted:?}");
    across(&hosts, 3, Switch::unmute);
    hosts.wait_in_sync();
    hosts.at(1, || {
        stock.wait_whole(hosts.endpoint(1));
        for (key, host) in granted {
            expect(
                hosts.endpoint(1),
                1,
                |_| format!("GET new{key}"),
                &host.to_string(),
            );
        }
    });
}
