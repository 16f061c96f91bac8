//! Upgrades a ring node by node under load, takes it back, and switches it to format 5.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, TryRecvError};
use std::{fs, thread};

use harness::builder::RingBuilder;
use harness::counting::{Clients, Outcome};
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::process::{Finished, Process};
use harness::{binaries, released, resp};
use redis::Commands as _;
use rustix::process::Signal;
use serde_json::Value;

use crate::redis::{connect, run};

/// Starts three hosts with this build of `chordite`.
fn start(program: &Path, ring: RingBuilder) -> Upgrade {
    let mut hosts = Upgrade(ring.plan());
    hosts.launch_all(program);
    hosts
}

/// The ring of `init` in the releases that know no leases.
fn released_ring() -> RingBuilder {
    RingBuilder::without_init(3).set(&["minority = refuse", "bootstrap_expect = 3"])
}

/// Hosts, with the steps of an upgrade.
struct Upgrade(Hosts);

impl Deref for Upgrade {
    type Target = Hosts;

    fn deref(&self) -> &Hosts {
        &self.0
    }
}

impl DerefMut for Upgrade {
    fn deref_mut(&mut self) -> &mut Hosts {
        &mut self.0
    }
}

impl Upgrade {
    fn launch_all(&mut self, program: &Path) {
        (0..3).for_each(|host| self.launch(host, program));
        self.wait_whole();
    }

    fn stop(&mut self, host: usize) {
        self.end([host], Signal::TERM);
    }

    /// Gives the stopped hosts the manifests of a ring that is not upgraded.
    fn set_format_2(&self) {
        for host in 0..3 {
            let (path, mut manifest) = self.manifest_json(host);
            manifest["format"] = 2.into();
            // Without a level, the node would refuse this manifest over a log of format 3.
            manifest["level"] = "compatible".into();
            for field in ["founder", "virtual_nodes", "delta_level"] {
                manifest.as_object_mut().expect("an object").remove(field);
            }
            fs::write(path, manifest.to_string()).expect("the folder is ours");
        }
    }

    fn replace(&mut self, host: usize, program: &Path) {
        self.stop(host);
        self.launch(host, program);
        self.wait_whole();
    }

    /// Like `wait_in_sync`, with only the pages that all releases have.
    fn wait_whole(&self) {
        let is_whole = |host: &usize| {
            let page = |path| self.page(*host, path).filter(|it| it.status == 200);
            let hosts = page("/ring").and_then(|ring| {
                let members = ring.json();
                let names = members.as_array()?.iter().map(|it| it["node"].as_str());
                Some(names.collect::<BTreeSet<_>>().len())
            });
            hosts == Some(self.running.len()) && page("/readyz?level").is_some()
        };
        let whole = deadline::slowly(secs(90), || self.running.keys().all(is_whole).then_some(()));
        whole.expect("one ring with all copies");
    }

    fn upgrade(&self, more: &[&str]) -> Finished {
        self.attempt(0, &[&["upgrade"], more].concat())
    }

    fn assert_refused(&self, host: usize, why: &str) {
        let said = self.upgrade(&[]);
        let why = format!("{} {why}", self.plans[host].name());
        assert!(
            said.code == Some(1) && said.stderr.contains(&why),
            "{said:?}"
        );
        assert_eq!(self.formats(), [2; 3]);
    }

    fn manifest_json(&self, host: usize) -> (PathBuf, Value) {
        let path = self.plans[host].dir.join("data/manifest.json");
        let manifest = serde_json::from_slice(&fs::read(&path).expect("a manifest")).expect("JSON");
        (path, manifest)
    }

    fn formats(&self) -> [u64; 3] {
        [0, 1, 2].map(|host| {
            self.manifest_json(host).1["format"]
                .as_u64()
                .expect("a number")
        })
    }

    fn run(&self, host: usize, line: &str) -> String {
        run(&mut connect(self.plans[host].resp()), line)
    }
}

/// For each key, the last count that was acknowledged and the last one that was sent.
struct Counts([(u64, u64); 600]);

impl Counts {
    /// Half of the names are long.
    fn name(key: usize) -> String {
        format!("{key:x<0$}", key % 64)
    }

