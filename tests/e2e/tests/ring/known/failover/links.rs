//! Some hosts do not reach each other, and each slot still has a connected majority.

use harness::builder::RingBuilder;
use harness::namespace::{self, Switch};

use super::super::stock::Stock;
use super::expect_served;

#[test]
fn all_hosts_serve_all_keys_while_two_do_not_reach_each_other() {
    serve_across(3, &[1], &[2], &[0, 1, 2]);
}

/// Of any three hosts, two are on the same side or one reaches all.
#[test]
fn all_keys_are_served_while_two_hosts_do_not_reach_two_others() {
    serve_across(5, &[0, 1], &[2, 3], &[4]);
}

fn serve_across(count: usize, these: &[usize], those: &[usize], through: &[usize]) {
    if !namespace::are_available() {
        return;
    }
    let hosts = RingBuilder::new(count).in_namespaces().start();
    let mut stock = hosts.at(0, || Stock::fill(hosts.resp(0)));
    hosts.switch().between(these, those, Switch::mute);
    expect_served(&hosts, through, "the cut");
    for host in through {
        let errors = hosts.at(*host, || stock.round(hosts.resp(*host)));
        assert_eq!(errors.first(), None, "older keys through host {host}");
    }
    hosts.switch().between(these, those, Switch::unmute);
    hosts.wait_in_sync();
    hosts.at(1, || stock.wait_whole(hosts.resp(1)));
}
