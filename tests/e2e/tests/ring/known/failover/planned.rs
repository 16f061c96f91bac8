//! Hosts stop, start, join and leave in order. Clients of the others get no error, and exact counts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use harness::builder::RingBuilder;
use harness::counting::{Clients, Outcome};
use harness::deadline::{self, millis, secs};
use harness::hosts::Hosts;
use harness::resp;
use harness::rounds::sweep;
use rustix::process::Signal;

use super::super::stock::pipe;
use super::{CLIENTS, PATIENCE, brief, counting, expect_unnoticed};

#[test]
fn no_request_fails_at_a_stop_a_start_a_join_or_a_leave() {
    // From four hosts on, each host is outside of some groups.
    let count: usize = sweep(4, 5);
    let (leaving, stopping, joining) = (count - 2, count - 1, count);
    let mut hosts = RingBuilder::new(count + 1).plan();
    hosts.start(0..count);
    hosts.wait_in_sync();
    let clients = counting(hosts.resp(0));
    expect_unnoticed(&clients, "at rest");

    hosts.end([stopping], Signal::TERM);
    expect_unnoticed(&clients, "stop");
    for (host, event) in [(stopping, "start"), (joining, "join")] {
        hosts.start([host]);
        hosts.wait_in_sync();
        expect_unnoticed(&clients, event);
    }
    hosts.command(leaving, &["leave"]);
    let leaver = hosts.running.remove(&leaving).expect("it ran");
    assert_eq!(leaver.process.wait(secs(60)).code, Some(0));
    hosts.wait_in_sync();
    expect_unnoticed(&clients, "leave");
}

/// A request that was never sent to the host that has ended has no unknown outcome.
fn increments_after_a_host_has_ended_in_order_all_succeed(mut hosts: Hosts) {
    let gateways = [0, 1].map(|host| hosts.resp(host));
    let increment = |gateway: SocketAddr| {
        pipe(gateway, BURST, |key| {
            format!("INCR {}-{key}", gateway.port())
        })
    };
    // The gateways learn the owners of all keys while the host still runs.
    for gateway in gateways {
        assert_eq!(increment(gateway), ["1"; BURST]);
    }
    hosts.end([2], Signal::TERM);
    let mut others = thread::scope(|scope| {
        let at_once = scope.spawn(|| increment(gateways[0]));
        deadline::pass(millis(500));
        [
            increment(gateways[1]),
            at_once.join().expect("it does not panic"),
        ]
        .concat()
    });
    others.retain(|answer| answer != "2");
    assert!(others.is_empty(), "{}", brief(&others));
}

#[test]
fn a_rolling_restart_and_a_stop_fail_no_increment_transaction_or_script() {
    let mut hosts = RingBuilder::new(3).start();
    restart_in_turn(&mut hosts, sweep(2, 3));
    increments_after_a_host_has_ended_in_order_all_succeed(hosts);
}

#[test]
#[ignore = "long: twenty rolling restarts"]
fn twenty_rolling_restarts_fail_no_increment_transaction_or_script() {
    restart_in_turn(&mut RingBuilder::new(3).start(), 20 * 3);
}

#[test]
#[ignore = "long: four rolling restarts"]
fn rolling_restarts_of_five_hosts_fail_no_increment_transaction_or_script() {
    restart_in_turn(&mut RingBuilder::new(5).start(), 4 * 5);
}

/// All hosts have clients. Those of the host that restarts use the next one meanwhile.
fn restart_in_turn(hosts: &mut Hosts, restarts: usize) {
    let count = hosts.plans.len();
    let addresses = Vec::from_iter((0..count).map(|host| hosts.resp(host)));
    let avoided = Arc::new(AtomicUsize::new(0));
    let client = |number| client(number, addresses.clone(), Arc::clone(&avoided));
    let clients = Clients::start("count", (0..CLIENTS).map(client));
    expect_unnoticed(&clients, "at rest");
    for restart in 0..restarts {
        let host = restart % count;
        hosts.end([host], Signal::TERM);
        hosts.start([host]);
        hosts.wait_in_sync();
        avoided.store((host + 1) % count, Ordering::Relaxed);
        // Afterwards no client has a request at the next host.
        expect_unnoticed(&clients, &format!("restart {restart}"));
    }
}

fn client(
    number: usize,
    addresses: Vec<SocketAddr>,
    avoided: Arc<AtomicUsize>,
) -> impl FnMut(&str) -> Outcome {
    let count = addresses.len();
    let mut host = number % count;
    let mut client = resp::Client::new(addresses[host], PATIENCE);
    move |key| {
        let own = number % count;
        let wanted = (own + usize::from(own == avoided.load(Ordering::Relaxed))) % count;
        if wanted != host {
            (host, client) = (wanted, resp::Client::new(addresses[wanted], PATIENCE));
        }
        // The counts of the two keys differ if only a part of a step is applied.
        let twin = &format!("{key}twin");
        Outcome::of(match number / count % 3 {
            0 => client.ask(&[&["INCR", key]]),
            1 => client.ask(&[&["MULTI"], &["INCR", key], &["INCR", twin], &["EXEC"]]),
            _ => client.ask(&[&["EVAL", SCRIPT, "2", key, twin]]),
        })
    }
}

const BURST: usize = 1_000;

const SCRIPT: &str = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}";