    /// Reads each key, checks it and writes the next count. An error ends the round.
    fn round(&mut self, address: SocketAddr) -> redis::RedisResult<()> {
        let mut client = redis::Client::open(format!("redis://{address}/"))?.get_connection()?;
        client.set_read_timeout(Some(secs(20)))?;
        for (key, (acknowledged, sent)) in self.0.iter_mut().enumerate() {
            let found = client.get::<_, Option<u64>>(Self::name(key))?.unwrap_or(0);
            assert!(
                (*acknowledged..=*sent).contains(&found),
                "key {key} has {found}, not {acknowledged} to {sent}"
            );
            *sent += 1;
            let () = client.set(Self::name(key), *sent)?;
            *acknowledged = *sent;
        }
        Ok(())
    }
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_released_ring_is_upgraded_taken_back_and_switched_over_under_load() {
    let Some(old) = released::chordite("b630adb") else {
        return;
    };
    let new = binaries::chordite();
    let mut hosts = start(&old, RingBuilder::without_init(3));
    let addresses = [0, 1, 2].map(|host| hosts.plans[host].resp());
    let mut counts = Counts([(0, 0); 600]);
    counts.round(addresses[0]).expect("a round");
    assert_eq!(hosts.run(0, &format!("SET {LONG} early")), "OK");
    let (running, ended) = mpsc::channel::<()>();
    let load = thread::spawn(move || {
        let turns = addresses.into_iter().cycle();
        let turns = turns.take_while(|_| ended.try_recv() == Err(TryRecvError::Empty));
        let rounds = turns
            .filter(|address| counts.round(*address).is_ok())
            .count();
        (counts, rounds)
    });

    hosts.replace(0, &new);
    hosts.assert_refused(1, "runs an older version");
    assert!(hosts.run(0, "KEYS *").contains("runs an older version"));
    // A new folder must not upgrade the ring, or close the way back.
    hosts.stop(1);
    fs::remove_dir_all(hosts.plans[1].dir.join("data")).expect("it is there");
    hosts.launch(1, &new);
    hosts.wait_whole();
    hosts.replace(2, &new);
    for program in [&old, &new] {
        (0..3).for_each(|host| hosts.replace(host, program));
    }
    let said = hosts.upgrade(&[]);
    assert_eq!((said.code, hosts.formats()), (Some(0), [5; 3]), "{said:?}");
    hosts.replace(1, &new);

    drop(running);
    let (mut counts, rounds) = load.join().expect("no wrong answer");
    assert!(rounds > 0);
    for address in addresses {
        counts.round(address).expect("a round");
    }
    let listed: Vec<String> = connect(addresses[1]).keys("*").expect("a list");
    assert_eq!(listed.len(), 600);
    assert_eq!(hosts.run(2, &format!("GET {LONG}")), "'early'");

    hosts.stop(2);
    hosts.launch(2, &old);
    assert_eq!(
        hosts
            .running
            .remove(&2)
            .expect("it ran")
            .process
            .wait(secs(20))
            .code,
        Some(3)
    );
    fs::remove_dir_all(hosts.plans[2].dir.join("data")).expect("it is there");
    hosts.launch(2, &old);
    hosts.running[&2].wait_log(&["upgraded to format 5"]);
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_of_e2d31c5_is_upgraded_node_by_node_with_exact_counts() {
    update_node_by_node("e2d31c5", released_ring());
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_of_98e18177_is_updated_node_by_node_with_exact_counts() {
    update_node_by_node("98e18177", released_ring());
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_of_a7ab8ed8_is_updated_node_by_node_with_exact_counts() {
    update_node_by_node("a7ab8ed8", RingBuilder::new(3));
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_of_2bee55f5_is_updated_node_by_node_with_exact_counts() {
    update_node_by_node("2bee55f5", RingBuilder::new(3));
}

/// Each mix of the two programs also gets a kill, after which they have to agree on new owners. In the
/// end, all hosts go back to the release.
fn update_node_by_node(release: &str, ring: RingBuilder) {
    let Some(old) = released::chordite(release) else {
        return;
    };
    let new = binaries::chordite();
    let mut hosts = start(&old, ring);
    let client = |number: usize| {
        let mut client = resp::Client::new(hosts.plans[number % 3].resp(), secs(20));
        move |key: &str| Outcome::of(client.ask(&[&["INCR", key]]))
    };
    let clients = Clients::start("count", (0..12).map(client));
    let expect_served = |event: &str| {
        let are_served = clients.wait_all_keys(secs(60));
        let tally = clients.take();
        assert!(tally.wrong.is_empty(), "{event}: {:?}", tally.wrong);
        assert!(are_served, "{event}: {:?}", tally.errors.last());
    };
    expect_served("at rest");
    for host in 0..3 {
        hosts.replace(host, &new);
        expect_served(&format!("host {host} is upgraded"));
        for (victim, program) in [(0, &new), (2, if host == 2 { &new } else { &old })] {
            hosts.end([victim], Signal::KILL);
            hosts.wait_whole();
            hosts.launch(victim, program);
            hosts.wait_whole();
            expect_served(&format!("host {victim} was killed after upgrade {host}"));
        }
    }
    for host in 0..3 {
        hosts.replace(host, &old);
        expect_served(&format!("host {host} has gone back"));
    }
}

#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_of_e2d31c5_gets_format_4_under_load_and_then_refuses_that_release() {
    let Some(old) = released::chordite("e2d31c5") else {
        return;
    };
    let mut hosts = upgrade_to_format_4(&old, |hosts| {
        let said = hosts.upgrade(&[]);
        assert!(said.stdout.contains("writes format 5"), "{said:?}");
    });
    hosts.stop(2);
    hosts.launch(2, &old);
    let process = hosts.running.remove(&2).expect("it ran").process;
    assert_eq!(process.wait(secs(20)).code, Some(3));
    fs::remove_dir_all(hosts.plans[2].dir.join("data")).expect("it is there");
    hosts.launch(2, &old);
    let node = &hosts.running[&2];
    node.wait_log(&["upgraded to format 4", "install the new one"]);
}

/// The hosts are killed when the first one has stored the level, or when all have.
#[test]
#[ignore = "long: builds an earlier release"]
fn a_ring_of_e2d31c5_gets_format_4_although_hosts_are_killed_meanwhile() {
    let Some(old) = released::chordite("e2d31c5") else {
        return;
    };
    let steps: [(usize, &[usize]); 4] = [(1, &[0]), (1, &[0, 1, 2]), (3, &[1]), (3, &[0, 1, 2])];
    for (stored, victims) in steps {
        upgrade_to_format_4(&old, |hosts| {
            let (new, admin) = (binaries::chordite(), hosts.plans[0].admin().to_string());
            let _command = Process::start(&new, &["upgrade", "-a", &admin]);
            deadline::until("hosts have stored the level", secs(30), || {
                let upgraded = hosts.formats().into_iter().filter(|it| *it >= 4);
                (upgraded.count() >= stored).then_some(())
            });
            hosts.end(victims.iter().copied(), Signal::KILL);
            victims.iter().for_each(|host| hosts.launch(*host, &new));
            hosts.wait_whole();
            let said = hosts.upgrade(&[]);
            assert_eq!(said.code, Some(0), "{said:?}");
        });
    }
}

/// Fills a ring of the program `old`, and replaces that host by host. Clients count meanwhile, and
/// while `switch` upgrades the ring.
fn upgrade_to_format_4(old: &Path, switch: impl FnOnce(&mut Upgrade)) -> Upgrade {
    let new = binaries::chordite();
    let mut hosts = start(old, released_ring());
    let mut counts = Counts([(0, 0); 600]);
    counts.round(hosts.plans[0].resp()).expect("a round");
    let client = |number: usize| {
        let mut client = resp::Client::new(hosts.plans[number % 3].resp(), secs(20));
        move |key: &str| Outcome::of(client.ask(&[&["INCR", key]]))
    };
    let clients = Clients::start("count", (0..6).map(client));
    hosts.replace(0, &new);
    let said = hosts.upgrade(&[]);
    assert!(said.stderr.contains("runs an older version"), "{said:?}");
    (1..3).for_each(|host| hosts.replace(host, &new));
    assert_eq!(hosts.formats(), [3; 3]);

    switch(&mut hosts);
    assert_eq!(hosts.formats(), [5; 3]);
    let before = clients.take();
    // The first claims by rank show whether the upgrade has left the copies whole.
    hosts.end([1], Signal::KILL);
    hosts.launch(1, &new);
    hosts.wait_whole();
    let are_served = clients.wait_all_keys(secs(60));
    let after = clients.take();
    assert!(are_served, "{:?}", after.errors.last());
    for wrong in [before.wrong, after.wrong] {
        assert!(wrong.is_empty(), "{wrong:?}");
    }
    counts.round(hosts.plans[1].resp()).expect("a round");
    hosts
}

#[test]
fn an_upgrade_waits_for_a_host_that_is_away() {
    let program = binaries::chordite();
    let mut hosts = start(&program, RingBuilder::without_init(3));
    assert_eq!(hosts.formats(), [5; 3], "a new ring starts upgraded");
    hosts.end(0..3, Signal::QUIT);
    hosts.set_format_2();
    hosts.launch_all(&program);
    let write = format!("SET {LONG} 1");
    assert_eq!(
        [&write, "KEYS *", "DBSIZE"].map(|line| hosts.run(1, line)),
        ["OK", "[]", "1"]
    );

    hosts.stop(2);
    hosts.wait_whole();
    hosts.assert_refused(2, "is away");
    let said = hosts.upgrade(&["--without", hosts.plans[2].name().as_str()]);
    assert_eq!(
        (said.code, hosts.formats()),
        (Some(0), [5, 5, 2]),
        "{said:?}"
    );
    assert_eq!(hosts.run(1, &write), "OK");
    hosts.launch(2, &program);
    hosts.wait_whole();
    assert_eq!(hosts.formats(), [5; 3]);
    assert_eq!(hosts.run(2, "KEYS *"), format!("['{LONG}']"));
}

#[test]
fn hosts_that_have_lost_their_data_do_not_upgrade_their_ring() {
    let program = binaries::chordite();
    let mut hosts = start(&program, RingBuilder::without_init(3));
    (0..3).for_each(|host| hosts.stop(host));
    hosts.set_format_2();
    for host in [0, 1] {
        fs::remove_dir_all(hosts.plans[host].dir.join("data")).expect("it is there");
        hosts.launch(host, &program);
    }
    hosts.wait_whole();
    hosts.launch(2, &program);
    hosts.wait_whole();
    assert_eq!(hosts.run(0, &format!("SET {LONG} 1")), "OK");
    assert_eq!(
        (hosts.run(0, "KEYS *").as_str(), hosts.formats()[2]),
        ("[]", 2)
    );
}

const LONG: &str = "a-name-that-is-longer-than-32-bytes";
