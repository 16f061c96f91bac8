//! `chordite backup --from`, `backup --partial` and `wal rebuild-manifest` after a ring's bad days.

mod locks;
mod merging;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use data::backup::Reader;
use data::manifest::Manifest;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::{binaries, http, workdir};
use redis::Commands as _;
use serde_json::json;

use crate::expect::expect;
use crate::redis::{connect, run};

#[test]
fn the_values_of_a_ring_survive_the_loss_of_its_hosts_and_of_all_addresses() {
    let mut ring = RingBuilder::new(3)
        .set(&["bootstrap_expect=2", "shards=2", "cross_slot_multi=split"])
        .dev();
    ring.wait_whole(&ring.all());
    let (dir, admin) = (&ring.dir.clone(), ring.nodes[0].admin);
    let mut client = connect(ring.nodes[0].resp);
    // One slot has several leaves, and fills more than a block.
    let large = (0..1_500).map(|n| (format!("{{one slot}}{n}"), format!("{n:0800}")));
    let small = (0..50).map(|n| (format!("key {n}"), "old".into()));
    let mut wanted: BTreeMap<_, _> = large.chain(small).collect();
    for some in Vec::from_iter(&wanted).chunks(50) {
        let () = client.mset(some).expect("stored");
    }
    expect_command(dir, "backup early --from node-0/data", 3, "uses it");

    ring.stop(2);
    ring.wait_ideal(&[0, 1], secs(60));
    for n in 0..20 {
        let [deleted, replaced] = [n, n + 20].map(|n| format!("key {n}"));
        assert_eq!(
            client.get(&[&deleted, &replaced]),
            Ok(vec!["old".to_owned(); 2])
        );
        assert_eq!(client.del(&deleted), Ok(1));
        let () = client.set(&replaced, "new").expect("stored");
        wanted.remove(&deleted);
        wanted.insert(replaced, "new".into());
    }
    ring.kill(1);
    deadline::until("the last host is in doubt", secs(60), || {
        run(&mut client, "GET k").contains("doubt").then_some(())
    });
    expect_command(
        dir,
        &format!("backup last --partial -a {admin}"),
        0,
        "is partial",
    );
    assert!(values(&dir.join("last")) == wanted);
    expect_command(dir, "restore last --check", 1, "is partial: 1530 keys");
    for cursor in ["x", "32768", "1-ff"] {
        assert_eq!(
            http::send(admin, &format!("GET /backup?copies={cursor}"), "\r\n").status,
            400
        );
    }
    ring.crash();

    expect_command(
        dir,
        "backup moved --from node-2/data",
        3,
        ring.nodes[1].p2p.as_str(),
    );
    expect_command(
        dir,
        "backup moved --from node-2/data --all-hosts -c node-2/node.ini",
        3,
        "16384 of 16384 slots",
    );
    expect_command(
        dir,
        "backup moved --from node-0/data --from node-0/data",
        2,
        "two folders",
    );
    expect_command(dir, "backup moved --from node-0", 3, "not the data_dir");
    expect_command(
        dir,
        &format!("backup moved --from node-0/data -a {admin}"),
        2,
        "cannot be used with",
    );
    expect_command(
        dir,
        "backup stale --from node-2/data --partial",
        0,
        "is partial",
    );
    expect_command(dir, "restore stale --check --json", 1, r#""partial":true"#);
    expect_command(
        dir,
        "backup moved --from node-0/data --from node-1/data --from node-2/data",
        0,
        "saved 1530 keys",
    );
    assert!(values(&dir.join("moved")) == wanted);
    assert!(
        fs::read(dir.join("moved"))
            .expect("a backup")
            .starts_with(b"chordite backup 1\n")
    );

    let new = RingBuilder::new(1).single();
    expect_command(
        dir,
        &format!("restore moved -a {}", new.plan.admin()),
        0,
        "restored 1530 keys, 0 had expired\n",
    );
    assert_eq!(
        connect(new.plan.resp()).get(&["key 0", "key 20"]),
        Ok((None::<String>, "new".to_owned()))
    );
    expect_command(
        dir,
        &format!("restore last -a {}", new.plan.admin()),
        0,
        "the backup is partial",
    );
    let moved = format!(
        "serve -c node-0/node.ini --set data_dir={}/node-1/data",
        dir.display()
    );
    expect_command(dir, &moved, 3, "chordite backup FILE --from DIR");
}

#[test]
fn a_ring_that_serves_keeps_its_format_when_a_manifest_is_lost() {
    lose_a_manifest(&["virtual_nodes=1"], "", "has format 3");
}

#[test]
fn an_encrypted_ring_that_refuses_starts_with_a_rebuilt_manifest() {
    let dir = workdir::create("disk-key");
    expect_command(&dir, "keygen --disk key", 0, "");
    let key = dir.join("key").display().to_string();
    lose_a_manifest(
        &[
            "minority=refuse",
            "bootstrap_expect=2",
            &format!("encryption_key_file={key}"),
        ],
        &format!("--encryption-key-file {key}"),
        "is encrypted",
    );
}

fn lose_a_manifest(settings: &[&str], key_flag: &str, misfit: &str) {
    let mut ring = RingBuilder::without_init(3).set(settings).dev();
    ring.wait_whole(&ring.all());
    assert_eq!(
        run(&mut connect(ring.nodes[0].resp), "HSET user name Ada"),
        "1"
    );
    let (dir, name) = (&ring.nodes[1].dir.clone(), ring.nodes[1].p2p.to_string());
    let (rebuild, file) = (
        "wal rebuild-manifest -c node.ini",
        dir.join("data/manifest.json"),
    );
    expect_command(dir, rebuild, 3, "uses it");
    ring.stop(1);
    let read = || {
        let manifest = Manifest::read(&dir.join("data")).expect("valid");
        manifest.map(|it| Manifest {
            rank_level: None,
            delta_level: None,
            second_host: proto::chord::Seconding::Needless,
            ..it
        })
    };
    // The log has no record of format 5, so the node learns that format from its peers.
    let lost = read().map(|it| Manifest {
        founder: false,
        format: 3 + u32::from(settings.contains(&"minority=refuse")),
        ..it
    });
    expect_command(dir, rebuild, 2, "--force");

    fs::remove_file(&file).expect("it is there");
    expect_command(dir, "serve -c node.ini", 3, "wal rebuild-manifest");
    expect_command(dir, &format!("{rebuild} --format 2"), 2, "has format 3");
    expect_command(
        dir,
        &format!("{rebuild} --ring other"),
        3,
        "--advertise and --ring",
    );
    expect_command(dir, &format!("{rebuild} --dry-run"), 0, "would write");
    assert_eq!(read(), None);
    // Without the settings, only the log tells the number of virtual nodes.
    expect_command(
        dir,
        &format!("wal rebuild-manifest --dir data --advertise {name} --ring dev {key_flag}"),
        0,
        "wrote",
    );
    assert_eq!(read(), lost);

    let by_hand = json!({ "format": 2, "node": name, "ring": "dev", "shards": 1, "generation": 0 });
    fs::write(&file, by_hand.to_string()).expect("writable");
    for command in ["serve", "wal verify", "wal salvage"] {
        expect_command(dir, &format!("{command} -c node.ini"), 3, misfit);
    }
    expect_command(dir, rebuild, 0, "manifest.json.old");
    assert_eq!(read(), lost);
    ring.restart(1);
    ring.wait_whole(&ring.all());
    for node in &ring.nodes {
        assert_eq!(
            http::send(node.admin, "GET /status", "\r\n").json()["format"],
            5
        );
        assert_eq!(run(&mut connect(node.resp), "HGET user name"), "'Ada'");
    }
}

/// Runs `chordite` in the folder `dir`.
#[track_caller]
pub(crate) fn expect_command(dir: &Path, line: &str, code: i32, words: &str) {
    let args: Vec<_> = line.split_whitespace().collect();
    let tool = Process::start_with(&binaries::chordite(), &args, |command| {
        command.current_dir(dir);
    });
    println!("chordite {line}");
    expect(&tool.wait(secs(60)), code, &[words]);
}

/// `dir` and all files and folders below it.
pub(crate) fn tree(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .flat_map(|it| tree(&it.path()))
        .chain([dir.into()])
        .collect()
}

/// The names and values in a backup.
fn values(file: &Path) -> BTreeMap<String, String> {
    let mut reader = Reader::new(fs::File::open(file).expect("a file")).expect("a backup");
    let mut found = BTreeMap::new();
    while let Some(block) = reader.block().expect("a whole block") {
        for entry in block.entries {
            let [name, value] = [entry.key.name().unwrap_or(entry.name), entry.value]
                .map(|it| it.escape_ascii().to_string());
            assert_eq!(found.insert(name, value), None);
        }
    }
    found
}
