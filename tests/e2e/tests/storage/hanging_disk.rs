//! A host whose disk hangs steps aside, and comes back.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::disk_ring::DiskRing;
use harness::hosts::Hosts;
use harness::mounts::Disk;
use harness::resp::{Client, Pipeline, Reply};
use proto::key::Key;

#[test]
fn all_hosts_serve_all_keys_while_a_disk_hangs_and_operators_see_it() {
    let Some(ring) = DiskRing::plan(RingBuilder::new(3)) else {
        return;
    };
    let log = ring.disks[HUNG].path().join("log");
    symlink(&log, ring.hosts.plans[HUNG].dir.join("log.txt")).unwrap();
    let ring = ring.start();
    let hosts = &ring.hosts;
    outlast_hang(&ring, || {
        // Whether the log file can be opened depends on the kernel. The admin thread must not wait.
        let reloaded = hosts.attempt(HUNG, &["reload"]);
        assert!(
            reloaded.code == Some(0) || reloaded.stderr.contains("the disk does not answer"),
            "{reloaded:?}"
        );
        hosts.wait_page(HUNG, "/readyz?verbose", 503, "the disk hangs");
        hosts.wait_page(HUNG, "/readyz?serving", 200, "");
        hosts.wait_page(0, "/readyz?to-stop", 503, "disk-hangs");
        assert!(hosts.metric(HUNG, "chordite_wal_hung") > 0);
        assert!(hosts.metric(HUNG, "chordite_wal_oldest_job_seconds") >= 3);
        let warning = format!("the disk of {} hangs", hosts.plans[HUNG].at(1));
        for host in [0, HUNG] {
            let shown = hosts.command(host, &["ring"]);
            assert!(
                shown.contains(&warning) && !shown.contains("no room"),
                "{shown}"
            );
        }
    });
    for line in [
        "has waited for over a second",
        "hangs: check",
        "works again",
    ] {
        let has_line = || fs::read_to_string(&log).ok().filter(|it| it.contains(line));
        deadline::until(line, secs(30), has_line);
    }
}

#[test]
#[ignore = "long: a hang for each way to write and to replicate"]
fn a_host_steps_aside_with_any_settings() {
    let rings: [(_, &[_]); _] = [
        (3, &["fsync = interval"]),
        (3, &["fsync = never"]),
        (3, &["io_driver = epoll"]),
        (3, &["minority = serve"]),
        (2, &["minority = serve"]),
        (5, &[]),
    ];
    for (hosts, settings) in rings {
        println!("{hosts} hosts with {settings:?}");
        if let Some(ring) = DiskRing::plan(RingBuilder::new(hosts).set(settings)) {
            outlast_hang(&ring.start(), || {});
        }
    }
}

#[test]
#[ignore = "long: waits for a hang"]
fn one_write_makes_all_shards_of_an_idle_host_step_aside() {
    with_ring(&["shards = 4"], |ring| {
        let _frozen = ring.disks[HUNG].freeze();
        write_once(&ring.hosts);
        wait_aside(&ring.hosts);
        expect_served(&ring.hosts);
    });
}

/// The shards blocked in `io_uring_enter`, so that the clients of their host got no answers.
#[test]
#[ignore = "long: waits for a commit of the journal"]
fn a_host_still_answers_when_its_device_has_died_under_an_idle_file_system() {
    let Some(mut ring) = DiskRing::plan(RingBuilder::new(3)) else {
        return;
    };
    let inner = Disk::create(&ring.disks[HUNG].path().join("image"), 256 << 20);
    symlink(inner.path(), ring.disks[HUNG].path().join("data")).unwrap();
    // The device has to be unmounted last.
    let device = std::mem::replace(&mut ring.disks[HUNG], inner);
    ring.disks.push(device);
    let ring = ring.start();
    expect_served(&ring.hosts);
    deadline::pass(millis(200));
    let _frozen = ring.disks[3].freeze();
    deadline::pass(secs(6));
    write_once(&ring.hosts);
    wait_aside(&ring.hosts);
    expect_served(&ring.hosts);
}

#[test]
#[ignore = "long: waits for two hangs"]
fn without_a_healthy_majority_no_slot_moves_and_all_resumes() {
    with_ring(&[], |ring| {
        let hosts = &ring.hosts;
        for count in [3, 2] {
            let served = || Vec::from_iter((0..count).map(|it| slots_served(hosts, it)));
            let before = served();
            // The disks freeze one by one. A host that commits a write in between is healthy without
            // a majority, and stops serving like the third host of the second round.
            let frozen = Vec::from_iter(ring.disks[..count].iter().map(Disk::freeze));
            ring.count_during(|| {
                for host in 0..count {
                    hosts.wait_page(host, "/readyz?verbose", 503, "the disk hangs");
                }
                deadline::pass(secs(8));
                assert_eq!(served(), before, "{count} disks hang");
                drop(frozen);
                hosts.wait_in_sync();
            });
            expect_served(hosts);
        }
    });
}

