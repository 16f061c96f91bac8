//! An operator replaces a dead host of a ring with the rules of `init` by one with another name.

use std::fs;

use harness::builder::RingBuilder;
use harness::hosts::Hosts;
use harness::{binaries, released};

use super::faults::stock::Stock;

#[test]
fn a_new_host_gets_the_copies_of_a_forgotten_one_without_the_delay() {
    let (mut hosts, stock) = replace_host();
    forget(&hosts, NEW);
    reload(&mut hosts);
    outlive_another_host(hosts, stock);
}

#[test]
#[ignore = "long: the other order of the same steps"]
fn the_dead_host_may_be_forgotten_after_a_reload_without_it() {
    let (mut hosts, stock) = replace_host();
    reload(&mut hosts);
    forget(&hosts, 1);
    outlive_another_host(hosts, stock);
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_with_hosts_of_the_release_replaces_a_forgotten_host() {
    let Some(old) = released::chordite() else {
        return;
    };
    let mut hosts = RingBuilder::new(4).set(&["repair_delay = 1h"]).plan();
    hosts.launch(0, &binaries::chordite());
    hosts.launch(1, &old);
    hosts.launch(DEAD, &old);
    let stock = fill_and_replace(&mut hosts);
    forget(&hosts, 0);
    outlive_another_host(hosts, stock);
}

fn replace_host() -> (Hosts, Stock) {
    let mut hosts = RingBuilder::new(4).set(&["repair_delay = 1h"]).plan();
    hosts.start(0..NEW);
    let stock = fill_and_replace(&mut hosts);
    (hosts, stock)
}

/// Fills the first three hosts, kills one of them, and starts the fourth.
fn fill_and_replace(hosts: &mut Hosts) -> Stock {
    hosts.wait_in_sync();
    let mut stock = Stock::fill(hosts.resp(0));
    stock.may_lag = false;
    hosts.kill([DEAD]);
    hosts.wait_page(0, "/metrics", 200, "\nchordite_hosts_down 1");
    stock.wait_whole(hosts.resp(0));
    hosts.plans[NEW].bootstrapper = bootstrappers(hosts);
    hosts.start([NEW]);
    hosts.wait_page(NEW, "/readyz", 200, "");
    stock
}

fn forget(hosts: &Hosts, host: usize) {
    hosts.command(host, &["forget", &hosts.plans[DEAD].at(1)]);
}

fn reload(hosts: &mut Hosts) {
    for host in 0..DEAD {
        hosts.plans[host].bootstrapper = bootstrappers(hosts);
        let plan = &hosts.plans[host];
        fs::write(plan.ini_path(), plan.ini()).unwrap();
        hosts.command(host, &["reload"]);
    }
}

fn bootstrappers(hosts: &Hosts) -> Vec<String> {
    [0, 1, NEW].map(|it| hosts.plans[it].at(1)).into()
}

/// Host 1 has a majority only if the new host has taken the place of the dead one in every group.
fn outlive_another_host(mut hosts: Hosts, mut stock: Stock) {
    hosts.wait_in_sync();
    hosts.kill([0]);
    stock.wait_whole(hosts.resp(NEW));
}

const DEAD: usize = 2;
const NEW: usize = 3;
