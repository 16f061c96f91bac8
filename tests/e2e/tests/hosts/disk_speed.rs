//! `chordite doctor` measures the disk of a data folder. The tests judge its lines, never its figures.

use std::fs;
use std::path::Path;

use harness::binaries;
use harness::certs::Authority;
use harness::deadline::secs;
use harness::mounts::{self, Disk};
use harness::process::{Finished, Process};
use harness::serve::Plan;
use harness::test_slots::Permit;
use harness::workdir;

use crate::expect::expect_stdout;

#[test]
fn the_doctor_measures_a_folder_that_does_not_exist_yet_and_leaves_nothing() {
    let _permit = Permit::take(1);
    let dir = workdir::create("speed");
    let said = doctor(&dir.join("missing/below"), &["shards = 6"]);
    if files::disk::volatility(&dir).is_some() {
        return expect_stdout(&said, 0, &["not measured: the folder is in memory"]);
    }
    let words = [
        "synced writes a second alone",
        "with 4 at once",
        "with 6 at once",
        "write rate     with 6 shards, the disk allows about",
    ];
    expect_stdout(&said, 0, &words);
    assert_eq!(fs::read_dir(&dir).expect("a folder").count(), 0);
    let said = doctor(&dir, &["fsync = never"]);
    expect_stdout(&said, 0, &["not measured: only with fsync = always"]);
}

#[test]
#[ignore = "long: waits for a disk that hangs, and needs root"]
fn the_doctor_ends_on_a_disk_that_hangs_is_full_or_is_read_only() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(1);
    let disk = Disk::create(&workdir::create("speed").join("image"), 128 << 20);
    let data = disk.path().join("data");
    fs::create_dir(&data).expect("the disk is writable");
    let frozen = disk.freeze();
    expect_stdout(&doctor(&data, &[]), 0, &["the disk hangs or is very slow"]);
    drop(frozen);

    disk.mounted().ballast(64 << 10);
    expect_stdout(&doctor(&data, &[]), 0, &["the disk is nearly full"]);

    // The child of the first doctor may still be closing its file.
    harness::deadline::until("the disk is read-only", secs(20), || {
        let args = ["-o", "remount,ro", disk.path().to_str()?];
        (Process::finish("mount".as_ref(), &args, secs(20)).code == Some(0)).then_some(())
    });
    let said = doctor(&data, &[]);
    expect_stdout(&said, 3, &["Read-only"]);
    assert!(!said.stdout.contains("disk speed"), "{said:?}");
    assert_eq!(fs::read_dir(&data).expect("a folder").count(), 0);
}

fn doctor(data: &Path, settings: &[&str]) -> Finished {
    let mut plan = Plan::local("speed").set(&format!("data_dir = {}", data.display()));
    plan.settings.retain(|it| !it.starts_with("shards"));
    for line in settings {
        plan = plan.set(line);
    }
    plan.write(&Authority::create("speed"));
    let ini = plan.ini_path().display().to_string();
    Process::finish(&binaries::chordite(), &["doctor", "-c", &ini], secs(30))
}
