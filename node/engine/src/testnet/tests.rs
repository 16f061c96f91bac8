//! The modes in which the engine's tests run, and tests of the net's own faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proto::message::{Answer, Request};
use proto::peer::NodeName;
use redis_commands::program::{Mode, Program};
use replication::ReplicaConfig;
use storage::shard::{GenerationCounter, ShardConfig};

use super::{Hold, Plan, TestNet, key};
use crate::cluster::peers::PeerState;
use crate::core::CoreConfig;

/// The ring of `init`, and its opposite: one copy, no majority and no log. The output of a failed test ends with its mode.
pub(crate) fn plans(hosts: usize, shards: u8) -> impl Iterator<Item = Plan> {
    let plain = Plan {
        copies: 1,
        ..Plan::without_init(hosts, shards)
    };
    let modes = [("init", Plan::new(hosts, shards)), ("plain", plain)];
    modes.into_iter().map(move |(mode, plan)| {
        println!("{mode}: {hosts} hosts of {shards} shards");
        plan
    })
}

pub(super) fn generations(first: u64) -> GenerationCounter {
    let counter = AtomicU64::new(first);
    Arc::new(move |it| counter.fetch_add(it, Ordering::SeqCst))
}

/// The founded rings of [`plans`].
pub(crate) fn rings(hosts: usize, shards: u8) -> impl Iterator<Item = TestNet> {
    plans(hosts, shards).map(Plan::found)
}

/// The words of a command. A `@` in them stands for `name`, which may contain spaces.
pub(crate) fn words(name: &str, command: &str) -> Vec<String> {
    Vec::from_iter(command.split(' ').map(|it| it.replace('@', name)))
}

/// A program of these commands, each split by [`words`].
pub(crate) fn program(mode: Mode, name: &str, commands: &[&str]) -> Program {
    let mut program = Program::default();
    for command in commands {
        let words = words(name, command);
        program.push(mode, &Vec::from_iter(words.iter().map(String::as_bytes)));
    }
    program
}

/// The settings of a shard outside any net.
pub(crate) fn config(host: usize, shard: u8, shards: u8, bootstrap: &[NodeName]) -> CoreConfig {
    let mut config = Plan::without_init(1, shards).builder((host, shard)).config;
    config.chord.bootstrap = bootstrap.to_vec();
    config
}

/// Settings for a host that keeps no copies on others.
pub(crate) fn no_copies() -> ReplicaConfig {
    ReplicaConfig {
        copies: 1,
        write_quorum: 1,
        repair_delay: Duration::ZERO,
        repair_rate: u64::MAX,
        ..config(0, 0, 1, &[]).copies
    }
}

pub(crate) fn shard() -> ShardConfig {
    config(0, 0, 1, &[]).store
}

#[test]
fn a_write_waits_for_the_disk_or_the_link_of_one_replica() {
    let mut net = TestNet::new(3, 1);
    let key = net.keys_of(0)[0];
    for hold in [
        Hold::Disk,
        |to| Hold::Link(0, to),
        |from| Hold::Link(from, 0),
    ] {
        net.hold(hold(1));
        net.hold(hold(2));
        let write = net.begin((0, 0), Request::put(key, 0, b"value"));
        net.run(50);
        assert_eq!(net.answer(write), None);
        net.release(hold(1));
        assert!(matches!(net.wait(write, 2), Answer::Stored(it) if it.hosts == 2));
        net.release(hold(2));
    }
}

#[test]
fn only_the_first_read_of_a_lease_asks_a_replica() {
    let mut net = TestNet::new(3, 1);
    let key = net.keys_of(0)[0];
    let are_at_once = [(); 2].map(|()| {
        let read = net.begin((0, 0), Request::get(key));
        let is_at_once = net.answer(read).is_some();
        net.run(1);
        is_at_once
    });
    assert_eq!(are_at_once, [false, true]);
}

#[test]
fn a_host_keeps_a_clock_that_is_a_little_behind() {
    let mut net = TestNet::new(3, 2);
    net.offset_clock(1, -450);
    net.run(20_000);
    assert!(!net.ask((1, 0), Request::get(key(0)), 100).is_failed());
    let true_ms = net.now().wall_ms;
    for (host, behind_ms) in [(0, 0), (1, 450)] {
        net.on((host, 1), |_, now| {
            assert_eq!(now.wall_ms + behind_ms, true_ms);
        });
    }
}

#[test]
fn a_tunnel_replaces_a_link_that_is_held() {
    let mut net = TestNet::new(3, 1);
    let key = net.keys_of(1)[0];
    net.hold(Hold::Link(0, 1));
    assert!(!net.ask((0, 0), Request::get(key), 5_000).is_failed());
    net.run(5_000);
    let mut peers = net.core((0, 0)).unwrap().peers().states();
    assert!(peers.any(|(_, state)| state == PeerState::Relayed));
}