#[test]
#[ignore = "long: waits for a hang"]
fn a_ring_of_two_waits_for_its_disk_and_resumes() {
    let Some(ring) = DiskRing::plan(RingBuilder::new(2)) else {
        return;
    };
    let ring = ring.start();
    let hosts = &ring.hosts;
    ring.count_during(|| {
        let frozen = ring.disks[HUNG].freeze();
        hosts.wait_page(HUNG, "/readyz?verbose", 503, "the disk hangs");
        let reply = write_once(hosts);
        assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
        drop(frozen);
        hosts.wait_in_sync();
    });
    expect_served(hosts);
}

/// Regression: while the second host refused records, the slots that the first one had refused tried again
/// at 32 a second, and had no majority until then.
#[test]
#[ignore = "long: waits for four hangs"]
fn a_majority_serves_all_slots_soon_after_one_of_two_hangs_has_ended() {
    for ending in [0, 1] {
        with_ring(&[], |ring| {
            let hosts = &ring.hosts;
            ring.count_during(|| {
                let mut frozen = vec![ring.disks[HUNG].freeze()];
                wait_aside(hosts);
                // The host refuses only the slots that get a write.
                wait_writable(hosts, secs(60));
                frozen.push(ring.disks[2].freeze());
                hosts.wait_page(2, "/readyz?verbose", 503, "the disk hangs");
                drop(frozen.remove(ending));
                // The slow retries took minutes. The simulator bounds the time more closely.
                wait_writable(hosts, secs(20));
                expect_served(hosts);
                drop(frozen);
                hosts.wait_in_sync();
            });
        });
    }
}

#[test]
#[ignore = "long: many short stalls"]
fn a_slow_disk_moves_no_slot() {
    with_ring(&[], |ring| {
        let before = slots_served(&ring.hosts, HUNG);
        let trouble = ring.count_during(|| {
            for _ in 0..8 {
                let frozen = ring.disks[HUNG].freeze();
                deadline::pass(millis(1_500));
                drop(frozen);
                assert_eq!(slots_served(&ring.hosts, HUNG), before);
                assert_eq!(ring.hosts.metric(HUNG, "chordite_wal_hung"), 0);
            }
        });
        assert_eq!(trouble.errors.first(), None);
    });
}

fn with_ring(settings: &[&str], test: impl FnOnce(&DiskRing)) {
    if let Some(ring) = DiskRing::plan(RingBuilder::new(3).set(settings)) {
        test(&ring.start());
    }
}

/// Freezes one disk under load, and thaws it again. `look` runs while its host is aside.
fn outlast_hang(ring: &DiskRing, look: impl FnOnce()) {
    let hosts = &ring.hosts;
    let before = slots_served(hosts, HUNG);
    ring.count_during(|| {
        expect_served(hosts);
        let frozen = ring.disks[HUNG].freeze();
        wait_aside(hosts);
        expect_served(hosts);
        look();
        drop(frozen);
        hosts.wait_in_sync();
    });
    assert_eq!(slots_served(hosts, HUNG), before);
    expect_served(hosts);
}

fn wait_aside(hosts: &Hosts) {
    let aside = deadline::slowly(secs(60), || {
        let others = hosts.running.keys().filter(|it| **it != HUNG);
        let served: u64 = others.map(|it| slots_served(hosts, *it)).sum();
        (served == 16_384).then_some(())
    });
    aside.expect("the other hosts serve all slots");
}

/// Waits until each slot has taken a write.
fn wait_writable(hosts: &Hosts, within: Duration) {
    let mut keys = BTreeMap::new();
    for key in (0..).map(|number: u32| number.to_string()) {
        keys.insert(Key::from_name(&key).slot(), key);
        if keys.len() == 16_384 {
            break;
        }
    }
    let mut left = Vec::from_iter(keys.into_values());
    let (mut client, since) = (Client::dial(hosts.resp(0)), Instant::now());
    deadline::until("all slots take writes", within, || {
        let mut batch = left.split_off(left.len().saturating_sub(1_000));
        let commands = Vec::from_iter(batch.iter().map(|key| format!("SET {key} 1\r\n")));
        client.send(commands.concat().as_bytes()).unwrap();
        batch.retain(|_| client.receive().unwrap() != Reply::Text("OK".into()));
        left.splice(..0, batch);
        left.is_empty().then_some(())
    });
    println!("all slots have taken a write after {:?}", since.elapsed());
}

/// Writes and reads keys of all hosts through each of them.
fn expect_served(hosts: &Hosts) {
    for host in hosts.running.keys() {
        let mut pipeline = Pipeline::default();
        for key in (0..60).map(|it| format!("key {it}")) {
            pipeline.add(&["SET", &key, &host.to_string()], "+OK\r\n");
            pipeline.add(&["GET", &key], &format!("$1\r\n{host}\r\n"));
        }
        Client::dial(hosts.resp(*host)).check(&pipeline);
    }
}

/// The outcome is unknown if the host with the hanging disk owns the key.
fn write_once(hosts: &Hosts) -> Reply {
    Client::dial(hosts.resp(0))
        .ask(&[&["SET", "first", "1"]])
        .unwrap()
}

fn slots_served(hosts: &Hosts, host: usize) -> u64 {
    hosts.metric(host, "chordite_slots_served")
}

const HUNG: usize = 1;
