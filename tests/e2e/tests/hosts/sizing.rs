//! The defaults fit a container, and the manual's formula for memory holds.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use files::config::sizing::{Choices, HUGE_PAGES_BYTES, Host, Sizes};
use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::resp::{Client, Pipeline, Reply};
use harness::serve::{self, Plan};
use harness::test_slots::Permit;
use harness::{binaries, endpoint, namespace, skip, usage, workdir};

use super::memory::LIMITED;

#[test]
fn a_node_under_a_small_limit_has_no_huge_pages_and_warns_of_settings_that_exceed_it() {
    if !can_limit() {
        return;
    }
    let _permit = Permit::take(1);
    for (limit_mib, memory_max, is_short) in [(256, 102, false), (4_096, 4_096, true)] {
        let plan = Plan::local("limited").set(&format!("memory_max = {memory_max}MiB"));
        plan.write(&Authority::create("limited"));
        let mut node = plan.start_build(&program(Some(limit_mib)));
        node.wait_ready();
        assert_eq!(node.log().contains("the cgroup allows"), is_short);
        let status = fs::read_to_string(format!("/proc/{}/status", node.process.pid()));
        assert!(status.expect("the node runs").contains("THP_enabled:\t0"));
    }
}

#[test]
#[ignore = "long: fills three hosts four times"]
fn the_defaults_for_64_cores_keep_a_full_node_within_its_limit() {
    for limit_mib in [256, 1_024].into_iter().filter(|_| can_limit()) {
        let host = Host {
            cores: 64,
            memory_limit: Some(limit_mib << 20),
            ..Host::of_process()
        };
        let choices = Choices {
            value_max: VALUE_MIB_MAX << 20,
            ..Choices::default()
        };
        let sizes = host.sizes(&choices, || None);
        for value_bytes in [sizes.memory_max as usize / 100_000, LONG_VALUE_BYTES] {
            let peak = peak_bytes(sizes, Some(limit_mib), value_bytes);
            assert!(peak < limit_mib << 20, "{} MiB", peak >> 20);
        }
    }
}

#[test]
#[ignore = "long: fills three hosts eight times"]
fn the_formula_for_memory_holds_with_1_16_and_64_threads() {
    if !can_limit() {
        return;
    }
    // The formula has the least margin with the smallest default for these shards.
    for (threads, shards, memory_mib) in [(1, 1, 102), (16, 16, 144), (64, 64, 576), (64, 8, 102)] {
        let sizes = Sizes {
            threads,
            shards,
            memory_max: memory_mib << 20,
            buffers_max: 32 << 20,
        };
        let formula = sizes.resident_bytes();
        // Only the node without a limit has huge pages.
        for (limit_mib, bound) in [
            (Some(formula.div_ceil(1 << 20)), formula),
            (None, formula + HUGE_PAGES_BYTES),
        ] {
            let peak = peak_bytes(sizes, limit_mib, LONG_VALUE_BYTES);
            assert!(peak <= bound, "{} MiB", peak >> 20);
        }
    }
}

/// The highest resident memory of one of three hosts: with a full store and full buffers, through a
/// restart, and through a resharding.
fn peak_bytes(sizes: Sizes, limit_mib: Option<u64>, value_bytes: usize) -> u64 {
    let settings = [
        format!("memory_max = {}", sizes.memory_max),
        format!("buffers_max = {}", sizes.buffers_max),
        format!("value_max = {VALUE_MIB_MAX}MiB"),
        format!("segment_bytes = {}MiB", VALUE_MIB_MAX + 1),
    ];
    let settings = settings.each_ref().map(String::as_str);
    let mut hosts = RingBuilder::new(3)
        .set(&endpoint::tls_settings())
        .set(&settings)
        .alone()
        .plan();
    let program = program(limit_mib);
    let start = |hosts: &mut Hosts, shards: u8| {
        let settings = &mut hosts.plans[0].settings;
        serve::replace(settings, &format!("shards = {shards}"));
        serve::replace(settings, &format!("threads = {}", sizes.threads));
        if sizes.threads > sizes.shards {
            // Each spare thread starts, and has its part of the load.
            serve::replace(settings, "balancing = rotate");
        }
        // This lets `launch` write the file again.
        let _ = fs::remove_file(hosts.plans[0].ini_path());
        hosts.launch(0, &program);
        hosts.wait_in_sync();
    };
    let peak = |hosts: &Hosts| usage::peak_bytes(hosts.running[&0].process.pid()).expect("it runs");
    hosts.start(1..3);
    start(&mut hosts, sizes.shards);
    let empty = peak(&hosts);
    write_until_refused(&hosts, sizes, value_bytes);
    fill_buffers(&hosts, sizes, value_bytes);
    let full = peak(&hosts);
    let [restart, resharding] = [sizes.shards, (sizes.shards / 2).max(2)].map(|shards| {
        hosts.kill([0]);
        start(&mut hosts, shards);
        peak(&hosts)
    });
    let peaks = [empty, full, restart, resharding, sizes.resident_bytes()].map(|it| it >> 20);
    println!(
        "{sizes:?}, limit {limit_mib:?}, values of {value_bytes} bytes:\n  {peaks:?} MiB when empty, full, restarted, resharded, and by the formula"
    );
    full.max(restart).max(resharding)
}

