//! Data folders that earlier releases wrote open whole. `fixtures/write` has their history.

mod tools;

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, io};

use data::manifest::Manifest;
use data::rewrite::generation::Generation;
use data::rewrite::watch::{Progress, Watch};
use data::rewrite::{Layout, RewriteError, reading, reshard};
use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::namespace::{self, Switch};
use harness::process::{Finished, Process};
use harness::serve::{Plan, Serve};
use harness::test_slots::Permit;
use harness::{binaries, http, skip};
use proto::key::Key;
use proto::peer::{NodeName, Peer};
use proto::time::Now;
use rustix::process::Signal;
use storage::store::record::Record;
use storage::wal::entry::Entry;
use storage::wal::recovery::RecoveryConfig;

use crate::redis::{connect, run};

#[test]
fn folders_of_both_formats_open_whole() {
    for (fixture, key_of) in [
        ("format-1", Key::from_text as KeyOf),
        ("format-2", |name| Key::from_name(name)),
    ] {
        for shards in [3, 2] {
            let Some(plan) = lone(fixture, shards) else {
                return;
            };
            // The second start follows a kill.
            for _ in 0..2 {
                let node = plan.start_ready();
                assert_whole(&plan, key_of);
                node.end(Signal::KILL);
            }
            let manifest = manifest(&data(&plan));
            let is_rewritten = fixture == "format-1" || shards != 3;
            assert_eq!(
                (manifest.format, manifest.generation),
                (2, u64::from(is_rewritten))
            );
            assert_eq!(data(&plan).join("wal-0").exists(), !is_rewritten);
        }
    }
}

#[test]
fn long_names_of_format_1_are_reached_and_never_come_back() {
    let Some(plan) = lone("format-1", 1) else {
        return;
    };
    let _node = plan.start_ready();
    let admin = plan.admin().to_string();
    let ask = |args: &[&str]| chordite(&[args, &["-a", &admin]].concat());
    let [deleted, replaced, expiring] = [0, 1, 2].map(|number| format!("kept-{number}{LONG}"));
    assert_eq!(
        ask(&["get", &deleted]).stdout,
        format!("value of {deleted}")
    );
    assert_eq!(ask(&["upgrade"]).code, Some(0));
    assert_eq!(ask(&["del", &deleted]).code, Some(0));
    assert_eq!(ask(&["get", &deleted]).code, Some(1));
    assert_eq!(ask(&["del", &deleted]).code, Some(1));

    assert_eq!(ask(&["put", &replaced, "new"]).code, Some(0));
    assert_eq!(ask(&["get", &replaced]).stdout, "new");
    let by_other_client = http::send(plan.admin(), &format!("DELETE /kv/{replaced}"), "\r\n");
    assert_eq!(by_other_client.status, 200);
    assert_eq!(ask(&["get", &replaced]).code, Some(1));

    assert_eq!(ask(&["put", &expiring, "new", "--ttl", "1s"]).code, Some(0));
    deadline::until("the value has expired", secs(20), || {
        (ask(&["get", &expiring]).code == Some(1)).then_some(())
    });

    // Old and new clients write the same name: the last write wins, and `del` removes both.
    let keys = [Key::from_text(&deleted), Key::from_name(&deleted)].map(|key| key.to_string());
    for key in keys.iter().cycle().take(3) {
        assert_eq!(ask(&["put", "--hex", key, key]).code, Some(0));
        assert_eq!(ask(&["get", &deleted]).stdout, *key);
    }
    assert_eq!(ask(&["del", &deleted]).code, Some(0));
    assert_eq!(ask(&["get", &deleted]).code, Some(1));
}

#[test]
fn a_new_ring_keeps_a_long_name_apart_from_the_key_that_is_its_hash() {
    let name = format!("name{LONG}");
    let hash = Key::from_text(&name).to_string();
    for settings in [&[][..], &["data_dir = none", "minority = serve"]] {
        let ring = RingBuilder::new(1).set(settings).dev();
        let (admin, client) = (ring.nodes[0].admin.to_string(), ring.dir.join("client"));
        let native = [
            "-a",
            ring.nodes[0].p2p.as_str(),
            "--identity",
            client.to_str().unwrap(),
        ];
        // An upgrade hides that the ring was founded with its format.
        for (way, is_upgraded) in [
            (&["-a", &admin][..], false),
            (&native, false),
            (&["-a", &admin], true),
            (&native, true),
        ] {
            assert!(!is_upgraded || chordite(&["upgrade", "-a", &admin]).code == Some(0));
            let ask = |args: &[&str]| chordite(&[args, way].concat());
            assert_eq!(ask(&["put", "--hex", &hash, "other"]).code, Some(0));
            assert_eq!(ask(&["get", &name]).code, Some(1));
            assert_eq!(ask(&["del", &name]).code, Some(1));
            assert_eq!(ask(&["put", &name, "own"]).code, Some(0));
            assert_eq!(ask(&["get", &name]).stdout, "own");
            assert_eq!(ask(&["del", &name]).code, Some(0));
            assert_eq!(ask(&["get", "--hex", &hash]).stdout, "other");
            assert_eq!(ask(&["get", &name, "--format-1-keys"]).stdout, "other");
        }
    }
}

