//! A host falls silent and comes back. Only the silence may cost errors.

use harness::builder::RingBuilder;
use harness::deadline;
use harness::hosts::Hosts;
use harness::namespace::{self, Switch};
use harness::process;
use harness::rounds::sweep;
use rustix::process::Signal;

use super::{FAULT_LASTS, counting, errors_until_served, expect_unnoticed};

#[test]
fn no_request_fails_when_a_silent_host_wakes() {
    let count: usize = sweep(4, 5);
    let hosts = RingBuilder::new(count).start();
    let pid = hosts.running[&(count - 1)].process.pid();
    heal(
        &hosts,
        || process::pause(pid),
        || process::signal(pid, Signal::CONT),
    );
}

#[test]
#[ignore = "long: lets a cut last"]
fn no_request_fails_when_the_cut_of_a_host_is_mended() {
    if !namespace::are_available() {
        return;
    }
    let hosts = RingBuilder::new(5).in_namespaces().start();
    let change = |change| hosts.switch().between(&[0, 1, 2, 3], &[4], change);
    heal(&hosts, || change(Switch::mute), || change(Switch::unmute));
}

fn heal(hosts: &Hosts, silence: impl FnOnce(), healing: impl FnOnce()) {
    let clients = hosts.at(0, || counting(hosts.resp(0)));
    expect_unnoticed(&clients, "at rest");
    silence();
    deadline::pass(FAULT_LASTS);
    errors_until_served(&clients, "silence");
    healing();
    hosts.wait_in_sync();
    expect_unnoticed(&clients, "healing");
}