/// Writes through several connections until nearly all writes are refused, and each thread has served some.
fn write_until_refused(hosts: &Hosts, sizes: Sizes, value_bytes: usize) {
    let (value, depth) = ("x".repeat(value_bytes), (500_000 / value_bytes).min(32));
    let mut clients = [(); 32].map(|()| Client::at(hosts.endpoint(0), secs(60)));
    let mut keys = (0..1_000_000).map(|it: u32| it.to_string());
    let mut refused = 0;
    let running = || {
        let page = hosts.page(0, "/metrics").expect("the node answers").body;
        http_client::metrics::values(&page, "chordite_thread_connections").count()
    };
    while refused < clients.len() * depth * 9 / 10 || running() < usize::from(sizes.threads) {
        for client in &mut clients {
            let mut sets = Pipeline::default();
            for _ in 0..depth {
                sets.add(&["SET", &keys.next().expect("the ring fills"), &value], "");
            }
            client.send(&sets.commands).expect("the node reads");
        }
        refused = 0;
        for client in &mut clients {
            let replies = (0..depth).map(|_| client.receive().expect("a reply"));
            let is_refusal = |it: &Reply| matches!(it, Reply::Error(why) if why.starts_with("OOM"));
            refused += replies.filter(is_refusal).count();
        }
    }
    let status = hosts.page(0, "/status").expect("a status").json();
    let used = status["memory"]["store_bytes"].as_u64().expect("a number");
    assert!(used > sizes.memory_max / 10 * 9, "{used} bytes are used");
}

/// Asks for more values than the buffers and the sockets hold, and reads none.
fn fill_buffers(hosts: &Hosts, sizes: Sizes, value_bytes: usize) {
    let mut gets = Pipeline::default();
    for key in 0..sizes.buffers_max as usize / 2 / value_bytes {
        gets.add(&["GET", &key.to_string()], "");
    }
    let _readers = [(); 16].map(|()| {
        let mut reader = Client::at(hosts.endpoint(0), secs(60));
        // The node may close a connection for which it has no room.
        let _ = reader.send(&gets.commands);
        reader
    });
    deadline::until("the buffers are full", secs(60), || {
        hosts.running[&0]
            .log()
            .contains("buffers_max has no room")
            .then_some(())
    });
}

/// A program that runs `chordite` with the files of a cgroup that has this limit.
fn program(limit_mib: Option<u64>) -> PathBuf {
    let (chordite, Some(limit_mib)) = (binaries::chordite(), limit_mib) else {
        return binaries::chordite();
    };
    let path = workdir::create("limited").join("chordite");
    let script = format!(
        "#!/bin/sh\nLIMIT_BYTES={} exec unshare -m sh -ec '{LIMITED}' memory.max '{}' \"$@\"\n",
        limit_mib << 20,
        chordite.display()
    );
    fs::write(&path, script).expect("the folder is ours");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a mode");
    path
}

fn can_limit() -> bool {
    namespace::are_available() && skip::find("unshare").is_some()
}

/// That of `chordite init`.
const VALUE_MIB_MAX: u32 = 8;
/// Long values leave the allocator more freed memory than short ones.
const LONG_VALUE_BYTES: usize = 100_000;
