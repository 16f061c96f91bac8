//! `chordite backup --from`, `restore` and `wal rebuild-manifest` on the files of earlier releases.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use data::manifest::Manifest;
use harness::builder::RingBuilder;
use harness::serve::Plan;
use harness::{skip, workdir};
use proto::key::Key;
use proto::message::level::FormatLevel;

use super::{FIXTURES, assert_format_3, assert_format_5, assert_whole, manifest};
use crate::storage::rescue::{expect_command, tree};

#[test]
fn the_folders_of_every_release_give_whole_backups_and_stay_as_they_are() {
    for (fixture, hosts, flags, refusal) in [
        ("format-1", 1, "--all-hosts", Some(3)),
        ("format-1-ring", 8, "--all-hosts", Some(3)),
        ("format-2", 1, "--all-hosts", Some(3)),
        ("format-3-ring", 3, "", None),
        ("format-3-encrypted", 1, KEY_FLAG, Some(4)),
        ("format-5-ring", 3, "", None),
        ("format-5-encrypted", 1, KEY_FLAG, Some(4)),
    ] {
        let Some(dir) = &unpack_all(fixture) else {
            return;
        };
        let node = RingBuilder::new(1).single();
        let from = (0..hosts).map(|host| format!(" --from node-{host}/data"));
        let backup = format!(
            "backup {}/file{}",
            node.plan.dir.display(),
            from.collect::<String>()
        );
        let before = snapshot(dir);
        if let Some((code, flag)) = refusal.zip(flags.split(' ').next()) {
            expect_command(dir, &backup, code, flag);
        }
        expect_command(dir, &format!("{backup} {flags}"), 0, "/file\n");
        assert!(snapshot(dir) == before, "{fixture}");
        expect_command(
            &node.plan.dir,
            &format!("restore file -a {}", node.plan.admin()),
            0,
            ", 0 had expired\n",
        );
        match fixture {
            "format-1" | "format-1-ring" => assert_whole(&node.plan, Key::from_text),
            "format-2" => assert_whole(&node.plan, |name| Key::from_name(name)),
            "format-3-ring" | "format-3-encrypted" => assert_format_3(&node.plan),
            _ => assert_format_5(&node.plan),
        }
    }
}

#[test]
fn released_backups_are_restored_whole() {
    for (format, keys, check) in [
        (3, 53, assert_format_3 as fn(&Plan)),
        (5, 59, assert_format_5),
    ] {
        let node = RingBuilder::new(1).single();
        let restore = format!(
            "restore format-{format}-ring.backup -a {}",
            node.plan.admin()
        );
        expect_command(
            FIXTURES.as_ref(),
            &restore,
            0,
            &format!("restored {keys} keys"),
        );
        check(&node.plan);
    }
}

#[test]
fn the_manifest_of_every_release_is_rebuilt() {
    for (fixture, flags, refusal) in [
        ("format-1", "", None),
        ("format-2", "--format 2", Some(2)),
        ("format-3-ring", "", None),
        ("format-3-encrypted", KEY_FLAG, Some(4)),
        ("format-5-ring", "", None),
        ("format-5-encrypted", KEY_FLAG, Some(4)),
    ] {
        let Some(dir) = &unpack_all(fixture) else {
            return;
        };
        let data = dir.join("node-0/data");
        let lost = manifest(&data);
        fs::write(data.join("manifest.json"), [0; 100]).expect("writable");
        if let Some((code, flag)) = refusal.zip(flags.split(' ').next()) {
            expect_command(dir, REBUILD, code, flag);
        }
        expect_command(dir, &format!("{REBUILD} {flags}"), 0, "wrote");
        // A founder that has logged its memberships is a host like any other.
        let founder = lost.level == FormatLevel::Founding;
        // The node learns the levels of formats 4 and 5 from its peers.
        let rebuilt = Manifest {
            rank_level: lost.rank_level,
            delta_level: lost.delta_level,
            second_host: lost.second_host,
            ..manifest(&data)
        };
        assert_eq!(rebuilt, Manifest { founder, ..lost });
    }
}

#[test]
fn a_rebuild_notices_lost_shards_and_keeps_other_generations() {
    let Some(dir) = &unpack_all("format-3-ring") else {
        return;
    };
    let data = dir.join("node-0/data");
    fs::remove_file(data.join("manifest.json")).expect("it is there");
    let (shard, away) = (data.join("wal-0/shard-001"), dir.join("away"));
    fs::rename(&shard, &away).expect("it is there");
    expect_command(dir, REBUILD, 3, "shard-001 is missing");
    fs::rename(away, shard).expect("it is there");
    fs::rename(dir.join("node-1/data/wal-1"), data.join("wal-1")).expect("it is there");
    expect_command(dir, REBUILD, 2, "generations [0, 1]");
    expect_command(dir, &format!("{REBUILD} --generation 0"), 0, "quarantine-1");
    assert!(data.join("quarantine-1/shard-000").is_dir());
    expect_command(dir, "wal verify --dir node-0/data", 0, "would start");
}

fn unpack_all(fixture: &str) -> Option<PathBuf> {
    let (dir, archive) = (
        workdir::create(fixture),
        format!("{FIXTURES}/{fixture}.tar.gz"),
    );
    let done = skip::program("tar", &["-xzf", &archive, "-C", &dir.to_string_lossy()])?;
    assert_eq!(done.code, Some(0), "{done:?}");
    Some(dir)
}

/// The contents and the time of the last change of everything in a folder.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, impl PartialEq> {
    let state = |path: &Path| {
        (
            fs::read(path).ok(),
            path.metadata().and_then(|it| it.modified()).ok(),
        )
    };
    tree(dir)
        .iter()
        .map(|path| (path.clone(), state(path)))
        .collect()
}

const KEY_FLAG: &str = "--encryption-key-file node-0/disk.key";
const REBUILD: &str =
    "wal rebuild-manifest --dir node-0/data --advertise 127.0.0.1:7501 --ring dev";
