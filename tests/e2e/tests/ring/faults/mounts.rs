//! Hosts start with empty data folders, as when their volumes are not mounted yet, and later get their
//! real folders back.

use std::fs;

use harness::hosts::Hosts;

use super::Mode;
use super::losses::wait_copies;
use super::stock::{KEYS, Stock, expect, write};

/// Regression: the ring merged what was left, granted the locks again, and set the real values aside.
pub(super) fn a_majority_with_empty_folders_waits_for_the_real_ones(mode: Mode) {
    let (mut hosts, mut stock) = lose_majority(mode);
    let advice = hosts.wait_page(2, "/readyz?level", 503, "chordite accept-loss");
    for words in [&hosts.plans[0].at(1), &hosts.plans[1].at(1), "unmounted"] {
        assert!(advice.contains(words), "{advice}");
    }
    mount(&mut hosts, 0);
    stock.wait_whole(hosts.endpoint(2));
    mount(&mut hosts, 1);
    hosts.wait_in_sync();
    stock.wait_whole(hosts.endpoint(1));
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}

/// Regression: an owner took the real folder of a replica for the empty one that its claim had seen, and
/// removed its values.
pub(super) fn real_folders_bring_their_values_back_after_an_accepted_loss(mode: Mode) {
    let (mut hosts, mut stock) = lose_majority(mode);
    hosts.command(2, &["accept-loss", "--yes"]);
    hosts.wait_in_sync();
    write(hosts.endpoint(2), KEYS, |key| format!("SET later{key} 1"));
    for host in 0..2 {
        mount(&mut hosts, host);
        hosts.wait_in_sync();
    }
    stock.wait_whole(hosts.endpoint(2));
    let read = |key| format!("GET later{key}");
    expect(hosts.endpoint(0), KEYS, read, "1");
}

/// Regression: the second ring displaced the first, and a third of the values were left.
pub(super) fn a_real_folder_joins_no_second_founding(mode: Mode) {
    let mut hosts = mode.ring(3).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    hosts.kill(0..3);
    unmount(&mut hosts, 0..3);
    hosts.wait_in_sync();
    for host in 0..2 {
        mount(&mut hosts, host);
        let reason = hosts.wait_page(host, "/readyz", 503, "another founding");
        assert!(reason.contains("mount their real data folders"), "{reason}");
        assert_eq!(stock.round(hosts.endpoint(host)).len(), 3 * KEYS);
    }
    mount(&mut hosts, 2);
    hosts.wait_in_sync();
    stock.wait_whole(hosts.endpoint(2));
}

pub(super) fn one_new_disk_of_two_needs_no_command(mode: Mode) {
    let mut hosts = mode.ring(2).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    for host in 0..2 {
        hosts.kill([host]);
        unmount(&mut hosts, [host]);
        hosts.wait_in_sync();
        stock.wait_whole(hosts.endpoint(host));
    }
}

/// Three hosts, of which the first two have taken writes without the third, and then run on empty folders.
fn lose_majority(mode: Mode) -> (Hosts, Stock) {
    let mut hosts = mode.ring(3).start();
    let mut stock = mode.stock(hosts.endpoint(0));
    wait_copies(&hosts);
    hosts.kill([2]);
    stock.wait_whole(hosts.endpoint(0));
    hosts.kill(0..2);
    unmount(&mut hosts, 0..2);
    hosts.start([2]);
    for host in 0..3 {
        hosts.wait_page(host, "/readyz", 200, "");
    }
    stock.wait_doubt(hosts.endpoint(2));
    (hosts, stock)
}

/// Starts stopped hosts without their data folders.
fn unmount(hosts: &mut Hosts, stopped: impl IntoIterator<Item = usize>) {
    for host in stopped {
        let data = hosts.data(host);
        fs::rename(&data, data.with_file_name(VOLUME)).expect("it is there");
        hosts.start([host]);
    }
}

/// Restarts a host with its real folder.
fn mount(hosts: &mut Hosts, host: usize) {
    hosts.kill([host]);
    let data = hosts.data(host);
    fs::remove_dir_all(&data).expect("it is there");
    fs::rename(data.with_file_name(VOLUME), &data).expect("it is there");
    hosts.start([host]);
}

const VOLUME: &str = "volume";
