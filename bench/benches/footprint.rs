//! Bounds the resident memory of a host in a ring of `chordite init`: for idle TLS connections, and as a full
//! cache that is backed up, restarted, resharded and repaired. Further arguments select the lines that contain
//! them. With `-- --test` the sizes are small, and nothing is judged.

use std::{env, fs};

use files::config::memory::resident_of_shards;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::resp::{Client, OK, Pipeline};
use harness::{endpoint, usage};

fn main() {
    let (flags, names): (Vec<_>, Vec<_>) = env::args().skip(1).partition(|it| it.starts_with("--"));
    let is_full = flags == ["--bench"];
    let is_wanted = |name: &str| names.is_empty() || names.iter().any(|it| name.contains(it));
    let mut holds = !is_wanted("idle") || idle_connections(if is_full { 4_000 } else { 10 });
    // The first size is the default under a limit of 256 MiB.
    for (shards, memory_mib, value_bytes) in [
        (4, 102, 1_000),
        (1, 102, 1_000),
        (16, 102, 1_000),
        (2, 102, 1_000_000),
        (4, 1_020, 10_000),
    ] {
        let name = format!("{shards} shards, {memory_mib} MiB, values of {value_bytes} bytes");
        if is_wanted(&name) {
            let values = if is_full {
                3 * (memory_mib << 20) / value_bytes as u64
            } else {
                10
            };
            holds &= full_cache(&name, shards, memory_mib, (values, value_bytes));
        }
    }
    // With the longer lifetime, most values are evicted before they expire.
    for lifetime_s in [1, 20].into_iter().filter(|_| is_wanted("expired")) {
        holds &= expired_cache(if is_full { 60_000 } else { 10 }, lifetime_s);
    }
    assert!(holds || !is_full, "a bound is missed");
}

fn idle_connections(count: u64) -> bool {
    let hosts = ring().start();
    let resident = || usage::resident_bytes(pid(&hosts)).expect("it runs");
    let (before, mut set) = (resident(), Pipeline::default());
    set.add(&["SET", "pooled", &"x".repeat(100_000)], OK);
    let mut pool = Vec::from_iter((0..count).map(|_| Client::at(hosts.endpoint(0), secs(60))));
    pool.iter_mut().for_each(|it| it.check(&set));
    deadline::pass(secs(5));
    let each = resident().saturating_sub(before) / count;
    println!("footprint/idle: {each} bytes for each of {count} connections");
    pool.iter_mut().all(|it| it.ask(&[&["PING"]]).is_ok()) && each <= 32 << 10
}

fn full_cache(name: &str, shards: u8, memory_mib: u64, values: (u64, usize)) -> bool {
    let mut hosts = filled(shards, memory_mib, values, "9999");
    let running = peak_mib(&hosts);
    let file = hosts.plans[0].dir.join("backup").display().to_string();
    hosts.command(0, &["backup", &file]);
    let backup = peak_mib(&hosts);
    let restart = peak_after(&mut hosts, |_| {});
    let repair = peak_after(&mut hosts, |it| {
        fs::remove_dir_all(it.data(0)).expect("the folder is ours");
    });
    let resharding = peak_after(&mut hosts, |it| {
        set_shards(it, if shards == 1 { 2 } else { shards / 2 });
    });
    let formula = resident_of_shards(memory_mib << 20, 32 << 20, shards) >> 20;
    println!(
        "footprint/{name}: peaks of {running} MiB running, {backup} in a backup, {restart} in a restart, {repair} in a repair, {resharding} in resharding; the formula gives {formula}"
    );
    restart * 100 <= running * 115 && backup.max(restart).max(repair).max(resharding) <= formula
}

/// A recovery keeps expired values for a while, because a later delta may prolong them.
fn expired_cache(values: u64, lifetime_s: u64) -> bool {
    let mut hosts = filled(4, 102, (values, 5_000), &lifetime_s.to_string());
    let running = peak_mib(&hosts);
    let restart = peak_after(&mut hosts, |_| deadline::pass(secs(lifetime_s)));
    println!(
        "footprint/expired: peaks of {running} MiB running, {restart} in a restart after lifetimes of {lifetime_s} s"
    );
    restart * 100 <= running * 115
}

fn filled(
    shards: u8,
    memory_mib: u64,
    (values, value_bytes): (u64, usize),
    lifetime_s: &str,
) -> Hosts {
    let memory = format!("memory_max = {memory_mib}MiB");
    let mut hosts = ring()
        .set(&[&memory, "buffers_max = 32MiB", "eviction = allkeys-lru"])
        .plan();
    set_shards(&mut hosts, shards);
    hosts.start(0..3);
    hosts.wait_in_sync();
    let (mut client, value) = (
        Client::at(hosts.endpoint(0), secs(60)),
        "x".repeat(value_bytes),
    );
    for keys in Vec::from_iter(0..values).chunks(1_000_000 / value_bytes) {
        let mut sets = Pipeline::default();
        for key in keys {
            sets.add(&["SET", &key.to_string(), &value, "EX", lifetime_s], OK);
        }
        client.check(&sets);
    }
    hosts
}

fn ring() -> RingBuilder {
    RingBuilder::new(3)
        .set(&endpoint::tls_settings())
        .set(&["segment_bytes = 32MiB"])
}

fn set_shards(hosts: &mut Hosts, shards: u8) {
    let settings = &mut hosts.plans[0].settings;
    settings.retain(|it| !it.starts_with("shards"));
    settings.push(format!("shards = {shards}"));
}

/// Kills the first host, and starts it again after a `change`.
fn peak_after(hosts: &mut Hosts, change: impl FnOnce(&mut Hosts)) -> u64 {
    hosts.kill([0]);
    change(hosts);
    hosts.start([0]);
    hosts.wait_in_sync();
    peak_mib(hosts)
}

fn peak_mib(hosts: &Hosts) -> u64 {
    usage::peak_bytes(pid(hosts)).expect("it runs") >> 20
}

fn pid(hosts: &Hosts) -> u32 {
    hosts.running[&0].process.pid()
}
