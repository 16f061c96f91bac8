//! A host loses writes that only it and one other host have acknowledged. Its folder must not help
//! the third host, which has missed them, to a majority.

use std::fs;
use std::path::Path;

use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use rustix::process::Signal;

use super::Mode;
use super::stock::{expect, pipe, write};
use crate::storage::rescue::{self, tree};

pub(super) fn a_restored_folder_removes_no_acknowledged_write(mode: Mode) {
    lose_writes(mode, |dir| {
        restore(dir);
        rescue::expect_command(dir, "wal distrust -c node.ini", 0, "is distrusted");
    });
}

pub(super) fn a_salvaged_folder_removes_no_acknowledged_write(mode: Mode) {
    lose_writes(mode, |dir| {
        damage(dir);
        let salvage = "wal salvage -c node.ini";
        rescue::expect_command(dir, salvage, 0, "the damaged files are in");
    });
}

/// Regression: the copy lacked the ring's founding and its levels.
pub(super) fn a_salvaged_copy_stays_a_folder_of_its_ring(mode: Mode) {
    lose_writes(mode, |dir| {
        damage(dir);
        let salvage = "wal salvage -c node.ini --out copy";
        rescue::expect_command(dir, salvage, 0, "written to");
        fs::remove_dir_all(dir.join("data")).expect("it is there");
        fs::rename(dir.join("copy"), dir.join("data")).expect("it is there");
    });
}

pub(super) fn an_emptied_folder_removes_no_acknowledged_write(mode: Mode) {
    lose_writes(mode, |dir| {
        fs::remove_dir_all(dir.join("data")).expect("it is there");
    });
}

/// No host can tell the older folder from one that has only missed the writes, until their last copy is back.
pub(super) fn the_values_that_an_undeclared_restore_removes_count_as_possibly_lost(mode: Mode) {
    let mut hosts = write_on_two(mode);
    restore(&hosts.plans[1].dir);
    hosts.start([1, 2]);
    deadline::until("two hosts serve all keys", secs(60), || {
        let answers = pipe(hosts.endpoint(2), KEYS, |key| format!("GET key{key}"));
        answers.iter().all(|it| it == "old").then_some(())
    });
    // Host 1 has voted twice, so the ties of the terms may decide whose copy of a slot stays. With a write of each
    // side in the same slot, an acknowledged value is removed either way.
    let beside = |key| format!("SET {{key{key}}}beside {NEW}");
    write(hosts.endpoint(2), KEYS, beside);
    hosts.start([0]);
    hosts.wait_in_sync();
    let lost = |host| hosts.metric(host, "chordite_values_possibly_lost_total");
    deadline::until("the hosts count a value for each key", secs(60), || {
        ((0..3).map(lost).sum::<u64>() >= KEYS as u64).then_some(())
    });
    for host in (0..3).filter(|it| lost(*it) > 0) {
        hosts.running[&host].wait_log(&["WARN", "may have been acknowledged"]);
    }
}

fn restore(dir: &Path) {
    fs::remove_dir_all(dir.join("data")).expect("it is there");
    fs::rename(dir.join("snapshot"), dir.join("data")).expect("it is there");
}

/// Three stopped hosts, of which the first two have the last writes. Host 1 has a `snapshot` of its data from before.
fn write_on_two(mode: Mode) -> Hosts {
    let mut hosts = mode.ring(3).start();
    let (dir, address) = (hosts.plans[1].dir.clone(), hosts.endpoint(0));
    write(address, KEYS, |key| format!("SET key{key} old"));
    hosts.kill([1, 2]);
    copy(&dir.join("data"), &dir.join("snapshot"));
    hosts.start([1]);
    deadline::until("two hosts serve all keys", secs(60), || {
        let answers = pipe(address, KEYS, |key| format!("SET key{key} old"));
        answers.iter().all(|it| it == "OK").then_some(())
    });
    write(address, KEYS, |key| format!("SET key{key} {NEW}"));
    hosts.kill([0]);
    // After a clean stop, damage at the end of the log is no torn tail.
    hosts.end([1], Signal::TERM);
    hosts
}

/// `lose` gets the folder of the stopped host 1.
fn lose_writes(mode: Mode, lose: impl FnOnce(&Path)) {
    let mut hosts = write_on_two(mode);
    let (dir, read) = (hosts.plans[1].dir.clone(), |key| format!("GET key{key}"));
    lose(&dir);
    hosts.start([1, 2]);
    for host in [1, 2] {
        hosts.wait_page(host, "/readyz", 200, "");
    }
    deadline::until("all slots are in doubt", secs(60), || {
        (hosts.doubt("slots") == 16_384).then_some(())
    });
    for answer in pipe(hosts.endpoint(2), KEYS, read) {
        assert!(answer.starts_with('-'), "{answer}");
    }
    hosts.start([0]);
    hosts.wait_in_sync();
    expect(hosts.endpoint(2), KEYS, read, NEW);
    assert_eq!(hosts.doubt("presumed") + hosts.doubt("given_up"), 0);
    deadline::until("the node has removed the note", secs(10), || {
        (!dir.join("data/DISTRUSTED.txt").exists()).then_some(())
    });
}

fn damage(dir: &Path) {
    for path in tree(&dir.join("data")).iter().filter(|it| it.is_file()) {
        let mut bytes = fs::read(path).expect("readable");
        for at in 0..bytes.len() {
            if bytes[at..].starts_with(NEW.as_bytes()) {
                bytes[at] = 0;
            }
        }
        fs::write(path, bytes).expect("writable");
    }
}

fn copy(from: &Path, to: &Path) {
    // The tree names a folder after its files.
    for path in tree(from).iter().rev() {
        let target = to.join(path.strip_prefix(from).expect("it is below"));
        if path.is_dir() {
            fs::create_dir(target).expect("writable");
        } else {
            fs::copy(path, target).expect("writable");
        }
    }
}

const KEYS: usize = 50;
const NEW: &str = "acknowledged-by-two";
