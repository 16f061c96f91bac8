//! Switches rings of older formats to format 5, under load.

mod release;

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

/// Starts all hosts with this build of `chordite`.
fn start(program: &Path, ring: RingBuilder) -> Upgrade {
    let mut hosts = Upgrade(ring.plan());
    hosts.launch_all(program);
    hosts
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
        (0..self.plans.len()).for_each(|host| self.launch(host, program));
        self.wait_whole();
    }

    fn stop(&mut self, host: usize) {
        self.end([host], Signal::TERM);
    }

    /// Gives the stopped hosts of a ring without values the manifests of format 2 or 3.
    fn set_format(&self, format: u32) {
        for host in 0..3 {
            let (path, mut manifest) = self.manifest_json(host);
            manifest["format"] = format.into();
            let fields = manifest.as_object_mut().expect("an object");
            fields.remove("delta_level");
            if format == 2 {
                // Without a level, the node would refuse this manifest over a log of format 3.
                fields.insert("level".into(), "compatible".into());
                fields.remove("founder");
                fields.remove("virtual_nodes");
            }
            fs::write(path, manifest.to_string()).expect("the folder is ours");
        }
    }

    /// Replaces the lines of a host's file that set the keys of `lines`. A key alone removes its line.
    fn edit(&mut self, host: usize, lines: &[&str]) {
        let plan = &mut self.plans[host];
        for line in lines {
            let key = line.split(' ').next().unwrap_or_default();
            plan.settings.retain(|it| !it.starts_with(key));
            plan.settings
                .extend(line.contains('=').then(|| line.to_string()));
        }
        if plan.ini_path().exists() {
            fs::write(plan.ini_path(), plan.ini()).expect("the folder is ours");
        }
    }

    /// Starts clients that count through all hosts.
    fn count(&self, clients: usize) -> Clients {
        let client = |number: usize| {
            let plan = &self.plans[number % self.plans.len()];
            let mut client = resp::Client::new(plan.resp(), secs(20));
            move |key: &str| Outcome::of(client.ask(&[&["INCR", key]]))
        };
        Clients::start("count", (0..clients).map(client))
    }

    fn replace(&mut self, host: usize, program: &Path) {
        self.stop(host);
        self.launch(host, program);
        self.wait_whole();
    }

    /// Like `wait_in_sync`, also for a ring that lacks a host.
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

#[track_caller]
fn expect_served(clients: &Clients, event: &str) {
    let are_served = clients.wait_all_keys(secs(60));
    let tally = clients.take();
    assert!(tally.wrong.is_empty(), "{event}: {:?}", tally.wrong);
    assert!(are_served, "{event}: {:?}", tally.errors.last());
}

#[test]
#[ignore = "long: builds the release"]
fn a_ring_of_format_2_is_updated_taken_back_and_switched_over_under_load() {
    let Some(old) = released::chordite() else {
        return;
    };
    let new = binaries::chordite();
    let mut hosts = start(&old, RingBuilder::without_init(3));
    hosts.end(0..3, Signal::QUIT);
    hosts.set_format(2);
    hosts.launch_all(&old);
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
    // A new folder must not upgrade the ring.
    hosts.stop(1);
    fs::remove_dir_all(hosts.plans[1].dir.join("data")).expect("it is there");
    hosts.launch(1, &new);
    hosts.wait_whole();
    hosts.replace(2, &new);
    for program in [&old, &new] {
        (0..3).for_each(|host| hosts.replace(host, program));
    }
    assert_eq!(hosts.formats(), [2; 3]);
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
}

#[test]
#[ignore = "long: two starts of a ring, and a load"]
fn a_ring_of_format_3_gets_ranks_under_load() {
    upgrade_from_format_3(|hosts| {
        let said = hosts.upgrade(&[]);
        assert!(said.stdout.contains("writes format 5"), "{said:?}");
    });
}

/// The hosts are killed when the first one has stored the level, or when all have.
#[test]
#[ignore = "long: four rings"]
fn a_ring_of_format_3_gets_ranks_although_hosts_are_killed_meanwhile() {
    let steps: [(usize, &[usize]); 4] = [(1, &[0]), (1, &[0, 1, 2]), (3, &[1]), (3, &[0, 1, 2])];
    for (stored, victims) in steps {
        upgrade_from_format_3(|hosts| {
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

/// Fills a ring of format 3 with `minority = refuse`. Clients count while `switch` upgrades it.
fn upgrade_from_format_3(switch: impl FnOnce(&mut Upgrade)) {
    let new = binaries::chordite();
    // A ring that merges has no ranks in its logs.
    let mut hosts = start(&new, RingBuilder::without_init(3));
    hosts.end(0..3, Signal::QUIT);
    hosts.set_format(3);
    (0..3).for_each(|host| hosts.edit(host, &["minority = refuse", "bootstrap_expect = 3"]));
    hosts.launch_all(&new);
    let mut counts = Counts([(0, 0); 600]);
    counts.round(hosts.plans[0].resp()).expect("a round");
    let clients = hosts.count(6);
    assert_eq!(hosts.formats(), [3; 3]);

    switch(&mut hosts);
    assert_eq!(hosts.formats(), [5; 3]);
    // The first claims by rank show whether the upgrade has left the copies whole.
    hosts.end([1], Signal::KILL);
    hosts.launch(1, &new);
    hosts.wait_whole();
    expect_served(&clients, "after the upgrade");
    counts.round(hosts.plans[1].resp()).expect("a round");
}

#[test]
fn an_upgrade_waits_for_a_host_that_is_away() {
    let program = binaries::chordite();
    let mut hosts = start(&program, RingBuilder::without_init(3));
    assert_eq!(hosts.formats(), [5; 3], "a new ring starts upgraded");
    hosts.end(0..3, Signal::QUIT);
    hosts.set_format(2);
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
    hosts.set_format(2);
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
