//! Hosts come and go without clients noticing, in rings with the settings of `chordite init`.
//!
//! These tests check values and errors. `bench run failover` judges the waits.

mod full_disk;
mod links;
mod patience;
mod planned;
mod probation;
mod silence;
mod standstill;
mod strangers;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use harness::counting::{Clients, Outcome};
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::rounds::sweep;
use harness::{deployed, resp};

use super::stock::{KEYS, pipe};

#[test]
fn these_rings_refuse_in_a_minority() {
    let refuses = |count| deployed::lines(count).contains(&"minority=refuse".into());
    assert_eq!([1, 2, 3, 32].map(refuses), [true; 4]);
}

/// Clients of one host that send INCR.
fn counting(address: SocketAddr) -> Clients {
    let client = |_| {
        let mut client = resp::Client::new(address, PATIENCE);
        move |key: &str| Outcome::of(client.ask(&[&["INCR", key]]))
    };
    Clients::start("count", (0..CLIENTS).map(client))
}

/// Waits until all keys of the clients are served, with right counts. Returns the errors since the
/// last call.
#[track_caller]
fn errors_until_served(clients: &Clients, event: &str) -> Vec<String> {
    let are_served = clients.wait_all_keys(SERVED_WITHIN);
    let tally = clients.take();
    assert!(tally.wrong.is_empty(), "{event}: {:?}", tally.wrong);
    assert!(
        are_served,
        "{event}: keys are not served: {}",
        brief(&tally.errors)
    );
    tally.errors
}

#[track_caller]
fn expect_unnoticed(clients: &Clients, event: &str) {
    let errors = errors_until_served(clients, event);
    assert!(errors.is_empty(), "{event}: {}", brief(&errors));
}

/// Writes new keys through one host and reads them through another. Returns the errors, and panics
/// at a wrong value.
fn write_and_read(
    write: impl FnOnce(&(dyn Fn(usize) -> String + Sync)) -> Vec<String>,
    read: impl FnOnce(&(dyn Fn(usize) -> String + Sync)) -> Vec<String>,
) -> Vec<String> {
    static ROUND: AtomicUsize = AtomicUsize::new(0);
    let round = ROUND.fetch_add(1, Ordering::Relaxed);
    let written = write(&|key| format!("SET new{round}-{key} {key}"));
    let found = read(&|key| format!("GET new{round}-{key}"));
    for (key, (written, found)) in written.iter().zip(&found).enumerate() {
        let is_excused = found.starts_with('-') || written != "OK" && found == "nil";
        assert!(
            is_excused || *found == key.to_string(),
            "key {key}: {written}, then {found}"
        );
    }
    let answers = written.into_iter().chain(found);
    answers.filter(|it| it.starts_with('-')).collect()
}

/// Waits until the hosts `through` serve all reads and writes, and checks that they go on doing so.
/// Requests may fail while the hosts notice a fault.
#[track_caller]
fn expect_served(hosts: &Hosts, through: &[usize], fault: &str) {
    let send = |host: usize, command: &(dyn Fn(usize) -> String + Sync)| {
        hosts.at(host, || pipe(hosts.resp(host), KEYS, command))
    };
    let round = || -> Vec<String> {
        let pairs = through.iter().zip(through.iter().cycle().skip(1));
        let errors = |(writer, reader): (&usize, &usize)| {
            write_and_read(|it| send(*writer, it), |it| send(*reader, it))
        };
        pairs.flat_map(errors).collect()
    };
    let mut errors = Vec::new();
    deadline::slowly(SERVED_WITHIN, || {
        errors = round();
        errors.is_empty().then_some(())
    });
    assert!(
        errors.is_empty(),
        "{fault}: never served: {}",
        brief(&errors)
    );
    let end = Instant::now() + FAULT_LASTS;
    while Instant::now() < end {
        let errors = round();
        assert!(
            errors.is_empty(),
            "{fault}: served at first, then {}",
            brief(&errors)
        );
        deadline::pass(FAULT_LASTS / sweep(5, 10));
    }
}

/// Waits until the first two hosts serve all slots.
fn wait_replaced(hosts: &Hosts) {
    let served = |host: usize| hosts.metric(host, "chordite_slots_served");
    let all = deadline::slowly(SERVED_WITHIN, || {
        (served(0) + served(1) >= 16_384).then_some(())
    });
    assert!(
        all.is_some(),
        "the others serve {:?} slots",
        [0, 1].map(served)
    );
}

fn brief(errors: &[String]) -> String {
    let (first, last) = (errors.first(), errors.last());
    format!("{} errors, from {first:?} to {last:?}", errors.len())
}

/// Nine are the fewest that send each of three kinds of request to each of three hosts.
const CLIENTS: usize = sweep(9, 16);

/// Longer than a node takes to answer with an error.
const PATIENCE: Duration = secs(30);
const SERVED_WITHIN: Duration = secs(40);

/// Long enough for the hosts to give up a peer, and to act on that.
const FAULT_LASTS: Duration = secs(5);