#[test]
fn the_tools_read_format_1_and_salvage_it() {
    let Some(plan) = lone("format-1", 3) else {
        return;
    };
    let ini = plan.ini_path().display().to_string();
    let expect = |args: &[&str], code, words: &str| {
        let done = chordite(&[args, &["-c", &ini]].concat());
        let has_words = done.stdout.contains(words) || done.stderr.contains(words);
        assert!(done.code == Some(code) && has_words, "{done:?}");
        done.stdout
    };
    expect(&["doctor"], 0, "has format 1");
    assert!(!expect(&["wal", "verify"], 0, "format      1").contains("damaged"));
    expect(&["wal", "inspect", "--records", "--json"], 0, r#""delete""#);
    expect(&["wal", "salvage", "--json"], 0, "nothing_to_do");

    // The damaged value was replaced later, so no live one is lost.
    let segments = fs::read_dir(data(&plan).join("wal-0/shard-000")).expect("a shard");
    let damaged = segments.flatten().find_map(|file| {
        let mut bytes = fs::read(file.path()).ok()?;
        let at = bytes.windows(8).position(|it| it == b"revived-")?;
        bytes[at] ^= 1;
        bytes[at + 32..]
            .starts_with(b"outdated")
            .then(|| (file.path(), bytes))
    });
    let (path, bytes) = damaged.expect("an outdated value");
    fs::write(path, bytes).expect("writable");
    expect(&["serve"], 6, "wal salvage");
    expect(&["wal", "verify"], 6, "format      1");
    expect(&["wal", "salvage"], 0, "quarantine-0");
    assert_eq!(manifest(&data(&plan)).format, 2);
    let _node = plan.start_ready();
    assert_whole(&plan, Key::from_text);
}

#[test]
fn a_migration_may_end_before_any_disk_operation() {
    let Some(plan) = lone("format-1", 2) else {
        return;
    };
    let peer = Peer::derive(&harness::circle::params("dev"), &lone_name(), 0);
    let layout = Layout {
        node: peer.expect("a member").id().high(),
        shards: 2,
        segment_bytes: 256 * 1024,
        memory_max: u64::MAX,
        tombstone_age: secs(86_400),
        seed: 1,
        now: Now::at_ms(
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .expect("after 1970")
                .as_secs()
                * 1_000,
        ),
    };
    let dir = data(&plan);
    let before = records(&dir, &layout);
    assert!(migrate(&dir, &layout, u64::MAX));
    let after = records(&dir, &layout);
    let mut formats = Vec::new();
    for limit in 1.. {
        fs::remove_dir_all(&dir).expect("it is there");
        unpack("format-1", 0, &plan);
        if migrate(&dir, &layout, limit) {
            break;
        }
        formats.push(manifest(&dir).format);
        if manifest(&dir).needs_migration() {
            assert!(records(&dir, &layout) == before, "operation {limit}");
            assert!(migrate(&dir, &layout, u64::MAX));
        }
        assert!(records(&dir, &layout) == after, "operation {limit}");
    }
    assert!(
        formats.len() > 20 && formats.ends_with(&[1, 2]),
        "{formats:?}"
    );
    let _node = plan.start_ready();
    assert_whole(&plan, Key::from_text);
}

/// Eight hosts with two successors each: most records lie where their new owner does not ask.
#[test]
fn the_records_of_a_ring_of_format_1_reach_their_new_hosts() {
    open_ring("format-1-ring", 8, "replication = 2", |plan| {
        assert_whole(plan, Key::from_text);
    });
}

#[test]
fn a_ring_of_format_3_opens_whole_and_is_upgraded() {
    open_ring("format-3-ring", 3, "minority = refuse", |plan| {
        let send = |request| http::send(plan.admin(), request, "\r\n");
        assert_format_3(plan);
        let status = send("GET /status").json();
        assert_eq!(status["format"], 3);
        let advice = status["format_advice"].as_str().expect("an advice");
        assert!(advice.contains("`chordite upgrade`"), "{advice}");

        // The status 202 asks for a repetition, until the slots are in sync again.
        let reply = deadline::until("the end of the upgrade", secs(60), || {
            Some(send("POST /upgrade")).filter(|it| it.status != 202)
        });
        assert!(reply.body.contains("writes format 5"), "{reply:?}");
        assert!(send("GET /status").json()["format_advice"].is_null());
        assert_eq!(manifest(&data(plan)).format, 5);
        assert_format_3(plan);
    });
}

#[test]
fn a_ring_of_format_5_opens_whole() {
    open_ring("format-5-ring", 3, "minority = refuse", |plan| {
        assert_format_5(plan);
        let status = http::send(plan.admin(), "GET /status", "\r\n").json();
        assert!(
            status["format"] == 5 && status["format_advice"].is_null(),
            "{status}"
        );
    });
}

#[test]
fn encrypted_folders_open_whole() {
    for (fixture, check) in [
        ("format-3-encrypted", assert_format_3 as fn(&Plan)),
        ("format-5-encrypted", assert_format_5),
    ] {
        let Some(plan) = lone(fixture, 3) else {
            return;
        };
        let key = format!("--set=encryption_key_file={}/disk.key", plan.dir.display());
        let mut node = plan.start_with(|command| {
            command.arg(key);
        });
        node.wait_ready();
        check(&node.plan);
        assert_eq!(manifest(&data(&node.plan)).generation, 1);
    }
}

/// Starts the ring of a fixture, and checks one node when all are in sync.
fn open_ring(fixture: &str, hosts: u16, setting: &str, check: fn(&Plan)) {
    if !namespace::are_available() || skip::find("tar").is_none() {
        return;
    }
    let _permit = Permit::take(hosts.into());
    let authority = Authority::create("test");
    // The folders name their nodes' ports, which are free only in a namespace.
    let switch = Switch::create(1);
    let start_node = |index: u16| {
        let plan = Plan::local("dev").set("successors = 2").set(setting);
        let mut plan = plan.set(STORAGE);
        plan.ports[1] = 7501 + index;
        plan.bootstrapper
            .extend((index > 0).then(|| lone_name().to_string()));
        unpack(fixture, index, &plan);
        plan.settings[0] = format!("shards = {}", manifest(&data(&plan)).shards);
        plan.write(&authority);
        plan.start_in(&switch.name(0))
    };
    let nodes: Vec<Serve> = (0..hosts).map(start_node).collect();
    switch.inside(0, || {
        let lack = |node: &Serve| match http::get(node.plan.admin(), "/readyz?level", secs(5)) {
            Ok(reply) if reply.status == 200 => None,
            reply => Some(format!("{}: {reply:?}", node.plan.name())),
        };
        let mut lacks: Vec<String> = Vec::new();
        let level = deadline::slowly(secs(180), || {
            lacks = nodes.iter().filter_map(lack).collect();
            lacks.is_empty().then_some(())
        });
        assert!(level.is_some(), "{lacks:#?}");
        check(&nodes[5 % nodes.len()].plan);
    });
}

/// The key that a release gave to a name.
type KeyOf = fn(&str) -> Key;

fn assert_whole(plan: &Plan, key_of: KeyOf) {
    let get = |name: &str| {
        http::send(
            plan.admin(),
            &format!("GET /kv/{}?hex=1", key_of(name)),
            "\r\n",
        )
    };
    for end in (0..8).flat_map(|number| [format!("{number}"), format!("{number}{LONG}")]) {
        for name in ["kept", "replaced", "revived"].map(|fate| format!("{fate}-{end}")) {
            let reply = get(&name);
            assert_eq!(reply.body, format!("value of {name}"));
            assert!(
                reply
                    .head
                    .to_lowercase()
                    .contains("chordite-expires: 2036-12-"),
                "{reply:?}"
            );
        }
        for name in ["deleted", "expired"].map(|fate| format!("{fate}-{end}")) {
            assert_eq!(get(&name).status, 404, "{name}");
        }
    }
    assert!(get("large").body == "x".repeat(65_495));
}

/// Format 3 adds long names, hashes, databases and transactions.
fn assert_format_3(plan: &Plan) {
    assert_whole(plan, |name| Key::from_name(name));
    let mut client = connect(plan.resp());
    for (command, reply) in [
        ("DBSIZE", "52"),
        ("KEYS kept-3-*", &format!("['kept-3{LONG}']")),
        ("HMGET user name born gone", "['Ada' '1815' nil]"),
        ("TTL user", "-1"),
        ("MGET {pair}a {pair}b", "['1' '2']"),
        ("SELECT 5", "OK"),
        ("KEYS *", "['user']"),
        ("GET user", "'fifth'"),
    ] {
        assert_eq!(run(&mut client, command), reply, "{command}");
    }
}

/// Format 5 adds sets, sorted sets, deltas, flushes and the databases of one slot.
fn assert_format_5(plan: &Plan) {
    assert_format_3(plan);
    let (mut client, body) = (connect(plan.resp()), "y".repeat(2_048));
    let text = format!("'{}changed{}end'", &body[..1_000], &body[1_007..]);
    for (command, reply) in [
        ("SELECT 6", "OK"),
        ("DBSIZE", "4"),
        ("SMISMEMBER tags red gone blue", "[1 0 1]"),
        (
            "ZRANGE scores 0 -1 WITHSCORES",
            "['one' '1' 'two' '2' 'three' '3']",
        ),
        ("GET text", &text),
        ("HMGET page views body", &format!("['42' '{body}']")),
        ("TTL text", "-1"),
        ("SELECT 17", "OK"),
        ("MGET before after", "[nil 'kept']"),
        ("SELECT 16", "OK"),
        ("MGET old new", "[nil 'one-slot']"),
        ("SELECT 6", "OK"),
    ] {
        assert_eq!(run(&mut client, command), reply, "{command}");
    }
    let left_s: i64 = run(&mut client, "TTL page").parse().expect("a number");
    assert!(left_s > 0, "{left_s}");
}

/// A node with the folder of a fixture. It has the folder's name, but listens on free ports.
fn lone(fixture: &str, shards: u8) -> Option<Plan> {
    let mut plan = Plan::local("dev");
    plan.settings = vec![format!("shards = {shards}"), STORAGE.into()];
    plan.write_with(&Authority::create("test").issue(&Subject::node("dev", &lone_name())));
    let [own, old] = [plan.name(), lone_name()].map(|name| format!("advertise = {name}"));
    fs::write(plan.ini_path(), plan.ini().replace(&own, &old)).expect("writable");
    unpack(fixture, 0, &plan).map(|()| plan)
}

fn lone_name() -> NodeName {
    NodeName::parse("127.0.0.1:7501").expect("host and port")
}

fn unpack(fixture: &str, index: u16, plan: &Plan) -> Option<()> {
    let archive = format!("{FIXTURES}/{fixture}.tar.gz");
    let (to, member) = (plan.dir.display().to_string(), format!("node-{index}"));
    let done = skip::program(
        "tar",
        &["-xzf", &archive, "-C", &to, "--strip-components=1", &member],
    )?;
    assert_eq!(done.code, Some(0), "{done:?}");
    Some(())
}

/// Migrates a folder, but stops before disk operation `limit`. Returns whether it has finished.
fn migrate(dir: &Path, layout: &Layout, limit: u64) -> bool {
    let mut tell = |progress: &Progress| {
        (progress.operations < limit)
            .then_some(())
            .ok_or_else(|| io::Error::other("a crash"))
    };
    match reshard(dir, &manifest(dir), layout, &mut Watch::new(&mut tell)) {
        Ok(_) => true,
        Err(RewriteError::Stopped(_)) => false,
        Err(error) => panic!("operation {limit}: {error}"),
    }
}

/// The records of the generation in use: shard and head as text, and the value.
fn records(dir: &Path, layout: &Layout) -> Vec<(String, Option<Vec<u8>>)> {
    let (mut found, mut tell) = (Vec::new(), |_: &Progress| Ok(()));
    for (shard, path) in Generation::in_use(dir, &manifest(dir)).shards() {
        let config = RecoveryConfig {
            node: layout.node,
            shard,
            is_salvage: false,
        };
        let read = reading::read_shard(&path, config, None, &mut Watch::new(&mut tell), |entry| {
            if let Entry::Record(record) = entry {
                let head = Record {
                    value: None,
                    ..*record
                };
                found.push((
                    format!("{shard} {head:?}"),
                    record.value.map(<[u8]>::to_vec),
                ));
            }
            Ok(())
        });
        read.expect("a folder").outcome.expect("a whole log");
    }
    found
}

fn chordite(args: &[&str]) -> Finished {
    Process::finish(&binaries::chordite(), args, secs(60))
}

fn data(plan: &Plan) -> PathBuf {
    plan.dir.join("data")
}

fn manifest(dir: &Path) -> Manifest {
    Manifest::read(dir).expect("readable").expect("a manifest")
}

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");
const LONG: &str = "-with-a-name-of-more-than-32-bytes";
const STORAGE: &str = "data_dir = data\nsegment_bytes = 256KiB\nvalue_max = 65495";
