//! Once `chordite ready --in-sync` has succeeded, any one host may fail.
//!
//! Regression: a host judged only the slots that it served. So the older hosts passed before a new one
//! had joined, and the new one before it had the copies of their slots.

use harness::hosts::Hosts;

use super::Mode;
use super::stock::KEYS;

pub(super) fn a_host_may_fail_in_a_new_ring_and_after_a_replacement(mode: Mode) {
    let mut hosts = mode.ring(4).set(&["repair_delay = 8s"]).plan();
    hosts.start(0..3);
    ask_in_turn(&hosts);
    fail(&mut hosts, 0);

    let mut stock = mode.stock(hosts.endpoint(1));
    hosts.start([3]);
    ask_in_turn(&hosts);
    let status = hosts.page(3, "/status").expect("it runs").json();
    assert_eq!(status["records"], 2 * KEYS);
    fail(&mut hosts, 1);
    stock.wait_whole(hosts.endpoint(3));
}

pub(super) fn any_host_may_fail_in_sixteen_new_rings(mode: Mode) {
    for victim in (0..3).cycle().take(16) {
        let mut hosts = mode.ring(3).plan();
        hosts.start(0..3);
        ask_in_turn(&hosts);
        fail(&mut hosts, victim);
    }
}

fn ask_in_turn(hosts: &Hosts) {
    for host in hosts.running.keys() {
        hosts.command(*host, &["ready", "--in-sync", "--wait", "55s"]);
    }
}

/// Kills a host, and waits until the others serve all slots.
fn fail(hosts: &mut Hosts, victim: usize) {
    hosts.kill([victim]);
    hosts.wait_in_sync();
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
}
